//! The distributions of a table's columns and of its indexes' expressions, which `pg_stats` shows.
//!
//! As in PostgreSQL, a column keeps its record until an analysis replaces it, or until ALTER COLUMN TYPE changes a
//! column that it is about. So the records outlast TRUNCATE and table rewrites, which copy them to the new storage id.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use catalog::{
    Table, TableDescriptor,
    annotation::AnnotationKind,
    descriptor::record,
    error::{SqlError, SqlResult, unless_invalid},
    indexes::{self, Index},
    name::quoted,
    store::{self, COLUMN_STATISTICS, statistics_key},
    types::{Datum, values},
};
use kv::{Client, Txn};
use pg::{Value, collation::Collator};
use prost::Message;

use super::{
    analysis::RowSample,
    distribution::{Distribution, element_type, is_text_array},
    object::{adapt_to_type, average_width, column_target, rank_values},
    sample::{ColumnSummary, Summary},
};
use crate::expression::{Evaluator, Expression};

/// The maximum size of a table's records, in bytes. Records beyond it lose their lists of values.
const MAX_STORED_BYTES: usize = 4 << 20;

/// A function that converts a value to the binary format that its type has after ALTER TYPE.
pub type Conversion = Arc<dyn Fn(&Datum) -> SqlResult<Datum> + Send + Sync>;

/// The statistics of one column of a table or an index.
#[derive(Clone, PartialEq, Message)]
pub struct ColumnRecord {
    /// The oid of the index, or 0 for a column of the table.
    #[prost(uint32, tag = "1")]
    pub index: u32,
    /// The column's `attnum`.
    #[prost(uint32, tag = "2")]
    pub number: u32,
    /// Whether the rows of the table's descendants are included.
    #[prost(bool, tag = "3")]
    pub inherited: bool,
    /// The oid of the values' type.
    #[prost(uint32, tag = "4")]
    pub type_oid: u32,
    /// The number of rows of the table or index.
    #[prost(double, tag = "5")]
    pub rows: f64,
    /// The distribution of the values.
    #[prost(message, required, tag = "6")]
    pub distribution: Distribution,
    /// The result of [`ColumnRecord::type_versions_in`] at the analysis. The record is void once that changes.
    #[prost(uint64, repeated, tag = "7")]
    type_versions: Vec<u64>,
}

/// The stored form of all records of a table.
#[derive(Clone, PartialEq, Message)]
struct TableRecord {
    #[prost(message, repeated, tag = "1")]
    columns: Vec<ColumnRecord>,
}

impl ColumnRecord {
    /// Describes sampled `values` that stand for `rows` rows. `summary` has figures from a larger sample. The caller
    /// fills in which column the record is about.
    fn new(
        values: &[Value],
        (type_oid, collator): (u32, Option<Collator>),
        rows: f64,
        summary: Option<&ColumnSummary>,
        target: u32,
    ) -> SqlResult<Self> {
        let ranks = rank_values(values, type_oid, collator)?;
        let distinct = summary.map_or_else(|| ranks.distinct(rows), |column_summary| column_summary.distinct);
        let mut sampled_distribution = Distribution::new(&ranks, rows, distinct, target);
        sampled_distribution.null_share =
            summary.map_or(sampled_distribution.null_share, |column_summary| column_summary.null_share);
        sampled_distribution.width =
            summary.map_or_else(|| average_width(values, type_oid), |column_summary| column_summary.width);

        let mut distribution = adapt_to_type(&sampled_distribution, values, type_oid, collator, rows, target)?;
        let mut listed_values = Vec::new();
        for number in distribution.common.iter_mut().chain(&mut distribution.bounds) {
            listed_values.push(pg::stored::encode(type_oid, &values[ranks.first_rows[*number as usize]])?);
            *number = listed_values.len() as u32 - 1;
        }
        distribution.values = listed_values;
        Ok(ColumnRecord { type_oid, rows, distribution, ..ColumnRecord::default() })
    }

