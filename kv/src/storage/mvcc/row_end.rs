//! Row ends: the part of a lock or version that records whether the key's row was deleted or moved to another key.
//! Pure logic, without I/O.
//!
//! ```text
//!   moved u8 ‖ generation u64 BE ‖ length u32 BE ‖ new key
//! ```
//!
//! A row end does the work of PostgreSQL's `t_ctid`: a transaction that has waited for a row's lock finds the row under
//! its new key, and does not mistake another row under the old key for it.

use bytes::{Buf, BufMut, Bytes};
use proto::wire::RowEnd;

/// The flag in a record's kind byte that says it has a `RowEnd`: a note that the key's row was deleted or moved.
pub(super) const HAS_ROW_END_FLAG: u8 = 0x20;

pub(super) fn encoded_row_end_len(end: &RowEnd) -> usize {
    1 + 8 + 4 + end.new_key.len()
}

pub(super) fn encode_row_end(end: &RowEnd, out: &mut impl BufMut) {
    out.put_u8(u8::from(end.moved));
    out.put_u64(end.generation);
    out.put_u32(end.new_key.len() as u32);
    out.put_slice(&end.new_key);
}

/// Splits an encoded `RowEnd` off the front of `record`.
pub(super) fn split_off_row_end<'a>(record: &mut &'a [u8]) -> Option<&'a [u8]> {
    let key_len = record.get(1 + 8..)?.try_get_u32().ok()? as usize;
    record.split_off(..1 + 8 + 4 + key_len)
}

/// Decodes the bytes that [`split_off_row_end`] returned. Returns `None` if they are empty.
pub(super) fn decode_row_end(mut bytes: &[u8]) -> Option<Box<RowEnd>> {
    let moved = bytes.try_get_u8().ok()? != 0;
    let generation = bytes.try_get_u64().ok()?;
    Some(Box::new(RowEnd { moved, generation, new_key: Bytes::copy_from_slice(bytes.get(4..)?) }))
}
