//! The values in the system tables about the planner's statistics, and the function `pg_mcv_list_items`.

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_types::{Array, Record, Recv, Value, oid};

/// The `pg_proc.oid` of `pg_mcv_list_items`.
pub(crate) const MCV_LIST_ITEMS: u32 = 3427;

/// The name under which [`crate::Host::rows`] is asked to check the schema, the relation and the column, which may be
/// NULL, whose statistics a call would restore.
pub const CHECK_TARGET: &str = "check statistics target";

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
fn decline_restored(host: &dyn crate::Host) -> Value {
    let warning = pg_error!(FEATURE_NOT_SUPPORTED, "statistics are not restored in FlareDB");
    host.notice(warning.with_hint("Run ANALYZE."));
    Value::Bool(false)
}

/// The arguments of a call that restores statistics, other than NULLs: the name, the value and the type of each.
struct NamedArguments<'a>(Vec<(&'a str, &'a Value, u32)>);

fn invalid_argument_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message.into())
}

impl<'a> NamedArguments<'a> {
    /// Reads alternating names and values. Fails with 22023 for a name without a value, or one that is no text.
    fn read(call: &Call<'_>, arguments: &'a [Value]) -> Result<Self> {
        let mut named = Vec::new();
        for (pair_number, pair) in arguments.chunks(2).enumerate() {
            let [name, value] = pair else {
                return Err(invalid_argument_error("variadic arguments must be name/value pairs")
                    .with_hint("Provide an even number of variadic arguments that can be divided into pairs."));
            };
            let Some(name) = name.as_str() else {
                let problem = if name.is_null() { "is null" } else { "is not of type text" };
                return Err(invalid_argument_error(format!(
                    "name at variadic position {} {problem}",
                    2 * pair_number + 1
                )));
            };
            if !value.is_null() {
                named.push((name, value, call.args.get(2 * pair_number + 1).copied().unwrap_or(oid::UNKNOWN)));
            }
        }
        Ok(NamedArguments(named))
    }

    fn get(&self, name: &str) -> Option<(&'a Value, u32)> {
        let found = self.0.iter().find(|argument| argument.0.eq_ignore_ascii_case(name));
        found.map(|argument| (argument.1, argument.2))
    }

    /// Returns a text argument. One of another type counts as missing, with a warning.
    fn text(&self, name: &str, host: &dyn crate::Host) -> Option<Value> {
        let (value, type_oid) = self.get(name)?;
        if value.as_str().is_none() {
            let actual = rupg_types::format_type(type_oid);
            host.notice(invalid_argument_error(format!("argument \"{name}\" has type {actual}, expected type text")));
            return None;
        }
        Some(value.clone())
    }

    /// Fails unless the arguments name a relation that can have statistics, and `column` is NULL or one of its columns.
    fn check_target(&self, column: Value, host: &dyn crate::Host) -> Result<()> {
        let required = |name: &str| self.text(name, host).ok_or_else(|| null_argument_error(name));
        host.rows(CHECK_TARGET, &[required("schemaname")?, required("relname")?, column]).map(drop)
    }
}

fn null_argument_error(name: &str) -> Error {
    invalid_argument_error(format!("argument \"{name}\" must not be null"))
}

/// Implements `pg_restore_relation_stats`, which checks its target and restores nothing.
pub(crate) fn restore_relation_stats(call: &Call<'_>, arguments: &[Value], host: &dyn crate::Host) -> Result<Value> {
    NamedArguments::read(call, arguments)?.check_target(Value::Null, host)?;
    Ok(decline_restored(host))
}

/// Implements `pg_restore_attribute_stats`, which checks its target and restores nothing.
pub(crate) fn restore_attribute_stats(call: &Call<'_>, arguments: &[Value], host: &dyn crate::Host) -> Result<Value> {
    let arguments = NamedArguments::read(call, arguments)?;
    let column = arguments.text("attname", host);
    let ways = (column.is_some(), arguments.get("attnum").is_some());
    arguments.check_target(column.unwrap_or(Value::Null), host)?;
    match ways {
        (true, true) => Err(invalid_argument_error("cannot specify both \"attname\" and \"attnum\"")),
        (false, false) => Err(invalid_argument_error("must specify either \"attname\" or \"attnum\"")),
        _ if arguments.get("inherited").is_none() => Err(null_argument_error("inherited")),
        _ => Ok(decline_restored(host)),
    }
}

/// Implements `pg_mcv_list_items`.
pub(crate) fn mcv_list_items(arguments: &[Value]) -> Result<Vec<Value>> {
    let [Value::Bytea(bytes)] = arguments else { return Ok(Vec::new()) };

    let mut bytes = Recv::new(bytes);
    let mut rows = Vec::new();
    let types = vec![oid::INT4, oid::TEXT_ARRAY, oid::BOOL_ARRAY, oid::FLOAT8, oid::FLOAT8];
    let array = |values: Vec<Option<Value>>| Value::Array(Box::new(Array::one(values)));
    while bytes.remaining() > 0 {
        let frequency = read_float8(&mut bytes)?;
        let base_frequency = read_float8(&mut bytes)?;
        let mut values = Vec::new();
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
    super::operators::default_operators(type_oid).unwrap_or_default()
}
