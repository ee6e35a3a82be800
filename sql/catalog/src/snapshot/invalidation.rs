//! Decides which catalog changes invalidate a prepared statement (PostgreSQL manual, PREPARE, "Notes"). Pure logic,
//! without I/O.

use std::collections::BTreeSet;

use pg::ObjectKind;

use crate::{CatalogSnapshot, snapshot::SearchPathAndRole};

/// The kinds of objects whose every change invalidates all statements.
const KINDS_OF_ALL_STATEMENTS: [ObjectKind; 5] = [
    ObjectKind::Cast,
    ObjectKind::Operator,
    ObjectKind::Schema,
    ObjectKind::TextSearchConfiguration,
    ObjectKind::TextSearchDictionary,
];

impl SearchPathAndRole {
    /// Returns true if `self` and `other` search the same schemas in the same order. Their users may differ.
    pub fn has_same_path(&self, other: &SearchPathAndRole) -> bool {
        (&self.path, &self.temporary, self.temporary_at, self.builtins_at)
            == (&other.path, &other.temporary, other.temporary_at, other.builtins_at)
    }
}

impl CatalogSnapshot {
    /// Returns true if a statement that was analysed against the catalog `earlier` must be analysed again for this
    /// catalog. `used` holds the oids of the relations and functions that the statement uses.
    pub fn invalidates(&self, earlier: &CatalogSnapshot, used: &BTreeSet<u32>) -> bool {
        !self.searched().has_same_path(earlier.searched())
            || !KINDS_OF_ALL_STATEMENTS.into_iter().all(|kind| self.has_same_objects(earlier, kind))
            || used.iter().any(|oid| self.has_changed(earlier, *oid))
    }

    /// Like `invalidates`, but ignores the side effects of renaming an enum label, which renews descriptors and stored
    /// definitions. A relation or function counts as changed only if its name, columns, indexes or number of checks
    /// differ.
    pub fn invalidates_beside_labels(&self, earlier: &CatalogSnapshot, mut used: BTreeSet<u32>) -> bool {
        used.retain(|oid| {
            let [before, now] = [earlier, self].map(|catalog| {
                let id = catalog.owner_of(*oid)?;
                let shape = catalog.by_id(id).map(|table| {
                    let columns = Vec::from_iter(
                        table.columns.iter().map(|column| (&column.name, column.column_type, column.nullable)),
                    );
                    (columns, &table.indexes, table.expression_indexes.len(), table.checks.len())
                });
                Some((catalog.name_of_id(id), shape))
            });
            before != now
        });
        self.invalidates(earlier, &used)
    }

    fn has_changed(&self, earlier: &CatalogSnapshot, oid: u32) -> bool {
        let Some(id) = self.owner_of(oid).or_else(|| earlier.owner_of(oid)) else { return false };
        let [before, now] = [earlier, self].map(|catalog| {
            let parts = catalog
                .attached_to(id)
                .filter(|part| matches!(part.kind, ObjectKind::Trigger | ObjectKind::Rule | ObjectKind::Statistics));
            let protection = catalog.securable(oid).map(|object| catalog.protection(&object));
            let policy_user =
                catalog.by_id(id).filter(|table| table.family.row_security).map(|_| catalog.searched().actor);
            (
                catalog.by_id(id),
                catalog.sequence(id),
                catalog.object(id),
                Vec::from_iter(parts),
                protection,
                policy_user,
            )
        });
        before != now
    }

    /// Returns a copy of this catalog in which no new object shadows the relations and functions in `used`. The copy
    /// omits the objects of the same names that have appeared on the search path since the catalog `earlier`. Returns
    /// `None` if there are no such objects.
    pub fn without_later_namesakes(&self, earlier: &CatalogSnapshot, used: &BTreeSet<u32>) -> Option<CatalogSnapshot> {
        let mut without = None;
        for (_, name, is_function) in used.iter().filter_map(|oid| self.name_of_id(self.owner_of(*oid)?)) {
            let namesakes = self.searched().schemas().flat_map(|schema| self.ids_named(schema, name));
            for id in namesakes.filter(|id| self.name_of_id(*id) != earlier.name_of_id(*id)) {
                if self.searched().schemas().any(|schema| self.name_of_id(id) == Some((schema, name, is_function))) {
                    let catalog = without.get_or_insert_with(|| self.clone());
                    catalog.private = true;
                    catalog.remove(id);
                    catalog.remove_sequence(id);
                    catalog.remove_object(id);
                }
            }
        }
        without
    }

    /// The schema and the name of a relation or a function, and whether it is a function.
    fn name_of_id(&self, id: u32) -> Option<(&str, &str, bool)> {
        let table = self.by_id(id).map(|table| (&*table.schema, &*table.name, false));
        let sequence = self.sequence(id).map(|sequence| (&*sequence.schema, &*sequence.name, false));
        let object = self.object(id).filter(|object| matches!(object.kind, ObjectKind::View | ObjectKind::Function));
        table
            .or(sequence)
            .or(object.map(|object| (&*object.schema, &*object.name, object.kind == ObjectKind::Function)))
    }
}
