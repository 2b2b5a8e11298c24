//! Addresses of servers, as people write them into configurations and manifests.

use std::net::Ipv6Addr;
use std::num::NonZeroU16;

/// Returns whether a text is `host:port`. The host is a DNS name, an IPv4 address, or an IPv6 address in brackets.
pub fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else {
        return false;
    };
    let is_of_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let is_host = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(ip) => ip.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(is_of_name),
    };
    is_host && !port.starts_with('+') && port.parse::<NonZeroU16>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_host_and_a_port_and_nothing_else() {
        for good in ["orders.ams.example.:9606", "10.0.0.1:1", "[::1]:65535"] {
            assert!(is_address(good), "{good}");
        }
        for bad in "a|a:|:1|a:0|a:+1|a:65536|https://a:1|a:1/|a:1,b:1| a:1|::1|[a]:1".split('|') {
            assert!(!is_address(bad), "{bad}");
        }
    }
}
