//! Table functions (manual, 7.2.1.4): calls in FROM, ROWS FROM, XMLTABLE and JSON_TABLE. All are implicitly LATERAL.

use pg::{
    Error, Result, SqlState,
    ast::{Alias, ColumnDef, FuncCall, List, Node, RangeFunction},
    catalog::TypeKind,
    oid, pg_bail,
    tree::{self, Column, Expr, ExprKind, FromFunction, Relation},
};

use super::name::column_name;
use crate::{
    Analyzer, Place,
    scope::{aliased, check_alias_count},
    syntax::{error_at, names, nodes, position, required, start_of},
};

/// The most columns that a column definition list can have.
const MAX_DEFINITIONS: usize = 1600;

/// One function of a FROM item.
struct Call<'n> {
    expr: Expr,
    /// The name that its output column would have in a select list.
    name: String,
    /// The column definition list, which may be empty.
    definitions: &'n [Option<Node>],
}

fn definitions_error(message: &str, definitions: &[Option<Node>]) -> Error {
    let at = if let Some(Some(Node::ColumnDef(first))) = definitions.first() { position(first.location) } else { None };
    error_at(SqlState::SYNTAX_ERROR, message, at)
}

/// If a call is `unnest` of several arrays, returns a call for each.
fn split_unnest(node: &Node) -> Option<Vec<Node>> {
    let Node::FuncCall(call) = node else { return None };
    let has_clauses = !call.agg_order.is_empty() || call.agg_filter.is_some() || call.over.is_some();
    if call.args.len() < 2
        || has_clauses
        || call.agg_distinct
        || call.func_variadic
        || names(&call.funcname) != ["unnest"]
    {
        return None;
    }

    let funcname = List::from(["pg_catalog", "unnest"].map(|part| Some(Node::String(part.into()))));
    let single = |array: &Option<Node>| FuncCall {
        funcname: funcname.clone(),
        args: vec![array.clone()],
        location: call.location,
        ..FuncCall::default()
    };
    Some(call.args.iter().map(|array| Node::FuncCall(Box::new(single(array)))).collect())
}

/// Gives the only function the column definition list that follows the item's alias.
fn attach_definitions<'n>(node: &'n RangeFunction, calls: &mut [Call<'n>]) -> Result<()> {
    let refuse = |message: &str, hint: &str| Err(definitions_error(message, &node.coldeflist).with_hint(hint));
    match calls {
        _ if node.coldeflist.is_empty() => Ok(()),
        [_] if node.ordinality => refuse(
            "WITH ORDINALITY cannot be used with a column definition list",
            "Put the column definition list inside ROWS FROM().",
        ),
        [call] if call.definitions.is_empty() => {
            call.definitions = &node.coldeflist;
            Ok(())
        }
        _ if calls.iter().any(|call| !call.definitions.is_empty()) => Err(definitions_error(
            "multiple column definition lists are not allowed for the same function",
            &node.coldeflist,
        )),
        _ if node.is_rowsfrom => refuse(
            "ROWS FROM() with multiple functions cannot have a column definition list",
            "Put a separate column definition list for each function inside ROWS FROM().",
        ),
        _ => refuse(
            "UNNEST() with multiple arguments cannot have a column definition list",
            "Use separate UNNEST() calls inside ROWS FROM(), and attach a column definition list to each one.",
        ),
    }
}

fn relation_of(name: &str, function: FromFunction, columns: Vec<Column>, says_lateral: bool) -> Relation {
    let lateral = says_lateral || function.calls.iter().any(|(call, _)| call.first_var().is_some());
    Relation { columns, function: Some(function), name: name.to_owned(), lateral, ..Relation::default() }
}

