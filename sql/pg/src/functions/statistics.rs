//! The values in the system tables about the planner's statistics, and the function `pg_mcv_list_items`.

use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_types::{Array, Record, Recv, Value, oid};

/// The `pg_proc.oid` of `pg_mcv_list_items`.
pub(crate) const MCV_LIST_ITEMS: u32 = 3427;

/// One of the most common combinations of a statistics object.
#[derive(Clone, Debug, PartialEq)]
pub struct McvItem {
    /// The text of each value; `None` for NULL.
    pub values: Vec<Option<String>>,
    /// The share of the rows that have this combination.
    pub frequency: f64,
    /// The share that the combination would have if its columns were independent.
    pub base_frequency: f64,
}

/// Returns the value of type `pg_mcv_list` with these items.
pub fn mcv_list(items: &[McvItem]) -> Value {
    let mut bytes = Vec::new();
    for item in items {
        bytes.extend(item.frequency.to_be_bytes().into_iter().chain(item.base_frequency.to_be_bytes()));
        bytes.extend((item.values.len() as u32).to_be_bytes());
        for value in &item.values {
            bytes.extend(value.as_ref().map_or(-1, |text| text.len() as i32).to_be_bytes());
            bytes.extend(value.as_deref().unwrap_or_default().bytes());
        }
    }
    Value::Bytea(bytes)
}

/// Answers a call that would restore dumped statistics with false and a warning. The planner estimates from a sample of
/// the rows, which a dump does not have.
pub(crate) fn decline_restored(host: &dyn crate::Host) -> Value {
    let warning = Error::new(SqlState::FEATURE_NOT_SUPPORTED, "statistics are not restored in FlareDB");
    host.notice(warning.with_hint("Run ANALYZE."));
    Value::Bool(false)
}

/// Implements `pg_mcv_list_items`.
pub(crate) fn mcv_list_items(arguments: &[Value]) -> Result<Vec<Value>> {
    let [Value::Bytea(bytes)] = arguments else { return Ok(Vec::new()) };
    let (mut bytes, mut rows) = (Recv::new(bytes), Vec::new());
    let types = vec![oid::INT4, oid::TEXT_ARRAY, oid::BOOL_ARRAY, oid::FLOAT8, oid::FLOAT8];
    let array = |values: Vec<Option<Value>>| Value::Array(Box::new(Array::one(values)));
    while bytes.remaining() > 0 {
        let (frequency, base_frequency, mut values) = (read_float8(&mut bytes)?, read_float8(&mut bytes)?, Vec::new());
        for _ in 0..bytes.u32()? {
            values.push(match usize::try_from(bytes.i32()?) {
                Ok(length) => Some(Value::Text(String::from_utf8_lossy(bytes.bytes(length)?).into_owned())),
                Err(_) => None,
            });
        }
        let nulls = Vec::from_iter(values.iter().map(|value| Some(Value::Bool(value.is_none()))));
        let row = vec![Value::Int4(rows.len() as i32), array(values), array(nulls), frequency, base_frequency];
        rows.push(Value::Record(Box::new(Record::new(types.clone(), row))));
    }
    Ok(rows)
}

fn read_float8(bytes: &mut Recv<'_>) -> Result<Value> {
    let bits = <[u8; 8]>::try_from(bytes.bytes(8)?).map_err(|_| Error::internal("a pg_mcv_list is cut short"))?;
    Ok(Value::Float8(f64::from_be_bytes(bits)))
}

/// Returns the value of type `pg_ndistinct` or `pg_dependencies` that shows these keys with their numbers.
pub fn numbers_by_columns(entries: impl Iterator<Item = (String, String)>) -> Value {
    let entries = Vec::from_iter(entries.map(|(key, number)| format!("\"{key}\": {number}")));
    if entries.is_empty() { Value::Null } else { Value::Bytea(format!("{{{}}}", entries.join(", ")).into_bytes()) }
}

/// Returns a row value whose fields have these types and values.
pub fn row(types: Vec<u32>, values: Vec<Value>) -> Value {
    Value::Record(Box::new(Record::new(types, values)))
}

/// Returns the oids of the operators `=` and `<` of a type's default order. Each is 0 if there is none.
pub fn comparison_operators(type_oid: u32) -> (u32, u32) {
    let less = rupg_analyze::sort_operators(type_oid).0;
    let equal = builtin::operator_by_oid(less)
        .and_then(|less| builtin::operators_named("=").find(|row| (row.left, row.right) == (less.left, less.right)));
    (equal.map_or(0, |row| row.oid), less)
}
