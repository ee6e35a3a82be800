//! The findings about the rows of tables.

use std::time::Duration;

use bytes::Bytes;
use catalog::{CatalogSnapshot, Table, error::SqlResult};
use kv::{Client, ScanOptions, Txn};
use pg::quoted;
use proto::{KeyRange, Timestamp};
use table::{
    codec::{KeyForm, key},
    counters::{Counter, Totals},
    statistics::{self, Summary},
};

use super::{Evidence, Finding, Kind, count, qualified};
use crate::record::PERIOD;

/// The time over which inserts are counted.
const RECENT: Duration = Duration::from_secs(35);
/// The inserts a second from which it matters that they all go to one region.
const MIN_INSERT_RATE: f64 = 100.0;
/// The most tables whose keys are looked at.
const MAX_TABLES: usize = 8;
/// A key only grows if half of the inserts of this time lie behind what was its end. It is shorter where that half would
/// be more than [`MAX_KEYS_READ`].
const LOOK_BACK: Duration = Duration::from_secs(3);
const MAX_KEYS_READ: f64 = 5000.0;
/// The number of shards that is suggested.
const SHARDS: u32 = 8;
/// Statistics are stale after at least this many changes.
const MIN_CHANGES: u64 = 5_000;

pub(super) async fn findings(
    evidence: &Evidence,
    client: &Client,
    catalog: &CatalogSnapshot,
    counters: &Totals,
) -> SqlResult<Vec<Finding>> {
    let counted = |counter, table: &Table| counters.get(counter, table.id).unwrap_or(0);
    let changed =
        catalog.tables().filter(|table| !table.is_temporary() && counted(Counter::ModifiedRows, table) >= MIN_CHANGES);
    let changed = Vec::from_iter(changed);
    let analyses = statistics::summaries(client, &Vec::from_iter(changed.iter().map(|table| table.storage_id))).await?;
    let mut findings = Vec::from_iter(changed.into_iter().filter_map(|table| {
        let changes = [Counter::ModifiedRows, Counter::DeadRows].map(|counter| counted(counter, table));
        stale_statistics(table, analyses.get(&table.storage_id), changes, evidence.now_us)
    }));

    // With one store there is no other to spread the inserts over.
    if evidence.stores.len() > 1 {
        for (table, rate) in busiest_inserts(evidence, catalog) {
            findings.extend(growing_keys(client, table, rate, evidence.now_us).await?);
        }
    }
    Ok(findings)
}

/// `changes` are the rows that were changed since the `analysis`, and those of them that were updated or deleted.
pub(super) fn stale_statistics(
    table: &Table,
    analysis: Option<&Summary>,
    changes: [u64; 2],
    now_us: u64,
) -> Option<Finding> {
    let [changed, dead] = changes;
    let rows = analysis.map_or(0, |analysis| analysis.rows);
    let is_automatic = statistics::is_analysed_automatically(table);
    // Busy tables are changed all over between two automatic analyses, and stay much the same.
    let has_doubled = changed.saturating_sub(dead.saturating_mul(2)) >= rows.max(MIN_CHANGES);
    if !has_doubled && (is_automatic || changed < rows / 2) {
        return None;
    }

    let name = qualified(table, &table.name);
    let known = match analysis {
        Some(_) => format!("Its last analysis found {} rows", count(rows)),
        None => "It has never been analysed".to_owned(),
    };
    let (advice, reset) = if is_automatic {
        ("Plans that rest on them may be bad. An automatic analysis follows, unless its job is paused.", String::new())
    } else {
        (
            "Plans that rest on them may be bad, and its autovacuum_enabled is off.",
            format!(" ALTER TABLE {name} RESET (autovacuum_enabled);"),
        )
    };
    Some(Finding {
        summary: format!("The statistics of {} are stale", table.shown_name()),
        evidence: format!("{known}, and {} rows have been inserted, updated or deleted since.", count(changed)),
        advice: advice.to_owned(),
        remedy: format!("ANALYZE {name};{reset}"),
        ..Finding::new(Kind::StaleStatistics, Some(table), now_us)
    })
}

/// Returns the tables with many inserts in each of the last periods, with the inserts a second.
fn busiest_inserts<'a>(evidence: &'a Evidence, catalog: &'a CatalogSnapshot) -> Vec<(&'a Table, f64)> {
    let rate = |(table, writes): (&'a Table, Vec<(&crate::record::Record, crate::record::Writes)>)| {
        let time = Duration::from_micros(writes.first()?.0.end_us - writes.last()?.0.end_us) + PERIOD;
        let inserted: u64 = writes.iter().map(|(_, writes)| writes.inserted).sum();
        Some((table, inserted as f64 / time.as_secs_f64()))
            .filter(|(_, rate)| time >= 2 * PERIOD && *rate >= MIN_INSERT_RATE)
    };
    let mut tables = Vec::from_iter(evidence.writes(catalog, RECENT).into_iter().filter_map(rate));
    // The keys of a partition are its parent's, and cannot be changed alone.
    tables.retain(|(table, _)| table.family.partition.is_none());
    tables.sort_by(|one, other| other.1.total_cmp(&one.1));
    tables.truncate(MAX_TABLES);
    tables
}

