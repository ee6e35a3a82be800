//! Applies remote transactions in the session's open transaction: locks their tables, and cuts their changes into
//! batches. All of this runs on the session's thread.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{CatalogSnapshot, error::SqlResult, table_locks::Mode};
use pg::Operation;
use replication::{
    Lsn,
    subscription::{
        publisher::identifier,
        stream::{Change, RemoteRelation, RemoteTransaction, RowChange},
    },
};
use session::{ApplyRole, Session};

use super::{
    LABEL,
    error::ApplyError,
    mapping::{self, RelationMapping},
    write::{self, RowWrite},
};

/// The maximum number of changes that are written together.
const BATCH_CHANGES: usize = 1024;

/// What a worker keeps from one remote transaction to the next.
pub(crate) struct Applier {
    apply_role: ApplyRole,
    /// The tables that follow the stream, by id, each with the lowest commit LSN that its first copy lacks.
    table_start_lsns: BTreeMap<u32, Lsn>,
    /// The catalog that `mappings` are made from.
    catalog: Arc<CatalogSnapshot>,
    /// By the id of the remote table. The mapping is `None` if the local table does not follow the stream.
    mappings: BTreeMap<u32, (Arc<RemoteRelation>, Option<Arc<RelationMapping>>)>,
    /// The number of rows that were not found: in the open transaction, and in committed ones.
    missing_rows: (u64, u64),
}

/// Row changes that are written together.
#[derive(Default)]
struct Batch<'a> {
    writes: Vec<RowWrite<'a>>,
    /// For each table that may be written, the mapping by which it is.
    mappings: BTreeMap<u32, Arc<RelationMapping>>,
    /// For each table and operation, the first such change.
    operations: BTreeMap<(u32, i16), (Arc<RelationMapping>, &'a RowChange)>,
    /// The new partition, if the only change moves a row between partitions that are written by name.
    move_target: Option<Arc<RelationMapping>>,
    is_closed: bool,
}

impl<'a> Batch<'a> {
    /// Adds a change, unless it needs another batch. The first one is always added.
    fn try_add(
        &mut self,
        session: &mut Session,
        change: &'a RowChange,
        named: &Arc<RelationMapping>,
    ) -> SqlResult<bool> {
        // A table whose remote columns have changed may find its rows in another way.
        let is_known = self.mappings.get(&named.table.id).is_some_and(|known| Arc::ptr_eq(known, named));
        if self.is_closed || (!is_known && named.members.iter().any(|id| self.mappings.contains_key(id))) {
            return Ok(false);
        }

        let (mapping, move_target) = write::destinations(session, named, change)?;
        let needs_own_batch = mapping.is_observed || move_target.is_some();
        if needs_own_batch && !self.writes.is_empty() {
            return Ok(false);
        }

        if !is_known {
            self.mappings.extend(named.members.iter().map(|id| (*id, Arc::clone(named))));
        }
        for written in [named, &mapping].into_iter().chain(&move_target) {
            let key = (written.table.id, change.operation as i16);
            self.operations.entry(key).or_insert_with(|| (Arc::clone(written), change));
        }
        self.writes.push(RowWrite { change, mapping });
        self.move_target = move_target;
        self.is_closed = needs_own_batch;
        Ok(true)
    }
}

impl Applier {
    pub fn new(table_start_lsns: BTreeMap<u32, Lsn>, apply_role: ApplyRole) -> Self {
        Applier {
            apply_role,
            table_start_lsns,
            catalog: Arc::default(),
            mappings: BTreeMap::new(),
            missing_rows: (0, 0),
        }
    }

    /// Notes that the open transaction has committed.
    pub fn count_committed(&mut self) {
        self.missing_rows = (0, self.missing_rows.0 + self.missing_rows.1);
    }

    /// Returns how many rows the transactions that have committed since the last call did not find.
    pub fn take_missing_rows(&mut self) -> u64 {
        std::mem::take(&mut self.missing_rows.1)
    }

    /// Returns whether a remote transaction may share a local one with others. That needs it to be in memory as a whole,
    /// so that it can be applied again alone, and no trigger may be able to tell.
    pub fn may_share_transaction(&mut self, session: &Session, transaction: &RemoteTransaction) -> bool {
        self.use_catalog(session.snapshot());
        let is_plain = |change: &Change| match change {
            Change::Row(row) => self
                .mapping(&row.relation, transaction.commit_lsn)
                .is_ok_and(|mapping| mapping.is_none_or(|mapping| !mapping.is_observed)),
            Change::Truncate { .. } => false,
        };
        !transaction.is_continued && transaction.end_lsn.is_some() && transaction.changes.iter().all(is_plain)
    }

    fn use_catalog(&mut self, catalog: Arc<CatalogSnapshot>) {
        if !Arc::ptr_eq(&catalog, &self.catalog) {
            self.catalog = catalog;
            self.mappings.clear();
        }
    }

