//! The bodies of functions in SQL (manual, 36.5): their statements, in which the arguments are parameters, and the casts
//! that make the last one yield the declared result.

use std::sync::Arc;

use pg::{
    Error, Kind, Result, SqlState,
    ast::Node,
    catalog::{Function, FunctionKind, TypeKind},
    column_definitions::ResultColumn,
    oid, pg_error,
    tree::{self, Expr, FromItem, Query, Target, Var},
};

use crate::{
    analyzer::{Analyzer, Parameters},
    place::Place,
    resolve::{Coercion, is_polymorphic},
    scope::subquery_relation,
    syntax::{nodes, required},
};

/// One call of a function, as far as the analysis of its body depends on it.
#[derive(Clone, Copy, Debug)]
pub struct FunctionCall<'a> {
    /// The function.
    pub function: &'a Arc<Function>,
    /// The types of the input arguments.
    pub argument_types: &'a [u32],
    /// The collation that the arguments have in common, or 0.
    pub collation: u32,
    /// The type of the result.
    pub result: u32,
    /// The column definition list of a call in FROM.
    pub columns: Option<&'a [ResultColumn]>,
}

/// Returns the statements of a body in the form of the SQL standard.
pub fn standard_statements(body: &Node) -> Vec<&Node> {
    match body {
        Node::List(list) => nodes(list).flat_map(standard_statements).collect(),
        statement => vec![statement],
    }
}

