//! Typed forms of DDL statements, LOCK and SET CONSTRAINTS (manual, SQL Commands).
//!
//! ```text
//!   ParsedStatement ── Utility::of ──► CreateTable, AlterTable, CreateIndex …   names unresolved; expressions as text
//! ```
//!
//! Every clause of the parse tree becomes a field or an error. Only the default tablespace and the access method `heap`
//! are ignored. Error positions are byte offsets into the parsed text.

pub mod access;
mod alter_table;

mod column;
mod command;
pub mod comment;
mod constraint;
mod create_index;
mod create_table;
mod create_table_as;
pub mod databases;
mod deferral;
mod event_trigger;
mod expression;
mod name;
pub mod object;
pub mod policy;
mod publication;
mod reference;
pub mod role;
mod sequence;
mod source;
mod storage;
mod subscription;
mod tag;

use pg::{
    ParsedStatement, Result,
    ast::{DropBehavior, List, Node, ObjectType},
};

pub use self::{
    alter_table::{AlterAction, AlterTable, ColumnAction, DetachMode, Hint, TriggerSelection},
    column::{ColumnDefinition, ColumnValue, IdentityClause},
    command::{CommandSubject, DdlCommand},
    constraint::{
        CheckClause, Constraint, ConstraintChange, ForeignKeyClause, KeyClause, NotNullClause, ReferentialAction,
    },
    create_index::{
        CreateIndex, ExclusionClause, IndexKey, TemporalKey, collated_column, format_parameters, with_index_parameters,
    },
    create_table::{CommitAction, CreateTable, LikeClause, TablePositions},
    create_table_as::CreateTableAs,
    databases::DatabaseStatement,
    deferral::Deferral,
    event_trigger::{DdlEvent, EventTriggerAction, EventTriggerStatement},
    expression::{Expression, ExpressionForm},
    name::{RelationName, TypeName, make_object_name},
    publication::{MemberList, PublicationAction, PublicationParameters, PublicationStatement, RowFilter, TableClause},
    reference::ObjectReference,
    role::{MembershipChange, MembershipOptions, Password, RoleName, RoleOptions, RoleStatement, StashChange},
    sequence::{AlterSequence, CreateSequence, SequenceOptions},
    source::Position,
    storage::Parameter,
    subscription::{PublicationEdit, SubscriptionAction, SubscriptionOptions, SubscriptionStatement},
    tag::DropOfNothing,
};
use source::StatementTokens;

/// A DDL, LOCK or SET CONSTRAINTS statement.
#[derive(Clone, Debug)]
pub enum Utility {
    /// A DDL statement about a table, an index or a sequence, such as CREATE TABLE or TRUNCATE.
    Ddl(Box<Ddl>),
    /// CREATE TABLE AS and SELECT INTO.
    CreateTableAs(Box<CreateTableAs>),
    /// CREATE MATERIALIZED VIEW.
    CreateMaterializedView(Box<CreateTableAs>),
    /// REFRESH MATERIALIZED VIEW.
    Refresh(Refresh),
    /// A LOCK TABLE statement.
    Lock(Lock),
    /// A SET CONSTRAINTS statement.
    SetConstraints(SetConstraints),
    /// A DDL statement that has no typed form here, such as DROP TABLE or CREATE VIEW. Holds only the command tag,
    /// because the statement runs from its parse tree.
    Define(&'static str),
}

/// A DDL statement that creates or changes tables, indexes or sequences, or drops a collation.
#[derive(Clone, Debug)]
pub enum Ddl {
    /// A CREATE TABLE statement.
    CreateTable(CreateTable),
    /// A CREATE INDEX statement.
    CreateIndex(CreateIndex),
    /// ALTER TABLE, ALTER INDEX or ALTER MATERIALIZED VIEW. Also ALTER SEQUENCE with RENAME or SET SCHEMA.
    AlterTable(AlterTable),
    /// A CREATE SEQUENCE statement.
    CreateSequence(CreateSequence),
    /// ALTER SEQUENCE with options.
    AlterSequence(AlterSequence),
    /// A TRUNCATE statement.
    Truncate(Truncate),
    /// The part of REINDEX that rewrites a table whose keys were computed by another version of the collator.
    RebuildKeys(RelationName),
}

/// A table in the list of TRUNCATE or LOCK.
#[derive(Clone, Debug)]
pub struct TableTarget {
    /// The table's name.
    pub name: RelationName,
    /// True if ONLY was given, which excludes partitions and inheritance children.
    pub only: bool,
}

/// A TRUNCATE statement.
#[derive(Clone, Debug)]
pub struct Truncate {
    /// The tables to truncate, in the order written.
    pub tables: Vec<TableTarget>,
    /// True if RESTART IDENTITY was given.
    pub restart_identity: bool,
    /// True if CASCADE was given.
    pub cascade: bool,
}

/// A LOCK TABLE statement.
#[derive(Clone, Debug)]
pub struct Lock {
    /// The tables to lock, in the order written.
    pub tables: Vec<TableTarget>,
    /// The lock mode, from 0 for ACCESS SHARE to 7 for ACCESS EXCLUSIVE.
    pub mode: usize,
    /// True if NOWAIT was given.
    pub nowait: bool,
}

/// REFRESH MATERIALIZED VIEW.
#[derive(Clone, Debug)]
pub struct Refresh {
    /// The materialized view.
    pub name: RelationName,
    /// True if CONCURRENTLY was given.
    pub concurrently: bool,
    /// `false` for WITH NO DATA.
    pub with_data: bool,
}

/// A SET CONSTRAINTS statement.
#[derive(Clone, Debug)]
pub struct SetConstraints {
    /// The constraints; `None` for ALL.
    pub names: Option<Vec<RelationName>>,
    /// `true` for DEFERRED, `false` for IMMEDIATE.
    pub deferred: bool,
}

impl Ddl {
    /// Returns whether the statement can make a table that has rows larger.
    pub fn may_add_data(&self) -> bool {
        match self {
            Ddl::CreateIndex(_) => true,
            Ddl::AlterTable(alter) => alter.actions.iter().any(AlterAction::may_add_data),
            _ => false,
        }
    }

