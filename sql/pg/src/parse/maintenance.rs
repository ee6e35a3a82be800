//! The parsed forms of VACUUM, ANALYZE, CLUSTER, REINDEX and CHECKPOINT.

use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{Node, ReindexObjectType, VacuumStmt};

use crate::parse::parsed::{ParsedStatement, not_yet, table_name as name};

/// A relation's schema, if given, and its name.
pub type RelationName = (Option<String>, String);

/// A table named by a maintenance statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaintenanceTarget {
    /// The table's name.
    pub table: RelationName,
    /// The listed columns; empty if there is no column list.
    pub columns: Vec<String>,
    /// True if ONLY was given, which excludes partitions and inheritance children.
    pub only: bool,
}

/// The target of REINDEX.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReindexScope {
    /// An index.
    Index(RelationName),
    /// The indexes of a table.
    Table(RelationName),
    /// The indexes of all tables in a schema.
    Schema(String),
    /// The indexes of all tables in a database.
    Database(Option<String>),
    /// The indexes of the system tables of a database.
    System(Option<String>),
}

/// A parsed REINDEX statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reindex {
    /// The indexes to rebuild.
    pub scope: ReindexScope,
    /// CONCURRENTLY: writes are not blocked during the rebuild.
    pub concurrently: bool,
}

/// The value of a Boolean option. An option without a value is on.
fn is_on(value: Option<&Node>) -> bool {
    match value {
        Some(Node::String(word)) => !["false", "off"].iter().any(|off| word.eq_ignore_ascii_case(off)),
        value => !matches!(value, Some(Node::Integer(0))),
    }
}

impl Reindex {
    /// Converts a parsed REINDEX. Fails with 42601 for an unknown option, and with 0A000 for TABLESPACE.
    pub fn of(parsed: &ParsedStatement) -> Result<Self> {
        let Node::ReindexStmt(reindex) = &parsed.node else {
            return Err(Error::internal("not a REINDEX statement"));
        };

        let mut concurrently = false;
        for option in reindex.params.iter().flatten() {
            let Node::DefElem(option) = option else { continue };
            match option.defname.as_deref().unwrap_or_default() {
                "concurrently" => concurrently = is_on(option.arg.as_ref()),
                "verbose" => {}
                "tablespace" => return Err(not_yet("REINDEX with TABLESPACE")),
                other => {
                    pg_bail!(SYNTAX_ERROR, "unrecognized REINDEX option \"{other}\"");
                }
            }
        }

        let relation = reindex.relation.as_deref().map(name).unwrap_or_default();
        let other = reindex.name.as_deref().map(str::to_owned);
        let scope = match reindex.kind {
            ReindexObjectType::REINDEX_OBJECT_INDEX => ReindexScope::Index(relation),
            ReindexObjectType::REINDEX_OBJECT_TABLE => ReindexScope::Table(relation),
            ReindexObjectType::REINDEX_OBJECT_SCHEMA => ReindexScope::Schema(other.unwrap_or_default()),
            ReindexObjectType::REINDEX_OBJECT_SYSTEM => ReindexScope::System(other),
            _ => ReindexScope::Database(other),
        };
        Ok(Reindex { scope, concurrently })
    }
}

/// A parsed VACUUM, ANALYZE, CLUSTER or CHECKPOINT statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Maintenance {
    /// The command tag.
    pub tag: &'static str,
    /// If the statement cannot run inside a transaction block: the command name for that error, such as `CLUSTER`.
    pub alone: Option<&'static str>,
    /// The named tables; empty for the whole database.
    pub kept: Vec<MaintenanceTarget>,
    /// True for ANALYZE, and for VACUUM with the option ANALYZE.
    pub analyzes: bool,
    /// True if the option FULL was given.
    pub full: bool,
    /// True if the option SKIP_LOCKED was given.
    pub skip_locked: bool,
    /// The index of CLUSTER … USING.
    pub index: Option<String>,
}

