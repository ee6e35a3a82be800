//! Decides whether and how a client must authenticate. The exchange itself is in `sql_port::login`. Pure logic,
//! without I/O.
//!
//! The first of the [`rules`] that matches the client names the method. `ALTER SYSTEM SET hba` replaces the default rule:
//!
//! ```text
//!   host all all all scram-sha-256
//!   host all all all trust             only on a node with some `Trust`, and only until a password ends that
//! ```
//!
//! Setup guides begin with a role and its password, long before a superuser has one. On a trusting node such a password
//! does not lock the superusers out. An insecure node goes on trusting everybody. A single node must protect the role,
//! which it could not if anybody could be `postgres`. So it asks everybody, except that its own user, who can read the
//! data directory anyway, may still use the roles without a password.
//!
//! That such a password keeps the trust is stored with it (`Role::keeps_trust`), and not concluded from the lack of a
//! superuser's. So passwords that have once closed a cluster keep it closed, however the superusers have lost theirs.
//!
//! An unknown role, an expired password and a role without a password all get a mock SCRAM exchange that cannot
//! succeed, so the exchange does not reveal which roles exist. Roles and rules are part of the catalog, and a gateway
//! without a catalog lease admits no client.
//!
//! The methods `oauth` and `ldap` leave the check to a [`provider`]. For `oauth` and `cert`, the [`user_maps`] of
//! `ALTER SYSTEM SET ident` say which identity may use which role. No login creates a role.

pub mod throttle;
mod verifier;

pub use catalog::configuration::login::{provider, rules, user_maps};
use catalog::{
    Role, Roles,
    configuration::{Configuration, login::default_rules},
    error::{SqlError, SqlResult, SqlState},
};

use self::{
    provider::Provider,
    rules::{ClientCert, Method, Rule},
    user_maps::AllowedIdentities,
};
pub use self::{
    rules::LoginRequest,
    verifier::{Md5Hash, Verifier},
};

/// Whom a node admits without a password under the default rules, until a password [ends trust](Role::ends_trust).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Trust {
    /// Nobody.
    #[default]
    Nobody,
    /// Everybody while no role has a password, and then [the node's own user](admits_node_user). This is a single node.
    NodeUser,
    /// Everybody. This is a node with `--insecure`.
    Everybody,
}

impl Trust {
    fn admits_everybody(self, roles: &Roles) -> bool {
        match self {
            Trust::Nobody => false,
            Trust::NodeUser => !roles.has_passwords(),
            Trust::Everybody => !roles.has_ended_trust(),
        }
    }
}

/// Returns whether a client needs no password for the role `user` if the node's own operating-system user runs it,
/// although other clients do.
pub fn admits_node_user(roles: &Roles, configuration: &Configuration, trust: Trust, user: &str) -> bool {
    trust == Trust::NodeUser
        && !configuration.has_login_rules()
        && roles.has_passwords()
        && !roles.has_ended_trust()
        && roles.named(user).is_some_and(|role| role.verifier.is_none())
}

/// The authentication that is required of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequiredCredential {
    /// None: the client is trusted.
    None,
    /// Nothing more: the client's certificate has identified it.
    Certificate,
    /// A SCRAM exchange against this verifier.
    Password(Verifier),
    /// An MD5 challenge against this hash.
    Md5Password(Md5Hash),
    /// A token or a password that an identity provider vouches for.
    External(Box<ExternalCredential>),
}

/// What the methods `oauth` and `ldap` require of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalCredential {
    /// The provider that must confirm the client's identity.
    pub provider: Provider,
    /// The identities that may use the role. There are none if the role does not exist: a directory accepts many
    /// spellings of a name, and each would otherwise allow password guesses under a throttle of its own.
    pub identities: AllowedIdentities,
}

/// Returns the login rules in force on a node: the configured ones, or else the default.
pub fn rules_in_force<'a>(roles: &Roles, configuration: &'a Configuration, trust: Trust) -> SqlResult<&'a [Rule]> {
    Ok(configuration.login_rules()?.unwrap_or(default_rules(trust.admits_everybody(roles))))
}

