//! The oids of an object's parts: its catalog rows other than the one whose oid is the object's id.
//!
//! They are stored beside the object's statements, and both are generated from the same [`Definition`]. So a key need
//! only identify a part within those statements, and a part keeps its oid when it is renamed. A part that is not stored
//! yet has a [provisional](oids::provisional) oid.

use std::collections::BTreeMap;

use super::{
    definition::{Definition, Row},
    row::{FamilyFunction, FamilyOperator, Operator, Type, TypeKind},
};
use crate::oids;

/// Identifies a part within its object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The array of a type, or of a relation's row type.
    Array,
    /// The row type of a view or a composite type.
    RowType,
    /// A view's rule `_RETURN`.
    Rule,
    /// The default of the view's column with this `attnum`.
    Default(i16),
    /// The enum label whose `enumsortorder` has these bits.
    Label(u32),
    /// The domain's constraint with this name.
    DomainConstraint(String),
    /// The constraint of a constraint trigger.
    Constraint,
    /// A range's multirange type.
    Multirange,
    /// The array of a range's multirange type.
    MultirangeArray,
    /// The constructor of a range or its multirange at this position.
    Constructor(u32),
    /// The cast at this position among those that come with a type.
    Cast(u32),
    /// An operator by its symbol, its operand types, and the number of its namesakes in other schemas that precede it.
    Operator(String, [u32; 2], u32),
    /// The family that comes with an extension's operator class.
    Family,
    /// An operator's membership in a family, by the operand types and the strategy number.
    FamilyOperator([u32; 2], i16),
    /// A support function's membership in a family, by the operand types and the function's number.
    FamilyFunction([u32; 2], i16),
    /// The text search dictionary that comes with an extension's function.
    Dictionary,
    /// The template of that dictionary.
    Template,
}

impl Part {
    /// Returns the part that an operator is if it follows the `earlier` ones of its object.
    pub fn of_operator<'a>(name: &str, operands: [u32; 2], earlier: impl Iterator<Item = &'a Operator>) -> Self {
        let namesakes = earlier.filter(|other| other.name == name && [other.left, other.right] == operands);
        Part::Operator(name.to_owned(), operands, namesakes.count() as u32)
    }

    /// Returns the part that an operator's membership is.
    pub fn of_family_operator(row: &FamilyOperator) -> Self {
        Part::FamilyOperator([row.left, row.right], row.strategy)
    }

    /// Returns the part that a support function's membership is.
    pub fn of_family_function(row: &FamilyFunction) -> Self {
        Part::FamilyFunction([row.left, row.right], row.number)
    }
}

/// The oid of each part of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartOids(BTreeMap<Part, u32>);

impl PartOids {
    /// Returns the oid of a part, if the object has it.
    pub fn get(&self, part: &Part) -> Option<u32> {
        self.0.get(part).copied()
    }

    /// Returns the oid of a part, or a provisional one for a new part.
    pub fn get_or_provisional(&self, part: &Part) -> u32 {
        self.get(part).unwrap_or_else(oids::provisional)
    }

    /// Sets the oid of a part.
    pub fn insert(&mut self, part: Part, oid: u32) {
        self.0.insert(part, oid);
    }

    /// Returns each part with its oid.
    pub fn iter(&self) -> impl Iterator<Item = (&Part, u32)> {
        self.0.iter().map(|(part, oid)| (part, *oid))
    }

    /// Returns the sort order and the oid of each enum label, in the order of the labels.
    pub fn labels(&self) -> Vec<(f32, u32)> {
        let label = |(part, oid): (&Part, u32)| match part {
            Part::Label(bits) => Some((f32::from_bits(*bits), oid)),
            _ => None,
        };
        let mut labels = Vec::from_iter(self.iter().filter_map(label));
        labels.sort_by(|left, right| left.0.total_cmp(&right.0));
        labels
    }

    /// Returns how many consecutive oids [`Self::assign`] needs. A label takes one of two.
    pub fn oids_needed(&self) -> u32 {
        let provisional = self.iter().filter(|(_, oid)| oids::is_provisional(*oid));
        provisional.map(|(part, _)| if matches!(part, Part::Label(_)) { 2 } else { 1 }).sum()
    }

