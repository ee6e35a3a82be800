//! One client's transaction: what it does, and the record of what it has seen.
//!
//! Each row holds a list, to which a writer appends its own number. So a read tells all writes before it, in order.

use std::sync::Arc;

use bytes::Bytes;
use isolation_checker::{Operation, Outcome};
use kv::{Client, CommitOptions, CommitTsFloor, Error, OnLocked, RowLock, RowLockMode, Txn};
use parking_lot::Mutex;
use proto::StoreId;

use crate::world::{ROWS, Row, key_of};

/// How a transaction begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A statement outside of a block, which commits above its start timestamp.
    Statement,
    /// A block, which commits above a new timestamp.
    Block,
    /// A statement that validates its reads at the commit.
    Serializable,
    /// A statement that runs on its node's replicas, and is validated afterwards.
    Speculative,
    /// Reads of the newest version, without a timestamp.
    Untimestamped,
}

/// One action of a transaction.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// Reads rows at the transaction's snapshot, in parallel.
    Read(&'static [Row]),
    /// Reads a row at a new snapshot, as a later statement at READ COMMITTED does.
    ReadFresh(Row),
    /// Reads rows at the transaction's snapshot, and appends to them without a lock.
    Append(&'static [Row]),
    /// Locks a row without writing it.
    Lock(Row, RowLockMode),
    /// Locks a row, and appends to its newest version.
    LockAndAppend(Row),
    /// Appends to the version in the node's own follower, which the commit checks.
    AppendToFollowerRow(Row),
}

/// A client of a scenario.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    pub name: &'static str,
    pub mode: Mode,
    /// The store on the client's node, if any.
    pub node: Option<StoreId>,
    pub actions: &'static [Action],
}

impl Program {
    pub fn writes(&self) -> bool {
        self.actions.iter().any(|action| !matches!(action, Action::Read(_) | Action::ReadFresh(_)))
    }
}

/// What a client has seen so far.
pub struct Record {
    pub operations: Vec<Operation>,
    /// The outcome if the client died now.
    pub outcome: Outcome,
    pub has_ended: bool,
}

/// Runs a [`Program`].
pub struct Session {
    pub client: Client,
    /// The value that it appends.
    pub number: u8,
    pub record: Arc<Mutex<Record>>,
}

/// Writes an empty list to each row.
pub async fn create_rows(client: &Client) -> Result<(), Error> {
    for rows in ROWS.chunks(2) {
        let txn = client.begin().await?;
        for row in rows {
            txn.put(key_of(*row), encode(&[]))?;
        }
        txn.commit(CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: None }).await?;
    }
    Ok(())
}

/// A value begins with a zero, so that an empty list is no empty value.
fn encode(list: &[u8]) -> Bytes {
    [&[0], list].concat().into()
}

impl Session {
    pub async fn run(self, program: Program) {
        let outcome = match self.transact(program).await {
            Ok(()) => Outcome::Ok,
            Err(Error::CommitUnknown(_)) => Outcome::Unknown,
            Err(_) => Outcome::Fail,
        };

        let mut record = self.record.lock();
        record.outcome = outcome;
        record.has_ended = true;
    }

    async fn transact(&self, program: Program) -> Result<(), Error> {
        let txn = match program.mode {
            Mode::Untimestamped => return self.read_newest(program.actions).await,
            Mode::Serializable => self.client.begin_serializable().await?,
            Mode::Statement | Mode::Block | Mode::Speculative => self.client.begin().await?,
        };

        let performed = match program.mode {
            Mode::Speculative => self.speculate(&txn, program.actions).await,
            _ => self.perform_all(&txn, program.actions).await,
        };
        performed.inspect_err(|_| txn.rollback())?;

        self.record.lock().outcome = Outcome::Unknown;
        let floor = if program.mode == Mode::Block { CommitTsFloor::Pd } else { CommitTsFloor::StartTs };
        txn.commit(CommitOptions { floor, max_commit_ts: None }).await.map(drop)
    }

    async fn read_newest(&self, actions: &[Action]) -> Result<(), Error> {
        let [Action::Read([row])] = actions else { panic!("a read without a timestamp has one key") };
        self.record_read(*row, self.client.get_latest(&key_of(*row)).await?);
        Ok(())
    }

    /// Runs the actions speculatively, and in the ordinary way if that run turns out invalid.
    async fn speculate(&self, txn: &Txn, actions: &[Action]) -> Result<(), Error> {
        if let Some(speculation) = txn.speculate(0) {
            let is_whole_txn = true;
            if self.perform_all(&txn.at_fresh_snapshot(), actions).await.is_ok()
                && speculation.validate(is_whole_txn).await
            {
                return Ok(());
            }
            self.record.lock().operations.clear();
            speculation.undo().await?;
        }
        self.perform_all(&txn.at_fresh_snapshot(), actions).await
    }

    async fn perform_all(&self, txn: &Txn, actions: &[Action]) -> Result<(), Error> {
        for action in actions {
            self.perform(txn, *action).await?;
        }
        Ok(())
    }

    async fn perform(&self, txn: &Txn, action: Action) -> Result<(), Error> {
        match action {
            Action::Read(rows) => _ = self.read(txn, rows).await?,
            Action::ReadFresh(row) => _ = self.read(&txn.at_fresh_snapshot(), &[row]).await?,
            Action::Lock(row, mode) => _ = self.lock(txn, row, mode).await?,
            Action::Append(rows) => {
                for (row, list) in rows.iter().zip(self.read(txn, rows).await?) {
                    self.append(txn, *row, list)?;
                }
            }
            Action::LockAndAppend(row) => self.append(txn, row, self.lock(txn, row, RowLockMode::KeyWrite).await?)?,
            Action::AppendToFollowerRow(row) => {
                let list = match txn.get_speculative(&key_of(row)).await {
                    Some(value) => self.record_read(row, Some(value)),
                    None => self.lock(txn, row, RowLockMode::KeyWrite).await?,
                };
                self.append(txn, row, list)?;
            }
        }
        Ok(())
    }

    async fn read(&self, txn: &Txn, rows: &[Row]) -> Result<Vec<Vec<u8>>, Error> {
        let keys = Vec::from_iter(rows.iter().copied().map(key_of));
        let values = txn.get_many(&keys).await?;
        Ok(rows.iter().zip(values).map(|(row, value)| self.record_read(*row, value)).collect())
    }

    async fn lock(&self, txn: &Txn, row: Row, mode: RowLockMode) -> Result<Vec<u8>, Error> {
        let lock = RowLock { mode, on_locked: OnLocked::Wait, absent: false, label: Bytes::new() };
        let locked = txn.lock_rows(&[key_of(row)], &lock).await?.remove(0);
        Ok(self.record_read(row, locked.value))
    }

    fn record_read(&self, row: Row, value: Option<Bytes>) -> Vec<u8> {
        let list = value.expect("no row is ever deleted")[1..].to_vec();
        let values = list.iter().copied().map(u64::from).collect();
        self.record.lock().operations.push(Operation::List(row.into(), values));
        list
    }

    fn append(&self, txn: &Txn, row: Row, mut list: Vec<u8>) -> Result<(), Error> {
        self.record.lock().operations.push(Operation::Append(row.into(), self.number.into()));
        list.push(self.number);
        txn.put(key_of(row), encode(&list))
    }
}
