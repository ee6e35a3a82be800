//! The format of RocksDB's encrypted files, and access to them without RocksDB.
//!
//! ```text
//!   file   := header ‖ AES-256-CTR of the content
//!   header := "FLAREEN" 01 ‖ ring id, 16 bytes ‖ key id, 4 ‖ key's fingerprint, 8 ‖ salt, 24 ‖ CRC-32C of the former, 4
//! ```
//!
//! The counter is the number of the block in the file, header included. A file of no bytes has no content.
//! Copies of a store share their ring id, and give the same key ids to different keys. The fingerprint tells these apart.

use std::{
    fs::{File, OpenOptions},
    io::{self, ErrorKind, Read},
    os::unix::fs::FileExt,
    path::Path,
};

use aes::Aes256;
use ctr::{
    Ctr64BE,
    cipher::{KeyIvInit, StreamCipher, StreamCipherSeek},
};

use super::{
    data_keys::{DataKeys, KeyId, KeyLookupError, KeyRing, RingId},
    key::{Key, random_bytes},
    master_keys::Fingerprint,
};

const MAGIC: &[u8; 8] = b"FLAREEN\x01";
/// The length of an encrypted file's header.
pub(crate) const HEADER_BYTES: usize = 64;

/// The start of an encrypted file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileHeader {
    ring_id: RingId,
    /// The data key from which the file's key is derived.
    pub key_id: KeyId,
    fingerprint: Fingerprint,
    salt: [u8; 24],
}

impl FileHeader {
    /// Reads a file's header; `None` if the file is not encrypted, or if its header is damaged or incomplete.
    pub fn read(path: &Path) -> io::Result<Option<FileHeader>> {
        Ok(FileHeader::decode(&read_header_bytes(&File::open(path)?)?))
    }

    /// Returns whether the file was written by the store that has `keys`, or by a copy of it.
    pub fn belongs_to(&self, keys: &DataKeys) -> bool {
        self.ring_id == keys.ring_id
    }

    /// Returns whether `keys` has the very key of the file.
    pub fn opens_with(&self, keys: &DataKeys) -> bool {
        self.find_key(keys).is_ok()
    }

