//! The rules that keep other web sites away from the console.
//!
//! | attack | defence |
//! |---|---|
//! | a request forged by another site | [`check_api_request`]: `Origin`, `Sec-Fetch-Site`, and a header that forms cannot set |
//! | DNS rebinding | [`check_host`] |
//! | a cookie read by another port of the same host | the cookie is useless without the token in [`TOKEN_HEADER`] |
//! | markup in a name, framing | [`RESPONSE_HEADERS`] |

use core::net::{Ipv4Addr, Ipv6Addr};

/// Every API request has this header. After a login its value is the session's token.
pub const TOKEN_HEADER: &str = "x-flaredb-token";

/// The maximum size of a request's body, in bytes. The largest body is a login.
pub const BODY_BYTES_MAX: usize = 8 << 10;

/// The headers of every response of the console.
pub const RESPONSE_HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types chart",
    ),
    ("x-frame-options", "DENY"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The parts of an HTTP request that the console's security checks need.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestHead<'a> {
    /// Whether the connection uses TLS.
    pub tls: bool,
    /// The `Host` header, or an empty string.
    pub host: &'a str,
    /// The `Origin` header.
    pub origin: Option<&'a str>,
    /// The `Sec-Fetch-Site` header.
    pub fetch_site: Option<&'a str>,
    /// The `Cookie` header, or an empty string.
    pub cookies: &'a str,
    /// The value of the request header [`TOKEN_HEADER`], if present.
    pub token: Option<&'a str>,
}

impl<'a> RequestHead<'a> {
    /// Browsers share cookies between the ports of a host, so the name of the session cookie contains the port.
    fn cookie_name(&self) -> String {
        format!("flaredb_session_{}", split_port(self.host).1.unwrap_or(0))
    }

    /// The value of the session cookie.
    pub fn session_cookie(&self) -> Option<&'a str> {
        let name = self.cookie_name();
        self.cookies.split(';').find_map(|cookie| cookie.trim().strip_prefix(&name)?.strip_prefix('='))
    }

    /// The `Set-Cookie` header that stores `value` as the session cookie. `None` deletes the cookie.
    pub fn set_cookie(&self, value: Option<&str>) -> String {
        let secure = if self.tls { "; Secure" } else { "" };
        let expiry = if value.is_none() { "; Max-Age=0" } else { "" };
        let name = self.cookie_name();
        let value = value.unwrap_or_default();
        format!("{name}={value}; Path=/api; HttpOnly; SameSite=Strict{secure}{expiry}")
    }
}

fn split_port(address: &str) -> (&str, Option<u16>) {
    let split = address.rsplit_once(':').and_then(|(name, port)| Some((name, Some(port.parse().ok()?))));
    split.unwrap_or((address, None))
}

/// Checks the `Host` header against DNS rebinding: refuses a host name that an attacker's DNS server may have pointed
/// at this node. `advertised` is the node's own `host:port`.
///
/// With TLS every name is accepted, because the browser has checked it against the node's certificate.
pub fn check_host(head: &RequestHead<'_>, advertised: &str) -> Result<(), &'static str> {
    let name = split_port(head.host).0;
    let bracketed = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
    let is_address = name.parse::<Ipv4Addr>().is_ok() || bracketed.is_some_and(|name| name.parse::<Ipv6Addr>().is_ok());
    let is_own = ["localhost", split_port(advertised).0].iter().any(|host_name| host_name.eq_ignore_ascii_case(name));
    if head.tls || is_address || is_own {
        return Ok(());
    }
    Err("without TLS, open the console at an IP address, at localhost, or at the host name of --advertise")
}

/// Refuses an API request that does not come from the console's own page.
pub fn check_api_request(head: &RequestHead<'_>) -> Result<(), &'static str> {
    let scheme = if head.tls { "https://" } else { "http://" };
    let is_own = |origin: &str| origin.strip_prefix(scheme).is_some_and(|host| host.eq_ignore_ascii_case(head.host));
    if !head.origin.is_none_or(is_own) || head.fetch_site.is_some_and(|site| site != "same-origin") {
        return Err("requests from other sites are refused");
    }
    head.token.map(drop).ok_or("the header X-FlareDB-Token is missing")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: &str) -> RequestHead<'_> {
        RequestHead { host, token: Some("t"), ..RequestHead::default() }
    }

    #[test]
    fn foreign_host_names_need_tls() {
        for host in ["127.0.0.1:8080", "10.1.2.3", "[::1]:8080", "[::1]", "LOCALHOST:1", "db1.example:8080"] {
            assert_eq!(check_host(&at(host), "db1.example:26257"), Ok(()), "{host}");
        }
        for host in ["", "other.example:8080", "127.0.0.1.other.example", "localhost.other.example:1", "[x]:1"] {
            assert!(check_host(&at(host), "db1.example:26257").is_err(), "{host}");
        }
        assert_eq!(check_host(&RequestHead { tls: true, ..at("other.example") }, "db1.example:1"), Ok(()));
    }

    #[test]
    fn api_requests_come_from_the_same_origin() {
        let same_origin = RequestHead { origin: Some("http://localhost:1"), ..at("localhost:1") };
        assert_eq!(check_api_request(&same_origin), Ok(()));
        for origin in ["null", "http://localhost:2", "https://localhost:1", "http://other.example"] {
            assert!(check_api_request(&RequestHead { origin: Some(origin), ..same_origin }).is_err(), "{origin}");
        }
        assert!(check_api_request(&RequestHead { fetch_site: Some("same-site"), ..same_origin }).is_err());
        assert!(check_api_request(&RequestHead { token: None, ..same_origin }).is_err());
    }

    #[test]
    fn each_port_has_its_own_cookie() {
        let head = RequestHead { cookies: "flaredb_session_80=a; flaredb_session_8=b", ..at("localhost:8") };
        assert_eq!(head.session_cookie(), Some("b"));
        let set = RequestHead { tls: true, ..head }.set_cookie(Some("c"));
        assert_eq!(set, "flaredb_session_8=c; Path=/api; HttpOnly; SameSite=Strict; Secure");
    }
}
