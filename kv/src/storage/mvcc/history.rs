//! Write histories: the part of a lock or version that lists the writes of its key in one transaction. Pure logic,
//! without I/O.
//!
//! ```text
//!   length u32 BE ‖ the Protobuf message WriteHistory
//! ```
//!
//! A version has only a transaction's net effect on a key. Logical replication needs every write, in the order of
//! execution, so the writer of a published row also records it ([`crate::Txn::record_write`]).
//!
//! A history must fit into one proposal together with the record's value, so the writer may stop recording early.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use proto::wire::WriteHistory;

use super::error::MvccError;

pub use proto::wire::HistoryEntry as Entry;

/// The flag in a record's kind byte that says it has a history.
pub(super) const HAS_HISTORY_FLAG: u8 = 0x10;

/// Encodes the history of a record that has `value`, or is a delete.
pub fn encode(mut entries: Vec<Entry>, value: Option<&Bytes>) -> Bytes {
    // The last write mostly has the record's own value, which is not stored twice.
    if let Some(last) = entries.last_mut().filter(|last| value.is_some() && last.value.as_ref() == value) {
        last.value = None;
        last.has_record_value = true;
    }
    WriteHistory { entries }.encode_to_vec().into()
}

/// Decodes the history of the record of `key` that has `value`, or is a delete. The entries are oldest first.
pub fn decode(key: &[u8], history: &Bytes, value: Option<&Bytes>) -> Result<Vec<Entry>, MvccError> {
    let message = WriteHistory::decode(history.clone());
    let mut entries = message.map_err(|_| MvccError::corrupt(key, "write history does not decode"))?.entries;
    for entry in entries.iter_mut().filter(|entry| entry.has_record_value) {
        entry.value = value.cloned();
        entry.has_record_value = false;
    }
    Ok(entries)
}

/// Returns the flag for the kind byte of a record with this history.
pub(super) fn history_presence_flag(history: &[u8]) -> u8 {
    if history.is_empty() { 0 } else { HAS_HISTORY_FLAG }
}

/// Returns the number of bytes that a history takes in a record.
pub(super) fn encoded_history_len(history: &[u8]) -> usize {
    if history.is_empty() { 0 } else { 4 + history.len() }
}

/// Appends a history to a record, unless it is empty.
pub(super) fn append_history(history: &[u8], out: &mut impl BufMut) {
    if !history.is_empty() {
        out.put_u32(history.len() as u32);
        out.put_slice(history);
    }
}

/// Splits a history off the front of `record`.
pub(super) fn split_off_history<'a>(record: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = record.try_get_u32().ok()? as usize;
    record.split_off(..len)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn a_history_comes_back(values in vec(option::of(vec(0..2u8, 0..2)), 1..9), value in option::of(vec(0..2u8, 0..2))) {
            let values = values.into_iter().map(|value| value.map(Bytes::from));
            let all = Vec::from_iter(values.zip(1..).map(|(value, sequence)| Entry { sequence, value, ..Entry::default() }));
            let value = value.map(Bytes::from);
            prop_assert_eq!(decode(b"k", &encode(all.clone(), value.as_ref()), value.as_ref()).unwrap(), all);
        }

        #[test]
        fn garbage_does_not_panic(history in vec(any::<u8>(), 0..40)) {
            let _ = decode(b"k", &history.into(), None);
        }
    }
}
