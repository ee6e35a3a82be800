//! The way to the implementations ("kernels") of types and functions, which the rupg library supplies.
//!
//! A kernel knows only built-in objects. This module tells it what else it needs, and does the rest itself:
//!
//! ```text
//!   types           registers a user-defined type on a thread when one of its values reaches a kernel
//!   kernel_catalog  the fields of rows and the text search objects, in the form that kernels read
//!   names           the text forms of regclass and its relatives
//!   modifiers       type modifiers and the names of types
//!   base_type       the base types of extensions
//!   forms           the text and binary forms of values that contain any of these
//!   text_output     the text form of any value, in a `text_buffer` that checks its growth
//!   printable       prepares a value for a kernel that prints it
//! ```

pub(crate) mod base_type;
pub(crate) mod forms;
pub(crate) mod input_values;
pub(crate) mod kernel_catalog;
mod modifiers;
pub(crate) mod names;
mod printable;
mod text_output;
pub(crate) mod types;

pub(crate) use self::{
    forms::input,
    input_values::plain_input,
    modifiers::format_with_typmod,
    printable::{may_print, printable_arguments, to_printable},
    text_output::output,
};
pub use self::{
    input_values::set_uncommitted_label_test,
    modifiers::{format_type, modifier_input, modifier_text},
    names::{is_visible, object_name},
    types::{register_type, register_value, user_types},
};
use crate::catalog;

/// The oids below this one belong to the types that the kernels know.
const FIRST_OTHER_TYPE: u32 = 10_000;

/// Returns the type below all domains.
pub(crate) fn below_domains(type_oid: u32) -> u32 {
    if type_oid < FIRST_OTHER_TYPE { type_oid } else { catalog::base_type(type_oid, -1).0 }
}

/// Returns the element type of an array type, or of a domain over one.
pub(crate) fn element_type(type_oid: u32) -> Option<u32> {
    catalog::type_of(below_domains(type_oid)).filter(|row| row.is_array()).map(|row| row.element)
}

/// Returns whether `test` holds for a type, or for one of its elements or fields at any depth. It sees no domains.
fn contains(type_oid: u32, test: &impl Fn(u32) -> bool) -> bool {
    let type_oid = below_domains(type_oid);
    test(type_oid)
        || element_type(type_oid).is_some_and(|element| contains(element, test))
        || catalog::fields(type_oid).is_some_and(|row| row.columns.iter().any(|field| contains(field.ty, test)))
}

/// Registers a type, and returns the row that the kernels have for it.
pub(crate) fn type_row(type_oid: u32) -> Option<&'static rupg_pgcatalog::builtin::TypeRow> {
    register_type(type_oid);
    rupg_pgcatalog::builtin::type_by_oid(type_oid)
}
