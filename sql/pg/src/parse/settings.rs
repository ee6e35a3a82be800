//! SET and RESET: the statements, and the clauses in the definitions of roles, databases and functions.

use rupg_common::Result;
use rupg_sql::nodes::{A_Const, Node, TransactionStmtKind, TypeCast, VariableSetKind, VariableSetStmt};

use crate::parse::parsed::{ParsedStatement, not_yet, quoted};

/// The settings whose values are lists of names, which SET quotes where necessary.
pub const NAME_LISTS: [&str; 6] = [
    "local_preload_libraries",
    "search_path",
    "session_preload_libraries",
    "shared_preload_libraries",
    "temp_tablespaces",
    "unix_socket_directories",
];
/// The other settings for which SET takes several values.
const OTHER_LISTS: [&str; 8] = [
    "datestyle",
    "listen_addresses",
    "log_destination",
    "pgaudit.log",
    "plpgsql.extra_errors",
    "plpgsql.extra_warnings",
    "synchronous_standby_names",
    "wal_consistency_checking",
];

/// Returns PostgreSQL's spelling of a setting's name, which is given in lower case: `TimeZone` for `timezone`.
pub fn spelling(name: &str) -> &str {
    ["DateStyle", "IntervalStyle", "TimeZone"]
        .into_iter()
        .find(|candidate| candidate.eq_ignore_ascii_case(name))
        .unwrap_or(name)
}

/// Returns a setting's name in lower case, unless it is a custom setting, which keeps its spelling.
pub fn folded_name(name: &str) -> String {
    let lower = name.to_ascii_lowercase();
    let is_custom = lower.split_once('.').is_some_and(|(prefix, _)| !matches!(prefix, "flaredb" | "plpgsql"));
    if is_custom { name.to_owned() } else { lower }
}

/// Returns the file that a LOAD statement names; `None` for any other statement.
pub fn loaded_file(parsed: &ParsedStatement) -> Option<String> {
    if let Node::LoadStmt(load) = &parsed.node { load.filename.as_deref().map(str::to_owned) } else { None }
}

/// Returns the SET and RESET clauses of CREATE or ALTER for a function or a procedure.
fn routine_clauses(statement: &Node) -> Vec<&VariableSetStmt> {
    let options = match statement {
        Node::CreateFunctionStmt(create) => &create.options[..],
        Node::AlterFunctionStmt(alter) => &alter.actions[..],
        _ => return Vec::new(),
    };
    let values = options.iter().flatten().filter_map(|option| match option {
        Node::DefElem(option) => option.arg.as_ref(),
        _ => None,
    });
    values.filter_map(|value| if let Node::VariableSetStmt(set) = value { Some(&**set) } else { None }).collect()
}

/// A parsed SET or RESET: a setting's name and its new value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The setting's name as [`folded_name`] gives it, or `None` for RESET ALL.
    pub name: Option<String>,
    /// The setting's new value, or `None` to restore its default.
    pub value: Option<String>,
}

impl Assignment {
    /// Converts a parsed SET or RESET. Fails with 0A000 for FROM CURRENT, which [`resolve_current`] must replace first,
    /// and with 22023 for several values of a setting that is no list.
    pub fn from_node(set: &VariableSetStmt) -> Result<Self> {
        let name = set.name.as_deref().unwrap_or_default();
        let is_list = || NAME_LISTS.iter().chain(&OTHER_LISTS).any(|list| list.eq_ignore_ascii_case(name));
        if set.args.len() > 1 && !is_list() {
            pg_bail!(INVALID_PARAMETER_VALUE, "SET {name} takes only one argument");
        }

        if set.kind == VariableSetKind::VAR_SET_CURRENT {
            return Err(not_yet("SET … FROM CURRENT"));
        }

        let name = set.name.as_deref().map(folded_name);
        let is_name_list = name.as_deref().is_some_and(|name| NAME_LISTS.contains(&name));
        let word = |node: &Node| match (node, constant(node)) {
            (_, Some(Node::String(item))) if is_name_list => Ok(quoted(item)),
            (_, Some(Node::String(text) | Node::Float(text))) => Ok(text.to_string()),
            (_, Some(Node::Integer(number))) => Ok(number.to_string()),
            (Node::TypeCast(interval), _) => zone_interval(interval).ok_or_else(|| not_yet("this form of SET")),
            _ => Err(pg_error!(SYNTAX_ERROR, "syntax error at or near \"NULL\"")),
        };
        let words = set.args.iter().flatten().map(word).collect::<Result<Vec<String>>>()?;
        Ok(Assignment { value: (!words.is_empty()).then(|| words.join(", ")), name })
    }