/// Looks where the `rate` inserts a second of `table` have lately gone, in each of its btrees that could be sharded.
async fn growing_keys(client: &Client, table: &Table, rate: f64, now_us: u64) -> SqlResult<Vec<Finding>> {
    let look_back = LOOK_BACK.min(Duration::from_secs_f64(2.0 * MAX_KEYS_READ / rate));
    let present = client.begin().await?;
    let past_us = present.start_ts().physical_us().saturating_sub(look_back.as_micros() as u64);
    let past = client.begin_at(Timestamp::at_micros(past_us));
    let wanted = (rate * look_back.as_secs_f64() / 2.0) as u64;

    let mut findings = Vec::new();
    for Btree { name, form, remedy } in btrees(table) {
        let last = ScanOptions { range: form.range(), limit: 1, reverse: true, ..ScanOptions::default() };
        // The past is unreadable just after a purge, or with a very short retention.
        let Some(old_end) = keys(&past, last).await.ok().and_then(|mut keys| keys.pop()) else { continue };
        let range = KeyRange::new(old_end.clone(), form.range().end);
        let behind = keys(&present, ScanOptions { range, limit: wanted, ..ScanOptions::default() }).await?;
        // Shards go by the first column.
        let Some(new_end) = behind.last().filter(|_| behind.len() as u64 >= wanted) else { continue };
        if first_value(&form, &old_end)? == first_value(&form, new_end)? {
            continue;
        }

        let mut advice =
            "More nodes do not help such inserts. Hash shards spread them; a range of the key then reads each shard."
                .to_owned();
        if !table.family.referrers.is_empty() {
            advice += " Foreign keys that reference this key must be dropped first, and added again afterwards.";
        }
        findings.push(Finding {
            summary: format!("The key of {name} only grows, so one region takes the inserts of {}", table.shown_name()),
            evidence: format!(
                "The table gets {} inserts a second, and most of the latest went to the end of this key.",
                count(rate as u64)
            ),
            advice,
            remedy,
            ..Finding::new(Kind::GrowingKey, Some(table), now_us)
        });
    }
    Ok(findings)
}

/// Returns the encoded value of a key's first column.
fn first_value<'a>(form: &KeyForm, key: &'a [u8]) -> SqlResult<&'a [u8]> {
    let values = form.values_in(key);
    let mut rest = values;
    key::skip(&mut rest, form.columns()[0].1)?;
    Ok(&values[..values.len() - rest.len()])
}

async fn keys(txn: &Txn, options: ScanOptions) -> SqlResult<Vec<Bytes>> {
    let mut scan = txn.scan(options);
    let mut keys = Vec::new();
    while let Some(page) = scan.next_page().await? {
        keys.extend(page.rows.into_iter().map(|(key, _)| key));
    }
    Ok(keys)
}

/// A primary key or an index without shards.
struct Btree {
    name: String,
    form: KeyForm,
    /// The statements that give it shards.
    remedy: String,
}

fn btrees(table: &Table) -> Vec<Btree> {
    let relation = qualified(table, &table.name);
    let names =
        |positions: &[usize]| Vec::from_iter(positions.iter().map(|at| quoted(&table.columns[*at].name))).join(", ");
    let with_shards = |columns: String, included: &[usize]| {
        let include = if included.is_empty() { String::new() } else { format!(" INCLUDE ({})", names(included)) };
        format!("({columns}){include} WITH (hash_shards = {SHARDS})")
    };
    let replace_constraint = |name: &str, kind: &str, definition: String| {
        format!("ALTER TABLE {relation} DROP CONSTRAINT {0}, ADD CONSTRAINT {0} {kind} {definition};", quoted(name))
    };

    let primary = table.primary_key.iter().filter(|_| table.hash_shards == 0).map(|name| Btree {
        name: name.clone(),
        form: KeyForm::primary(table),
        remedy: replace_constraint(name, "PRIMARY KEY", with_shards(names(&table.key), &[])),
    });

    // The statements below would not keep the properties that these leave out.
    let is_plain = |index: &&catalog::descriptor::IndexDescriptor| {
        let has_default_order = index.columns.iter().all(|column| !column.descending && !column.nulls_first);
        index.hash_shards == 0 && has_default_order && index.nulls_distinct && !index.is_deferrable()
    };
    let secondary = table.public_indexes().filter(is_plain).map(|index| {
        let definition = with_shards(names(&Vec::from_iter(index.positions())), &index.included);
        let remedy = if index.constraint {
            replace_constraint(&index.name, "UNIQUE", definition)
        } else {
            let unique = if index.unique { "UNIQUE " } else { "" };
            let old = qualified(table, &index.name);
            format!("CREATE {unique}INDEX CONCURRENTLY ON {relation} {definition}; DROP INDEX CONCURRENTLY {old};")
        };
        Btree { name: index.name.clone(), form: KeyForm::secondary(table, index), remedy }
    });
    primary.chain(secondary).collect()
}
