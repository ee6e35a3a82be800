//! ALTER TABLE, and the forms of ALTER INDEX, ALTER SEQUENCE and ALTER MATERIALIZED VIEW that share its grammar.

use std::ops::Range;

use pg::{
    Error, Result,
    ast::{AlterTableCmd, AlterTableType as T, DropBehavior, Node, ObjectType, RenameStmt},
    parsed::not_yet,
    token,
};

use super::{
    column::{ColumnDefinition, IdentityClause},
    constraint::{Constraint, ConstraintChange},
    create_table::partition_bound,
    deferral::Deferral,
    expression::Expression,
    name::{RelationName, TypeName},
    sequence::SequenceOptions,
    source::{StatementTokens, require_node, to_owned_name},
    storage,
    storage::Parameter,
    tag,
};
use crate::ddl::{
    access::Class,
    role::{RoleName, role_name},
};

/// An ALTER TABLE, ALTER INDEX, ALTER SEQUENCE or ALTER MATERIALIZED VIEW statement.
#[derive(Clone, Debug)]
pub struct AlterTable {
    /// The kind of relation named after ALTER. ALTER TABLE may also be used on other kinds.
    pub class: Class,
    /// The relation to alter.
    pub name: RelationName,
    /// True if IF EXISTS was given.
    pub if_exists: bool,
    /// True if ONLY was given, which excludes partitions and inheritance children.
    pub only: bool,
    /// The subcommands, in the order of the text.
    pub actions: Vec<AlterAction>,
}

