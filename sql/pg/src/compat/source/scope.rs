//! The relations and column names that an expression can see, derived from the parse tree and the catalog.
//!
//! The workarounds cannot generally get these names from the analyser: it fails on a statement that has not been
//! rewritten yet.

use rupg_analyze::{Env, Params, Target, Variable, Variables, figure_colname, types};
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_sql::nodes::{Alias, CommonTableExpr, List, Node, RangeFunction, RangeVar, ResTarget, SelectStmt, WithClause};
use rupg_types::oid;

use crate::parse::sql_json;

/// The column names of a FROM item or a row, in order. A `None` entry is a gap: any number of columns whose names
/// cannot be determined before analysis.
pub(crate) type ColumnNames = Vec<Option<String>>;

/// A row that a function or a rule provides: an argument, NEW or OLD.
#[derive(Clone)]
pub(crate) struct RowVariable {
    pub name: String,
    pub columns: ColumnNames,
    /// True if the rupg library can expand `name.*` for this variable in select lists and in `ROW()`, so that FlareDB
    /// need not spell out the fields there.
    pub is_expandable: bool,
}

/// The names that are visible at one point of a statement. Inner query levels come last in each list.
#[derive(Clone)]
pub(crate) struct NameScope<'a> {
    pub env: &'a dyn Env,
    /// The types of `$1`, `$2` and so on, where they are known.
    pub parameters: &'a [u32],
    pub variables: Vec<RowVariable>,
    /// The names and types of all arguments and variables.
    types: Vec<(String, u32)>,
    /// The FROM items that are in scope.
    pub items: Vec<Node>,
    /// The WITH queries that are in scope.
    pub queries: Vec<CommonTableExpr>,
}

/// Tells whether a function in FROM returns a scalar value or a row, and gives its column names.
#[derive(PartialEq)]
enum ResultShape {
    /// The function returns a scalar value. Holds the name of its OUT parameter, if it has one.
    Scalar(Option<String>),
    Row(ColumnNames),
}

/// Returns the strings in a list of parse nodes.
pub(crate) fn strings(list: &[Option<Node>]) -> impl Iterator<Item = &str> {
    list.iter().filter_map(|node| if let Some(Node::String(name)) = node { Some(&**name) } else { None })
}

/// Returns true if the node is a reference that ends in `*`.
pub(crate) fn is_star(node: &Node) -> bool {
    let parts = match node {
        Node::ColumnRef(column) => &column.fields,
        Node::A_Indirection(fields) => &fields.indirection,
        _ => return false,
    };
    matches!(parts.last(), Some(Some(Node::A_Star(_))))
}

fn alias(item: &Node) -> Option<&Alias> {
    match item {
        Node::RangeVar(table) => table.alias.as_deref(),
        Node::RangeSubselect(query) => query.alias.as_deref(),
        Node::RangeFunction(function) => function.alias.as_deref(),
        Node::RangeTableFunc(table) => table.alias.as_deref(),
        Node::JsonTable(table) => table.alias.as_deref(),
        Node::JoinExpr(join) => join.alias.as_deref(),
        _ => None,
    }
}

/// Returns the calls of a function in FROM (several for ROWS FROM), each with its column definition list.
fn calls(function: &RangeFunction) -> impl Iterator<Item = (&Node, &List)> {
    function.functions.iter().filter_map(|pair| {
        let Some(Node::List(pair)) = pair else { return None };
        let definitions = if let Some(Some(Node::List(list))) = pair.get(1) { list } else { &function.coldeflist };
        Some((pair.first()?.as_ref()?, definitions))
    })
}

/// Returns the FROM item called `name`: either `item` itself or, if `item` is a join without an alias, one of the items
/// that it joins.
pub(crate) fn find_from_item<'n>(item: &'n Node, name: &str) -> Option<&'n Node> {
    let is_named = match (alias(item), item) {
        (Some(alias), _) => alias.aliasname.as_deref() == Some(name),
        (_, Node::RangeVar(table)) => table.relname.as_deref() == Some(name),
        (_, Node::RangeFunction(function)) => figure_colname(Some(calls(function).next()?.0)) == name,
        (_, Node::JsonTable(_)) => name == "json_table",
        (_, Node::JoinExpr(join)) => {
            return join.larg.iter().chain(&join.rarg).find_map(|side| find_from_item(side, name));
        }
        (_, Node::RangeTableSample(sample)) => return find_from_item(sample.relation.as_ref()?, name),
        _ => false,
    };
    is_named.then_some(item)
}

