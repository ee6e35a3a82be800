//! Computes the split keys of a SPLIT clause for a table or an index. Pure logic, without I/O.

use bytes::Bytes;
use catalog::{
    ColumnDescriptor, TableDescriptor,
    descriptor::IndexEntryKind,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    types::{Datum, PgType},
};
use proto::{KeyRange, keyspace};
use scalar::{Compiler, Env, StatementInputs};
use sqlparser::ast::Expr;
use syntax::split_points::SplitPoints;
use table::codec::{IndexCodec, KeyForm, TableCodec};

/// Maximum number of regions that one SPLIT clause may ask for. Regions are costly, because each is a Raft group.
pub const REGIONS_AT_MOST: usize = 500;

/// The split keys of a SPLIT clause, with an optional notice.
pub struct Keys {
    /// The split keys, unordered.
    pub keys: Vec<Bytes>,
    /// A remark about the chosen split points, which is sent to the client as a NOTICE.
    pub remark: Option<&'static str>,
}

/// The index to split, which may be the primary key.
struct SplitIndex {
    /// The index's key columns. For an expression index, each column's name is the text of its expression.
    columns: Vec<ColumnDescriptor>,
    encoding: KeyEncoding,
    /// The index's key range. SPLIT INTO also splits at both of its ends, so that the regions hold only this index.
    range: KeyRange,
    /// The first key of each hash shard; empty without shards.
    shard_starts: Vec<Bytes>,
}

fn shard_starts(form: &KeyForm) -> Vec<Bytes> {
    let shards = form.shards().spread(&form.range());
    shards.into_iter().filter(|_| form.shards().is_sharded()).map(|shard| shard.start).collect()
}

enum KeyEncoding {
    Rows(TableCodec),
    Entries(IndexCodec),
}

impl SplitIndex {
    /// Looks up the table's secondary index `name`. If there is none, returns the primary key.
    fn resolve(table: &TableDescriptor, name: Option<&str>) -> SqlResult<SplitIndex> {
        let secondary = |columns, codec: IndexCodec| {
            let range = codec.form().range();
            let shard_starts = shard_starts(codec.form());
            codec.check().map(|()| SplitIndex { columns, range, shard_starts, encoding: KeyEncoding::Entries(codec) })
        };

        if let Some(index) = table.indexes.iter().find(|index| Some(&*index.name) == name) {
            let columns = index.columns.iter().map(|column| table.columns[column.at].clone());
            return secondary(columns.collect(), IndexCodec::new(table, index));
        }

        if let Some(index) = table.expression_indexes.iter().find(|index| Some(&*index.name) == name) {
            if index.entries != IndexEntryKind::Values {
                return Err(SqlError::unsupported(format!("SPLIT of a {} index", index.method())).with_hint(
                    "Its entries are not ordered by the values of its keys. PD splits it by size and load.",
                ));
            }
            let codec = IndexCodec::of_expressions(table, index);
            let keys = index.keys.iter().enumerate();
            let columns = keys
                .map(|(at, key)| ColumnDescriptor::new(0, &key.expr, codec.key_type(at).unwrap_or(key.column_type)));
            return secondary(columns.collect(), codec);
        }

        if table.primary_key.is_none() {
            return Err(sql_error!(INVALID_PARAMETER_VALUE, "table \"{}\" has no primary key to split by", table.name)
                .with_hint("Its hidden row ids grow: there is nothing to spread before there are rows."));
        }
        Ok(SplitIndex {
            columns: table.key.iter().map(|at| table.columns[*at].clone()).collect(),
            encoding: KeyEncoding::Rows(TableCodec::new(table)),
            range: keyspace::table_range(keyspace::SQL_KEYSPACE, table.storage_id),
            shard_starts: shard_starts(&KeyForm::primary(table)),
        })
    }

    /// Returns the key prefix for these values of the leading columns.
    fn key_prefix(&self, values: Vec<Datum>) -> SqlResult<Bytes> {
        match &self.encoding {
            KeyEncoding::Rows(codec) => codec.key_of(&values),
            KeyEncoding::Entries(codec) => codec.prefix_of(values),
        }
    }
}

/// Returns the split keys of a clause for the table's `index`, or for its primary key. Fails with 22023 for an
/// impossible split, 22004 for NULL, 42804 or similar for a value of another type, and 0A000 for an unordered index.
pub fn keys(table: &TableDescriptor, index: Option<&str>, borders: &SplitPoints, env: &Env<'_>) -> SqlResult<Keys> {
    let index = SplitIndex::resolve(table, index)?;
    match borders {
        SplitPoints::Values(rows) => keys_at_values(&index, rows, env),
        SplitPoints::Into { regions, between } => evenly_spaced_keys(&index, *regions, between.as_deref(), env),
    }
}

fn eval_split_value(expr: &Expr, column: &ColumnDescriptor, env: &Env<'_>) -> SqlResult<Datum> {
    let compiled = Compiler::new(StatementInputs::default()).assigned(expr, column.column_type, &column.name);
    let scalar = compiled.map_err(|refusal| refusal.into_error(format_args!("the border {expr}")))?;
    match scalar.eval(env)? {
        Datum::Null => {
            Err(sql_error!(NULL_VALUE_NOT_ALLOWED, "a border of column \"{}\" must not be null", column.name))
        }
        datum => Ok(datum),
    }
}

