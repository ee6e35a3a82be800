//! Login rules, in the format of `pg_hba.conf` (manual, 21.1). The first rule that matches a client decides. Pure
//! logic, without I/O.

use core::net::IpAddr;

use ipnet::IpNet;

pub use super::words::Word;
use super::{
    provider::{BIND_PASSWORD_OPTION, Ldap, OAuth, Options, Provider},
    words::{check_line, split_fields},
};

/// PostgreSQL's methods that FlareDB does not have.
const OTHER_METHODS: [&str; 8] = ["password", "gss", "sspi", "ident", "peer", "radius", "pam", "bsd"];

/// An authentication method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// The client is accepted without authentication.
    Trust,
    /// The client is refused.
    Reject,
    /// Password authentication by SCRAM.
    Scram,
    /// Like `Scram`, but a role whose password is stored as an MD5 hash gets an MD5 challenge.
    Md5,
    /// Authentication by a certificate whose common name is the user's name, or is mapped to it.
    Cert,
    /// Authentication by a token of an OpenID Connect issuer.
    OAuth,
    /// Password authentication by an LDAP directory.
    Ldap,
}

/// The option `clientcert`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCert {
    /// `verify-ca`: the client needs any certificate signed by the cluster's CA.
    VerifyCa,
    /// A certificate of the cluster's CA whose common name is the user's name.
    VerifyFull,
}

/// One line of the login rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The line number, from 1.
    pub line: usize,
    /// The TLS state that the rule matches: `Some(true)` for `hostssl`, `Some(false)` for `hostnossl`, `None` for
    /// `host`.
    pub tls: Option<bool>,
    /// The matching databases: names, `all`, `sameuser` or `samerole`.
    pub databases: Vec<Word>,
    /// The matching users: names, `all`, or `+role` for a role's members.
    pub users: Vec<Word>,
    /// The matching client addresses; `None` means all.
    pub network: Option<IpNet>,
    /// The authentication method.
    pub method: Method,
    /// The `clientcert` option: whether the client must also present a certificate, and how it is verified.
    pub client_cert: Option<ClientCert>,
    /// The `map` option: the user map that connects the client's identity with roles.
    pub map: Option<String>,
    /// The option `proxy=allow`: whether a rule that asks for no credential also holds for the clients of a proxy.
    pub trusts_proxy: bool,
    /// The identity provider of the methods `oauth` and `ldap`.
    pub provider: Option<Provider>,
    /// The options besides `clientcert` as `name=value`, for display. The bind password is masked.
    pub shown_options: Vec<String>,
}

/// The reason why a line of the rules is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadRule {
    /// The line is malformed, so PostgreSQL would reject it too. Holds the error message.
    Invalid(String),
    /// The line uses this PostgreSQL feature, which is not supported.
    Unsupported(String),
}

/// A client that asks for a session.
#[derive(Clone, Copy, Debug)]
pub struct LoginRequest<'a> {
    /// The role that the client names.
    pub user: &'a str,
    /// The database that the client names.
    pub database: &'a str,
    /// The client's IP address.
    pub address: IpAddr,
    /// Whether the connection uses TLS.
    pub tls: bool,
    /// The common name of the client's verified certificate.
    pub certificate: Option<&'a str>,
    /// Whether the address, TLS and the certificate are only what `flaredb proxy` has reported.
    pub is_proxied: bool,
}

fn invalid_rule(message: impl Into<String>) -> BadRule {
    BadRule::Invalid(message.into())
}

/// Parses login rules in the format of `pg_hba.conf`. Fails with the line number and the reason if a line is invalid,
/// or if there is no rule at all.
pub fn parse(text: &str) -> Result<Vec<Rule>, (usize, BadRule)> {
    let mut rules = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        let fields = split_fields(text).map_err(|error| (line, error))?;
        if !fields.is_empty() {
            rules.push(Rule::parse(line, &fields).map_err(|error| (line, error))?);
        }
    }

    if rules.is_empty() {
        return Err((1, invalid_rule("the login rules contain no entries")));
    }
    Ok(rules)
}

