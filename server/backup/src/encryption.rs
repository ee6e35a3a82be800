//! The encryption of the files in a backup location.
//!
//! ```text
//!   file := "FLAREDB" 01 ‖ key id, 8 bytes ‖ salt, 32 bytes ‖ AES-256-GCM of the content ‖ tag, 16 bytes
//! ```
//!
//! Each file has its own key, which HKDF-SHA256 derives from the location's key and a random salt. So the nonce can be
//! constant, however many files there are. The file's path is authenticated too, so files cannot be exchanged.
//!
//! The location's key is random, and lies in the location, sealed with the operator's master key (`sealed_key`). So a new
//! master key changes only that.

use anyhow::{Context, anyhow};
use bytes::Bytes;
use platform::key_source::{Key, MasterKeys, UnsealError};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
    hmac,
    rand::{SecureRandom, SystemRandom},
};

const MAGIC: &[u8; 8] = b"FLAREDB\x01";
const ID_BYTES: usize = 8;
const SALT_BYTES: usize = 32;
const HEADER_BYTES: usize = MAGIC.len() + ID_BYTES + SALT_BYTES;
/// The number of bytes by which encryption makes a file longer.
const OVERHEAD_BYTES: u64 = HEADER_BYTES as u64 + 16;

/// A file was written with another key than the reader's, or only one of the two uses a key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyMismatch {
    #[error("{0} is encrypted: name its key with --key-file or --key-command")]
    Missing(String),
    #[error("{0} is damaged, or not encrypted although a key was given")]
    Unexpected(String),
    #[error("{0} is encrypted with another key")]
    Different(String),
}

/// The key of one backup location.
#[derive(Clone)]
pub(crate) struct EncryptionKey(Key);

impl EncryptionKey {
    /// Returns a new key. Fails if the system gives no random bytes.
    pub(crate) fn random() -> anyhow::Result<Self> {
        Ok(EncryptionKey(Key::random()?))
    }

    /// Returns the content of a file in which the current master key seals this key.
    pub(crate) fn seal(&self, master_keys: &MasterKeys, generation: u64) -> anyhow::Result<Bytes> {
        Ok(master_keys.seal(generation, self.0.as_bytes())?.into())
    }

    /// Returns the key in the newest intact one of the sealed `copies` of `location`, and that copy's generation.
    pub(crate) fn unseal(master_keys: &MasterKeys, copies: &[Vec<u8>], location: &str) -> anyhow::Result<(Self, u64)> {
        let unsealed = master_keys.unseal(copies).map_err(|error| match error {
            UnsealError::WrongKey { .. } => anyhow!("{}: {error}", KeyMismatch::Different(location.to_owned())),
            UnsealError::Damaged => anyhow!("the key of {location} cannot be read: {error}"),
        })?;
        let key = unsealed.content[..].try_into().with_context(|| format!("{location} has a key of a wrong length"))?;
        Ok((EncryptionKey(Key::new(key)), unsealed.generation))
    }

    /// Returns whether both are the same key.
    pub(crate) fn is_same(&self, other: &EncryptionKey) -> bool {
        self.fingerprint() == other.fingerprint()
    }

    /// Returns a fingerprint, by which a wrong key is told from a damaged file.
    fn fingerprint(&self) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.0.as_bytes()), b"key id").as_ref()[..ID_BYTES].to_vec()
    }

    fn derive_file_key(&self, salt: &[u8]) -> anyhow::Result<LessSafeKey> {
        let secret = Salt::new(HKDF_SHA256, salt).extract(self.0.as_bytes());
        let purpose = [&MAGIC[..]];
        let derived = secret.expand(&purpose, &AES_256_GCM).map_err(|_| anyhow!("no key can be derived"))?;
        Ok(LessSafeKey::new(UnboundKey::from(derived)))
    }
}

/// Returns bytes from the system's source of randomness.
pub(crate) fn random_bytes<const COUNT: usize>() -> anyhow::Result<[u8; COUNT]> {
    let mut bytes = [0; COUNT];
    SystemRandom::new().fill(&mut bytes).map_err(|_| anyhow!("the system gives no random bytes"))?;
    Ok(bytes)
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Returns `content` as it is stored at `path`: encrypted if there is a key, and otherwise unchanged.
pub(crate) fn seal(key: Option<&EncryptionKey>, path: &str, content: Bytes) -> anyhow::Result<Bytes> {
    let Some(key) = key else { return Ok(content) };

    let salt = random_bytes::<SALT_BYTES>()?;
    let mut file = Vec::with_capacity(content.len() + OVERHEAD_BYTES as usize);
    for part in [&MAGIC[..], &key.fingerprint()[..], &salt[..], &content[..]] {
        file.extend_from_slice(part);
    }

    let tag =
        key.derive_file_key(&salt)?.seal_in_place_separate_tag(nonce(), Aad::from(path), &mut file[HEADER_BYTES..]);
    file.extend_from_slice(tag.map_err(|_| anyhow!("{path} cannot be encrypted"))?.as_ref());
    Ok(file.into())
}

/// Returns the content of the file at `path`. Fails if it is damaged, or with a [`KeyMismatch`].
pub(crate) fn open(key: Option<&EncryptionKey>, path: &str, file: Bytes) -> anyhow::Result<Bytes> {
    let key = match (key, file.starts_with(MAGIC)) {
        (None, false) => return Ok(file),
        (None, true) => return Err(KeyMismatch::Missing(path.to_owned()).into()),
        (Some(_), false) => return Err(KeyMismatch::Unexpected(path.to_owned()).into()),
        (Some(key), true) => key,
    };

    let damaged = || anyhow!("{path} is damaged: it cannot be decrypted");
    let (header, sealed) = file.split_at_checked(HEADER_BYTES).ok_or_else(damaged)?;
    let (id, salt) = header[MAGIC.len()..].split_at(ID_BYTES);
    if id != key.fingerprint().as_slice() {
        return Err(KeyMismatch::Different(path.to_owned()).into());
    }

    let mut content = sealed.to_vec();
    let length =
        key.derive_file_key(salt)?.open_in_place(nonce(), Aad::from(path), &mut content).map_err(|_| damaged())?.len();
    content.truncate(length);
    Ok(content.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_right_key_opens_an_unchanged_file_at_its_own_path() {
        let key = EncryptionKey::random().unwrap();
        let other = EncryptionKey::random().unwrap();
        let content = Bytes::from_static(b"a secret row");
        let file = seal(Some(&key), "a", content.clone()).unwrap();
        assert_eq!(file.len() as u64, content.len() as u64 + OVERHEAD_BYTES);
        assert_ne!(file, seal(Some(&key), "a", content.clone()).unwrap());

        assert_eq!(open(Some(&key), "a", file.clone()).unwrap(), content);
        assert!(open(Some(&key), "b", file.clone()).is_err());
        for (key, file) in [(Some(&other), &file), (None, &file), (Some(&key), &content)] {
            assert!(open(key, "a", file.clone()).unwrap_err().is::<KeyMismatch>());
        }

        for at in 0..file.len() {
            let mut changed = file.to_vec();
            changed[at] ^= 1;
            assert!(open(Some(&key), "a", changed.into()).is_err());
            assert!(open(Some(&key), "a", file.slice(..at)).is_err());
        }
    }
}
