//! Queries (manual, chapter 7): SELECT, VALUES and set operations, with all their clauses.
//!
//! Analysis keeps a query in the form in which it was written, so that the deparser can restore its text. What the
//! planner needs beyond that, such as the columns of SEARCH and CYCLE, is added by `expansion` afterwards.

mod aggregate;
mod children;
mod depth;
mod expansion;
mod from;
mod function;
mod group;
mod join;
mod locking;
mod name;
mod recursion;
mod select;
mod set_operation;
mod sort;
mod subquery;
mod window;
mod with;

pub(crate) use self::{depth::check_plan_depth, name::figure_name};
