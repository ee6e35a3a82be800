//! Finds the indexes that a plan has lacked. It is asked only after a run that has read many rows.
//!
//! A scan needs an index if few of its rows are wanted, and an index can find those: by the comparisons of its filter,
//! by its join with a few rows, or by the order of a LIMIT. How many rows are wanted is the planner's estimate, which
//! both engines have.

use analyzer::deparse::literal;
use catalog::TableDescriptor;
use pg::{
    eval::as_column,
    operators::{Operator, Strategy, without_relabeling},
    quoted,
    tree::{self, Expr, ExprKind, FuncForm, Volatility},
};
use table::counters::{IndexCandidate, WastefulScan};

use crate::{
    explain::function_name,
    plan::{Access, ColumnId, Node, NodeKind, Plan, Scalar, Scan, ScanColumn},
};

/// The most keys of a suggested index.
const MAX_KEYS: usize = 4;
/// What follows the key that a prefix of LIKE needs under any collation.
const PATTERN_CLASS: &str = " text_pattern_ops";

/// A way to find the wanted rows of a scan.
struct Need<'a> {
    scan: &'a Scan,
    /// The keys that follow those of the scan's own equalities.
    further_keys: Vec<String>,
    wanted_rows: f64,
}

/// Returns the scans of `plan` that an index would shorten, at most one for each table. A run of it has read `rows_read`.
pub fn wasteful_scans(plan: &Plan, rows_read: u64) -> Vec<WastefulScan> {
    let nodes = plan.nodes();
    let scan_count = nodes.iter().filter(|node| matches!(*node.kind, NodeKind::Scan(_))).count();

    let mut needs = Vec::from_iter(nodes.iter().flat_map(|node| needs_of(node)));
    needs.sort_by(|one, other| one.wanted_rows.total_cmp(&other.wanted_rows));

    let mut scans = Vec::<WastefulScan>::new();
    for Need { scan, further_keys, wanted_rows } in needs {
        let Access::Index(read) = &scan.access else { continue };
        // It is unknown how many rows a bounded scan has read, unless it is the only one.
        let is_large = (read.is_unbounded() || scan_count == 1) && scan.sample.is_none();
        let rows_kept = wanted_rows.round().max(1.0) as u64;
        if is_large
            && WastefulScan::is_wasteful(rows_read, rows_kept)
            && scans.iter().all(|other| other.candidate.table != scan.table.id)
            && let Some(candidate) =
                candidate(&scan.table, equality_keys(scan).chain(further_keys)).or_else(|| inverted_candidate(scan))
        {
            scans.push(WastefulScan { candidate, rows_read, rows_kept });
        }
    }
    scans
}

/// Returns the index of `table` over `keys`, unless there are none, or an index begins with them.
pub fn candidate(table: &TableDescriptor, keys: impl Iterator<Item = String>) -> Option<IndexCandidate> {
    let mut distinct_keys = Vec::new();
    for key in keys {
        if !distinct_keys.contains(&key) && distinct_keys.len() < MAX_KEYS {
            distinct_keys.push(key);
        }
    }

    let name = |at: usize| quoted(&table.columns[at].name);
    let plain = table.public_indexes().map(|index| Vec::from_iter(index.positions().map(name)));
    let computed = table
        .expression_indexes
        .iter()
        .filter(|index| index.public)
        .map(|index| index.keys.iter().map(|key| key.expr.clone()).collect());
    let mut existing = plain.chain(computed).chain([table.key.iter().copied().map(name).collect()]);
    let is_wanted = |key: &String| distinct_keys.iter().any(|wanted| wanted.trim_end_matches(PATTERN_CLASS) == key);
    let begins_with_keys =
        |index: Vec<String>| index.get(..distinct_keys.len()).is_some_and(|first| first.iter().all(is_wanted));

    let is_missing = !table.is_temporary() && !existing.any(begins_with_keys);
    is_missing.then_some(IndexCandidate {
        table: table.id,
        table_version: table.version,
        keys: distinct_keys,
        is_inverted: false,
    })
}

/// Returns a GIN index for a containment or a text search in the filter of `scan`.
fn inverted_candidate(scan: &Scan) -> Option<IndexCandidate> {
    const FUNCTIONS: [&str; 5] = ["jsonb_contains", "jsonb_exists", "arraycontains", "arrayoverlap", "ts_match_vq"];
    let key = scan.filter.iter().find_map(|condition| match builtin_call(condition.expr())? {
        (name, [key, value]) if FUNCTIONS.contains(&name.as_str()) && !reads_scan(scan, value) => key_of(scan, key),
        _ => None,
    })?;

    let table = &scan.table;
    let mut inverted = table.expression_indexes.iter().filter(|index| index.public && index.method() == "gin");
    let exists = inverted.any(|index| index.keys.iter().any(|other| other.expr == key));
    let candidate =
        IndexCandidate { table: table.id, table_version: table.version, keys: vec![key], is_inverted: true };
    (!exists && !table.is_temporary()).then_some(candidate)
}

/// Returns whether `expr` reads a column of `scan`.
fn reads_scan(scan: &Scan, expr: &Expr) -> bool {
    let is_own = |part: &Expr| as_column(part).filter(|id| scan.columns.iter().any(|(own, _)| own == id));
    expr.find(0, &mut |part, _| is_own(part)).is_some()
}

/// Returns the name and the arguments of a built-in function. Only such a name is found by any search path.
fn builtin_call(expr: &Expr) -> Option<(String, &[Expr])> {
    let ExprKind::Func(call) = &without_relabeling(expr).kind else { return None };
    (pg::overrides::original_oid(call.oid) < pg::oids::FIRST_USER).then(|| (function_name(call.oid), &call.args[..]))
}

