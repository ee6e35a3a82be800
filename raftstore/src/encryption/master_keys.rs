//! The operator's master keys, and the files in which they seal other keys.
//!
//! ```text
//!   file := "FLAREKY" 01 ‖ generation, 8 bytes ‖ fingerprint, 8 ‖ salt, 32 ‖ AES-256-GCM of the content ‖ CRC-32C, 4
//! ```
//!
//! The checksum needs no key, so it tells damage from a wrong key. Such a file is kept twice, and the generation tells
//! which copy is the newer one. Numbers are big-endian.

use std::{fmt, io};

use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use zeroize::Zeroizing;

use super::key::{Key, random_bytes};

const MAGIC: &[u8; 8] = b"FLAREKY\x01";
const SALT_BYTES: usize = 32;
const HEADER_BYTES: usize = MAGIC.len() + 8 + 8 + SALT_BYTES;

/// Names a key, and reveals nothing of it. It is displayed as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(pub(super) [u8; 8]);

impl Fingerprint {
    pub(super) fn of(key: &Key) -> Fingerprint {
        Fingerprint(*key.derive(&[], "fingerprint").as_bytes().first_chunk().expect("a key is longer"))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

/// The current master key, which seals, and earlier ones, which only open.
#[derive(Clone, Debug)]
pub struct MasterKeys {
    /// The key for all that is sealed from now on.
    pub current: Key,
    /// Keys under which a file may still be sealed during a rotation.
    pub previous: Vec<Key>,
}

/// Why no copy of a sealed file can be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsealError {
    /// Each copy fails its checksum, or was forged.
    #[error("all its copies are damaged")]
    Damaged,
    /// The newest intact copy needs another master key.
    #[error("it needs the master key with the fingerprint {needed}, but the given key has {given}")]
    WrongKey {
        /// The key that has sealed the file.
        needed: Fingerprint,
        /// The current one of the given keys.
        given: Fingerprint,
    },
}

/// The opened content of a sealed file.
pub struct UnsealedFile {
    /// The generation of the newest copy. The next version must have a higher one.
    pub generation: u64,
    /// What was sealed.
    pub content: Zeroizing<Vec<u8>>,
    /// Whether the copies should be written again: they differ, or a previous master key has sealed them.
    pub needs_rewrite: bool,
}

/// The parts of a file whose checksum is right.
struct SealedFile<'a> {
    header: &'a [u8],
    generation: u64,
    fingerprint: Fingerprint,
    salt: &'a [u8],
    ciphertext: &'a [u8],
}

impl SealedFile<'_> {
    fn parse(file: &[u8]) -> Option<SealedFile<'_>> {
        let (body, checksum) = file.split_last_chunk()?;
        if crc32c::crc32c(body) != u32::from_be_bytes(*checksum) {
            return None;
        }

        let (header, ciphertext) = body.split_at_checked(HEADER_BYTES)?;
        let (generation, rest) = header.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (fingerprint, salt) = rest.split_first_chunk()?;
        let generation = u64::from_be_bytes(*generation);
        Some(SealedFile { header, generation, fingerprint: Fingerprint(*fingerprint), salt, ciphertext })
    }
}

/// Returns the cipher of one file. Its key is used once, so the nonce can be constant.
fn file_cipher(master_key: &Key, salt: &[u8]) -> (LessSafeKey, Nonce) {
    (master_key.derive(salt, "sealed keys").to_aead(), Nonce::assume_unique_for_key([0; NONCE_LEN]))
}

impl MasterKeys {
    /// Returns the fingerprint of the current key.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.current)
    }

    /// Returns a file that holds `content` under the current key. Fails if the system gives no random bytes.
    pub fn seal(&self, generation: u64, content: &[u8]) -> io::Result<Vec<u8>> {
        let salt = random_bytes::<SALT_BYTES>()?;
        let mut file = [&MAGIC[..], &generation.to_be_bytes(), &self.fingerprint().0, &salt, content].concat();

        let (header, text) = file.split_at_mut(HEADER_BYTES);
        let (cipher, nonce) = file_cipher(&self.current, &salt);
        let tag = cipher.seal_in_place_separate_tag(nonce, Aad::from(&*header), text);
        file.extend_from_slice(tag.map_err(|_| io::Error::other("the keys are too long to be sealed"))?.as_ref());

        let checksum = crc32c::crc32c(&file);
        file.extend(checksum.to_be_bytes());
        Ok(file)
    }

    /// Opens the newest intact one of a file's copies. A missing copy is passed as an empty one.
    pub fn unseal(&self, copies: &[Vec<u8>]) -> Result<UnsealedFile, UnsealError> {
        let intact_copies = copies.iter().filter_map(|copy| SealedFile::parse(copy));
        let file = intact_copies.max_by_key(|file| file.generation).ok_or(UnsealError::Damaged)?;

        let mut keys = [&self.current].into_iter().chain(&self.previous);
        let Some(key) = keys.find(|key| Fingerprint::of(key) == file.fingerprint) else {
            return Err(UnsealError::WrongKey { needed: file.fingerprint, given: self.fingerprint() });
        };

        let mut content = Zeroizing::new(file.ciphertext.to_vec());
        let (cipher, nonce) = file_cipher(key, file.salt);
        let opened = cipher.open_in_place(nonce, Aad::from(file.header), &mut content);
        let length = opened.map_err(|_| UnsealError::Damaged)?.len();
        content.truncate(length);

        let copies_differ = copies.windows(2).any(|pair| pair[0] != pair[1]);
        let needs_rewrite = copies_differ || file.fingerprint != self.fingerprint();
        Ok(UnsealedFile { generation: file.generation, content, needs_rewrite })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn master_keys(current: u8, previous: &[u8]) -> MasterKeys {
        let key = |byte: &u8| Key::new(&[*byte; Key::BYTES]);
        MasterKeys { current: key(&current), previous: previous.iter().map(key).collect() }
    }

    #[test]
    fn damage_is_never_taken_for_a_wrong_key() {
        let keys = master_keys(1, &[]);
        let file = keys.seal(7, b"data keys").unwrap();
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            for damaged in [flipped, file[..at].to_vec()] {
                assert_eq!(keys.unseal(std::slice::from_ref(&damaged)).err(), Some(UnsealError::Damaged));
                let unsealed = keys.unseal(&[damaged, file.clone()]).unwrap();
                assert!(*unsealed.content == b"data keys" && unsealed.needs_rewrite);
            }
        }
    }

    #[test]
    fn a_rotation_that_stops_between_the_copies_needs_only_the_new_key() {
        let old = master_keys(1, &[]).seal(1, b"old").unwrap();
        let new = master_keys(2, &[]).seal(2, b"new").unwrap();
        let copies = [new.clone(), old.clone()];
        assert_eq!(*master_keys(2, &[]).unseal(&copies).unwrap().content, b"new");
        assert!(matches!(master_keys(1, &[]).unseal(&copies), Err(UnsealError::WrongKey { .. })));

        assert!(master_keys(2, &[1]).unseal(&[old.clone(), old]).unwrap().needs_rewrite);
        assert!(!master_keys(2, &[1]).unseal(&[new.clone(), new]).unwrap().needs_rewrite);
    }
}
