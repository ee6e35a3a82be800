//! JSON_TABLE (manual, 9.16.4). Each column is a query function over the item that the path of its level has found.

use std::collections::BTreeSet;

use pg::{
    Error, Result, SqlState,
    ast::{self, JsonTableColumnType as ColumnKind, Node},
    oid,
    tree::{Column, Expr, ExprKind, JsonBehaviorKind, JsonTable, JsonTableColumn, JsonTablePlan, JsonTableScan},
};

use super::query::behavior_kind;
use crate::{
    Analyzer,
    syntax::{error_at, nodes, position, required},
};

/// What the levels of one JSON_TABLE share.
struct TableState<'n> {
    passing: &'n ast::List,
    raises_errors: bool,
    /// The number of paths that have got a generated name.
    unnamed_paths: usize,
    columns: Vec<JsonTableColumn>,
}

fn columns_of(list: &ast::List) -> impl Iterator<Item = &ast::JsonTableColumn> {
    nodes(list).filter_map(|node| if let Node::JsonTableColumn(column) = node { Some(&**column) } else { None })
}

/// Fails with 42712 if two columns or paths have the same name.
fn check_names<'n>(list: &'n ast::List, used_names: &mut BTreeSet<&'n str>) -> Result<()> {
    for column in columns_of(list) {
        let (name, location) = match &column.pathspec {
            Some(path) if column.coltype == ColumnKind::JTC_NESTED => (&path.name, path.name_location),
            _ => (&column.name, column.location),
        };
        if let Some(name) = name.as_deref()
            && !used_names.insert(name)
        {
            let message = format!("duplicate JSON_TABLE column or path name: {name}");
            return Err(error_at(SqlState::DUPLICATE_ALIAS, message, position(location)));
        }
        check_names(&column.columns, used_names)?;
    }
    Ok(())
}

/// Returns the path of a column without a PATH clause: the member that has its name.
fn member_path(name: &str) -> Node {
    let escape = |letter: char| match letter {
        '"' | '\\' | ..' ' => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.to_string(),
    };
    let path = format!("$.\"{}\"", String::from_iter(name.chars().map(escape)));
    Node::A_Const(Box::new(ast::A_Const { val: Some(Node::String(path.into())), isnull: false, location: -1 }))
}