    /// Returns the SET and RESET clauses of a statement that creates or alters a function or a procedure.
    pub fn of_routine(parsed: &ParsedStatement) -> Result<Vec<Self>> {
        routine_clauses(&parsed.node).into_iter().map(Assignment::from_node).collect()
    }
}

fn constant(node: &Node) -> Option<&Node> {
    if let Node::A_Const(constant) = node { constant.val.as_ref() } else { None }
}

/// Returns the value of SET TIME ZONE INTERVAL, such as `INTERVAL '2:00'` for `INTERVAL '2' HOUR`.
fn zone_interval(interval: &TypeCast) -> Option<String> {
    let Node::String(text) = constant(interval.arg.as_ref()?)? else { return None };
    // The grammar admits only HOUR and HOUR TO MINUTE, which give one modifier. A precision gives two.
    let is_hours = interval.typeName.as_ref()?.typmods.len() == 1 && !text.contains(':');
    Some(format!("INTERVAL '{}{}'", &**text, if is_hours { ":00" } else { "" }))
}

/// Turns each clause `SET name FROM CURRENT` of a statement's tree into `SET name TO value`. `current` gives the values.
pub fn resolve_current<E>(
    parsed: &mut ParsedStatement,
    current: impl Fn(&str) -> std::result::Result<String, E>,
) -> std::result::Result<(), E> {
    fn of_option(option: &mut Option<Node>) -> Option<&mut VariableSetStmt> {
        let Some(Node::DefElem(option)) = option else { return None };
        if let Some(Node::VariableSetStmt(set)) = &mut option.arg { Some(&mut **set) } else { None }
    }

    let clauses = match &mut parsed.node {
        Node::VariableSetStmt(set) => vec![&mut **set],
        Node::AlterRoleSetStmt(alter) => Vec::from_iter(alter.setstmt.as_deref_mut()),
        Node::AlterDatabaseSetStmt(alter) => Vec::from_iter(alter.setstmt.as_deref_mut()),
        Node::CreateFunctionStmt(create) => create.options.iter_mut().filter_map(of_option).collect(),
        Node::AlterFunctionStmt(alter) => alter.actions.iter_mut().filter_map(of_option).collect(),
        _ => Vec::new(),
    };

    for set in clauses.into_iter().filter(|set| set.kind == VariableSetKind::VAR_SET_CURRENT) {
        let name = set.name.as_deref().unwrap_or_default();
        let value = current(name)?;
        let is_list = NAME_LISTS.iter().any(|list| list.eq_ignore_ascii_case(name));
        let items = if is_list { split_search_path(&value) } else { vec![value] };

        let literal = |item: String| A_Const { val: Some(Node::String(item.into())), isnull: false, location: -1 };
        set.args = items.into_iter().map(|item| Some(Node::A_Const(Box::new(literal(item))))).collect();
        set.kind = VariableSetKind::VAR_SET_VALUE;
    }
    Ok(())
}

/// Splits a value of `search_path` into its schema names, and removes their quotes.
pub fn split_search_path(text: &str) -> Vec<String> {
    let mut is_quoted = false;
    let parts = text.split(|sign| {
        is_quoted ^= sign == '"';
        sign == ',' && !is_quoted
    });
    let name = |part: &str| match part.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) => inner.replace("\"\"", "\""),
        None => part.to_owned(),
    };
    parts.map(str::trim).map(name).collect()
}

/// A SET or RESET statement, in any of its spellings, such as SET ROLE, SET SCHEMA or RESET TIME ZONE.
#[derive(Clone, Debug)]
pub struct SetStatement {
    /// The setting and its new value.
    pub assignment: Assignment,
    /// True for SET LOCAL, which lasts only until the transaction ends.
    pub local: bool,
    /// The command tag.
    pub tag: &'static str,
}

