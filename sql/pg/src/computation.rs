//! Expressions and whole queries over rows that come from outside: what a plan over columns leaves to PostgreSQL's functions.
//!
//! A computation reads one relation, the rows that it is given. It may group, sort and number them, and give more or fewer rows.

use std::{fmt, sync::Arc};

use rupg_common::Result;
use rupg_exec::Plan;

use crate::{
    Facts, Names, NoHost, Statement, calls, fifteen,
    statement::{Rows, Tables},
    tree::{Column, Expr, FromItem, Query, given, over_given, target},
};

/// A query over given rows, and what its functions may know. It crosses threads.
pub struct Computation {
    /// A write without rows whose RETURNING is the query.
    plan: Plan,
    /// Those of the whole statement.
    functions: Vec<u32>,
    names: Arc<Names>,
    facts: Arc<Facts>,
}

impl fmt::Debug for Computation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Computation")
    }
}

impl Computation {
    /// `query` reads the given rows as its relation 0 and no other. 0A000 for a function that nobody has.
    pub fn new(query: Query, statement: &Statement, facts: &Arc<Facts>) -> Result<Self> {
        let (names, facts) = (Arc::clone(statement.names()), Arc::clone(facts));
        let tables = Tables::default();
        let here = calls::running(&facts, &names, &NoHost, &tables);
        let plan = rupg_exec::prepare(over_given(query, 0), &here)?.unchecked();
        drop(here);
        Ok(Computation { plan, functions: statement.query.funcs.clone(), names, facts })
    }

    /// One value for each of `exprs` and each row; they read columns of relation 0, which has `columns`.
    pub fn of_values(
        exprs: Vec<Expr>,
        columns: Vec<Column>,
        statement: &Statement,
        facts: &Arc<Facts>,
    ) -> Result<Self> {
        let query = Query {
            relations: vec![given(columns)],
            from: vec![FromItem::Relation(0)],
            targets: exprs.into_iter().map(target).collect(),
            ..Query::default()
        };
        Computation::new(query, statement, facts)
    }

    /// Runs it.
    pub fn run(&self, rows: Rows) -> Result<Rows> {
        let tables = Tables::default();
        let here = calls::running(&self.facts, &self.names, &NoHost, &tables);
        self.plan.returning(rows, &[], &here).map_err(|error| fifteen::raised(error, &self.functions))
    }
}

/// It crosses threads, as the compiler says.
const _: () = {
    const fn shared<T: Send + Sync>() {}
    shared::<Computation>();
};
