//! FlareDB's replacements for built-in functions: those for which the rupg library differs from PostgreSQL 18
//! (including its collation), and those that need the session.
//!
//! A call of PostgreSQL's function is rewritten to call the replacement, which has its own oid and is run
//! by `call`. To add a replacement, add a line to `FUNCTIONS`.

use std::sync::Arc;

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_types::{
    Array, Value,
    oid::{BOOL, BPCHAR, INT8, OID, TEXT, VARCHAR, VOID},
};

use crate::{
    Host,
    catalog::{
        self, Catalog,
        builtin::{OidCache, own_rows},
    },
    extensions::{self, available},
    functions::{
        bivariate, check_table,
        collations::{self, CharacterRules},
        column_definitions,
        compat::{kernels, numeric, pg19},
        domains, information_schema,
        json_rows::{self, FORMS, Signature},
        letter_case, may_stop,
        native::{self, patterns},
        partition_hash as hash, partition_tree, record_functions,
    },
    node::{Expr, ExprKind, Func, FuncForm, SqlValue},
    oids::{FIRST_USER, OWN_FUNCTIONS},
};

/// How FlareDB implements a built-in function in place of the rupg library's version.
#[derive(Clone, Copy)]
enum Implementation {
    /// Runs a FlareDB function that maps one text to another.
    Text(fn(&str) -> Result<String>),
    /// Runs a FlareDB function that needs the client's session.
    Session(fn(&[Value], &CallEnvironment<'_>) -> Result<Value>),
    /// Like `Session`, for a function that also needs the types of its arguments.
    SessionCalled(fn(&Call<'_>, &[Value], &dyn Host) -> Result<Value>),
    /// Runs a set-returning FlareDB function that needs the client's session.
    SessionSet(fn(&[Value], &dyn Host) -> Result<Vec<Value>>),
    /// One of the [`record_functions`], whose rows the session computes.
    SessionRecords,
    /// Runs a set-returning FlareDB function that needs only its arguments.
    Set(fn(&[Value]) -> Result<Vec<Value>>),
    /// Runs a function for the arguments that the rupg library gets wrong. If that function returns `None`, the rupg
    /// library's implementation is used.
    Partial(fn(&[Value]) -> Result<Option<Value>>),
    /// ILIKE, or a function that takes a regular expression. Its body in [`patterns`] needs the rules of the collation.
    Pattern,
    /// Matches a text against an array of patterns (`ANY` or `ALL`). Implemented by [`patterns::match_array`].
    MatchArray,
    /// Runs a FlareDB function that receives the argument values, their types and the session's settings.
    Called(fn(&Call<'_>, &[Value]) -> Result<Value>),
    /// A two-variable statistical aggregate, or one of its support functions.
    Regression,
    /// `table_to_xml` or one of its kin, which run queries.
    XmlMapping,
    /// A function that converts JSON to rows.
    JsonRows(Signature),
}

/// The `pg_proc.oid` of `current_setting(text)` and of `current_setting(text, boolean)`.
const CURRENT_SETTING: [u32; 2] = [2077, 3294];
/// The `pg_proc.oid` of `current_schema()`.
const CURRENT_SCHEMA: u32 = 1402;
/// The `pg_proc.oid` of `int4in`. FlareDB's replacement for it also parses the other numeric types.
pub(crate) const NUMBER_INPUT: u32 = 42;
/// The `pg_proc.oid` of `substring(text, text, text)`, followed by those of the two functions that its SQL body calls.
const SUBSTRING_SIMILAR: u32 = 2074;
const SUBSTRING_REGEX: u32 = 2073;
const SIMILAR_TO_ESCAPE: u32 = 1986;
/// The `pg_proc.oid` of the two forms of `ts_debug`, whose bodies are queries.
const TS_DEBUG: [u32; 2] = [6183, 6184];
/// The functions whose result does not depend on the element type. They get a value of the type `anyarray` as a `text[]`.
const ANY_ARRAY_FUNCTIONS: [&str; 7] =
    ["array_dims", "array_length", "array_lower", "array_ndims", "array_to_string", "array_upper", "cardinality"];
/// The `pg_proc.oid` of `unnest(anyarray)`.
pub(crate) const UNNEST: u32 = 2331;

/// The `pg_proc.oid` of each replaced function, and its replacement.
const FUNCTIONS: &[(u32, Implementation)] = &[
    (MATCH_ARRAY, Implementation::MatchArray),
    (super::current_of::OID, Implementation::Session(|arguments, at| super::current_of::call(arguments, at.host))),
    (crate::oids::ROW_LOCATOR, Implementation::Called(|_, arguments| super::row_locator::call_guard(arguments))),
    (crate::oids::ROW_LOCATORS, Implementation::Called(|_, arguments| super::row_locator::call_guard(arguments))),
    (crate::oids::TID_PRECEDES, Implementation::Called(|_, arguments| super::row_locator::call_precedes(arguments))),
    (
        crate::oids::TID_TEXT,
        Implementation::Called(|_, arguments| Ok(super::row_locator::call_on_first_page(arguments))),
    ),
    (3181, Implementation::Called(|_, rows| super::record_image::is_equal(rows, true))),
    (3182, Implementation::Called(|_, rows| super::record_image::is_equal(rows, false))),
    (3183, Implementation::Called(|_, rows| super::record_image::has_order(rows, std::cmp::Ordering::is_lt))),
    (3184, Implementation::Called(|_, rows| super::record_image::has_order(rows, std::cmp::Ordering::is_gt))),
    (3185, Implementation::Called(|_, rows| super::record_image::has_order(rows, std::cmp::Ordering::is_le))),
    (3186, Implementation::Called(|_, rows| super::record_image::has_order(rows, std::cmp::Ordering::is_ge))),
    (4100, Implementation::Set(|_| Err(crate::parse::parsed::not_yet("function pg_get_shmem_allocations_numa")))),
    (super::column_size::OID, Implementation::Called(super::column_size::computed_value_size)),
    (super::column_size::STORED_OID, Implementation::Called(super::column_size::stored_value_size)),
    (super::conversion::LENGTH, Implementation::Called(super::conversion::length)),
    (super::conversion::CONVERT_FROM, Implementation::Called(super::conversion::convert_from)),
    (super::conversion::CONVERT_TO, Implementation::Called(super::conversion::convert_to)),
    (super::conversion::CONVERT, Implementation::Called(super::conversion::convert)),
    (2931, Implementation::Called(super::xpath::xpath)),
    (2932, Implementation::Called(super::xpath::xpath)),
    (2614, Implementation::Called(super::xpath::exists)),
    (3049, Implementation::Called(super::xpath::exists)),
    (3050, Implementation::Called(super::xpath::exists)),
    (super::float_moments::COMBINE, Implementation::Called(super::float_moments::combine)),
    (NUMBER_INPUT, Implementation::Called(kernels::cast_from_text)),
    (1707, Implementation::Partial(|arguments| numeric::round_or_trunc(arguments, true))),
    (1709, Implementation::Partial(|arguments| numeric::round_or_trunc(arguments, false))),
    // `age(xid)` always returns 0, because FlareDB's transaction ids do not wrap around. Tools that use `age` to find
    // recently changed catalog rows thus see every row as recent, and miss no change.
    (1181, Implementation::Called(|_, _| Ok(Value::Int4(0)))),
    (CURRENT_SCHEMA, Implementation::Called(|call, _| Ok(current_schema(call.session)))),
    (1403, Implementation::Called(current_schemas)),
    (hash::SATISFIES, Implementation::Called(hash::satisfies_stored_constraint)),
    (hash::CHECKED, Implementation::Called(|call, given| hash::satisfies_checked(call, given, false))),
    (hash::CHECKED_VARIADIC, Implementation::Called(|call, given| hash::satisfies_checked(call, given, true))),
    (320, Implementation::Partial(width_bucket)),
    (2170, Implementation::Partial(width_bucket)),
    (super::statistics::MCV_LIST_ITEMS, Implementation::Set(super::statistics::mcv_list_items)),
    // `pg_restore_relation_stats` and `pg_restore_attribute_stats`.
    (6362, Implementation::SessionCalled(super::statistics::restore_relation_stats)),
    (6363, Implementation::SessionCalled(super::statistics::restore_attribute_stats)),
    (super::catalog_keys::OID, Implementation::Set(|_| Ok(super::catalog_keys::rows()))),
    (3082, Implementation::SessionSet(|_, host| host.rows(available::EXTENSIONS, &[]).map(available::extensions))),
    (3083, Implementation::SessionSet(|_, host| host.rows(available::VERSIONS, &[]).map(available::versions))),
    (
        3084,
        Implementation::SessionSet(|name, host| host.rows(available::UPDATE_PATHS, name).map(available::update_paths)),
    ),
    (
        16_101,
        Implementation::SessionCalled(|_, arguments, host| {
            host.call(available::INSTALL_FILE, &[TEXT; 2], arguments, VOID)
        }),
    ),
    (16_102, Implementation::SessionCalled(|_, arguments, host| host.call("resume_jobs", &[], arguments, VOID))),
    (16_103, Implementation::SessionCalled(|_, arguments, host| host.call("resume_jobs", &[TEXT], arguments, VOID))),
    (16_105, Implementation::SessionCalled(|_, arguments, host| host.call("pause_job", &[INT8], arguments, VOID))),
    (16_106, Implementation::SessionCalled(|_, arguments, host| host.call("resume_job", &[INT8], arguments, VOID))),
    (16_107, Implementation::SessionCalled(|_, arguments, host| host.call("cancel_job", &[INT8], arguments, VOID))),
    (domains::CHECK_FUNCTION, Implementation::Called(domains::check)),
    // `pg_logical_slot_get_changes`, `pg_logical_slot_peek_changes` and their binary forms.
    (3782, Implementation::SessionRecords),
    (3783, Implementation::SessionRecords),
    (3784, Implementation::SessionRecords),
    (3785, Implementation::SessionRecords),
    (6385, Implementation::Session(get_acl)),
    (3035, Implementation::SessionSet(super::host::listening_channels)),
    // `pg_jit_available` and `pg_current_logfile`: FlareDB compiles no expressions, and logs to standard error.
    (315, Implementation::Called(|_, _| Ok(Value::Bool(false)))),
    (3800, Implementation::Called(|_, _| Ok(Value::Null))),
    (3801, Implementation::Called(|_, _| Ok(Value::Null))),
    (check_table::OID, Implementation::SessionSet(check_table::find_inconsistencies)),
    (may_stop::OID, Implementation::SessionSet(may_stop::ask)),
    (3423, Implementation::SessionSet(partition_tree::tree)),
    (3424, Implementation::SessionSet(partition_tree::root)),
    (3425, Implementation::SessionSet(partition_tree::ancestors)),
    (UNNEST, Implementation::Set(unnest_rows)),
    (LOWER, Implementation::Text(letter_case::lower)),
    (UPPER, Implementation::Text(letter_case::upper)),
    (CASEFOLD, Implementation::Text(letter_case::lower)),
    (872, Implementation::Text(letter_case::initcap)),
    (
        1574,
        Implementation::Session(|arguments, sequence| {
            sequence.with_sequence(arguments, |host, schema, name| host.next_value(schema, name))
        }),
    ),
    (
        1575,
        Implementation::Session(|arguments, sequence| {
            sequence.with_sequence(arguments, |host, schema, name| host.current_value(Some((schema, name))))
        }),
    ),
    (2559, Implementation::Session(|_, sequence| sequence.host.current_value(None).map(Value::Int8))),
    (1576, Implementation::Session(|arguments, sequence| setval(arguments, true, sequence))),
    (
        1765,
        Implementation::Session(|arguments, sequence| {
            setval(arguments, arguments.get(2) == Some(&Value::Bool(true)), sequence)
        }),
    ),
];

/// The `pg_proc` oids of ILIKE and NOT ILIKE for `text` and `character`. The variants for `name` are not listed: that
/// type has the collation "C".
const ILIKE: [u32; 4] = [1633, 1634, 1660, 1661];
/// The made-up `pg_proc.oid` of FlareDB's internal function [`patterns::match_array`]. PostgreSQL has no function
/// with this oid.
const MATCH_ARRAY: u32 = 9989;
/// The `pg_proc.oid` of `lower(text)`.
const LOWER: u32 = 870;
/// The `pg_proc.oid` of `upper(text)`.
const UPPER: u32 = 871;
/// The `pg_proc.oid` of `casefold(text)`.
const CASEFOLD: u32 = 6412;

/// Returns FlareDB's own implementation of the built-in function with this oid, if it has one.
fn replacement(function: u32) -> Option<Implementation> {
    let implementation = FUNCTIONS.iter().find(|(oid, _)| *oid == function).map(|(_, run)| *run);
    implementation
        .or_else(|| FORMS.iter().find(|form| form.oid == function).map(|form| Implementation::JsonRows(*form)))
        .or_else(|| collations::runtime::implementation(function).map(Implementation::Called))
        .or_else(|| matches!(function, 2923..=2930 | 2933..=2938).then_some(Implementation::XmlMapping))
        .or_else(|| takes_pattern(function).then_some(Implementation::Pattern))
        .or_else(|| record_functions::OIDS.contains(&function).then_some(Implementation::SessionRecords))
        .or_else(|| record_functions::LISTINGS.contains(&function).then_some(Implementation::SessionRecords))
        .or_else(|| {
            (bivariate::AGGREGATES.contains(&function) || bivariate::takes_state_array(function))
                .then_some(Implementation::Regression)
        })
        .or_else(|| {
            record_functions::SLOT_FUNCTIONS
                .iter()
                .find(|candidate| candidate.0 == function)
                .map(|_| Implementation::SessionRecords)
        })
}

/// Returns whether the built-in function with this oid matches a pattern by the cases or the classes of letters.
fn takes_pattern(function: u32) -> bool {
    patterns::takes_regex(function) || ILIKE.contains(&function)
}

/// Returns whether this is FlareDB's replacement of a built-in function whose result depends on the collation.
pub(crate) fn uses_collation(function: u32) -> bool {
    let oid = original_oid(function);
    is_override(function)
        && (oid == MATCH_ARRAY || takes_pattern(oid) || matches!(replacement(oid), Some(Implementation::Text(_))))
}

/// Returns whether a call for which [`uses_collation`] holds changes the case of whole texts, as `lower` and ILIKE do.
pub(crate) fn changes_case(call: &Func) -> bool {
    let oid = array_match_function(call).unwrap_or(original_oid(call.oid));
    ILIKE.contains(&oid) || matches!(replacement(oid), Some(Implementation::Text(_)))
}

/// Returns whether a call is what [`replace_calls`] makes of `substring(text SIMILAR pattern ESCAPE escape)`.
pub(crate) fn is_substring_similar(call: &Func) -> bool {
    let is_converted =
        |pattern: &Expr| matches!(&pattern.kind, ExprKind::Func(inner) if inner.oid == SIMILAR_TO_ESCAPE);
    original_oid(call.oid) == SUBSTRING_REGEX && call.args.get(1).is_some_and(is_converted)
}

/// If the call matches a text against an array of patterns, returns the oid of the operator's function.
pub(crate) fn array_match_function(call: &Func) -> Option<u32> {
    call.args.get(2).filter(|_| call.oid == OWN_FUNCTIONS + MATCH_ARRAY)?.as_const()?.as_oid()
}

/// The functions that the session implements, because they read or change session state or describe the catalog. A
/// trailing `*` matches any suffix.
pub const SESSIONS: &[&str] = &[
    "col_description",
    "cron_invoker",
    "current_query",
    "current_setting",
    "format_type",
    "has_*",
    "inet_client_*",
    "inet_server_*",
    "lo_*",
    "loread",
    "lowrite",
    "obj_description",
    "pg_advisory_*",
    "pg_basetype",
    "pg_blocking_pids",
    "pg_cancel_backend",
    "pg_client_encoding",
    "pg_collation_actual_version",
    "pg_collation_is_visible",
    "pg_database_collation_actual_version",
    "pg_column_is_updatable",
    "pg_conf_load_time",
    "pg_create_advice_stash",
    "pg_conversion_is_visible",
    "pg_current_snapshot",
    "pg_current_wal_*",
    "pg_current_xact_id*",
    "pg_database_size",
    "pg_drop_advice_stash",
    "pg_describe_object",
    "pg_drop_replication_slot",
    "pg_event_trigger_table_rewrite_*",
    "pg_export_snapshot",
    "pg_extension_config_dump",
    "pg_filenode_relation",
    "pg_function_is_visible",
    "pg_get_constraintdef",
    "pg_get_expr",
    "pg_get_function*",
    "pg_get_indexdef",
    "pg_get_partition_constraintdef",
    "pg_get_partkeydef",
    "pg_get_replica_identity_index",
    "pg_get_ruledef",
    "pg_get_serial_sequence",
    "pg_get_statisticsobjdef*",
    "pg_get_triggerdef",
    "pg_get_userbyid",
    "pg_get_viewdef",
    "pg_has_role",
    "pg_index_*",
    "pg_indexes_size",
    "pg_is_in_recovery",
    "pg_is_other_temp_schema",
    "pg_last_xact_replay_timestamp",
    "pg_logical_emit_message",
    "pg_my_temp_schema",
    "pg_notify",
    "pg_opclass_is_visible",
    "pg_operator_is_visible",
    "pg_opfamily_is_visible",
    "pg_postmaster_start_time",
    "pg_relation_*",
    "pg_reload_conf",
    "pg_replication_origin_*",
    "pg_sequence_last_value",
    "pg_set_stashed_advice",
    "pg_settings_get_flags",
    "pg_sleep*",
    "pg_stat_clear_snapshot",
    "pg_stat_get_*",
    "pg_stat_have_stats",
    "pg_stat_reset",
    "pg_stat_reset_replication_slot",
    "pg_stat_reset_shared",
    "pg_stat_reset_single_*",
    "pg_stat_reset_subscription_stats",
    "pg_stat_statements_reset",
    "pg_statistics_obj_is_visible",
    "pg_table_*",
    "pg_tablespace_*",
    "pg_terminate_backend",
    "pg_total_relation_size",
    "pg_try_advisory_*",
    "pg_type_is_visible",
    "pg_xact_status",
    "postgis_define_system",
    "row_security_active",
    "set_config",
    "setseed",
    "shobj_description",
    "system_user",
    "txid_current*",
    "txid_status",
];

/// Returns whether the built-in function with this name is implemented by the session, outside this crate.
pub fn is_sessions(name: &str) -> bool {
    SESSIONS.iter().any(|candidate| match candidate.strip_suffix('*') {
        Some(begin) => name.starts_with(begin),
        None => name == *candidate,
    })
}

fn is_session_function(row: &ProcRow) -> bool {
    row.kind == b'f' && !row.retset && is_sessions(row.name)
}

/// Returns whether FlareDB has a replacement for this built-in function.
pub(crate) fn is_replaced(function: u32) -> bool {
    static KNOWN: OidCache<bool> = OidCache::new();
    let search = || replacement(function).is_some() || builtin::proc_by_oid(function).is_some_and(is_session_function);
    function < FIRST_USER && KNOWN.get(function, search).copied().unwrap_or_else(search)
}

/// Returns the static row of a built-in function, of the one that a replacement stands for, or of one of [`own_rows`].
pub(crate) fn builtin_row(function: u32) -> Option<&'static ProcRow> {
    if is_override(function)
        && let Some(row) = own_rows().iter().find(|row| row.oid == function)
    {
        return Some(row);
    }
    Some(original_oid(function)).filter(|oid| *oid < FIRST_USER).and_then(builtin::proc_by_oid)
}

/// Looks up a function by the oid that a lowered tree has for it.
pub fn function_row(function: u32) -> Option<Arc<catalog::Function>> {
    let replaced = if is_override(function) { builtin_row(function) } else { None };
    catalog::function(replaced.map_or(function, |row| row.oid))
}

/// Returns whether the type is an exact number, an interval, a `jsonpath`, a row type, or an array, range or domain of
/// such a type. A cast from text to it is a call of [`kernels::cast_from_text`], which checks the domains within the
/// value and the depth of a `jsonpath`.
fn needs_checked_input(type_oid: u32) -> bool {
    use rupg_types::oid::{INT2, INT4, INTERVAL, JSONPATH, NUMERIC};

    let Some(row) = catalog::type_of(type_oid) else { return false };
    let parts = [
        Some(row.element),
        row.multirange_of(),
        row.range().map(|range| range.subtype),
        row.domain().map(|domain| domain.base),
    ];
    [INT2, INT4, INT8, NUMERIC, OID, INTERVAL, JSONPATH].contains(&type_oid)
        || row.is_row()
        || parts.into_iter().flatten().any(|part| part != 0 && needs_checked_input(part))
}

/// Redirects the calls of built-in functions in an expression to FlareDB's own versions, where it has them.
pub(crate) fn replace_calls(expr: &mut Expr) {
    expr.each_mut(0, &mut |expr, _| {
        if expr.kind == ExprKind::SqlValue(SqlValue::CurrentSchema) {
            expr.kind = ExprKind::Func(plain_call(CURRENT_SCHEMA, Vec::new()));
        }

        if let ExprKind::CoerceViaIo(value, _) = &expr.kind
            && matches!(value.ty, TEXT | VARCHAR | BPCHAR)
            && needs_checked_input(expr.ty)
        {
            expr.kind = ExprKind::Func(plain_call(NUMBER_INPUT, vec![Expr::clone(value)]));
        }

        if let ExprKind::Func(call) = &mut expr.kind
            && let Some(array) = call.args.first_mut().filter(|array| array.ty == rupg_types::oid::ANYARRAY)
            && builtin::proc_by_oid(call.oid).is_some_and(|row| ANY_ARRAY_FUNCTIONS.contains(&row.name))
        {
            let convert =
                |value, ty| Expr::new(ExprKind::CoerceViaIo(Box::new(value), crate::node::CastForm::Implicit), ty);
            *array = convert(convert(array.take(), TEXT), rupg_types::oid::TEXT_ARRAY);
        }

        // Rewrite `substring(s, pattern, escape)` to `substring(s, similar_to_escape(pattern, escape))`, as
        // PostgreSQL's inlining does. An invalid `escape` then raises an error even if `s` is NULL.
        if let ExprKind::Func(call) = &mut expr.kind
            && call.oid == SUBSTRING_SIMILAR
        {
            let pattern = Expr::new(ExprKind::Func(plain_call(SIMILAR_TO_ESCAPE, call.args.split_off(1))), TEXT);
            *call = plain_call(SUBSTRING_REGEX, vec![call.args.remove(0), pattern]);
        }

        let function = match &mut expr.kind {
            // FlareDB's version of `unnest` is needed only for an array of rows.
            ExprKind::Func(call) if call.oid == UNNEST && !crate::catalog::types::is_row_type(expr.ty) => return false,
            ExprKind::Func(call) => &mut call.oid,
            ExprKind::Agg(call) => &mut call.oid,
            ExprKind::Window(call) => &mut call.oid,
            // For an operator with ANY or ALL, the rupg library cannot call FlareDB's replacement functions. So turn
            // the whole expression into a call of FlareDB's `match_array`.
            ExprKind::ScalarArrayOp { func, args, any, .. } if takes_pattern(*func) => {
                let constants = [(Value::Oid(*func), OID), (Value::Bool(*any), BOOL)];
                args.extend(constants.map(|(value, constant_type)| Expr::new(ExprKind::Const(value), constant_type)));
                expr.kind = ExprKind::Func(plain_call(OWN_FUNCTIONS + MATCH_ARRAY, std::mem::take(args)));
                return false;
            }
            _ => return false,
        };

        if is_replaced(*function) {
            *function += OWN_FUNCTIONS;
        }
        false
    });
}

/// Builds a call of a function that is not set-returning.
pub(crate) fn plain_call(oid: u32, args: Vec<Expr>) -> Func {
    Func { oid, args, form: FuncForm::Call, variadic: false, retset: false }
}

/// Returns whether the function takes its column definition list as an extra argument.
pub(crate) fn takes_column_list(function: u32) -> bool {
    let function = original_oid(function);
    function >= FIRST_USER || function == UNNEST || FORMS.iter().any(|form| form.oid == function)
}

/// Returns whether the oid is that of one of FlareDB's replacements for a built-in function.
pub(crate) fn is_override(function: u32) -> bool {
    (OWN_FUNCTIONS..OWN_FUNCTIONS + FIRST_USER).contains(&function)
}

/// Maps the oid of FlareDB's own version of a built-in function to PostgreSQL's oid for that function. Returns any
/// other oid unchanged.
pub fn original_oid(function: u32) -> u32 {
    if is_override(function) { function - OWN_FUNCTIONS } else { function }
}

/// If this extension function is implemented by the crate `session` rather than by this crate, returns its symbol
/// (`pg_proc.prosrc`).
pub(crate) fn session_extension_symbol(function: u32) -> Option<&'static str> {
    let symbol = extensions::symbol(function)?;
    SESSIONS.contains(&symbol).then_some(symbol)
}

/// Returns whether the function needs a session to run, rather than being a pure computation.
pub(crate) fn needs_session(function: u32) -> bool {
    let run = replacement(original_oid(function));
    let runs_in_session = matches!(
        run,
        None | Some(
            Implementation::Session(_)
                | Implementation::SessionCalled(_)
                | Implementation::SessionSet(_)
                | Implementation::SessionRecords
                | Implementation::XmlMapping
        )
    ) && !information_schema::is_helper_function(original_oid(function));
    (is_override(function) && runs_in_session)
        || TS_DEBUG.contains(&function)
        || session_extension_symbol(function).is_some()
}

/// Runs FlareDB's own version of a built-in function. Returns its value, or all values of a set-returning function.
pub(crate) fn call(
    call: &Call<'_>,
    function: u32,
    arguments: &[Value],
    around: &CallEnvironment<'_>,
) -> Result<Vec<Value>> {
    if let Some(values) = information_schema::call(original_oid(function), call, arguments) {
        return Ok(values);
    }

    let oid = original_oid(function);
    if oid == MATCH_ARRAY {
        return patterns::match_array(call, arguments).map(|value| vec![value]);
    }
    if takes_pattern(oid) {
        return call_native(oid, call, arguments);
    }

    let (arguments, cases) = collations::split_character_rules(function, arguments);
    let is_c = cases == CharacterRules::Ascii;
    let call = &Call { args: call.args.get(..arguments.len()).unwrap_or(call.args), ..*call };
    let newer = || native::body(oid).call(call, arguments);

    let value = match replacement(oid) {
        Some(Implementation::Text(_)) if is_c => newer()?,
        Some(Implementation::Text(_))
            if let (CharacterRules::Of(collator), [Value::Text(text)]) = (cases, arguments) =>
        {
            Value::Text(match oid {
                LOWER => collator.lower(text)?,
                UPPER => collator.upper(text)?,
                CASEFOLD => collator.casefold(text)?,
                _ => collator.initcap(text)?,
            })
        }
        Some(Implementation::Set(run)) => return run(arguments),
        Some(Implementation::SessionSet(run)) => return run(arguments, around.host),
        Some(Implementation::SessionRecords) => return record_functions::call(oid, arguments, around.host),
        Some(Implementation::JsonRows(form)) => return json_rows::populate_rows(form, call, arguments),
        Some(Implementation::Partial(run)) => run(arguments)?.map_or_else(newer, Ok)?,
        // `current_setting` may be evaluated without a session, for example in a column default or a CHECK. A custom
        // setting (one with a dot in its name) is then read from the `SessionSnapshot`.
        None if CURRENT_SETTING.contains(&oid) && around.host.authority().is_none() && is_custom_setting(arguments) => {
            newer()?
        }
        Some(Implementation::Regression) => bivariate::call(oid, call, arguments)?,
        Some(Implementation::Called(run)) => run(call, arguments)?,
        Some(Implementation::SessionCalled(run)) => run(call, arguments, around.host)?,
        _ => call_scalar(function, arguments, around)?,
    };
    Ok(vec![value])
}

/// Returns the value, or all values, of the native body of a built-in function.
fn call_native(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Value>> {
    let body = native::body(function);
    match body.set_kernel {
        Some(_) => Ok(body.call_set(call, arguments)?.into_iter().flatten().collect()),
        None => body.call(call, arguments).map(|value| vec![value]),
    }
}

fn call_scalar(function: u32, arguments: &[Value], around: &CallEnvironment<'_>) -> Result<Value> {
    let Some(run) = replacement(original_oid(function)) else {
        let row = builtin::proc_by_oid(function - OWN_FUNCTIONS);
        let row = row.ok_or_else(|| Error::internal(format!("function {function} has no body")))?;
        return around.host.call(row.name, row.argtypes, arguments, row.rettype);
    };

    match run {
        Implementation::Text(text) => match arguments {
            [Value::Text(argument)] => text(argument).map(Value::Text),
            _ => Ok(Value::Null),
        },
        Implementation::Session(run) => run(arguments, around),
        Implementation::XmlMapping => {
            (around.map_to_xml)(builtin::proc_by_oid(original_oid(function)).map_or("", |row| row.name))
        }
        Implementation::Set(_)
        | Implementation::SessionCalled(_)
        | Implementation::SessionSet(_)
        | Implementation::SessionRecords
        | Implementation::Partial(_)
        | Implementation::Pattern
        | Implementation::MatchArray
        | Implementation::Called(_)
        | Implementation::Regression
        | Implementation::JsonRows(_) => Err(Error::internal("a function that runs elsewhere")),
    }
}

/// Returns the schemas that the search path names, without the implicit temporary schema at its start.
fn explicit_schemas(session: &dyn rupg_func::Session) -> Vec<String> {
    let mut schemas = session.schemas();
    schemas.split_off(usize::from(schemas.first().is_some_and(|schema| schema.starts_with("pg_temp_"))))
}

/// Implements `current_schema`: returns the first schema that the search path names, or NULL.
pub(crate) fn current_schema(session: &dyn rupg_func::Session) -> Value {
    explicit_schemas(session).into_iter().next().map_or(Value::Null, Value::Text)
}

fn current_schemas(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut schemas = explicit_schemas(call.session);
    if arguments.first() == Some(&Value::Bool(true)) {
        let temporary = call.session.schemas().into_iter().take(1).filter(|schema| schema.starts_with("pg_temp_"));
        let implicit = temporary.chain(["pg_catalog".to_owned()]).filter(|schema| !schemas.contains(schema));
        let implicit = Vec::from_iter(implicit);
        schemas.splice(0..0, implicit);
    }
    Ok(Value::Array(Box::new(Array::one(schemas.into_iter().map(|schema| Some(Value::Text(schema))).collect()))))
}

fn is_custom_setting(arguments: &[Value]) -> bool {
    arguments.first().and_then(Value::as_str).is_some_and(|name| name.contains('.') && !name.starts_with("flaredb."))
}

/// Implements `pg_get_acl`. The session returns it as a row, because `aclitem` has no binary form.
fn get_acl(arguments: &[Value], around: &CallEnvironment<'_>) -> Result<Value> {
    Ok(around.host.rows("pg_get_acl", arguments)?.concat().pop().unwrap_or(Value::Null))
}

/// Checks the arguments of `width_bucket`, and leaves its result to the rupg library.
fn width_bucket(arguments: &[Value]) -> Result<Option<Value>> {
    pg19::check_bucket_arguments(arguments)?;
    Ok(None)
}

/// Implements `unnest` for an array of rows.
fn unnest_rows(arguments: &[Value]) -> Result<Vec<Value>> {
    let Some(Value::Array(array)) = arguments.first() else { return Ok(Vec::new()) };
    let list = column_definitions::from_call(UNNEST, arguments);
    let element = |value: &Option<Value>| {
        if let (Some(Value::Record(row)), Some(list)) = (value, &list) {
            column_definitions::check(&row.types, list)?;
        }
        Ok(value.clone().unwrap_or(Value::Null))
    };
    array.values.iter().map(element).collect()
}

/// The catalog and session that FlareDB's own version of a built-in function can use while it runs.
pub(crate) struct CallEnvironment<'a> {
    /// The catalog of the statement.
    pub catalog: &'a dyn Catalog,
    /// The interface to the session that runs the statement.
    pub host: &'a dyn Host,
    /// Runs the function with this name, `table_to_xml` or one of its kin, on the arguments of the call.
    pub map_to_xml: &'a dyn Fn(&str) -> Result<Value>,
}

impl CallEnvironment<'_> {
    /// Resolves the sequence whose oid is the first argument, and calls `run` with its schema and name.
    fn with_sequence(&self, arguments: &[Value], run: impl Fn(&dyn Host, &str, &str) -> Result<i64>) -> Result<Value> {
        let Some(Value::Oid(oid)) = arguments.first() else { return Ok(Value::Null) };
        let relation = self.catalog.relation(*oid);
        let (schema, relation) = (relation.and_then(|row| Some((self.catalog.schema(row.namespace)?, row))))
            .ok_or_else(|| pg_error!(UNDEFINED_TABLE, "relation with OID {oid} does not exist"))?;
        run(self.host, &schema.name, &relation.name).map(Value::Int8)
    }
}

fn setval(arguments: &[Value], called: bool, sequence: &CallEnvironment<'_>) -> Result<Value> {
    let Some(value) = arguments.get(1).and_then(Value::as_i64) else { return Ok(Value::Null) };
    sequence.with_sequence(arguments, |host, schema, name| host.set_value(schema, name, value, called))
}
