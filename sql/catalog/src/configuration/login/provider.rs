//! The options of the login methods `oauth` and `ldap`, which name an identity provider. Pure logic, without I/O.

use std::{collections::BTreeMap, fmt, ops::Range};

use percent_encoding::percent_decode_str;

/// The option that holds the password with which a node searches a directory.
pub const BIND_PASSWORD_OPTION: &str = "ldapbindpasswd";

/// The option that names a directory by its URL.
const URL_OPTION: &str = "ldapurl";

/// The start of the name of PostgreSQL's option with the secrets of RADIUS servers. A rule that has it is refused.
const RADIUS_SECRET_OPTION: &str = "radiussecret";

/// The path of an issuer's discovery document (OpenID Connect Discovery 1.0, section 4).
pub const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// The options of a login rule, by name. A parser removes those that it knows.
pub type Options<'a> = BTreeMap<&'a str, &'a str>;

/// A service outside the cluster that vouches for a client's identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Provider {
    /// An OpenID Connect issuer, whose signed token the client presents.
    OAuth(OAuth),
    /// An LDAP directory, which checks the client's password.
    Ldap(Ldap),
}

/// The options of the method `oauth`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuth {
    /// The issuer's URL, exactly as in the claim `iss`.
    pub issuer: String,
    /// The scopes that a client is told to ask for, separated by blanks.
    pub scope: String,
    /// The value that the claim `aud` must contain.
    pub audience: String,
    /// The claim that holds the client's identity.
    pub claim: String,
    /// Whether the SQL port asks for the token as a password, instead of by OAUTHBEARER.
    pub token_as_password: bool,
}

/// The options of the method `ldap`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ldap {
    /// The URLs of the servers, in the order in which they are tried.
    pub urls: Vec<String>,
    /// Whether an `ldap://` connection switches to TLS before the first bind.
    pub start_tls: bool,
    /// How the user's entry is found.
    pub lookup: LdapLookup,
}

/// The way from a user name to the distinguished name (DN) of its entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LdapLookup {
    /// Simple bind: the DN is built from the user name.
    Template {
        /// The text before the user name.
        prefix: String,
        /// The text after the user name.
        suffix: String,
    },
    /// Search and bind: the DN is that of the only entry that matches a filter.
    Search {
        /// The root of the subtree to search.
        base_dn: String,
        /// How far below the root the search goes.
        scope: LdapScope,
        /// The filter, in which `$username` stands for the user name.
        filter: String,
        /// The DN and password to search with; `None` searches anonymously.
        account: Option<(String, BindPassword)>,
    },
}

/// The entries that a search looks at (RFC 4511, section 4.5.1.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LdapScope {
    /// Only the base DN.
    Base,
    /// Its children.
    OneLevel,
    /// The base DN and all entries below it.
    Subtree,
}

/// The value of [`BIND_PASSWORD_OPTION`]. `Debug` omits it.
#[derive(Clone, PartialEq, Eq)]
pub struct BindPassword(pub String);

impl fmt::Debug for BindPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BindPassword").finish_non_exhaustive()
    }
}

/// Returns whether keys may be fetched from `url`: it uses HTTPS, or stays on this machine.
pub fn is_protected_url(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("http://") else { return url.starts_with("https://") };
    let authority = rest.split('/').next().unwrap_or_default();
    let host = authority.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    matches!(host.map_or(authority, |(host, _)| host), "localhost" | "127.0.0.1" | "[::1]")
}

/// Returns the bytes that name the first option in `rules` whose value may hold a password. The rules need not be valid
/// or complete, because a statement is also logged if it fails.
#[inline]
pub fn find_secret_option(rules: &str) -> Option<Range<usize>> {
    // Every statement comes here, and `contains` is several times as fast as a search for positions.
    if !rules.contains(BIND_PASSWORD_OPTION) && !rules.contains(RADIUS_SECRET_OPTION) && !rules.contains(URL_OPTION) {
        return None;
    }

    let passwords = [BIND_PASSWORD_OPTION, RADIUS_SECRET_OPTION].map(|name| rules.match_indices(name).next());

    let mut urls = rules.match_indices(URL_OPTION).zip(rules.split(URL_OPTION).skip(1));
    let url = urls.find(|(_, value)| !has_plain_url(value)).map(|(name, _)| name);

    let (at, name) = passwords.into_iter().chain([url]).flatten().min()?;
    Some(at..at + name.len())
}

/// Returns whether the first line of `text` has an LDAP URL without the two parts that can hold a password: a user
/// before the host, and extensions after the filter.
fn has_plain_url(text: &str) -> bool {
    let line = text.lines().next().unwrap_or_default();
    let Some((_, rest)) = line.split_once("://") else { return false };

    let server = rest.split(['/', ' ', '"']).next().unwrap_or_default();
    let has_extensions = rest.matches('?').count() > 3;
    server_url("ldap", server, 389).is_ok() && !has_extensions
}

