//! Findings: the causes of slowness that the last minutes show, each with its evidence and what mends it.
//!
//! | module | finds | from |
//! | --- | --- | --- |
//! | `nodes` | a node that is starved, saturated, slow, or holds statements back | the records |
//! | `locks` | a hot row, a transaction that blocks others | the records |
//! | `indexes` | a missing index, an unused one | the records, the catalog and the counters |
//! | `tables` | a key that only grows, stale statistics | the same, and a short read of the table |
//!
//! A false finding teaches people to ignore the true ones. So each rule asks for evidence that has lasted, and that has
//! cost time. The thresholds stand beside the rules, and in the book.

mod indexes;
mod locks;
mod nodes;
mod tables;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use catalog::{CatalogSnapshot, Table, error::SqlResult};
use kv::Client;
use pg::quoted;
use table::counters::Totals;

use crate::{
    history,
    record::{Record, Statement, Writes},
};

/// How far back the evidence reaches.
const WINDOW: Duration = Duration::from_mins(5);

/// What a finding is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the book describes them under their names")]
pub enum Kind {
    StarvedNode,
    SaturatedNode,
    SlowDisk,
    SlowNetwork,
    Throttled,
    BlockingTransaction,
    HotRow,
    MissingIndex,
    StaleStatistics,
    GrowingKey,
    UnusedIndex,
}

impl Kind {
    /// Returns the kind's name in SQL.
    pub fn name(self) -> &'static str {
        match self {
            Kind::StarvedNode => "starved node",
            Kind::SaturatedNode => "saturated node",
            Kind::SlowDisk => "slow disk",
            Kind::SlowNetwork => "slow network",
            Kind::Throttled => "throttled statements",
            Kind::BlockingTransaction => "blocking transaction",
            Kind::HotRow => "hot row",
            Kind::MissingIndex => "missing index",
            Kind::StaleStatistics => "stale statistics",
            Kind::GrowingKey => "growing key",
            Kind::UnusedIndex => "unused index",
        }
    }
}

/// One cause of slowness.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    /// What it is about.
    pub kind: Kind,
    /// The store of a finding about a node.
    pub store: Option<u64>,
    /// The schema and the name of a finding's table.
    pub table: Option<(String, String)>,
    /// A statement that it slows down.
    pub statement: Option<Statement>,
    /// What is wrong, in one sentence.
    pub summary: String,
    /// The figures from which that follows.
    pub evidence: String,
    /// What to do, and what to consider first.
    pub advice: String,
    /// The SQL, or for a node the command, that mends it.
    pub remedy: String,
    /// When the evidence was last seen, in microseconds since 1970.
    pub seen_us: u64,
}

/// The records of the last minutes, and the stores.
pub struct Evidence {
    now_us: u64,
    /// The newest comes first.
    records: Vec<Record>,
    /// The labels of each store that has not been removed.
    stores: BTreeMap<u64, BTreeMap<String, String>>,
}

impl Evidence {
    /// Reads the evidence as of `now_us`.
    pub async fn read(client: &Client, now_us: u64) -> SqlResult<Evidence> {
        let records = history::records(client, now_us.saturating_sub(WINDOW.as_micros() as u64)..u64::MAX).await?;
        let stores = client.pd().stores().await?.into_iter().filter_map(|status| status.store);
        let stores = stores.filter(|store| store.state() != proto::wire::StoreState::Removed);
        Ok(Evidence {
            now_us,
            records,
            stores: stores.map(|store| (store.id, store.labels.into_iter().collect())).collect(),
        })
    }

    /// Returns the oids of the databases that have been in use, the busiest first.
    pub fn databases(&self) -> Vec<u32> {
        let mut mentions = BTreeMap::<u32, usize>::new();
        for record in &self.records {
            let written = record.writes.iter().map(|writes| writes.database);
            for database in record.statements.iter().map(|statement| statement.database).chain(written) {
                *mentions.entry(database).or_default() += 1;
            }
        }
        let mut databases = Vec::from_iter(mentions.keys().copied());
        databases.sort_by_key(|database| std::cmp::Reverse(mentions[database]));
        databases
    }

    /// Returns the findings about nodes.
    pub fn of_nodes(&self) -> Vec<Finding> {
        nodes::findings(self)
    }

    /// Returns the findings about the database of `catalog`, whose user must have `pg_read_all_stats`.
    pub async fn of_database(&self, client: &Client, catalog: &CatalogSnapshot) -> SqlResult<Vec<Finding>> {
        let counters = Totals::fetch(client, catalog.database_id(), Vec::new()).await?;
        let mut findings = locks::findings(self, catalog);
        findings.extend(indexes::findings(self, client, catalog, &counters).await?);
        findings.extend(tables::findings(self, client, catalog, &counters).await?);
        Ok(findings)
    }

    /// Returns the records that have ended within the last `time`, newest first.
    fn of_last(&self, time: Duration) -> impl Iterator<Item = &Record> {
        self.records.iter().take_while(move |record| record.end_us + time.as_micros() as u64 >= self.now_us)
    }

    /// Returns the tables of `catalog` that were written within the last `time`, each with its records.
    fn writes<'a>(
        &'a self,
        catalog: &'a CatalogSnapshot,
        time: Duration,
    ) -> Vec<(&'a Table, Vec<(&'a Record, Writes)>)> {
        let mut by_table = BTreeMap::<u32, Vec<_>>::new();
        for record in self.of_last(time) {
            for writes in record.writes.iter().filter(|writes| writes.database == catalog.database_id()) {
                by_table.entry(writes.table).or_default().push((record, *writes));
            }
        }
        by_table.into_iter().filter_map(|(oid, writes)| Some((catalog.by_id(oid)?, writes))).collect()
    }
}

impl Finding {
    /// Creates a finding without texts.
    fn new(kind: Kind, table: Option<&Table>, seen_us: u64) -> Finding {
        Finding {
            kind,
            store: None,
            table: table.map(|table| (table.schema.clone(), table.name.clone())),
            statement: None,
            summary: String::new(),
            evidence: String::new(),
            advice: String::new(),
            remedy: String::new(),
            seen_us,
        }
    }
}

/// Returns the name of a table or an index of `table`'s schema, as a statement takes it.
fn qualified(table: &Table, name: &str) -> String {
    format!("{}.{}", quoted(&table.schema), quoted(name))
}

/// Formats a count with a comma after the thousands.
fn count(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", count(number / 1000), number % 1000) }
}
