//! Relations and what belongs to them: columns, indexes, rules, triggers and statistics objects.
//!
//! A position of a column counts the visible columns from 1, like `Var.attnum`.

use crate::{catalog::stored_sql::StoredSql, node::WriteKind};

/// A table, view, sequence or index, or the fields of a composite type.
#[derive(Clone, Debug, Default)]
pub struct Relation {
    /// `pg_class.oid`. A system relation has its oid of PostgreSQL.
    pub oid: u32,
    /// The name, without its schema.
    pub name: String,
    /// The oid of the schema.
    pub namespace: u32,
    /// The kind of relation.
    pub kind: RelationKind,
    /// The oid of the row type; 0 for a sequence or an index.
    pub row_type: u32,
    /// The visible columns: neither dropped ones nor the hidden row id.
    pub columns: Vec<Attribute>,
    /// The query of a view. A system view whose rows the executor supplies has none.
    pub view: Option<View>,
    /// `reloptions` of a view, each as `name=value`.
    pub options: Vec<String>,
    /// The indexes of a table, with that of its primary key.
    pub indexes: Vec<Index>,
    /// The name and the condition of each CHECK constraint.
    pub checks: Vec<(String, StoredSql)>,
    /// The tables that this one inherits from, or the one that it is a partition of.
    pub parents: Vec<u32>,
    /// Whether the table is a partition.
    pub is_partition: bool,
    /// Whether the table has partitions or children.
    pub has_children: bool,
    /// The composite type of a typed table.
    pub of_type: u32,
    /// The highest number that an attribute of a composite type has had, even if it was dropped. 0 for other kinds.
    pub last_attribute: i16,
}

/// `pg_class.relkind`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum RelationKind {
    /// An ordinary table.
    #[default]
    Table = b'r',
    /// A partitioned table.
    Partitioned = b'p',
    /// A view.
    View = b'v',
    /// A materialized view.
    MaterializedView = b'm',
    /// A sequence.
    Sequence = b'S',
    /// An index.
    Index = b'i',
    /// An index of a partitioned table.
    PartitionedIndex = b'I',
    /// The fields of a composite type.
    Composite = b'c',
    /// A TOAST table.
    Toast = b't',
}

impl Relation {
    /// Returns the position and the column with this name.
    pub fn column_named(&self, name: &str) -> Option<(i16, &Attribute)> {
        (1..).zip(&self.columns).find(|(_, column)| column.name == name)
    }

    /// Returns the column at this position.
    pub fn column(&self, position: i16) -> Option<&Attribute> {
        self.columns.get(usize::try_from(position).ok()?.checked_sub(1)?)
    }

    /// Returns the value of an option, such as `check_option` or `security_barrier`.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find_map(|option| option.strip_prefix(name)?.strip_prefix('='))
    }

    /// Returns true if a Boolean option is on.
    pub fn has_option(&self, name: &str) -> bool {
        let is_true = |value: &str| value == "on" || ["true", "yes", "1"].iter().any(|word| word.starts_with(value));
        self.option(name).is_some_and(|value| is_true(&value.to_ascii_lowercase()))
    }

    /// Returns the index of the primary key.
    pub fn primary_key(&self) -> Option<&Index> {
        self.indexes.iter().find(|index| index.is_primary)
    }
}

/// A column of a relation.
#[derive(Clone, Debug, Default)]
pub struct Attribute {
    /// The column's name.
    pub name: String,
    /// `pg_attribute.attnum`, which exceeds the position if earlier columns were dropped.
    pub number: i16,
    /// The oid of the type.
    pub ty: u32,
    /// The type modifier, or −1.
    pub typmod: i32,
    /// The collation, or 0 if the type is not collatable.
    pub collation: u32,
    /// Whether the column has a valid NOT NULL constraint.
    pub is_not_null: bool,
    /// The DEFAULT expression. For an identity column it is the call of `nextval`.
    pub default: Option<StoredSql>,
    /// `Some` for an identity column; the value is true for GENERATED ALWAYS.
    pub identity: Option<bool>,
    /// The expression of a generated column.
    pub generated: Option<StoredSql>,
    /// Whether a generated column is computed when it is read.
    pub is_virtual: bool,
}

impl Attribute {
    /// Creates a column that may be NULL and has no default.
    pub fn new(name: &str, number: i16, ty: u32, typmod: i32, collation: u32) -> Self {
        Attribute { name: name.to_owned(), number, ty, typmod, collation, ..Attribute::default() }
    }
}

/// The definition of a view.
#[derive(Clone, Debug)]
pub struct View {
    /// `pg_rewrite.oid` of the rule `_RETURN`.
    pub rule: u32,
    /// The query: a `SelectStmt`.
    pub query: StoredSql,
}

/// An index of a table.
#[derive(Clone, Debug, Default)]
pub struct Index {
    /// `pg_class.oid`.
    pub oid: u32,
    /// The name of the index, and of its constraint if it has one.
    pub name: String,
    /// The keys, without the INCLUDE columns.
    pub keys: Vec<IndexKey>,
    /// The condition of a partial index.
    pub predicate: Option<StoredSql>,
    /// Whether the index is unique. It is also set for a key WITHOUT OVERLAPS.
    pub is_unique: bool,
    /// NULLS NOT DISTINCT.
    pub nulls_not_distinct: bool,
    /// Whether the index belongs to the primary key.
    pub is_primary: bool,
    /// Whether the index belongs to an exclusion constraint or a key WITHOUT OVERLAPS.
    pub is_exclusion: bool,
    /// `pg_constraint.oid` of the constraint that the index belongs to.
    pub constraint: u32,
    /// Whether the constraint is DEFERRABLE.
    pub is_deferrable: bool,
    /// Whether the index is fully built.
    pub is_valid: bool,
}

