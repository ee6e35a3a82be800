//! The base types of extensions. An extension describes each with a [`BaseType`], and declares it in its script with
//! `CREATE TYPE name`. To the analyser it is a base type like any other.
//!
//! ```text
//!   catalog::extension_types   its operators and casts
//!   kernel::forms              its text and binary formats, also inside arrays and rows
//!   lower                      replaces its casts, comparisons and sorts with calls of `runtime`
//! ```

mod lower;
pub(crate) mod runtime;

pub(crate) use self::lower::{lower, lower_expression};
pub(crate) use crate::kernel::{
    base_type::{BaseType, Cast, TypmodChecks, find_by_oid, find_through_arrays, find_through_domains},
    forms,
};
use crate::{
    catalog::{self, Catalog, Definition, Part, PartOids, Type, TypeKind, extension_types},
    collation::{self, LetterRules},
    node::{Expr, ExprKind},
};

/// Returns the rows that `CREATE TYPE name` makes in an extension's script: the type, its array and its operators.
/// Returns `None` if no extension has such a base type.
pub fn definition(catalog: &dyn Catalog, id: u32, parts: &PartOids, namespace: u32, name: &str) -> Option<Definition> {
    let base = super::ALL.iter().flat_map(|extension| extension.types).find(|base| base.name == name)?;
    let array = parts.get_or_provisional(&Part::Array);
    let text = catalog::type_of(rupg_types::oid::TEXT)?;
    let mut row = Type { array, functions: text.functions, ..Type::new(id, namespace, name, TypeKind::Base) };

    if base.is_text {
        row.category = text.category;
        row.collation = collation::DEFAULT;
    }
    // In PostGIS, overloads for `text` make an untyped literal a geometry rather than a geography.
    row.is_preferred = name == "geometry";
    if base.modifier.is_some() {
        // The analyser needs only to know that the type takes a modifier.
        let bit = catalog::type_of(rupg_types::oid::BIT)?.functions;
        row.functions.modifier_input = bit.modifier_input;
        row.functions.modifier_output = bit.modifier_output;
    }

    let rules = LetterRules::of_collation(catalog.default_collation().rules);
    let mut definition = Definition::new(id);
    definition.base_type = Some(super::citext::variant_for_rules(base, rules));
    definition.parts = extension_types::cast_oids(name, parts);

    let operators = extension_types::operators(&row, parts);
    definition.push_with_array(row);
    for operator in operators {
        definition.push(operator);
    }
    Some(definition)
}

/// Returns true for an extension-defined type that, unlike `citext`, does not behave like text, and for its arrays.
fn is_non_text_type(oid: u32) -> bool {
    find_through_arrays(oid).is_some_and(|(_, base)| !base.is_text)
}

/// If `expr` is a call that computes the sort key of a value of an extension-defined type, returns that value's
/// expression.
pub(crate) fn sort_key_operand(expr: &Expr) -> Option<&Expr> {
    match &expr.kind {
        ExprKind::Func(call) if call.oid == runtime::HelperFunction::Key.oid() => call.args.first(),
        _ => None,
    }
}

/// Returns true for the functions that implement GREATEST and LEAST for extension-defined types.
pub(crate) fn is_greatest_or_least(function: u32) -> bool {
    [runtime::HelperFunction::Greatest, runtime::HelperFunction::Least]
        .iter()
        .any(|candidate| candidate.oid() == function)
}

/// If `expr` is a lowered cast from or to an extension-defined type, returns the value that it converts.
pub(crate) fn cast_operand(expr: &Expr) -> Option<&Expr> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    let operand = call.args.first().filter(|_| call.oid == runtime::HelperFunction::Cast.oid())?;
    // A type modifier is applied in a second cast.
    cast_operand(operand).filter(|_| operand.ty == expr.ty).or(Some(operand))
}
