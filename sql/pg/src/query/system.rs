//! System catalog tables in analysed statements.
//!
//! The rupg library has its own rows for `pg_class` and the other catalogs, which know nothing about FlareDB's objects.
//! So each catalog table in an analysed statement is replaced by an ordinary table with the same columns, whose rows
//! the executor supplies.

use std::{collections::BTreeSet, sync::Arc};

use rupg_analyze::{Expr, ExprKind, Func, FuncForm, Query};
use rupg_catalog::{Column, FIRST_NORMAL_OID, NewRelation};
use rupg_common::Result;
use rupg_pgcatalog::builtin::{self, Named};
use rupg_sql::nodes::{Alias, Node, RangeSubselect};

use rupg_types::Value;

use crate::{
    AnalyzerCatalog,
    catalog::views,
    oids,
    oids::{INFORMATION_SCHEMA_NAME, OWN, OWNER, PG_CATALOG, is_system},
    parse::{
        parsed::parse,
        walk::{each_node, each_query, each_relation},
    },
    relations::{self, SystemRelation},
};

/// The attribute number of `tableoid`.
const TABLE_OID: i16 = -6;
/// `pg_proc.oid` of `oidsmaller`.
const OID_SMALLER: u32 = 1966;

fn schema_of(namespace: u32) -> &'static str {
    if namespace == PG_CATALOG { "pg_catalog" } else { "information_schema" }
}

/// Converts the internal oid that analysed statements use for a system table to the `pg_class.oid` that clients see.
pub(crate) fn client_oid(oid: u32) -> u32 {
    let place = oids::system_relation_index(oid).unwrap_or(0);
    match place.checked_sub(OWN) {
        Some(at) => relations::all().get(at as usize).map_or(0, |relation| relation.oid),
        None if place < FIRST_NORMAL_OID => place,
        None => 0,
    }
}

/// Rewrites references to `tableoid` of system tables, so that they return PostgreSQL's oid for the table. They would
/// otherwise return the internal oid that FlareDB uses in analysed statements.
pub(crate) fn rewrite_table_oids(query: &mut Query) {
    each_query(query, &mut rewrite_own_table_oids);
}

fn rewrite_own_table_oids(query: &mut Query) {
    let oids: Vec<u32> = query.relations.iter().map(|relation| relation.oid).collect();
    if oids.iter().any(|oid| is_system(*oid)) {
        query.each_expr_mut(0, &mut |expr, depth| {
            expr.each_mut(depth, &mut |expr, depth| {
                if let ExprKind::Var(var) = &expr.kind
                    && (var.attnum, var.levels_up) == (TABLE_OID, depth)
                    && let Some(oid) = oids.get(var.relation).filter(|oid| is_system(**oid))
                {
                    // Replace `tableoid` with `oidsmaller(tableoid, <PostgreSQL's oid>)`. This always yields
                    // PostgreSQL's oid, because FlareDB's internal oid is greater. A plain constant would be wrong:
                    // `tableoid` must be NULL in the unmatched rows of an outer join.
                    let constant = Expr { kind: ExprKind::Const(Value::Oid(client_oid(*oid))), ..expr.clone() };
                    let (oid, args) = (OID_SMALLER, vec![expr.clone(), constant]);
                    expr.kind =
                        ExprKind::Func(Func { oid, args, form: FuncForm::Call, variadic: false, retset: false });
                    return true;
                }
                false
            });
        });
    }
    for relation in &mut query.relations {
        if let Some(inner) = &mut relation.subquery {
            rewrite_table_oids(inner);
        }
    }
    for expr in query.exprs_mut() {
        expr.each_mut(0, &mut |expr, depth| {
            if let (ExprKind::SubLink(inner), 0) = (&mut expr.kind, depth) {
                rewrite_table_oids(&mut inner.query);
            }
            false
        });
    }
}

