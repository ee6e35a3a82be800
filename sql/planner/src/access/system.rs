//! Plans scans of system tables.
//!
//! They have no statistics. The estimates assume a huge catalog in which many schemas have tables of the same names, so
//! that a plan follows [the keys](keys) wherever it can. Such a plan is also good for a small catalog.

use catalog::{
    name::PG_CATALOG,
    system_table::keys::{self, KeyKind},
};
use pg::{
    Value,
    eval::as_column,
    oid,
    operators::{Strategy, order_class, without_relabeling},
    tree::{self, Expr, ExprKind},
};

use super::{Path, PathRequest, sort_by_cost};
use crate::{
    cost::{self, ColumnEstimate, Estimator},
    plan::{ColumnId, Estimate, Node, NodeKind, Scalar, SystemKey, SystemRelation, SystemScan},
    predicate::{Predicate, Test},
};

/// The cost of copying one row that was built in advance, in microseconds.
const COPIED_ROW: f64 = 0.15;
/// The cost of building one row from its descriptor, in microseconds.
const BUILT_ROW: f64 = 2.0;
/// The assumed number of schemas.
const SCHEMAS: f64 = 1_000_000.0;
/// The assumed number of objects that have the same name in different schemas. A lookup by name alone must cost more
/// than one by oid for each row of a function, and far less than a whole table.
const NAMESAKES: f64 = 1000.0;
/// The share of objects that the search path is assumed to find.
const VISIBLE_SHARE: f64 = 2.0 / SCHEMAS;

/// Returns the name of the scanned table if it is in `pg_catalog`, and otherwise an empty name.
fn catalog_table(scan: &SystemScan) -> &str {
    match &scan.relation {
        SystemRelation::Table { schema, name, .. } if schema == PG_CATALOG => name,
        _ => "",
    }
}

fn table_rows(scan: &SystemScan) -> f64 {
    if matches!(scan.relation, SystemRelation::Sequence(_)) {
        return 1.0;
    }

    match catalog_table(scan) {
        "pg_attribute" => 100.0 * SCHEMAS,
        "pg_authid" | "pg_database" | "pg_db_role_setting" | "pg_namespace" => SCHEMAS,
        "pg_am" | "pg_extension" | "pg_language" | "pg_tablespace" => 10.0,
        // Nearly all their rows are built in, and joins read them by other columns than the key.
        "pg_amop" | "pg_amproc" | "pg_cast" | "pg_opclass" | "pg_operator" | "pg_opfamily" => 1000.0,
        name if keys::of_table(name).is_empty() => 1000.0,
        _ => 10.0 * SCHEMAS,
    }
}

/// Guesses a catalog column's number of distinct values from its name, since the names follow a pattern (PostgreSQL
/// manual, chapter 53).
fn distinct_values(table: &str, column: &str, rows: f64) -> f64 {
    let is_keyed = !keys::of_table(table).is_empty();
    match column {
        "oid" | "indexrelid" | "seqrelid" | "partrelid" | "inhrelid" | "rngtypid" | "objoid" | "aggfnoid" => rows,
        "nspname" | "rolname" | "datname" | "setrole" | "reltype" | "typelem" | "typarray" => rows,
        "classid" | "refclassid" | "classoid" | "tableoid" => 5.0,
        _ if column.ends_with("subid") || column.ends_with("kind") || column.ends_with("type") => 3.0,
        "attrelid" => rows / 10.0,
        "attname" => 100.0,
        _ if is_keyed && (column.ends_with("namespace") || column == "schemaname") => SCHEMAS,
        _ if is_keyed && column.ends_with("name") => rows / NAMESAKES,
        _ if column.ends_with("name") => rows / 2.0,
        _ if column.ends_with("id") || column == "ev_class" || column == "tgconstraint" => rows / 3.0,
        "inhparent" => rows / 10.0,
        _ => 5.0,
    }
}

/// Registers estimates for the scan's columns with `estimator`.
pub(crate) fn register_estimates(scan: &SystemScan, estimator: &Estimator) {
    let table_rows = table_rows(scan);
    for (id, name) in &scan.columns {
        let distinct = distinct_values(catalog_table(scan), name, table_rows).clamp(1.0, table_rows);
        estimator.forget_column(*id);
        estimator.add_column(
            *id,
            ColumnEstimate {
                distinct,
                null_share: 0.1,
                collision_share: 0.0,
                width: 8.0,
                table_rows,
                measured_in: None,
            },
        );
    }
}

