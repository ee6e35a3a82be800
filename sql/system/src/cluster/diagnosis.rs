//! The rows of `flaredb.wait_history` and `flaredb.findings`.

use catalog::{
    CatalogSnapshot,
    access::denied,
    error::{SqlError, SqlResult, SqlState},
    role::READ_ALL_STATS,
    store::wait_history,
    system_table::{SystemTable, int4, int8, text},
    types::Datum,
};
use diagnosis::{
    events,
    findings::{Evidence, Finding},
    history::{is_kept, may_see},
    record::{Record, Sample, Statement},
};
use kv::waits::Cause;
use proto::{Timestamp, version::Feature};
use table::codec::key_text::HIDDEN;

use super::{rows::int_datum, sessions::timestamp_datum};

/// The view has this many of the newest samples, then as many of every third, then of every ninth, and so on.
const ROWS_PER_STRIDE: u32 = 25_000;

fn optional_text(value: Option<impl AsRef<str>>) -> Datum {
    value.map_or(Datum::Null, |value| text(value.as_ref()))
}

/// Adds the rows of `flaredb.wait_history`.
pub(super) async fn add_history_rows(
    rows: &mut SystemTable,
    client: &kv::Client,
    catalog: &CatalogSnapshot,
) -> SqlResult<()> {
    require_history(client)?;
    let (mut shown, mut skipped) = (0, 0);
    wait_history::visit(client, 0..u64::MAX, |record: Record| {
        memory::check_room(record.samples.len() << 10)?;
        for (at_us, sample, statement) in record.timed_samples().rev() {
            let stride = 3_u32.pow(shown / ROWS_PER_STRIDE);
            skipped = (skipped + 1) % stride;
            if skipped == 0 {
                shown += 1;
                add_sample_row(rows, catalog, &record, (at_us, sample, statement));
                rows.amend(&[("seconds", Datum::Float8(sample.seconds() * f64::from(stride)))]);
            }
        }
        Ok(true)
    })
    .await
}

fn require_history(client: &kv::Client) -> SqlResult<()> {
    if is_kept(client) {
        return Ok(());
    }
    let message = format!("{} is not kept until the upgrade is finalized", Feature::WaitHistory.name());
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
}

/// Adds a sample's row. As in `pg_stat_activity`, only its role and `pg_read_all_stats` see what a session has done.
fn add_sample_row(
    rows: &mut SystemTable,
    catalog: &CatalogSnapshot,
    record: &Record,
    (at_us, sample, statement): (u64, &Sample, &Statement),
) {
    rows.push(&[
        ("sample_time", timestamp_datum(at_us)),
        ("store_id", int_datum(record.store_id)),
        ("pid", int4(sample.pid as i32)),
        ("usename", optional_text(catalog.roles().by_oid(statement.role).map(|role| &role.name))),
        ("datname", optional_text(catalog.database_by_id(statement.database).map(|database| &database.name))),
    ]);
    if !may_see(catalog, statement) {
        return rows.amend(&[("query", text(HIDDEN))]);
    }

    let names = events::names(sample.event());
    let table = events::locked_table(catalog, &sample.key);
    let blocking = sample.blocker.and_then(|blocker| record.statement(blocker.statement));
    rows.amend(&[
        ("query_id", int8(statement.query_id)),
        ("query", text(&statement.text)),
        ("cause", text(Cause::of(sample.event()).name())),
        ("wait_event_type", optional_text(names.map(|(kind, _)| kind))),
        ("wait_event", optional_text(names.map(|(_, event)| event))),
        ("table_schema", optional_text(table.map(|table| &table.schema))),
        ("table_name", optional_text(table.map(|table| &table.name))),
        ("row", optional_text(events::locked_object(catalog, &sample.key))),
        ("blocking_transaction", optional_text((sample.holder != 0).then(|| Timestamp(sample.holder).to_string()))),
        ("blocking_pid", sample.blocker.map_or(Datum::Null, |blocker| int4(blocker.pid as i32))),
        (
            "blocking_query",
            optional_text(blocking.map(|other| if may_see(catalog, other) { &other.text } else { HIDDEN })),
        ),
    ]);
}

/// Adds the findings about the nodes and the current database. Fails with 42501 without `pg_read_all_stats`.
pub(super) async fn add_finding_rows(
    rows: &mut SystemTable,
    client: &kv::Client,
    catalog: &CatalogSnapshot,
) -> SqlResult<()> {
    if !catalog.acts_as(catalog.user(), READ_ALL_STATS) {
        return Err(denied("permission denied to read the findings")
            .with_hint("Only superusers and members of pg_read_all_stats may do that."));
    }
    require_history(client)?;

    let evidence = Evidence::read(client, client.now_us()).await?;
    let mut findings = evidence.of_nodes();
    findings.extend(evidence.of_database(client, catalog).await?);
    findings.sort_by_key(|finding| finding.kind);

    for Finding { kind, store, table, statement, summary, evidence, advice, remedy, seen_us } in findings {
        let (schema, name) = table.unzip();
        rows.push(&[
            ("kind", text(kind.name())),
            ("summary", text(summary)),
            ("evidence", text(evidence)),
            ("advice", text(advice)),
            ("remedy", text(remedy)),
            ("store_id", store.map_or(Datum::Null, int_datum)),
            ("table_schema", optional_text(schema)),
            ("table_name", optional_text(name)),
            ("query_id", statement.as_ref().map_or(Datum::Null, |statement| int8(statement.query_id))),
            ("query", optional_text(statement.map(|statement| statement.text))),
            ("last_seen", timestamp_datum(seen_us)),
        ]);
    }
    Ok(())
}