/// Functions in FROM for which the rupg library returns the wrong rows or columns, each with the query that replaces
/// it.
const AS_QUERIES: [(&str, &str); 3] = [
    ("pg_show_all_settings", "TABLE pg_catalog.pg_settings"),
    ("pg_available_extensions", "SELECT name, default_version, comment FROM pg_catalog.pg_available_extensions"),
    (
        "pg_available_extension_versions",
        "SELECT name, version, superuser, trusted, relocatable, schema, requires, comment FROM pg_catalog.pg_available_extension_versions",
    ),
];

fn replace_function_with_query(node: &mut Node) {
    if let Node::RangeFunction(from) = node
        && let [Some(Node::List(call))] = &from.functions[..]
        && let Some(Some(Node::FuncCall(call))) = call.first()
        && let (Some(Some(Node::String(called))), false) = (call.funcname.last(), from.ordinality)
        && let Some((name, query)) = AS_QUERIES.into_iter().find(|(name, _)| *name == &**called)
    {
        let alias =
            from.alias.take().or_else(|| Some(Box::new(Alias { aliasname: Some(name.into()), ..Alias::default() })));
        let subquery = parse(query).ok().and_then(|mut all| Some(all.pop()?.node));
        *node = Node::RangeSubselect(Box::new(RangeSubselect { subquery, alias, lateral: false }));
    }
}

/// Columns that PostgreSQL 17 has renamed: the table, the former name, and the current one. `\l` and `\dO` of psql 15
/// and 16 read them under their former names.
const FORMER_COLUMNS: [(&str, &str, &str); 2] =
    [("pg_database", "daticulocale", "datlocale"), ("pg_collation", "colliculocale", "colllocale")];

/// Lets the references to the column `former` read the column `current`. Does nothing if `former` may mean something
/// else: an output column, or a column of a relation that is no system table.
fn rename_former_column(statement: &mut Node, former: &str, current: &str) {
    let mut is_ambiguous = false;
    each_node(statement, &mut |node| match node {
        Node::RangeVar(relation) => is_ambiguous |= relation.schemaname.as_deref() != Some(relations::INSIDE),
        Node::ResTarget(target) => is_ambiguous |= target.name.as_deref() == Some(former),
        _ => {}
    });
    if is_ambiguous {
        return;
    }
    let is_former =
        |fields: &[Option<Node>]| matches!(fields.last(), Some(Some(Node::String(name))) if &**name == former);
    each_node(statement, &mut |node| {
        if let Node::ResTarget(target) = node
            && matches!(&target.val, Some(Node::ColumnRef(column)) if is_former(&column.fields))
        {
            target.name.get_or_insert_with(|| former.into());
        }
    });
    each_node(statement, &mut |node| {
        if let Node::ColumnRef(column) = node
            && is_former(&column.fields)
            && let Some(name) = column.fields.last_mut()
        {
            *name = Some(Node::String(current.into()));
        }
    });
}