/// Fails for a line of new rules that [`parse`] would not read as PostgreSQL does, or as it was meant. Stored rules are
/// not held to this, because a failure there would refuse every login.
pub(super) fn check_new_line(line: &str) -> Result<(), BadRule> {
    let fields = check_line(line)?;
    let [_, databases, users, address, ..] = &fields[..] else { return Ok(()) };
    if databases.iter().chain(users).any(|word| word.pattern().is_some()) {
        return Err(BadRule::Unsupported("a regular expression in a login rule".into()));
    }

    let [address] = &address[..] else { return Ok(()) };
    if address.text == "all" && address.keyword().is_empty() {
        return Err(BadRule::Unsupported("the host name \"all\" in a login rule".into()));
    }
    // PostgreSQL reads a number with a leading zero as octal.
    if address.text.split_once('/').is_some_and(|(ip, _)| ip.parse::<IpAddr>().is_err()) {
        return Err(invalid_rule(format!("invalid address in \"{}\"", address.text)));
    }
    Ok(())
}

fn single_word(field: &[Word]) -> Result<&str, BadRule> {
    match field {
        [word] => Ok(&word.text),
        _ => Err(invalid_rule("only databases and roles can be lists")),
    }
}

/// Splits the words after a rule's method into names and values. No error quotes a value, which may be a password.
fn split_options<'a>(words: impl Iterator<Item = &'a Word>) -> Result<Options<'a>, BadRule> {
    words
        .map(|word| word.text.split_once('=').ok_or_else(|| invalid_rule("an option is not in the form name=value")))
        .collect()
}

fn show_options(options: &Options<'_>) -> Vec<String> {
    let show = |(&name, &value): (&&str, &&str)| match name {
        BIND_PASSWORD_OPTION => format!("{name}=********"),
        _ => format!("{name}={value}"),
    };
    options.iter().map(show).collect()
}

impl Rule {
    fn parse(line: usize, fields: &[Vec<Word>]) -> Result<Rule, BadRule> {
        let mut fields = fields.iter();
        let mut next =
            |description: &str| fields.next().ok_or_else(|| invalid_rule(format!("end-of-line before {description}")));

        let tls = match single_word(next("connection type")?)? {
            "host" => None,
            "hostssl" => Some(true),
            "hostnossl" => Some(false),
            other @ ("local" | "hostgssenc" | "hostnogssenc") => {
                return Err(BadRule::Unsupported(format!("the connection type {other}")));
            }
            other => return Err(invalid_rule(format!("invalid connection type \"{other}\""))),
        };

        let databases = next("database specification")?.clone();
        let users = next("role specification")?.clone();

        let address = single_word(next("IP address specification")?)?;
        let invalid_address = || invalid_rule(format!("invalid address or mask in \"{address}\""));
        let network = match address.parse::<IpAddr>() {
            _ if address == "all" => None,
            _ if address.contains('/') => Some(address.parse().map_err(|_| invalid_address())?),
            Ok(ip) => {
                let mask = single_word(next("netmask specification")?)?.parse().map_err(|_| invalid_address())?;
                Some(IpNet::with_netmask(ip, mask).map_err(|_| invalid_address())?)
            }
            Err(_) => return Err(BadRule::Unsupported(format!("the host name \"{address}\" in a login rule"))),
        };

        let method = match single_word(next("authentication method")?)? {
            "trust" => Method::Trust,
            "reject" => Method::Reject,
            "scram-sha-256" => Method::Scram,
            "md5" => Method::Md5,
            "cert" => Method::Cert,
            "oauth" => Method::OAuth,
            "ldap" => Method::Ldap,
            other if OTHER_METHODS.contains(&other) => {
                return Err(BadRule::Unsupported(format!("the authentication method {other}")));
            }
            other => return Err(invalid_rule(format!("invalid authentication method \"{other}\""))),
        };

        let mut options = split_options(fields.flatten())?;
        let client_cert = match options.remove("clientcert") {
            None => (method == Method::Cert).then_some(ClientCert::VerifyFull),
            Some("verify-ca") if method != Method::Cert => Some(ClientCert::VerifyCa),
            Some("verify-full") => Some(ClientCert::VerifyFull),
            Some(other) => return Err(BadRule::Unsupported(format!("clientcert={other} in this login rule"))),
        };
        if client_cert.is_some() && tls != Some(true) {
            return Err(invalid_rule("client certificates can only be checked on hostssl connections"));
        }

        let shown_options = show_options(&options);
        let has_identity = matches!(method, Method::Cert | Method::OAuth);
        let map = if has_identity { options.remove("map").map(str::to_owned) } else { None };

        let is_unchallenged = matches!(method, Method::Trust | Method::Cert);
        let proxy = if is_unchallenged { options.remove("proxy") } else { None };
        if proxy.is_some_and(|value| value != "allow") {
            return Err(invalid_rule("the option \"proxy\" takes only the value \"allow\""));
        }
        let trusts_proxy = proxy.is_some();

        let provider = match method {
            Method::OAuth => Some(Provider::OAuth(OAuth::parse(&mut options).map_err(BadRule::Invalid)?)),
            Method::Ldap => Some(Provider::Ldap(Ldap::parse(&mut options).map_err(BadRule::Invalid)?)),
            _ => None,
        };
        if let Some(name) = options.keys().next() {
            return Err(BadRule::Unsupported(format!("the option \"{name}\" in this login rule")));
        }

        Ok(Rule {
            line,
            tls,
            databases,
            users,
            network,
            method,
            client_cert,
            map,
            trusts_proxy,
            provider,
            shown_options,
        })
    }

