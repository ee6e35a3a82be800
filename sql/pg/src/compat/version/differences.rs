//! Finds what a stored definition uses of the differences between PostgreSQL 15 and 18. Pure logic, without I/O.
//!
//! Expressions and queries are judged by their analysed trees. A function's body that is a string has no tree before it
//! runs, so its tokens are searched, which may find too much.

use std::collections::BTreeSet;

use rupg_pgcatalog::builtin;
use rupg_sql::token;
use rupg_types::{Value, oid};

use crate::parse::dialect::keywords;
use crate::{
    catalog::{self, RelationKind},
    node::{Expr, ExprKind, JsonCtorKind, MatchKind, Query, WriteKind, visit_queries},
    oids::{self, OWN_FUNCTIONS},
    parse::tokens::Tokens,
};

/// A way in which a definition depends on the release of PostgreSQL. The texts describe the change to an administrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    /// It has syntax, a function or a part of a system view that came after PostgreSQL 15.
    Newer,
    /// It may compute another value from the same input.
    Result(&'static str),
    /// It may fail where it did not, or the reverse, or a name in it may mean something else.
    Behaviour(&'static str),
}

/// The differences that one definition uses.
pub type Differences = BTreeSet<Difference>;

const POWER: Difference = Difference::Result("numeric ^ integer has another number of decimal places");
const BUCKET: Difference = Difference::Result("width_bucket of double precision rounds otherwise at a bucket's edge");
const QUARTER: Difference = Difference::Result("the quarter of a negative interval is negative");
const OCTAL_OID: Difference = Difference::Result("an oid with a leading zero is read as octal");
const HEADLINE: Difference = Difference::Result("ts_headline chooses other excerpts");
const JSON_NULL: Difference = Difference::Behaviour("a jsonb null that is cast to a number or boolean gives NULL");
const RETURNING_VARIABLE: Difference =
    Difference::Behaviour("old and new in RETURNING also name the written row, which makes the variables ambiguous");
const KEYWORD_IN_STRING: Difference = Difference::Behaviour("a string has a name that becomes a keyword");
const HIDDEN_FUNCTION: Difference = Difference::Behaviour("a new built-in function has the same name");

/// Returns whether the built-in function with this oid came after PostgreSQL 15.
fn is_newer_function(function: u32) -> bool {
    const SCATTERED: [u32; 13] = [2599, 2769, 2770, 2771, 3160, 3161, 3813, 4099, 4100, 4549, 6099, 6105, 6107];
    SCATTERED.contains(&function) || matches!(function, 6208..=6223 | 6273..=6301 | 6305..=6516)
}

/// The system views that came after PostgreSQL 15.
const NEWER_VIEWS: [&str; 5] =
    ["pg_aios", "pg_shmem_allocations_numa", "pg_stat_checkpointer", "pg_stat_io", "pg_wait_events"];

/// The columns that system views have got after PostgreSQL 15, each list with the start of those views' names. System
/// tables are left out, because older nodes load definitions with their newer columns.
const NEWER_COLUMNS: [(&str, &str); 17] = [
    ("pg_backend_memory_contexts", "type path"),
    ("pg_hba_file_rules", "rule_number file_name"),
    ("pg_ident_file_mappings", "map_number file_name"),
    ("pg_prepared_statements", "result_types"),
    ("pg_replication_slots", "two_phase_at inactive_since conflicting invalidation_reason failover synced"),
    ("pg_stat_", "last_idx_scan last_seq_scan n_tup_newpage_upd"),
    ("pg_stat_", "total_vacuum_time total_autovacuum_time total_analyze_time total_autoanalyze_time"),
    ("pg_stat_database", "parallel_workers_to_launch parallel_workers_launched confl_active_logicalslot"),
    ("pg_stat_gssapi", "credentials_delegated"),
    ("pg_stat_progress_analyze", "delay_time"),
    ("pg_stat_progress_copy", "tuples_skipped"),
    ("pg_stat_progress_vacuum", "max_dead_tuple_bytes dead_tuple_bytes num_dead_item_ids"),
    ("pg_stat_progress_vacuum", "indexes_total indexes_processed delay_time"),
    ("pg_stat_subscription", "worker_type leader_pid confl_insert_exists confl_multiple_unique_conflicts"),
    ("pg_stat_subscription", "confl_update_origin_differs confl_update_exists confl_update_missing"),
    ("pg_stat_subscription", "confl_delete_origin_differs confl_delete_missing"),
    ("pg_stats", "range_length_histogram range_empty_frac range_bounds_histogram"),
];

/// Judges the use of the column `attnum` of a relation in an analysed tree, or with 0 that of the relation itself.
fn of_column(relation: u32, attnum: i16) -> Option<Difference> {
    let view = Some(relation).filter(|oid| oids::is_system(*oid)).and_then(catalog::relation)?;
    let column = view.column(attnum);
    let is_newer_column = column.is_some_and(|column| {
        NEWER_COLUMNS
            .iter()
            .any(|(start, names)| view.name.starts_with(*start) && names.split(' ').any(|one| one == column.name))
    });
    (is_newer_column || NEWER_VIEWS.contains(&view.name.as_str())).then_some(Difference::Newer)
}

/// Returns whether a text has a digit before an underscore, or one of the prefixes `0x`, `0o` and `0b`.
pub(crate) fn has_newer_number(text: &str) -> bool {
    let is_newer = |pair: &[u8]| {
        matches!((pair[0], pair[1].to_ascii_lowercase()), (b'0'..=b'9', b'_') | (b'0', b'x' | b'o' | b'b'))
    };
    text.as_bytes().windows(2).any(is_newer)
}

/// Returns whether the type is one of `wanted`, a row type, or an array, range or multirange of such a type.
pub(crate) fn may_contain(type_oid: u32, wanted: &[u32]) -> bool {
    let Some(row) = catalog::type_of(type_oid) else { return false };
    let parts = [
        Some(row.element),
        row.multirange_of(),
        row.range().map(|range| range.subtype),
        row.domain().map(|domain| domain.base),
    ];
    wanted.contains(&type_oid)
        || row.is_row()
        || parts.into_iter().flatten().any(|part| part != 0 && may_contain(part, wanted))
}

/// The types whose input accepts other bases than ten.
pub(crate) const NUMBER_TYPES: [u32; 5] = [oid::INT2, oid::INT4, oid::INT8, oid::NUMERIC, oid::OID];

/// Returns whether a `jsonpath` may call a method that came after PostgreSQL 15.
fn has_newer_path_method(path: &str) -> bool {
    const METHODS: [&str; 11] = [
        "bigint",
        "boolean",
        "date",
        "decimal",
        "integer",
        "number",
        "string",
        "time",
        "time_tz",
        "timestamp",
        "timestamp_tz",
    ];
    let compact = String::from_iter(path.split_whitespace()).to_ascii_lowercase();
    METHODS.iter().any(|method| compact.contains(&format!(".{method}(")))
}

/// Judges a quoted literal with this text, which has become `value`.
fn of_literal(type_oid: u32, text: &str, value: &Value) -> Option<Difference> {
    let type_oid = catalog::base_type(type_oid, -1).0;
    let digits = text.trim().trim_start_matches(['+', '-']);
    let is_newer = has_newer_number(text) && may_contain(type_oid, &NUMBER_TYPES)
        || text.to_ascii_lowercase().contains("infinity") && may_contain(type_oid, &[oid::INTERVAL])
        || type_oid == oid::JSONPATH && has_newer_path_method(text)
        || type_oid == oid::REGCLASS && value.as_oid().is_some_and(|relation| of_column(relation, 0).is_some())
        || matches!(value, Value::Array(array) if array.values.is_empty() && text.matches('{').count() > 1);
    let is_octal = type_oid == oid::OID && digits.len() > 1 && digits.starts_with('0');
    is_newer.then_some(Difference::Newer).or(is_octal.then_some(OCTAL_OID))
}

fn is_quarter(field: &str) -> bool {
    ["quarter", "qtr"].iter().any(|name| field.eq_ignore_ascii_case(name))
}

/// Returns whether a template for reading a time has the pattern `TZ` or `OF` outside of quotes.
fn has_newer_pattern(template: &str) -> bool {
    let upper = template.to_ascii_uppercase().replace("TZH", "").replace("TZM", "");
    upper.split('"').step_by(2).any(|patterns| patterns.contains("TZ") || patterns.contains("OF"))
}

/// Judges a call of the function with this oid. `arguments` is empty if they are not known.
pub fn of_call(function: u32, arguments: &[Expr]) -> Option<Difference> {
    match function.checked_sub(OWN_FUNCTIONS).unwrap_or(function) {
        1738 | 1739 | 2169 => Some(POWER),
        320 => Some(BUCKET),
        1172 | 6204 => arguments.first()?.as_const().and_then(Value::as_str).is_none_or(is_quarter).then_some(QUARTER),
        1778 | 1780 => {
            let template = arguments.get(1)?.as_const().and_then(Value::as_str)?;
            has_newer_pattern(template).then_some(Difference::Newer)
        }
        3743 | 3744 | 3754 | 3755 | 4201..=4208 => Some(HEADLINE),
        2580 | 3449..=3453 | 3556 => Some(JSON_NULL),
        other => is_newer_function(other).then_some(Difference::Newer),
    }
}

/// Judges one node of an expression, without its operands.
fn of_expression(expr: &Expr) -> Option<Difference> {
    match &expr.kind {
        ExprKind::Func(call) => of_call(call.oid, &call.args),
        ExprKind::Agg(call) => of_call(call.oid, &[]),
        ExprKind::Window(call) => of_call(call.oid, &[]),
        ExprKind::CoerceViaIo(..) if expr.ty == oid::OID => Some(OCTAL_OID),
        // PostgreSQL 15 has these, but the nodes of that dialect cannot read a stored definition with one.
        ExprKind::Subscript(subscript) if subscript.container.ty == oid::JSONB => Some(Difference::Newer),
        ExprKind::Subscript(subscript) if crate::types::is_of_extension(subscript.container.ty) => {
            Some(Difference::Newer)
        }
        ExprKind::XmlTable(_) | ExprKind::ConvertRow(..) => Some(Difference::Newer),
        // In PostgreSQL 15, `json(x)` is a cast.
        ExprKind::JsonCtor(json) if json.kind == JsonCtorKind::Parse && !json.unique => None,
        ExprKind::JsonCtor(_) | ExprKind::IsJson(_) | ExprKind::JsonExpr(_) | ExprKind::JsonTable(_) => {
            Some(Difference::Newer)
        }
        _ => None,
    }
}

/// Judges the clauses of a statement that writes rows, without their expressions.
fn of_write(query: &Query) -> Option<Difference> {
    let write = query.modify.as_ref()?;
    let is_view = || catalog::relation(query.relations.first()?.oid).map(|target| target.kind == RelationKind::View);
    let has_newer_merge = write.kind == WriteKind::Merge
        && (!query.targets.is_empty()
            || is_view() == Some(true)
            || write.actions.iter().any(|action| action.kind == MatchKind::NotMatchedBySource));
    let mut is_old_or_new = |part: &Expr, depth: usize| {
        part.as_var()
            .filter(|var| var.levels_up == depth && [write.old_row, write.new_row].contains(&Some(var.relation)))
    };
    (has_newer_merge || query.targets.iter().any(|target| target.expr.find(0, &mut is_old_or_new).is_some()))
        .then_some(Difference::Newer)
}

/// Returns the differences in a query as it is written. Its locations refer to `source`, and its names to the thread's
/// current catalog.
pub fn differences_in_query(query: &Query, source: &str) -> Differences {
    let tokens = Tokens::new(source);
    let mut found = Differences::new();
    let literal = |part: &Expr| {
        let token = &tokens.all[tokens.token_index(i32::try_from(part.location?).ok()?)?];
        of_literal(part.ty, token.text().filter(|_| token.kind == token::SCONST)?, part.as_const()?)
    };
    visit_queries(query, &mut |query| {
        found.extend(query.relations.iter().filter_map(|relation| of_column(relation.oid, 0)).chain(of_write(query)));
        for (expr, depth) in query.all_exprs(0) {
            expr.each(depth, &mut |part, depth| {
                let var = part.as_var().filter(|var| var.levels_up == depth);
                let column = var.and_then(|var| of_column(query.relations.get(var.relation)?.oid, var.attnum));
                found.extend([of_expression(part), literal(part), column].into_iter().flatten());
            });
        }
    });
    found
}

/// Judges the token `at` of a function's body.
fn of_body_token(tokens: &Tokens<'_>, at: usize) -> Option<Difference> {
    if tokens.all[at].kind == token::SCONST {
        let content = tokens.all[at].text()?;
        let has_keyword = !keywords::edits(content).is_empty();
        return is_quarter(content).then_some(QUARTER).or(has_keyword.then_some(KEYWORD_IN_STRING));
    }
    match tokens.identifier(at).as_str() {
        "^" => Some(POWER),
        "power" | "pow" if tokens.word(at + 1) == "(" => Some(POWER),
        "width_bucket" => Some(BUCKET),
        "ts_headline" => Some(HEADLINE),
        "oid" if tokens.is_any_of(at.wrapping_sub(1), &["::", "as"]) => Some(OCTAL_OID),
        field if is_quarter(field) && tokens.is_any_of(at + 1, &["from"]) => Some(QUARTER),
        "returning" => {
            let mut clause = at + 1..tokens.scan_until(at + 1, &["into"]);
            clause.any(|word| tokens.is_any_of(word, &["old", "new"])).then_some(RETURNING_VARIABLE)
        }
        _ => None,
    }
}

/// Returns the differences in the SQL of a definition that its analysed tree does not show: the spelling of numbers,
/// and what a function's body may use.
pub fn differences_in_text(text: &str) -> Differences {
    let tokens = Tokens::new(text);
    let mut found = Differences::new();
    let mut numbers = tokens.all.iter().filter(|number| matches!(number.kind, token::ICONST | token::FCONST));
    found.extend(numbers.any(|number| has_newer_number(&text[number.start..number.end])).then_some(Difference::Newer));
    if let Some((_, body)) = keywords::string_body(&tokens) {
        let body = Tokens::new(body);
        found.extend((0..body.all.len()).filter_map(|at| of_body_token(&body, at)));
    }
    found
}

/// Returns the difference for a user's function with this name, if a newer built-in function can take its calls.
pub fn differences_of_function_name(name: &str) -> Option<Difference> {
    builtin::procs_named(name).any(|row| is_newer_function(row.oid)).then_some(HIDDEN_FUNCTION)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_body(body: &str) -> Vec<Difference> {
        Vec::from_iter(differences_in_text(&format!("CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS $${body}$$")))
    }

    #[test]
    fn a_body_is_judged_by_its_tokens() {
        assert_eq!(of_body("RETURN a ^ 2"), [POWER]);
        assert_eq!(of_body("UPDATE t SET v = 1 RETURNING old.v INTO n"), [RETURNING_VARIABLE]);
        assert_eq!(of_body("EXECUTE 'SELECT system_user FROM t'"), [KEYWORD_IN_STRING]);
        assert!(of_body("INSERT INTO t VALUES (power, a ~ '^x') RETURNING id INTO new.id; -- a ^ 2").is_empty());
    }

    #[test]
    fn only_the_patterns_of_a_whole_zone_are_newer() {
        assert!(has_newer_pattern("HH24 tz") && has_newer_pattern("\"at\" HH24OF"));
        assert!(!has_newer_pattern("HH24 TZH:TZM") && !has_newer_pattern("DD \"of\" Month"));
    }

    #[test]
    fn only_constants_count_as_newer_numbers() {
        assert!(differences_in_text("a > 1_000").contains(&Difference::Newer));
        assert!(differences_in_text("a1_0 > '0x1'").is_empty());
    }
}