/// Returns the cost of one lookup by a key, in microseconds. Some keys build the rows of neighbouring descriptors too.
fn lookup_cost(kind: KeyKind) -> f64 {
    match kind {
        KeyKind::Dependency => 100.0,
        KeyKind::Constraint | KeyKind::Referenced => 20.0,
        _ => 3.0,
    }
}

/// What a scan's conditions say about the rows to read.
struct Restrictions<'a> {
    /// The equalities, each with its selectivity, the most selective first.
    equalities: Vec<(SystemKey, f64)>,
    is_visible_only: bool,
    /// The conditions that are neither.
    others: Vec<&'a Expr>,
}

impl<'a> Restrictions<'a> {
    fn new(scan: &SystemScan, request: &PathRequest<'a>, estimator: &Estimator) -> Self {
        let is_own = |id: ColumnId| scan.columns.iter().any(|column| column.0 == id);
        let mut this = Restrictions { equalities: Vec::new(), is_visible_only: false, others: Vec::new() };
        for condition in request.conditions {
            let expr = condition.expr();
            let predicate = Predicate::of(expr, &|expr| estimator.reads(expr, is_own));
            if condition.is_volatile {
                this.others.push(expr);
            } else if is_visibility_test(scan, expr) {
                this.is_visible_only = true;
            } else if let Some(key) = pattern_key(scan, expr) {
                let rows = table_rows(scan);
                let distinct = distinct_values(catalog_table(scan), &key.column, rows);
                this.equalities.push((key, 1.0 / distinct.clamp(1.0, rows)));
            } else if let Some(key) = predicate.and_then(|predicate| equality_key(scan, &predicate)) {
                this.equalities.push((key, estimator.selectivity_for(&[expr], &is_own)));
            } else {
                this.others.push(expr);
            }
        }

        this.equalities.sort_by(|left, right| left.1.total_cmp(&right.1));
        this
    }
}

/// Plans a scan of a system table. It uses all equalities on keys, or else the most selective one on another column.
pub(crate) fn plan(scan: &SystemScan, request: PathRequest, estimator: &Estimator) -> Path {
    let table = catalog_table(scan);
    let total_rows = table_rows(scan);
    let is_own = |id: ColumnId| scan.columns.iter().any(|column| column.0 == id);
    let is_read = |id: &ColumnId| {
        request.needed.contains(id) || request.conditions.iter().any(|candidate| candidate.columns.contains(id))
    };
    let columns = Vec::from_iter(scan.columns.iter().filter(|(id, _)| is_read(id)).cloned());

    let Restrictions { mut equalities, mut is_visible_only, others } = Restrictions::new(scan, &request, estimator);
    let visible_share = |is_visible_only| if is_visible_only { VISIBLE_SHARE } else { 1.0 };
    let share = equalities.iter().map(|(_, share)| share).product::<f64>() * visible_share(is_visible_only);
    let rows = cost::clamp_rows(total_rows * share * estimator.selectivity_for(&others, &is_own));

    // A row's `ctid` is its position in the whole table.
    if columns.iter().any(|(_, name)| name == "ctid") {
        equalities.clear();
        is_visible_only = false;
    }
    let key_kind = |key: &SystemKey| keys::kind(table, &key.column);
    let first_kind = equalities.iter().find_map(|(key, _)| key_kind(key));
    if first_kind.is_some() {
        equalities.retain(|(key, _)| key_kind(key).is_some());
    } else {
        equalities.truncate(1);
    }

    // A table without keys is built once and then indexed by any column. Any other is built as far as it is read.
    let is_prebuilt = keys::of_table(table).is_empty();
    let narrowing = equalities.iter().filter(|(key, _)| is_prebuilt || key_kind(key).is_some());
    let share_read = narrowing.map(|(_, share)| share).product::<f64>() * visible_share(is_visible_only);
    let row_cost = if is_prebuilt { COPIED_ROW } else { BUILT_ROW };
    let row_cost = request.conditions.iter().fold(row_cost, |sum, condition| sum + condition.cost);
    let startup = first_kind.map_or(cost::HASH_PROBE, lookup_cost);
    let total = startup + cost::clamp_rows(total_rows * share_read) * row_cost;
    let estimate = Estimate { rows, width: estimator.width(columns.iter().map(|(id, _)| *id)), startup, total };

    let scan = SystemScan {
        relation: scan.relation.clone(),
        is_through_view: scan.is_through_view,
        alias: scan.alias.clone(),
        target: scan.target.clone(),
        columns,
        keys: equalities.into_iter().map(|(key, _)| key).collect(),
        is_visible_only,
        filter: sort_by_cost(request.conditions),
    };
    Path { node: Node::new(NodeKind::SystemScan(scan), estimate), presorted: 0 }
}

