//! The messages of the SASL mechanism OAUTHBEARER (RFC 7628). This module does no I/O.
//!
//! ```text
//!  with a token    client: n,,^Aauth=Bearer TOKEN^A^A    server: AuthenticationOk, without SASLFinal
//!  without one     client: n,,^Aauth=^A^A                server: where to get one    client: ^A    server: FATAL
//! ```
//!
//! A token that is refused gets the same answer as none.

use gateway::login::provider::{DISCOVERY_PATH, OAuth};
use serde_json::json;

/// The mechanism's name.
pub(crate) const MECHANISM: &str = "OAUTHBEARER";

/// Returns the token of a client's first message, or `None` if the message is malformed. The token is empty if the
/// client only asks for the issuer.
pub(crate) fn parse_token(message: &[u8]) -> Option<&str> {
    let message = str::from_utf8(message).ok()?;
    let pairs = message.strip_prefix(['n', 'y'])?.strip_prefix(",,\x01")?.strip_suffix("\x01\x01")?;
    let mut values = pairs.split('\x01').filter_map(|pair| pair.strip_prefix("auth="));
    let value = values.next()?;
    if values.next().is_some() {
        return None;
    }
    if value.is_empty() {
        return Some(value);
    }

    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("Bearer").then_some(token.trim_start_matches(' '))
}

/// Returns the answer that tells a client where to get a token. libpq cuts the path off the URL and compares the rest
/// with its own issuer, so an issuer's final slash stays.
pub(crate) fn error_response(options: &OAuth) -> String {
    let url = format!("{}{DISCOVERY_PATH}", options.issuer);
    json!({ "status": "invalid_token", "openid-configuration": url, "scope": options.scope }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_message_has_one_token_or_none() {
        for (message, token) in [
            ("n,,\x01auth=Bearer a.b.c\x01\x01", Some("a.b.c")),
            ("y,,\x01host=db\x01auth=bearer  t\x01\x01", Some("t")),
            ("n,,\x01auth=\x01\x01", Some("")),
            ("n,,\x01auth=Basic t\x01\x01", None),
            ("n,,\x01auth=Bearer t\x01auth=Bearer u\x01\x01", None),
            ("n,a=ann,\x01auth=Bearer t\x01\x01", None),
            ("n,,\x01auth=Bearer t\x01", None),
        ] {
            assert_eq!(parse_token(message.as_bytes()), token, "{message:?}");
        }
    }
}