/// Rewrites a parse tree so that its references to system relations resolve to their PostgreSQL 18 definitions instead
/// of the rupg library's newer ones. Returns the catalog `names` with those definitions added. `path` is the search
/// path, which has `pg_catalog` only if a schema other than the temporary one precedes it.
pub(crate) fn redirect_system_relations(
    node: &mut Node,
    names: Arc<AnalyzerCatalog>,
    path: &[String],
) -> Result<Arc<AnalyzerCatalog>> {
    let before = &path[..path.iter().position(|schema| schema == relations::PG_CATALOG).unwrap_or(0)];
    let hiding = |name: &str| {
        let catalog = names.catalog();
        let has_name = |schema: &&String| {
            catalog
                .schema_by_name(schema)
                .is_some_and(|schema_row| catalog.relation_by_name(schema_row.oid, name).is_some())
        };
        before.iter().filter(|schema| !schema.starts_with("pg_temp_")).find(has_name).cloned()
    };
    let (mut queries, mut names_toast) = (BTreeSet::new(), false);
    each_node(node, &mut |node| {
        if let Node::RangeVar(range_var) = node {
            names_toast |= range_var.schemaname.as_deref().is_some_and(|schema| schema.starts_with("pg_toast"));
        }
        if let Node::CommonTableExpr(query) = node {
            queries.extend(query.ctename.as_deref().map(str::to_owned));
        }
    });
    if names_toast {
        return Err(crate::parse::parsed::not_yet("a statement on a TOAST table"));
    }
    each_node(node, &mut replace_function_with_query);
    let (mut found, mut aliases, mut whole_rows) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    each_node(node, &mut |node| match node {
        Node::RangeVar(relation) => {
            let (schema, Some(name)) = (relation.schemaname.as_deref(), relation.relname.as_deref()) else { return };
            let at =
                relations::index_of_rupg_table(schema, name).filter(|_| schema.is_some() || !queries.contains(name));
            let Some(at) = at else { return };
            match hiding(name).filter(|_| schema.is_none()) {
                Some(found_schema) => relation.schemaname = Some(found_schema.as_str().into()),
                None => {
                    let alias = relation.alias.as_ref().and_then(|alias| alias.aliasname.as_deref());
                    aliases.insert(alias.unwrap_or(name).to_owned());
                    relation.schemaname = Some(relations::INSIDE.into());
                    found.insert(at);
                }
            }
        }
        Node::ColumnRef(column) => {
            if let [Some(Node::String(name))] | [Some(Node::String(name)), Some(Node::A_Star(_))] = &column.fields[..] {
                whole_rows.insert(name.to_string());
            }
            // A column reference that is qualified with the schema.
            if let [Some(Node::String(schema)), Some(Node::String(relation)), _, ..] = &mut column.fields[..]
                && relations::index_of_rupg_table(Some(schema), relation).is_some()
            {
                *schema = relations::INSIDE.into();
            }
        }
        _ => {}
    });
    if found.is_empty() {
        return Ok(names);
    }
    FORMER_COLUMNS
        .iter()
        .filter(|(table, ..)| relations::index_of(relations::PG_CATALOG, table).is_some_and(|at| found.contains(&at)))
        .for_each(|(_, former, current)| rename_former_column(node, former, current));
    let mut names = Arc::unwrap_or_clone(names);
    found.into_iter().try_for_each(|at| names.add_relation_at(at))?;
    // Listing the types again takes time, so it is done only if the statement may need a system table's row type.
    if !aliases.is_disjoint(&whole_rows) {
        names.invalidate_type_list();
    }
    Ok(Arc::new(names))
}

/// Replaces the rupg library's built-in catalog tables in a query with ordinary tables whose rows the executor
/// supplies. Returns `names` extended with those tables.
pub(crate) fn replace_catalog_tables(query: &mut Query, names: &Arc<AnalyzerCatalog>) -> Result<Arc<AnalyzerCatalog>> {
    let mut found: Vec<(u32, Vec<Column>)> = Vec::new();
    each_relation(query, &mut |relation| {
        let plain = relation.subquery.is_none() && relation.function.is_none() && relation.values.is_none();
        if plain && relation.cte.is_none() && (1..FIRST_NORMAL_OID).contains(&relation.oid) {
            if !found.iter().any(|(candidate, _)| *candidate == relation.oid) {
                let column = |column: &rupg_analyze::Column| Column::new(column.name.as_str(), column.ty, -1, 0);
                found.push((relation.oid, relation.columns.iter().map(column).collect()));
            }
            relation.oid = oids::system_relation_oid(relation.oid);
        }
    });
    if found.is_empty() {
        return Ok(Arc::clone(names));
    }
    let mut names = AnalyzerCatalog::clone(names);
    for (oid, columns) in found {
        let Some(row) = builtin::named(Named::Class).iter().find(|row| row.oid == oid) else { continue };
        names.add_system_table(oids::system_relation_oid(oid), APART, schema_of(row.namespace), row.name, columns)?;
    }
    Ok(Arc::new(names))
}

/// In analysed statements, the rupg library's system tables are replaced by ordinary tables whose rows FlareDB
/// supplies. This is the name of their hidden schema, to which users' statements cannot refer.
const APART: &str = "system tables";

