//! Lets a utility statement with a query, such as CREATE TABLE AS, read the variables and parameters of a function. The
//! session runs such a statement from its text, so their values are written into that text.
//!
//! ```text
//!   CREATE TABLE t AS SELECT n    →    CREATE TABLE t AS SELECT (CAST('1' AS integer)) AS n
//! ```

use std::collections::BTreeMap;

use rupg_analyze::{Expr, ExprKind, Query, figure_colname};
use rupg_common::Result;
use rupg_sql::nodes::{Node, ObjectType};
use rupg_types::Value;

use crate::{
    SessionSnapshot,
    catalog::types,
    compat::source::scope::{is_star, strings},
    parse::{
        parsed::{parse, quoted},
        tokens::{Edits, Tokens},
        walk::{each_node, visit},
    },
    runtime::Runtime,
};

/// The value and type of a function's variable or parameter, to be inlined into SQL text as a constant.
#[derive(Clone)]
pub(crate) struct Argument {
    pub oid: u32,
    pub type_mod: i32,
    pub value: Value,
}

/// The values of a function's variables and parameters. Each key is a name split at its dots: `["$1"]`, `["new",
/// "id"]`, `["new", "*"]`.
pub(crate) type Arguments = BTreeMap<Vec<String>, Argument>;

impl Argument {
    fn new(expr: &Expr, value: &Value) -> Self {
        Argument { oid: expr.ty, type_mod: expr.typmod, value: value.clone() }
    }

    /// Formats the value as an SQL constant, such as `(CAST('1' AS integer))`. Uses the default settings (UTC, ISO
    /// dates), so that the text is exact and means the same in every session.
    fn to_sql_constant(&self, runtime: &Runtime<'_>) -> Result<String> {
        let text = runtime.shared_catalog()?.output(self.oid, &self.value, &SessionSnapshot::without_path())?;
        let literal = text.map_or_else(|| "NULL".to_owned(), |text| format!("'{}'", text.replace('\'', "''")));
        Ok(format!("(CAST({literal} AS {}))", types::format_with_typmod(self.oid, self.type_mod, runtime)))
    }
}

/// Keys the values by `$1`, `$2` and so on.
pub(crate) fn positional_arguments(values: impl Iterator<Item = Argument>) -> Arguments {
    values.enumerate().map(|(at, value)| (vec![format!("${}", at + 1)], value)).collect()
}

/// Returns the SELECT of a CREATE TABLE AS or a DECLARE, or `None` if `text` is another statement.
pub(crate) fn query_of(text: &str) -> Option<Node> {
    let query = match parse(text).ok()?.pop()?.node {
        Node::CreateTableAsStmt(create) if create.objtype == ObjectType::OBJECT_TABLE => create.query,
        Node::DeclareCursorStmt(declare) => declare.query,
        _ => None,
    };
    query.filter(|query| matches!(query, Node::SelectStmt(_)))
}

fn value_of<'v>(expr: &Expr, parameters: &'v [Value]) -> Option<&'v Value> {
    let ExprKind::Param(number) = expr.kind else { return None };
    parameters.get(number.checked_sub(1)?)
}

/// If `node` could refer to a function's variable or parameter, returns its location and its name split at the dots,
/// such as `["new", "id"]` or `["$1"]`.
pub(crate) fn variable_reference(node: &Node) -> Option<(i32, Vec<String>)> {
    match node {
        Node::ParamRef(parameter) => Some((parameter.location, vec![format!("${}", parameter.number)])),
        Node::ColumnRef(column_ref) => Some((
            column_ref.location,
            strings(&column_ref.fields).chain(is_star(node).then_some("*")).map(str::to_owned).collect(),
        )),
        _ => None,
    }
}

/// Finds the names in `source` that are arguments of an SQL function, and returns their values. Analysis has turned
/// such names into parameters of `query`.
pub(crate) fn resolve(mut source: Node, query: &Query, parameters: &[Value]) -> Arguments {
    let (mut names, mut found) = (BTreeMap::<i32, Vec<String>>::new(), Arguments::new());
    each_node(&mut source, &mut |node| names.extend(variable_reference(node)));
    visit(query, &mut |query| {
        for expr in query.exprs() {
            expr.find(0, &mut |expr, _| {
                let name = names.get(&i32::try_from(expr.location?).ok()?)?;
                found.insert(name.clone(), Argument::new(expr, value_of(expr, parameters)?));
                None::<()>
            });
        }
    });
    found
}

/// Returns the SQL `text` with each reference to a function's variable or parameter replaced by its value from
/// `arguments`. `query` is the parse tree of `text`. Aliases are added so that output columns keep their names.
pub(crate) fn substitute(text: &str, mut query: Node, arguments: &Arguments, runtime: &Runtime<'_>) -> Result<String> {
    let (tokens, mut edits) = (Tokens::new(text), Edits::default());
    let (mut references, mut targets, mut output_names) = (Vec::<(i32, Vec<String>)>::new(), Vec::new(), Vec::new());
    each_node(&mut query, &mut |node| match &*node {
        Node::ResTarget(target) if target.name.is_none() && !target.val.as_ref().is_some_and(is_star) => {
            targets.push((target.location, figure_colname(target.val.as_ref())));
        }
        Node::SelectStmt(select) => output_names.append(&mut output_alias_locations(select)),
        other => references.extend(variable_reference(other)),
    });
    let mut replaced = Vec::new();
    for (location, name) in references.into_iter().filter(|(location, _)| !output_names.contains(location)) {
        let (Some(at), Some(argument), Some(last)) = (tokens.token_index(location), arguments.get(&name), name.last())
        else {
            continue;
        };
        // For a name like `r.f`, `argument` may hold the whole row `r` rather than the field. In that case replace only
        // `r` with the constant, and keep `.f`.
        let fields = rupg_analyze::row_type_fields(runtime, argument.oid).unwrap_or_default();
        let selects = name.len() > 1 && (last == "*" || fields.iter().any(|field| field.0 == *last));
        let length = 2 * (name.len() - usize::from(selects)) - 1;
        edits.replace(tokens.span(at..at + length), argument.to_sql_constant(runtime)?);
        replaced.push(at);
    }
    for (location, name) in targets {
        let Some(start) = tokens.token_index(location) else { continue };
        let end = tokens.target_end(start);
        if replaced.iter().any(|at| (start..end).contains(at)) {
            edits.insert_after(&tokens, end - 1, format!(" AS {} ", quoted(&name)));
        }
    }
    Ok(edits.apply(text).unwrap_or_else(|| text.to_owned()))
}

/// The locations of the items of ORDER BY, GROUP BY and DISTINCT ON that name an output column by its alias.
fn output_alias_locations(select: &rupg_sql::nodes::SelectStmt) -> Vec<i32> {
    let is_output = |name: &str| {
        let mut targets = select.targetList.iter().flatten();
        select.larg.is_some()
            || targets.any(|target| matches!(target, Node::ResTarget(target) if target.name.as_deref() == Some(name)))
    };
    let keys = select.sortClause.iter().chain(&select.groupClause).chain(&select.distinctClause).flatten();
    let names =
        keys.filter_map(|key| variable_reference(if let Node::SortBy(item) = key { item.node.as_ref()? } else { key }));
    names.filter(|(_, name)| name.len() == 1 && is_output(&name[0])).map(|(location, _)| location).collect()
}