    /// Returns the command tag that the client receives, such as `CREATE TABLE`.
    pub fn tag(&self) -> &'static str {
        match self {
            Ddl::CreateTable(_) => "CREATE TABLE",
            Ddl::CreateIndex(_) => "CREATE INDEX",
            Ddl::AlterTable(alter) => alter.class.alter_tag(),
            Ddl::CreateSequence(_) => "CREATE SEQUENCE",
            Ddl::AlterSequence(_) => "ALTER SEQUENCE",
            Ddl::Truncate(_) => "TRUNCATE TABLE",
            Ddl::RebuildKeys(_) => "REINDEX",
        }
    }
}

impl Utility {
    /// Converts a parsed DDL, LOCK or SET CONSTRAINTS statement. `database` is the session's database. Returns `None`
    /// for any other kind of statement.
    ///
    /// Fails with 0A000 for a statement or clause that FlareDB lacks, and with 42601 or another code for contradictory
    /// clauses.
    pub fn of(parsed: &ParsedStatement, database: &str) -> Result<Option<Self>> {
        let source = &StatementTokens::new(parsed, database)?;
        let ddl = |ddl| Utility::Ddl(Box::new(ddl));
        Ok(Some(match parsed.node() {
            Node::CreateStmt(create) => ddl(Ddl::CreateTable(CreateTable::read(create, source)?)),
            Node::IndexStmt(create) => ddl(Ddl::CreateIndex(CreateIndex::read(create, source)?)),
            Node::CreateSeqStmt(create) => ddl(Ddl::CreateSequence(CreateSequence::read(create, source)?)),
            Node::AlterSeqStmt(alter) => ddl(Ddl::AlterSequence(AlterSequence::read(alter, source)?)),
            Node::TruncateStmt(truncate) => ddl(Ddl::Truncate(Truncate {
                tables: table_targets(&truncate.relations, source)?,
                restart_identity: truncate.restart_seqs,
                cascade: truncate.behavior == DropBehavior::DROP_CASCADE,
            })),
            Node::CreateTableAsStmt(create) if create.objtype == ObjectType::OBJECT_MATVIEW => {
                Utility::CreateMaterializedView(Box::new(CreateTableAs::read(create, source)?))
            }
            Node::CreateTableAsStmt(create) => Utility::CreateTableAs(Box::new(CreateTableAs::read(create, source)?)),
            Node::SelectStmt(_) => match parsed.select_into() {
                Some(into) => Utility::CreateTableAs(Box::new(CreateTableAs::read_select(into, source)?)),
                None => return Ok(None),
            },
            Node::RefreshMatViewStmt(refresh) => Utility::Refresh(Refresh {
                name: source.relation(refresh.relation.as_deref())?,
                concurrently: refresh.concurrent,
                with_data: !refresh.skipData,
            }),
            Node::LockStmt(lock) => Utility::Lock(Lock {
                tables: table_targets(&lock.relations, source)?,
                mode: lock.mode.clamp(1, 8) as usize - 1,
                nowait: lock.nowait,
            }),
            Node::ConstraintsSetStmt(set) => {
                let names =
                    Vec::from_iter(table_targets(&set.constraints, source)?.into_iter().map(|target| target.name));
                let names = (!names.is_empty()).then_some(names);
                Utility::SetConstraints(SetConstraints { names, deferred: set.deferred })
            }
            node => match AlterTable::from_node(node, source)? {
                Some(alter) => ddl(Ddl::AlterTable(alter)),
                None => return Ok(tag::ddl_tag(node)?.map(Utility::Define)),
            },
        }))
    }
}

fn table_targets(relations: &List, source: &StatementTokens<'_>) -> Result<Vec<TableTarget>> {
    let target = |node: &Node| {
        let Node::RangeVar(relation) = node else { return None };
        Some(source.relation(Some(relation)).map(|name| TableTarget { name, only: !relation.inh }))
    };
    relations.iter().flatten().filter_map(target).collect()
}