impl Analyzer<'_> {
    /// Runs `work` with the arguments of a call as parameters, which can be named.
    fn with_arguments<T>(&mut self, call: FunctionCall<'_>, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let parameters = Parameters { types: call.argument_types.to_vec(), is_open: false };
        let outer = std::mem::replace(&mut self.parameters, parameters);
        let routine = self.source.routine.replace((Arc::clone(call.function), call.collation));
        let result = work(self);
        self.parameters = outer;
        self.source.routine = routine;
        result
    }

    /// Analyses a statement of a body. `RETURN x` gives `SELECT x`.
    fn body_query(&mut self, node: &Node) -> Result<Query> {
        let Node::ReturnStmt(statement) = node else { return self.statement(node) };
        let (target, query) = self.with_level(|this| {
            let value = this.expr(required(statement.returnval.as_ref())?, Place::SelectTarget)?;
            let mut value = this.resolve_unknown(value)?;
            this.assign_collations(&mut value)?;
            Ok(Target { name: "?column?".to_owned(), ..tree::target(value) })
        })?;

        let is_grouped = query.grouping.is_grouped || target.expr.first_agg().is_some();
        let grouping = tree::GroupClause { is_grouped, ..query.grouping };
        Ok(Query { targets: [vec![target], query.targets].concat(), grouping, ..query })
    }

    /// Analyses a body in the form of the SQL standard as it is written, without casts of the result.
    pub fn standard_body(&mut self, function: &Function, body: &Node) -> Result<Vec<Query>> {
        let function = Arc::new(function.clone());
        let statements = standard_statements(body);
        self.with_arguments(FunctionCall::declared(&function), |this| {
            statements.into_iter().map(|statement| this.body_query(statement)).collect()
        })
    }

    /// Analyses one statement of a function's body. Afterwards the analyser has the call's arguments as its
    /// parameters, so that [`Analyzer::compile`] can follow.
    pub fn function_statement(&mut self, call: FunctionCall<'_>, node: &Node) -> Result<Query> {
        self.parameters = Parameters { types: call.argument_types.to_vec(), is_open: false };
        let analyze = |this: &mut Self| this.with_arguments(call, |this| this.body_query(node));
        let query = match &call.function.sql_body {
            Some(body) => self.stored(body, analyze)?,
            None => analyze(self)?,
        };

        if matches!(node, Node::CallStmt(_)) && !query.relations.is_empty() {
            let message = "calling procedures with output arguments is not supported in SQL functions";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(query)
    }

    /// Returns the fields that the rows of a call must have, if they are known.
    pub fn result_fields(&self, call: FunctionCall<'_>) -> Result<Option<Vec<ResultColumn>>> {
        if let Some(row) = self.fields_of(call.result) {
            let field = |column: &pg::catalog::Attribute| ResultColumn {
                name: column.name.clone(),
                oid: column.ty,
                type_mod: column.typmod,
            };
            return Ok(Some(row.columns.iter().map(field).collect()));
        }

        let outputs = self.resolve_outputs(call.function, call.argument_types)?;
        if call.result != oid::RECORD || (outputs.len() < 2 && call.function.kind != FunctionKind::Procedure) {
            return Ok(call.columns.map(<[_]>::to_vec));
        }
        Ok(Some(outputs.into_iter().map(|(name, oid)| ResultColumn { name, oid, type_mod: -1 }).collect()))
    }

    /// Casts the columns of a function's last statement to its result, which must not be `void`. `last` is `None` for
    /// an empty body or a utility statement. Returns true if the columns are the fields of the result, and false if
    /// the only column is the result. Fails with 42P13 if they do not fit.
    pub fn cast_result(&mut self, call: FunctionCall<'_>, last: Option<&mut Query>) -> Result<bool> {
        let mismatch = |this: &Self, detail: String| {
            let message =
                format!("return type mismatch in function declared to return {}", this.type_text(call.result));
            Error::new(SqlState::INVALID_FUNCTION_DEFINITION, message).with_detail(detail)
        };

        let Some(query) = last.filter(|query| query.modify.is_none() || !query.targets.is_empty()) else {
            let detail = "Function's final statement must be SELECT or INSERT/UPDATE/DELETE/MERGE RETURNING.";
            return Err(mismatch(self, detail.to_owned()));
        };
        let returned = Vec::from_iter(query.outputs().map(|target| target.expr.ty));
        if is_polymorphic(call.result) {
            let message = format!("return type {} is not supported for SQL functions", self.type_text(call.result));
            return Err(Error::new(SqlState::INVALID_FUNCTION_DEFINITION, message));
        }

        let is_row = self.type_row(call.result)?.is_row();
        let fits = |this: &Self, from: u32, to: u32| this.can_coerce(from, to, Coercion::Assignment);
        match returned[..] {
            [only] if call.function.kind != FunctionKind::Procedure && fits(self, only, call.result) => {
                return self.cast_outputs(query, &[(call.result, -1)]).map(|()| false);
            }
            _ if is_row => {}
            [only] => return Err(mismatch(self, format!("Actual return type is {}.", self.type_text(only)))),
            _ => return Err(mismatch(self, "Final statement must return exactly one column.".to_owned())),
        }

        let Some(fields) = self.result_fields(call)? else { return Ok(true) };
        if let Some(at) = returned.iter().zip(&fields).position(|(from, field)| !fits(self, *from, field.oid)) {
            let from = self.type_text(returned[at]);
            let to = self.type_text(fields[at].oid);
            return Err(mismatch(
                self,
                format!("Final statement returns {from} instead of {to} at column {}.", at + 1),
            ));
        }
        if returned.len() != fields.len() {
            let amount = if returned.len() < fields.len() { "few" } else { "many" };
            return Err(mismatch(self, format!("Final statement returns too {amount} columns.")));
        }

        self.cast_outputs(query, &Vec::from_iter(fields.iter().map(|field| (field.oid, field.type_mod)))).map(|()| true)
    }

    /// Casts the outputs of a query as by assignments. If the query compares its rows, an outer query does that.
    fn cast_outputs(&mut self, query: &mut Query, types: &[(u32, i32)]) -> Result<()> {
        let is_fit = |expr: &Expr, (ty, typmod): (u32, i32)| expr.ty == ty && (typmod < 0 || typmod == expr.typmod);
        if query.outputs().zip(types).all(|(target, ty)| is_fit(&target.expr, *ty)) {
            return Ok(());
        }

        let has_keys = query.set_op.is_some()
            || !query.windows.is_empty()
            || [&query.sort, &query.grouping.keys, &query.distinct_clause.keys].iter().any(|keys| !keys.is_empty());
        if has_keys && query.ctes.iter().any(|cte| cte.write.is_some()) {
            return Err(pg::parsed::not_yet("a cast of a function's sorted result beside a WITH query that writes"));
        }
        if has_keys {
            let inner = std::mem::take(query);
            let relation = subquery_relation("*SELECT*", inner);
            let target = |(attnum, column): (i16, &tree::Column)| Target {
                name: column.name.clone(),
                ..tree::target(column.reference(Var { relation: 0, attnum, levels_up: 0 }))
            };
            query.targets = (1..).zip(&relation.columns).map(target).collect();
            query.relations = vec![relation];
            query.from = vec![FromItem::Relation(0)];
        }

        for (target, &(ty, typmod)) in query.targets.iter_mut().filter(|target| !target.junk).zip(types) {
            if !is_fit(&target.expr, (ty, typmod)) {
                let cast = self.coerce(target.expr.take(), ty, typmod, Coercion::Assignment, None)?;
                target.expr = cast.ok_or_else(|| Error::internal("a function's result has no cast"))?;
                self.assign_collations(&mut target.expr)?;
            }
        }
        Ok(())
    }

    /// Analyses the statements of a function in SQL, none of which may be a utility statement, and finishes them.
    pub fn function_body(&mut self, function: &Function, argument_types: &[u32]) -> Result<Vec<Query>> {
        let function = Arc::new(function.clone());
        let result = self.resolve_polymorphic(argument_types, &mut function.input_types.clone(), function.result)?;
        let call = FunctionCall { argument_types, result, ..FunctionCall::declared(&function) };

        let source = self.session.standard_body(&function)?;
        let parsed = if function.sql_body.is_some() { Vec::new() } else { pg::parse_within_memory(&source)? };
        let standard = function.sql_body.as_ref().map(|body| body.node().map(standard_statements)).transpose()?;
        let statements = standard.unwrap_or_else(|| parsed.iter().map(|statement| statement.node()).collect());
        let mut queries =
            statements.into_iter().map(|node| self.function_statement(call, node)).collect::<Result<Vec<_>>>()?;

        if result != oid::VOID {
            self.cast_result(call, queries.last_mut())?;
        }
        queries.into_iter().map(|query| Ok(self.compile(query)?.into_single()?.into_query())).collect()
    }

    /// Builds the cast of `$1` that an assignment of PL/pgSQL applies, ready for `eval`.
    pub fn procedural_cast(&mut self, from: u32, to: u32, typmod: i32) -> Result<Expr> {
        let value = Expr::new(tree::ExprKind::Param(1), from);
        let refusal = |this: &Self| pg_error!(CANNOT_COERCE, "cannot cast to type {}", this.type_text(to));
        let mut cast = self.coerce(value, to, typmod, Coercion::Procedural, None)?.ok_or_else(|| refusal(self))?;
        self.assign_collations(&mut cast)?;
        self.finish_expression(cast)
    }

    /// Checks the signature of a new function in SQL, and with `check_function_bodies` its body. A position in a body
    /// that is a string refers to `statement` if that contains the body as it is.
    pub fn validate_sql_function(&mut self, function: &Function, statement: &str) -> Result<()> {
        let is_refused = |ty: &u32| {
            !is_polymorphic(*ty) && self.find_type(*ty).is_some_and(|row| matches!(row.kind, TypeKind::Pseudo))
        };
        let refuse = |usage: &str, ty: u32| {
            pg_error!(INVALID_FUNCTION_DEFINITION, "SQL functions cannot {usage} type {}", self.type_text(ty))
        };

        if is_refused(&function.result) && !matches!(function.result, oid::RECORD | oid::VOID) {
            return Err(refuse("return", function.result));
        }
        if let Some(ty) = function.input_types.iter().find(|ty| is_refused(ty)) {
            return Err(refuse("have arguments of", *ty));
        }

        if !self.session.check_bodies {
            return Ok(());
        }
        self.check_body(&Arc::new(function.clone())).map_err(|error| match error.position() {
            Some(_) if function.sql_body.is_none() => locate_in_statement(error, &function.source, statement),
            _ => error.with_context(format!("SQL function \"{}\"", function.name)),
        })
    }

    fn check_body(&mut self, function: &Arc<Function>) -> Result<()> {
        let call = FunctionCall::declared(function);
        let source = self.session.standard_body(function)?;
        let parsed = if function.sql_body.is_some() { Vec::new() } else { pg::parse_within_memory(&source)? };
        if function.input_types.iter().any(|ty| is_polymorphic(*ty)) {
            return Ok(());
        }

        let standard = function.sql_body.as_ref().map(|body| body.node().map(standard_statements)).transpose()?;
        let strings = parsed.iter().map(|statement| (statement.kind() == Kind::Rows).then(|| statement.node()));
        let mut last = None;
        for node in standard.into_iter().flatten().map(Some).chain(strings) {
            let query = node.map(|node| self.function_statement(call, node)).transpose()?;
            last = query.filter(|_| !matches!(node, Some(Node::CallStmt(_))));
        }

        if function.result == oid::VOID { Ok(()) } else { self.cast_result(call, last.as_mut()).map(drop) }
    }
}

impl<'a> FunctionCall<'a> {
    /// Describes a call whose arguments and result have the declared types.
    pub fn declared(function: &'a Arc<Function>) -> Self {
        FunctionCall {
            function,
            argument_types: &function.input_types,
            collation: 0,
            result: function.result,
            columns: None,
        }
    }
}

/// Moves an error's position from `code` to the `statement` that has `code` as a string. If the string is not found,
/// `code` becomes the error's internal query instead.
pub fn locate_in_statement(error: Error, code: &str, statement: &str) -> Error {
    let Some((inner, before)) = error.position().and_then(|at| Some((at, code.get(..at)?))) else { return error };
    let dollar = || statement.find(&format!("${code}$")).map(|start| start + 1 + inner);
    let quoted = || {
        let start = statement.find(&format!("'{}'", code.replace('\'', "''")))?;
        Some(start + 1 + inner + before.matches('\'').count())
    };
    match dollar().or_else(quoted) {
        Some(at) => error.with_position(Some(at)),
        None => error.with_position(None).with_internal(code, Some(inner)),
    }
}
