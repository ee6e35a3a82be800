//! The entries of an encrypted Raft log. A stored entry keeps its index and its term, and has the rest in its data:
//!
//! ```text
//!   data := key id, 4 bytes ‖ salt, 16 ‖ counter, 8 ‖ is compressed, 1 ‖ AES-256-GCM of the encoded entry ‖ tag, 16
//! ```
//!
//! Each start of the log draws a new salt, from which its key is derived. So the counter is a nonce that never repeats,
//! also in a copy of the data directory. The region, the index and the term are authenticated too.

use std::io;

use bytes::Bytes;
use proto::RegionId;
use protobuf::Message;
use raft::eraftpb::Entry;
use ring::aead::{Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce};

use crate::encryption::{DataKeys, Key, KeyId, KeyLookupError, random_bytes};

const SALT_BYTES: usize = 16;
const HEADER_BYTES: usize = 4 + SALT_BYTES + 8 + 1;
/// Entries of at least this many bytes are compressed first, because raft-engine cannot compress a ciphertext.
const COMPRESSION_THRESHOLD_BYTES: usize = 4 << 10;

/// Seals entries under one data key.
pub(super) struct EntrySealer {
    key_id: KeyId,
    salt: [u8; SALT_BYTES],
    cipher: LessSafeKey,
    next_counter: u64,
}

fn derive_cipher(data_key: &Key, salt: &[u8]) -> LessSafeKey {
    data_key.derive(salt, "log").to_aead()
}

fn nonce(counter: &[u8; 8]) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..counter.len()].copy_from_slice(counter);
    Nonce::assume_unique_for_key(nonce)
}

fn authenticated_data(region: RegionId, entry: &Entry, is_compressed: u8) -> Aad<[u8; 25]> {
    let mut bytes = [is_compressed; 25];
    bytes[..24].copy_from_slice([region.0, entry.index, entry.term].map(u64::to_be_bytes).as_flattened());
    Aad::from(bytes)
}

impl EntrySealer {
    /// Returns a sealer for the current one of `keys`. Fails if the system gives no random bytes.
    pub(super) fn new(keys: &DataKeys) -> io::Result<EntrySealer> {
        let (key_id, data_key) = keys.current();
        let salt = random_bytes()?;
        Ok(EntrySealer { key_id, salt, cipher: derive_cipher(data_key, &salt), next_counter: 0 })
    }

    pub(super) fn key_id(&self) -> KeyId {
        self.key_id
    }

    /// Returns `entry` as it is stored.
    pub(super) fn seal(&mut self, region: RegionId, entry: &Entry) -> io::Result<Entry> {
        let mut text = entry.write_to_bytes()?;
        let mut is_compressed = 0;
        if text.len() >= COMPRESSION_THRESHOLD_BYTES {
            text = lz4_flex::block::compress_prepend_size(&text);
            is_compressed = 1;
        }

        let counter = self.next_counter.to_be_bytes();
        self.next_counter += 1;
        let aad = authenticated_data(region, entry, is_compressed);
        let tag = self.cipher.seal_in_place_separate_tag(nonce(&counter), aad, &mut text);
        let tag = tag.map_err(|_| io::Error::other("an entry is too long to be encrypted"))?;

        let data = [&self.key_id.0.to_be_bytes()[..], &self.salt, &counter, &[is_compressed], &text, tag.as_ref()];
        Ok(Entry { index: entry.index, term: entry.term, data: data.concat().into(), ..Entry::default() })
    }
}

/// Returns the data key of a stored entry.
pub(super) fn key_id(stored: &Entry) -> Result<KeyId, KeyLookupError> {
    if stored.data.len() < HEADER_BYTES + MAX_TAG_LEN {
        return Err(KeyLookupError::Damaged);
    }
    Ok(KeyId(u32::from_be_bytes(*stored.data.first_chunk().expect("the header is longer"))))
}

