//! SELECT … FOR UPDATE and its kin: behind the client's columns stand the keys of the rows that are to be locked, and LIMIT is counted where
//! they are (`dml::select_for`): a row that is skipped does not count.

use catalog::{Table, error::SqlResult};
use kv::{OnLocked, RowLockMode};
use pg::{
    Strength,
    tree::{Query, WaitPolicy},
};

use super::{Binder, held::Held, refused};

/// The rows that a query locks.
#[derive(Clone, Debug)]
pub struct RowLocks {
    /// Of these tables; one may come twice.
    pub tables: Vec<LockedTable>,
    /// How many of the query's columns are the client's.
    pub visible: usize,
    /// LIMIT.
    pub limit: Option<usize>,
    /// OFFSET.
    pub offset: usize,
}

/// A table whose rows are locked.
#[derive(Clone, Debug)]
pub struct LockedTable {
    /// The table.
    pub table: Table,
    /// How.
    pub mode: RowLockMode,
    /// What happens at rows that others have locked.
    pub on_locked: OnLocked,
    /// The query's columns that hold its key.
    pub key: Vec<usize>,
}

/// The mode of a locking clause.
pub fn mode(strength: Strength) -> RowLockMode {
    match strength {
        Strength::KeyShare => RowLockMode::KeyShare,
        Strength::Share => RowLockMode::Share,
        Strength::NoKeyUpdate => RowLockMode::NoKeyUpdate,
        Strength::Update => RowLockMode::Update,
    }
}

/// What a locking clause does at rows that others have locked.
pub fn on_locked(wait: WaitPolicy) -> OnLocked {
    match wait {
        WaitPolicy::Block => OnLocked::Wait,
        WaitPolicy::Skip => OnLocked::Skip,
        WaitPolicy::Error => OnLocked::Refuse,
    }
}

impl Binder<'_> {
    /// The keys of the rows that a query locks, and the tables they are of; the keys stand behind `visible` columns.
    pub(super) fn marked(&mut self, query: &Query, visible: usize) -> SqlResult<(Vec<Held>, Vec<LockedTable>)> {
        let (mut keys, mut tables) = (Vec::new(), Vec::new());
        for (relation, strength, wait) in pg::tree::marks(query) {
            let oid = query.relations[relation].oid;
            let (_, table) = self
                .context
                .tables
                .iter()
                .find(|(known, _)| *known == oid)
                .ok_or_else(|| refused("such a row lock"))?;
            let rows = &self.level().rows[relation];
            if rows.len() != table.columns.len() {
                return Err(refused("such a row lock"));
            }
            let first = visible + keys.len();
            let key: Vec<Held> = table.key.iter().map(|at| rows[*at].clone()).collect();
            tables.push(LockedTable {
                table: Table::clone(table),
                mode: mode(strength),
                on_locked: on_locked(wait),
                key: (first..first + key.len()).collect(),
            });
            keys.extend(key);
        }
        Ok((keys, tables))
    }
}
