//! Makes HTTP clients that speak to an address directly, and without TLS.

use reqwest::{Client, ClientBuilder};

/// Returns a builder that uses no proxy, and does not read the machine's certificate authorities.
pub fn builder() -> ClientBuilder {
    Client::builder().tls_certs_only([]).no_proxy()
}