/// Returns how the client must authenticate, or 28000 if the rules reject it. `now_us` (microseconds since 1970 UTC)
/// decides password expiry.
pub(crate) fn required_credential(
    roles: &Roles,
    configuration: &Configuration,
    trust: Trust,
    applicant: &LoginRequest<'_>,
    now_us: i64,
) -> SqlResult<RequiredCredential> {
    let LoginRequest { user, database, address, tls, certificate, is_proxied } = *applicant;
    let refused = |message: &str| SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).fatal();
    let encryption = if tls { "SSL encryption" } else { "no encryption" };
    let client = format!("host \"{address}\", user \"{user}\", database \"{database}\", {encryption}");

    // For `+role` in a rule only real membership counts: a superuser is not implicitly a member of every role.
    let is_member = |group: &str| {
        roles
            .named(user)
            .zip(roles.named(group))
            .is_some_and(|(user, group)| roles.reached(user.oid, false).contains(&group.oid))
    };
    let rule = rules_in_force(roles, configuration, trust)?.iter().find(|rule| rule.matches(applicant, is_member));
    let rule = rule.ok_or_else(|| refused(&format!("no pg_hba.conf entry for {client}")))?;

    let identities = match &rule.map {
        Some(map) => AllowedIdentities::mapped(configuration.user_maps()?, map, user, is_member),
        None => AllowedIdentities::only(user),
    };

    match (rule.method, rule.client_cert, certificate) {
        (Method::Reject, ..) => Err(refused(&format!("pg_hba.conf rejects connection for {client}"))),
        (_, Some(_), None) => Err(refused("connection requires a valid client certificate")),
        (_, Some(ClientCert::VerifyFull), Some(name)) if !identities.contains(name) => {
            Err(refused(&format!("certificate authentication failed for user \"{user}\"")))
        }
        // The default rule trusts only on a node without certificates, where a proxy has a node's rights anyway.
        (Method::Trust | Method::Cert, ..) if is_proxied && !rule.trusts_proxy && configuration.has_login_rules() => {
            Err(refused(&format!("the login rule for {client} does not hold through a proxy"))
                .with_hint("Add the option proxy=allow to the rule, or connect to a node."))
        }
        (Method::Trust, ..) => Ok(RequiredCredential::None),
        (Method::Cert, ..) => Ok(RequiredCredential::Certificate),
        (Method::OAuth | Method::Ldap, ..) => {
            let provider = rule.provider.clone().ok_or_else(|| refused("the login rule names no identity provider"))?;
            let identities = if roles.named(user).is_some() { identities } else { AllowedIdentities::default() };
            Ok(RequiredCredential::External(Box::new(ExternalCredential { provider, identities })))
        }
        (Method::Scram | Method::Md5, ..) if !roles.has_passwords() => Err(refused("no role has a password yet")
            .with_hint("Set the first one with: flaredb ctl login set-password postgres")),
        (Method::Scram | Method::Md5, ..) => Ok(password_credential(roles, user, rule.method, now_us)),
    }
}

fn password_credential(roles: &Roles, user: &str, method: Method, now_us: i64) -> RequiredCredential {
    let counts = |role: &&Role| role.valid_until_us.is_none_or(|until| until >= now_us);
    let stored = roles.named(user).filter(counts).and_then(|role| role.verifier.as_deref()).unwrap_or_default();
    match Md5Hash::parse(stored).filter(|_| method == Method::Md5) {
        Some(hash) => RequiredCredential::Md5Password(hash),
        None => RequiredCredential::Password(stored.parse().unwrap_or_else(|_| Verifier::mock(user, &roles.secret))),
    }
}