/// A subcommand of ALTER TABLE.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the variants' fields have the names of their clauses")]
pub enum AlterAction {
    /// The action ADD COLUMN of ALTER TABLE.
    AddColumn { column: ColumnDefinition, constraints: Vec<Constraint>, if_not_exists: bool },
    /// The action DROP COLUMN of ALTER TABLE.
    DropColumn { name: String, if_exists: bool, cascade: bool },
    /// ALTER COLUMN with the column's name.
    AlterColumn(String, ColumnAction),
    /// ADD CONSTRAINT, or ADD of an unnamed table constraint.
    AddConstraint { constraint: Constraint, not_valid: bool },
    /// The action DROP CONSTRAINT of ALTER TABLE.
    DropConstraint { name: String, if_exists: bool, cascade: bool },
    /// VALIDATE CONSTRAINT, with the constraint's name.
    ValidateConstraint(String),
    /// ALTER CONSTRAINT, with the constraint's name and its new properties.
    AlterConstraint(String, ConstraintChange),
    /// RENAME TO, with the relation's new name.
    Rename(String),
    /// The action RENAME COLUMN of ALTER TABLE.
    RenameColumn { old: String, new: String },
    /// The action RENAME CONSTRAINT of ALTER TABLE.
    RenameConstraint { old: String, new: String },
    /// SET SCHEMA, with the new schema.
    SetSchema(String),
    /// The action OWNER TO of ALTER TABLE.
    Owner(RoleName),
    /// ENABLE ROW LEVEL SECURITY, or DISABLE with `false`.
    RowSecurity(bool),
    /// FORCE ROW LEVEL SECURITY, or NO FORCE with `false`.
    ForceRowSecurity(bool),
    /// ATTACH PARTITION with the source text of the bound.
    Attach(RelationName, String, super::Position),
    /// ALTER INDEX … ATTACH PARTITION.
    AttachIndex(RelationName),
    /// The action DETACH PARTITION of ALTER TABLE.
    Detach { partition: RelationName, mode: DetachMode },
    /// INHERIT, with the parent table to add.
    Inherit(RelationName),
    /// NO INHERIT, with the parent table to remove.
    NoInherit(RelationName),
    /// OF with its composite type, or NOT OF.
    OfType(Option<RelationName>),
    /// ENABLE or DISABLE TRIGGER, with the keywords that precede TRIGGER, such as ENABLE REPLICA.
    SwitchTriggers(TriggerSelection, &'static str),
    /// ENABLE or DISABLE RULE, with the rule's name and its new `ev_enabled`.
    SwitchRule(String, char),
    /// A subcommand that tunes PostgreSQL's storage or planner, such as SET STATISTICS.
    Hint(Hint),
}

impl AlterAction {
    /// Returns whether the subcommand is of a kind that can compute a value for each row, or build an index.
    pub(super) fn may_add_data(&self) -> bool {
        matches!(
            self,
            AlterAction::AddColumn { .. }
                | AlterAction::AddConstraint { .. }
                | AlterAction::AlterColumn(_, ColumnAction::SetType { .. } | ColumnAction::SetExpression(_))
        )
    }
}

/// The action of ALTER COLUMN.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the variants' fields have the names of their clauses")]
pub enum ColumnAction {
    /// SET DATA TYPE, with its COLLATE and USING clauses.
    SetType { type_name: TypeName, collation: Option<RelationName>, using: Option<Expression> },
    /// The action SET DEFAULT of ALTER TABLE … ALTER COLUMN.
    SetDefault(Expression),
    /// The action DROP DEFAULT of ALTER TABLE … ALTER COLUMN.
    DropDefault,
    /// SET NOT NULL.
    SetNotNull,
    /// DROP NOT NULL.
    DropNotNull,
    /// ADD GENERATED … AS IDENTITY.
    AddIdentity(Box<IdentityClause>),
    /// SET GENERATED, RESTART, and SET of a sequence option.
    SetIdentity(Box<SequenceOptions>),
    /// The action DROP IDENTITY of ALTER TABLE … ALTER COLUMN.
    DropIdentity { if_exists: bool },
    /// SET EXPRESSION of a generated column, with the new expression's source text.
    SetExpression(String),
    /// DROP EXPRESSION: turns a generated column into an ordinary one.
    DropExpression { if_exists: bool },
}

/// An ALTER TABLE subcommand that tunes PostgreSQL's storage or planner, such as SET STATISTICS or CLUSTER ON.
#[derive(Clone, Debug)]
pub enum Hint {
    /// SET (…) or RESET (…) of storage parameters, such as `fillfactor`.
    Parameters(Vec<Parameter>),
    /// SET STATISTICS of a column.
    Statistics(String, i32),
    /// SET STATISTICS of the index column with this number, counted from 1, and the target.
    IndexStatistics(i16, i32),
    /// SET STORAGE of a column, with the mode's `attstorage` unless it is the default.
    Storage(String, Option<String>),
    /// CLUSTER ON an index, or SET WITHOUT CLUSTER.
    Cluster(Option<String>),
    /// REPLICA IDENTITY, with its code in `pg_class.relreplident` and the index name of USING INDEX.
    ReplicaIdentity(char, Option<String>),
    /// SET UNLOGGED, or SET LOGGED with `false`.
    Unlogged(bool),
    /// SET COMPRESSION of a column, with the method's `attcompression` unless it is the default.
    Compression(String, Option<String>),
    /// SET (…) or RESET (…) of a column's options, such as `n_distinct`.
    ColumnParameters(String, Vec<Parameter>),
    /// A subcommand that asks for what every table has already, such as SET TABLESPACE pg_default.
    Nothing,
}

/// The forms of DETACH PARTITION.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DetachMode {
    /// Plain DETACH PARTITION, which completes in one transaction.
    Immediate,
    /// CONCURRENTLY. Its first transaction leaves the detach pending.
    Concurrently,
    /// FINALIZE: completes a pending detach.
    Finalize,
}

/// The triggers that ALTER TABLE … ENABLE TRIGGER or DISABLE TRIGGER applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TriggerSelection {
    /// The trigger with this name.
    Named(String),
    /// USER: all user-defined triggers of the table.
    User,
    /// ALL: all user-defined triggers, and also the enforcement of foreign keys.
    All,
}

