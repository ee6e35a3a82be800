//! The stored forms of passwords: SCRAM-SHA-256 verifiers (RFC 5803), and PostgreSQL's MD5 hashes.
//! Pure logic, without I/O.

use std::{fmt, str::FromStr};

use base64::{Engine, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit, Mac};
use postgres_protocol::password::md5;
use sha2::{Digest, Sha256};

/// The prefix of a SCRAM verifier in PostgreSQL's text form.
const METHOD: &str = "SCRAM-SHA-256";

/// Bytes of a SHA-256.
const HASH_BYTES: usize = 32;

/// PostgreSQL's length of a salt.
const SALT_BYTES: usize = 16;

/// The PBKDF2 iteration count for hashing a new password, the same as in PostgreSQL.
const ITERATIONS: usize = 4096;

/// The most iterations that are run to check a verifier, which keeps a statement from running for hours.
const MAX_CHECKED_ITERATIONS: usize = 100_000;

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
    /// Returns true if this is the verifier of the empty password (RFC 5802, section 3).
    pub fn is_of_empty_password(&self) -> bool {
        let mac = |key: &[u8], data: &[u8]| {
            Hmac::<Sha256>::new_from_slice(key)
                .map(|mac| mac.chain_update(data).finalize().into_bytes().to_vec())
                .unwrap_or_default()
        };

        let mut block = [&self.salt[..], &1_u32.to_be_bytes()[..]].concat();
        let mut salted = [0_u8; HASH_BYTES];
        for _ in 0..self.iterations.min(MAX_CHECKED_ITERATIONS) {
            block = mac(b"", &block);
            for (sum, byte) in salted.iter_mut().zip(&block) {
                *sum ^= byte;
            }
        }

        mac(&salted, b"Server Key") == self.server_key
    }

    /// Returns a mock verifier that no password matches. Like a real one, its salt is stable for a given `user` and
    /// `secret`. `secret` must be the same on all nodes and unknown outside the cluster.
    pub(super) fn mock(user: &str, secret: &[u8]) -> Verifier {
        let hash = |description: &str| {
            Sha256::new().chain_update(secret).chain_update(description).chain_update(user).finalize().to_vec()
        };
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
            let (iterations, salt) = round.split_once(':')?;
            let (stored_key, server_key) = keys.split_once(':')?;

            let bytes = |text: &str| STANDARD.decode(text).ok();
            let stored_key = bytes(stored_key)?;
            let server_key = bytes(server_key)?;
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

/// A password as stored under `password_encryption = md5`: `md5`, and the hash of the password followed by
/// the role's name.
#[derive(Clone, PartialEq, Eq)]
pub struct Md5Hash(String);

impl Md5Hash {
    /// Hashes the password of `user`.
    pub fn of(password: &str, user: &str) -> Self {
        Md5Hash(md5(password.as_bytes(), user))
    }

    /// Returns `None` unless `text` has the form of such a hash.
    pub fn parse(text: &str) -> Option<Self> {
        let is_hash =
            |hash: &str| hash.len() == 32 && hash.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        text.strip_prefix("md5").is_some_and(is_hash).then(|| Md5Hash(text.to_owned()))
    }

    /// Returns the text of `pg_authid.rolpassword`.
    pub fn into_text(self) -> String {
        self.0
    }

    /// Returns true if `response` is a client's right answer to AuthenticationMD5Password with this salt.
    pub fn accepts(&self, salt: &[u8], response: &str) -> bool {
        let expected = md5(&[&self.0.as_bytes()["md5".len()..], salt].concat(), "");
        // Hashes are compared, so that the time of the comparison reveals nothing about the expected answer.
        Sha256::digest(expected) == Sha256::digest(response)
    }

    /// Returns true if `password` is the password of `user`.
    pub fn matches(&self, password: &str, user: &str) -> bool {
        Sha256::digest(&self.0) == Sha256::digest(Md5Hash::of(password, user).0)
    }
}

/// Omits the hash, which is enough to log in.
impl fmt::Debug for Md5Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Md5Hash").finish_non_exhaustive()
    }
}