/// A key of an index.
#[derive(Clone, Debug, Default)]
pub struct IndexKey {
    /// The position of the column; 0 for an expression.
    pub column: i16,
    /// The expression, unless the key is a column.
    pub expression: Option<StoredSql>,
    /// The collation that the index names for the key; 0 if it is that of the column or expression.
    pub collation: u32,
    /// The operator class that the index names for the key; 0 for the default class.
    pub class: u32,
}

/// The command that fires a rule (`pg_rewrite.ev_type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum RuleEvent {
    /// UPDATE.
    Update = b'2',
    /// INSERT.
    Insert = b'3',
    /// DELETE.
    Delete = b'4',
}

/// A rewrite rule on INSERT, UPDATE or DELETE.
#[derive(Clone, Debug)]
pub struct Rule {
    /// `pg_rewrite.oid`.
    pub oid: u32,
    /// The rule's name.
    pub name: String,
    /// The oid of the table or view.
    pub relation: u32,
    /// The command that fires the rule.
    pub event: RuleEvent,
    /// INSTEAD rather than ALSO.
    pub is_instead: bool,
    /// `ev_enabled`: `O` on origin, `D` disabled, `R` on replica or `A` always.
    pub enabled: u8,
    /// The WHERE condition over OLD and NEW.
    pub condition: Option<StoredSql>,
    /// The statements; none for NOTHING.
    pub actions: Vec<StoredSql>,
}

/// A trigger.
#[derive(Clone, Debug, Default)]
pub struct Trigger {
    /// `pg_trigger.oid`.
    pub oid: u32,
    /// The trigger's name.
    pub name: String,
    /// The oid of the table or view that the trigger was created on.
    pub relation: u32,
    /// The oid of the trigger function.
    pub function: u32,
    /// `tgtype`: a union of [`Trigger::ROW`] and the constants after it.
    pub flags: i16,
    /// `tgenabled`: `O` on origin, `D` disabled, `R` on replica or `A` always.
    pub enabled: u8,
    /// `tgenabled` of the trigger's copies in partitions, which ALTER TABLE ONLY does not change.
    pub enabled_in_partitions: u8,
    /// The arguments for the function.
    pub arguments: Vec<String>,
    /// The names of the columns of UPDATE OF.
    pub columns: Vec<String>,
    /// The name of the transition table OLD TABLE.
    pub old_table: Option<String>,
    /// The name of the transition table NEW TABLE.
    pub new_table: Option<String>,
    /// The WHEN condition over OLD and NEW.
    pub condition: Option<StoredSql>,
    /// The constraint of a constraint trigger.
    pub constraint: Option<TriggerConstraint>,
}

impl Trigger {
    /// FOR EACH ROW.
    pub const ROW: i16 = 1;
    /// BEFORE.
    pub const BEFORE: i16 = 2;
    /// ON INSERT.
    pub const INSERT: i16 = 4;
    /// ON DELETE.
    pub const DELETE: i16 = 8;
    /// ON UPDATE.
    pub const UPDATE: i16 = 16;
    /// ON TRUNCATE.
    pub const TRUNCATE: i16 = 32;
    /// INSTEAD OF.
    pub const INSTEAD: i16 = 64;

    /// Returns true if the trigger has all these flags.
    pub fn has(&self, flags: i16) -> bool {
        self.flags & flags == flags
    }
}

/// The kind of statement that fires a trigger (`TG_OP`). The values are the bits of `pg_trigger.tgtype`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum Operation {
    /// INSERT and COPY FROM.
    Insert = Trigger::INSERT,
    /// An UPDATE of rows.
    Update = Trigger::UPDATE,
    /// A DELETE of rows.
    Delete = Trigger::DELETE,
    /// A TRUNCATE of the table.
    Truncate = Trigger::TRUNCATE,
}

impl From<WriteKind> for Operation {
    fn from(kind: WriteKind) -> Self {
        match kind {
            WriteKind::Insert => Operation::Insert,
            WriteKind::Delete => Operation::Delete,
            WriteKind::Update | WriteKind::Merge => Operation::Update,
        }
    }
}

/// The constraint of a constraint trigger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TriggerConstraint {
    /// `pg_constraint.oid`.
    pub oid: u32,
    /// The oid of the table after FROM.
    pub referenced: u32,
    /// DEFERRABLE.
    pub is_deferrable: bool,
    /// INITIALLY DEFERRED.
    pub is_deferred: bool,
}

/// An object of CREATE STATISTICS.
#[derive(Clone, Debug, Default)]
pub struct Statistics {
    /// `pg_statistic_ext.oid`.
    pub oid: u32,
    /// The name, without its schema.
    pub name: String,
    /// The oid of the schema.
    pub namespace: u32,
    /// The oid of the table.
    pub relation: u32,
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The expressions.
    pub expressions: Vec<StoredSql>,
    /// `stxkind`: `d` distinct counts, `f` dependencies, `m` common values and `e` expressions.
    pub kinds: Vec<u8>,
    /// The statistics target, if one was set.
    pub target: Option<i16>,
}
