//! What a node's statements have shown about their tables, until the history of waits takes it (crate `diagnosis`).

use std::collections::{BTreeMap, BTreeSet};

use catalog::RelationId;
use parking_lot::Mutex;
use table::counters::{IndexCandidate, WastefulScan};

use crate::backend::RunningStatement;

/// The most candidates, and the most written tables, that are kept between two calls of [`Observations::take`].
const MAX_CANDIDATES: usize = 16;
const MAX_WRITTEN_TABLES: usize = 1024;

/// The runs of statements that one index would have helped.
#[derive(Clone, Debug, Default)]
pub struct WastefulRuns {
    /// One of the statements.
    pub statement: RunningStatement,
    /// The number of runs.
    pub calls: u64,
    /// The rows that all runs have read.
    pub rows_read: u64,
    /// The rows that they have needed.
    pub rows_kept: u64,
}

/// What was observed within some time.
#[derive(Debug, Default)]
pub struct Observed {
    /// The runs that an index would have helped, by the oid of their database and that index.
    pub scans: BTreeMap<(u32, IndexCandidate), WastefulRuns>,
    /// The tables that were written.
    pub written_tables: BTreeSet<RelationId>,
}

/// Collects the observations of one gateway.
#[derive(Debug, Default)]
pub struct Observations(Mutex<Observed>);

impl Observations {
    /// Records the scans of `statement` that have read many rows for few.
    pub fn record_scans(&self, statement: &RunningStatement, scans: Vec<WastefulScan>) {
        let all = &mut self.0.lock().scans;
        for WastefulScan { candidate, rows_read, rows_kept } in scans {
            let key = (statement.database, candidate);
            if all.len() < MAX_CANDIDATES || all.contains_key(&key) {
                let first_run = || WastefulRuns { statement: statement.clone(), ..WastefulRuns::default() };
                let runs = all.entry(key).or_insert_with(first_run);
                runs.calls += 1;
                runs.rows_read += rows_read;
                runs.rows_kept += rows_kept;
            }
        }
    }

    pub(crate) fn record_writes(&self, tables: impl Iterator<Item = RelationId>) {
        let all = &mut self.0.lock().written_tables;
        let room = MAX_WRITTEN_TABLES.saturating_sub(all.len());
        all.extend(tables.take(room));
    }

    /// Returns what was observed since the last call.
    pub fn take(&self) -> Observed {
        std::mem::take(&mut self.0.lock())
    }
}