impl AlterAction {
    /// Returns the partition or the parent that the subcommand names.
    pub fn relative(&self) -> Option<&RelationName> {
        match self {
            Self::Attach(other, ..)
            | Self::AttachIndex(other)
            | Self::Detach { partition: other, .. }
            | Self::Inherit(other)
            | Self::NoInherit(other) => Some(other),
            _ => None,
        }
    }

    /// Returns true if, without ONLY, the subcommand may also change the table's partitions and inheritance children.
    pub fn recurses(&self) -> bool {
        if matches!(self, Self::Hint(Hint::Storage(..) | Hint::Statistics(..))) {
            return true;
        }
        let is_local = matches!(
            self,
            Self::Rename(_)
                | Self::SetSchema(_)
                | Self::Owner(_)
                | Self::RowSecurity(_)
                | Self::ForceRowSecurity(_)
                | Self::OfType(_)
                | Self::SwitchRule(..)
                | Self::Hint(_)
        );
        !is_local && self.relative().is_none()
    }

    /// The constraints that the subcommand adds.
    pub fn constraints(&self) -> &[Constraint] {
        match self {
            Self::AddColumn { constraints, .. } => constraints,
            Self::AddConstraint { constraint, .. } => std::slice::from_ref(constraint),
            _ => &[],
        }
    }

    /// Returns the subcommand's keywords as PostgreSQL's error messages show them, such as `ADD COLUMN`.
    pub fn words(&self) -> String {
        let words = match self {
            Self::AddColumn { .. } => "ADD COLUMN",
            Self::DropColumn { .. } => "DROP COLUMN",
            Self::AlterColumn(_, action) => return format!("ALTER COLUMN ... {}", action.keywords()),
            Self::AddConstraint { .. } => "ADD CONSTRAINT",
            Self::DropConstraint { .. } => "DROP CONSTRAINT",
            Self::ValidateConstraint(_) => "VALIDATE CONSTRAINT",
            Self::AlterConstraint(..) => "ALTER CONSTRAINT",
            Self::Rename(_) => "RENAME",
            Self::RenameColumn { .. } => "RENAME COLUMN",
            Self::RenameConstraint { .. } => "RENAME CONSTRAINT",
            Self::SetSchema(_) => "SET SCHEMA",
            Self::Owner(_) => "OWNER TO",
            Self::RowSecurity(true) => "ENABLE ROW SECURITY",
            Self::RowSecurity(false) => "DISABLE ROW SECURITY",
            Self::ForceRowSecurity(true) => "FORCE ROW SECURITY",
            Self::ForceRowSecurity(false) => "NO FORCE ROW SECURITY",
            Self::Attach(..) | Self::AttachIndex(_) => "ATTACH PARTITION",
            Self::Detach { .. } => "DETACH PARTITION",
            Self::Inherit(_) => "INHERIT",
            Self::NoInherit(_) => "NO INHERIT",
            Self::OfType(Some(_)) => "OF",
            Self::OfType(None) => "NOT OF",
            Self::SwitchTriggers(_, verb) => return format!("{verb} TRIGGER"),
            Self::SwitchRule(_, 'D') => "DISABLE RULE",
            Self::SwitchRule(..) => "ENABLE RULE",
            Self::Hint(Hint::ColumnParameters(..)) => "ALTER COLUMN ... SET",
            Self::Hint(_) => "SET",
        };
        words.to_owned()
    }
}

impl ColumnAction {
    fn keywords(&self) -> &'static str {
        match self {
            Self::SetType { .. } => "SET DATA TYPE",
            Self::SetDefault(_) | Self::DropDefault => "SET DEFAULT",
            Self::SetNotNull => "SET NOT NULL",
            Self::DropNotNull => "DROP NOT NULL",
            Self::AddIdentity(_) => "ADD IDENTITY",
            Self::SetIdentity(_) => "SET",
            Self::DropIdentity { .. } => "DROP IDENTITY",
            Self::SetExpression(_) => "SET EXPRESSION",
            Self::DropExpression { .. } => "DROP EXPRESSION",
        }
    }
}