fn take_required<'a>(options: &mut Options<'a>, name: &str) -> Result<&'a str, String> {
    options.remove(name).ok_or_else(|| format!("this authentication method needs the option \"{name}\""))
}

fn take_flag(options: &mut Options<'_>, name: &str) -> Result<bool, String> {
    match options.remove(name) {
        None | Some("0") => Ok(false),
        Some("1") => Ok(true),
        Some(_) => Err(format!("the option \"{name}\" must be 0 or 1")),
    }
}

impl OAuth {
    /// Takes the method's options out of `options`. Fails with a message if one is missing or invalid.
    pub fn parse(options: &mut Options<'_>) -> Result<OAuth, String> {
        let issuer = take_required(options, "issuer")?;
        if !is_protected_url(issuer) || issuer.contains(['?', '#']) {
            return Err("the issuer must be an https:// URL without a query".into());
        }

        Ok(OAuth {
            issuer: issuer.strip_suffix(DISCOVERY_PATH).unwrap_or(issuer).to_owned(),
            scope: take_required(options, "scope")?.to_owned(),
            audience: take_required(options, "audience")?.to_owned(),
            claim: options.remove("claim").unwrap_or("sub").to_owned(),
            token_as_password: take_flag(options, "token_as_password")?,
        })
    }
}

