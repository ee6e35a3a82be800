//! Allows defining a rule or a BEGIN ATOMIC body whose ON CONFLICT matches no unique index yet. The rupg library
//! infers the index at definition, but PostgreSQL only when the write is planned. pg_dump relies on that: it creates
//! functions before keys and indexes.

use rupg_analyze::Env;
use rupg_catalog::Catalog;
use rupg_sql::nodes::{IndexStmt, Node};

use crate::{oids::OWNER, parse::collate::push_expr_children};

/// Adds to `catalog`, a copy that is used only for analysis, a unique index for each ON CONFLICT of `definition`, whose
/// text is `text`. A clause that describes no valid index is left for the analysis to report.
pub(crate) fn add_placeholder_arbiters(catalog: &mut Catalog, definition: &Node, text: &str, env: &dyn Env) {
    let mut definition = definition.clone();
    let mut pending = vec![&mut definition];
    while let Some(node) = pending.pop() {
        if let Node::InsertStmt(insert) = &*node
            && let Some(clause) = insert.onConflictClause.as_ref().and_then(|clause| clause.infer.as_ref())
            && !clause.indexElems.is_empty()
        {
            let index = Node::IndexStmt(Box::new(IndexStmt {
                relation: insert.relation.clone(),
                accessMethod: Some("btree".into()),
                indexParams: clause.indexElems.clone(),
                unique: true,
                ..IndexStmt::default()
            }));
            drop(rupg_analyze::define(&index, text, env, catalog, OWNER));
        }
        push_expr_children(node, &mut pending);
    }
}
