//! Checks the sizes in page headers before the library sees them.
//!
//! The library allocates and fills as much memory as a header claims. No checksum covers a header, so a few changed
//! bytes could make it take gigabytes.

use std::io::{self, Read};

use bytes::Bytes;
use parquet::{
    errors::ParquetError,
    file::reader::{ChunkReader, Length},
};

use super::received::FileCursor;

/// The maximum size of a page after decompression, in bytes. DuckDB writes pages of up to 100 MiB.
const MAX_PAGE_BYTES: u64 = 128 << 20;
/// The maximum number of values in a dictionary. Writers stop at about a million.
const MAX_DICTIONARY_VALUES: u64 = 8 << 20;
/// The most bytes that the checked fields of a header take.
const CHECKED_BYTES: u64 = 40;

/// A file for the library's reader of pages, which streams only their headers.
pub(super) struct PageSource(pub FileCursor);

/// Reads a page header. It is checked at the first read, because the library also opens readers that it does not use.
pub(super) struct HeaderReader {
    cursor: FileCursor,
    is_checked: bool,
}

/// Takes the next field of a Thrift struct, if it is a 32-bit integer and its id follows the previous one.
fn next_integer(bytes: &mut &[u8]) -> Option<u64> {
    let digits = bytes.strip_prefix(&[0x15])?;
    let (number, rest) = digits.split_at(digits.iter().take(5).position(|byte| *byte < 0x80)? + 1);
    *bytes = rest;
    Some(number.iter().rev().fold(0, |zigzag, byte| zigzag << 7 | u64::from(byte & 0x7f)) >> 1)
}

/// Returns whether a header begins with its type, sizes and optional checksum, and claims no more than the limits.
fn is_plausible(mut header: &[u8]) -> bool {
    const DICTIONARY_PAGE: u64 = 2;
    let [Some(kind), Some(bytes), Some(_), _] = [(); 4].map(|()| next_integer(&mut header)) else { return false };
    // The struct for the page's type follows, and begins with the number of values.
    let values = header.get(1..).and_then(|mut inner| next_integer(&mut inner));
    bytes <= MAX_PAGE_BYTES && (kind != DICTIONARY_PAGE || values.is_some_and(|count| count <= MAX_DICTIONARY_VALUES))
}

impl Read for HeaderReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if !std::mem::replace(&mut self.is_checked, true) {
            let mut header = Vec::new();
            self.cursor.clone().take(CHECKED_BYTES).read_to_end(&mut header)?;
            if !is_plausible(&header) {
                return Err(io::Error::other(format!("a page is malformed, or has more than {MAX_PAGE_BYTES} bytes")));
            }
        }
        self.cursor.read(out)
    }
}

impl Length for PageSource {
    fn len(&self) -> u64 {
        self.0.len()
    }
}

impl ChunkReader for PageSource {
    type T = HeaderReader;

    fn get_read(&self, start: u64) -> Result<HeaderReader, ParquetError> {
        Ok(HeaderReader { cursor: self.0.get_read(start)?, is_checked: false })
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        self.0.get_bytes(start, length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_may_not_claim_gigabytes() {
        let header = |bytes: &[u8], values: &[u8]| [&[0x15, 4, 0x15], bytes, &[0x15, 20, 0x4c, 0x15], values].concat();
        let (few, many) = (&[0x80, 0x01][..], &[0x80, 0x80, 0x80, 0x80, 0x04][..]);
        assert!(is_plausible(&header(few, few)));
        assert!(!is_plausible(&header(many, few)) && !is_plausible(&header(few, many)) && !is_plausible(&[]));
    }
}
