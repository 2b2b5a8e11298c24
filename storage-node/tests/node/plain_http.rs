//! Makes HTTP clients without certificate authorities. `reqwest` would read all those of the machine for each client.

use reqwest::{Client, IntoUrl, Response};

pub(crate) fn client() -> Client {
    Client::builder().tls_certs_only([]).build().unwrap()
}

/// Sends a GET request over a new connection.
pub(crate) async fn get(url: impl IntoUrl) -> reqwest::Result<Response> {
    client().get(url).send().await
}
