//! Builds `pg_stats`, and the size estimates in `pg_class`, from the results of ANALYZE (PostgreSQL manual, 54.27).

use std::collections::BTreeMap;

use catalog::{
    CatalogSnapshot, Table, acl,
    error::SqlResult,
    system::{
        PG_CATALOG, oids, privileges,
        table::{SystemTable, int4, text, truth},
    },
    types::{ColumnType, Datum, FormatSettings, text as texts, values},
};
use pg::Value;

use table::{
    codec::{
        TableCodec,
        key::{self, KeyColumn},
    },
    statistics::{self, TableStatistics},
};

/// Maximum number of most common values, and of histogram buckets: PostgreSQL's `default_statistics_target`.
const TARGET: usize = 100;
/// PostgreSQL's page size, which is the unit of `pg_class.relpages`.
const PAGE_BYTES: u64 = 8192;

/// Returns `pg_class` with `reltuples` and `relpages` filled in for the tables that ANALYZE has sampled.
pub async fn with_sizes(
    pg_class: &SystemTable,
    snapshot: &CatalogSnapshot,
    client: &kv::Client,
) -> SqlResult<SystemTable> {
    let (summaries, mut sized) = (statistics::summaries(client).await?, pg_class.clone());
    let by_oid = BTreeMap::from_iter(
        snapshot.tables().filter_map(|table| Some((oids::of(table.id), summaries.get(&table.storage_id)?))),
    );
    let [oid, tuples, pages] =
        ["oid", "reltuples", "relpages"].map(|name| sized.place(name).expect("a column of pg_class"));
    for row in sized.rows_mut() {
        if let Value::Oid(oid) = row[oid]
            && let Some(summary) = by_oid.get(&oid)
        {
            row[tuples] = Value::Float4(summary.rows as f32);
            row[pages] = Value::Int4(summary.bytes.div_ceil(PAGE_BYTES).try_into().unwrap_or(i32::MAX));
        }
    }
    Ok(sized)
}

/// Builds `pg_stats`. It omits columns that the user may not read, and tables whose row security applies to the user.
pub async fn pg_stats(snapshot: &CatalogSnapshot, client: &kv::Client) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_stats");
    for table in Vec::from_iter(snapshot.tables().filter(|table| !snapshot.has_row_security(table, snapshot.user()))) {
        if let Some(known) = statistics::read(client, table.storage_id).await? {
            describe(snapshot, table, &known, &mut rows)?;
        }
    }
    Ok(rows)
}

fn describe(
    snapshot: &CatalogSnapshot,
    table: &Table,
    known: &TableStatistics,
    rows: &mut SystemTable,
) -> SqlResult<()> {
    let codec = TableCodec::new(table);
    let sample = known
        .sample
        .rows()
        .map(|(key, value)| codec.decode(key, &known.sample.bytes().slice_ref(value)))
        .collect::<SqlResult<Vec<_>>>()?;
    for (at, column) in table.visible().filter(|(at, _)| snapshot.check_columns(table, &[*at], acl::SELECT).is_ok()) {
        let Some(summary) = known.summary.columns.get(&column.id) else { continue };
        let (common, histogram) = distribution(sample.iter().map(|row| &row[at]), column, summary.distinct);
        let shares = Vec::from_iter(common.iter().map(|(_, count)| (*count as f32 / sample.len() as f32).to_string()));
        let of_rows = summary.distinct / known.summary.rows as f64;
        rows.push(&[
            ("schemaname", text(&table.schema)),
            ("tablename", text(&table.name)),
            ("attname", text(&column.name)),
            ("inherited", truth(false)),
            ("null_frac", Datum::Float4(summary.null_share as f32)),
            ("avg_width", int4(summary.width as i32)),
            // As in PostgreSQL, if over 10% of the values are distinct, show that fraction negated instead of a count.
            ("n_distinct", Datum::Float4(if of_rows > 0.1 { -of_rows } else { summary.distinct } as f32)),
            (
                "most_common_freqs",
                if shares.is_empty() { Datum::Null } else { text(format!("{{{}}}", shares.join(","))) },
            ),
        ]);
        for (name, values) in [
            ("most_common_vals", common.into_iter().map(|(value, _)| value).collect()),
            ("histogram_bounds", histogram),
        ] {
            if let (Some(place), Some(row), false) = (rows.place(name), rows.rows_mut().last_mut(), values.is_empty()) {
                row[place] = privileges::array(values.into_iter());
            }
        }
    }
    Ok(())
}

/// Computes a column's most common values with their counts, and an equi-depth histogram of its other values. Both are
/// empty for a type that `sort_key` cannot order.
fn distribution<'a>(
    sample: impl Iterator<Item = &'a Datum>,
    column: &catalog::ColumnDescriptor,
    distinct: f64,
) -> (Vec<(String, usize)>, Vec<String>) {
    let of = column.column_type;
    let mut counts = BTreeMap::<Vec<u8>, (String, usize)>::new();
    for datum in sample.filter(|datum| !datum.is_null()) {
        if let Some(key) = sort_key(datum, of, column.collator) {
            let mut shown = String::new();
            texts::format(datum, of, &FormatSettings::default(), &mut shown);
            counts.entry(key).or_insert((shown, 0)).1 += 1;
        }
    }
    // The number of times that a value must occur in the sample to count as common. The threshold is higher if there
    // are many distinct values, because a few repeats may then be chance.
    let least = if distinct <= TARGET as f64 { 2 } else { 10 };
    let (mut common, rare): (Vec<_>, Vec<_>) = counts.into_values().partition(|(_, count)| *count >= least);
    common.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let buckets = rare.len().saturating_sub(1).min(TARGET);
    let sorted = Vec::from_iter(rare.iter().flat_map(|(value, count)| std::iter::repeat_n(value, *count)));
    (
        common,
        (0..=buckets)
            .filter(|_| buckets > 0)
            .map(|bucket| sorted[bucket * (sorted.len() - 1) / buckets].clone())
            .collect(),
    )
}

/// Encodes a value as bytes whose order is that of the values. Returns `None` for a type without such an encoding.
fn sort_key(datum: &Datum, of: ColumnType, collator: Option<pg::collation::Collator>) -> Option<Vec<u8>> {
    let oid = of.pg_type.oid();
    if let (Datum::Text(text), Some(collator)) = (datum, collator) {
        return Some(collator.key(text.as_str()));
    }
    if pg::keys::has(oid) {
        let mut bytes = Vec::new();
        pg::keys::write(oid, &values::value(datum, of).ok()?, &mut bytes).ok()?;
        return Some(bytes);
    }
    (of.pg_type.is_known() && pg::keys::is_ordered(oid) && !matches!(datum, Datum::Other(_))).then(|| {
        let mut bytes = bytes::BytesMut::new();
        key::encode(datum, KeyColumn::primary(of.pg_type), &mut bytes);
        bytes.into()
    })
}