fn apply_column_aliases(columns: ColumnNames, aliases: &[Option<Node>]) -> ColumnNames {
    let replaced = columns.iter().take(aliases.len()).take_while(|column| column.is_some()).count();
    strings(aliases).map(|name| Some(name.to_owned())).chain(columns.into_iter().skip(replaced)).collect()
}

impl<'a> NameScope<'a> {
    /// Creates the outermost scope of a statement.
    pub(crate) fn new(env: &'a dyn Env, parameters: &'a [u32]) -> Self {
        NameScope { env, parameters, variables: Vec::new(), types: Vec::new(), items: Vec::new(), queries: Vec::new() }
    }

    /// Adds a function argument.
    pub(crate) fn declare(&mut self, name: &str, type_oid: u32) {
        self.types.push((name.to_owned(), type_oid));
        let variable = self.field_names(type_oid).map(|columns| RowVariable {
            name: name.to_owned(),
            columns,
            is_expandable: false,
        });
        self.variables.extend(variable);
    }

    /// Like `declare`, with the type given as SQL text.
    pub(crate) fn declare_as(&mut self, name: &str, type_name: &str) {
        if let Ok(Ok((type_oid, _))) = rupg_analyze::parse_type(type_name, self.env) {
            self.declare(name, type_oid);
        }
    }

    /// The innermost FROM item of this name.
    pub(crate) fn relation(&self, name: &str) -> Option<&Node> {
        self.items.iter().rev().find_map(|item| find_from_item(item, name))
    }

    /// Returns the row variable with this name, unless a FROM item of the same name shadows it.
    pub(crate) fn variable(&self, name: &str) -> Option<&RowVariable> {
        self.variables.iter().rfind(|variable| variable.name == name).filter(|_| self.relation(name).is_none())
    }

    /// Returns true if some visible FROM item is known to have this column.
    pub(crate) fn has_column(&self, name: &str) -> bool {
        self.items.iter().any(|item| self.columns(item).iter().flatten().any(|column| column == name))
    }

    /// Returns the column name of a FROM item that is a single call of a scalar function.
    pub(crate) fn scalar_column(&self, item: &Node) -> Option<String> {
        let Node::RangeFunction(function) = item else { return None };
        let [column] = <[_; 1]>::try_from(self.columns(item)).ok()?;
        column.filter(|_| calls(function).all(|call| matches!(self.call_shape(call), ResultShape::Scalar(_))))
    }

    /// The columns that `*`, `name.*` or `(expression).*` stands for.
    pub(crate) fn expand_star(&self, star: &Node) -> ColumnNames {
        let name = match star {
            Node::ColumnRef(column) if column.fields.len() == 1 => {
                return self.items.iter().flat_map(|item| self.columns(item)).collect();
            }
            Node::ColumnRef(column) => strings(&column.fields).last(),
            Node::A_Indirection(row) => match (&row.arg, row.indirection.len()) {
                (Some(Node::ColumnRef(column)), 1) if column.fields.len() == 1 => {
                    strings(&column.fields).find(|name| !self.has_column(name))
                }
                _ => None,
            },
            _ => None,
        };
        (name.and_then(|name| Some(self.variable(name)?.columns.clone())))
            .or_else(|| Some(self.columns(self.relation(name?)?)))
            .or_else(|| Some(self.analyze_target(star)?.into_iter().map(|target| Some(target.name)).collect()))
            .unwrap_or_else(|| vec![None])
    }

    /// The result columns of a statement.
    fn output_columns(&self, statement: &Node) -> ColumnNames {
        if let Node::SelectStmt(select) = statement {
            return self.select_output(select);
        }
        let Some((clause, items)) = crate::parse::walk::returning_clause(statement) else { return Vec::new() };
        self.select_output(&SelectStmt { targetList: clause.exprs.clone(), fromClause: items, ..SelectStmt::default() })
    }

