//! The resolution of names and types (manual, chapter 10): which relation, type, function or operator a name means, and
//! which casts make the operands fit.

mod arguments;
mod coerce;
mod common_type;
mod function;
mod name;
mod operator;
mod ordering;
mod overload;
mod polymorphism;
pub(crate) mod text_cast;
mod type_name;
mod types;

pub use self::{
    coerce::Coercion,
    ordering::{KeyEquality, SortOperators},
    polymorphism::is_polymorphic,
};
pub(crate) use self::{
    coerce::Conversion,
    common_type::common_typmod,
    function::{CallShape, Candidate},
    overload::Choice,
};

/// The hint of an error about a value that cannot be assigned.
pub(crate) const CAST_HINT: &str = "You will need to rewrite or cast the expression.";
