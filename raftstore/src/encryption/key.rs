//! A secret key, and the keys that are derived from it.

use std::{fmt, io};

use ring::{
    aead::{AES_256_GCM, LessSafeKey, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
    rand::{SecureRandom, SystemRandom},
};
use zeroize::Zeroizing;

/// A key of 256 bits. It is never printed, and is overwritten when it is dropped.
#[derive(Clone)]
pub struct Key(Zeroizing<[u8; Key::BYTES]>);

impl Key {
    /// The length of a key.
    pub const BYTES: usize = 32;

    /// Copies a key.
    pub fn new(bytes: &[u8; Key::BYTES]) -> Key {
        Key(Zeroizing::new(*bytes))
    }

    /// Returns a new key. Fails if the system gives no random bytes.
    pub fn random() -> io::Result<Key> {
        Ok(Key(Zeroizing::new(random_bytes()?)))
    }

    /// Returns the secret itself.
    pub fn as_bytes(&self) -> &[u8; Key::BYTES] {
        &self.0
    }

    /// Derives a key by HKDF-SHA256 (RFC 5869). Another salt or purpose gives an unrelated key.
    pub(crate) fn derive(&self, salt: &[u8], purpose: &str) -> Key {
        let mut derived = Key::new(&[0; Key::BYTES]);
        Salt::new(HKDF_SHA256, salt)
            .extract(self.as_bytes())
            .expand(&[purpose.as_bytes()], HKDF_SHA256)
            .and_then(|material| material.fill(&mut derived.0[..]))
            .expect("a key is as long as a hash");
        derived
    }

    /// Returns AES-256-GCM with this key. The caller must never repeat a nonce.
    pub(crate) fn to_aead(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, self.as_bytes()).expect("a key has 256 bits"))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

/// Returns bytes of the system's secure generator.
pub(crate) fn random_bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("the system gives no random bytes"))?;
    Ok(bytes)
}