impl Analyzer<'_> {
    /// Analyses JSON_TABLE, and returns its call and its columns.
    pub(crate) fn json_table(&mut self, table: &ast::JsonTable) -> Result<(Expr, Vec<Column>)> {
        use JsonBehaviorKind::{Empty, EmptyArray, Error};
        let on_error = table.on_error.as_deref().map_or(EmptyArray, behavior_kind);
        if let Some(clause) = table.on_error.as_ref().filter(|_| !matches!(on_error, Error | Empty | EmptyArray)) {
            let error = error_at(SqlState::SYNTAX_ERROR, "invalid ON ERROR behavior", position(clause.location));
            return Err(error.with_detail("Only EMPTY [ ARRAY ] or ERROR is allowed in the top-level ON ERROR clause."));
        }

        let path = required(table.pathspec.as_deref())?;
        check_names(&table.columns, &mut path.name.as_deref().into_iter().collect())?;
        let context = self.json_document(table.context_item.as_deref())?;
        let passing = self.json_variables(&table.passing)?;

        let mut state = TableState {
            passing: &table.passing,
            raises_errors: on_error == Error,
            unnamed_paths: 0,
            columns: Vec::new(),
        };
        let plan = self.json_table_level(path, &table.columns, &mut state)?;

        let columns = Vec::from_iter(
            state.columns.iter().map(|column| self.table_function_column(&column.name, column.ty, column.typmod)),
        );
        let node = JsonTable { context, passing, on_error, plan, columns: state.columns };
        Ok((Expr::new(ExprKind::JsonTable(Box::new(node)), oid::RECORD).at(position(table.location)), columns))
    }

    /// Analyses a path with its COLUMNS clause. The columns of NESTED paths come after all others.
    fn json_table_level(
        &mut self,
        path: &ast::JsonTablePathSpec,
        list: &ast::List,
        state: &mut TableState<'_>,
    ) -> Result<JsonTablePlan> {
        let name =
            path.name.as_deref().map_or_else(|| format!("json_table_path_{}", state.unnamed_paths), str::to_owned);
        state.unnamed_paths += usize::from(path.name.is_none());
        let ExprKind::Const(path) = self.json_path(path.string.as_ref())?.kind else {
            return Err(Error::internal("a path of JSON_TABLE is no constant"));
        };

        let (nested, plain): (Vec<_>, Vec<_>) =
            columns_of(list).partition(|column| column.coltype == ColumnKind::JTC_NESTED);
        let first = state.columns.len();
        for column in plain {
            let name = required(column.name.as_ref())?.to_string();
            let expr = if column.coltype != ColumnKind::JTC_FOR_ORDINALITY {
                Some(self.json_table_value(column, &name, state.passing)?)
            } else if state.columns[first..].iter().any(|earlier| earlier.expr.is_none()) {
                return Err(error_at(
                    SqlState::SYNTAX_ERROR,
                    "only one FOR ORDINALITY column is allowed",
                    position(column.location),
                ));
            } else {
                None
            };
            let (ty, typmod) = expr.as_ref().map_or((oid::INT4, -1), |expr| (expr.ty, expr.typmod));
            state.columns.push(JsonTableColumn { name, ty, typmod, expr });
        }
        let columns = first..state.columns.len();

        let mut children = Vec::new();
        for level in nested {
            let path = required(level.pathspec.as_deref())?;
            children.push(self.nested(|analyzer| analyzer.json_table_level(path, &level.columns, state))?);
        }
        let child = children.into_iter().reduce(|left, right| JsonTablePlan::Sibling(Box::new(left), Box::new(right)));
        Ok(JsonTablePlan::Scan(Box::new(JsonTableScan {
            path,
            name,
            error_on_error: state.raises_errors,
            columns,
            child,
        })))
    }

    /// Builds the query function that computes a column.
    fn json_table_value(&mut self, column: &ast::JsonTableColumn, name: &str, passing: &ast::List) -> Result<Expr> {
        let ty = self.type_name(required(column.typeName.as_deref())?)?.0;
        let base = self.base_type(ty);
        let is_structured =
            matches!(base, oid::JSON | oid::JSONB) || self.is_row_type(base) || self.element_type(base).is_some();
        let has_query_clause =
            column.wrapper != ast::JsonWrapper::JSW_UNSPEC || column.quotes != ast::JsonQuotes::JS_QUOTES_UNSPEC;
        let op = match column.coltype {
            ColumnKind::JTC_EXISTS => ast::JsonExprOp::JSON_EXISTS_OP,
            ColumnKind::JTC_REGULAR if !is_structured && !has_query_clause => ast::JsonExprOp::JSON_VALUE_OP,
            _ => ast::JsonExprOp::JSON_QUERY_OP,
        };

        let ast::JsonTableColumn {
            typeName: type_name,
            format,
            pathspec,
            wrapper,
            quotes,
            on_empty,
            on_error,
            location,
            ..
        } = column.clone();
        let returning = Some(Box::new(ast::JsonReturning { format, ..Default::default() }));
        let call = ast::JsonFuncExpr {
            column_name: Some(name.into()),
            context_item: None,
            pathspec: pathspec.map_or_else(|| Some(member_path(name)), |path| path.string),
            passing: passing.clone(),
            output: Some(Box::new(ast::JsonOutput { typeName: type_name, returning })),
            op,
            wrapper,
            quotes,
            on_empty,
            on_error,
            location,
        };
        self.json_path_call(&call, Some(Expr::new(ExprKind::CaseTest, oid::JSONB)))
    }
}
