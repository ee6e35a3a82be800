//! A check for tests: the stored text of a statement analyses to the tree that it was written from.

use std::sync::Arc;

use pg::{
    Error, Result, SqlState,
    ast::Node,
    catalog::{Catalog, StoredSql},
    tree::{FromItem, Join, Query, visit_queries_mut},
};

use super::{Deparser, Rows, STORED_SETTINGS};
use crate::{Analyzer, Parameters};

/// The custom setting that turns the check on, in a build with debug assertions.
const SETTING: &str = "debug.check_deparser";

/// Removes the names of a join and of those within it.
fn remove_join_names(item: &mut FromItem) {
    if let FromItem::Join(join) = item {
        **join = Join::new(join.kind, join.left.clone(), join.right.clone(), join.on.take());
        [&mut join.left, &mut join.right].into_iter().for_each(remove_join_names);
    }
}

/// Removes the aliases of a statement, which the deparser may choose differently, and the privileges that depend on how
/// a column is written.
fn without_aliases(mut statement: Query) -> Query {
    visit_queries_mut(&mut statement, &mut |query| {
        query.from.iter_mut().for_each(remove_join_names);
        for relation in &mut query.relations {
            (relation.name, relation.alias, relation.lateral, relation.permissions) = Default::default();
            relation.columns.iter_mut().for_each(|column| column.name.clear());
        }
    });
    statement
}

impl Analyzer<'_> {
    /// If the session asks for the check, fails with XX000 unless `query`, the tree of `node`, passes it.
    pub(crate) fn check_round_trip(&self, node: &Node, query: &Query) -> Result<()> {
        if !cfg!(debug_assertions)
            || !self.session.extensions.contains_key(SETTING)
            || matches!(node, Node::CallStmt(_))
        {
            return Ok(());
        }

        let text = match Deparser::stored(self.catalog).statement(query, Rows::None) {
            Err(error)
                if [SqlState::FEATURE_NOT_SUPPORTED, SqlState::STATEMENT_TOO_COMPLEX].contains(&error.state()) =>
            {
                return Ok(());
            }
            text => text?,
        };
        let fault = match analyze_again(self.catalog, &text, self.parameter_types()?) {
            Ok(again) => {
                (without_aliases(again) != without_aliases(query.clone())).then(|| "its tree differs".to_owned())
            }
            // The casts that the text spells out make it deeper than the statement.
            Err(error) if error.state() == SqlState::STATEMENT_TOO_COMPLEX => None,
            Err(error) => Some(error.message().to_owned()),
        };

        let Some(fault) = fault else { return Ok(()) };
        Err(Error::internal(format!("the deparsed statement is wrong: {fault}")).with_detail(text))
    }
}

fn analyze_again(catalog: &Arc<dyn Catalog>, text: &str, types: Vec<u32>) -> Result<Query> {
    let sql = StoredSql::statement(text, &[]);
    Analyzer::new(catalog, &STORED_SETTINGS).stored(&sql, |analyzer| {
        analyzer.parameters = Parameters { types, is_open: false };
        analyzer.statement(sql.node()?)
    })
}
