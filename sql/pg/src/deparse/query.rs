//! Deparses an analysed query as PostgreSQL 15 does, by correcting the rupg library's deparser.

use rupg_analyze::Query;
use rupg_common::{Error, Result};
use rupg_sql::nodes::Node;

use super::{
    display::{Display, tidied},
    markers, only,
};
use crate::{
    AnalyzerCatalog, SessionSnapshot,
    compat::{merged_columns, wait_policy},
    parse::{collate::Parentheses, parsed::parse},
    runtime::Runtime,
};

/// Gives the row marks of `query` the NOWAIT and SKIP LOCKED of its source `text`, which is a query or CREATE VIEW.
pub(super) fn with_wait_policies(query: Query, text: &str, names: &AnalyzerCatalog) -> Result<Query> {
    let source = match parse(text)?.pop().map(|parsed| parsed.node) {
        Some(Node::ViewStmt(view)) => view.query,
        other => other,
    };
    let Some(source) = source else { return Ok(query) };
    wait_policy::restore(query, &source, names.catalog())
}

impl AnalyzerCatalog {
    /// Returns the plain text of a query, with this catalog's names. `columns` replace the names of its output columns.
    pub(super) fn deparsed_query(
        &self,
        mut query: Query,
        columns: &[String],
        facts: &SessionSnapshot,
    ) -> Result<String> {
        const HEAD: &str = "CREATE VIEW v AS ";
        let mut display = Display::new(self, &facts.schemas);
        display.query(&mut query);
        merged_columns::make_unique(&mut query);
        merged_columns::keep_in_set_operations(&mut query);
        markers::add(&mut query);
        let names = display.finish()?;
        let runtime = Runtime::naming(facts, &names);
        let only = only::mark(&mut query, &runtime)?;
        // Add a second range table entry, so that the deparser qualifies every column, as PostgreSQL 15 does. It would
        // keep a plain VALUES list from being shown as such.
        if let [single] = query.relations.as_slice() {
            let own_names = single.columns.iter().map(|column| &column.name);
            let shown_names = query.targets.iter().enumerate().map(|(at, own)| columns.get(at).unwrap_or(&own.name));
            if single.values.is_none() || !own_names.eq(shown_names) {
                query.relations.push(single.clone());
            }
        }
        let text = only.write(rupg_func::view_statement(&query, "v", columns, &runtime)?);
        let text = names.completed_text(&text, Parentheses::All, &facts.schemas);
        let text = text.strip_prefix(HEAD).ok_or_else(|| Error::internal("a deparsed query has no text"))?;
        names.with_aggregates(&markers::write(tidied(text)), &facts.schemas)
    }
}