/// Returns the role of a client that has authenticated as `user`. Fails with 28000 if the role does not exist or may
/// not log in.
pub fn admit<'a>(roles: &'a Roles, user: &str) -> SqlResult<&'a Role> {
    let message = match roles.named(user) {
        Some(role) if role.can_login => return Ok(role),
        Some(_) => format!("role \"{user}\" is not permitted to log in"),
        None => format!("role \"{user}\" does not exist"),
    };
    Err(SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).fatal())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verifier that PostgreSQL 15 stores for the password `pencil`.
    const PENCIL: &str = "SCRAM-SHA-256$4096:j1uwClq3o7JskftfXS0AzQ==$wDceMF7ZhrRHVpQ8j6tes4Ev56tSrCdx8RmAxseFWmU=:\
                          v+bZGalKcASN9X/wU6D6XqenxD3hwQVt5efgQJkqtVI=";

    #[test]
    fn verifiers_are_read_as_postgresql_writes_them() {
        let verifier: Verifier = PENCIL.parse().unwrap();
        assert_eq!((verifier.iterations, verifier.salt.len(), verifier.stored_key.len()), (4096, 16, 32));
        assert_eq!(format!("{verifier:?}"), "Verifier { iterations: 4096, .. }", "keys are nobody's business");
        let wrong = ["", "md5c8f4b0fd8a5a8d5f2d1a7c6e5b4a3f2e", &PENCIL[..60], &PENCIL.replace("4096", "0")];
        for text in wrong {
            assert!(text.parse::<Verifier>().is_err(), "{text}");
        }
    }

    fn alter_postgres(roles: &mut Roles, alter: impl FnOnce(&mut catalog::Role)) {
        let mut role = roles.named("postgres").unwrap().clone();
        alter(&mut role);
        roles.put(role);
    }

    #[test]
    fn an_md5_hash_counts_only_under_the_method_md5() {
        let mut roles = Roles::default();
        let hash = Md5Hash::of("pencil", "postgres");
        alter_postgres(&mut roles, |role| role.verifier = Some(hash.clone().into_text()));

        assert_eq!(
            password_credential(&roles, "postgres", Method::Md5, 0),
            RequiredCredential::Md5Password(hash.clone())
        );
        let nobody = RequiredCredential::Password(Verifier::mock("postgres", b""));
        assert_eq!(password_credential(&roles, "postgres", Method::Scram, 0), nobody);

        let response = postgres_protocol::authentication::md5_hash(b"postgres", b"pencil", [1, 2, 3, 4]);
        assert!(hash.accepts(&[1, 2, 3, 4], &response) && !hash.accepts(&[1, 2, 3, 5], &response));
    }

    #[test]
    fn strangers_have_a_salt_of_their_own() {
        let nobody = |user| Verifier::mock(user, b"known to the cluster");
        assert_eq!(nobody("ann"), nobody("ann"));
        assert_ne!(nobody("ann").salt, nobody("bob").salt);
    }

    #[test]
    fn only_a_password_that_was_set_under_trust_keeps_it() {
        let configuration = Configuration::default();
        let mut roles = Roles::default();
        let verifier = Some(PENCIL.to_owned());
        let app = Role { oid: 20_000, name: "app".to_owned(), verifier, keeps_trust: true, ..Role::default() };
        let admits_own = |roles: &Roles, trust, user| admits_node_user(roles, &configuration, trust, user);

        roles.put(app.clone());
        assert!(Trust::Everybody.admits_everybody(&roles) && !Trust::NodeUser.admits_everybody(&roles));
        assert!(admits_own(&roles, Trust::NodeUser, "postgres") && !admits_own(&roles, Trust::NodeUser, "app"));
        assert!(!admits_own(&roles, Trust::Nobody, "postgres"));

        // The first is what release 0.2 has stored.
        for closing in [Role { keeps_trust: false, ..app.clone() }, Role { superuser: true, ..app }] {
            roles.put(closing);
            assert!(!Trust::Everybody.admits_everybody(&roles) && !admits_own(&roles, Trust::NodeUser, "postgres"));
        }
    }

    #[test]
    fn from_the_first_password_on_everybody_is_asked() {
        let mut roles = Roles::default();
        let configuration = Configuration::default();
        let applicant = |user| LoginRequest {
            user,
            database: "postgres",
            address: [127, 0, 0, 1].into(),
            tls: false,
            certificate: None,
            is_proxied: false,
        };

        assert!(
            required_credential(&roles, &configuration, Trust::Nobody, &applicant("postgres"), 5).is_err(),
            "only a trusting node admits without a password"
        );

        let proof = |roles: &Roles, user, now_us| {
            required_credential(roles, &configuration, Trust::Everybody, &applicant(user), now_us).unwrap()
        };
        assert_eq!(proof(&roles, "postgres", 5), RequiredCredential::None);
        assert!(admit(&roles, "ann").is_err());

        alter_postgres(&mut roles, |role| role.verifier = Some(PENCIL.to_owned()));
        alter_postgres(&mut roles, |role| role.valid_until_us = Some(5));
        let password = RequiredCredential::Password(PENCIL.parse().unwrap());
        assert_eq!(proof(&roles, "postgres", 5), password);
        for (user, now_us) in [("postgres", 6), ("ann", 5)] {
            assert_eq!(proof(&roles, user, now_us), RequiredCredential::Password(Verifier::mock(user, b"")));
        }

        assert!(admit(&roles, "postgres").is_ok() && admit(&roles, "ann").is_err());
        alter_postgres(&mut roles, |role| role.can_login = false);
        assert!(admit(&roles, "postgres").is_err());
    }
}
