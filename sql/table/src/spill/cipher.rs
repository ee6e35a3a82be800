//! Encrypts each write to a temporary file with AES-256-GCM, whose tag also finds damage.
//!
//! Each file has a random key that is never stored, so its bytes are worthless once it is closed. That needs no
//! configuration, and so holds for every process that sorts rows.

use std::io;

use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey},
    rand::{SecureRandom, SystemRandom},
};

/// The cipher of one temporary file.
#[derive(Debug)]
pub(super) struct SpillCipher {
    key: LessSafeKey,
    /// The number of writes so far. An offset would not do as the nonce: a failed write leaves it to the next one.
    write_count: u64,
}

/// What the bytes of one write need, besides the key, to be decrypted. It stays in memory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NonceAndTag {
    write_number: u64,
    tag: [u8; MAX_TAG_LEN],
}

fn nonce(write_number: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&write_number.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

impl SpillCipher {
    /// Fails if the system gives no random bytes.
    pub(super) fn new() -> io::Result<SpillCipher> {
        let mut key = [0; 32];
        SystemRandom::new().fill(&mut key).map_err(|_| io::Error::other("the system gives no random bytes"))?;
        let key = UnboundKey::new(&AES_256_GCM, &key).expect("the key has 256 bits");
        Ok(SpillCipher { key: LessSafeKey::new(key), write_count: 0 })
    }

    /// Returns the ciphertext of `bytes`, which has the same length. Fails for 64 GiB or more.
    pub(super) fn encrypt(&mut self, bytes: &[u8]) -> io::Result<(Vec<u8>, NonceAndTag)> {
        let mut nonce_and_tag = NonceAndTag { write_number: self.write_count, ..NonceAndTag::default() };
        self.write_count += 1;

        let mut ciphertext = bytes.to_vec();
        let tag = self.key.seal_in_place_separate_tag(nonce(nonce_and_tag.write_number), Aad::empty(), &mut ciphertext);
        nonce_and_tag.tag.copy_from_slice(tag.map_err(|_| io::ErrorKind::FileTooLarge)?.as_ref());
        Ok((ciphertext, nonce_and_tag))
    }

    /// Decrypts the bytes of one write in place. Returns `false` if they have changed.
    pub(super) fn decrypt(&self, nonce_and_tag: NonceAndTag, bytes: &mut [u8]) -> bool {
        let NonceAndTag { write_number, tag } = nonce_and_tag;
        self.key.open_in_place_separate_tag(nonce(write_number), Aad::empty(), tag.into(), bytes, 0..).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_writes_differ_on_the_disk() {
        let mut cipher = SpillCipher::new().unwrap();
        let (mut first, nonce_and_tag) = cipher.encrypt(b"a secret row").unwrap();
        let (mut second, _) = cipher.encrypt(b"a secret row").unwrap();
        let (in_other_file, _) = SpillCipher::new().unwrap().encrypt(b"a secret row").unwrap();
        assert!(first != b"a secret row" && first != second && first != in_other_file);

        assert!(!cipher.decrypt(nonce_and_tag, &mut second));
        assert!(cipher.decrypt(nonce_and_tag, &mut first));
        assert_eq!(first, b"a secret row");
    }
}
