//! The search path never finds a temporary function, nor a temporary domain that is called like one (manual,
//! `search_path`). The rupg library knows a temporary schema only by a name that FlareDB's schemas do not have.

use std::borrow::Cow;

use rupg_catalog::Catalog;
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::Node;

use crate::{oids::PUBLIC, parse::walk::each_node};

/// Qualifies each call that could resolve to the temporary schema of `path`. It gets the first other schema that has a
/// function of its name, or else `pg_catalog`.
pub(crate) fn qualify_calls(statement: &mut Cow<'_, Node>, catalog: &Catalog, path: &[String]) {
    let is_temporary = |schema: &&String| schema.starts_with("pg_temp_");
    let Some(temporary) = path.iter().find(is_temporary).and_then(|name| catalog.schema_by_name(name)) else { return };
    let functions = catalog
        .functions()
        .filter(|function| function.namespace == temporary.oid)
        .map(|function| function.name.as_str());
    let domains = catalog.types().filter(|pg_type| pg_type.namespace == temporary.oid && pg_type.domain.is_some());
    let hidden = Vec::from_iter(functions.chain(domains.map(|domain| domain.name.as_str())));
    if hidden.is_empty() {
        return;
    }
    let schema_of = |name: &str| {
        let has_function = |schema: &&String| {
            let oid = if *schema == "public" {
                Some(PUBLIC)
            } else {
                catalog.schema_by_name(schema).map(|schema_row| schema_row.oid)
            };
            catalog.functions().any(|function| Some(function.namespace) == oid && function.name == name)
        };
        let is_builtin = builtin::procs_named(name).any(|function| function.namespace == crate::oids::PG_CATALOG);
        let found = path.iter().filter(|schema| !is_builtin && !is_temporary(schema)).find(has_function);
        found.map_or("pg_catalog", String::as_str)
    };
    each_node(statement.to_mut(), &mut |node| {
        if let Node::FuncCall(call) = node
            && let [Some(Node::String(name))] = &call.funcname[..]
            && hidden.contains(&&**name)
        {
            let schema = schema_of(name);
            call.funcname.insert(0, Some(Node::String(schema.into())));
        }
    });
}