    fn key(&self) -> (u32, bool, u32) {
        (self.index, self.inherited, self.number)
    }

    /// Returns numbers that change with the type of any column that the record depends on. `None`
    /// if its column or index was dropped.
    fn type_versions_in(&self, table: &TableDescriptor) -> Option<Vec<u64>> {
        let mut ids = BTreeSet::new();
        if self.index == 0 {
            ids.insert(table.visible().find(|(_, column)| column.id == self.number)?.1.id);
        } else {
            let index = indexes::of(table).find(|index| index.oid == self.index)?;
            let expression_index = index.on_expressions?;
            let texts = expression_index.keys.iter().map(|key| &key.expr).chain(&expression_index.predicate);
            ids.extend(texts.flat_map(|text| table.read_by(text)).map(|at| table.columns[at].id));
            ids.extend(index.columns.iter().map(|column| column.number));
        }

        let mut versions = Vec::<u64>::new();
        for (_, column) in table.visible().filter(|(_, column)| ids.contains(&column.id)) {
            let changed = table.annotation(AnnotationKind::TypeChange, column.id).and_then(|text| text.parse().ok());
            versions.extend([u64::from(column.column_type.pg_type.oid()), changed.unwrap_or(0_u64)]);
        }
        Some(versions)
    }

    /// Converts the listed values and elements.
    fn convert(&mut self, conversion: &Conversion) -> SqlResult<()> {
        let convert = |bytes: Vec<u8>| -> SqlResult<Vec<u8>> {
            match conversion(&Datum::Other(Bytes::from(bytes)))? {
                Datum::Other(converted) => Ok(converted.to_vec()),
                _ => Err(SqlError::internal("a converted value has no binary format")),
            }
        };

        for value in &mut self.distribution.values {
            *value = convert(std::mem::take(value))?;
        }

        let Some(element) = element_type(self.type_oid) else { return Ok(()) };
        for value in self.distribution.elements.iter_mut().flat_map(|elements| &mut elements.values) {
            // The conversion takes arrays. The header has the number of dimensions, the flag for NULLs, the type of the
            // elements, the length and the lower bound of the dimension, and the size of the only element.
            let header = [1, 0, element, 1, 1, value.len() as u32].map(u32::to_be_bytes).concat();
            let array = convert([&header[..], &value[..]].concat())?;
            *value = array.get(header.len()..).unwrap_or_default().to_vec();
        }
        Ok(())
    }

    fn with_type_versions(mut self, table: &TableDescriptor) -> Self {
        self.type_versions = self.type_versions_in(table).unwrap_or_default();
        self
    }
}

/// Describes the columns of `table` that are in `names`, or all if that is empty. `summary` is the table's own, and
/// `None` if `sample` includes its descendants. Leaves out a column whose values have no binary format.
pub(super) fn compute_column_stats(
    table: &Table,
    sample: &RowSample,
    summary: Option<&Summary>,
    names: &[String],
    default_target: u32,
) -> SqlResult<Vec<ColumnRecord>> {
    let mut records = Vec::new();
    for (at, column) in table.visible().filter(|(_, column)| names.is_empty() || names.contains(&column.name)) {
        let target = column_target(table, column).unwrap_or(default_target);
        let column_summary = summary.and_then(|summary| summary.columns.get(&column.id));
        if target == 0 || column.is_virtual || (summary.is_some() && column_summary.is_none()) {
            continue;
        }

        let column_type = column.column_type;
        // A long value is never listed. Like a NULL, it takes up its share of the rows.
        let value_of = |row: &Vec<Datum>| match &row[at] {
            Datum::Toasted(_) => Ok(Value::Null),
            datum => values::value(datum, column_type),
        };
        let sampled = sample.rows.iter().map(value_of).collect::<SqlResult<Vec<_>>>();
        // A descriptor has the collator only of a column whose keys need it.
        let collator = if is_text_array(column_type.pg_type.oid()) {
            Expression::computed(&quoted(&column.name), table).ok().and_then(|expression| expression.collator())
        } else {
            column.collator
        };
        let order = (column_type.pg_type.oid(), collator);

        let record =
            sampled.and_then(|sampled| ColumnRecord::new(&sampled, order, sample.total as f64, column_summary, target));
        if let Some(mut record) = unless_invalid(record)? {
            if column_summary.is_none() {
                let null_count = sample.rows.iter().filter(|row| row[at].is_null()).count();
                record.distribution.null_share = null_count as f64 / sample.rows.len() as f64;
            }
            let record = ColumnRecord { number: column.id, inherited: summary.is_none(), ..record };
            records.push(record.with_type_versions(table));
        }
    }
    Ok(records)
}

