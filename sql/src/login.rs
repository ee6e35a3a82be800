//! Who gets a session, and what it has to show. The exchange with the client is `server::pgwire::login`'s.
//!
//! ```text
//!   no role has a password     every role with LOGIN is let in by its name
//!   one or more have           everybody is asked for a password:
//!                                a role with a password that counts today    its own
//!                                all others, known or not                    one that nobody has
//! ```
//!
//! So nobody learns from the exchange which roles there are. What a role lacks besides is said to who knows its password. Roles are part of the
//! catalog: a change of them is over when every gateway follows it, and one without a catalog lease lets nobody in.

use std::{fmt, str::FromStr};

use base64::{Engine, engine::general_purpose::STANDARD};
use sha2::{Digest, Sha256};

use crate::{
    catalog::{Role, Roles},
    error::{SqlError, SqlResult, SqlState},
};

/// How PostgreSQL names the method in a verifier.
const METHOD: &str = "SCRAM-SHA-256";

/// Bytes of a SHA-256.
const HASH_BYTES: usize = 32;

/// PostgreSQL's length of a salt.
const SALT_BYTES: usize = 16;

/// PostgreSQL's number of rounds for a new password.
const ITERATIONS: usize = 4096;

/// What a client has to show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// Nothing: it is who it says.
    None,
    /// That it knows the password.
    Password(Verifier),
}

/// What is kept of a password. As text it is PostgreSQL's, which `pg_authid.rolpassword` holds:
/// `SCRAM-SHA-256$iterations:salt$stored key:server key`, the last three in base64.
#[derive(Clone, PartialEq, Eq)]
pub struct Verifier {
    /// Rounds of hashing.
    pub iterations: usize,
    /// Hashed with the password.
    pub salt: Vec<u8>,
    /// Tells whether a client knows the password.
    pub stored_key: Vec<u8>,
    /// Shows the client that the server knows the verifier.
    pub server_key: Vec<u8>,
}

impl Verifier {
    /// Of no password at all. The same `user` and `secret` give the same salt each time, as a real one has. `secret` must be the
    /// same on all nodes and known to nobody else.
    fn of_nobody(user: &str, secret: &[u8]) -> Verifier {
        let hash =
            |what: &str| Sha256::new().chain_update(secret).chain_update(what).chain_update(user).finalize().to_vec();
        let salt = hash("salt")[..SALT_BYTES].to_vec();
        Verifier { iterations: ITERATIONS, salt, stored_key: hash("stored key"), server_key: hash("server key") }
    }
}

impl FromStr for Verifier {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = || {
            let (method, rest) = text.split_once('$')?;
            let (round, keys) = rest.split_once('$')?;
            let ((iterations, salt), (stored_key, server_key)) = (round.split_once(':')?, keys.split_once(':')?);
            let bytes = |text: &str| STANDARD.decode(text).ok();
            let (stored_key, server_key) = (bytes(stored_key)?, bytes(server_key)?);
            let iterations = iterations.parse().ok().filter(|n| *n > 0)?;
            let fits = method == METHOD && [&stored_key, &server_key].iter().all(|k| k.len() == HASH_BYTES);
            fits.then_some(Verifier { iterations, salt: bytes(salt)?, stored_key, server_key })
        };
        parts().ok_or("not a SCRAM-SHA-256 verifier")
    }
}

/// Whoever has the keys can pose as the server, and try passwords.
impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

/// What `user` has to show, by the clock in microseconds since 1970 UTC.
pub(crate) fn proof(roles: &Roles, user: &str, now_us: i64) -> Proof {
    if !roles.ask_for_passwords() {
        return Proof::None;
    }
    let counts = |role: &&Role| role.valid_until_us.is_none_or(|until| until >= now_us);
    let known = roles.named(user).filter(counts).and_then(|role| role.verifier.as_ref()?.parse().ok());
    Proof::Password(known.unwrap_or_else(|| Verifier::of_nobody(user, &roles.secret)))
}

/// The role of a client that has shown to be `user`. 28000 for a role that does not exist or may not log in.
pub(crate) fn admit<'a>(roles: &'a Roles, user: &str) -> SqlResult<&'a Role> {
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

    /// As PostgreSQL 15 keeps `pencil`.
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

    #[test]
    fn strangers_have_a_salt_of_their_own() {
        let nobody = |user| Verifier::of_nobody(user, b"known to the cluster");
        assert_eq!(nobody("ann"), nobody("ann"));
        assert_ne!(nobody("ann").salt, nobody("bob").salt);
    }

    #[test]
    fn from_the_first_password_on_everybody_is_asked() {
        let mut roles = Roles::default();
        assert_eq!(proof(&roles, "postgres", 5), Proof::None);
        assert!(admit(&roles, "ann").is_err());
        roles.all[0].verifier = Some(PENCIL.to_owned());
        roles.all[0].valid_until_us = Some(5);
        let own = Proof::Password(PENCIL.parse().unwrap());
        assert_eq!(proof(&roles, "postgres", 5), own);
        for (user, now_us) in [("postgres", 6), ("ann", 5)] {
            assert_eq!(proof(&roles, user, now_us), Proof::Password(Verifier::of_nobody(user, b"")));
        }
        assert!(admit(&roles, "postgres").is_ok() && admit(&roles, "ann").is_err());
        roles.all[0].can_login = false;
        assert!(admit(&roles, "postgres").is_err());
    }
}
