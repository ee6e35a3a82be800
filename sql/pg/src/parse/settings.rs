//! Parses the forms of SET and RESET that the `sqlparser` crate cannot parse: SET clauses in the definitions of roles,
//! databases and functions, and statements that set the session's role.

use rupg_common::Result;
use rupg_sql::nodes::{Node, TransactionStmtKind, VariableSetKind, VariableSetStmt};

use crate::parse::{
    parsed::{ParsedStatement, not_yet, parse, quoted},
    tokens::{Edits, Tokens},
};

/// A parsed SET or RESET: a setting's name and its new value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The setting's name in lower case, or `None` for RESET ALL.
    pub name: Option<String>,
    /// The setting's new value, or `None` to restore its default.
    pub value: Option<String>,
}

impl Assignment {
    /// Converts a parsed SET or RESET. Fails with 0A000 for FROM CURRENT, which [`FromCurrent`] must replace first.
    pub(crate) fn of(set: &VariableSetStmt) -> Result<Self> {
        if set.kind == VariableSetKind::VAR_SET_CURRENT {
            return Err(not_yet("SET … FROM CURRENT"));
        }
        let name = set.name.as_deref().map(str::to_ascii_lowercase);
        let word = |node: &Node| match if let Node::A_Const(constant) = node { &constant.val } else { &None } {
            Some(Node::String(schema)) if name.as_deref() == Some("search_path") => Ok(quoted(schema)),
            Some(Node::String(text) | Node::Float(text)) => Ok(text.to_string()),
            Some(Node::Integer(number)) => Ok(number.to_string()),
            _ => Err(not_yet("this form of SET")),
        };
        let words = set.args.iter().flatten().map(word).collect::<Result<Vec<String>>>()?;
        Ok(Assignment { value: (!words.is_empty()).then(|| words.join(", ")), name })
    }
}

/// A statement with clauses `SET name FROM CURRENT`, which take their values from the session that runs it.
#[derive(Clone, Debug)]
pub struct FromCurrent {
    /// The statement's text.
    text: String,
    /// The settings that the clauses name, in the order of the text.
    pub names: Vec<String>,
}

impl FromCurrent {
    /// Returns `None` if the statement has no such clause.
    pub fn of(parsed: &ParsedStatement) -> Option<Self> {
        fn of_routine(options: &[Option<Node>]) -> Vec<&VariableSetStmt> {
            let values = options.iter().flatten().filter_map(|option| match option {
                Node::DefElem(option) => option.arg.as_ref(),
                _ => None,
            });
            values
                .filter_map(|value| if let Node::VariableSetStmt(set) = value { Some(&**set) } else { None })
                .collect()
        }
        let clauses = match &parsed.node {
            Node::VariableSetStmt(set) => vec![&**set],
            Node::AlterRoleSetStmt(alter) => Vec::from_iter(alter.setstmt.as_deref()),
            Node::AlterDatabaseSetStmt(alter) => Vec::from_iter(alter.setstmt.as_deref()),
            Node::CreateFunctionStmt(create) => of_routine(&create.options),
            Node::AlterFunctionStmt(alter) => of_routine(&alter.actions),
            _ => return None,
        };
        let clauses = clauses.into_iter().filter(|set| set.kind == VariableSetKind::VAR_SET_CURRENT);
        let names = Vec::from_iter(clauses.filter_map(|set| set.name.as_deref().map(str::to_owned)));
        (!names.is_empty()).then(|| FromCurrent { text: parsed.text().to_owned(), names })
    }

    /// Returns the statement with `TO value` in place of each FROM CURRENT. `values` has one for each of the `names`.
    pub fn with_values(&self, values: &[String]) -> String {
        let (tokens, mut edits) = (Tokens::new(&self.text), Edits::default());
        let is_clause = |at: &usize| tokens.is(*at, &["from"]) && tokens.is(at + 1, &["current"]);
        for (at, (name, value)) in (0..tokens.all.len()).filter(is_clause).zip(self.names.iter().zip(values)) {
            let items = if name.eq_ignore_ascii_case("search_path") { schemas_of(value) } else { vec![value.clone()] };
            let literals = Vec::from_iter(items.iter().map(|item| format!("'{}'", item.replace('\'', "''"))));
            edits.replace(tokens.span(at..at + 2), format!("TO {}", literals.join(", ")));
        }
        edits.apply(&self.text).unwrap_or_else(|| self.text.clone())
    }
}

/// Splits a value of `search_path` into its schema names, and removes their quotes.
pub(crate) fn schemas_of(text: &str) -> Vec<String> {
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

/// SET ROLE, SET SESSION AUTHORIZATION, and their forms with RESET.
#[derive(Clone, Debug)]
pub struct SetRole {
    /// The name of the setting to change: `role` or `session_authorization`.
    pub setting: String,
    /// The role to switch to, or `None` to return to the default role.
    pub role: Option<String>,
    /// True for SET LOCAL, which lasts only until the transaction ends.
    pub local: bool,
    /// The command tag.
    pub tag: &'static str,
}

impl SetRole {
    /// Parses one SET or RESET of ROLE or SESSION AUTHORIZATION. Returns `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        let Node::VariableSetStmt(set) = parse(text).ok()?.pop()?.node else { return None };
        let Assignment { name, value } = Assignment::of(&set).ok()?;
        let setting = name.filter(|name| name == "role" || name == "session_authorization")?;
        let tag = if set.kind == VariableSetKind::VAR_RESET { "RESET" } else { "SET" };
        Some(SetRole { setting, role: value, local: set.is_local, tag })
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
