//! `Definition`: the typed form of one stored object, as the catalog rows that it consists of.
//!
//! A range type, for example, has rows for the range, the multirange, their arrays, their constructors and a cast. A
//! table has its relation, its row type and that type's array, and a relation for each index.

use std::sync::Arc;

use super::{base_type::BaseType, class, object::Address, parts::PartOids, row::*};

/// The rows of one stored object or table.
#[derive(Clone, Debug, Default)]
pub struct Definition {
    /// The id of the object or table.
    pub id: u32,
    /// The rows, in any order.
    pub rows: Vec<Row>,
    /// The oids of an object's parts as it was loaded. After a change, see [`Definition::current_parts`].
    pub parts: PartOids,
    /// The functions of an extension's base type.
    pub(crate) base_type: Option<&'static BaseType>,
}

/// The struct of a variant of [`Row`].
pub trait CatalogRow: Clone + Sized + 'static {
    /// The oid of the system table that lists such rows.
    const CLASS: u32;
    /// Returns the row's oid. For a comment it is that of its subject.
    fn oid(&self) -> u32;
    /// Returns the row's schema and name. They are 0 and empty if it has none.
    fn qualified_name(&self) -> (u32, &str);
    /// Returns the struct in `row`, if it is of this kind.
    fn of(row: &Row) -> Option<&Arc<Self>>;
    /// Like [`CatalogRow::of`], for a change.
    fn of_mut(row: &mut Row) -> Option<&mut Arc<Self>>;
    /// Wraps the struct.
    fn into_row(self) -> Row;
}

macro_rules! rows {
    ($($name:ident, $class:ident, |$row:ident| $oid:expr, $qualified:expr;)*) => {
        /// A catalog row of any kind.
        #[derive(Clone, Debug)]
        pub enum Row {
            $(#[doc = concat!("See [`", stringify!($name), "`].")] $name(Arc<$name>),)*
        }

        impl Row {
            /// Returns the row's class and oid.
            pub fn address(&self) -> Address {
                match self {
                    $(Row::$name(row) => Address::new(class::$class, row.oid()),)*
                }
            }

            /// Returns the row's schema and name. They are 0 and empty if it has none.
            pub fn qualified_name(&self) -> (u32, &str) {
                match self {
                    $(Row::$name(row) => row.qualified_name(),)*
                }
            }
        }

        $(impl CatalogRow for $name {
            const CLASS: u32 = class::$class;

            fn oid(&self) -> u32 {
                let $row = self;
                $oid
            }
            fn qualified_name(&self) -> (u32, &str) {
                let $row = self;
                let _ = $row;
                $qualified
            }
            fn of(row: &Row) -> Option<&Arc<Self>> {
                if let Row::$name(row) = row { Some(row) } else { None }
            }
            fn of_mut(row: &mut Row) -> Option<&mut Arc<Self>> {
                if let Row::$name(row) = row { Some(row) } else { None }
            }
            fn into_row(self) -> Row {
                Row::$name(Arc::new(self))
            }
        })*
    };
}

rows! {
    Schema, PG_NAMESPACE, |row| row.oid, (0, &row.name);
    Type, PG_TYPE, |row| row.oid, (row.namespace, &row.name);
    Cast, PG_CAST, |row| row.oid, (0, "");
    Function, PG_PROC, |row| row.oid, (row.namespace, &row.name);
    Aggregate, PG_AGGREGATE, |row| row.oid, (0, "");
    Operator, PG_OPERATOR, |row| row.oid, (row.namespace, &row.name);
    OperatorClass, PG_OPCLASS, |row| row.oid, (row.namespace, &row.name);
    OperatorFamily, PG_OPFAMILY, |row| row.oid, (row.namespace, &row.name);
    FamilyOperator, PG_AMOP, |row| row.oid, (0, "");
    FamilyFunction, PG_AMPROC, |row| row.oid, (0, "");
    Collation, PG_COLLATION, |row| row.oid, (row.namespace, &row.name);
    Relation, PG_CLASS, |row| row.oid, (row.namespace, &row.name);
    Rule, PG_REWRITE, |row| row.oid, (0, &row.name);
    Trigger, PG_TRIGGER, |row| row.oid, (0, &row.name);
    Statistics, PG_STATISTIC_EXT, |row| row.oid, (row.namespace, &row.name);
    TextSearchConfiguration, PG_TS_CONFIG, |row| row.oid, (row.namespace, &row.name);
    TextSearchDictionary, PG_TS_DICT, |row| row.oid, (row.namespace, &row.name);
    TextSearchTemplate, PG_TS_TEMPLATE, |row| row.oid, (row.namespace, &row.name);
    Comment, PG_DESCRIPTION, |row| row.subject.oid, (0, "");
}

impl Definition {
    /// Creates the definition of the object with this id, without rows.
    pub fn new(id: u32) -> Self {
        Definition { id, ..Definition::default() }
    }

    /// Adds a row.
    pub fn push<R: CatalogRow>(&mut self, row: R) {
        self.rows.push(row.into_row());
    }

    /// Adds a type, and the array type with the oid `row.array`.
    pub fn push_with_array(&mut self, row: Type) {
        let array = row.array_type();
        self.push(row);
        self.push(array);
    }

    /// Returns the rows of one kind.
    pub fn all<R: CatalogRow>(&self) -> impl Iterator<Item = &Arc<R>> {
        self.rows.iter().filter_map(R::of)
    }

    /// Returns the rows of one kind for a change. Rows that are shared are copied first.
    pub fn all_mut<R: CatalogRow>(&mut self) -> impl Iterator<Item = &mut R> {
        self.rows.iter_mut().filter_map(R::of_mut).map(Arc::make_mut)
    }

    /// Returns the first row of one kind.
    pub fn first<R: CatalogRow>(&self) -> Option<&Arc<R>> {
        self.all().next()
    }

    /// Returns the row of one kind with this oid.
    pub fn get<R: CatalogRow>(&self, oid: u32) -> Option<&Arc<R>> {
        self.all::<R>().find(|row| row.oid() == oid)
    }

    /// Like [`Definition::get`], for a change.
    pub fn get_mut<R: CatalogRow>(&mut self, oid: u32) -> Option<&mut R> {
        self.rows.iter_mut().filter_map(R::of_mut).find(|row| row.oid() == oid).map(Arc::make_mut)
    }

    /// Removes the rows of one kind for which `keep` is false.
    pub fn retain<R: CatalogRow>(&mut self, keep: impl Fn(&R) -> bool) {
        self.rows.retain(|row| R::of(row).is_none_or(|row| keep(row)));
    }

    /// Sets or removes the comment on a row or column.
    pub fn set_comment(&mut self, subject: Address, text: Option<&str>) {
        self.retain::<Comment>(|comment| comment.subject != subject);
        if let Some(text) = text.filter(|text| !text.is_empty()) {
            self.push(Comment { subject, text: text.to_owned() });
        }
    }
}
