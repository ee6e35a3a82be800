//! The record of what an analysis has asked the catalog, with the answers.
//!
//! Another version of the catalog gives the same analysis if it gives the same answers. A look-up that found nothing
//! counts too, because a later object may hide the one that was chosen. Built-in rows never change, and are left out.

use std::{any::Any, sync::Arc};

use pg::{
    catalog::{Cast, Catalog, CatalogRow},
    hash::FastMap,
    kernel::object_name,
};

/// A question to the catalog. A pair of a number and a text is the oid of a schema and a name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Lookup {
    /// The schema with a name.
    Schema(String),
    /// The relation with a name.
    RelationNamed(u32, String),
    /// The type with a name.
    TypeNamed(u32, String),
    /// The collation with a name.
    CollationNamed(u32, String),
    /// The functions with a name.
    Functions(u32, String),
    /// The operators with a name.
    Operators(u32, String),
    /// The relation with an oid.
    Relation(u32),
    /// The type with an oid.
    Type(u32),
    /// The function with an oid.
    Function(u32),
    /// The rules of the relation with an oid.
    Rules(u32),
    /// The triggers of the relation with an oid.
    Triggers(u32),
    /// The cast from one type to another.
    Cast(u32, u32),
    /// The default operator class of an access method for a type.
    DefaultClass(u32, u32),
    /// Whether an object that a literal such as `'t'::regclass` has named still has this name.
    Identifier {
        /// The identifier type.
        ty: u32,
        /// The oid of the object.
        object: u32,
        /// The search path.
        schemas: Vec<String>,
        /// The name that the object had under that path.
        name: String,
    },
}

/// The oids of the rows that were found. Each comes with the row itself if its contents matter.
type Answer = Vec<(u32, Option<Arc<dyn Any + Send + Sync>>)>;

fn answer<R: CatalogRow + Send + Sync>(rows: impl IntoIterator<Item = Arc<R>>) -> Answer {
    rows.into_iter().map(|row| (row.oid(), Some(row as Arc<dyn Any + Send + Sync>))).collect()
}

fn oid_only(oid: Option<u32>) -> Answer {
    oid.map(|oid| (oid, None)).into_iter().collect()
}

impl Lookup {
    fn ask(&self, catalog: &dyn Catalog) -> Answer {
        match self {
            Lookup::Schema(name) => oid_only(catalog.schema_named(name).map(|schema| schema.oid)),
            Lookup::RelationNamed(schema, name) => answer(catalog.relation_named(*schema, name)),
            Lookup::TypeNamed(schema, name) => answer(catalog.type_named(*schema, name)),
            Lookup::CollationNamed(schema, name) => oid_only(catalog.collation_named(*schema, name).map(|row| row.oid)),
            Lookup::Functions(schema, name) => answer(catalog.functions_named(*schema, name)),
            Lookup::Operators(schema, name) => answer(catalog.operators_named(*schema, name)),
            Lookup::Relation(oid) => answer(catalog.relation(*oid)),
            Lookup::Type(oid) => answer(catalog.type_of(*oid)),
            Lookup::Function(oid) => answer(catalog.function(*oid)),
            Lookup::Rules(oid) => answer(catalog.rules(*oid)),
            Lookup::Triggers(oid) => answer(catalog.triggers(*oid)),
            Lookup::Cast(source, target) => oid_only(catalog.cast(*source, *target).map(|cast: Cast| cast.oid)),
            Lookup::DefaultClass(method, ty) => answer(catalog.default_class(*method, *ty)),
            Lookup::Identifier { ty, object, schemas, name } => {
                oid_only(object_name(catalog, schemas, *ty, *object).filter(|now| now == name).map(|_| *object))
            }
        }
    }
}

/// Input functions do not tell whether they have read the clock, as they do for `'today'`. So a literal is also read at
/// another time of day in the opposite season. Returns the microseconds to add to the clock for that; `None` unless the
/// `typcategory` is that of dates and times, arrays, composites or ranges.
pub fn clock_probe_shift(category: u8) -> Option<i64> {
    b"DACR".contains(&category).then_some(182 * 86_400_000_000 + 86_400_000_000 / 7)
}

/// The look-ups of one analysis.
#[derive(Clone, Debug, Default)]
pub struct Lookups {
    answers: FastMap<Lookup, Answer>,
    /// The oids of the relations that were found by name, in the order of the look-ups and perhaps repeated.
    pub(crate) named_relations: Vec<u32>,
    /// Whether the value of a literal depends on the time of the analysis, so that no other statement may reuse it.
    pub reads_clock: bool,
}

impl Lookups {
    /// Records a look-up with the rows that it has found.
    pub(crate) fn record<R: CatalogRow + Send + Sync>(&mut self, lookup: Lookup, rows: &[Arc<R>]) {
        self.answers.entry(lookup).or_insert_with(|| answer(rows.iter().cloned()));
    }

    /// Records a look-up of which only the oid of the result matters.
    pub(crate) fn record_oid(&mut self, lookup: Lookup, oid: Option<u32>) {
        self.answers.entry(lookup).or_insert_with(|| oid_only(oid));
    }

    /// Adds the look-ups of another analysis under the same catalog.
    pub fn extend(&mut self, other: Lookups) {
        self.answers.extend(other.answers);
        self.named_relations.extend(other.named_relations);
        self.reads_clock |= other.reads_clock;
    }

    /// Returns whether `catalog` gives the recorded answers.
    pub fn is_valid(&self, catalog: &dyn Catalog) -> bool {
        let identity = |(oid, row): &(u32, Option<Arc<dyn Any + Send + Sync>>)| {
            (*oid, row.as_ref().map(|row| Arc::as_ptr(row).cast::<()>()))
        };
        self.answers.iter().all(|(lookup, then)| lookup.ask(catalog).iter().map(identity).eq(then.iter().map(identity)))
    }

    /// Returns each look-up with the oid of each row that it has found.
    pub fn found(&self) -> impl Iterator<Item = (&Lookup, u32)> {
        self.answers.iter().flat_map(|(lookup, rows)| rows.iter().map(move |(oid, _)| (lookup, *oid)))
    }
}
