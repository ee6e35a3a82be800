//! NOT NULL constraints, with their names. Pure logic, without I/O.
//!
//! [`ColumnDescriptor::nullable`] is false only if no row has a NULL, so plans may rely on it. A constraint that is NOT
//! VALID leaves it true, and binds only writers. That mark, the name and the inheritance are annotations of the column.

use std::collections::BTreeSet;

use super::{ColumnDescriptor, TableDescriptor, annotation::AnnotationKind};
use analyzer::ddl::make_object_name;

/// The annotations of a NOT NULL constraint.
const ANNOTATIONS: [AnnotationKind; 4] = [
    AnnotationKind::NotNullName,
    AnnotationKind::NotNullNotValid,
    AnnotationKind::NotNullNoInherit,
    AnnotationKind::LocalNotNull,
];

/// The NOT NULL constraint of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotNull<'a> {
    /// The position of the column.
    pub at: usize,
    /// The constraint's name.
    pub name: &'a String,
    /// NOT VALID: rows that predate the constraint may have NULL.
    pub not_valid: bool,
    /// NO INHERIT: child tables do not inherit the constraint.
    pub no_inherit: bool,
    /// The table defines the constraint itself, so that it outlives those of the parents.
    pub is_marked_local: bool,
}

impl TableDescriptor {
    /// Returns whether a new row must not have NULL in this column.
    pub fn rejects_null(&self, column: &ColumnDescriptor) -> bool {
        !column.nullable || self.annotation(AnnotationKind::NotNullNotValid, column.id).is_some()
    }

    /// Returns the NOT NULL constraint of the column at position `at`.
    pub fn not_null(&self, at: usize) -> Option<NotNull<'_>> {
        let column = &self.columns[at];
        let name = self.family.annotations.get(&super::annotation::key(AnnotationKind::NotNullName, column.id))?;
        self.rejects_null(column).then(|| NotNull {
            at,
            name,
            not_valid: column.nullable,
            no_inherit: self.annotation(AnnotationKind::NotNullNoInherit, column.id).is_some(),
            is_marked_local: self.annotation(AnnotationKind::LocalNotNull, column.id).is_some(),
        })
    }

    /// Returns the NOT NULL constraint of the column with this name.
    pub fn not_null_on(&self, column: &str) -> Option<NotNull<'_>> {
        self.not_null(self.position(column)?)
    }

    /// Returns the NOT NULL constraint with this name.
    pub fn not_null_named(&self, name: &str) -> Option<NotNull<'_>> {
        // The names lie together, whereas each constraint takes several look-ups.
        let [first, last] = [0, u32::MAX].map(|column| super::annotation::key(AnnotationKind::NotNullName, column));
        self.family.annotations.range(first..=last).find(|(_, candidate)| *candidate == name)?;
        self.not_nulls().find(|constraint| constraint.name == name)
    }

    /// Returns the NOT NULL constraints, in the order of the columns.
    pub fn not_nulls(&self) -> impl Iterator<Item = NotNull<'_>> {
        self.visible().filter_map(|(at, _)| self.not_null(at))
    }

    /// Returns the positions of the columns whose NOT NULL constraint is NOT VALID.
    pub fn not_valid_not_nulls(&self) -> Vec<usize> {
        self.visible().filter(|(_, column)| column.nullable && self.rejects_null(column)).map(|(at, _)| at).collect()
    }

    /// Returns the positions of the columns whose NOT NULL constraint has no name yet.
    pub fn unnamed_not_nulls(&self) -> Vec<usize> {
        let is_unnamed = |column: &ColumnDescriptor| {
            self.rejects_null(column) && self.annotation(AnnotationKind::NotNullName, column.id).is_none()
        };
        self.visible().filter(|(_, column)| is_unnamed(column)).map(|(at, _)| at).collect()
    }

    /// Gives each NOT NULL constraint without a name one like `table_column_not_null`. It has a number at its end if
    /// the table has a constraint of that name, or if `is_taken` says so.
    pub fn name_not_nulls(&mut self, is_taken: impl Fn(&str) -> bool) {
        let named = self.not_nulls().map(|constraint| constraint.name);
        let mut names_in_use = BTreeSet::from_iter(self.names_beside_not_nulls().chain(named).cloned());
        for at in self.unnamed_not_nulls() {
            let labels = std::iter::once("not_null".to_owned()).chain((1..u32::MAX).map(|n| format!("not_null{n}")));
            let mut names = labels.map(|label| make_object_name([&self.name, &self.columns[at].name], &label));
            let name = names.find(|name| !names_in_use.contains(name) && !is_taken(name));
            names_in_use.extend(name.clone());
            self.annotate(AnnotationKind::NotNullName, self.columns[at].id, name);
        }
    }

    /// Sets whether the column at position `at`, which gets or has a NOT NULL constraint, may have NULL in old rows.
    pub fn set_not_null(&mut self, at: usize, not_valid: bool) {
        self.columns[at].nullable = not_valid;
        self.annotate(AnnotationKind::NotNullNotValid, self.columns[at].id, not_valid.then(String::new));
    }

    /// Removes the NOT NULL constraint of the column at position `at`.
    pub fn drop_not_null(&mut self, at: usize) {
        self.columns[at].nullable = true;
        for kind in ANNOTATIONS {
            self.annotate(kind, self.columns[at].id, None);
        }
    }
}
