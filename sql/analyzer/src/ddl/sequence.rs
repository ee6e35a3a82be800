//! CREATE SEQUENCE, ALTER SEQUENCE, and the options of identity columns.

use pg::{
    Result, SqlState,
    ast::{AlterSeqStmt, CreateSeqStmt, List, Node},
    parsed::not_yet,
    pg_error,
};

use super::{
    name::{RelationName, TypeName},
    source::{StatementTokens, error_at, require_node},
};

/// A CREATE SEQUENCE statement.
#[derive(Clone, Debug)]
pub struct CreateSequence {
    /// The new sequence.
    pub name: RelationName,
    /// True for CREATE TEMPORARY SEQUENCE.
    pub temporary: bool,
    /// True if IF NOT EXISTS was given.
    pub if_not_exists: bool,
    /// The sequence's options, such as INCREMENT and START.
    pub options: SequenceOptions,
}

/// ALTER SEQUENCE with options.
#[derive(Clone, Debug)]
pub struct AlterSequence {
    /// The sequence to alter.
    pub name: RelationName,
    /// True if IF EXISTS was given.
    pub if_exists: bool,
    /// The options to change.
    pub options: SequenceOptions,
}

/// The options of a sequence; `None` for each that the statement omits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SequenceOptions {
    /// The data type after AS.
    pub type_name: Option<TypeName>,
    /// The step between values (INCREMENT BY).
    pub increment: Option<i64>,
    /// MINVALUE; `Some(None)` for NO MINVALUE.
    pub min: Option<Option<i64>>,
    /// MAXVALUE; `Some(None)` for NO MAXVALUE.
    pub max: Option<Option<i64>>,
    /// The first value (START WITH).
    pub start: Option<i64>,
    /// The value of RESTART WITH. `Some(None)` for a plain RESTART.
    pub restart: Option<Option<i64>>,
    /// The number of values to preallocate (CACHE).
    pub cache: Option<i64>,
    /// CYCLE (true) or NO CYCLE (false).
    pub cycle: Option<bool>,
    /// The table and the column of OWNED BY; `Some(None)` for NONE.
    pub owner: Option<Option<(RelationName, String)>>,
    /// SEQUENCE NAME of an identity column.
    pub name: Option<RelationName>,
    /// SET GENERATED of an identity column: `true` for ALWAYS.
    pub always: Option<bool>,
    /// UNLOGGED (true) or LOGGED (false) of a new sequence.
    pub unlogged: Option<bool>,
}

impl CreateSequence {
    pub(super) fn read(node: &CreateSeqStmt, source: &StatementTokens<'_>) -> Result<Self> {
        let persistence = require_node(node.sequence.as_ref())?.relpersistence;
        let options = SequenceOptions::read(&node.options, false, source)?;
        Ok(CreateSequence {
            name: source.relation(node.sequence.as_deref())?,
            temporary: persistence == b't',
            if_not_exists: node.if_not_exists,
            options: SequenceOptions { unlogged: Some(persistence == b'u'), ..options },
        })
    }
}

impl AlterSequence {
    pub(super) fn read(node: &AlterSeqStmt, source: &StatementTokens<'_>) -> Result<Self> {
        let options = SequenceOptions::read(&node.options, false, source)?;
        Ok(AlterSequence { name: source.relation(node.sequence.as_deref())?, if_exists: node.missing_ok, options })
    }
}

impl SequenceOptions {
    /// Reads the options of a new identity column, whose sequence has the column's type.
    pub(super) fn read_for_identity(list: &List, source: &StatementTokens<'_>) -> Result<Self> {
        Self::read(list, true, source)
    }

    /// Reads sequence options. Fails with 42601 for a repeated or misplaced option, and with 22P02 or 22003 for a
    /// number that is not a bigint.
    pub(super) fn read(list: &List, is_new_identity: bool, source: &StatementTokens<'_>) -> Result<Self> {
        let mut options = SequenceOptions::default();
        let mut seen = Vec::from_iter(is_new_identity.then_some("as"));
        for node in list.iter().flatten() {
            let Node::DefElem(option) = node else { continue };
            let name = option.defname.as_deref().unwrap_or_default();
            if seen.contains(&name) {
                return Err(error_at(SqlState::SYNTAX_ERROR, "conflicting or redundant options", option.location));
            }
            seen.push(name);

            let number = match &option.arg {
                Some(Node::Integer(number)) => Some(i64::from(*number)),
                Some(Node::Float(digits)) => Some(pg::parsed::bigint(digits)?),
                _ => None,
            };
            match (name, &option.arg) {
                ("as", Some(Node::TypeName(type_name))) => options.type_name = Some(source.type_name(type_name)?),
                ("increment", _) => options.increment = number,
                ("minvalue", _) => options.min = Some(number),
                ("maxvalue", _) => options.max = Some(number),
                ("start", _) => options.start = number,
                ("restart", _) => options.restart = Some(number),
                ("cache", _) => options.cache = number,
                ("cycle", Some(Node::Boolean(cycles))) => options.cycle = Some(*cycles),
                ("generated", _) => options.always = Some(number == Some(b'a'.into())),
                ("owned_by", _) if is_new_identity => return Err(not_yet("OWNED BY of an identity column")),
                ("owned_by", Some(Node::List(parts))) => options.owner = Some(read_owned_by(parts, source)?),
                ("sequence_name", Some(Node::List(parts))) if is_new_identity => {
                    options.name = Some(source.name(parts)?)
                }
                ("logged" | "unlogged", _) if is_new_identity => options.unlogged = Some(name == "unlogged"),
                _ => {
                    let message = format!("invalid sequence option {}", name.replace('_', " ").to_uppercase());
                    return Err(error_at(SqlState::SYNTAX_ERROR, message, option.location));
                }
            }
        }
        Ok(options)
    }
}

fn read_owned_by(parts: &List, source: &StatementTokens<'_>) -> Result<Option<(RelationName, String)>> {
    match &parts[..] {
        [Some(Node::String(word))] if &**word == "none" => Ok(None),
        [table @ .., Some(Node::String(column))] if !table.is_empty() => {
            Ok(Some((source.name(table)?, column.to_string())))
        }
        _ => Err(pg_error!(SYNTAX_ERROR, "invalid OWNED BY option")
            .with_hint("Specify OWNED BY table.column or OWNED BY NONE.")),
    }
}
