//! The counts of a session's open transaction. They join the gateway's counters when the transaction ends.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{TableDescriptor, oids};
use parking_lot::Mutex;

use super::{Counter, Counters};

/// The counters of written rows.
const WRITES: [Counter; 3] = [Counter::Inserted, Counter::Updated, Counter::Deleted];

/// The counts of a transaction or a subtransaction, without those of its open subtransactions.
#[derive(Debug, Default)]
struct SubtransactionCounts {
    counts: BTreeMap<(Counter, u32), u64>,
    /// For each table that this level has truncated, by its oid: the counts of [`WRITES`] before the first TRUNCATE.
    pre_truncate_counts: BTreeMap<u32, [u64; 3]>,
}

impl SubtransactionCounts {
    fn add(&mut self, counter: Counter, oid: u32, count: u64) {
        let count_entry = self.counts.entry((counter, oid)).or_default();
        *count_entry = count_entry.wrapping_add(count);
    }

    /// As in PostgreSQL, TRUNCATE discards the counts of the rows that the transaction has written before.
    fn truncate(&mut self, oid: u32) {
        let before = WRITES.map(|counter| self.counts.remove(&(counter, oid)).unwrap_or(0));
        self.counts.remove(&(Counter::ModifiedRows, oid));
        self.pre_truncate_counts.entry(oid).or_insert(before);
    }

    /// Undoes the effect of TRUNCATE on the counts, and that of written rows on the tables' sizes in `node`.
    fn roll_back(&mut self, node: &Counters) {
        for (oid, before) in std::mem::take(&mut self.pre_truncate_counts) {
            self.counts.extend(WRITES.into_iter().zip(before).map(|(counter, count)| ((counter, oid), count)));
        }
        self.counts.retain(|&(counter, id), count| {
            if counter == Counter::NetRows {
                node.add(counter, id, count.wrapping_neg());
            }
            !matches!(counter, Counter::NetRows | Counter::LiveRows | Counter::ModifiedRows)
        });
    }
}

/// Collects the counts of one session.
#[derive(Debug)]
pub struct SessionCounters {
    node: Arc<Counters>,
    /// The oid of the session's database.
    database: u32,
    /// The transaction, and then the subtransaction that each of its savepoints has begun. Never empty.
    levels: Mutex<Vec<SubtransactionCounts>>,
}

impl SessionCounters {
    /// Counts a new session in the database with this oid. `node` are the counters of its gateway.
    pub fn new(node: Arc<Counters>, database: u32) -> Self {
        node.add(Counter::Sessions, database, 1);
        SessionCounters { node, database, levels: Mutex::new(vec![SubtransactionCounts::default()]) }
    }

    /// Adds to a counter of the object `oid`.
    pub fn add(&self, counter: Counter, oid: u32, count: u64) {
        if let Some(level) = self.levels.lock().last_mut() {
            level.add(counter, oid, count);
        }
    }

    /// Counts rows that were inserted, updated or deleted. The counters that the planner reads change at once.
    pub fn wrote(&self, counter: Counter, table: &TableDescriptor, rows: u64) {
        let oid = oids::of(table.id);
        let mut levels = self.levels.lock();
        let Some(level) = levels.last_mut() else { return };
        level.add(counter, oid, rows);
        level.add(Counter::ModifiedRows, oid, rows);
        self.node.add(Counter::Unanalysed, oid, rows);
        if counter != Counter::Updated {
            let change = if counter == Counter::Inserted { rows } else { rows.wrapping_neg() };
            level.add(Counter::LiveRows, table.contents_id(), change);
            self.add_net_rows(level, oid, change);
        }
    }

    /// Adds `change` to a table's [`Counter::NetRows`] on the gateway, and notes it in `level` for a rollback.
    fn add_net_rows(&self, level: &mut SubtransactionCounts, oid: u32, change: u64) {
        level.add(Counter::NetRows, oid, change);
        self.node.add(Counter::NetRows, oid, change);
    }

