//! The findings about indexes.

use std::{collections::BTreeMap, time::Duration};

use catalog::{CatalogSnapshot, Table, error::SqlResult};
use kv::Client;
use table::{
    counters::{Counter, Totals, WastefulScan},
    statistics,
};

use super::{Evidence, Finding, Kind, WINDOW, count, qualified};
use crate::record::{PERIOD, Scans, Statement};

/// An index is missing once this many runs have lacked it. Fewer may be somebody's questions by hand.
const MIN_CALLS: u64 = 5;
/// An index is unused after this many written rows, in at least [`MIN_WATCH`] of writing, without a scan.
const MIN_WRITTEN_ROWS: u64 = 500;
const MIN_WATCH: Duration = Duration::from_secs(60);

/// An index that statements have lacked.
struct Lack<'a> {
    table: &'a Table,
    /// The keys of the index, and the sums over the runs.
    runs: Scans,
    /// A statement that has scanned the table.
    statement: &'a Statement,
    seen_us: u64,
}

pub(super) async fn findings(
    evidence: &Evidence,
    client: &Client,
    catalog: &CatalogSnapshot,
    counters: &Totals,
) -> SqlResult<Vec<Finding>> {
    let lacks = lacks(evidence, catalog);
    let analyses =
        statistics::summaries(client, &Vec::from_iter(lacks.iter().map(|lack| lack.table.storage_id))).await?;
    let table_rows = |table: &Table| analyses.get(&table.storage_id).map(|analysis| analysis.rows);
    let mut findings = Vec::from_iter(lacks.iter().filter_map(|lack| missing_index(lack, table_rows(lack.table)?)));

    // A node that has restarted, or does not answer, may have had the scans.
    let watched = Duration::from_micros(evidence.now_us.saturating_sub(counters.since_us));
    if counters.gateways >= evidence.stores.len() && watched >= MIN_WATCH {
        findings
            .extend(unused_indexes(evidence, catalog, watched, |oid| counters.get(Counter::Scans, oid).unwrap_or(0)));
    }
    Ok(findings)
}

/// Returns the indexes that were lacked since their tables last changed.
fn lacks<'a>(evidence: &'a Evidence, catalog: &'a CatalogSnapshot) -> Vec<Lack<'a>> {
    let mut lacks = BTreeMap::<(u32, Vec<String>), Lack>::new();
    for record in evidence.of_last(WINDOW) {
        for scans in &record.scans {
            if let Some(statement) = record.statement(scans.statement).filter(|of| of.database == catalog.database_id())
                && let Some(table) = catalog.by_id(scans.table).filter(|table| table.version == scans.table_version)
            {
                let runs = Scans { calls: 0, rows_read: 0, rows_kept: 0, ..scans.clone() };
                let first = Lack { table, runs, statement, seen_us: record.end_us };
                let runs = &mut lacks.entry((table.id, scans.keys.clone())).or_insert(first).runs;
                runs.calls += scans.calls;
                runs.rows_read += scans.rows_read;
                runs.rows_kept += scans.rows_kept;
            }
        }
    }
    lacks.into_values().filter(|lack| lack.runs.calls >= MIN_CALLS).collect()
}

/// `table_rows` are those of the table's last analysis. A query's other tables may have had the rows that it has read.
fn missing_index(lack: &Lack<'_>, table_rows: u64) -> Option<Finding> {
    let Lack { table, runs: Scans { keys, is_inverted, calls, rows_read, rows_kept, .. }, statement, seen_us } = lack;
    if !WastefulScan::is_wasteful(table_rows, rows_kept / calls) {
        return None;
    }

    let keys = keys.join(", ");
    let method = if *is_inverted { "USING gin " } else { "" };
    let evidence = format!(
        "{} runs read {} rows each, and needed about {} of this table.",
        count(*calls),
        count(rows_read / calls),
        count(rows_kept / calls)
    );
    Some(Finding {
        statement: Some((*statement).clone()),
        summary: format!("{} lacks an index on ({keys})", table.shown_name()),
        evidence,
        advice: "The index is built while writes go on.".to_owned(),
        remedy: format!("CREATE INDEX CONCURRENTLY ON {} {method}({keys});", qualified(table, &table.name)),
        ..Finding::new(Kind::MissingIndex, Some(table), *seen_us)
    })
}

/// `watched` is the time for which all nodes have counted the `scans` of each index.
fn unused_indexes(
    evidence: &Evidence,
    catalog: &CatalogSnapshot,
    watched: Duration,
    scans: impl Fn(u32) -> u64,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (table, mut writes) in evidence.writes(catalog, WINDOW) {
        // Earlier versions of the table may not have had the index.
        writes.retain(|(_, writes)| writes.table_version == table.version);
        let rows: u64 = writes.iter().map(|(_, writes)| writes.inserted + writes.updated + writes.deleted).sum();
        let (Some((last, _)), Some((first, _))) = (writes.first(), writes.last()) else { continue };
        let writing = Duration::from_micros(last.end_us - first.end_us) + PERIOD;
        // The index of a partition stands or falls with those of the others.
        if rows < MIN_WRITTEN_ROWS || writing < MIN_WATCH || table.family.partition.is_some() {
            continue;
        }

        for (_, name) in droppable_indexes(table).filter(|(oid, _)| scans(*oid) == 0) {
            let statement = format!("DROP INDEX CONCURRENTLY {};", qualified(table, name));
            findings.push(Finding {
                summary: format!("The index {name} of {} is written but never read", table.shown_name()),
                evidence: format!(
                    "{} rows of the table were written in the last {} s. No node has counted a read of the index, and all have counted for {} min.",
                    count(rows),
                    writing.as_secs(),
                    count(watched.as_secs() / 60)
                ),
                advice: "Each insert and delete pays for it. Drop it only if no rarer work needs it, such as a monthly report."
                    .to_owned(),
                remedy: statement,
                ..Finding::new(Kind::UnusedIndex, Some(table), last.end_us)
            });
        }
    }
    findings
}

/// Returns the oids and the names of the indexes that serve no constraint, also not by finding a parent's children.
fn droppable_indexes(table: &Table) -> impl Iterator<Item = (u32, &str)> {
    let is_referencing = |at: usize| table.foreign_keys.iter().any(|key| key.columns.contains(&at));
    let plain = table
        .public_indexes()
        .filter(move |index| !index.unique && !index.positions().next().is_some_and(is_referencing));
    let computed =
        table.expression_indexes.iter().filter(|index| index.public && !index.unique && index.exclusion.is_none());
    plain.map(|index| (index.id, index.name.as_str())).chain(computed.map(|index| (index.id, index.name.as_str())))
}
