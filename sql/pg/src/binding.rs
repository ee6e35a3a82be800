//! Reads the expressions that tables and domains store as SQL text, such as defaults and CHECK conditions, without a
//! catalog. Their names are *bound*: qualified or pinned to their objects, so that they depend on no setting.

use std::collections::BTreeSet;

use rupg_common::Result;
use rupg_sql::nodes::{ColumnRef, Equal, Node, PartitionBoundSpec, PartitionSpec, SQLValueFunctionOp};

use crate::{
    aliases, overrides,
    parse::{
        parsed::{name_of, parse},
        walk::each_node,
    },
};

/// The text that makes a statement of a partition bound.
pub const BOUND_PREFIX: &str = "CREATE TABLE t PARTITION OF p ";

/// The syntactic kind of a stored SQL text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TextKind {
    /// An expression over a table's row.
    Expression,
    /// A DEFAULT, GENERATED or USING expression, with an assignment cast to the type with this oid and modifier.
    Assignment(u32, i32),
    /// The text after PARTITION BY.
    PartitionKey,
    /// A CREATE INDEX statement.
    Index,
}

impl TextKind {
    /// Returns the prefix that makes a statement of a text of this kind. The locations of its nodes include it.
    pub fn prefix(self) -> &'static str {
        match self {
            TextKind::PartitionKey => "CREATE TABLE t () PARTITION BY ",
            TextKind::Index => "",
            _ => "SELECT ",
        }
    }

    /// Parses a text of this kind, and returns its expressions. Those of an index are its keys, its included columns
    /// and its predicate. A key that is a plain column is returned as a column reference.
    pub fn parse(self, text: &str) -> Result<Vec<Node>> {
        let expression = |part: Node| {
            let (name, expression, location) = match part {
                Node::IndexElem(key) => (key.name, key.expr, key.location),
                Node::PartitionElem(key) => (key.name, key.expr, key.location),
                Node::ResTarget(target) => return target.val,
                other => return Some(other),
            };
            let column =
                |name| Node::ColumnRef(Box::new(ColumnRef { fields: vec![Some(Node::String(name))], location }));
            name.map(column).or(expression)
        };

        let parts = match parse_fragment(self.prefix(), text)? {
            Node::IndexStmt(index) => [index.indexParams, index.indexIncludingParams, vec![index.whereClause]].concat(),
            Node::CreateStmt(table) => table.partspec.map(|key| key.partParams).unwrap_or_default(),
            Node::SelectStmt(select) => select.targetList,
            _ => Vec::new(),
        };
        Ok(parts.into_iter().flatten().filter_map(expression).collect())
    }

    /// Calls `see` for each node of a text of this kind; for none if the text does not parse.
    fn visit(self, text: &str, mut see: impl FnMut(&Node)) {
        for mut expression in self.parse(text).unwrap_or_default() {
            each_node(&mut expression, &mut |node| see(node));
        }
    }

    /// Returns the names of the columns that a text of this kind reads. A whole row has the name of its table.
    pub fn columns(self, text: &str) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        self.visit(text, |node| {
            if let Node::ColumnRef(column) = node {
                names.insert(name_of(&column.fields).1);
            }
        });
        names
    }
}

fn parse_fragment(prefix: &str, text: &str) -> Result<Node> {
    Ok(required(parse(&format!("{prefix}{text}"))?.pop())?.node)
}

/// Parses the text after PARTITION BY.
pub fn parse_partition_key(text: &str) -> Result<Box<PartitionSpec>> {
    match parse_fragment(TextKind::PartitionKey.prefix(), text)? {
        Node::CreateStmt(table) => required(table.partspec),
        _ => required(None),
    }
}

/// Parses a partition bound: `FOR VALUES …` or `DEFAULT`. The locations of its nodes include [`BOUND_PREFIX`].
pub fn parse_partition_bound(text: &str) -> Result<Box<PartitionBoundSpec>> {
    match parse_fragment(BOUND_PREFIX, text)? {
        Node::CreateStmt(table) => required(table.partbound),
        _ => required(None),
    }
}

fn tree_of(expression: &str) -> Option<Node> {
    TextKind::Expression.parse(expression).ok()?.pop()
}

/// The names of the columns that an expression reads.
pub fn columns_of(expression: &str) -> BTreeSet<String> {
    TextKind::Expression.columns(expression)
}

/// Returns the names in the column references of an expression. Returns `None` if a reference has a qualifier or a
/// star, or if the expression has a subquery.
pub fn bare_column_names(expression: &Node) -> Option<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    let mut are_bare = true;
    each_node(&mut expression.clone(), &mut |node| match &*node {
        Node::ColumnRef(column) if let [Some(Node::String(name))] = &column.fields[..] => {
            names.insert(name.to_string());
        }
        Node::ColumnRef(_) | Node::SubLink(_) | Node::JsonArrayQueryConstructor(_) => are_bare = false,
        _ => {}
    });
    are_bare.then_some(names)
}

/// Returns true if two stored expressions differ only in whitespace, parentheses and letter case.
pub fn same_expression(one: &str, other: &str) -> bool {
    let same_trees = || tree_of(one).zip(tree_of(other)).is_some_and(|(one, other)| one.equal(&other));
    one == other || (aliases::ids(one) == aliases::ids(other) && same_trees())
}

/// Returns true if the expression is a string literal or NULL without a cast, whose type is `unknown`.
pub fn is_untyped_literal(expression: &str) -> bool {
    matches!(&tree_of(expression), Some(Node::A_Const(constant)) if constant.isnull || matches!(constant.val, Some(Node::String(_))))
}

/// Returns true if the expression contains a subquery.
pub fn has_subquery(expression: &str) -> bool {
    let mut found = false;
    TextKind::Expression
        .visit(expression, |node| found |= matches!(node, Node::SubLink(_) | Node::JsonArrayQueryConstructor(_)));
    found
}

/// Returns true if a stored expression can be evaluated only in a session, because it calls a function such as
/// `nextval`, `current_schema` or `pg_backend_pid`. Reading the current user, the time or a format setting does not
/// count.
pub fn needs_session(expression: &str) -> bool {
    const FUNCTIONS: [&str; 8] = [
        "nextval",
        "currval",
        "setval",
        "lastval",
        "current_schema",
        "current_schemas",
        "current_database",
        "pg_backend_pid",
    ];
    const KEYWORDS: [SQLValueFunctionOp; 2] =
        [SQLValueFunctionOp::SVFOP_CURRENT_SCHEMA, SQLValueFunctionOp::SVFOP_CURRENT_CATALOG];

    let mut calls_session = false;
    TextKind::Expression.visit(expression, |node| match node {
        Node::FuncCall(call) => {
            let name = name_of(&call.funcname).1;
            calls_session |= FUNCTIONS.contains(&name.as_str()) || overrides::is_sessions(&name);
        }
        Node::SQLValueFunction(keyword) => calls_session |= KEYWORDS.contains(&keyword.op),
        _ => {}
    });
    calls_session
}

fn required<T>(node: Option<T>) -> Result<T> {
    node.ok_or_else(|| rupg_common::Error::internal("the parse tree lacks a node"))
}