impl AlterTable {
    /// Converts a parse tree, or returns `None` if it is not an ALTER of a relation that this type represents.
    pub(super) fn from_node(node: &Node, source: &StatementTokens<'_>) -> Result<Option<Self>> {
        let (kind, relation, if_exists) = match node {
            Node::AlterTableStmt(alter) => (alter.objtype, &alter.relation, alter.missing_ok),
            Node::RenameStmt(rename) => (tag::renamed_kind(rename), &rename.relation, rename.missing_ok),
            Node::AlterObjectSchemaStmt(alter) => (alter.objectType, &alter.relation, alter.missing_ok),
            _ => return Ok(None),
        };
        let classes = [Class::Table, Class::Index, Class::Sequence, Class::MaterializedView];
        let Some(class) = classes.into_iter().find(|class| class.object_type() == kind) else { return Ok(None) };
        let name = source.relation(relation.as_deref())?;

        let read = |(command, tokens): (&Option<Node>, Range<usize>)| match command {
            Some(Node::AlterTableCmd(command)) => read_action(command, &name.name, tokens, source),
            _ => require_node(None),
        };
        let actions = match node {
            Node::AlterTableStmt(alter) => alter.cmds.iter().zip(source.items(0)).map(read).collect::<Result<_>>()?,
            Node::RenameStmt(rename) => vec![rename_action(rename)?],
            Node::AlterObjectSchemaStmt(alter) => {
                vec![AlterAction::SetSchema(require_node(to_owned_name(&alter.newschema))?)]
            }
            _ => return Ok(None),
        };
        Ok(Some(AlterTable { class, name, if_exists, only: !require_node(relation.as_ref())?.inh, actions }))
    }
}

fn rename_action(rename: &RenameStmt) -> Result<AlterAction> {
    let new = require_node(to_owned_name(&rename.newname))?;
    Ok(match (rename.renameType, to_owned_name(&rename.subname)) {
        (ObjectType::OBJECT_COLUMN, Some(old)) => AlterAction::RenameColumn { old, new },
        (ObjectType::OBJECT_TABCONSTRAINT, Some(old)) => AlterAction::RenameConstraint { old, new },
        _ => AlterAction::Rename(new),
    })
}

