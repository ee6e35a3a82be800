//! Turns the messages of a replication stream into transactions (PostgreSQL manual, 55.4 and 55.9). Pure logic, without
//! I/O.

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use catalog::{
    error::{SqlError, SqlResult, sql_error},
    types::values::EPOCH_US,
};
use pg::Operation;
use pg_walstream::{ColumnData, ColumnInfo, LogicalReplicationMessage, LogicalReplicationParser, TupleData};

use crate::Lsn;

/// The memory, in bytes, for changes that are received but not applied. It bounds the remote transactions that share a
/// local one. A larger transaction is applied in parts of this size.
const MAX_BYTES: usize = 4 << 20;
/// The memory that a change or a transaction takes besides its message and its values, in bytes.
const ITEM_BYTES: usize = 96;
/// The flag of a Truncate message that stands for RESTART IDENTITY.
const RESTART_IDENTITY: u8 = 2;

/// A published table, as its last Relation message has described it.
#[derive(Debug, PartialEq, Eq)]
pub struct RemoteRelation {
    /// The table's oid on the publisher, by which later messages refer to it.
    pub id: u32,
    /// The schema on the publisher, unquoted. The local table must be in a schema of the same name.
    pub schema: String,
    /// The name on the publisher, unquoted.
    pub name: String,
    /// True for REPLICA IDENTITY FULL.
    pub has_full_identity: bool,
    /// The published columns, in the order of a tuple's values.
    pub columns: Vec<ColumnInfo>,
}

/// An inserted, updated or deleted row. Each tuple has one value for each of the relation's columns.
#[derive(Debug)]
pub struct RowChange {
    /// Whether the row was inserted, updated or deleted.
    pub operation: Operation,
    /// The table as it was described when the change arrived.
    pub relation: Arc<RemoteRelation>,
    /// The old row or its key. An update that keeps the key may have none.
    pub old: Option<Vec<ColumnData>>,
    /// The row after an insert or update; `None` for a delete.
    pub new: Option<Vec<ColumnData>>,
}

/// A change in a remote transaction.
#[derive(Debug)]
pub enum Change {
    /// An INSERT, UPDATE or DELETE of one row.
    Row(RowChange),
    /// One TRUNCATE statement.
    Truncate {
        /// The published tables that it emptied, including those reached by CASCADE.
        relations: Vec<Arc<RemoteRelation>>,
        /// True for RESTART IDENTITY.
        restarts_identity: bool,
    },
}

/// A remote transaction, or a part of a large one.
#[derive(Debug)]
pub struct RemoteTransaction {
    /// The transaction's id on the publisher.
    pub xid: u32,
    /// The position of the commit record in the publisher's log.
    pub commit_lsn: Lsn,
    /// The commit time by the publisher's clock, in microseconds since 1970.
    pub commit_us: u64,
    /// The changes in the order in which the publisher sent them.
    pub changes: Vec<Change>,
    /// Whether earlier changes have come in parts of their own.
    pub is_continued: bool,
    /// Where the stream resumes after the transaction; `None` if more parts follow.
    pub end_lsn: Option<Lsn>,
}

/// The receiving end of a replication stream.
pub struct Stream {
    parser: LogicalReplicationParser,
    relations: BTreeMap<u32, Arc<RemoteRelation>>,
    /// The transactions that have ended, and the memory that they take.
    complete_txns: (Vec<RemoteTransaction>, usize),
    /// The transaction whose changes are arriving, and the memory that they take.
    open_txn: Option<(RemoteTransaction, usize)>,
    /// All transactions that committed before this LSN have arrived.
    pub position: Lsn,
    /// When the publisher sent its last message, in microseconds since 1970.
    pub sent_us: u64,
    /// Whether the publisher has asked for a status update.
    pub wants_reply: bool,
}

fn protocol_violation(description: impl std::fmt::Display) -> SqlError {
    sql_error!(PROTOCOL_VIOLATION, "invalid logical replication message: {description}")
}

fn unix_us(time: i64) -> u64 {
    u64::try_from(time.saturating_add(EPOCH_US)).unwrap_or(0)
}

/// Returns the message that tells the publisher that all transactions before `position` are applied and durable.
pub fn status_update(position: Lsn, now_us: u64, wants_reply: bool) -> Bytes {
    let mut message = BytesMut::new();
    message.put_u8(b'r');
    [position; 3].iter().for_each(|lsn| message.put_u64(lsn.0));
    message.put_i64(now_us.cast_signed() - EPOCH_US);
    message.put_u8(wants_reply.into());
    message.freeze()
}

