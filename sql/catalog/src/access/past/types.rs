//! Whether the tables and types that a definition uses still mean what they meant. Their changes may leave its text as
//! it is, while a name in it comes to stand for another column, field or label.

use pg::{
    Catalog, ObjectKind,
    catalog::{Attribute, Type},
};

use super::PastReader;
use crate::{CatalogSnapshot, planted::Planted};

/// The kinds of objects that SQL uses without a name in its text, or by a name in a string.
const IMPLICIT_KINDS: [ObjectKind; 4] =
    [ObjectKind::Cast, ObjectKind::Collation, ObjectKind::TextSearchConfiguration, ObjectKind::TextSearchDictionary];

/// Returns the oids and texts of the labels of the enum with this id; `None` if the catalog lacks such a type.
fn labels(catalog: &CatalogSnapshot, id: u32) -> Option<Vec<(u32, String)>> {
    let definition = catalog.definition_of(id).ok()?;
    let labels = definition.all::<Type>().find_map(|row| row.labels())?;
    Some(labels.iter().map(|label| (label.oid, label.label.clone())).collect())
}

/// Returns the conditions of the domain with this id, with `None` for NOT NULL; `None` if there is no such domain.
fn constraints(catalog: &CatalogSnapshot, id: u32) -> Option<Vec<Option<String>>> {
    let definition = catalog.definition_of(id).ok()?;
    let domain = definition.all::<Type>().find_map(|row| row.domain())?;
    let checks = domain.constraints.iter().map(|constraint| constraint.check.as_ref());
    Some(checks.map(|check| check.map(|check| check.text().to_owned())).collect())
}

/// Returns the columns of the table, or the fields of the composite type, with this id.
fn fields(catalog: &CatalogSnapshot, id: u32) -> Vec<Field> {
    let relation = Catalog::relation(catalog, id);
    let columns = relation.iter().flat_map(|relation| &relation.columns);
    let field = |column: &Attribute| Field {
        number: column.number,
        name: column.name.clone(),
        type_and_collation: (column.ty, column.typmod, column.collation),
    };
    columns.map(field).collect()
}

#[derive(PartialEq, Eq)]
struct Field {
    number: i16,
    name: String,
    type_and_collation: (u32, i32, u32),
}

impl PastReader<'_> {
    /// Returns whether each column, field and label in a table or type, and in its parts, has its name and type today.
    /// Others may be new.
    pub(super) fn has_same_shape(&self, id: u32) -> bool {
        self.catalog.parts_of_type(id).into_iter().all(|part| {
            let todays_fields = fields(self.today, part);
            let has_fields = fields(self.catalog, part).iter().all(|old| todays_fields.contains(old));
            self.has_same_labels(part) && (has_fields || self.has_planted(Planted::IgnoreChangedFields))
        })
    }

    /// Returns whether the database has the casts, collations and means of text search that it had then.
    pub(super) fn has_same_conversions(&self) -> bool {
        IMPLICIT_KINDS.into_iter().all(|kind| self.then.of_kind(kind).eq(self.today.of_kind(kind)))
    }

    fn has_same_labels(&self, id: u32) -> bool {
        let Some(old) = self.catalog.object(id).and_then(|_| labels(self.catalog, id)) else { return true };
        labels(self.today, id).is_none_or(|new| old.iter().all(|label| new.contains(label)))
    }

    /// Returns whether a table or composite type has today a field that it lacked then.
    pub(super) fn has_new_fields(&self, id: u32) -> bool {
        fields(self.today, id).len() > fields(self.catalog, id).len()
    }

    /// Returns whether a value of a table's or composite type still has all its fields, under whatever names.
    pub(super) fn has_all_fields(&self, id: u32) -> bool {
        let todays_fields = fields(self.today, id);
        fields(self.catalog, id).iter().all(|old| todays_fields.iter().any(|new| new.number == old.number))
    }

    /// Returns whether a type still exists, with its shape and with the constraints of its domains.
    pub(super) fn is_same_type(&self, id: u32) -> bool {
        let has_same_checks = |id: u32| {
            let Some(part) = self.catalog.object(id).filter(|part| part.kind == ObjectKind::Type) else { return true };
            constraints(self.catalog, id) == constraints(self.today, id)
                && part.objects.iter().all(|callee| self.has_same_definition(*callee))
        };
        self.today.has(id) && self.has_same_shape(id) && self.catalog.parts_of_type(id).into_iter().all(has_same_checks)
    }
}
