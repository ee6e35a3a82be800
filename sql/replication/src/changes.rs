//! Recovers the changes that a transaction made, in its order of execution, from the versions that it committed. Pure
//! logic, without I/O.
//!
//! ```text
//!   kv::Change ── writes ──► RowWrite ── the caller sorts by sequence number ──► Assembler ──► Event
//! ```
//!
//! The writer has numbered its changes so that a subscriber with unique indexes can apply them one by one
//! ([`table::write::order`]). An UPDATE of a primary key is a delete and an insert with the same number.

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult},
    store::decoding_notes::{self, Note, RowWrite},
};
use kv::mvcc::history;
use pg::Operation;
use table::toast::has_pointers;

/// An INSERT, UPDATE or DELETE of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    /// The position of the change in its transaction.
    pub sequence: u64,
    /// The row's key and value before the change; `None` for an INSERT.
    pub old: Option<(Bytes, Bytes)>,
    /// The row's key and value after the change; `None` for a DELETE.
    pub new: Option<(Bytes, Bytes)>,
}

impl RowChange {
    pub(crate) fn operation(&self) -> Operation {
        match (&self.old, &self.new) {
            (None, _) => Operation::Insert,
            (_, None) => Operation::Delete,
            _ => Operation::Update,
        }
    }

    /// Returns whether the old or the new row has a long value.
    pub(crate) fn has_long_values(&self) -> bool {
        self.old.iter().chain(&self.new).any(|(_, value)| has_pointers(value))
    }

    /// Returns the storage id of the row's table.
    pub(crate) fn storage_id(&self) -> Option<u64> {
        let (key, _) = self.new.as_ref().or(self.old.as_ref())?;
        proto::keyspace::split_prefix(key).map(|(_, storage_id, ..)| storage_id)
    }
}

/// One step of a transaction.
#[derive(Clone, Debug)]
pub enum Event {
    /// A row has changed. Its table is the one with the key's storage id in the catalog of that moment. If there is
    /// none, the row belongs to a bulk load that was given up, and does not count.
    Row(RowChange),
    /// A TRUNCATE.
    Truncate(decoding_notes::Truncation),
    /// A call of `pg_logical_emit_message`.
    Message(decoding_notes::Message),
    /// The definitions under which the transaction has made the changes that follow.
    Definitions(decoding_notes::Definitions),
}

/// Returns the recorded writes that led to a committed version of a row or a note. There are none if the row was
/// written before its table was published. `change` must have its old value. Fails with XX001 if it is corrupt.
/// A note becomes a write whose new value is the encoded note.
pub fn writes(change: &kv::Change) -> SqlResult<Vec<RowWrite>> {
    let key = &change.key;
    let is_note = decoding_notes::is_note(&change.key);
    let mut entries = history::decode(key, &change.history, change.value.as_ref()).map_err(corrupt)?;
    if is_note {
        let Some(history::Entry { sequence, value: Some(note), .. }) = entries.pop() else { return Ok(Vec::new()) };
        return Ok(match decoding_notes::rows_in(&note)? {
            Some(rows) => rows,
            None => vec![RowWrite { sequence, key: key.clone(), old: None, new: Some(note) }],
        });
    }

    let mut writes = Vec::with_capacity(entries.len());
    let mut previous = change.old_value.clone();
    for entry in entries {
        let old = std::mem::replace(&mut previous, entry.value.clone());
        if old.is_some() || entry.value.is_some() {
            writes.push(RowWrite { sequence: entry.sequence, key: key.clone(), old, new: entry.value });
        }
    }
    Ok(writes)
}

fn corrupt(error: kv::mvcc::MvccError) -> SqlError {
    SqlError::new(catalog::error::SqlState::DATA_CORRUPTED, error.to_string())
}

/// Turns the writes of one transaction, sorted by sequence number and key, into events. It holds back one write at
/// most.
#[derive(Debug, Default)]
pub struct Assembler {
    /// An insert or delete that may be the first half of an UPDATE.
    pending_update_half: Option<RowChange>,
}

impl Assembler {
    /// Takes the transaction's next write, and appends up to two events to `events`. Fails with XX001 for a corrupt
    /// note.
    pub fn push(&mut self, write: RowWrite, events: &mut Vec<Event>) -> SqlResult<()> {
        let RowWrite { sequence, key, old, new } = write;
        if decoding_notes::is_note(&key) {
            self.finish(events);
            events.push(match Note::decode(&new.unwrap_or_default())? {
                Note::Truncate(truncation) => Event::Truncate(truncation),
                Note::Message(message) => Event::Message(message),
                Note::Definitions(definitions) => Event::Definitions(definitions),
                Note::Unpublished(_) => return Ok(()),
                Note::Rows(_) => return Err(SqlError::internal("a note of rows was not split into its writes")),
            });
            return Ok(());
        }

        let row = |value: Option<Bytes>| value.map(|value| (key.clone(), value));
        let change = RowChange { sequence, old: row(old), new: row(new) };
        let is_half = change.old.is_none() || change.new.is_none();
        let completes =
            |half: &mut RowChange| is_half && half.sequence == sequence && half.old.is_some() != change.old.is_some();
        if let Some(half) = self.pending_update_half.take_if(completes) {
            events.push(Event::Row(RowChange { sequence, old: half.old.or(change.old), new: half.new.or(change.new) }));
            return Ok(());
        }

        self.finish(events);
        if is_half {
            self.pending_update_half = Some(change)
        } else {
            events.push(Event::Row(change))
        }
        Ok(())
    }

    /// Appends the event that was held back, if any. Call it after the transaction's last write.
    pub fn finish(&mut self, events: &mut Vec<Event>) {
        events.extend(self.pending_update_half.take().map(Event::Row));
    }
}