/// The name of a login rule's option, and its value.
type NamedOption = (&'static str, String);

/// Returns the options for which `scheme://server/basedn?attribute?scope?filter` stands (RFC 4516), and its scope.
fn parse_ldap_url(url: &str) -> Result<(Vec<NamedOption>, LdapScope), String> {
    // The error does not quote the URL, which may hold a password.
    let invalid = || format!("the option \"{URL_OPTION}\" is not scheme://server/basedn?attribute?scope?filter");
    let (scheme, rest) = url.split_once("://").ok_or_else(invalid)?;
    let (server, path) = rest.split_once('/').unwrap_or((rest, ""));

    let mut fields = path.split('?');
    let [base_dn, attributes, scope, filter] = [(); 4].map(|()| fields.next().unwrap_or_default());
    if fields.next().is_some() || server.contains('?') {
        return Err(invalid());
    }
    let scope = match scope.to_ascii_lowercase().as_str() {
        "" | "base" => LdapScope::Base,
        "one" => LdapScope::OneLevel,
        "sub" => LdapScope::Subtree,
        _ => return Err(invalid()),
    };

    let named_fields = [
        ("ldapscheme", scheme),
        ("ldapserver", server),
        ("ldapbasedn", base_dn),
        // As in PostgreSQL, only the first attribute counts.
        ("ldapsearchattribute", attributes.split(',').next().unwrap_or_default()),
        ("ldapsearchfilter", filter),
    ];
    let mut options = Vec::new();
    for (name, field) in named_fields.into_iter().filter(|(_, field)| !field.is_empty()) {
        options.push((name, percent_decode_str(field).decode_utf8().map_err(|_| invalid())?.into_owned()));
    }
    Ok((options, scope))
}

/// Returns the URL of a directory `server`, which is `host` or `host:port`. Fails with a message if it is neither.
fn server_url(scheme: &str, server: &str, default_port: u16) -> Result<String, String> {
    // The error does not quote the server, which may follow a user and a password.
    let invalid = || "an LDAP server is not in the form host or host:port".to_owned();
    let (host, port) = match server.rsplit_once(':') {
        Some((host, port)) if !server.ends_with(']') => (host, port.parse::<u16>().map_err(|_| invalid())?),
        _ => (server, default_port),
    };

    let is_allowed = |letter: char| letter.is_alphanumeric() || ".-_:[]".contains(letter);
    if host.is_empty() || !host.chars().all(is_allowed) {
        return Err(invalid());
    }
    Ok(format!("{scheme}://{host}:{port}"))
}

impl Ldap {
    /// Takes the method's options out of `options`. Fails with a message if one is missing or invalid.
    pub fn parse(options: &mut Options<'_>) -> Result<Ldap, String> {
        let Some(url) = options.remove(URL_OPTION) else { return Ldap::parse_with_scope(options, LdapScope::Subtree) };
        let (of_url, scope) = parse_ldap_url(url)?;

        let mut all: Options<'_> = options.clone();
        for (name, value) in &of_url {
            if all.insert(name, value).is_some() {
                return Err(format!("the option \"{name}\" repeats a part of \"ldapurl\""));
            }
        }
        let ldap = Ldap::parse_with_scope(&mut all, scope)?;
        options.retain(|name, _| all.contains_key(*name));
        Ok(ldap)
    }

    fn parse_with_scope(options: &mut Options<'_>, scope: LdapScope) -> Result<Ldap, String> {
        let (scheme, default_port) = match options.remove("ldapscheme") {
            None | Some("ldap") => ("ldap", "389"),
            Some("ldaps") => ("ldaps", "636"),
            Some(_) => return Err("the option \"ldapscheme\" must be ldap or ldaps".into()),
        };
        let port = options.remove("ldapport").unwrap_or(default_port);
        let port: u16 = port.parse().map_err(|_| format!("invalid LDAP port number: \"{port}\""))?;

        let servers = take_required(options, "ldapserver")?.split_whitespace();
        let urls = servers.map(|server| server_url(scheme, server, port)).collect::<Result<Vec<_>, _>>()?;
        if urls.is_empty() {
            return Err("the option \"ldapserver\" names no server".into());
        }

        Ok(Ldap { urls, start_tls: take_flag(options, "ldaptls")?, lookup: LdapLookup::parse(options, scope)? })
    }
}

impl LdapLookup {
    fn parse(options: &mut Options<'_>, scope: LdapScope) -> Result<LdapLookup, String> {
        let template = ["ldapprefix", "ldapsuffix"].map(|name| options.remove(name));
        let search = ["ldapbasedn", "ldapbinddn", BIND_PASSWORD_OPTION, "ldapsearchattribute", "ldapsearchfilter"]
            .map(|name| options.remove(name));
        if template.iter().any(Option::is_some) {
            if search.iter().any(Option::is_some) {
                return Err("\"ldapprefix\" and \"ldapsuffix\" exclude the options of a search".into());
            }
            let [prefix, suffix] = template.map(|text| text.unwrap_or_default().to_owned());
            return Ok(LdapLookup::Template { prefix, suffix });
        }

        let [base_dn, bind_dn, password, attribute, filter] = search;
        let base_dn = base_dn.ok_or("the method ldap needs \"ldapbasedn\", \"ldapprefix\" or \"ldapsuffix\"")?;
        let filter = match (attribute, filter) {
            (Some(_), Some(_)) => return Err("\"ldapsearchattribute\" excludes \"ldapsearchfilter\"".into()),
            (None, Some(filter)) => filter.to_owned(),
            (attribute, None) => format!("({}=$username)", attribute.unwrap_or("uid")),
        };

        let account = bind_dn.map(|dn| (dn.to_owned(), BindPassword(password.unwrap_or_default().to_owned())));
        Ok(LdapLookup::Search { base_dn: base_dn.to_owned(), scope, filter, account })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ldap_url_stands_for_its_options() {
        let parse = |url| Ldap::parse(&mut [("ldapurl", url)].into());
        let options =
            [("ldapscheme", "ldaps"), ("ldapserver", "a"), ("ldapbasedn", "o=b c"), ("ldapsearchattribute", "cn")];
        assert_eq!(parse("ldaps://a/o=b%20c?cn,sn?sub").unwrap(), Ldap::parse(&mut options.into()).unwrap());

        for url in ["a/o=b", "http://a/o=b", "ldap:///o=b", "ldap://a/o=b??all", "ldap://a/o=b?cn?sub?(sn=$username)"] {
            assert!(parse(url).is_err(), "{url}");
        }
    }

    #[test]
    fn a_password_in_an_ldap_url_is_found_and_not_quoted() {
        for url in ["ldap://ann:pencil@a/o=b", "ldap://ann:pencil", "ann:pencil@a", "ldap://a/o=b????x-bindpw=pencil"] {
            assert_eq!(find_secret_option(&format!("ldap ldapurl={url} ldapbindpasswd=x")), Some(5..12), "{url}");

            let error = Ldap::parse(&mut [("ldapurl", url)].into()).unwrap_err();
            assert!(!error.contains("pencil"), "{error}");
        }
        assert_eq!(find_secret_option("ldap ldapurl=\"ldap://a:1/o=b??sub?(mail=$username@c)\""), None);
    }

    #[test]
    fn an_ldap_server_is_a_host_with_an_optional_port() {
        for (server, url) in [("a.b", "ldap://a.b:389"), ("a:1", "ldap://a:1"), ("[::1]", "ldap://[::1]:389")] {
            assert_eq!(server_url("ldap", server, 389).as_deref(), Ok(url));
        }
        for server in ["a:65536", "a:", "a/b", "ann@a"] {
            assert!(server_url("ldap", server, 389).is_err(), "{server}");
        }
    }

    #[test]
    fn keys_travel_without_tls_only_on_this_machine() {
        for url in ["https://id.example/keys", "http://localhost", "http://127.0.0.1:8080/a", "http://[::1]:1/"] {
            assert!(is_protected_url(url), "{url}");
        }
        for url in ["http://id.example", "http://localhost.example", "http://localhost:1@id.example", "file:///k"] {
            assert!(!is_protected_url(url), "{url}");
        }
    }
}