    /// The result columns of a query.
    pub(crate) fn select_output(&self, select: &SelectStmt) -> ColumnNames {
        let mut inner = NameScope { items: select.fromClause.iter().flatten().cloned().collect(), ..self.clone() };
        for query in select.withClause.iter().flat_map(|with| &with.ctes) {
            if let Some(Node::CommonTableExpr(query)) = query {
                inner.queries.push(CommonTableExpr::clone(query));
            }
        }
        if let Some(first) = &select.larg {
            return inner.select_output(first);
        }
        if let Some(Some(Node::List(row))) = select.valuesLists.first() {
            let has_star = row.iter().flatten().any(is_star);
            return (1..=row.len()).map(|number| (!has_star).then(|| format!("column{number}"))).collect();
        }
        let names = |target: &Node| match target {
            Node::ResTarget(target) => match (&target.val, &target.name) {
                (Some(star), _) if is_star(star) => inner.expand_star(star),
                (_, Some(name)) => vec![Some(name.to_string())],
                (value, None) => vec![Some(figure_colname(value.as_ref()))],
            },
            _ => vec![None],
        };
        select.targetList.iter().flatten().flat_map(names).collect()
    }

    /// The columns of a FROM item.
    pub(crate) fn columns(&self, item: &Node) -> ColumnNames {
        let columns_of = |part: &Option<Node>| Vec::from_iter(part.iter().flat_map(|part| self.columns(part)));
        let columns = match item {
            Node::RangeVar(table) => self.table_columns(table).unwrap_or_else(|| vec![None]),
            Node::RangeSubselect(query) => query.subquery.iter().flat_map(|query| self.output_columns(query)).collect(),
            Node::RangeTableSample(sample) => columns_of(&sample.relation),
            Node::RangeFunction(function) => self.function_columns(function),
            Node::RangeTableFunc(table) => Vec::from_iter(table.columns.iter().map(|column| match column {
                Some(Node::RangeTableFuncCol(column)) => column.colname.as_deref().map(str::to_owned),
                _ => None,
            })),
            Node::JsonTable(table) => sql_json::column_names(&table.columns).into_iter().map(Some).collect(),
            Node::JoinExpr(join) => {
                let (left, right) = (columns_of(&join.larg), columns_of(&join.rarg));
                let mut merged = apply_column_aliases(Vec::new(), &join.usingClause);
                merged.extend(left.iter().filter(|column| join.isNatural && right.contains(column)).cloned());
                let others = left.into_iter().chain(right).filter(|column| !merged.contains(column));
                merged.iter().cloned().chain(others).collect()
            }
            _ => vec![None],
        };
        apply_column_aliases(columns, alias(item).map_or(&[], |alias| &alias.colnames))
    }

    fn table_columns(&self, table: &RangeVar) -> Option<ColumnNames> {
        let names = Vec::from_iter(table.schemaname.as_deref().into_iter().chain(table.relname.as_deref()));
        if let Some(at) = self.queries.iter().rposition(|query| names.len() == 1 && query.ctename == table.relname) {
            let (query, earlier) =
                (&self.queries[at], NameScope { queries: self.queries[..at].to_vec(), ..self.clone() });
            return Some(apply_column_aliases(earlier.output_columns(query.ctequery.as_ref()?), &query.aliascolnames));
        }
        self.field_names(match self.env.transition_table(names.last()?).filter(|_| names.len() == 1) {
            Some(relation) => self.env.catalog()?.relation(relation)?.row_type,
            None => rupg_analyze::relation_row_type(self.env, &names).ok()??,
        })
    }

    fn field_names(&self, type_oid: u32) -> Option<ColumnNames> {
        Some(
            rupg_analyze::row_type_fields(self.env, types::base(type_oid))?
                .into_iter()
                .map(|field| Some(field.0))
                .collect(),
        )
    }

    fn function_columns(&self, function: &RangeFunction) -> ColumnNames {
        let alias = function.alias.as_ref().and_then(|alias| alias.aliasname.as_deref());
        let alias = alias.filter(|_| function.functions.len() == 1);
        let columns = calls(function).flat_map(|call| match self.call_shape(call) {
            ResultShape::Row(columns) => columns,
            ResultShape::Scalar(None) => vec![Some(alias.map_or_else(|| figure_colname(Some(call.0)), str::to_owned))],
            ResultShape::Scalar(name) => vec![name],
        });
        columns.chain(function.ordinality.then(|| Some("ordinality".to_owned()))).collect()
    }

