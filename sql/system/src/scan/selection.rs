//! `Selection`: the descriptors whose rows are built together. Pure logic, without I/O.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Object, Sequence, Table, error::SqlResult, role::protection::Policy, system_table::SystemTable,
};
use pg::{
    ObjectKind, Value,
    catalog::{CatalogRow, Relation, Type, extension_types},
    oids::{drawn_after, is_user_defined},
};

/// Stands among the ids for the rows that depend on the catalog but have no descriptor, such as that of the schema
/// `public`. No descriptor has this id.
pub(crate) const GENERAL: u32 = 0;

/// Some descriptors of a catalog. Each row of a system table belongs to exactly one descriptor, so that the rows of
/// disjoint selections are disjoint.
#[derive(Clone, Copy)]
pub(crate) struct Selection<'a> {
    pub snapshot: &'a CatalogSnapshot,
    /// The ids of tables, sequences and objects, or else of roles or of databases.
    pub ids: &'a [u32],
}

impl<'a> Selection<'a> {
    pub fn has_general_rows(self) -> bool {
        self.ids.contains(&GENERAL)
    }

    pub fn tables(self) -> impl Iterator<Item = &'a Table> {
        self.ids.iter().filter_map(move |id| self.snapshot.by_id(*id))
    }

    pub fn sequences(self) -> impl Iterator<Item = &'a Sequence> {
        self.ids.iter().filter_map(move |id| self.snapshot.sequence(*id))
    }

    pub fn objects(self) -> impl Iterator<Item = &'a Object> {
        self.ids.iter().filter_map(move |id| self.snapshot.object(*id))
    }

    pub fn of_kind(self, kind: ObjectKind) -> impl Iterator<Item = &'a Object> {
        self.objects().filter(move |object| object.kind == kind)
    }

    /// Returns the row security policies, each with its table.
    pub fn policies(self) -> impl Iterator<Item = (&'a Table, &'a Policy)> {
        let of_table = move |table: &'a Table| self.snapshot.policies_of(table.id).iter().map(move |it| (table, it));
        self.tables().flat_map(of_table)
    }

    /// Returns the typed rows of one kind in the objects, the oldest first.
    pub fn rows<R: CatalogRow>(self) -> SqlResult<Vec<Arc<R>>> {
        rows_in(self.snapshot, self.objects().filter(|object| self.snapshot.may_have_rows(object, R::CLASS)))
    }

    /// Adds a row to `table` for each typed row of one kind.
    pub fn add_rows<R: CatalogRow>(self, table: &mut SystemTable, convert: impl Fn(&R) -> Vec<Value>) -> SqlResult<()> {
        table.extend(self.rows::<R>()?.iter().map(|row| convert(row)).collect());
        Ok(())
    }

    /// Returns the types of CREATE TYPE and CREATE DOMAIN, with their arrays and multiranges.
    pub fn types(self) -> SqlResult<Vec<Arc<Type>>> {
        rows_in(self.snapshot, self.of_kind(ObjectKind::Type))
    }

    /// Returns the base types of extensions.
    pub fn base_types(self) -> SqlResult<Vec<Arc<Type>>> {
        Ok(self.types()?.into_iter().filter(|row| extension_types::is_base_type(row)).collect())
    }

    /// Returns the views and the relations of composite types.
    pub fn relations(self) -> SqlResult<Vec<Arc<Relation>>> {
        self.rows()
    }
}

/// Returns the rows of one kind in `objects`, the oldest first. Fails for an unreadable definition without an outline,
/// because leaving that object out would let pg_dump succeed with an incomplete dump.
pub(crate) fn rows_in<'a, R: CatalogRow>(
    snapshot: &CatalogSnapshot,
    objects: impl Iterator<Item = &'a Object>,
) -> SqlResult<Vec<Arc<R>>> {
    let mut rows = Vec::new();
    for object in objects {
        rows.extend(snapshot.definition_or_outline(object.id)?.all::<R>().cloned());
    }

    sort_by_age(&mut rows, |row| row.oid());
    Ok(rows)
}

/// Sorts `items` as PostgreSQL's heap has new rows: the built-in ones first, then the others in the order in which
/// their oids were drawn, even if the counter has wrapped between them.
pub(crate) fn sort_by_age<T>(items: &mut [T], oid_of: impl Fn(&T) -> u32) {
    let Some(base) = items.iter().map(&oid_of).find(|oid| is_user_defined(*oid)) else { return };
    items.sort_by_key(|item| {
        let oid = oid_of(item);
        is_user_defined(oid).then(|| drawn_after(base, oid))
    });
}
