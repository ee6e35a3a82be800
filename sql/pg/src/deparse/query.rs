//! Deparses an analysed query as PostgreSQL 18 does, by correcting the rupg library's deparser.

use rupg_analyze::Query;
use rupg_common::{Error, Result};
use rupg_sql::nodes::Node;

use super::{
    display::{DeparsePreparer, strip_coalesce_markers},
    markers, only,
};
use crate::{
    AnalyzerCatalog, SessionSnapshot,
    compat::{merged_columns, wait_policy},
    parse::{
        collate::ParenthesesMode,
        parsed::parse,
        tokens::{Edits, Tokens},
    },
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
    /// Returns the plain text of a query within a rule or a function, with this catalog's names. All columns are
    /// qualified.
    pub(super) fn deparsed_query(&self, query: Query, session_snapshot: &SessionSnapshot) -> Result<String> {
        // A second range table entry makes the deparser qualify every column. It would keep a plain VALUES list from
        // being shown as such.
        let needs_second_entry = matches!(query.relations.as_slice(), [single] if {
            let own_names = single.columns.iter().map(|column| &column.name);
            single.values.is_none() || !own_names.eq(query.targets.iter().map(|target| &target.name))
        });
        self.deparse_as_view(query, &[], needs_second_entry, session_snapshot)
    }

    /// Returns the WHERE condition of a query over one table, in the format of an expression of that table.
    pub(super) fn deparsed_condition(&self, query: Query, session_snapshot: &SessionSnapshot) -> Result<String> {
        let text = self.deparse_as_view(query, &[], false, session_snapshot)?;
        let tokens = Tokens::new(&text);
        let keyword = tokens.scan_until(0, &["where"]);
        // The lines of a subquery or of CASE are indented by one level less than in a view.
        let clause = unindented(&text[tokens.span(keyword..keyword + 1).start..]);
        Ok(clause.trim_start_matches("WHERE").trim_start_matches(' ').to_owned())
    }

    /// Returns the plain text of a query as that of a view. `columns` replace the names of its output columns.
    pub(super) fn deparse_as_view(
        &self,
        mut query: Query,
        columns: &[String],
        needs_second_entry: bool,
        session_snapshot: &SessionSnapshot,
    ) -> Result<String> {
        const HEAD: &str = "CREATE VIEW v AS ";
        let mut display = DeparsePreparer::new(self, &session_snapshot.schemas);
        display.prepare_query(&mut query);
        merged_columns::make_unique(&mut query);
        merged_columns::keep_in_set_operations(&mut query);
        markers::add_markers(&mut query);
        let names = display.finish()?;
        let runtime = Runtime::for_analysis(session_snapshot, &names);
        let only = only::replace_only_tables(&mut query, &runtime)?;
        if needs_second_entry {
            query.relations.push(query.relations[0].clone());
        }
        let text =
            only.restore_in_text(strip_coalesce_markers(&rupg_func::view_statement(&query, "v", columns, &runtime)?));
        let text = names.finish_deparsed_text(&text, ParenthesesMode::All, &session_snapshot.schemas);
        let text = text.strip_prefix(HEAD).ok_or_else(|| Error::internal("a deparsed query has no text"))?;
        names.qualify_aggregates(&markers::replace_markers(text.to_owned()), &session_snapshot.schemas)
    }
}

/// Removes one level of indentation from each line of a deparsed text. Line breaks in constants stay as they are.
pub(super) fn unindented(text: &str) -> String {
    let (tokens, mut edits) = (Tokens::new(text), Edits::default());
    for gap in tokens.all.windows(2).map(|pair| pair[0].end..pair[1].start).filter(|gap| gap.len() > 1) {
        edits.replace(gap.clone(), text[gap].replace("\n        ", "\n"));
    }
    edits.apply(text).unwrap_or_else(|| text.to_owned())
}