    /// Whether the rule is for this client. `is_member` says whether the client's role is a member of a role.
    pub fn matches(&self, applicant: &LoginRequest<'_>, is_member: impl Fn(&str) -> bool) -> bool {
        let LoginRequest { user, database, address, tls, .. } = *applicant;
        // A pattern whose meaning is not certain closes the door.
        let if_uncertain = matches!(self.method, Method::Reject);
        let fits_database = |word: &Word| match word.keyword() {
            "all" => true,
            "sameuser" => database == user,
            "samerole" | "samegroup" => is_member(database),
            "replication" => false,
            _ => word.names(database).unwrap_or(if_uncertain),
        };
        let fits_user = |word: &Word| match word.keyword().strip_prefix('+') {
            Some(role) => is_member(role),
            None => word.keyword() == "all" || word.names(user).unwrap_or(if_uncertain),
        };

        self.tls.is_none_or(|required| required == tls)
            && self.network.is_none_or(|network| network.contains(&address.to_canonical()))
            && self.databases.iter().any(fits_database)
            && self.users.iter().any(fits_user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_matches_by_all_of_its_fields() {
        let address = "::ffff:10.1.2.3".parse().unwrap();
        let applicant = LoginRequest {
            user: "postgres",
            database: "my shop",
            address,
            tls: true,
            certificate: None,
            is_proxied: false,
        };
        for (rule, matches) in [
            ("host all all all trust # every client", true),
            ("hostssl a, \"my shop\" +postgres 10.0.0.0/8 md5", true),
            ("host all all 10.1.0.0 255.255.0.0 trust", true),
            ("hostnossl all all all trust", false),
            ("host all \"/^(?!admin)\" all reject", true),
            ("host all \"/^(?!admin)\" all trust", false),
            ("host all all 10.2.0.0/16 trust", false),
            ("host \"all\" all all trust", false),
            ("host sameuser all all trust", false),
            ("host all +pg_monitor all trust", false),
            ("host all +\"postgres\" all trust", true),
            ("host all \"+postgres\" all trust", false),
            ("host \"/^my \" \"/^post[a-z]{1,4}$\" all reject", true),
            ("host all \"/^app_\" all reject", false),
        ] {
            assert_eq!(parse(rule).unwrap()[0].matches(&applicant, |role| role == "postgres"), matches, "{rule}");
        }
    }

    #[test]
    fn a_parsed_rule_does_not_show_the_bind_password() {
        let rules = parse("host all all all ldap ldapserver=a ldapbasedn=o=b ldapbinddn=cn=c ldapbindpasswd=pencil");
        assert!(!format!("{:?}", rules.unwrap()).contains("pencil"));
    }

    #[test]
    fn no_wrong_line_is_skipped() {
        for (rule, unsupported) in [
            ("# nothing", false),
            ("host all all", false),
            ("host all all 10.0.0.0/33 trust", false),
            ("host all all all cert", false),
            ("host all all all trust\nhost \"all all all reject", false),
            ("host all all db.example trust", true),
            ("host all all all radius", true),
            ("host all all all trust proxy=yes", false),
            ("host all all all md5 proxy=allow", true),
            ("host all all all trust map=people", true),
            ("host all all all ldap ldapserver=a", false),
            ("host all all all ldap ldapserver=a ldapprefix=cn= ldapbasedn=o=b", false),
            ("host all all all oauth issuer=https://a scope=openid", false),
            ("host all all all oauth issuer=http://a scope=openid audience=db", false),
            ("host all all all oauth issuer=https://a?b scope=openid audience=db", false),
        ] {
            assert_eq!(matches!(parse(rule).unwrap_err().1, BadRule::Unsupported(_)), unsupported, "{rule}");
        }
    }
}