/// Converts one subcommand, which spans `tokens`.
fn read_action(
    command: &AlterTableCmd,
    table: &str,
    tokens: Range<usize>,
    source: &StatementTokens<'_>,
) -> Result<AlterAction> {
    use AlterAction as A;
    let name = to_owned_name(&command.name).unwrap_or_default();
    let if_exists = command.missing_ok;
    let cascade = command.behavior == DropBehavior::DROP_CASCADE;
    Ok(match (command.subtype, &command.def) {
        (T::AT_AddColumn, Some(Node::ColumnDef(column))) => {
            let (column, constraints) = ColumnDefinition::read(column, table, false, source)?;
            A::AddColumn { column, constraints, if_not_exists: command.missing_ok }
        }
        (T::AT_DropColumn, _) => A::DropColumn { name, if_exists, cascade },
        (T::AT_AddConstraint, Some(Node::Constraint(node))) => {
            A::AddConstraint { constraint: Constraint::read(node, None, source)?, not_valid: node.skip_validation }
        }
        (T::AT_DropConstraint, _) => A::DropConstraint { name, if_exists, cascade },
        (T::AT_ValidateConstraint, _) => A::ValidateConstraint(name),
        (T::AT_AlterConstraint, Some(Node::ATAlterConstraint(alter))) => {
            let change = ConstraintChange {
                deferral: alter.alterDeferrability.then(|| Deferral::new(alter.deferrable, alter.initdeferred)),
                enforced: alter.alterEnforceability.then_some(alter.is_enforced),
                no_inherit: alter.alterInheritability.then_some(alter.noinherit),
            };
            A::AlterConstraint(require_node(to_owned_name(&alter.conname))?, change)
        }
        (T::AT_ChangeOwner, _) => A::Owner(role_name(require_node(command.newowner.as_deref())?)),
        (T::AT_EnableRowSecurity, _) => A::RowSecurity(true),
        (T::AT_DisableRowSecurity, _) => A::RowSecurity(false),
        (T::AT_ForceRowSecurity, _) => A::ForceRowSecurity(true),
        (T::AT_NoForceRowSecurity, _) => A::ForceRowSecurity(false),
        (T::AT_AttachPartition, Some(Node::PartitionCmd(attach))) => match &attach.bound {
            Some(bound) => {
                let (bound, at) = partition_bound(bound, source);
                A::Attach(source.relation(attach.name.as_deref())?, bound, at)
            }
            None => A::AttachIndex(source.relation(attach.name.as_deref())?),
        },
        (T::AT_DetachPartition, Some(Node::PartitionCmd(detach))) => {
            let mode = if detach.concurrent { DetachMode::Concurrently } else { DetachMode::Immediate };
            A::Detach { partition: source.relation(detach.name.as_deref())?, mode }
        }
        (T::AT_DetachPartitionFinalize, Some(Node::PartitionCmd(detach))) => {
            A::Detach { partition: source.relation(detach.name.as_deref())?, mode: DetachMode::Finalize }
        }
        (T::AT_AddOf, Some(Node::TypeName(type_name))) => A::OfType(Some(source.name(&type_name.names)?)),
        (T::AT_DropOf, _) => A::OfType(None),
        (T::AT_AddInherit, Some(Node::RangeVar(parent))) => A::Inherit(source.relation(Some(parent))?),
        (T::AT_DropInherit, Some(Node::RangeVar(parent))) => A::NoInherit(source.relation(Some(parent))?),
        (T::AT_EnableRule, _) => A::SwitchRule(name, 'O'),
        (T::AT_EnableAlwaysRule, _) => A::SwitchRule(name, 'A'),
        (T::AT_EnableReplicaRule, _) => A::SwitchRule(name, 'R'),
        (T::AT_DisableRule, _) => A::SwitchRule(name, 'D'),
        (T::AT_EnableTrig, _) => A::SwitchTriggers(TriggerSelection::Named(name), "ENABLE"),
        (T::AT_EnableAlwaysTrig, _) => A::SwitchTriggers(TriggerSelection::Named(name), "ENABLE ALWAYS"),
        (T::AT_EnableReplicaTrig, _) => A::SwitchTriggers(TriggerSelection::Named(name), "ENABLE REPLICA"),
        (T::AT_DisableTrig, _) => A::SwitchTriggers(TriggerSelection::Named(name), "DISABLE"),
        (T::AT_EnableTrigAll, _) => A::SwitchTriggers(TriggerSelection::All, "ENABLE"),
        (T::AT_DisableTrigAll, _) => A::SwitchTriggers(TriggerSelection::All, "DISABLE"),
        (T::AT_EnableTrigUser, _) => A::SwitchTriggers(TriggerSelection::User, "ENABLE"),
        (T::AT_DisableTrigUser, _) => A::SwitchTriggers(TriggerSelection::User, "DISABLE"),
        _ => match column_action(command, tokens, source)? {
            Some(action) => A::AlterColumn(name, action),
            None => A::Hint(read_storage_hint(command)?),
        },
    })
}

