//! The typed form of CREATE TABLE, converted from the parse tree.

use pg::{
    Result, SqlState,
    ast::{CreateStmt, List, Node, OnCommitAction, PartitionBoundSpec, RangeVar, TableLikeClause, TableLikeOption},
    parsed::not_yet,
};

use super::{
    column::ColumnDefinition,
    constraint::Constraint,
    name::RelationName,
    source::{Position, StatementTokens, error_at, require_node},
    storage,
    storage::Parameter,
};

/// A CREATE TABLE statement.
#[derive(Clone, Debug, Default)]
pub struct CreateTable {
    /// The new table.
    pub name: RelationName,
    /// True for CREATE TEMPORARY TABLE.
    pub temporary: bool,
    /// True for CREATE UNLOGGED TABLE.
    pub unlogged: bool,
    /// True if IF NOT EXISTS was given.
    pub if_not_exists: bool,
    /// The column definitions, in source order.
    pub columns: Vec<ColumnDefinition>,
    /// The column and table constraints, in source order. NOT VALID is ignored, because a new table has no rows.
    pub constraints: Vec<Constraint>,
    /// The composite type of a typed table (OF). `columns` then has only the options of some columns.
    pub of_type: Option<RelationName>,
    /// The LIKE clauses.
    pub likes: Vec<LikeClause>,
    /// The tables of INHERITS, or the table of PARTITION OF.
    pub parents: Vec<RelationName>,
    /// The source text of a partition's bound: `FOR VALUES …` or `DEFAULT`.
    pub bound: Option<String>,
    /// The source text after PARTITION BY.
    pub partition_key: Option<String>,
    /// The storage parameters of WITH.
    pub parameters: Vec<Parameter>,
    /// The ON COMMIT clause of a temporary table.
    pub on_commit: Option<CommitAction>,
    /// The positions of the clauses that have no structure of their own.
    pub positions: TablePositions,
}

/// The positions of some clauses of CREATE TABLE.
#[derive(Clone, Copy, Debug, Default)]
pub struct TablePositions {
    /// The position of the table's name.
    pub name: Position,
    /// The position of the type after OF.
    pub of_type: Position,
    /// The position of the text in [`CreateTable::bound`].
    pub bound: Position,
    /// The position of the text after PARTITION BY.
    pub partition_key: Position,
}

/// What happens to a temporary table at the end of each transaction (ON COMMIT).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitAction {
    /// PRESERVE ROWS: the table and its rows are kept.
    PreserveRows,
    /// DELETE ROWS: the table is emptied.
    DeleteRows,
    /// DROP: the table is dropped.
    Drop,
}

/// A LIKE clause of CREATE TABLE.
#[derive(Clone, Debug, Default)]
pub struct LikeClause {
    /// The relation whose columns are copied.
    pub table: RelationName,
    /// Where the copied columns are inserted: the number of column definitions before this LIKE clause.
    pub position: usize,
    /// The position of the relation's name.
    pub at: Position,
    /// INCLUDING DEFAULTS: copy the column defaults.
    pub defaults: bool,
    /// INCLUDING IDENTITY: copy the definitions of identity columns.
    pub identity: bool,
    /// INCLUDING GENERATED: copy the expressions of generated columns.
    pub generated: bool,
    /// INCLUDING CONSTRAINTS: the CHECK constraints.
    pub constraints: bool,
    /// INCLUDING INDEXES, with PRIMARY KEY and UNIQUE constraints.
    pub indexes: bool,
    /// INCLUDING STATISTICS: copy the objects of CREATE STATISTICS.
    pub statistics: bool,
    /// INCLUDING STORAGE: copy the columns' storage modes.
    pub storage: bool,
    /// INCLUDING COMPRESSION: copy the columns' compression methods.
    pub compression: bool,
    /// INCLUDING COMMENTS: copy the comments.
    pub comments: bool,
}

impl CreateTable {
    /// Creates a definition without columns, from the clauses that CREATE TABLE shares with CREATE TABLE AS.
    pub(super) fn empty(
        relation: Option<&RangeVar>,
        options: &List,
        on_commit: OnCommitAction,
        source: &StatementTokens<'_>,
    ) -> Result<Self> {
        let persistence = require_node(relation)?.relpersistence;
        Ok(CreateTable {
            name: source.relation(relation)?,
            temporary: persistence == b't',
            unlogged: persistence == b'u',
            parameters: storage::read_parameters(options),
            on_commit: match on_commit {
                OnCommitAction::ONCOMMIT_PRESERVE_ROWS => Some(CommitAction::PreserveRows),
                OnCommitAction::ONCOMMIT_DELETE_ROWS => Some(CommitAction::DeleteRows),
                OnCommitAction::ONCOMMIT_DROP => Some(CommitAction::Drop),
                _ => None,
            },
            ..CreateTable::default()
        })
    }