/// Returns the tables, with their column lists, that a VACUUM or ANALYZE statement names.
fn tables(relations: &[Option<Node>]) -> Vec<MaintenanceTarget> {
    let column = |node: &Option<Node>| match node {
        Some(Node::String(column)) => Some(column.to_string()),
        _ => None,
    };
    let table = |node: &Option<Node>| match node {
        Some(Node::VacuumRelation(vacuum_relation)) => {
            let relation = vacuum_relation.relation.as_deref()?;
            Some(MaintenanceTarget {
                table: name(relation),
                columns: vacuum_relation.va_cols.iter().filter_map(column).collect(),
                only: !relation.inh,
            })
        }
        _ => None,
    };
    relations.iter().filter_map(table).collect()
}

/// The options of VACUUM, besides the three that ANALYZE has too.
const VACUUM_OPTIONS: [&str; 11] = [
    "analyze",
    "disable_page_skipping",
    "freeze",
    "full",
    "index_cleanup",
    "only_database_stats",
    "parallel",
    "process_main",
    "process_toast",
    "skip_database_stats",
    "truncate",
];
/// The greatest value of the option PARALLEL.
const MAX_WORKERS: i32 = 1024;
/// The least value of the option BUFFER_USAGE_LIMIT besides 0, in kilobytes.
const MIN_BUFFER_KB: i32 = 128;
/// The greatest value of the option BUFFER_USAGE_LIMIT, in kilobytes.
const MAX_BUFFER_KB: i32 = 16 << 20;

