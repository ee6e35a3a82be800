//! Builds the rows of `flaredb.statements`, the view with execution statistics for each statement.

use catalog::{
    CatalogSnapshot,
    role::READ_ALL_STATS,
    system_table::{SystemTable, int8, oid, text},
    types::Datum,
};
use proto::wire::StatementStatus;

use super::rows::int_datum;

/// Adds a statement's row. Without `pg_read_all_stats`, the text and query id of other roles' statements are hidden.
pub(super) fn add_statement_row(rows: &mut SystemTable, catalog: &CatalogSnapshot, status: &StatementStatus) {
    let may_see = catalog.user() == status.role_oid || catalog.acts_as(catalog.user(), READ_ALL_STATS);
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
    ]);
}