    /// Returns the mapping of a remote table; `None` if its changes that commit at `lsn` are not to be applied.
    fn mapping(&mut self, remote: &Arc<RemoteRelation>, lsn: Lsn) -> SqlResult<Option<Arc<RelationMapping>>> {
        let mapping = match self.mappings.get(&remote.id).filter(|(candidate, _)| Arc::ptr_eq(candidate, remote)) {
            Some((_, mapping)) => mapping.clone(),
            None => {
                let table = replication::subscription::local_table(&self.catalog, &remote.schema, &remote.name)?;
                // Changes that the first copy includes may have columns that are gone by now.
                if self.table_start_lsns.get(&table.id).is_some_and(|first| lsn < *first) {
                    return Ok(None);
                }

                let mapping = if self.table_start_lsns.contains_key(&table.id) {
                    Some(Arc::new(RelationMapping::new(&self.catalog, remote, table, self.apply_role)?))
                } else {
                    None
                };
                self.mappings.insert(remote.id, (Arc::clone(remote), mapping.clone()));
                mapping
            }
        };
        Ok(mapping
            .filter(|candidate| self.table_start_lsns.get(&candidate.table.id).is_some_and(|first| *first <= lsn)))
    }

    /// Applies the changes of remote transactions. After an error the session's transaction must be rolled back.
    pub fn apply(&mut self, session: &mut Session, transactions: &[RemoteTransaction]) -> Result<(), ApplyError> {
        if transactions.first().is_some_and(|first| !first.is_continued) {
            self.missing_rows.0 = 0;
        }

        let changes = transactions
            .iter()
            .flat_map(|transaction| transaction.changes.iter().map(move |change| (transaction.commit_lsn, change)));
        let changes = Vec::from_iter(changes);

        let mut rest = &changes[..];
        while let Some((lsn, first)) = rest.first() {
            session.guard().block_on(session.gateway().leased_catalog()?.held())??;
            let applied_count = match first {
                Change::Row(_) => self.apply_rows(session, rest)?,
                Change::Truncate { relations, restarts_identity } => {
                    let change = Some(" during message type \"TRUNCATE\"".to_owned());
                    let truncated = self.truncate(session, relations, *lsn, *restarts_identity);
                    truncated.map(|()| 1).map_err(|error| ApplyError { error, change })?
                }
            };
            rest = &rest[applied_count..];
        }
        Ok(())
    }

    /// Applies some row changes from the beginning of `changes`, and returns their number. That may be 0 after a wait
    /// for a table.
    fn apply_rows(&mut self, session: &mut Session, changes: &[(Lsn, &Change)]) -> Result<usize, ApplyError> {
        self.use_catalog(session.snapshot());

        let mut batch = Batch::default();
        let mut count = 0;
        for (lsn, change) in changes.iter().take(BATCH_CHANGES) {
            let Change::Row(row) = change else { break };
            let mapping = self.mapping(&row.relation, *lsn).map_err(|error| ApplyError::of_table(error, row))?;
            if let Some(mapping) = mapping
                && !batch.try_add(session, row, &mapping).map_err(|error| ApplyError::of_row(error, row))?
            {
                break;
            }
            count += 1;
        }
        if batch.writes.is_empty() {
            return Ok(count);
        }

        // Under the locks, the tables keep the owners and triggers that their mappings have.
        let locks = Vec::from_iter(batch.mappings.keys().map(|id| (*id, Mode::RowExclusive)));
        let guard = session.guard();
        if !guard.block_on(Box::pin(session.transaction().try_lock_tables(&locks, &self.catalog, LABEL)))?? {
            return Ok(0);
        }

        for (mapping, row) in batch.operations.values() {
            mapping.check_permitted(&self.catalog, row.operation).map_err(|error| ApplyError::of_table(error, row))?;
            session.audit_applied_changes(&mapping.table, row.operation)?;
        }

        self.missing_rows.0 += match (&batch.writes[..], &batch.move_target) {
            ([write], Some(target)) => {
                let moved = write::move_row(session, write, target);
                u64::from(!moved.map_err(|error| ApplyError::of_row(error, write.change))?)
            }
            (writes, _) => write::write_all(session, writes)?,
        };
        Ok(count)
    }

    /// Empties the tables that follow the stream. As in PostgreSQL, a remote CASCADE reaches no other local table.
    fn truncate(
        &mut self,
        session: &mut Session,
        relations: &[Arc<RemoteRelation>],
        lsn: Lsn,
        restarts_identity: bool,
    ) -> SqlResult<()> {
        let catalog = session.snapshot();
        let mut names = Vec::new();
        let mut emptied_ids = Vec::new();
        for remote in relations {
            let table = replication::subscription::local_table(&catalog, &remote.schema, &remote.name)?;
            if self.table_start_lsns.get(&table.id).is_some_and(|first| *first <= lsn) {
                mapping::check_privileges(&catalog, table, Operation::Truncate, catalog.user())?;
                let only = if table.family.partitioned_by.is_some() { "" } else { "ONLY " };
                names.push(format!("{only}{}.{}", identifier(&table.schema), identifier(&table.name)));
                emptied_ids.extend(catalog.with_partitions(table.id).into_iter().map(|member| member.id));
            }
        }

        if names.is_empty() {
            return Ok(());
        }

        // TRUNCATE refuses a table with deferred triggers, which the publisher need not have.
        gateway::thread::block_on(session.fire_deferred_triggers_of(&emptied_ids, LABEL))??;
        let sql = format!("TRUNCATE {}{}", names.join(", "), if restarts_identity { " RESTART IDENTITY" } else { "" });
        gateway::thread::block_on(session.run_utility(&sql))?.map(drop)
    }
}
