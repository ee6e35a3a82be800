//! The operators that sort and group the values of a type: those of its default operator classes (manual, 36.16.6).

use std::sync::Arc;

use pg::{
    Result, SqlState,
    catalog::{BTREE, HASH, OperatorClass, builtin},
    oid,
};

use super::{Coercion, is_polymorphic};
use crate::{analyzer::Analyzer, lookups::Lookup, syntax::error_at};

const LESS: i16 = 1;
const EQUAL: i16 = 3;
const GREATER: i16 = 5;
const HASH_EQUAL: i16 = 1;

/// The oids of a type's default comparison operators, with 0 for those that it lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SortOperators {
    /// The operator of ascending order.
    pub less: u32,
    /// The operator that groups values.
    pub equal: u32,
    /// The operator of descending order.
    pub greater: u32,
    /// Whether `equal` has a hash function.
    pub hashable: bool,
}

/// The oids of the types in which a foreign key compares a referenced column with a referencing one. None is a domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyEquality {
    /// The type in which the operator takes the referenced column.
    pub referenced: u32,
    /// The type in which the operator takes the referencing column.
    pub referencing: u32,
    /// The type whose own equality gives the operator's result, once both columns are cast to it.
    pub common: u32,
}

impl Analyzer<'_> {
    /// Chooses the equality of a foreign key from the referenced type's B-tree class, as PostgreSQL does: the operator
    /// of its family for both types, or else its own after implicit casts. Returns `None` if there is neither.
    pub fn key_equality(&self, referenced: u32, referencing: u32) -> Option<KeyEquality> {
        let referenced_base = self.base_type(referenced);
        let referencing_base = self.base_type(referencing);
        let class = self.default_operator_class(referenced, BTREE);
        let input = class.as_ref().map_or(referenced_base, |class| class.input_type);

        let family_operators = class.map_or(&[][..], |class| builtin::family_operators(class.family));
        if family_operators.iter().any(|row| (row.left, row.right, row.strategy) == (input, referencing_base, EQUAL)) {
            // `text` has an implicit cast to `name`, which truncates it.
            let is_wider =
                referencing_base != oid::NAME && self.can_coerce(input, referencing_base, Coercion::Implicit);
            let common = if is_wider { referencing_base } else { input };
            return Some(KeyEquality { referenced: input, referencing: referencing_base, common });
        }

        if !self.can_coerce_all(&[referenced, referencing], &[input, input], Coercion::Implicit) {
            return None;
        }
        if is_polymorphic(input) || input == oid::RECORD {
            let common = referenced_base;
            return Some(KeyEquality { referenced: referenced_base, referencing: referencing_base, common });
        }
        Some(KeyEquality { referenced: input, referencing: input, common: input })
    }

    /// Returns the default operator class of an access method for a type, or for one that it converts to for free.
    pub fn default_operator_class(&self, ty: u32, method: u32) -> Option<Arc<OperatorClass>> {
        let ty = self.base_type(ty);
        let exact = || self.recorded(Lookup::DefaultClass(method, ty), self.catalog.default_class(method, ty));
        // The search below gives the same for these common types, but looks for a cast to the type of each class.
        let shortcut = || match ty {
            oid::VARCHAR => builtin::default_class(method, oid::TEXT),
            _ if self.is_binary_coercible(ty, oid::ANYENUM) => builtin::default_class(method, oid::ANYENUM),
            _ => None,
        };
        builtin::default_class(method, ty).or_else(exact).or_else(shortcut).or_else(|| {
            let fits = |class: &&Arc<OperatorClass>| self.is_binary_coercible(ty, class.input_type);
            let mut classes = Vec::from_iter(builtin::default_classes(method).filter(fits));
            let preferred = (self.type_category(ty).0, true);
            let is_preferred = |class: &&Arc<OperatorClass>| self.type_category(class.input_type) == preferred;
            if classes.iter().any(is_preferred) {
                classes.retain(is_preferred);
            }
            classes.pop().filter(|_| classes.is_empty()).cloned()
        })
    }

    /// Returns the default comparison operators of a type. An array or a row has only those that all its parts have.
    pub fn sort_operators(&self, ty: u32) -> SortOperators {
        // Lowering turns the values of an extension's type into texts that sort like them.
        if self.find_type(self.base_type(ty)).is_some_and(|row| pg::catalog::extension_types::is_base_type(&row)) {
            return self.sort_operators(oid::TEXT);
        }

        let member = |class: &Option<Arc<OperatorClass>>, strategy: i16| {
            let class = class.as_ref()?;
            self.catalog.family_operator(class.family, class.input_type, class.input_type, strategy)
        };
        let btree = self.default_operator_class(ty, BTREE);
        let hash = self.default_operator_class(ty, HASH);
        let hash_equal = member(&hash, HASH_EQUAL);
        let base = self.base_type(ty);
        let equal = member(&btree, EQUAL).or(hash_equal);
        let mut operators = SortOperators {
            less: member(&btree, LESS).unwrap_or(0),
            equal: equal.unwrap_or(0),
            greater: member(&btree, GREATER).unwrap_or(0),
            hashable: equal.is_some() && equal == hash_equal && base != oid::RECORD,
        };

        let parts = match btree.map(|class| class.input_type) {
            Some(oid::ANYARRAY) => Vec::from_iter(self.element_type(base)),
            Some(oid::RECORD) => {
                self.fields_of(base).iter().flat_map(|row| &row.columns).map(|field| field.ty).collect()
            }
            _ => Vec::new(),
        };
        for part in parts.into_iter().map(|part| self.sort_operators(part)) {
            let both = |whole: u32, part: u32| if part == 0 { 0 } else { whole };
            operators = SortOperators {
                less: both(operators.less, part.less),
                equal: both(operators.equal, part.equal),
                greater: both(operators.greater, part.greater),
                hashable: operators.hashable && part.hashable,
            };
        }
        operators
    }

    /// Like [`Analyzer::sort_operators`], but fails with 42883 without an equality, or with `needs_order` an order.
    pub fn require_sort_operators(&self, ty: u32, needs_order: bool, at: Option<usize>) -> Result<SortOperators> {
        let operators = self.sort_operators(ty);
        let missing = |kind: &str| {
            let message = format!("could not identify an {kind} operator for type {}", self.type_text(ty));
            error_at(SqlState::UNDEFINED_FUNCTION, message, at)
        };
        if needs_order && operators.less == 0 {
            return Err(missing("ordering").with_hint("Use an explicit ordering operator or modify the query."));
        }
        if operators.equal == 0 { Err(missing("equality")) } else { Ok(operators) }
    }

    /// If an operator is `<` or `>` of a B-tree family, returns that family's equality, and whether the order descends.
    pub fn ordering_operator(&self, operator: u32) -> Option<(u32, bool)> {
        let mut members = self.catalog.memberships(operator).into_iter();
        let member = members
            .find(|row| row.method == BTREE && row.left == row.right && matches!(row.strategy, LESS | GREATER))?;
        let equal = self.catalog.family_operator(member.family, member.left, member.right, EQUAL)?;
        Some((equal, member.strategy == GREATER))
    }
}