fn keys_at_values(index: &SplitIndex, rows: &[Vec<Expr>], env: &Env<'_>) -> SqlResult<Keys> {
    if rows.len() >= REGIONS_AT_MOST {
        sql_bail!(INVALID_PARAMETER_VALUE, "{} borders, at most {} at a time", rows.len(), REGIONS_AT_MOST - 1);
    }

    let columns = &index.columns;
    let key = |row: &Vec<Expr>| {
        if row.len() > columns.len() {
            let values = row.len();
            let columns = columns.len();
            return Err(SqlError::syntax(format!("a border of {values} values for a key of {columns} columns")));
        }
        let values = row.iter().zip(columns).map(|(expr, column)| eval_split_value(expr, column, env));
        index.key_prefix(values.collect::<SqlResult<_>>()?)
    };
    Ok(Keys { keys: rows.iter().map(key).collect::<SqlResult<_>>()?, remark: None })
}

fn evenly_spaced_keys(
    index: &SplitIndex,
    regions: u64,
    between: Option<&(Expr, Expr)>,
    env: &Env<'_>,
) -> SqlResult<Keys> {
    let count = usize::try_from(regions).unwrap_or(usize::MAX);
    if !(1..=REGIONS_AT_MOST).contains(&count) {
        sql_bail!(INVALID_PARAMETER_VALUE, "{regions} regions: 1 to {REGIONS_AT_MOST} can be made at a time");
    }

    if let shards @ 1.. = index.shard_starts.len() {
        if between.is_some() || count > shards {
            let message =
                format!("an index with {shards} hash shards is split into 1 to {shards} regions, without BETWEEN");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let inner = (1..count).map(|n| index.shard_starts[n * shards / count].clone());
        return Ok(Keys {
            keys: inner.chain([index.range.start.clone(), index.range.end.clone()]).collect(),
            remark: None,
        });
    }

    let first = &index.columns[0];
    let spread = SplittableType::from_column(first)?;
    let (low, high) = match between {
        Some((low, high)) => {
            let number = |expr| eval_split_value(expr, first, env).map(|datum| spread.to_ordinal(&datum));
            (number(low)?, number(high)?)
        }
        None => spread.range(),
    };

    // The range includes both ends.
    let values = high.checked_sub(low).map_or(0, |last| last.saturating_add(1));
    let regions = u128::from(regions);
    if values < regions {
        sql_bail!(INVALID_PARAMETER_VALUE, "there are no {regions} values of \"{}\" between the two", first.name);
    }

    let step = |n: u128| low + values / regions * n + values % regions * n / regions;
    let inner = (1..regions).map(|n| index.key_prefix(vec![spread.datum_from_ordinal(step(n))]));
    let mut keys = inner.collect::<SqlResult<Vec<_>>>()?;
    keys.extend([index.range.start.clone(), index.range.end.clone()]);

    let remark = (between.is_none() && spread != SplittableType::Uuid).then_some(
        "the regions share all values of the key's type: SPLIT INTO n BETWEEN low AND high spreads those that are used",
    );
    Ok(Keys { keys, remark })
}

/// The key types that SPLIT INTO can divide evenly. Their values map to unsigned numbers, the smallest to 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SplittableType {
    Int2,
    Int4,
    Int8,
    Uuid,
}

impl SplittableType {
    fn from_column(column: &ColumnDescriptor) -> SqlResult<SplittableType> {
        Ok(match column.column_type.pg_type {
            PgType::Int2 => SplittableType::Int2,
            PgType::Int4 => SplittableType::Int4,
            PgType::Int8 => SplittableType::Int8,
            PgType::Uuid => SplittableType::Uuid,
            _ => {
                let message = format!("SPLIT INTO by column \"{}\", which is neither integer nor uuid,", column.name);
                return Err(SqlError::unsupported(message).with_hint("SPLIT AT VALUES names the borders."));
            }
        })
    }

    /// Returns the smallest and largest value of the type, mapped to unsigned numbers: 0 and 65535 for `int2`.
    fn range(self) -> (u128, u128) {
        match self {
            SplittableType::Int2 => (0, u16::MAX.into()),
            SplittableType::Int4 => (0, u32::MAX.into()),
            SplittableType::Int8 => (0, u64::MAX.into()),
            SplittableType::Uuid => (0, u128::MAX),
        }
    }

    fn to_ordinal(self, datum: &Datum) -> u128 {
        let shifted = |value: i64, least: i64| (i128::from(value) - i128::from(least)) as u128;
        match datum {
            Datum::Int2(v) => shifted((*v).into(), i16::MIN.into()),
            Datum::Int4(v) => shifted((*v).into(), i32::MIN.into()),
            Datum::Int8(v) => shifted(*v, i64::MIN),
            Datum::Uuid(v) => u128::from_be_bytes(*v),
            other => unreachable!("{self:?} and {other:?}: the value was cast to the column's type"),
        }
    }

    fn datum_from_ordinal(self, number: u128) -> Datum {
        let back = |least: i64| (number as i128 + i128::from(least)) as i64;
        match self {
            SplittableType::Int2 => Datum::Int2(back(i16::MIN.into()) as i16),
            SplittableType::Int4 => Datum::Int4(back(i32::MIN.into()) as i32),
            SplittableType::Int8 => Datum::Int8(back(i64::MIN)),
            SplittableType::Uuid => Datum::Uuid(number.to_be_bytes()),
        }
    }
}