/// What an analysis computes for one index.
pub(super) struct IndexAnalysis {
    oid: u32,
    predicate: Option<Expression>,
    /// The keys that are expressions, each with its `attnum` and its statistics target.
    keys: Vec<(Expression, u32, u32)>,
}

impl IndexAnalysis {
    /// Returns the predicate and the keys that the analysis evaluates.
    pub fn expressions(&self) -> impl Iterator<Item = &Expression> {
        self.predicate.iter().chain(self.keys.iter().map(|(key, _, _)| key))
    }

    /// Compiles the valid indexes of `table` that have expressions or a predicate. Without a `default_target`, only the
    /// predicates are evaluated, as by an ANALYZE with a list of columns.
    pub fn of_table(table: &Table, default_target: Option<u32>) -> Vec<Self> {
        indexes::of(table).filter_map(|index| Self::new(table, &index, default_target)).collect()
    }

    fn new(table: &Table, index: &Index<'_>, default_target: Option<u32>) -> Option<Self> {
        let expression_index = index.on_expressions.filter(|expression_index| expression_index.public)?;
        let mut keys = Vec::new();
        for (at, (key, column)) in expression_index.keys.iter().zip(&index.columns).enumerate() {
            if let Some(default) = default_target
                && column.number == 0
                && analyzer::ddl::collated_column(&key.expr).is_none()
            {
                let target = u32::try_from(table.index_statistics_target(index.oid, at)).unwrap_or(default);
                keys.push((Expression::computed(&key.expr, table).ok()?, at as u32 + 1, target));
            }
        }

        if keys.iter().all(|(_, _, target)| *target == 0) {
            keys.clear();
        }
        let predicate =
            expression_index.predicate.as_ref().map(|text| Expression::computed(text, table)).transpose().ok()?;
        (predicate.is_some() || !keys.is_empty()).then_some(IndexAnalysis { oid: index.oid, predicate, keys })
    }

    /// Describes the index's expressions over the sampled rows that it contains. Fails if an expression does.
    pub fn run(&self, table: &Table, sample: &RowSample, evaluator: &dyn Evaluator) -> SqlResult<Vec<ColumnRecord>> {
        let mut computed = vec![Vec::new(); self.keys.len()];
        let mut contained = 0.0_f64;
        for row in &sample.rows {
            if let Some(predicate) = &self.predicate
                && predicate.eval(row, evaluator)? != Datum::Bool(true)
            {
                continue;
            }

            contained += 1.0;
            for ((key, _, _), key_values) in self.keys.iter().zip(&mut computed) {
                key_values.push(values::value(&key.eval(row, evaluator)?, key.gives())?);
            }
        }

        let rows = (contained * sample.total as f64 / sample.rows.len() as f64).ceil();
        let mut records = Vec::new();
        for ((key, number, target), computed) in self.keys.iter().zip(&computed) {
            let order = (key.gives().pg_type.oid(), key.collator());
            if *target > 0
                && !computed.is_empty()
                && let Some(record) = unless_invalid(ColumnRecord::new(computed, order, rows, None, *target))?
            {
                records.push(ColumnRecord { index: self.oid, number: *number, ..record }.with_type_versions(table));
            }
        }
        Ok(records)
    }
}

