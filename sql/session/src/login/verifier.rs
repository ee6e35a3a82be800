//! SCRAM-SHA-256 verifiers (RFC 5803). Pure logic, without I/O.

use std::{fmt, str::FromStr};

use base64::{Engine, engine::general_purpose::STANDARD};
use sha2::{Digest, Sha256};

/// The prefix of a SCRAM verifier in PostgreSQL's text form.
const METHOD: &str = "SCRAM-SHA-256";

/// Bytes of a SHA-256.
const HASH_BYTES: usize = 32;

/// PostgreSQL's length of a salt.
const SALT_BYTES: usize = 16;

/// The PBKDF2 iteration count for hashing a new password, the same as in PostgreSQL.
const ITERATIONS: usize = 4096;

/// The stored form of a password. Its text is that of PostgreSQL's `pg_authid.rolpassword`:
/// `SCRAM-SHA-256$iterations:salt$stored key:server key`, the last three in base64.
#[derive(Clone, PartialEq, Eq)]
pub struct Verifier {
    /// The PBKDF2 iteration count with which the password was hashed.
    pub iterations: usize,
    /// The salt that is hashed with the password.
    pub salt: Vec<u8>,
    /// SCRAM's StoredKey, with which the server verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// SCRAM's ServerKey, with which the server proves to the client that it knows the verifier.
    pub server_key: Vec<u8>,
}

impl Verifier {
    /// Returns a mock verifier that no password matches. Like a real one, its salt is stable for a given `user` and
    /// `secret`. `secret` must be the same on all nodes and unknown outside the cluster.
    pub(super) fn of_nobody(user: &str, secret: &[u8]) -> Verifier {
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

/// Omits the keys, which would allow impersonating the server and guessing passwords offline.
impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}