impl SetStatement {
    /// Converts a parsed statement. Returns `None` for any other, including [`TransactionModes`] and FROM CURRENT.
    pub fn of(parsed: &ParsedStatement) -> Result<Option<Self>> {
        let Node::VariableSetStmt(set) = &parsed.node else { return Ok(None) };
        let tag = match set.kind {
            VariableSetKind::VAR_SET_VALUE | VariableSetKind::VAR_SET_DEFAULT => "SET",
            VariableSetKind::VAR_RESET | VariableSetKind::VAR_RESET_ALL => "RESET",
            _ => return Ok(None),
        };
        Ok(Some(SetStatement { assignment: Assignment::from_node(set)?, local: set.is_local, tag }))
    }
}

/// The kind of statement that sets transaction modes, such as the isolation level. The kind decides which transactions
/// get those modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModeScope {
    /// BEGIN or START TRANSACTION: the modes apply to the new transaction.
    Begin,
    /// SET TRANSACTION.
    Transaction,
    /// SET SESSION CHARACTERISTICS AS TRANSACTION.
    Session,
}

/// The transaction modes (isolation level, read only, deferrable) given in BEGIN, SET TRANSACTION or SET SESSION
/// CHARACTERISTICS.
#[derive(Clone, Debug)]
pub struct TransactionModes {
    /// The kind of statement, which determines the transactions affected.
    pub scope: ModeScope,
    /// The isolation level in lower case, if one was given.
    pub isolation: Option<String>,
    /// `Some(true)` for READ ONLY, `Some(false)` for READ WRITE.
    pub read_only: Option<bool>,
    /// `Some(true)` for DEFERRABLE, `Some(false)` for NOT DEFERRABLE.
    pub deferrable: Option<bool>,
}

impl TransactionModes {
    /// Extracts the modes of BEGIN, SET TRANSACTION or SET SESSION CHARACTERISTICS. Returns `None` for any other
    /// statement.
    pub fn of(parsed: &ParsedStatement) -> Option<Self> {
        let begins = [TransactionStmtKind::TRANS_STMT_BEGIN, TransactionStmtKind::TRANS_STMT_START];
        let (scope, list) = match &parsed.node {
            Node::TransactionStmt(begin) if begins.contains(&begin.kind) => (ModeScope::Begin, &begin.options),
            Node::VariableSetStmt(set) if set.kind == VariableSetKind::VAR_SET_MULTI => match set.name.as_deref()? {
                "TRANSACTION" => (ModeScope::Transaction, &set.args),
                "SESSION CHARACTERISTICS" => (ModeScope::Session, &set.args),
                _ => return None,
            },
            _ => return None,
        };

        let mut modes = TransactionModes { scope, isolation: None, read_only: None, deferrable: None };
        for node in list.iter().flatten() {
            let Node::DefElem(mode) = node else { return None };
            let Some(Node::A_Const(value)) = &mode.arg else { return None };
            match (mode.defname.as_deref()?, value.val.as_ref()?) {
                ("transaction_isolation", Node::String(level)) => modes.isolation = Some(level.to_string()),
                ("transaction_read_only", Node::Integer(flag)) => modes.read_only = Some(*flag != 0),
                ("transaction_deferrable", Node::Integer(flag)) => modes.deferrable = Some(*flag != 0),
                _ => return None,
            }
        }
        Some(modes)
    }
}

/// Parses the value of a Boolean setting, of which a unique prefix is enough. `None` if it is no Boolean.
pub fn parse_bool(value: &str) -> Option<bool> {
    let lower = value.to_lowercase();
    let begins = |word: &str, least: usize| lower.len() >= least && word.starts_with(&lower);
    match lower.as_str() {
        "1" | "on" => Some(true),
        "0" => Some(false),
        _ if begins("true", 1) || begins("yes", 1) => Some(true),
        _ if begins("false", 1) || begins("no", 1) || begins("off", 2) => Some(false),
        _ => None,
    }
}