/// Decodes a table's stored records, and returns those that are not void.
fn valid_records(stored: &[u8], table: &Table) -> SqlResult<Vec<ColumnRecord>> {
    let TableRecord { mut columns } = record::record_of(stored)?;
    columns.retain(|column| column.type_versions_in(table).as_ref() == Some(&column.type_versions));
    Ok(columns)
}

/// Returns the records of a table; none if it has never been analysed.
pub async fn read(client: &Client, table: &Table) -> SqlResult<Vec<ColumnRecord>> {
    let key = statistics_key(COLUMN_STATISTICS, table.storage_id);
    let txn = client.begin().await?;
    let stored = txn.get_many(&[key]).await?;
    let [Some(records)] = &stored[..] else { return Ok(Vec::new()) };
    valid_records(records, table)
}

/// Writes `columns` in `txn`. The table's other records stay.
pub(super) async fn write_records(txn: &Txn, table: &Table, mut columns: Vec<ColumnRecord>) -> SqlResult<()> {
    let key = statistics_key(COLUMN_STATISTICS, table.storage_id);
    let stored = txn.get_many(std::slice::from_ref(&key)).await?;
    if let [Some(stored)] = &stored[..] {
        columns.extend(valid_records(stored, table)?);
    }
    // The sort is stable, so a new record precedes the one that it replaces.
    columns.sort_by_key(ColumnRecord::key);
    columns.dedup_by_key(|column| column.key());
    let mut bytes = 0;
    for column in &mut columns {
        bytes += column.encoded_len();
        if bytes > MAX_STORED_BYTES {
            column.distribution = column.distribution.without_lists();
        }
    }
    txn.put(key, record::versioned(&TableRecord { columns }))?;
    Ok(())
}

/// Commits statistics. A write conflict is harmless: it means that another analysis has just stored its result.
pub(super) async fn commit(txn: &Txn) -> SqlResult<()> {
    match store::commit(txn).await {
        Err(error) if !error.is_retryable() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Copies the records of the table `old` to the storage id `new`, and converts their values. Each of `conversions`
/// comes with the oid of the type whose values it takes.
pub async fn convert(client: &Client, old: &Table, new: u64, conversions: &[(u32, Conversion)]) -> SqlResult<()> {
    if conversions.is_empty() {
        return Ok(());
    }

    let txn = client.begin().await?;
    let stored = txn.get_many(&[statistics_key(COLUMN_STATISTICS, old.storage_id)]).await?;
    let [Some(stored)] = &stored[..] else { return Ok(()) };

    let mut columns = valid_records(stored, old)?;
    columns.retain_mut(|column| match conversions.iter().find(|(type_oid, _)| *type_oid == column.type_oid) {
        Some((_, conversion)) => column.convert(conversion).is_ok(),
        None => true,
    });
    txn.put(statistics_key(COLUMN_STATISTICS, new), record::versioned(&TableRecord { columns }))?;
    commit(&txn).await
}

/// Copies the records of tables that get new storage ids, unless [`convert`] has done so. Each of `moves` has the old
/// id and the new one.
pub async fn copy(client: &Client, moves: &[(u64, u64)]) -> SqlResult<()> {
    if moves.is_empty() {
        return Ok(());
    }

    let (old_ids, new_ids): (Vec<u64>, Vec<u64>) = moves.iter().copied().unzip();
    let keys = Vec::from_iter(old_ids.iter().chain(&new_ids).map(|id| statistics_key(COLUMN_STATISTICS, *id)));
    let stored = client.begin().await?.get_many(&keys).await?;

    for new in moves.len()..keys.len() {
        if let (Some(records), None) = (&stored[new - moves.len()], &stored[new]) {
            let txn = client.begin().await?;
            txn.put(keys[new].clone(), records.clone())?;
            commit(&txn).await?;
        }
    }
    Ok(())
}