    fn find_key<'a>(&self, keys: &'a DataKeys) -> Result<&'a Key, KeyLookupError> {
        if !self.belongs_to(keys) {
            return Err(KeyLookupError::Damaged);
        }

        let key = keys.get(self.key_id)?;
        if Fingerprint::of(key) != self.fingerprint {
            return Err(KeyLookupError::Damaged);
        }
        Ok(key)
    }

    fn encode(&self) -> Vec<u8> {
        let key_id = self.key_id.0.to_be_bytes();
        let mut bytes = [&MAGIC[..], &self.ring_id, &key_id, &self.fingerprint.0, &self.salt].concat();
        let checksum = crc32c::crc32c(&bytes);
        bytes.extend(checksum.to_be_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<FileHeader> {
        let (body, checksum) = bytes.split_last_chunk()?;
        if crc32c::crc32c(body) != u32::from_be_bytes(*checksum) {
            return None;
        }

        let (ring_id, rest) = body.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (key_id, rest) = rest.split_first_chunk()?;
        let (fingerprint, salt) = rest.split_first_chunk()?;
        Some(FileHeader {
            ring_id: *ring_id,
            key_id: KeyId(u32::from_be_bytes(*key_id)),
            fingerprint: Fingerprint(*fingerprint),
            salt: salt.try_into().ok()?,
        })
    }
}

/// Reads the start of a file that was just opened. A short file gives fewer than [`HEADER_BYTES`].
fn read_header_bytes(file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES);
    file.take(HEADER_BYTES as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The cipher of one file.
pub(crate) struct FileCipher(Key);

impl FileCipher {
    /// Encrypts or decrypts the bytes at `offset` of the file, which counts the header too.
    pub(crate) fn apply(&self, offset: u64, bytes: &mut [u8]) {
        // No other file has this key, so the counter can start at zero.
        let mut stream = Ctr64BE::<Aes256>::new(self.0.as_bytes().into(), &[0_u8; 16].into());
        stream.seek(offset);
        stream.apply_keystream(bytes);
    }
}

impl KeyRing {
    /// Returns the header for a new file, with the current key. Fails if the system gives no random bytes.
    pub(crate) fn new_file_header(&self) -> io::Result<Vec<u8>> {
        let keys = self.keys();
        let (key_id, key) = keys.current();
        let header =
            FileHeader { ring_id: keys.ring_id, key_id, fingerprint: Fingerprint::of(key), salt: random_bytes()? };
        Ok(header.encode())
    }

    /// Returns the cipher of the file that starts with `header`.
    pub(crate) fn file_cipher(&self, header: &[u8]) -> Result<FileCipher, KeyLookupError> {
        let keys = self.keys();
        let header = FileHeader::decode(header).ok_or(KeyLookupError::Damaged)?;
        Ok(FileCipher(header.find_key(&keys)?.derive(&header.salt, "file")))
    }
}

impl From<KeyLookupError> for io::Error {
    fn from(error: KeyLookupError) -> io::Error {
        match error {
            KeyLookupError::Damaged => io::Error::new(ErrorKind::InvalidData, error),
            KeyLookupError::NewerKey(_) => io::Error::other(error),
        }
    }
}

/// Whether a store's files are encrypted, and with which keys. The default is plain text.
///
/// Its methods read and write files as RocksDB does. They fail with `InvalidData` at a damaged header.
#[derive(Clone, Debug, Default)]
pub struct Encryption(Option<KeyRing>);

impl From<KeyRing> for Encryption {
    fn from(keys: KeyRing) -> Encryption {
        Encryption(Some(keys))
    }
}

impl Encryption {
    pub(crate) fn key_ring(&self) -> Option<&KeyRing> {
        self.0.as_ref()
    }

    /// Opens a file to read its content.
    pub(crate) fn open(&self, path: &Path) -> io::Result<ContentReader> {
        let file = File::open(path)?;
        let Some(keys) = &self.0 else { return Ok(ContentReader { file, cipher: None }) };

        let header = read_header_bytes(&file)?;
        let cipher = if header.is_empty() { None } else { Some(keys.file_cipher(&header)?) };
        Ok(ContentReader { file, cipher })
    }

    /// Returns the whole content of a file.
    pub(crate) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.open(path)?.read_up_to(0, usize::MAX)
    }

    /// Appends to the content of a file, without a sync. A missing file is created.
    pub(crate) fn append(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let Some(keys) = &self.0 else { return file.write_all_at(content, file.metadata()?.len()) };

        let mut header = read_header_bytes(&file)?;
        if header.is_empty() {
            header = keys.new_file_header()?;
            file.write_all_at(&header, 0)?;
        }

        let end = file.metadata()?.len();
        let mut ciphertext = content.to_vec();
        keys.file_cipher(&header)?.apply(end, &mut ciphertext);
        file.write_all_at(&ciphertext, end)
    }
}

/// An open file. Offsets count the bytes of its content, without a header.
pub(crate) struct ContentReader {
    file: File,
    cipher: Option<FileCipher>,
}

impl ContentReader {
    /// Fills `buffer` from `offset`. Fails with `UnexpectedEof` if the content ends before.
    pub(crate) fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let file_offset = offset.saturating_add(self.header_bytes());
        self.file.read_exact_at(buffer, file_offset)?;
        if let Some(cipher) = &self.cipher {
            cipher.apply(file_offset, buffer);
        }
        Ok(())
    }

    /// Reads `max_bytes` from `offset`; fewer only at the end of the content.
    pub(crate) fn read_up_to(&self, offset: u64, max_bytes: usize) -> io::Result<Vec<u8>> {
        let bytes_left = self.file.metadata()?.len().saturating_sub(self.header_bytes()).saturating_sub(offset);
        let mut buffer = vec![0; bytes_left.min(max_bytes as u64) as usize];
        self.read_exact_at(&mut buffer, offset)?;
        Ok(buffer)
    }

    fn header_bytes(&self) -> u64 {
        if self.cipher.is_some() { HEADER_BYTES as u64 } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stream_is_that_of_aes_256_at_any_offset() {
        // AES-256 of a block of zeros under a key of zeros, from NIST's known answers.
        let cipher = FileCipher(Key::new(&[0; Key::BYTES]));
        let mut stream = [0; 100];
        cipher.apply(0, &mut stream);
        assert_eq!(stream[..16], 0xdc95c078_a2408989_ad48a214_92842087_u128.to_be_bytes());

        for offset in 0..stream.len() {
            let mut rest = vec![0; stream.len() - offset];
            cipher.apply(offset as u64, &mut rest);
            assert_eq!(rest, stream[offset..]);
        }
    }

    #[test]
    fn a_changed_or_foreign_header_is_damage() {
        let keys = KeyRing::new(DataKeys::generate(0).unwrap());
        let header = keys.new_file_header().unwrap();
        assert!(header.len() == HEADER_BYTES && keys.file_cipher(&header).is_ok());
        assert_ne!(header, keys.new_file_header().unwrap());

        let foreign_keys = KeyRing::new(DataKeys::generate(0).unwrap());
        assert_eq!(foreign_keys.file_cipher(&header).err(), Some(KeyLookupError::Damaged));
        for at in 0..header.len() {
            let mut flipped = header.clone();
            flipped[at] ^= 1;
            assert_eq!(keys.file_cipher(&flipped).err(), Some(KeyLookupError::Damaged));
            assert_eq!(keys.file_cipher(&header[..at]).err(), Some(KeyLookupError::Damaged));
        }
    }
}
