//! Whether the types that a definition uses still mean what they meant. Their changes leave its text as it is.

use pg::{ObjectKind, catalog::Type};

use super::PastReader;
use crate::CatalogSnapshot;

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

impl PastReader<'_> {
    /// Returns whether no label was renamed in the enums that a table or type is built from. Others may be new.
    pub(super) fn has_same_labels(&self, id: u32) -> bool {
        let mut types = self.catalog.parts_of_type(id).into_iter().filter(|id| self.catalog.object(*id).is_some());
        types.all(|id| match (labels(self.catalog, id), labels(self.today, id)) {
            (Some(old), Some(new)) => old.iter().all(|label| new.contains(label)),
            _ => true,
        })
    }

    /// Returns whether a type still exists, with its labels and with the constraints of its domains.
    pub(super) fn is_same_type(&self, id: u32) -> bool {
        let has_same_checks = |id: u32| {
            let Some(part) = self.catalog.object(id).filter(|part| part.kind == ObjectKind::Type) else { return true };
            constraints(self.catalog, id) == constraints(self.today, id)
                && part.objects.iter().all(|callee| self.has_same_definition(*callee))
        };
        self.today.has(id)
            && self.has_same_labels(id)
            && self.catalog.parts_of_type(id).into_iter().all(has_same_checks)
    }
}
