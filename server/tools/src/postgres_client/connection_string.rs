//! libpq's connection strings, as keywords or as a URI (PostgreSQL manual, 34.1).
//!
//! No error quotes a value, because any part of a malformed string may be a piece of its password.

use std::{collections::BTreeMap, fmt};

use anyhow::{Context, anyhow, bail, ensure};
use tokio_postgres::Config;

/// The keywords that `tokio-postgres` understands as libpq does.
const DRIVER_KEYWORDS: [&str; 16] = [
    "host",
    "hostaddr",
    "port",
    "dbname",
    "user",
    "password",
    "options",
    "application_name",
    "connect_timeout",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "target_session_attrs",
    "channel_binding",
    "load_balance_hosts",
    "sslnegotiation",
];
/// The keywords that this module implements or translates. The text is always UTF-8, whatever `client_encoding` says,
/// and `replication` is up to the caller.
const OWN_KEYWORDS: [&str; 16] = [
    "sslmode",
    "sslrootcert",
    "sslcert",
    "sslkey",
    "sslcertmode",
    "sslcrl",
    "sslsni",
    "sslcompression",
    "ssl_min_protocol_version",
    "ssl_max_protocol_version",
    "gssencmode",
    "keepalives_count",
    "tcp_user_timeout",
    "fallback_application_name",
    "client_encoding",
    "replication",
];
/// libpq's other keywords. A string may have them, but cannot be used to connect.
const UNSUPPORTED_KEYWORDS: [&str; 9] = [
    "passfile",
    "service",
    "sslpassword",
    "sslcrldir",
    "requirepeer",
    "require_auth",
    "krbsrvname",
    "gsslib",
    "gssdelegation",
];

/// The options of a connection to a PostgreSQL server.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ConnectionString(BTreeMap<String, String>);

/// Shows only the keywords, since the values include the password.
impl fmt::Debug for ConnectionString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

