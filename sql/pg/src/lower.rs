//! Lowers a rewritten tree to what the planner and `eval` understand.
//!
//! ```text
//!   extension types    their comparisons become comparisons of sort keys
//!   domains            values that are read from text get a check of the domains inside them
//!   calls              get their column definition lists, and go to FlareDB's replacements
//!   collations         become sort keys and extra arguments
//! ```

use std::sync::Arc;

use rupg_common::Result;
use rupg_types::{Value, oid};

use crate::{
    Statement,
    catalog::{self, Catalog},
    collation::Collator,
    extensions::base_type,
    functions::{
        collations::{self, ExprCollation},
        column_definitions, column_size, domains, overrides, partition_hash,
    },
    kernel, oids,
    tree::{self, CastForm, Expr, ExprKind, FuncForm, Query},
};

/// The oid of `int4in`, by which lowering reads a text as an integer.
const INT4_INPUT: u32 = 42;

/// What one walk finds in a query, so that lowering can skip the passes that have nothing to do.
#[derive(Default)]
struct QueryContents {
    /// The [called functions](tree::called_functions).
    functions: Vec<u32>,
    /// Whether an expression has a type that is not built in.
    has_user_types: bool,
    /// Whether FROM calls a function.
    has_from_calls: bool,
}

impl QueryContents {
    fn of(query: &Query) -> QueryContents {
        let mut contents = QueryContents::default();
        let mut see_query = |query: &Query| {
            contents.has_from_calls |= query.relations.iter().any(|relation| relation.function.is_some());
        };
        tree::visit_all(query, &mut see_query, &mut |expr| {
            let new = tree::called_function(expr).filter(|function| !contents.functions.contains(function));
            contents.functions.extend(new);
            contents.has_user_types |= expr.ty >= oids::FIRST_USER;
        });
        contents
    }

    fn calls(&self, function: u32) -> bool {
        self.functions.iter().any(|called| overrides::original_oid(*called) == function)
    }
}

/// Lowers a query, under the thread's current catalog. Returns the collations of its result columns.
fn lower(query: &mut Query, contents: &QueryContents, catalog: &dyn Catalog) -> Result<Vec<ExprCollation>> {
    if contents.has_user_types {
        base_type::lower(query)?;
    }

    if contents.has_from_calls || contents.calls(column_size::OID) || contents.calls(partition_hash::SATISFIES) {
        tree::try_visit_queries_mut(query, &mut |query| {
            column_size::use_stored_variant(query);
            partition_hash::use_checked_calls(query);
            let mut relations = query.relations.iter_mut();
            relations.try_for_each(|relation| column_definitions::attach(relation, overrides::takes_column_list))
        })?;
    }

    lower_calls(query, contents);
    collations::apply_to_query(query, catalog)
}

fn lower_calls(query: &mut Query, contents: &QueryContents) {
    let writes = query.write.is_some() || query.ctes.iter().any(|cte| cte.write.is_some());
    query.each_expr_mut(0, &mut |expr, _| {
        if contents.has_user_types {
            domains::add_checks(expr, writes);
        }
        overrides::replace_calls(expr);
    });

    let writes = query.ctes.iter_mut().filter_map(|cte| cte.query.write.as_mut()).chain(&mut query.write);
    for clause in writes.flat_map(|write| write.clauses_mut()) {
        lower_calls(clause, contents);
    }
}

/// Lowers an expression that stands alone, such as a default or an index key. Returns the order of its values.
pub fn lower_expr(expr: &mut Expr, catalog: &Arc<dyn Catalog>) -> Result<ExprCollation> {
    with_catalog(catalog, || {
        base_type::lower_expression(expr)?;
        domains::add_checks(expr, false);
        overrides::replace_calls(expr);
        collations::apply_to_expression(expr, &**catalog)
    })
}

fn with_catalog<T>(catalog: &Arc<dyn Catalog>, work: impl FnOnce() -> T) -> T {
    let outer = catalog::set_current(Some(Arc::clone(catalog)));
    let result = work();
    catalog::set_current(outer);
    result
}

impl Statement {
    /// Lowers a rewritten query, whose calls have all their arguments in order. `parameters` are the types of `$1` …
    /// Fails with 42P22 for a sort key without a collation.
    pub fn new(mut query: Query, parameters: Vec<u32>, catalog: &Arc<dyn Catalog>) -> Result<Statement> {
        let contents = QueryContents::of(&query);
        let (collations, types) = with_catalog(catalog, || {
            lower(&mut query, &contents, &**catalog).map(|collations| (collations, kernel::user_types(&query)))
        })?;

        Ok(Statement {
            collations: collations.into_iter().map(|column| (column.collation(), column.is_conflict())).collect(),
            types,
            catalog: Arc::clone(catalog),
            privilege_error: None,
            mentions: Vec::new(),
            dependencies: Vec::new(),
            query,
            parameters,
            functions: contents.functions,
        })
    }
}

/// Returns a lowered expression without what lowering has added, for EXPLAIN.
pub fn written_form(expr: &Expr) -> Expr {
    let mut written = expr.clone();
    written.each_mut(0, &mut |expr, _| {
        while let Some(operand) = collations::uncollated_operand(expr) {
            *expr = operand.clone();
        }

        if let Some(operand) = base_type::cast_operand(expr) {
            expr.kind = ExprKind::Relabel(Box::new(operand.clone()), CastForm::Explicit);
        } else if let ExprKind::Func(call) = &mut expr.kind {
            call.args.truncate(collations::written_arguments(call).len());
            call.oid = Some(overrides::original_oid(call.oid))
                .filter(|oid| catalog::function(*oid).is_some())
                .unwrap_or(call.oid);
            if let (FuncForm::Operator(_), [left, right, ..]) = (call.form, &call.args[..]) {
                call.args = vec![written_operand(left, right), written_operand(right, left)];
            } else if let (INT4_INPUT, [text]) = (call.oid, &call.args[..]) {
                expr.kind = ExprKind::CoerceViaIo(Box::new(text.clone()), CastForm::Explicit);
            }
        }
        false
    });
    written
}

/// Returns an operand of a comparison with `other`. A constant sort key becomes its text again, if it has that.
fn written_operand(operand: &Expr, other: &Expr) -> Expr {
    let text = match (operand.as_const(), Collator::of_key(other)) {
        (Some(Value::Bytea(key)), Some((_, collator))) if collator.is_deterministic() => Collator::text_in(key),
        _ => None,
    };
    text.map_or_else(
        || operand.clone(),
        |bytes| Expr::constant(Value::text(String::from_utf8_lossy(bytes)), oid::TEXT, -1, None),
    )
}
