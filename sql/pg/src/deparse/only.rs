//! Preserves the keyword ONLY in `FROM ONLY t`, which the rupg library's deparser omits. Before deparsing, the table is
//! replaced by a placeholder name. In the resulting text, the placeholder is replaced by `ONLY t`.

use rupg_analyze::{CteRef, Query};
use rupg_common::Result;
use rupg_types::{Value, oid};

use crate::{
    parse::{parsed::quoted, walk::visit_mut},
    runtime::Runtime,
};

/// The tables that a query reads with ONLY. During deparsing, each is replaced by a numbered placeholder.
///
/// Each entry holds the table's name, and the alias to remove afterwards. The deparser adds that alias to the
/// placeholder if the query gave the table none.
pub(crate) struct OnlyTables(Vec<(String, Option<String>)>);

/// Returns a placeholder name. It contains a NUL, so that it cannot occur in a statement.
fn placeholder_name(number: usize) -> String {
    format!("\0{number}")
}

/// Replaces each `ONLY table` in a query with a placeholder name, because the deparser would omit the keyword ONLY.
/// Returns the replaced tables. The query is afterwards good only for deparsing, as its views may have lost their
/// expanded subqueries.
pub(crate) fn replace_only_tables(query: &mut Query, runtime: &Runtime<'_>) -> Result<OnlyTables> {
    let mut marked = Vec::new();
    let mut copy = query.clone();
    visit_mut(&mut copy, &mut |query| {
        for relation in query.relations.iter_mut().filter(|relation| relation.oid != 0) {
            relation.subquery = None;
            if relation.only {
                let name = placeholder_name(marked.len());
                relation.cte = Some(CteRef { name, work: None, write: None, origins: Vec::new(), transition: false });
                marked.push((relation.oid, relation.alias.is_none()));
            }
        }
    });
    if !marked.is_empty() {
        *query = copy;
    }
    let names = |(table, is_bare): (u32, bool)| {
        let relation = runtime.names().and_then(|names| names.catalog().relation(table)).filter(|_| is_bare);
        Ok((
            runtime.output(oid::REGCLASS, &Value::Oid(table))?,
            relation.map(|relation| format!(" {}", quoted(&relation.name))),
        ))
    };
    marked.into_iter().map(names).collect::<Result<_>>().map(OnlyTables)
}

impl OnlyTables {
    /// Replaces the placeholders in the deparsed `text` with `ONLY table`.
    pub(crate) fn restore_in_text(&self, mut text: String) -> String {
        for (number, (name, alias)) in self.0.iter().enumerate() {
            let Some((before, behind)) = text.split_once(&quoted(&placeholder_name(number))) else { continue };
            let bare = alias.as_ref().and_then(|alias| behind.strip_prefix(alias.as_str()));
            text =
                format!("{before}ONLY {name}{}", bare.filter(|rest| !rest.starts_with(['_', '('])).unwrap_or(behind));
        }
        text
    }
}
