//! Turns the events of transactions into the messages of `pgoutput` (PostgreSQL manual, 55.9). Pure logic, without I/O.
//!
//! A transaction's Begin is sent with its first message, so a transaction without any is left out. A table is announced
//! before its first change, and again whenever its definition has changed.

use std::collections::{BTreeMap, btree_map::Entry};

use bytes::{Bytes, BytesMut};
use catalog::{
    CatalogSnapshot, error::SqlResult, store::decoding_notes, types::values::EPOCH_US, user_types::TypeScope,
};
use pg_walstream::LogicalReplicationMessage as Message;
use table::codec::Xmin;

use crate::{
    changes::{Event, RowChange},
    lsn::{Lsn, TransactionPositions},
    options::OutputOptions,
    relation::{PublishedRelation, SchemaMessages, WantedValues},
    sorted_writes::{CommitId, shared_copy},
    values::{MAX_KEPT_BUFFER_BYTES, OutputSettings, ValueWriter},
};

/// The messages that FlareDB sends are the same in all versions of the protocol.
const PROTOCOL_VERSION: u8 = 1;
const TRUNCATE_CASCADE: u8 = 1;
const TRUNCATE_RESTART_IDENTITY: u8 = 2;

/// One item of a decoder's stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// A message of `pgoutput`.
    Message {
        /// The position of a change; for Begin that of the first change, and for Commit the transaction's end. It is
        /// zero for Type and Relation, which belong to the next change.
        lsn: Lsn,
        /// The transaction's id, which is the `xmin` of the rows that it wrote outside of subtransactions. It is zero
        /// for a message outside of a transaction.
        xid: u32,
        /// The encoded message.
        data: Bytes,
        /// Whether a consumer that has this message may resume at `lsn`.
        ends_transaction: bool,
    },
    /// All commits before this position have been sent.
    Position(Lsn),
}

/// Encodes transactions for one consumer.
pub(crate) struct Encoder {
    relations: RelationCache,
    /// The user-defined types of the present catalog, once a change has needed them.
    types: Option<TypeScope>,
    values: ValueWriter,
    sends_messages: bool,
    stream: MessageStream,
}

impl Encoder {
    /// Creates an encoder that has announced no relation yet. `catalog` is the one at the start of the stream.
    pub fn new(options: OutputOptions, settings: OutputSettings, catalog: CatalogSnapshot) -> Self {
        Encoder {
            values: ValueWriter::new(settings, options.binary, catalog.clone()),
            relations: RelationCache { catalog, publications: options.publications, by_storage: BTreeMap::new() },
            types: None,
            sends_messages: options.messages,
            stream: MessageStream::default(),
        }
    }

    /// Returns the names of the consumer's publications.
    pub fn publications(&self) -> &[String] {
        &self.relations.publications
    }

    /// Sets the catalog under which the following events have happened.
    pub fn set_catalog(&mut self, catalog: CatalogSnapshot) {
        self.stream.sent_schemas.retain(|id, _| catalog.by_id(*id).is_some());
        self.relations.catalog = catalog;
        self.forget_definitions();
    }

    fn forget_definitions(&mut self) {
        self.relations.by_storage.clear();
        self.values.set_catalog(self.relations.catalog.clone());
        self.types = None;
    }

    /// Starts a transaction that has committed at the cluster time `commit_ms`, in milliseconds since 1970.
    pub fn begin(&mut self, commit: CommitId, commit_ms: u64, positions: TransactionPositions) {
        self.stream.transaction = TransactionHeader {
            xid: Xmin::hashed(commit.start_ts.0).number(),
            commit_time: commit_ms.cast_signed() * 1000 - EPOCH_US,
            change: positions.first_change,
            commit: positions.commit,
            end: positions.end,
            has_begun: false,
        };
    }

    /// Returns the long values that [`Encoder::encode`] needs inline in the rows of `change`; `None` if it is not sent.
    pub fn wanted_values(&mut self, change: &RowChange) -> SqlResult<Option<WantedValues>> {
        let Some(storage_id) = change.storage_id() else { return Ok(None) };
        self.types().call(|| match self.relations.get(storage_id, &self.values.settings)? {
            Some(cached) => cached.relation.wanted_values(change),
            None => Ok(None),
        })
    }

    /// Encodes the transaction's next event. Each takes a position, whether or not it is sent.
    pub fn encode(&mut self, event: Event) -> SqlResult<()> {
        match event {
            Event::Row(change) => self.types().call(|| self.encode_row(&change))?,
            Event::Truncate(truncation) => self.types().call(|| self.encode_truncate(&truncation))?,
            Event::Message(message) if self.sends_messages => self.message(message)?,
            Event::Message(_) => {}
            Event::Definitions(definitions) => {
                definitions.apply(&mut self.relations.catalog);
                self.forget_definitions();
            }
        }

        self.stream.transaction.change.0 += 1;
        Ok(())
    }

    /// Ends the transaction.
    pub fn commit(&mut self) {
        let TransactionHeader { xid, commit_time, commit, end, has_begun, .. } = self.stream.transaction;
        if has_begun {
            let message = Message::Commit { flags: 0, commit_lsn: commit.0, end_lsn: end.0, timestamp: commit_time };
            self.stream.push(&message, end, xid, true);
        }
    }

    /// Returns the size of the messages that have not been taken, in bytes.
    pub fn pending_bytes(&self) -> usize {
        self.stream.pending_bytes
    }

    /// Takes the messages that were encoded since the last call.
    pub fn take(&mut self) -> Vec<Output> {
        self.stream.pending_bytes = 0;
        std::mem::take(&mut self.stream.pending)
    }

