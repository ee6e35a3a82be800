//! The conditions of a scan in one run: the bounds that they set for columns, and the rows that pass them.
//!
//! A sieve tests only the conditions that compute without the session. A condition that fails with an error lets all rows pass,
//! because the statement may never test those rows.

use std::sync::{Arc, OnceLock};

use rupg_analyze::{BoolOp, Expr, ExprKind};
use rupg_types::{Value, oid};

use crate::{
    Computation, NoHost, Run, Statement, calls,
    probes::{Probe, column_test},
    run::value_of,
    scans::{Scan, is_stable},
    statement::{Rows, Tables},
    tree::{Column, Volatility, behaviour, column, has_subquery, with_parameters},
};

/// The conditions of one scan, with the values of one run.
pub struct Sieve<'a> {
    statement: &'a Statement,
    run: &'a Run,
    /// What the conditions say of columns, each by its position from 0.
    pub tests: Probe,
    /// How many passing rows are enough, in the order of [`Scan::leading`]. `None`: all count.
    pub count: Option<usize>,
    /// The positions of the columns that the conditions read. [`Sieve::passes`] takes rows of these.
    pub columns: Vec<usize>,
    given: Vec<Column>,
    conditions: Vec<Expr>,
    computation: OnceLock<Option<Computation>>,
}

impl Statement {
    /// The sieve of one of the statement's scans.
    pub fn sieve<'a>(&'a self, run: &'a Run, scan: &Scan) -> Sieve<'a> {
        let mut sieve = Sieve {
            statement: self,
            run,
            tests: Vec::new(),
            count: None,
            columns: Vec::new(),
            given: Vec::new(),
            conditions: Vec::new(),
            computation: OnceLock::new(),
        };
        if scan.conditions.is_empty() && scan.leading.is_none() {
            return sieve;
        }
        let tables = Tables::default();
        let here = calls::running(&run.facts, &self.names, &NoHost, &tables);
        for condition in scan.conditions.iter().filter(|condition| computes_alone(condition)) {
            sieve.tests.extend(column_test(&here, condition, &run.parameters));
            sieve.add(with_parameters(condition, &run.parameters));
        }
        let number = |expr: &Expr| {
            let value = || (is_stable(expr) && computes_alone(expr)).then(|| value_of(expr, &run.parameters, &here))?;
            usize::try_from(expr.as_const().cloned().or_else(value)?.as_i64()?).ok()
        };
        let leading = scan.leading.as_ref().filter(|_| sieve.conditions.len() == scan.conditions.len());
        sieve.count = leading
            .and_then(|leading| leading.count.iter().try_fold(0, |sum: usize, expr| sum.checked_add(number(expr)?)));
        sieve
    }
}

fn computes_alone(expr: &Expr) -> bool {
    let mut is_foreign = |expr: &Expr, _| match expr.kind {
        ExprKind::Var(var) if var.attnum < 1 => Some(()),
        ExprKind::PlaceHolder(_) | ExprKind::CoerceToDomain(..) | ExprKind::CurrentOf(_) => Some(()),
        _ => None,
    };
    let (volatility, asks) = behaviour(expr);
    volatility < Volatility::Volatile && !asks && !has_subquery(expr) && expr.find(0, &mut is_foreign).is_none()
}

impl Sieve<'_> {
    fn add(&mut self, mut condition: Expr) {
        condition.each_mut(0, &mut |expr, _| {
            if let ExprKind::Var(var) = &mut expr.kind {
                let own = var.attnum as usize - 1;
                let at = self.columns.iter().position(|known| *known == own).unwrap_or_else(|| {
                    self.columns.push(own);
                    self.given.push(column("", expr.ty, expr.typmod));
                    self.columns.len() - 1
                });
                var.attnum = at as i16 + 1;
            }
            false
        });
        self.conditions.push(condition);
    }

    /// Whether each row meets the conditions. `None` when a condition fails with an error.
    pub fn passes(&self, rows: Rows) -> Option<Vec<bool>> {
        if self.conditions.is_empty() {
            return Some(vec![true; rows.len()]);
        }
        let computation = self.computation.get_or_init(|| {
            let all = Expr::new(ExprKind::Bool(BoolOp::And, self.conditions.clone()), oid::BOOL);
            Computation::of_values(vec![all], self.given.clone(), self.statement, &Arc::new(self.run.facts.clone()))
                .ok()
        });
        let results = computation.as_ref()?.run(rows).ok()?;
        Some(results.iter().map(|row| row[..] == [Value::Bool(true)]).collect())
    }
}