fn column((name, oid): &(&str, u32)) -> Column {
    Column::new(*name, *oid, -1, builtin::type_by_oid(*oid).map_or(0, |row| row.collation))
}

impl AnalyzerCatalog {
    /// Adds one of FlareDB's own system views to this catalog. The analyser sees it as a table with these columns.
    pub fn add_view(&mut self, schema: &str, name: &str, columns: &[(&str, u32)]) -> Result<()> {
        let oid = oids::system_relation_oid(FIRST_NORMAL_OID + self.system_relation_count());
        self.add_system_table(oid, schema, schema, name, columns.iter().map(column).collect())
    }

    /// Adds the schema of FlareDB's own views and functions, unless a schema with that name exists.
    pub fn add_own_schema(&mut self, name: &str) -> Result<()> {
        let others = self.catalog().next_oid();
        self.catalog_mut().set_next_oid(oids::FLAREDB);
        self.ensure_system_schema(name)?;
        self.catalog_mut().set_next_oid(others);
        Ok(())
    }

    /// Adds the PostgreSQL 18 definition of a system table or view to this catalog. For a view, the relations that it
    /// reads are added too. Does nothing for an unknown name.
    pub fn add_relation(&mut self, schema: &str, name: &str) -> Result<()> {
        relations::index_of(schema, name).map_or(Ok(()), |place| self.add_relation_at(place))
    }

    fn system_relation_count(&self) -> u32 {
        let first = oids::system_relation_oid(FIRST_NORMAL_OID);
        self.catalog().relations().filter(|relation| relation.oid >= first).count() as u32
    }

    /// Adds the PostgreSQL 18 system relation at this position in `relations::all`.
    pub(crate) fn add_relation_at(&mut self, place: usize) -> Result<()> {
        let SystemRelation { schema, name, columns, .. } = &relations::all()[place];
        let oid = oids::system_relation_oid(OWN + place as u32);
        if self.catalog().relation(oid).is_some() {
            return Ok(());
        }
        let columns = columns.iter().map(column).collect();
        let inside = if relations::is_known(name) { relations::INSIDE } else { schema };
        let Some(view) = views::view_at(place) else {
            return self.add_system_table(oid, inside, schema, name, columns);
        };
        view.names.iter().try_for_each(|needed| self.add_relation_at(*needed))?;
        // The view's search path. It finds the PostgreSQL 18 definition of a system relation before the rupg library's
        // newer one.
        let path = [relations::INSIDE, INFORMATION_SCHEMA_NAME, relations::PG_CATALOG];
        let path: Vec<u32> = path.iter().map(|schema| self.ensure_system_schema(schema)).collect::<Result<_>>()?;
        let namespace = self.ensure_system_schema(inside)?;
        let others = self.catalog().next_oid();
        let catalog = self.catalog_mut();
        catalog.set_next_oid(oid);
        let new = NewRelation { namespace, name: (*name).to_owned(), owner: OWNER, columns };
        catalog.create_view(new, view.text.clone(), path, &[])?;
        catalog.set_next_oid(others);
        Ok(())
    }

    /// Returns `pg_namespace.oid` of a system schema, creating the schema if necessary.
    fn ensure_system_schema(&mut self, name: &str) -> Result<u32> {
        match self.catalog().schema_by_name(name) {
            _ if name == relations::PG_CATALOG => Ok(PG_CATALOG),
            Some(schema) => Ok(schema.oid),
            None => self.catalog_mut().create_schema(name, OWNER),
        }
    }

    fn add_system_table(
        &mut self,
        oid: u32,
        inside: &str,
        schema: &str,
        name: &str,
        columns: Vec<Column>,
    ) -> Result<()> {
        let namespace = self.ensure_system_schema(inside)?;
        let others = self.catalog().next_oid();
        let catalog = self.catalog_mut();
        catalog.set_next_oid(oid);
        catalog.create_table(NewRelation { namespace, name: name.to_owned(), owner: OWNER, columns })?;
        catalog.set_next_oid(others);
        self.set_relation_name(oid, schema, name);
        Ok(())
    }
}
