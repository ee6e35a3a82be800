//! Table constraints. A column constraint is converted to the equivalent table constraint.

use pg::{Error, Result, SqlState, ast as nodes, ast::ConstrType};

use super::{
    create_index::{CreateIndex, TemporalKey},
    deferral::Deferral,
    name::RelationName,
    source::{Position, StatementTokens, require_node, to_owned_name},
    storage,
    storage::Parameter,
};
use crate::ddl::policy::name_parts;

/// A table constraint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Constraint {
    /// PRIMARY KEY or UNIQUE.
    Key(KeyClause),
    /// A CHECK constraint.
    Check(CheckClause),
    /// NOT NULL as a table constraint, with the name of its column.
    NotNull(String, NotNullClause),
    /// FOREIGN KEY or REFERENCES.
    ForeignKey(ForeignKeyClause),
    /// EXCLUDE or a key WITHOUT OVERLAPS, as the index that enforces it. That has [`CreateIndex::exclusion`], and does
    /// not name its table.
    Exclusion(Box<CreateIndex>),
}

/// A PRIMARY KEY or UNIQUE constraint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyClause {
    /// The name given with CONSTRAINT.
    pub name: Option<String>,
    /// True for PRIMARY KEY, false for UNIQUE.
    pub primary: bool,
    /// The key columns; none with USING INDEX.
    pub columns: Vec<String>,
    /// The non-key columns listed after INCLUDE.
    pub included: Vec<String>,
    /// True if NULLS NOT DISTINCT was given.
    pub nulls_not_distinct: bool,
    /// When the constraint is checked.
    pub deferral: Deferral,
    /// The storage parameters of WITH.
    pub parameters: Vec<Parameter>,
    /// The name of the existing index given with USING INDEX.
    pub using_index: Option<String>,
    /// The position of the constraint.
    pub at: Position,
}

/// A CHECK constraint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckClause {
    /// The name given with CONSTRAINT.
    pub name: Option<String>,
    /// The source text of the condition.
    pub expr: String,
    /// The position of the condition.
    pub at: Position,
    /// True if NO INHERIT was given.
    pub no_inherit: bool,
    /// False if NOT ENFORCED was given.
    pub enforced: bool,
}

/// A NOT NULL constraint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotNullClause {
    /// The name given with CONSTRAINT.
    pub name: Option<String>,
    /// True if NO INHERIT was given.
    pub no_inherit: bool,
}

impl NotNullClause {
    pub(super) fn read(node: &nodes::Constraint) -> Self {
        NotNullClause { name: to_owned_name(&node.conname), no_inherit: node.is_no_inherit }
    }

    /// Merges this clause with an `earlier` one for the same column. Fails with 42601 if they contradict each other.
    pub fn merge(self, earlier: Option<&Self>, column: &str) -> Result<Self> {
        let Some(earlier) = earlier else { return Ok(self) };
        let message = match (&earlier.name, &self.name) {
            _ if earlier.no_inherit != self.no_inherit => {
                format!("conflicting NO INHERIT declaration for not-null constraint on column \"{column}\"")
            }
            (Some(first), Some(second)) if first != second => {
                format!("conflicting not-null constraint names \"{first}\" and \"{second}\"")
            }
            _ => return Ok(NotNullClause { name: self.name.or_else(|| earlier.name.clone()), ..self }),
        };
        Err(Error::new(SqlState::SYNTAX_ERROR, message))
    }
}

/// What ALTER CONSTRAINT changes. A property that it leaves alone is `None`.
#[derive(Clone, Copy, Debug)]
pub struct ConstraintChange {
    /// When a foreign key is checked.
    pub deferral: Option<Deferral>,
    /// ENFORCED, or NOT ENFORCED with `false`, of a foreign key.
    pub enforced: Option<bool>,
    /// NO INHERIT, or INHERIT with `false`, of a NOT NULL constraint.
    pub no_inherit: Option<bool>,
}

/// A FOREIGN KEY constraint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignKeyClause {
    /// The name given with CONSTRAINT.
    pub name: Option<String>,
    /// The referencing columns.
    pub columns: Vec<String>,
    /// The referenced table.
    pub parent: RelationName,
    /// The referenced columns; empty means the primary key.
    pub referenced: Vec<String>,
    /// True for MATCH FULL, false for MATCH SIMPLE.
    pub match_full: bool,
    /// The ON UPDATE action, taken when the referenced key changes.
    pub on_update: ReferentialAction,
    /// The ON DELETE action, taken when the referenced row is deleted.
    pub on_delete: ReferentialAction,
    /// The columns listed in ON DELETE SET NULL (…) or SET DEFAULT (…). Empty if there is no list.
    pub set_on_delete: Vec<String>,
    /// When the constraint is checked.
    pub deferral: Deferral,
    /// True if the last column has PERIOD.
    pub period: bool,
    /// False if NOT ENFORCED was given.
    pub enforced: bool,
    /// True for a partition's copy of a foreign key that is NOT VALID.
    pub copies_not_valid: bool,
}