fn constant_text(expr: &Expr) -> Option<&str> {
    match without_relabeling(expr).as_const()? {
        pg::Value::Text(text) => Some(text),
        _ => None,
    }
}

fn needs_of(node: &Node) -> Vec<Need<'_>> {
    match &*node.kind {
        NodeKind::Scan(scan) => {
            let range = comparisons(scan, scan.filter.iter().map(Scalar::expr)).find(|(_, is_equality)| !is_equality);
            let further_keys = Vec::from_iter(range.map(|(key, _)| key));
            vec![Need { scan, further_keys, wanted_rows: node.estimate.rows }]
        }
        NodeKind::Limit(limit) if let NodeKind::Sort(sort) = &*below_projections(&limit.input).kind => {
            let NodeKind::Scan(scan) = &*below_projections(&sort.input).kind else { return Vec::new() };
            let need = || {
                let is_uniform = sort.keys.iter().all(|key| key.order.descending == sort.keys[0].order.descending);
                let keys = sort.keys.iter().take(if is_uniform { MAX_KEYS } else { 1 });
                let further_keys = keys.map(|key| column_name(scan, key.column)).collect::<Option<_>>()?;
                Some(Need { scan, further_keys, wanted_rows: node.estimate.rows })
            };
            Vec::from_iter(need())
        }
        NodeKind::HashJoin(join) => {
            let sides = Vec::from_iter(join.keys.iter().flat_map(|key| [key.outer.expr(), key.inner.expr()]));
            join_needs(node, [&join.outer, &join.inner], |scan| {
                sides.iter().filter_map(|side| key_of(scan, side)).collect()
            })
        }
        NodeKind::NestedLoop(join) => join_needs(node, [&join.outer, &join.inner], |scan| {
            let compared = comparisons(scan, join.conditions.iter().map(Scalar::expr));
            compared.filter(|(_, is_equality)| *is_equality).map(|(key, _)| key).collect()
        }),
        _ => Vec::new(),
    }
}

/// Returns the need of each input of a join that is a scan: lookups by `keys_of` for the rows of the other input.
fn join_needs<'a>(join: &Node, inputs: [&'a Node; 2], keys_of: impl Fn(&Scan) -> Vec<String>) -> Vec<Need<'a>> {
    let need = |(input, other): (&'a Node, &Node)| {
        let NodeKind::Scan(scan) = &*below_projections(input).kind else { return None };
        let further_keys = Some(keys_of(scan)).filter(|keys| !keys.is_empty())?;
        Some(Need { scan, further_keys, wanted_rows: join.estimate.rows.max(other.estimate.rows) })
    };
    [(inputs[0], inputs[1]), (inputs[1], inputs[0])].into_iter().filter_map(need).collect()
}

fn below_projections(node: &Node) -> &Node {
    match &*node.kind {
        NodeKind::Project(project) => below_projections(&project.input),
        NodeKind::Columnar(block) => below_projections(&block.row_plan),
        NodeKind::Materialize(_) if let [input] = node.inputs()[..] => below_projections(input),
        _ => node,
    }
}

/// Returns the keys that the conditions of a scan fix.
fn equality_keys(scan: &Scan) -> impl Iterator<Item = String> {
    let conditions = scan.index_conditions().iter().chain(scan.filter.iter().map(Scalar::expr));
    comparisons(scan, conditions).filter(|(_, is_equality)| *is_equality).map(|(key, _)| key)
}

/// Returns the key of each of `conditions` that a btree of the scan's table could test, and whether it is an equality.
fn comparisons<'a>(scan: &'a Scan, conditions: impl Iterator<Item = &'a Expr>) -> impl Iterator<Item = (String, bool)> {
    conditions.filter_map(move |condition| {
        if let Some((name, [key, pattern, ..])) = builtin_call(condition)
            && name == "textlike"
        {
            let has_prefix = constant_text(pattern)?.starts_with(|first| !matches!(first, '%' | '_'));
            return Some((key_of(scan, key).filter(|_| has_prefix)? + PATTERN_CLASS, false));
        }

        let (operator, left, right) = match &condition.kind {
            ExprKind::ScalarArrayOp { func, any: true, args, .. } if let [left, right] = &args[..] => {
                (Operator::of_function(*func)?, left, right)
            }
            _ => Operator::of_call(condition)?,
        };
        let strategy = operator.strategy.filter(|strategy| *strategy != Strategy::NotEqual)?;

        let compared = |key: &Expr, value: &Expr| key_of(scan, key).filter(|_| !reads_scan(scan, value));
        Some((compared(left, right).or_else(|| compared(right, left))?, strategy == Strategy::Equal))
    })
}

/// Returns `expr` as the key of an index, if it is a column of the scan, a field of one, or a built-in immutable
/// function of one.
fn key_of(scan: &Scan, expr: &Expr) -> Option<String> {
    let column = |expr: &Expr| column_name(scan, as_column(without_relabeling(expr))?);
    let is_call = matches!(&without_relabeling(expr).kind, ExprKind::Func(call) if call.form == FuncForm::Call);
    match builtin_call(expr) {
        Some((name, [argument])) if is_call && tree::behaviour(expr) == (Volatility::Immutable, false) => {
            Some(format!("{name}({})", column(argument)?))
        }
        Some((name, [document, field]))
            if matches!(name.as_str(), "jsonb_object_field_text" | "json_object_field_text") =>
        {
            Some(format!("({} ->> {})", column(document)?, literal(constant_text(field)?)))
        }
        _ => column(expr),
    }
}

fn column_name(scan: &Scan, id: ColumnId) -> Option<String> {
    match scan.columns.iter().find(|(own, _)| *own == id)? {
        (_, ScanColumn::Column(at)) => Some(quoted(&scan.table.columns[*at].name)),
        _ => None,
    }
}
