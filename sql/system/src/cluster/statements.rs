//! Builds the rows of the views about statements: their statistics, their recent plans, and the stashed advice.

use catalog::{
    CatalogSnapshot,
    access::denied,
    error::SqlResult,
    role::READ_ALL_STATS,
    system_table::{SystemTable, int8, oid, text},
    types::Datum,
};
use proto::wire::StatementStatus;

use super::rows::int_datum;

fn may_see_statement(catalog: &CatalogSnapshot, status: &StatementStatus) -> bool {
    catalog.user() == status.role_oid || catalog.acts_as(catalog.user(), READ_ALL_STATS)
}

/// Adds a statement's row. Without `pg_read_all_stats`, the text and query id of other roles' statements are hidden.
pub(super) fn add_statement_row(rows: &mut SystemTable, catalog: &CatalogSnapshot, status: &StatementStatus) {
    let may_see = may_see_statement(catalog, status);
    let times = status.times.unwrap_or_default();
    let ms = |nanos: u64| Datum::Float8(nanos as f64 / 1e6);
    rows.push(&[
        ("role_oid", oid(status.role_oid)),
        ("database_oid", oid(status.database_oid)),
        ("query_id", if may_see { int8(status.query_id) } else { Datum::Null }),
        ("query", text(if may_see { &status.query } else { "<insufficient privilege>" })),
        ("search_path", if may_see { text(&status.search_path) } else { Datum::Null }),
        ("calls", int_datum(status.calls)),
        ("rows", int_datum(status.rows)),
        ("total_ms", Datum::Float8(status.mean_ms * status.calls as f64)),
        ("min_ms", Datum::Float8(status.min_ms)),
        ("max_ms", Datum::Float8(status.max_ms)),
        ("mean_ms", Datum::Float8(status.mean_ms)),
        ("stddev_ms", Datum::Float8((status.squares / status.calls as f64).sqrt())),
        ("sequential_round_trips", int_datum(status.sequential_round_trips)),
        ("rows_read", int_datum(status.rows_read)),
        ("cpu_ms", ms(times.cpu)),
        ("cpu_wait_ms", ms(times.cpu_wait)),
        ("lock_ms", ms(times.lock)),
        ("other_nodes_ms", ms(times.other_nodes)),
        ("raft_and_disk_ms", ms(times.raft_and_disk)),
        ("admission_ms", ms(times.admission)),
        ("other_ms", ms(times.other)),
    ]);
}

/// Adds the row of a statement's plan, if the user is the statement's role or a superuser.
pub(super) fn add_plan_row(rows: &mut SystemTable, catalog: &CatalogSnapshot, status: &StatementStatus) {
    if catalog.user() != status.role_oid && !catalog.is_superuser() {
        return;
    }

    rows.push(&[
        ("role_oid", oid(status.role_oid)),
        ("database_oid", oid(status.database_oid)),
        ("query_id", int8(status.query_id)),
        ("plan", text(&status.plan)),
        ("advice", if status.advice.is_empty() { Datum::Null } else { text(&status.advice) }),
        ("calls", int_datum(status.calls)),
        ("rows", int_datum(status.rows)),
        ("total_ms", Datum::Float8(status.mean_ms * status.calls as f64)),
        ("min_ms", Datum::Float8(status.min_ms)),
        ("max_ms", Datum::Float8(status.max_ms)),
        ("mean_ms", Datum::Float8(status.mean_ms)),
        ("last_call", Datum::TimestampTz(status.last_call_us.cast_signed())),
    ]);
}

/// Adds the entries of all advice stashes. Fails with 42501 without `pg_read_all_stats`.
pub(super) fn add_stash_rows(rows: &mut SystemTable, catalog: &CatalogSnapshot) -> SqlResult<()> {
    if !catalog.acts_as(catalog.user(), READ_ALL_STATS) {
        return Err(denied("permission denied to read the advice stashes")
            .with_hint("Only superusers and members of pg_read_all_stats may do that."));
    }

    for stash in catalog.configuration().advice_stashes() {
        if stash.advice.is_empty() {
            rows.push(&[("stash_name", text(&stash.name)), ("query_id", Datum::Null), ("advice_string", Datum::Null)]);
        }
        for (query_id, advice) in &stash.advice {
            rows.push(&[
                ("stash_name", text(&stash.name)),
                ("query_id", int8(*query_id)),
                ("advice_string", text(advice)),
            ]);
        }
    }
    Ok(())
}