    pub(super) fn read(node: &CreateStmt, source: &StatementTokens<'_>) -> Result<Self> {
        storage::check_tablespace(node.tablespacename.as_deref())?;
        storage::check_access_method(node.accessMethod.as_deref())?;
        let mut create = Self::empty(node.relation.as_deref(), &node.options, node.oncommit, source)?;
        check_persistence(require_node(node.relation.as_deref())?)?;
        create.if_not_exists = node.if_not_exists;
        create.of_type = node.ofTypename.as_deref().map(|type_name| source.name(&type_name.names)).transpose()?;

        let (bound, bound_at) = node.partbound.as_deref().map(|bound| partition_bound(bound, source)).unzip();
        create.bound = bound;
        create.positions = TablePositions {
            name: source.position(require_node(node.relation.as_deref())?.location),
            of_type: source.position(node.ofTypename.as_ref().map_or(-1, |name| name.location)),
            bound: bound_at.unwrap_or_default(),
            partition_key: Position::default(),
        };
        if let Some(key) = &node.partspec {
            let strategy = source.at(key.location) + ["PARTITION", "BY"].len();
            create.positions.partition_key = source.clause_position(strategy);
            create.partition_key = Some(source.text(strategy..source.parenthesized(strategy).end + 1).to_owned());
        }

        for element in node.tableElts.iter().chain(&node.inhRelations).flatten() {
            match element {
                Node::ColumnDef(column) => {
                    let (column, constraints) =
                        ColumnDefinition::read(column, &create.name.name, create.of_type.is_some(), source)?;
                    create.columns.push(column);
                    create.constraints.extend(constraints);
                }
                Node::Constraint(constraint) if constraint.indexname.is_some() => {
                    let message = "cannot use an existing index in CREATE TABLE";
                    return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, constraint.location));
                }
                Node::Constraint(constraint) => create.constraints.push(Constraint::read(constraint, None, source)?),
                Node::TableLikeClause(clause) => {
                    create.likes.push(read_like_clause(clause, create.columns.len(), source)?)
                }
                Node::RangeVar(parent) => create.parents.push(source.relation(Some(parent))?),
                _ => return Err(not_yet("this element of CREATE TABLE")),
            }
        }
        Ok(create)
    }
}

/// Fails with 42P16 if TEMPORARY or UNLOGGED contradicts the schema of a new table.
fn check_persistence(table: &RangeVar) -> Result<()> {
    let is_temporary = table.schemaname.as_deref().map(|schema| schema == "pg_temp" || schema.starts_with("pg_temp_"));
    let message = match (table.relpersistence, is_temporary) {
        (b't', Some(false)) => "cannot create temporary relation in non-temporary schema",
        (b'u', Some(true)) => "only temporary relations may be created in temporary schemas",
        _ => return Ok(()),
    };
    Err(error_at(SqlState::INVALID_TABLE_DEFINITION, message, table.location))
}

/// Returns the source text of a partition bound, `FOR VALUES …` or `DEFAULT`, and its position.
pub(super) fn partition_bound(bound: &PartitionBoundSpec, source: &StatementTokens<'_>) -> (String, Position) {
    const KEYWORDS: &str = "FOR VALUES ";
    if bound.is_default {
        return ("DEFAULT".to_owned(), source.position(bound.location));
    }

    // The node's location points at the keyword IN, FROM or WITH after FOR VALUES.
    let start = source.at(bound.location);
    let first = source.parenthesized(start);
    let last = if bound.upperdatums.is_empty() { first } else { source.parenthesized(first.end) };
    let at = Position(source.characters_before(start).checked_sub(KEYWORDS.len()));
    (format!("{KEYWORDS}{}", source.text(start..last.end + 1)), at)
}

fn read_like_clause(clause: &TableLikeClause, position: usize, source: &StatementTokens<'_>) -> Result<LikeClause> {
    let includes = |option: TableLikeOption| clause.options & option.0 as u32 != 0;
    Ok(LikeClause {
        table: source.relation(clause.relation.as_deref())?,
        at: source.position(require_node(clause.relation.as_deref())?.location),
        position,
        comments: includes(TableLikeOption::CREATE_TABLE_LIKE_COMMENTS),
        constraints: includes(TableLikeOption::CREATE_TABLE_LIKE_CONSTRAINTS),
        defaults: includes(TableLikeOption::CREATE_TABLE_LIKE_DEFAULTS),
        generated: includes(TableLikeOption::CREATE_TABLE_LIKE_GENERATED),
        identity: includes(TableLikeOption::CREATE_TABLE_LIKE_IDENTITY),
        indexes: includes(TableLikeOption::CREATE_TABLE_LIKE_INDEXES),
        statistics: includes(TableLikeOption::CREATE_TABLE_LIKE_STATISTICS),
        storage: includes(TableLikeOption::CREATE_TABLE_LIKE_STORAGE),
        compression: includes(TableLikeOption::CREATE_TABLE_LIKE_COMPRESSION),
    })
}
