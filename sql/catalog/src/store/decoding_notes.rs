//! Decoding notes: what a transaction tells logical decoding, beyond the versions of the rows that it commits.
//!
//! ```text
//!   key     system table 17 ‖ database id u32 ‖ start_ts u64 ‖ number of the note u64
//!   note    format version u8 ‖ the Protobuf message NoteRecord
//! ```
//!
//! A note is written as a delete of its key, whose write history ([`kv::mvcc::history`]) has the note and its sequence
//! number. So it commits and rolls back with the transaction, only a change feed sees it, and garbage collection leaves
//! nothing of it.

use bytes::{BufMut, Bytes, BytesMut};
use kv::Txn;
use prost::Message as _;
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, split_prefix},
};

use crate::{
    CatalogSnapshot, Object, Table,
    descriptor::record,
    envelope::{VERSION, versioned},
    error::SqlResult,
    object,
    snapshot::Record,
    store::{DECODING_NOTES, corrupt, id_key},
};

/// The sequence number of a note that precedes all other changes of its transaction.
pub const BEFORE_ALL: u64 = 0;
/// The sequence number of a transaction's first recorded change.
pub const FIRST_SEQUENCE: u64 = 1;

/// The content of a note.
#[derive(Clone, Debug)]
pub enum Note {
    /// Writes that are in no write history: those of a bulk load, of a table that was created, truncated, rewritten or
    /// published during the transaction, and of a row whose history is full.
    Rows(Vec<RowWrite>),
    /// A TRUNCATE.
    Truncate(Truncation),
    /// A call of `pg_logical_emit_message`.
    Message(Message),
    /// Definitions that apply to the transaction's later changes, in place of those that were committed last.
    Definitions(Definitions),
    /// The storage ids of tables that have left all publications since the transaction wrote their write histories.
    Unpublished(Vec<u64>),
}

/// One write in [`Note::Rows`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RowWrite {
    /// The position of the write in its transaction.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// The row's key.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// The row's value before the write; `None` for an insert.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub old: Option<Bytes>,
    /// The row's value after the write; `None` for a delete.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub new: Option<Bytes>,
}

/// A TRUNCATE of at least one published table.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Truncation {
    /// The ids of all emptied tables, published or not: each named table with its descendants, then those of CASCADE.
    #[prost(uint32, repeated, tag = "1")]
    pub tables: Vec<u32>,
    /// Whether the statement has CASCADE.
    #[prost(bool, tag = "2")]
    pub cascade: bool,
    /// Whether the statement has RESTART IDENTITY.
    #[prost(bool, tag = "3")]
    pub restart_identity: bool,
}

/// The arguments of `pg_logical_emit_message`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Message {
    /// Whether the message is part of the caller's transaction. Otherwise it is alone in a KV transaction of its own.
    #[prost(bool, tag = "1")]
    pub transactional: bool,
    /// The text by which consumers recognize the message.
    #[prost(string, tag = "2")]
    pub prefix: String,
    /// The message itself.
    #[prost(bytes = "bytes", tag = "3")]
    pub content: Bytes,
}

/// Changed definitions, as their own database sees them. Sequences and privileges are left out.
#[derive(Clone, Debug, Default)]
pub struct Definitions {
    /// The ids of the tables and objects that no longer exist.
    pub dropped: Vec<u32>,
    /// The new or altered objects, such as types and publications.
    pub objects: Vec<Object>,
    /// The new or altered tables.
    pub tables: Vec<Table>,
}

impl Definitions {
    /// Makes the changes in a database's catalog.
    pub fn apply(&self, catalog: &mut CatalogSnapshot) {
        catalog.private = true;
        self.dropped.iter().for_each(|id| catalog.apply(Record::Dropped(*id)));
        self.objects.iter().for_each(|object| catalog.put_object(object.clone()));
        self.tables.iter().for_each(|table| catalog.put(table.clone()));
    }
}