/// The action on referencing rows when the referenced row is deleted or its key changes. The discriminants are part of
/// the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReferentialAction {
    /// NO ACTION: by the time the constraint is checked, each referencing row must be gone or match another referenced
    /// row.
    #[default]
    NoAction = 0,
    /// RESTRICT: there must be no referencing rows.
    Restrict = 1,
    /// CASCADE: the referencing rows are deleted or updated too.
    Cascade = 2,
    /// SET NULL: the referencing columns become NULL.
    SetNull = 3,
    /// SET DEFAULT: the referencing columns get their defaults.
    SetDefault = 4,
}

impl ReferentialAction {
    /// All actions, indexed by discriminant.
    pub const ALL: [Self; 5] = [Self::NoAction, Self::Restrict, Self::Cascade, Self::SetNull, Self::SetDefault];

    /// Returns the action's SQL keywords.
    pub fn words(self) -> &'static str {
        ["NO ACTION", "RESTRICT", "CASCADE", "SET NULL", "SET DEFAULT"][self as usize]
    }

    /// Returns the action's code in `pg_constraint`.
    pub fn letter(self) -> &'static str {
        ["a", "r", "c", "n", "d"][self as usize]
    }

    fn from_code(letter: u8) -> Result<Self> {
        require_node(Self::ALL.into_iter().find(|action| action.letter().as_bytes() == [letter]))
    }
}

impl Constraint {
    /// Converts a constraint node. For a column constraint, `column` is the column that it is attached to.
    pub(super) fn read(node: &nodes::Constraint, column: Option<&str>, source: &StatementTokens<'_>) -> Result<Self> {
        let name = to_owned_name(&node.conname);
        let deferral = Deferral::new(node.deferrable, node.initdeferred);
        let columns = |list| column.map_or_else(|| name_parts(list), |column| vec![column.to_owned()]);
        storage::check_tablespace(node.indexspace.as_deref())?;

        Ok(match node.contype {
            _ if node.without_overlaps => Constraint::Exclusion(Box::new(CreateIndex::from_temporal_key(node)?)),
            _ if node.fk_with_period != node.pk_with_period && !node.pk_attrs.is_empty() => {
                let (with, without) =
                    if node.fk_with_period { ("referencing", "referenced") } else { ("referenced", "referencing") };
                let message = format!("foreign key uses PERIOD on the {with} table but not the {without} table");
                return Err(Error::new(SqlState::INVALID_FOREIGN_KEY, message));
            }
            ConstrType::CONSTR_PRIMARY | ConstrType::CONSTR_UNIQUE => Constraint::Key(KeyClause {
                name,
                primary: node.contype == ConstrType::CONSTR_PRIMARY,
                columns: columns(&node.keys),
                included: name_parts(&node.including),
                nulls_not_distinct: node.nulls_not_distinct,
                deferral,
                parameters: storage::read_parameters(&node.options),
                using_index: to_owned_name(&node.indexname),
                at: source.clause_position(source.at(node.location)),
            }),
            ConstrType::CONSTR_CHECK => {
                let condition = source.parenthesized(source.at(node.location));
                Constraint::Check(CheckClause {
                    name,
                    at: source.clause_position(condition.start),
                    expr: source.text(condition).to_owned(),
                    no_inherit: node.is_no_inherit,
                    enforced: node.is_enforced,
                })
            }
            ConstrType::CONSTR_FOREIGN => Constraint::ForeignKey(ForeignKeyClause {
                name,
                columns: columns(&node.fk_attrs),
                parent: source.relation(node.pktable.as_deref())?,
                referenced: name_parts(&node.pk_attrs),
                match_full: node.fk_matchtype == b'f',
                on_update: ReferentialAction::from_code(node.fk_upd_action)?,
                on_delete: ReferentialAction::from_code(node.fk_del_action)?,
                set_on_delete: name_parts(&node.fk_del_set_cols),
                deferral,
                period: node.fk_with_period,
                enforced: node.is_enforced,
                copies_not_valid: false,
            }),
            ConstrType::CONSTR_EXCLUSION => Constraint::Exclusion(Box::new(CreateIndex::from_exclusion(node, source)?)),
            ConstrType::CONSTR_NOTNULL => {
                Constraint::NotNull(require_node(columns(&node.keys).pop())?, NotNullClause::read(node))
            }
            _ => return require_node(None),
        })
    }

    /// Returns the columns of a primary key, with or WITHOUT OVERLAPS. Empty for USING INDEX and other constraints.
    pub fn primary_key_columns(&self) -> Vec<&str> {
        match self {
            Constraint::Key(key) if key.primary => key.columns.iter().map(String::as_str).collect(),
            Constraint::Exclusion(create) if create.temporal_key() == Some(TemporalKey::Primary) => {
                create.keys.iter().filter_map(|key| key.column()).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The clause, if the constraint is a foreign key.
    pub fn foreign_key(&self) -> Option<&ForeignKeyClause> {
        if let Constraint::ForeignKey(key) = self { Some(key) } else { None }
    }
}