impl Stream {
    /// Creates the receiver of a stream in version 1 of `pgoutput` that begins at `start`.
    pub fn new(start: Lsn) -> Self {
        Stream {
            parser: LogicalReplicationParser::with_protocol_version(1),
            relations: BTreeMap::new(),
            complete_txns: (Vec::new(), 0),
            open_txn: None,
            position: start,
            sent_us: 0,
            wants_reply: false,
        }
    }

    /// Takes the contents of a CopyData message. Fails with 08P01 if they are malformed or out of order.
    pub fn push(&mut self, mut data: Bytes) -> SqlResult<()> {
        match (data.try_get_u8().map_err(protocol_violation)?, data.len()) {
            (b'w', 24..) => {
                data.advance(16);
                self.sent_us = unix_us(data.get_i64());
                let bytes = data.len();
                let parsed = self.parser.parse_wal_message_bytes(data).map_err(protocol_violation)?;
                self.add(parsed.message, bytes)
            }
            (b'k', 17..) => {
                let position = Lsn(data.get_u64());
                self.sent_us = unix_us(data.get_i64());
                self.wants_reply |= data.get_u8() != 0;
                if self.open_txn.is_none() {
                    self.position = self.position.max(position);
                }
                Ok(())
            }
            (tag, bytes) => Err(protocol_violation(format!("type {tag} with {bytes} bytes"))),
        }
    }

    fn add(&mut self, message: LogicalReplicationMessage, bytes: usize) -> SqlResult<()> {
        use pg_walstream::LogicalReplicationMessage as Message;
        let change = match message {
            Message::Begin { final_lsn, timestamp, xid } if self.open_txn.is_none() => {
                let commit_lsn = Lsn(final_lsn);
                let commit_us = unix_us(timestamp);
                let changes = Vec::new();
                let transaction =
                    RemoteTransaction { xid, commit_lsn, commit_us, changes, is_continued: false, end_lsn: None };
                self.open_txn = Some((transaction, ITEM_BYTES));
                return Ok(());
            }
            Message::Commit { commit_lsn, end_lsn, .. } => {
                let open = self.open_txn.take().filter(|(open, _)| open.commit_lsn.0 == commit_lsn);
                let (open, bytes) = open.ok_or_else(|| protocol_violation("a Commit without its Begin"))?;
                self.complete_txns.0.push(RemoteTransaction { end_lsn: Some(Lsn(end_lsn)), ..open });
                self.complete_txns.1 += bytes;
                self.position = self.position.max(Lsn(end_lsn));
                return Ok(());
            }
            Message::Relation { relation_id: id, namespace, relation_name, replica_identity, columns } => {
                let schema = namespace.to_string();
                let name = relation_name.to_string();
                let new = RemoteRelation { id, schema, name, has_full_identity: replica_identity == b'f', columns };
                if self.relations.get(&id).is_none_or(|relation| **relation != new) {
                    self.relations.insert(id, Arc::new(new));
                }
                return Ok(());
            }
            Message::Type { .. } | Message::Origin { .. } | Message::Message { .. } => return Ok(()),
            Message::Insert { relation_id, tuple } => {
                self.build_row_change(Operation::Insert, relation_id, None, Some(tuple))?
            }
            Message::Update { relation_id, old_tuple, new_tuple, .. } => {
                self.build_row_change(Operation::Update, relation_id, old_tuple, Some(new_tuple))?
            }
            Message::Delete { relation_id, old_tuple, .. } => {
                self.build_row_change(Operation::Delete, relation_id, Some(old_tuple), None)?
            }
            Message::Truncate { relation_ids, flags } => Change::Truncate {
                relations: relation_ids.iter().map(|id| self.relation(*id)).collect::<SqlResult<_>>()?,
                restarts_identity: flags & RESTART_IDENTITY != 0,
            },
            _ => return Err(protocol_violation("a message that is not expected here")),
        };

        let (open, open_bytes) =
            self.open_txn.as_mut().ok_or_else(|| protocol_violation("a change outside of a transaction"))?;
        let values: usize =
            if let Change::Row(row) = &change { row.old.iter().chain(&row.new).map(Vec::len).sum() } else { 0 };
        *open_bytes += bytes + ITEM_BYTES + values * size_of::<ColumnData>();
        open.changes.push(change);
        Ok(())
    }

    fn relation(&self, id: u32) -> SqlResult<Arc<RemoteRelation>> {
        self.relations.get(&id).cloned().ok_or_else(|| protocol_violation(format!("relation {id} was not described")))
    }

