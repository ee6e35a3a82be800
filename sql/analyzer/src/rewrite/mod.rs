//! The rewriter: turns a statement as it is written into the statements that run (manual, chapter 39).
//!
//! ```text
//!   privileges   notes what each relation is used for, before anything is replaced
//!   defaults     completes the assignments
//!   rules        adds or substitutes the actions of rules
//!   updatable    redirects a write from a view to the relation beneath it
//!   views        puts in the queries of the views that are read
//!   policies     adds the conditions of row security
//!   layout       makes the form that the planner reads, with `arbiters`
//! ```
//!
//! Defaults, rules and updatable views repeat for each statement that they produce. The target is always relation 0. A
//! relation that is replaced stays in the range table, outside FROM, until its privileges have been checked.

mod arbiters;
mod columns;
mod defaults;
mod layout;
mod policies;
mod privileges;
mod rule_body;
mod rules;
mod updatable;
mod views;

pub use self::rule_body::RuleBody;
pub(crate) use self::{
    columns::renumber,
    privileges::note_privileges,
    rules::{Origin, Product},
};

use pg::{
    Error, Result,
    catalog::StoredSql,
    tree::{BoolOp, Expr, ExprKind, Modify, Query},
};

use crate::Analyzer;

impl Analyzer<'_> {
    /// Analyses stored SQL, which sees none of the names of the statement that uses it.
    fn apart<T>(&mut self, sql: &StoredSql, work: impl FnOnce(&mut Self, &pg::ast::Node) -> Result<T>) -> Result<T> {
        let scopes = std::mem::take(&mut self.scopes);
        let result = self.stored(sql, |analyzer| analyzer.nested(|analyzer| work(analyzer, sql.node()?)));
        self.scopes = scopes;
        result
    }
}

fn modify_of(query: &mut Query) -> Result<&mut Modify> {
    query.modify.as_deref_mut().ok_or_else(|| Error::internal("a query was rewritten as a write"))
}

/// Adds a condition to WHERE.
fn add_filter(query: &mut Query, condition: Option<Expr>) {
    let conjuncts = query.filter.take().into_iter().chain(condition).flat_map(|part| match part.kind {
        ExprKind::Bool(BoolOp::And, parts) => parts,
        _ => vec![part],
    });
    query.filter = Expr::connect(BoolOp::And, conjuncts);
}
