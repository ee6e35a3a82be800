//! The names and the valid values of PostgreSQL 18's storage parameters (manual, CREATE TABLE and CREATE INDEX), and
//! of those of row-level TTL. Pure logic, without I/O.

use analyzer::ddl::Parameter;
use catalog::{
    configuration::units,
    descriptor::ttl,
    error::{SqlResult, sql_bail, sql_error},
};

/// The values that a parameter accepts. Ranges include their bounds.
#[derive(Clone, Copy)]
pub enum Values {
    /// A boolean.
    Boolean,
    /// An integer in a range.
    Integer(i32, i32),
    /// A number in a range.
    Real(f64, f64),
    /// A boolean or `auto`.
    BooleanOrAuto,
    /// A duration from a second to 24 days, written like that of a setting.
    Duration,
    /// Any text.
    Text,
}

use Values::{Boolean, BooleanOrAuto, Duration, Integer, Real, Text};

/// The parameters of one kind of object.
pub type Definitions = &'static [(&'static str, Values)];

const FILL_FACTOR: (&str, Values) = ("fillfactor", Integer(10, 100));

/// The parameters of a table.
pub const TABLE: Definitions = &[
    FILL_FACTOR,
    ("autovacuum_analyze_scale_factor", Real(0.0, 100.0)),
    ("autovacuum_analyze_threshold", Integer(0, i32::MAX)),
    ("autovacuum_enabled", Boolean),
    ("autovacuum_freeze_max_age", Integer(100_000, 2_000_000_000)),
    ("autovacuum_freeze_min_age", Integer(0, 1_000_000_000)),
    ("autovacuum_freeze_table_age", Integer(0, 2_000_000_000)),
    ("autovacuum_multixact_freeze_max_age", Integer(10_000, 2_000_000_000)),
    ("autovacuum_multixact_freeze_min_age", Integer(0, 1_000_000_000)),
    ("autovacuum_multixact_freeze_table_age", Integer(0, 2_000_000_000)),
    ("autovacuum_vacuum_cost_delay", Real(0.0, 100.0)),
    ("autovacuum_vacuum_cost_limit", Integer(1, 10_000)),
    ("autovacuum_vacuum_insert_scale_factor", Real(0.0, 100.0)),
    ("autovacuum_vacuum_insert_threshold", Integer(-1, i32::MAX)),
    ("autovacuum_vacuum_max_threshold", Integer(-1, i32::MAX)),
    ("autovacuum_vacuum_scale_factor", Real(0.0, 100.0)),
    ("autovacuum_vacuum_threshold", Integer(0, i32::MAX)),
    ("log_autovacuum_min_duration", Integer(-1, i32::MAX)),
    ("parallel_workers", Integer(0, 1024)),
    ("toast_tuple_target", Integer(128, 8160)),
    ("user_catalog_table", Boolean),
    ("vacuum_index_cleanup", BooleanOrAuto),
    ("vacuum_max_eager_freeze_failure_rate", Real(0.0, 1.0)),
    ("vacuum_truncate", Boolean),
    (ttl::EXPIRATION_EXPRESSION, Text),
    (ttl::JOB_INTERVAL, Duration),
    (ttl::SELECT_BATCH_SIZE, Integer(1, 10_000)),
    (ttl::DELETE_BATCH_SIZE, Integer(1, 1000)),
    (ttl::DELETE_RATE_LIMIT, Integer(0, i32::MAX)),
    (ttl::PAUSE, Boolean),
];

/// Returns whether a parameter of [`TABLE`] is also one of its TOAST table, where it has the prefix `toast.`.
pub fn is_of_toast(name: &str) -> bool {
    name.contains("vacuum") && !name.starts_with("autovacuum_analyze")
}

/// The options of a column.
pub const COLUMN: Definitions = &[("n_distinct", Real(-1.0, f64::MAX)), ("n_distinct_inherited", Real(-1.0, f64::MAX))];

/// The parameters of a btree index.
pub const BTREE: Definitions =
    &[FILL_FACTOR, ("deduplicate_items", Boolean), ("vacuum_cleanup_index_scale_factor", Real(0.0, 1e10))];

/// Returns the parameters of a built-in index method; `None` for a method of an extension.
pub fn of_method(method: &str) -> Option<Definitions> {
    Some(match method {
        "btree" => BTREE,
        "hash" | "spgist" => &[FILL_FACTOR],
        "gist" => &[FILL_FACTOR, ("buffering", BooleanOrAuto)],
        "gin" => &[("fastupdate", Boolean), ("gin_pending_list_limit", Integer(64, i32::MAX))],
        "brin" => &[("pages_per_range", Integer(1, 131_072)), ("autosummarize", Boolean)],
        _ => return None,
    })
}

/// Fails with 22023 for a parameter that is unknown, is set twice, or gets an invalid value. RESET accepts any name.
pub fn check(parameters: &[Parameter], accepted: &[(&str, Values)]) -> SqlResult<()> {
    for (at, (name, value)) in parameters.iter().enumerate() {
        let Some(value) = value else { continue };
        if let Some((prefix, _)) = name.split_once('.') {
            sql_bail!(INVALID_PARAMETER_VALUE, "unrecognized parameter namespace \"{prefix}\"");
        }

        let entry = accepted.iter().find(|(candidate, _)| *candidate == name.as_str());
        let (_, values) =
            entry.ok_or_else(|| sql_error!(INVALID_PARAMETER_VALUE, "unrecognized parameter \"{name}\""))?;
        if parameters[..at].iter().any(|(earlier, _)| earlier == name) {
            sql_bail!(INVALID_PARAMETER_VALUE, "parameter \"{name}\" specified more than once");
        }
        values.check(name, value)?;
    }
    Ok(())
}

impl Values {
    fn check(self, name: &str, value: &str) -> SqlResult<()> {
        let malformed =
            |kind: &str| sql_error!(INVALID_PARAMETER_VALUE, "invalid value for {kind} option \"{name}\": {value}");
        let number = value.trim().parse::<f64>().ok().filter(|number| number.is_finite());
        let is_boolean = || {
            let word = value.to_ascii_lowercase();
            let is_prefix = ["true", "false", "yes", "no"].iter().any(|full| full.starts_with(&word));
            !word.is_empty() && (is_prefix || ["on", "of", "off", "1", "0"].contains(&word.as_str()))
        };

        let (number, least, most, places) = match self {
            Text => return Ok(()),
            Duration if units::duration(value).is_some_and(|ms| ms >= 1000) => return Ok(()),
            Duration => return Err(malformed("duration").with_detail("Valid values are between \"1s\" and \"24d\".")),
            Boolean | BooleanOrAuto if is_boolean() => return Ok(()),
            BooleanOrAuto if value.eq_ignore_ascii_case("auto") => return Ok(()),
            Boolean => return Err(malformed("boolean")),
            BooleanOrAuto => {
                return Err(malformed("enum").with_detail("Valid values are \"on\", \"off\", and \"auto\"."));
            }
            Integer(least, most) => {
                (number.ok_or_else(|| malformed("integer"))?.round(), f64::from(least), f64::from(most), 0)
            }
            Real(least, most) => (number.ok_or_else(|| malformed("floating point"))?, least, most, 6),
        };

        if (least..=most).contains(&number) {
            return Ok(());
        }
        Err(sql_error!(INVALID_PARAMETER_VALUE, "value {value} out of bounds for option \"{name}\"")
            .with_detail(format!("Valid values are between \"{least:.places$}\" and \"{most:.places$}\".")))
    }
}
