//! `StoredSql`: a stored statement or expression, with all that is needed to analyse it again.

use std::sync::{Arc, OnceLock};

use rupg_common::{Error, Result};
use rupg_sql::nodes::Node;

use super::aliases;

/// A piece of stored SQL. It is parsed at most once, and is cheap to clone.
///
/// The locations in the parse tree mean nothing to the client of a statement that uses it.
#[derive(Clone, Debug)]
pub struct StoredSql(Arc<Source>);

#[derive(Debug)]
struct Source {
    text: String,
    is_expression: bool,
    path: Vec<String>,
    markers: Vec<u32>,
    node: OnceLock<Result<Node>>,
}

impl StoredSql {
    fn from_text(text: &str, is_expression: bool, path: &[String]) -> Source {
        let markers = aliases::marked_ids(text).into_iter().collect();
        Source { text: text.to_owned(), is_expression, path: path.to_vec(), markers, node: OnceLock::new() }
    }

    /// Wraps the text of an expression whose names are bound, so that it needs no search path.
    pub fn expression(text: &str) -> Self {
        StoredSql(Arc::new(Self::from_text(text, true, &[])))
    }

    /// Wraps the text of one statement. `path` is the search path for its names; empty if they are bound.
    pub fn statement(text: &str, path: &[String]) -> Self {
        StoredSql(Arc::new(Self::from_text(text, false, path)))
    }

    /// Wraps a node that is already parsed. `text` is the SQL that it was parsed from, which may be a whole statement
    /// that contains it. The markers are taken from `text`.
    pub fn parsed(node: Node, text: &str, path: &[String]) -> Self {
        StoredSql(Arc::new(Source { node: OnceLock::from(Ok(node)), ..Self::from_text(text, false, path) }))
    }

    /// Stands for the SQL of a definition that cannot be read. [`StoredSql::node`] fails with `error`.
    pub fn unreadable(error: Error) -> Self {
        StoredSql(Arc::new(Source { node: OnceLock::from(Err(error)), ..Self::from_text("", false, &[]) }))
    }

    /// Returns the SQL that the node is parsed from.
    pub fn text(&self) -> &str {
        &self.0.text
    }

    /// Returns the statement that the locations of the parse tree refer to.
    pub fn source(&self) -> String {
        format!("{}{}", if self.0.is_expression { "SELECT " } else { "" }, self.0.text)
    }

    /// Returns the parse tree of the statement or expression. Fails with 42601 if the text is not valid.
    pub fn node(&self) -> Result<&Node> {
        self.0.node.get_or_init(|| self.parse()).as_ref().map_err(Error::clone)
    }

    fn parse(&self) -> Result<Node> {
        let statements = crate::parse(&self.source()).map_err(|error| error.with_position(None))?;
        let node = match statements.into_iter().next().map(|statement| statement.node) {
            Some(Node::SelectStmt(mut select)) if self.0.is_expression => match select.targetList.pop() {
                Some(Some(Node::ResTarget(target))) if select.targetList.is_empty() => target.val,
                _ => None,
            },
            node => node,
        };
        node.ok_or_else(|| pg_error!(SYNTAX_ERROR, "invalid stored definition: {}", self.0.text))
    }

    /// Returns the search path that the text was written under; empty if its names are bound.
    pub fn path(&self) -> &[String] {
        &self.0.path
    }

    /// Returns the search path for analysis, in the form of `SessionSnapshot::schemas`: the alias schemas of the
    /// markers, which come before `pg_catalog`, and then [`StoredSql::path`].
    pub fn schemas(&self) -> Vec<String> {
        let Source { path, markers, .. } = &*self.0;
        let needs_builtins = !markers.is_empty() && !path.iter().any(|schema| schema == "pg_catalog");
        let aliases = markers.iter().map(|id| aliases::schema_name(*id));
        aliases.chain(needs_builtins.then(|| "pg_catalog".to_owned())).chain(path.iter().cloned()).collect()
    }
}