/// If `expr` calls a built-in function, returns the name of its implementation and its arguments.
fn builtin_call(expr: &Expr) -> Option<(&'static str, &[Expr])> {
    let ExprKind::Func(call) = &expr.kind else { return None };
    Some((tree::function(call.oid)?.body, &call.args))
}

/// Returns the name of the scanned column that `expr` is, perhaps cast from `name` to `text`.
fn column_name<'a>(scan: &'a SystemScan, expr: &Expr) -> Option<&'a str> {
    let expr = without_relabeling(expr);
    if let Some(("name_text", [operand])) = builtin_call(expr) {
        return column_name(scan, operand);
    }

    let (_, name) = scan.columns.iter().find(|(id, _)| as_column(expr) == Some(*id))?;
    (name != "tableoid" && name != "ctid").then_some(name.as_str())
}

fn is_visibility_test(scan: &SystemScan, condition: &Expr) -> bool {
    let Some((function, [argument])) = builtin_call(condition) else { return false };
    keys::visibility_function(catalog_table(scan)) == Some(function) && column_name(scan, argument) == Some("oid")
}

fn equality_key(scan: &SystemScan, predicate: &Predicate) -> Option<SystemKey> {
    let column = column_name(scan, predicate.subject)?;
    let values = match &predicate.test {
        Test::Compare(Strategy::Equal, value) | Test::ElementOf(value) => vec![*value],
        Test::OneOf(values) => values.clone(),
        _ => return None,
    };

    let has_zero = values.iter().any(|value| without_relabeling(value).as_const() == Some(&Value::Oid(0)));
    let is_indexable = matches!(predicate.class, oid::OID | oid::INT8 | oid::TEXT)
        || keys::kind(catalog_table(scan), column) == Some(KeyKind::TypeKind);
    let matches_most_rows = has_zero && keys::may_be_zero(column);
    if matches_most_rows || !is_indexable || predicate.class != order_class(predicate.subject.ty) {
        return None;
    }
    Some(SystemKey { column: column.to_owned(), values: values.into_iter().cloned().map(Scalar::new).collect() })
}

/// Returns the key for a pattern that only one name matches, such as psql's `relname ~ '^(t)$'`.
fn pattern_key(scan: &SystemScan, condition: &Expr) -> Option<SystemKey> {
    let (function, [subject, pattern, added @ ..]) = builtin_call(condition)? else { return None };
    let pattern = without_relabeling(pattern).as_const()?.as_str()?;
    let name = match function {
        "nameregexeq" | "textregexeq" => only_match_of_regex(pattern)?,
        // A further argument is a collation, under which other names may be equal.
        "namelike" | "textlike" if added.is_empty() => only_match_of_like(pattern)?,
        _ => return None,
    };

    let value = Scalar::new(Expr::new(ExprKind::Const(Value::Text(name)), oid::TEXT));
    Some(SystemKey { column: column_name(scan, subject)?.to_owned(), values: vec![value] })
}

fn only_match_of_regex(pattern: &str) -> Option<String> {
    let body = pattern.strip_prefix('^')?.strip_suffix('$')?;
    let body = body.strip_prefix('(').and_then(|inner| inner.strip_suffix(')')).unwrap_or(body);
    unescaped_literal(body, "^$.[]()|*+?{}", |escaped| escaped.is_ascii_punctuation())
}

fn only_match_of_like(pattern: &str) -> Option<String> {
    unescaped_literal(pattern, "%_", |_| true)
}

/// Returns `pattern` without its escaping backslashes. Returns `None` if it has one of the characters `special`
/// unescaped, or an escaped character for which `is_literal_escape` is false.
fn unescaped_literal(pattern: &str, special: &str, is_literal_escape: fn(char) -> bool) -> Option<String> {
    let mut literal = String::new();
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => literal.push(characters.next().filter(|escaped| is_literal_escape(*escaped))?),
            _ if special.contains(character) => return None,
            _ => literal.push(character),
        }
    }
    Some(literal)
}