    /// Replaces the provisional oids with those from `first` on, in the order in which the parts were made.
    ///
    /// As in PostgreSQL, two enum labels with even oids are compared by those alone. So a label gets an odd oid if an
    /// even one would be out of order.
    pub fn assign(&mut self, first: u32) {
        let is_even = |oid: u32| oid.is_multiple_of(2) && !oids::is_provisional(oid);
        let mut even_labels = Vec::from_iter(self.labels().into_iter().filter(|(_, oid)| is_even(*oid)));
        let mut provisional = Vec::from_iter(self.0.iter_mut().filter(|(_, oid)| oids::is_provisional(**oid)));
        provisional.sort_unstable_by_key(|(_, oid)| **oid);

        let mut offset = 0;
        for (part, oid) in provisional {
            *oid = first + offset;
            offset += 1;
            let Part::Label(bits) = part else { continue };
            offset += 1;

            let order = f32::from_bits(*bits);
            let even = *oid + *oid % 2;
            let is_last = even_labels.last().is_none_or(|last| last.0 < order && last.1 < even);
            if is_last {
                even_labels.push((order, even));
            }
            *oid = if is_last { even } else { *oid | 1 };
        }
    }

    fn add_type(&mut self, definition: &Definition, row: &Type) {
        match &row.kind {
            TypeKind::Composite(_) => {
                self.insert(Part::RowType, row.oid);
                self.insert(Part::Array, row.array);
            }
            TypeKind::Multirange(_) => {
                self.insert(Part::Multirange, row.oid);
                self.insert(Part::MultirangeArray, row.array);
            }
            _ if row.oid == definition.id => self.insert(Part::Array, row.array),
            _ => {}
        }

        for label in row.labels().unwrap_or_default() {
            self.insert(Part::Label(label.sort_order.to_bits()), label.oid);
        }
        for constraint in row.domain().iter().flat_map(|domain| &domain.constraints) {
            self.insert(Part::DomainConstraint(constraint.name.clone()), constraint.oid);
        }
    }
}

impl FromIterator<(Part, u32)> for PartOids {
    fn from_iter<I: IntoIterator<Item = (Part, u32)>>(parts: I) -> Self {
        PartOids(BTreeMap::from_iter(parts))
    }
}

impl Definition {
    /// Returns the parts that the rows have now, for storing them.
    pub fn current_parts(&self) -> PartOids {
        // The casts of an extension's base type have no rows, as their other types may come later.
        let casts = self.parts.iter().filter(|(part, _)| matches!(part, Part::Cast(_)));
        let mut parts = PartOids::from_iter(casts.map(|(part, oid)| (part.clone(), oid)));

        let mut constructors = 0;
        let mut operators = Vec::<&Operator>::new();
        for row in &self.rows {
            match row {
                Row::Type(row) => parts.add_type(self, row),
                Row::Relation(relation) if let Some(view) = &relation.view => {
                    parts.insert(Part::Rule, view.rule);
                    for column in relation.columns.iter().filter(|column| column.default.is_some()) {
                        let part = Part::Default(column.number);
                        let oid = self.parts.get_or_provisional(&part);
                        parts.insert(part, oid);
                    }
                }
                Row::Trigger(trigger) if let Some(constraint) = &trigger.constraint => {
                    parts.insert(Part::Constraint, constraint.oid);
                }
                Row::Operator(row) => {
                    let part = Part::of_operator(&row.name, [row.left, row.right], operators.iter().copied());
                    parts.insert(part, row.oid);
                    operators.push(row);
                }
                _ if row.address().oid == self.id => {}
                Row::Function(row) => {
                    parts.insert(Part::Constructor(constructors), row.oid);
                    constructors += 1;
                }
                Row::Cast(row) => parts.insert(Part::Cast(0), row.oid),
                Row::OperatorFamily(row) => parts.insert(Part::Family, row.oid),
                Row::FamilyOperator(row) => parts.insert(Part::of_family_operator(row), row.oid),
                Row::FamilyFunction(row) => parts.insert(Part::of_family_function(row), row.oid),
                Row::TextSearchDictionary(row) => parts.insert(Part::Dictionary, row.oid),
                Row::TextSearchTemplate(row) => parts.insert(Part::Template, row.oid),
                _ => {}
            }
        }
        parts
    }

    /// Returns true if the object has this oid itself, or as a row or another part.
    pub fn has_oid(&self, oid: u32) -> bool {
        self.id == oid
            || self.rows.iter().any(|row| row.address().oid == oid)
            || self.parts.iter().any(|(_, part)| part == oid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_with_even_oids_are_in_their_order() {
        let mut parts = PartOids::default();
        let mut add = |orders: &[f32], first: u32| {
            for order in orders {
                parts.insert(Part::Label(order.to_bits()), oids::provisional());
            }
            assert_eq!(parts.oids_needed() as usize, 2 * orders.len());
            parts.assign(first);
        };

        add(&[1.0, 2.0], u32::MAX - 10);
        add(&[1.5], u32::MAX - 5);
        // The counter has wrapped.
        add(&[3.0], 20_000);
        let expected = [(1.0, u32::MAX - 9), (1.5, u32::MAX - 4), (2.0, u32::MAX - 7), (3.0, 20_001)];
        assert_eq!(parts.labels(), expected);
    }
}