    /// Determines whether a function call in FROM returns a scalar or a row, and its column names. If all overloads of
    /// the function agree on this, no analysis is needed. Otherwise the call is analysed to find the right overload.
    fn call_shape(&self, (call, definitions): (&Node, &List)) -> ResultShape {
        if !definitions.is_empty() {
            let name = |column: &Option<Node>| match column {
                Some(Node::ColumnDef(column)) => column.colname.as_deref().map(str::to_owned),
                _ => None,
            };
            return ResultShape::Row(definitions.iter().map(name).collect());
        }
        let by_name = || {
            let Node::FuncCall(call) = call else { return None };
            let overloads = builtin::procs_named(strings(&call.funcname).last()?);
            let mut shapes = overloads.map(|row| self.result_shape(Some(row), row.rettype));
            shapes.next()?.filter(|first| shapes.all(|other| other.as_ref() == Some(first)))
        };
        let by_analysis = || {
            let expr = self.analyze_target(call)?.pop()?.expr;
            let rupg_analyze::ExprKind::Func(call) = &expr.kind else { return self.result_shape(None, expr.ty) };
            self.result_shape(builtin::proc_by_oid(call.oid), expr.ty)
        };
        by_name().or_else(by_analysis).unwrap_or_else(|| ResultShape::Row(vec![None]))
    }

    fn result_shape(&self, function: Option<&ProcRow>, result: u32) -> Option<ResultShape> {
        let modes = function.and_then(|row| row.argmodes).unwrap_or_default();
        let name = |at: usize| function?.argnames?.get(at).filter(|name| !name.is_empty()).map(ToString::to_string);
        let mut outputs = (0..modes.len()).filter(|at| matches!(modes[*at], b'o' | b'b' | b't')).map(name);
        match result {
            oid::RECORD => Some(ResultShape::Row(outputs.collect())),
            _ if types::is_polymorphic(result) => None,
            _ => Some(
                self.field_names(result)
                    .map_or_else(|| ResultShape::Scalar(outputs.next().flatten()), ResultShape::Row),
            ),
        }
    }

    /// Returns the type of an expression over the FROM items in scope. `None` if its analysis fails.
    pub(crate) fn type_of(&self, value: &Node) -> Option<u32> {
        Some(self.analyze_target(value)?.pop()?.expr.ty)
    }

    /// Analyses one select-list item against the FROM items in scope. `None` if the analysis fails.
    fn analyze_target(&self, value: &Node) -> Option<Vec<Target>> {
        let target = ResTarget { val: Some(value.clone()), ..ResTarget::default() };
        let ctes = self.queries.iter().map(|query| Some(Node::CommonTableExpr(Box::new(query.clone())))).collect();
        let select = SelectStmt {
            targetList: vec![Some(Node::ResTarget(Box::new(target)))],
            fromClause: self.items.iter().cloned().map(Some).collect(),
            withClause: Some(Box::new(WithClause { ctes, ..WithClause::default() })),
            ..SelectStmt::default()
        };
        Some(self.analyze_statement(&Node::SelectStmt(Box::new(select)), self.parameters.is_empty())?.targets)
    }

    /// Analyses a query or a write that may read the parameters and variables in scope. With `infers_parameters`, it may
    /// have undeclared parameters. `None` if the analysis fails.
    pub(crate) fn analyze_statement(&self, statement: &Node, infers_parameters: bool) -> Option<rupg_analyze::Query> {
        let types = self
            .parameters
            .iter()
            .map(|parameter_type| if *parameter_type == 0 { oid::UNKNOWN } else { *parameter_type })
            .collect();
        let query = rupg_analyze::analyze(statement, self.env, &Params { types, variable: infers_parameters });
        query.or_else(|_| rupg_analyze::analyze_with(statement, self.env, &Params::default(), self)).ok()
    }
}

impl Variables for NameScope<'_> {
    fn column(&self, names: &[&str], _: Option<usize>) -> rupg_common::Result<Option<Variable>> {
        let variable = self.types.iter().find(|entry| names.first() == Some(&entry.0.as_str())).map(|entry| entry.1);
        let field = |row: u32, name: &&str| {
            rupg_analyze::row_type_fields(self.env, row)?
                .into_iter()
                .find(|field| field.0 == *name)
                .map(|field| field.1)
        };
        let found = variable.and_then(|row| names[1..].iter().try_fold(row, field));
        Ok(found.map(|ty| Variable { param: 1, ty, typmod: -1 }))
    }

    fn param(&self, _: usize) -> Option<Variable> {
        None
    }
}