    fn build_row_change(
        &self,
        operation: Operation,
        id: u32,
        old: Option<TupleData>,
        new: Option<TupleData>,
    ) -> SqlResult<Change> {
        let relation = self.relation(id)?;
        let [old, new] = [old, new].map(|tuple| tuple.map(|tuple| tuple.columns.into_vec()));
        if old.iter().chain(&new).any(|values| values.len() != relation.columns.len()) {
            return Err(protocol_violation(format!("a row does not have the columns of relation {id}")));
        }
        Ok(Change::Row(RowChange { operation, relation, old, new }))
    }

    /// Returns whether changes must be taken before more messages are pushed.
    pub fn is_full(&self) -> bool {
        self.complete_txns.1 + self.open_txn.as_ref().map_or(0, |(_, bytes)| *bytes) >= MAX_BYTES
    }

    /// Returns whether a transaction has begun and has not ended.
    pub fn is_in_transaction(&self) -> bool {
        self.open_txn.is_some()
    }

    /// Takes the transactions that have ended. If the open one fills the memory alone, its changes so far follow them.
    pub fn take(&mut self) -> Vec<RemoteTransaction> {
        let (mut taken, _) = std::mem::take(&mut self.complete_txns);
        if let Some((open, bytes)) = self.open_txn.as_mut().filter(|(_, bytes)| *bytes >= MAX_BYTES) {
            let changes = std::mem::take(&mut open.changes);
            taken.push(RemoteTransaction { changes, ..*open });
            open.is_continued = true;
            *bytes = 0;
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn send(stream: &mut Stream, message: &LogicalReplicationMessage) -> SqlResult<()> {
        let body = pg_walstream::encode_message_to_bytes(message, 1);
        stream.push([&b"w"[..], &[0; 24], &body[..]].concat().into())
    }

    fn keepalive(stream: &mut Stream, position: u64) {
        stream.push([&b"k"[..], &position.to_be_bytes(), &[0; 9]].concat().into()).unwrap();
    }

    fn insert(bytes: usize) -> LogicalReplicationMessage {
        LogicalReplicationMessage::Insert {
            relation_id: 7,
            tuple: TupleData::new(vec![ColumnData::text(vec![b'x'; bytes])]),
        }
    }

    fn begun() -> Stream {
        let mut stream = Stream::new(Lsn(1));
        let relation = LogicalReplicationMessage::Relation {
            relation_id: 7,
            namespace: "public".into(),
            relation_name: "t".into(),
            replica_identity: b'd',
            columns: vec![ColumnInfo::new(1, "a".into(), 25, -1)],
        };

        send(&mut stream, &LogicalReplicationMessage::Begin { final_lsn: 50, timestamp: 0, xid: 3 }).unwrap();
        send(&mut stream, &relation).unwrap();
        stream
    }

    const COMMIT: LogicalReplicationMessage =
        LogicalReplicationMessage::Commit { flags: 0, commit_lsn: 50, end_lsn: 60, timestamp: 0 };

    #[test]
    fn a_keepalive_within_a_transaction_confirms_nothing() {
        let mut stream = begun();
        keepalive(&mut stream, 99);
        assert_eq!(stream.position, Lsn(1));
        send(&mut stream, &COMMIT).unwrap();
        assert_eq!(stream.position, Lsn(60));
        keepalive(&mut stream, 99);
        assert_eq!(stream.position, Lsn(99));
        assert!(send(&mut stream, &COMMIT).is_err() && send(&mut stream, &insert(1)).is_err());
    }

    #[test]
    fn only_a_transaction_that_fills_the_memory_comes_in_parts() {
        let mut stream = begun();
        send(&mut stream, &insert(1)).unwrap();
        assert!(stream.take().is_empty());
        send(&mut stream, &insert(MAX_BYTES)).unwrap();
        let shape = |part: &RemoteTransaction| (part.changes.len(), part.is_continued, part.end_lsn);
        assert_eq!(Vec::from_iter(stream.take().iter().map(shape)), [(2, false, None)]);
        assert!(!stream.is_full());
        send(&mut stream, &COMMIT).unwrap();
        assert_eq!(Vec::from_iter(stream.take().iter().map(shape)), [(0, true, Some(Lsn(60)))]);
    }

    proptest! {
        #[test]
        fn no_message_causes_a_panic(tag in "[BCRIUDTYOMk]", body in proptest::collection::vec(0..9_u8, 0..40)) {
            drop(begun().push([&b"w"[..], &[0; 24], tag.as_bytes(), &body].concat().into()));
            drop(begun().push([tag.as_bytes(), &body].concat().into()));
        }
    }
}
