//! CALL, as a query that calls the procedure once and yields its output arguments.

use pg::{
    Error, Result,
    ast::CallStmt,
    tree::{Column, Expr, ExprKind, FromFunction, FromItem, Query, Relation, Target, Var},
};

use super::call::Call;
use crate::{
    analyzer::Analyzer,
    place::Place,
    syntax::{names, position, required},
};

impl Analyzer<'_> {
    /// Analyses CALL. Returns the call with all its input arguments, and what is written for each output parameter.
    /// Such a parameter is named as messages show it: by its quoted name, or else by its position.
    pub fn procedure_call(&mut self, statement: &CallStmt) -> Result<(Expr, Vec<(String, Expr)>)> {
        let node = required(statement.funccall.as_deref())?;
        let name = names(&node.funcname);
        let mut expr = self.in_place(Place::CallArgument, |this| {
            let args = this.operands(&node.args)?;
            this.complete_call(Call { is_procedure: true, ..Call::new(&name, args, node, position(node.location)) })
        })?;

        let ExprKind::Func(call) = &mut expr.kind else { return Err(Error::internal("CALL has no procedure")) };
        let procedure = self.function_by_oid(call.oid)?;
        let mut outputs = Vec::new();
        let args = self.complete_arguments(&procedure, std::mem::take(&mut call.args), true)?;
        for (at, argument) in args.into_iter().enumerate() {
            let parameter = procedure.arguments.get(at);
            if let Some(output) = parameter.filter(|parameter| parameter.mode.is_output()) {
                let name = if output.name.is_empty() { (at + 1).to_string() } else { format!("\"{}\"", output.name) };
                outputs.push((name, argument.clone()));
            }
            if parameter.is_none_or(|parameter| parameter.mode.is_input()) {
                call.args.push(argument);
            }
        }

        self.assign_collations(&mut expr)?;
        Ok((expr, outputs))
    }

    /// Builds the query that runs a call from [`Analyzer::procedure_call`]. It has one column of type `void` if the
    /// procedure has no output parameters.
    pub fn call_query(&self, call: Expr) -> Result<Query> {
        let ExprKind::Func(function) = &call.kind else { return Err(Error::internal("CALL has no procedure")) };
        let name = self.function_by_oid(function.oid)?.name.clone();
        let Some(outputs) = self.output_columns(&call)? else {
            return Ok(Query {
                targets: vec![Target { name, expr: call, origin: None, junk: false }],
                ..Query::default()
            });
        };

        let column = |(name, ty)| Column { name, ty, typmod: -1, collation: self.type_collation(ty), not_null: false };
        let columns = Vec::from_iter(outputs.into_iter().map(column));
        let target = |(attnum, column): (i16, &Column)| {
            let expr = column.reference(Var { relation: 0, attnum, levels_up: 0 });
            Target { name: column.name.clone(), expr, origin: None, junk: false }
        };
        let targets = (1..).zip(&columns).map(target).collect();

        let function =
            Some(FromFunction { calls: vec![(call, columns.len())], ordinality: false, coldefs: vec![false] });
        let relations = vec![Relation { columns, function, name, ..Relation::default() }];
        Ok(Query { relations, from: vec![FromItem::Relation(0)], targets, ..Query::default() })
    }
}