/// Fails with 42601 for an unknown option of VACUUM or ANALYZE, with 22023 for a number of kilobytes that is out of
/// range, and with 0A000 for options that exclude each other.
fn check_options(statement: &VacuumStmt, analyzes: bool, full: bool) -> Result<()> {
    let refuse = |message: &str| Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    for option in statement.options.iter().flatten() {
        let Node::DefElem(option) = option else { continue };
        let place = usize::try_from(option.location).ok();
        let syntax = |message: String| Err(Error::new(SqlState::SYNTAX_ERROR, message).with_position(place));
        match (option.defname.as_deref().unwrap_or_default(), option.arg.as_ref()) {
            ("buffer_usage_limit", Some(Node::Integer(size)))
                if *size != 0 && !(MIN_BUFFER_KB..=MAX_BUFFER_KB).contains(size) =>
            {
                let message =
                    format!("BUFFER_USAGE_LIMIT option must be 0 or between {MIN_BUFFER_KB} kB and {MAX_BUFFER_KB} kB");
                return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
            ("buffer_usage_limit", _) if full && !analyzes => {
                return refuse("BUFFER_USAGE_LIMIT cannot be specified for VACUUM FULL");
            }
            ("verbose" | "skip_locked" | "buffer_usage_limit", _) => {}
            (name, _) if !statement.is_vacuumcmd => return syntax(format!("unrecognized ANALYZE option \"{name}\"")),
            (name, _) if !VACUUM_OPTIONS.contains(&name) => {
                return syntax(format!("unrecognized VACUUM option \"{name}\""));
            }
            ("parallel", None) => {
                return syntax(format!("parallel option requires a value between 0 and {MAX_WORKERS}"));
            }
            ("parallel", Some(Node::Integer(workers))) if !(0..=MAX_WORKERS).contains(workers) => {
                return syntax(format!("parallel workers for vacuum must be between 0 and {MAX_WORKERS}"));
            }
            ("parallel", value) if full && is_on(value) => {
                return refuse("VACUUM FULL cannot be performed in parallel");
            }
            ("only_database_stats", value) if is_on(value) && !statement.rels.is_empty() => {
                return refuse("ONLY_DATABASE_STATS cannot be specified with a list of tables");
            }
            ("only_database_stats", value) if is_on(value) && (analyzes || full) => {
                return refuse("ONLY_DATABASE_STATS cannot be specified with other VACUUM options");
            }
            ("process_toast", value) if full && !is_on(value) => {
                return refuse("PROCESS_TOAST required with VACUUM FULL");
            }
            _ => {}
        }
    }

    if !analyzes && tables(&statement.rels).iter().any(|table| !table.columns.is_empty()) {
        return refuse("ANALYZE option must be specified when a column list is provided");
    }
    Ok(())
}

impl Maintenance {
    /// Converts a parsed maintenance statement. Fails with 42601 or 0A000 for invalid options.
    pub fn of(statement: &ParsedStatement) -> Result<Self> {
        let vacuum = if let Node::VacuumStmt(vacuum) = &statement.node { Some(vacuum) } else { None };
        let has_option = |name: &str| {
            vacuum.iter().flat_map(|vacuum| vacuum.options.iter().flatten()).any(|option| match option {
                Node::DefElem(option) => option.defname.as_deref() == Some(name) && is_on(option.arg.as_ref()),
                _ => false,
            })
        };
        let analyzes = has_option("analyze") || vacuum.is_some_and(|vacuum| !vacuum.is_vacuumcmd);
        let full = has_option("full");
        let skip_locked = has_option("skip_locked");
        if let Some(vacuum) = vacuum {
            check_options(vacuum, analyzes, full)?;
        }

        let index = if let Node::RepackStmt(cluster) = &statement.node { cluster.indexname.as_deref() } else { None };
        let maintenance = |tag, alone, targets| {
            Ok(Maintenance { tag, alone, kept: targets, analyzes, full, skip_locked, index: index.map(str::to_owned) })
        };
        match &statement.node {
            Node::VacuumStmt(vacuum) if vacuum.is_vacuumcmd => {
                maintenance("VACUUM", Some("VACUUM"), tables(&vacuum.rels))
            }
            Node::VacuumStmt(analyze) => maintenance("ANALYZE", None, tables(&analyze.rels)),
            Node::CheckPointStmt(_) => maintenance("CHECKPOINT", None, Vec::new()),
            Node::RepackStmt(cluster) => {
                let relation = cluster.relation.as_deref().and_then(|range_var| range_var.relation.as_deref());
                let targets: Vec<MaintenanceTarget> = relation
                    .map(|relation| MaintenanceTarget { table: name(relation), columns: Vec::new(), only: false })
                    .into_iter()
                    .collect();
                maintenance("CLUSTER", targets.is_empty().then_some("CLUSTER"), targets)
            }
            _ => Err(pg_error!(FEATURE_NOT_SUPPORTED, "such a statement is not supported yet")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_maintenance(text: &str) -> Result<Maintenance> {
        Maintenance::of(&crate::parse(text)?[0])
    }

    fn read_reindex(text: &str) -> Result<Reindex> {
        Reindex::of(&crate::parse(text)?[0])
    }

    #[test]
    fn what_is_named() {
        let targets_of = |text: &str| read_maintenance(text).unwrap().kept;
        let table = |schema: Option<&str>, name: &str, columns: &[&str]| {
            let columns = columns.iter().map(|column| (*column).to_owned()).collect();
            MaintenanceTarget { table: (schema.map(str::to_owned), name.to_owned()), columns, only: false }
        };

        assert_eq!(targets_of("vacuum (analyze) s.T, u (a)"), [table(Some("s"), "t", &[]), table(None, "u", &["a"])]);
        let reindex = Reindex { scope: ReindexScope::Index((None, "i".into())), concurrently: true };
        assert_eq!(read_reindex("reindex index concurrently i").unwrap(), reindex);
        assert_eq!(targets_of("cluster t using i"), [table(None, "t", &[])]);
        assert_eq!(read_reindex("reindex t").unwrap_err().state().as_str(), "42601");
        assert_eq!(read_maintenance("cluster").unwrap().alone, Some("CLUSTER"));
    }
}