    fn types(&mut self) -> TypeScope {
        self.types.get_or_insert_with(|| TypeScope::of_past(&self.relations.catalog)).clone()
    }

    fn encode_row(&mut self, change: &RowChange) -> SqlResult<()> {
        let Some(storage_id) = change.storage_id() else { return Ok(()) };
        let Some(cached) = self.relations.get(storage_id, &self.values.settings)? else { return Ok(()) };
        if let Some(message) = &cached.relation.message(change, &mut self.values)? {
            self.stream.push_schema_messages(cached);
            self.stream.push_change(message);
        }
        Ok(())
    }

    fn encode_truncate(&mut self, truncation: &decoding_notes::Truncation) -> SqlResult<()> {
        let mut relation_ids = Vec::new();
        for id in &truncation.tables {
            let table = self.relations.catalog.by_id(*id).filter(|table| table.is_publishable());
            let Some(storage_id) = table.map(|table| table.storage_id) else { continue };
            let cached = self.relations.get(storage_id, &self.values.settings)?;
            if let Some(cached) = cached.filter(|cached| cached.relation.sends_truncate()) {
                relation_ids.push(cached.relation.oid);
                self.stream.push_schema_messages(cached);
            }
        }

        if !relation_ids.is_empty() {
            let cascade = if truncation.cascade { TRUNCATE_CASCADE } else { 0 };
            let flags = cascade | if truncation.restart_identity { TRUNCATE_RESTART_IDENTITY } else { 0 };
            self.stream.push_change(&Message::Truncate { relation_ids, flags });
        }
        Ok(())
    }

    fn message(&mut self, message: decoding_notes::Message) -> SqlResult<()> {
        let decoding_notes::Message { transactional, prefix, content } = message;
        self.values.settings.check_name_encoding(&prefix)?;

        let lsn = if transactional { self.stream.transaction.change } else { self.stream.transaction.end };
        let message = Message::Message { flags: transactional.into(), lsn: lsn.0, prefix, content };
        if transactional {
            self.stream.push_change(&message)
        } else {
            self.stream.push(&message, lsn, 0, true)
        }
        Ok(())
    }
}

/// The tables that have changed under one catalog.
struct RelationCache {
    catalog: CatalogSnapshot,
    publications: Vec<String>,
    /// By storage id; `None` for a table that is not sent.
    by_storage: BTreeMap<u64, Option<CachedRelation>>,
}

struct CachedRelation {
    relation: PublishedRelation,
    /// Whether the consumer is known to have the relation's announcements.
    is_announced: bool,
}

impl RelationCache {
    fn get(&mut self, storage_id: u64, settings: &OutputSettings) -> SqlResult<Option<&mut CachedRelation>> {
        let cached = match self.by_storage.entry(storage_id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(place) => {
                let relation = match self.catalog.table_with_storage(storage_id) {
                    Some(table) => PublishedRelation::new(&self.catalog, table, &self.publications, settings)?,
                    None => None,
                };
                place.insert(relation.map(|relation| CachedRelation { relation, is_announced: false }))
            }
        };
        Ok(cached.as_mut())
    }
}

/// What the messages of a transaction have in common.
#[derive(Clone, Copy, Default)]
struct TransactionHeader {
    xid: u32,
    /// Microseconds since 2000.
    commit_time: i64,
    /// The position of the event that is being encoded.
    change: Lsn,
    commit: Lsn,
    end: Lsn,
    /// Whether the Begin message was sent.
    has_begun: bool,
}

/// The messages for one consumer, and what it knows from earlier ones.
#[derive(Default)]
struct MessageStream {
    transaction: TransactionHeader,
    /// The last announcement of each table, by its id.
    sent_schemas: BTreeMap<u32, SchemaMessages>,
    pending: Vec<Output>,
    pending_bytes: usize,
    scratch: BytesMut,
    /// The spare room from which the messages are cut.
    buffer: BytesMut,
}

impl MessageStream {
    fn push(&mut self, message: &Message, lsn: Lsn, xid: u32, ends_transaction: bool) {
        self.scratch.clear();
        pg_walstream::encode_message(message, PROTOCOL_VERSION, &mut self.scratch);
        self.pending_bytes += self.scratch.len();
        let data = if self.scratch.len() > MAX_KEPT_BUFFER_BYTES {
            std::mem::take(&mut self.scratch).freeze()
        } else {
            shared_copy(&mut self.buffer, &self.scratch)
        };
        self.pending.push(Output::Message { lsn, xid, data, ends_transaction });
    }

    fn begin_once(&mut self) {
        let TransactionHeader { xid, commit_time, change, commit, .. } = self.transaction;
        if !std::mem::replace(&mut self.transaction.has_begun, true) {
            self.push(&Message::Begin { final_lsn: commit.0, timestamp: commit_time, xid }, change, xid, false);
        }
    }

    fn push_change(&mut self, message: &Message) {
        self.begin_once();
        self.push(message, self.transaction.change, self.transaction.xid, false);
    }

    /// Sends the announcements of a relation, unless the consumer has them all.
    fn push_schema_messages(&mut self, cached: &mut CachedRelation) {
        let announcements = &cached.relation.announcements;
        let is_known = |announcement: &SchemaMessages| self.sent_schemas.get(&announcement.table) == Some(announcement);
        if std::mem::replace(&mut cached.is_announced, true) || announcements.iter().all(is_known) {
            return;
        }

        self.begin_once();
        for announcement in announcements {
            for data in announcement.messages.iter().cloned() {
                self.pending_bytes += data.len();
                let xid = self.transaction.xid;
                self.pending.push(Output::Message { lsn: Lsn::default(), xid, data, ends_transaction: false });
            }
            self.sent_schemas.insert(announcement.table, announcement.clone());
        }
    }
}