fn format_pair(keyword: &str, value: &str) -> String {
    format!("{keyword}='{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// Takes a value, with or without quotes, off the start of `rest`.
fn take_value(rest: &mut &str) -> anyhow::Result<String> {
    let is_quoted = rest.starts_with('\'');
    let mut value = String::new();
    let mut characters = rest[usize::from(is_quoted)..].chars();
    loop {
        match characters.next() {
            None if is_quoted => bail!("unterminated quoted string in connection info string"),
            None => break,
            Some('\'') if is_quoted => break,
            Some(space) if !is_quoted && space.is_ascii_whitespace() => break,
            Some('\\') => value.extend(characters.next()),
            Some(other) => value.push(other),
        }
    }

    *rest = characters.as_str();
    Ok(value)
}

fn percent_decoded(text: &str) -> anyhow::Result<String> {
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8();
    Ok(decoded.ok().context("invalid percent-encoded token in connection URI")?.into_owned())
}

/// Splits `HOST`, `HOST:PORT` or `[ADDRESS]:PORT`.
fn host_and_port(address: &str) -> anyhow::Result<(&str, &str)> {
    let Some(bracketed) = address.strip_prefix('[') else {
        return Ok(address.split_once(':').unwrap_or((address, "")));
    };
    let (host, rest) = bracketed.split_once(']').context("missing \"]\" after an IPv6 address in connection URI")?;
    Ok((host, rest.strip_prefix(':').unwrap_or(rest)))
}

impl ConnectionString {
    /// Parses `keyword=value` pairs or a `postgresql://` URI. Checks the keywords, but not their values.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let mut parsed = ConnectionString::default();
        match ["postgresql://", "postgres://"].into_iter().find_map(|scheme| text.strip_prefix(scheme)) {
            Some(rest) => parsed.read_uri(rest)?,
            None => parsed.read_keywords(text)?,
        }
        Ok(parsed)
    }

    /// Quotes a word for an error, unless it follows the password and so may be its continuation.
    fn quote_unless_secret(&self, word: &str) -> String {
        let is_safe = !self.0.contains_key("password") && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        format!("\"{}\"", if is_safe { word } else { "…" })
    }

    fn add(&mut self, keyword: &str, value: &str) -> anyhow::Result<()> {
        let mut keywords = DRIVER_KEYWORDS.iter().chain(&OWN_KEYWORDS).chain(&UNSUPPORTED_KEYWORDS);
        ensure!(
            keywords.any(|candidate| *candidate == keyword),
            "invalid connection option {}",
            self.quote_unless_secret(keyword)
        );
        self.set(keyword, value);
        Ok(())
    }

    fn read_keywords(&mut self, text: &str) -> anyhow::Result<()> {
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let end = rest.find(|c: char| c == '=' || c.is_ascii_whitespace()).unwrap_or(rest.len());
            let (keyword, after) = rest.split_at(end);
            let Some(after) = after.trim_start().strip_prefix('=') else {
                bail!("missing \"=\" after {} in connection info string", self.quote_unless_secret(keyword));
            };
            rest = after.trim_start();
            self.add(keyword, &take_value(&mut rest)?)?;
            rest = rest.trim_start();
        }
        Ok(())
    }

    fn read_uri(&mut self, mut rest: &str) -> anyhow::Result<()> {
        if let Some((login, after)) = rest.split_once('@').filter(|(login, _)| !login.contains('/')) {
            let (user, password) = login.split_once(':').unwrap_or((login, ""));
            self.set("user", percent_decoded(user)?);
            self.set("password", percent_decoded(password)?);
            rest = after;
        }

        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (addresses, database) = rest.split_once('/').unwrap_or((rest, ""));
        let addresses = addresses.split(',').map(host_and_port).collect::<anyhow::Result<Vec<_>>>()?;
        let (hosts, ports): (Vec<&str>, Vec<&str>) = addresses.into_iter().unzip();
        self.set("host", percent_decoded(&hosts.join(","))?);
        self.set("port", ports.join(","));
        self.set("dbname", percent_decoded(database)?);

        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (keyword, value) = parameter.split_once('=').context("missing \"=\" in a URI query parameter")?;
            match (keyword, value) {
                ("ssl", "true") => self.set("sslmode", "require"),
                _ => self.add(&percent_decoded(keyword)?, &percent_decoded(value)?)?,
            }
        }
        Ok(())
    }

    /// Returns the value of an option, if it is set.
    pub fn get(&self, keyword: &str) -> Option<&str> {
        self.0.get(keyword).map(String::as_str)
    }

    /// Sets an option. An empty value removes it, as it selects the default in libpq.
    pub fn set(&mut self, keyword: &str, value: impl Into<String>) {
        self.0.insert(keyword.to_owned(), value.into());
        self.0.retain(|_, value| !value.is_empty());
    }

    /// Removes an option, and returns its value.
    pub fn remove(&mut self, keyword: &str) -> Option<String> {
        self.0.remove(keyword)
    }

    /// Returns the options as `keyword='value'` pairs, including the password.
    pub fn to_keywords(&self) -> String {
        Vec::from_iter(self.0.iter().map(|(keyword, value)| format_pair(keyword, value))).join(" ")
    }

    /// Returns the options as `tokio-postgres` takes them. The host defaults to `localhost`. Its `sslmode` says only
    /// whether TLS is used; [`ConnectionString::tls`] has the rest. Fails for a bad value or an unsupported option.
    pub fn config(&self) -> anyhow::Result<Config> {
        if let Some(keyword) = UNSUPPORTED_KEYWORDS.iter().find(|keyword| self.get(keyword).is_some()) {
            let variable = format!("PG{}", keyword.replace('_', "").to_uppercase());
            let origin = if std::env::var_os(&variable).is_some() { format!(" ({variable})") } else { String::new() };
            bail!("the connection option \"{keyword}\"{origin} is not supported");
        }
        ensure!(
            self.get("gssencmode") != Some("require"),
            "GSSAPI encryption is not supported, and gssencmode or PGGSSENCMODE requires it"
        );

        let mut pairs = vec![format_pair("sslmode", self.ssl_mode()?.negotiation())];
        pairs.extend(self.get("keepalives_count").map(|count| format_pair("keepalives_retries", count)));
        pairs.extend(self.get("fallback_application_name").map(|name| format_pair("application_name", name)));
        pairs.extend(DRIVER_KEYWORDS.iter().filter_map(|keyword| Some(format_pair(keyword, self.get(keyword)?))));

        let invalid = |error: tokio_postgres::Error| match std::error::Error::source(&error) {
            Some(cause) => anyhow!("{cause}"),
            None => anyhow!(error),
        };
        let mut config = pairs.join(" ").parse::<Config>().map_err(invalid)?;

        if let Some(text) = self.get("tcp_user_timeout") {
            let milliseconds = text.parse().ok().context("invalid value for option `tcp_user_timeout`")?;
            config.tcp_user_timeout(std::time::Duration::from_millis(milliseconds));
        }

        if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
            config.host("localhost");
        }
        // The driver starts TLS only with a host name.
        if config.get_hosts().is_empty() {
            for address in config.get_hostaddrs().to_vec() {
                config.host(address.to_string());
            }
        }

        let has_socket = config.get_hosts().iter().any(|host| matches!(host, tokio_postgres::config::Host::Unix(_)));
        anyhow::ensure!(
            !has_socket || config.get_hostaddrs().is_empty(),
            "hostaddr cannot go with a Unix socket as host"
        );
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keywords(text: &str) -> String {
        ConnectionString::parse(text).map_or_else(|error| error.to_string(), |parsed| parsed.to_keywords())
    }

    #[test]
    fn both_forms_parse() {
        let quoted = r"host='a' password='it\'s \\ x' port='1'";
        assert_eq!(keywords(r" port = 1 password='it\'s \\ x' host=a user=''"), quoted);
        assert_eq!(keywords(quoted), quoted);
        assert_eq!(
            keywords("postgresql://ann:p%40ss@a:1,[::1]/my%20db?sslmode=verify-ca"),
            "dbname='my db' host='a,::1' password='p@ss' port='1,' sslmode='verify-ca' user='ann'"
        );
        assert_eq!(keywords("postgres:///shop?host=%2Ftmp"), "dbname='shop' host='/tmp'");
    }

    #[test]
    fn errors_hide_what_may_be_a_password() {
        assert_eq!(keywords("foo"), "missing \"=\" after \"foo\" in connection info string");
        assert_eq!(keywords("colour=red"), "invalid connection option \"colour\"");
        for text in ["password=very secret", "password=very secret=1", "password='secret", "postgresq://a:secret@b"] {
            assert!(ConnectionString::parse(text).is_err() && !keywords(text).contains("secret"), "{text}");
        }
    }

    #[test]
    fn values_are_checked_for_a_connection() {
        let config = |text: &str| ConnectionString::parse(text).unwrap().config();
        assert_eq!(config("port=7 keepalives_count=2 sslmode=verify-full").unwrap().get_ports(), [7]);
        for text in ["port=-1", "sslmode=maybe", "service=shop", "gssencmode=require"] {
            assert!(config(text).is_err(), "{text}");
        }
    }
}
