//! The identity of objects: their kinds, names and addresses, and the dependencies between them (manual, 53.18).

use super::class::{PG_AMOP, PG_AMPROC, PG_CLASS};

/// The kind of a user-defined object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ObjectKind {
    /// A schema.
    Schema,
    /// A collation.
    Collation,
    /// A view.
    View,
    /// A user-defined type: an enum, a domain, a composite type or a range.
    Type,
    /// A function, a procedure or an aggregate.
    Function,
    /// An operator, together with any placeholder commutator or negator that its definition creates.
    Operator,
    /// A trigger.
    Trigger,
    /// A cast. It has neither a schema nor a name.
    Cast,
    /// An object of CREATE STATISTICS.
    Statistics,
    /// A text search configuration.
    TextSearchConfiguration,
    /// A text search dictionary.
    TextSearchDictionary,
    /// A rewrite rule on INSERT, UPDATE or DELETE.
    Rule,
    /// The query of a materialized view, stored as an internal view that users do not see.
    Query,
    /// A condition of a row security policy, stored as an internal view that users do not see.
    Condition,
    /// An operator class. That of an extension includes its family.
    OperatorClass,
    /// A user-defined operator family.
    OperatorFamily,
    /// An extension. Its members are separate objects.
    Extension,
    /// A COMMENT ON something that has no `ObjectKind`, such as a table or a column. FlareDB stores such a comment as
    /// an object of its own.
    Note,
    /// A publication. Its tables and schemas are separate objects.
    Publication,
    /// The membership of a table in a publication.
    PublishedTable,
    /// The membership of a schema's tables in a publication.
    PublishedSchema,
    /// An event trigger.
    EventTrigger,
    /// A subscription.
    Subscription,
    /// A session's temporary schema, or the schema of its TOAST tables.
    TemporarySchema,
}

impl ObjectKind {
    /// Returns true for a text search configuration or dictionary.
    pub fn is_text_search(self) -> bool {
        matches!(self, ObjectKind::TextSearchConfiguration | ObjectKind::TextSearchDictionary)
    }

    /// Returns true for an operator class or an operator family.
    pub fn is_class_or_family(self) -> bool {
        matches!(self, ObjectKind::OperatorClass | ObjectKind::OperatorFamily)
    }

    /// Returns true if every FlareDB version generates the statements of such an object, so that they are bound.
    pub fn has_generated_definition(self) -> bool {
        self.is_text_search() || self.is_class_or_family() || matches!(self, ObjectKind::Cast | ObjectKind::Statistics)
    }

    /// Returns false for the kinds that are stored as fields instead of SQL, and are unknown to the analyser.
    pub fn has_sql_definition(self) -> bool {
        use ObjectKind::{EventTrigger, Publication, PublishedSchema, PublishedTable, Subscription, TemporarySchema};
        !matches!(self, Publication | PublishedTable | PublishedSchema | EventTrigger | Subscription | TemporarySchema)
    }
}

/// The name and the dependencies of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The kind of object.
    pub kind: ObjectKind,
    /// The name of the object's schema. A trigger has the schema of its table. For a schema, this is its own name.
    pub schema: String,
    /// The object's name within its schema.
    pub name: String,
    /// The names of objects created along with this one, such as a range's multirange or an operator's commutator.
    pub others: Vec<String>,
    /// For a rule or a trigger on a table, the id of that table. `None` for one on a view.
    pub rule_of: Option<u32>,
    /// The ids of the tables that the object depends on.
    pub tables: Vec<u32>,
    /// The ids of the other objects that the object depends on.
    pub objects: Vec<u32>,
    /// The oids of the object's parts.
    pub parts: super::PartOids,
}

/// Identifies an object or a column, like PostgreSQL's `ObjectAddress`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// The oid of the system table that lists the object.
    pub class: u32,
    /// The object's oid.
    pub oid: u32,
    /// `attnum` of a column, 0 for the whole object.
    pub column: u32,
}

impl Address {
    /// Returns true for the address of an operator's or a function's membership in an operator family.
    pub fn is_family_member(self) -> bool {
        matches!(self.class, PG_AMOP | PG_AMPROC)
    }

    /// Returns the address of a whole object, rather than of one of its columns.
    pub fn new(class: u32, oid: u32) -> Self {
        Address { class, oid, column: 0 }
    }

    /// Returns the address of the whole relation with this oid.
    pub fn relation(oid: u32) -> Self {
        Address::new(PG_CLASS, oid)
    }

    /// Returns the address without its column number.
    pub fn whole(self) -> Self {
        Address { column: 0, ..self }
    }

    /// Returns true if `other` is this same address, or is a column of the relation at this address.
    pub fn covers(self, other: Address) -> bool {
        self == other || self == other.whole()
    }
}

/// A row of `pg_depend`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependency {
    /// The dependent object (`classid`, `objid`, `objsubid`).
    pub dependent: Address,
    /// The object that `dependent` depends on (`refclassid`, `refobjid`, `refobjsubid`).
    pub referenced: Address,
    /// The kind of dependency (`pg_depend.deptype`).
    pub kind: DependencyKind,
}

/// How an object depends on another (`pg_depend.deptype`). The discriminant is the letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum DependencyKind {
    /// The dependent is dropped only with CASCADE.
    Normal = b'n',
    /// The dependent is dropped with the referenced object.
    Auto = b'a',
    /// The dependent is a part of the referenced object.
    Internal = b'i',
    /// The dependent is a member of the referenced extension.
    Extension = b'e',
    /// The dependent belongs to a partition, and stems from the referenced object of the parent table.
    PartitionPri = b'P',
    /// The dependent stems from an object of a parent table, and belongs to the referenced partition.
    PartitionSec = b'S',
}

impl DependencyKind {
    /// Returns the letter of `pg_depend.deptype`.
    pub fn code(self) -> char {
        char::from(self as u8)
    }
}