/// Returns the entry that [`EntrySealer::seal`] has made into `stored`.
pub(super) fn unseal(keys: &DataKeys, region: RegionId, stored: &Entry) -> Result<Entry, KeyLookupError> {
    let data_key = keys.get(key_id(stored)?)?;
    decrypt(data_key, region, stored).ok_or(KeyLookupError::Damaged)
}

fn decrypt(data_key: &Key, region: RegionId, stored: &Entry) -> Option<Entry> {
    let (_key_id, rest) = stored.data.split_first_chunk::<4>()?;
    let (salt, rest) = rest.split_first_chunk::<SALT_BYTES>()?;
    let (counter, rest) = rest.split_first_chunk()?;
    let (&is_compressed, ciphertext) = rest.split_first()?;

    let mut text = ciphertext.to_vec();
    let aad = authenticated_data(region, stored, is_compressed);
    let length = derive_cipher(data_key, salt).open_in_place(nonce(counter), aad, &mut text).ok()?.len();
    text.truncate(length);

    if is_compressed != 0 {
        text = lz4_flex::block::decompress_size_prepended(&text).ok()?;
    }
    Entry::parse_from_carllerche_bytes(&Bytes::from(text)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::golden;

    const REGION: RegionId = RegionId(3);

    fn entry(data_bytes: usize) -> Entry {
        Entry { index: 9, term: 2, data: vec![b'x'; data_bytes].into(), context: "split".into(), ..Entry::default() }
    }

    #[test]
    fn the_golden_entries_are_read() {
        // The header, the ciphertext and the tag.
        let short = [
            "00000007dddddddddddddddddddddddddddddddd000000000000000400",
            "54799bbc29ca84e1f93ca6d852c1cd11e5106f81413018",
            "c5c104607b65a16b42ee5bf2c50fa01c",
        ];
        let compressed = [
            "00000007dddddddddddddddddddddddddddddddd000000000000000501",
            "aec4cb22fbe297efa6e5e61dce48ad9b4ff0794b302041037165ca06602c9c0392f20fcaa404f78e9eaf4f",
            "4976e318f4e4b4c75b8ac9f0ea6a0177",
        ];
        for (data, expected) in [(short, entry(10)), (compressed, entry(5000))] {
            let stored = Entry { index: 9, term: 2, data: golden::decode_hex(&data).into(), ..Entry::default() };
            assert_eq!(unseal(&golden::data_keys(), REGION, &stored).unwrap(), expected);
        }
    }

    #[test]
    fn the_same_entry_is_never_stored_as_the_same_bytes() {
        let keys = DataKeys::generate(0).unwrap();
        let mut sealer = EntrySealer::new(&keys).unwrap();
        for entry in [entry(0), entry(100), entry(100_000)] {
            let first = sealer.seal(REGION, &entry).unwrap();
            let again = sealer.seal(REGION, &entry).unwrap();
            let after_restart = EntrySealer::new(&keys).unwrap().seal(REGION, &entry).unwrap();
            assert!(first.context.is_empty() && first.data.len() < 1000);
            for other in [again, after_restart] {
                assert_ne!(first.data[HEADER_BYTES..], other.data[HEADER_BYTES..]);
                assert_eq!(unseal(&keys, REGION, &other).unwrap(), entry);
            }
        }
    }

    #[test]
    fn a_changed_or_moved_entry_is_refused() {
        let keys = DataKeys::generate(0).unwrap();
        let stored = EntrySealer::new(&keys).unwrap().seal(REGION, &entry(10)).unwrap();
        assert!(unseal(&keys, RegionId(4), &stored).is_err());
        assert!(unseal(&keys, REGION, &Entry { index: 10, ..stored.clone() }).is_err());

        for at in 0..stored.data.len() {
            let mut flipped = stored.data.to_vec();
            flipped[at] ^= 1;
            for data in [flipped.into(), stored.data.slice(..at)] {
                assert!(unseal(&keys, REGION, &Entry { data, ..stored.clone() }).is_err());
            }
        }
    }
}
