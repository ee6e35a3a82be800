//! Records of the `data` column family: what a committed transaction did to a key. Pure logic, without I/O.
//!
//! ```text
//! version   01 ‖ kind u8 ‖ start_ts u64 BE ‖ value          kind 00 put, 01 delete, 02 no change
//! row end   the same with 20 added to the kind, and before the value a note that the row was deleted or moved
//!           (see `row_end.rs`)
//! history   the same with 10 added to the kind, and right before the value a write history (see `history.rs`)
//! ```

use bytes::{BufMut, Bytes};
use proto::{Timestamp, wire::RowEnd};

use super::{
    error::MvccError,
    history,
    lock::{Lock, WriteKind},
    row_end,
};

const FORMAT_VERSION: u8 = 1;
/// The length in bytes of a version record's fixed fields: format, kind and `start_ts`.
pub const HEADER_LEN: usize = 2 + 8;

/// A decoded version that borrows from the engine's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version<'a> {
    /// Whether the version is a put, a delete, or no change.
    pub kind: WriteKind,
    /// The start timestamp of the writing transaction.
    pub start_ts: Timestamp,
    /// The value of a put.
    pub value: &'a [u8],
    /// The encoded write history; empty if there is none.
    pub history: &'a [u8],
    /// The encoded `RowEnd`, which tells how the key's previous row was deleted or moved; empty if there is none.
    pub(super) row_end: &'a [u8],
}

impl<'a> Version<'a> {
    /// Decodes the record stored under `key`.
    #[inline]
    pub fn decode(key: &[u8], record: &'a [u8]) -> Result<Self, MvccError> {
        let parse = || {
            let (header, mut value) = record.split_first_chunk::<HEADER_LEN>()?;
            let (&[format, kind], ts) = header.split_first_chunk::<2>()?;
            let start_ts = Timestamp(u64::from_be_bytes(ts.try_into().ok()?));
            let row_end =
                if kind & row_end::HAS_ROW_END_FLAG == 0 { &[] } else { row_end::split_off_row_end(&mut value)? };
            let history =
                if kind & history::HAS_HISTORY_FLAG == 0 { &[] } else { history::split_off_history(&mut value)? };
            let kind = WriteKind::from_byte(kind & !(row_end::HAS_ROW_END_FLAG | history::HAS_HISTORY_FLAG))
                .filter(|_| format == FORMAT_VERSION)?;
            Some(Version { kind, start_ts, value, history, row_end })
        };
        parse().ok_or_else(|| MvccError::corrupt(key, "version record does not decode"))
    }

    /// Returns how this version has ended the key's previous row: by a delete, or by a move to another key. Returns
    /// `None` if the version only updates or locks the row.
    pub fn row_end(&self) -> Option<Box<RowEnd>> {
        row_end::decode_row_end(self.row_end).or_else(|| (self.kind == WriteKind::Delete).then(Box::default))
    }
}

/// Encodes a plain version record, which has neither a `RowEnd` nor a history.
pub fn record(kind: WriteKind, start_ts: Timestamp, value: &[u8]) -> Bytes {
    full_record(kind, start_ts, None, &[], value)
}

/// Encodes a version record. `history` is empty if it has none.
pub fn full_record(kind: WriteKind, start_ts: Timestamp, end: Option<&RowEnd>, history: &[u8], value: &[u8]) -> Bytes {
    let len =
        HEADER_LEN + end.map_or(0, row_end::encoded_row_end_len) + history::encoded_history_len(history) + value.len();
    let mut out = Vec::with_capacity(len);
    put_record(kind, start_ts, end, history, value, &mut out);
    out.into()
}

/// Appends what [`full_record`] returns to `out`.
#[inline]
pub fn put_record(
    kind: WriteKind,
    start_ts: Timestamp,
    end: Option<&RowEnd>,
    history: &[u8],
    value: &[u8],
    out: &mut Vec<u8>,
) {
    encode_header(kind as u8 | history::history_presence_flag(history), start_ts, end, out);
    history::append_history(history, out);
    out.put_slice(value);
}

/// Encodes the start of a lock's version. A commit appends the lock's bytes from [`Lock::payload_offset`] on.
pub fn header_of(lock: &Lock) -> Bytes {
    let mut out = Vec::with_capacity(HEADER_LEN);
    encode_header(
        lock.kind as u8 | history::history_presence_flag(&lock.history),
        lock.start_ts,
        lock.row_end.as_deref(),
        &mut out,
    );
    out.into()
}

/// Appends the fields before the history.
fn encode_header(kind: u8, start_ts: Timestamp, end: Option<&RowEnd>, out: &mut Vec<u8>) {
    out.put_slice(&[FORMAT_VERSION, kind | end.map_or(0, |_| row_end::HAS_ROW_END_FLAG)]);
    out.put_u64(start_ts.0);
    if let Some(end) = end {
        row_end::encode_row_end(end, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_survives_storage_and_bad_ones_are_refused() {
        let stored = record(WriteKind::Put, Timestamp(7), b"value");
        let version = Version::decode(b"k", &stored).unwrap();
        let plain =
            Version { kind: WriteKind::Put, start_ts: Timestamp(7), value: b"value", history: &[], row_end: &[] };
        assert_eq!(version, plain);
        for bad in [&b""[..], b"\x01", b"\x02\0........", b"\x01\x09........", b"\x01\0......."] {
            assert!(Version::decode(b"k", bad).is_err());
        }
    }
}