    /// Counts an event of the session's database at once, whatever becomes of the transaction.
    pub fn count_event(&self, counter: Counter) {
        self.node.add(counter, self.database, 1);
    }

    /// Notes the TRUNCATE of the table with this oid.
    pub fn truncated(&self, oid: u32) {
        if let Some(level) = self.levels.lock().last_mut() {
            self.add_net_rows(level, oid, self.node.get(Counter::NetRows, oid).wrapping_neg());
            level.truncate(oid);
        }
    }

    /// Returns the open transaction's count, or `None` if it has counted nothing.
    pub fn get(&self, counter: Counter, oid: u32) -> Option<u64> {
        self.levels
            .lock()
            .iter()
            .filter_map(|level| level.counts.get(&(counter, oid)).copied())
            .reduce(u64::wrapping_add)
    }

    /// Begins a subtransaction. `savepoints` is the number of savepoints, including the new one.
    pub fn begin_subtransaction(&self, savepoints: usize) {
        let mut levels = self.levels.lock();
        let count = levels.len().max(savepoints + 1);
        levels.resize_with(count, SubtransactionCounts::default);
    }

    /// Ends the subtransactions of all but the first `depth` savepoints.
    pub fn end_subtransactions(&self, depth: usize, committed: bool) {
        self.merge(&mut self.levels.lock(), depth, committed);
    }

    /// Ends the innermost subtransaction as if it had never run.
    pub fn discard_subtransaction(&self) {
        let mut levels = self.levels.lock();
        let is_nested = levels.len() > 1;
        levels.pop_if(|_| is_nested).iter_mut().for_each(|level| level.roll_back(&self.node));
    }

    fn merge(&self, levels: &mut Vec<SubtransactionCounts>, depth: usize, committed: bool) {
        while levels.len() > depth + 1
            && let Some(mut inner) = levels.pop()
            && let Some(outer) = levels.last_mut()
        {
            if !committed {
                inner.roll_back(&self.node);
            }
            inner.pre_truncate_counts.into_keys().for_each(|oid| outer.truncate(oid));
            inner.counts.into_iter().for_each(|((counter, oid), count)| outer.add(counter, oid, count));
        }
    }

    /// Adds the counts of the ended transaction to the gateway's counters.
    pub fn end_transaction(&self, committed: bool) {
        let mut levels = self.levels.lock();
        self.merge(&mut levels, 0, committed);
        let Some(mut level) = levels.first_mut().map(std::mem::take) else { return };
        if !committed {
            level.roll_back(&self.node);
        }
        for ((counter, oid), count) in level.counts.into_iter().filter(|((counter, _), _)| *counter != Counter::NetRows)
        {
            self.node.add(counter, oid, count);
            if WRITES.contains(&counter) {
                self.node.add(counter, self.database, count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_follow_savepoints_and_truncation() {
        let (node, table) = (Arc::new(Counters::default()), TableDescriptor::new(100, "t", Vec::new(), Vec::new()));
        let (session, oid) = (SessionCounters::new(Arc::clone(&node), 5), oids::of(100));
        session.wrote(Counter::Inserted, &table, 2);
        session.begin_subtransaction(1);
        session.wrote(Counter::Inserted, &table, 3);
        session.truncated(oid);
        session.wrote(Counter::Inserted, &table, 1);
        session.end_subtransactions(0, false);
        assert_eq!((session.get(Counter::Inserted, oid), node.get(Counter::Inserted, oid)), (Some(5), 0));
        session.end_transaction(true);
        assert_eq!((session.get(Counter::Inserted, oid), node.get(Counter::Inserted, oid)), (None, 5));
        assert_eq!((node.get(Counter::NetRows, oid), node.get(Counter::Inserted, 5)), (2, 5));
        assert_eq!((node.get(Counter::LiveRows, 100), node.get(Counter::ModifiedRows, oid)), (2, 2));
    }
}