fn column_action(
    command: &AlterTableCmd,
    tokens: Range<usize>,
    source: &StatementTokens<'_>,
) -> Result<Option<ColumnAction>> {
    let behind =
        |keyword, node| Expression::new(Some(node), source.text(source.behind(tokens.start, keyword)..tokens.end));
    Ok(Some(match (command.subtype, &command.def) {
        (T::AT_AlterColumnType, Some(Node::ColumnDef(column))) => ColumnAction::SetType {
            type_name: source.type_name(require_node(column.typeName.as_deref())?)?,
            collation: column.collClause.as_ref().map(|clause| source.name(&clause.collname)).transpose()?,
            using: column.raw_default.as_ref().map(|node| Expression {
                at: super::Position(Some(source.characters_before(source.behind(tokens.start, token::USING)))),
                ..behind(token::USING, node)
            }),
        },
        (T::AT_ColumnDefault, Some(node)) => ColumnAction::SetDefault(behind(token::DEFAULT, node)),
        (T::AT_ColumnDefault, None) => ColumnAction::DropDefault,
        (T::AT_SetNotNull, _) => ColumnAction::SetNotNull,
        (T::AT_DropNotNull, _) => ColumnAction::DropNotNull,
        (T::AT_AddIdentity, Some(Node::Constraint(node))) => {
            ColumnAction::AddIdentity(IdentityClause::read(node, source)?)
        }
        (T::AT_SetIdentity, Some(Node::List(options))) => {
            ColumnAction::SetIdentity(Box::new(SequenceOptions::read(options, false, source)?))
        }
        (T::AT_DropIdentity, _) => ColumnAction::DropIdentity { if_exists: command.missing_ok },
        (T::AT_SetExpression, _) => {
            ColumnAction::SetExpression(source.text(source.parenthesized(tokens.start)).to_owned())
        }
        (T::AT_DropExpression, _) => ColumnAction::DropExpression { if_exists: command.missing_ok },
        _ => return Ok(None),
    }))
}

/// Converts a storage or planner subcommand. Fails with 0A000 for any other subcommand.
fn read_storage_hint(command: &AlterTableCmd) -> Result<Hint> {
    let name = to_owned_name(&command.name);
    Ok(match (command.subtype, &command.def) {
        (T::AT_SetRelOptions, Some(Node::List(list))) => Hint::Parameters(storage::read_parameters(list)),
        (T::AT_ResetRelOptions, Some(Node::List(list))) => Hint::Parameters(storage::read_reset_parameters(list)?),
        (T::AT_SetOptions, Some(Node::List(list))) => {
            Hint::ColumnParameters(require_node(name)?, storage::read_parameters(list))
        }
        (T::AT_ResetOptions, Some(Node::List(list))) => {
            Hint::ColumnParameters(require_node(name)?, storage::read_reset_parameters(list)?)
        }
        (T::AT_SetStatistics, target) => {
            let target = if let Some(Node::Integer(target)) = target { *target } else { -1 };
            name.map_or(Hint::IndexStatistics(command.num, target), |name| Hint::Statistics(name, target))
        }
        (T::AT_SetStorage, Some(Node::String(mode))) => {
            Hint::Storage(require_node(name)?, storage::storage_code(Some(mode))?)
        }
        (T::AT_ClusterOn | T::AT_DropCluster, _) => Hint::Cluster(name),
        (T::AT_ReplicaIdentity, Some(Node::ReplicaIdentityStmt(identity))) => {
            Hint::ReplicaIdentity(identity.identity_type.into(), to_owned_name(&identity.name))
        }
        (T::AT_SetLogged | T::AT_SetUnLogged, _) => Hint::Unlogged(command.subtype == T::AT_SetUnLogged),
        (T::AT_SetCompression, Some(Node::String(method))) => {
            Hint::Compression(require_node(name)?, storage::compression_code(Some(method))?)
        }
        (T::AT_DropOids, _) => Hint::Nothing,
        (T::AT_SetTableSpace, _) => storage::check_tablespace(name.as_deref()).map(|()| Hint::Nothing)?,
        (T::AT_SetAccessMethod, _) => storage::check_access_method(name.as_deref()).map(|()| Hint::Nothing)?,
        (other, _) => return Err(unsupported_error(other)),
    })
}

fn unsupported_error(subcommand: T) -> Error {
    let words = match subcommand {
        T::AT_GenericOptions | T::AT_AlterColumnGenericOptions => "OPTIONS",
        _ => return not_yet("this subcommand of ALTER TABLE"),
    };
    not_yet(&format!("ALTER TABLE … {words}"))
}