impl Analyzer<'_> {
    /// Analyses a table function into an entry for the range table.
    pub(super) fn function_relation(&mut self, node: &Node) -> Result<Relation> {
        let (name, alias, lateral, (mut call, columns)) = match node {
            Node::RangeFunction(functions) => return self.calls_relation(functions),
            Node::RangeTableFunc(table) => ("xmltable", &table.alias, table.lateral, self.xml_table(table)?),
            Node::JsonTable(table) => ("json_table", &table.alias, table.lateral, self.json_table(table)?),
            _ => return Err(Error::internal("an unknown kind of item in FROM")),
        };

        self.assign_collations(&mut call)?;
        let alias_count = alias.as_ref().map_or(0, |alias| alias.colnames.len());
        check_alias_count(alias_count, columns.len(), || format!("{} function", name.to_uppercase()))?;
        let function = FromFunction { calls: vec![(call, columns.len())], ordinality: false, coldefs: vec![false] };
        aliased(relation_of(name, function, columns, lateral), alias.as_deref())
    }

    fn calls_relation(&mut self, node: &RangeFunction) -> Result<Relation> {
        let mut calls = Vec::new();
        for pair in nodes(&node.functions) {
            let Node::List(pair) = pair else { continue };
            let call = required(pair.first().and_then(Option::as_ref))?;
            let definitions = if let Some(Some(Node::List(list))) = pair.get(1) { &list[..] } else { &[] };
            let split = split_unnest(call).filter(|_| definitions.is_empty());
            for call in split.as_deref().unwrap_or(std::slice::from_ref(call)) {
                calls.push(Call { expr: self.table_call(call)?, name: column_name(call), definitions });
            }
        }

        attach_definitions(node, &mut calls)?;
        let name = calls.first().map(|call| call.name.clone()).unwrap_or_default();
        let own_alias = node.alias.as_deref().filter(|_| calls.len() == 1);

        let mut function = FromFunction { calls: Vec::new(), ordinality: node.ordinality, coldefs: Vec::new() };
        let mut columns = Vec::new();
        for call in calls {
            let call_columns = self.call_columns(&call, own_alias)?;
            function.coldefs.push(!call.definitions.is_empty());
            function.calls.push((call.expr, call_columns.len()));
            columns.extend(call_columns);
        }

        if node.ordinality {
            columns.push(tree::column("ordinality", oid::INT8, -1));
        }
        aliased(relation_of(&name, function, columns, node.lateral), node.alias.as_deref())
    }

    fn table_call(&mut self, node: &Node) -> Result<Expr> {
        let before = self.level().set_calls;
        let mut call = self.expr(node, Place::FromFunction)?;
        if !matches!(&call.kind, ExprKind::Func(call) if call.retset) {
            self.check_no_set_call_since(before)?;
        }
        self.assign_collations(&mut call)?;
        Ok(call)
    }

    /// Fails with 0A000 if the operands of a function in FROM have a set-returning call.
    fn check_no_set_call_since(&self, before: usize) -> Result<()> {
        if self.level().set_calls == before {
            return Ok(());
        }
        let message = "set-returning functions must appear at top level of FROM";
        Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, self.level().last_set_call))
    }

    /// Checks that a set-returning function or operator may stand here, and counts it. `before` is the count from
    /// before its arguments were analysed.
    pub(crate) fn check_set_call(&mut self, before: usize, at: Option<usize>) -> Result<()> {
        let place = self.level().place;
        if let Some(place) = place.refuses_sets() {
            let message = format!("set-returning functions are not allowed in {place}");
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at));
        }
        if place == Place::FromFunction {
            self.check_no_set_call_since(before)?;
        }

        let level = self.level_mut();
        level.set_calls += 1;
        level.last_set_call = at;
        Ok(())
    }

    /// Returns the columns that one function fills. `alias` is that of the item if it has no other function.
    fn call_columns(&mut self, call: &Call<'_>, alias: Option<&Alias>) -> Result<Vec<Column>> {
        let Call { expr, name, definitions } = call;
        let fields = if expr.ty == oid::RECORD && expr.as_var().is_some() { None } else { self.row_columns(expr)? };
        let fault = match (fields, expr.ty == oid::RECORD, definitions.is_empty()) {
            (Some(fields), _, true) => return Ok(fields),
            (None, true, false) => return self.defined_columns(definitions),
            (None, false, true) => return Ok(vec![self.scalar_column(expr, name, alias)?]),
            (None, true, true) => {
                let message = "a column definition list is required for functions returning \"record\"";
                return Err(error_at(SqlState::SYNTAX_ERROR, message, expr.place()));
            }
            (Some(_), true, false) => "redundant for a function with OUT parameters",
            (Some(_), false, false) => "redundant for a function returning a named composite type",
            (None, false, false) => "only allowed for functions returning \"record\"",
        };
        Err(definitions_error(&format!("a column definition list is {fault}"), definitions))
    }

    fn is_pseudo_type(&self, ty: u32) -> Result<bool> {
        Ok(matches!(self.type_row(ty)?.kind, TypeKind::Pseudo))
    }

    /// Describes the column of a function that returns no row. Its output parameter names it before the alias does.
    fn scalar_column(&self, call: &Expr, name: &str, alias: Option<&Alias>) -> Result<Column> {
        if self.is_pseudo_type(call.ty)? && !matches!(call.ty, oid::VOID | oid::CSTRING) {
            let message =
                format!("function \"{name}\" in FROM has unsupported return type {}", self.type_text(call.ty));
            return Err(error_at(SqlState::DATATYPE_MISMATCH, message, call.place()));
        }
        let function = if let ExprKind::Func(call) = &call.kind { self.catalog.function(call.oid) } else { None };
        let parameter = function.iter().flat_map(|function| function.outputs()).next().map(|output| &*output.name);
        let alias = alias.and_then(|alias| alias.aliasname.as_deref());
        Ok(Column::of(parameter.filter(|name| !name.is_empty()).or(alias).unwrap_or(name), call))
    }

    fn defined_columns(&mut self, definitions: &[Option<Node>]) -> Result<Vec<Column>> {
        if definitions.len() > MAX_DEFINITIONS {
            let message = format!("column definition lists can have at most {MAX_DEFINITIONS} entries");
            return Err(error_at(SqlState::TOO_MANY_COLUMNS, message, definitions.iter().flatten().find_map(start_of)));
        }

        let mut columns: Vec<Column> = Vec::new();
        for node in definitions.iter().flatten() {
            let Node::ColumnDef(definition) = node else { continue };
            let column = self.defined_column(definition)?;
            if columns.iter().any(|earlier| earlier.name == column.name) {
                pg_bail!(DUPLICATE_COLUMN, "column name \"{}\" specified more than once", column.name);
            }
            columns.push(column);
        }
        Ok(columns)
    }

    fn defined_column(&mut self, definition: &ColumnDef) -> Result<Column> {
        let name = definition.colname.as_deref().unwrap_or_default();
        let type_name = required(definition.typeName.as_deref())?;
        if type_name.setof {
            let message = format!("column \"{name}\" cannot be declared SETOF");
            return Err(error_at(SqlState::INVALID_TABLE_DEFINITION, message, position(definition.location)));
        }

        let (ty, typmod) = self.type_name(type_name)?;
        let mut collation = self.type_collation(ty);
        if let Some(clause) = &definition.collClause {
            let named = names(&clause.collname);
            let at = position(clause.location);
            let is_collatable = collation != 0;
            collation = self.collation_name(&named, at)?;
            if !is_collatable {
                let message = format!("collations are not supported by type {}", self.type_text(ty));
                return Err(error_at(SqlState::DATATYPE_MISMATCH, message, at));
            }
        }

        if self.is_pseudo_type(ty)? && !matches!(ty, oid::RECORD | oid::RECORD_ARRAY) {
            pg_bail!(INVALID_TABLE_DEFINITION, "column \"{name}\" has pseudo-type {}", self.type_text(ty));
        }
        Ok(Column { collation, ..tree::column(name, ty, typmod) })
    }
}