/// The stored form of a [`Note`]. It has the fields of one variant.
#[derive(Clone, PartialEq, prost::Message)]
struct NoteRecord {
    #[prost(message, repeated, tag = "1")]
    rows: Vec<RowWrite>,
    #[prost(message, optional, tag = "2")]
    truncation: Option<Truncation>,
    #[prost(message, optional, tag = "3")]
    message: Option<Message>,
    #[prost(uint32, repeated, tag = "4")]
    dropped: Vec<u32>,
    #[prost(bytes = "bytes", repeated, tag = "5")]
    objects: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "6")]
    tables: Vec<Bytes>,
    #[prost(uint64, repeated, tag = "7")]
    unpublished: Vec<u64>,
}

impl NoteRecord {
    fn from_bytes(stored: &Bytes) -> SqlResult<Self> {
        let body = (stored.first() == Some(&VERSION)).then(|| stored.slice(1..));
        body.and_then(|body| NoteRecord::decode(body).ok()).ok_or_else(|| corrupt("a decoding note"))
    }
}

impl Note {
    /// Encodes the note for storage.
    pub fn encode(self) -> Bytes {
        let empty = NoteRecord::default();
        versioned(&match self {
            Note::Rows(rows) => NoteRecord { rows, ..empty },
            Note::Unpublished(unpublished) => NoteRecord { unpublished, ..empty },
            Note::Truncate(truncation) => NoteRecord { truncation: Some(truncation), ..empty },
            Note::Message(message) => NoteRecord { message: Some(message), ..empty },
            Note::Definitions(Definitions { dropped, objects, tables }) => NoteRecord {
                dropped,
                objects: objects.iter().map(|object| object::encode(object)).collect(),
                tables: tables.iter().map(|table| record::encode(table)).collect(),
                ..empty
            },
        })
    }

    /// Decodes a stored note. Fails with XX001 if it is corrupt or has another format version.
    pub fn decode(stored: &Bytes) -> SqlResult<Self> {
        Ok(match NoteRecord::from_bytes(stored)? {
            NoteRecord { rows, .. } if !rows.is_empty() => Note::Rows(rows),
            NoteRecord { unpublished, .. } if !unpublished.is_empty() => Note::Unpublished(unpublished),
            NoteRecord { truncation: Some(truncation), .. } => Note::Truncate(truncation),
            NoteRecord { message: Some(message), .. } => Note::Message(message),
            NoteRecord { dropped, objects, tables, .. } => Note::Definitions(Definitions {
                dropped,
                objects: objects.iter().map(|object| object::decode(object)).collect::<SqlResult<_>>()?,
                tables: tables.iter().map(|table| record::decode(table)).collect::<SqlResult<_>>()?,
            }),
        })
    }
}

/// Returns the writes of a stored [`Note::Rows`], and `None` for another note. Fails as [`Note::decode`] does.
pub fn rows_in(stored: &Bytes) -> SqlResult<Option<Vec<RowWrite>>> {
    Ok(Some(NoteRecord::from_bytes(stored)?.rows).filter(|rows| !rows.is_empty()))
}

/// Returns the storage ids of a stored [`Note::Unpublished`], and none for another note. Fails as [`Note::decode`] does.
pub fn unpublished_in(stored: &Bytes) -> SqlResult<Vec<u64>> {
    Ok(NoteRecord::from_bytes(stored)?.unpublished)
}

/// Returns the key range of the notes of the database with this id.
pub fn range(database: u32) -> KeyRange {
    let end = database.checked_add(1).map_or(super::rows_of(DECODING_NOTES).end, |next| id_key(DECODING_NOTES, next));
    KeyRange::new(id_key(DECODING_NOTES, database), end)
}

/// Returns whether `key` is the key of a note.
pub fn is_note(key: &[u8]) -> bool {
    matches!(split_prefix(key), Some((SQL_KEYSPACE, DECODING_NOTES, ..)))
}

/// Adds a note to `txn`, at the position `sequence` among its changes. `number` must differ from those of its other
/// notes.
pub fn write(txn: &Txn, database: u32, number: u64, sequence: u64, note: Note) -> SqlResult<()> {
    let mut key = BytesMut::from(&id_key(DECODING_NOTES, database)[..]);
    key.put_u64(txn.start_ts().0);
    key.put_u64(number);
    let key = key.freeze();
    txn.delete(key.clone())?;
    Ok(txn.record_write(key, sequence, Some(note.encode()))?)
}
