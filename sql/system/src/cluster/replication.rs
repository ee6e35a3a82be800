//! The rows of `pg_replication_slots`, `pg_stat_replication_slots` and `pg_stat_replication`.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    role::READ_ALL_STATS,
    system_table::{SystemTable, int4, text, truth},
    types::Datum,
};
use proto::wire::SenderStatus;
use replication::{
    Lsn,
    slots::{
        PLUGIN, SlotStatus,
        record::{Slot, age},
    },
};

use super::{
    rows::int_datum,
    sessions::{can_see_activity, client_columns, role_name, role_oid, timestamp_datum},
};

pub(super) fn lsn_datum(lsn: u64) -> Datum {
    if lsn == 0 { Datum::Null } else { text(Lsn(lsn).to_string()) }
}

/// Adds a slot's row of `pg_replication_slots`.
pub(super) fn add_slot_row(rows: &mut SystemTable, status: &SlotStatus) {
    let slot = &status.record;
    rows.push(&[
        ("slot_name", text(&slot.name)),
        ("plugin", text(PLUGIN)),
        ("slot_type", text("logical")),
        ("datoid", Datum::Oid(slot.database)),
        ("database", text(&status.database)),
        ("temporary", truth(slot.is_temporary)),
        ("active", truth(status.active_pid.is_some())),
        ("active_pid", status.active_pid.map_or(Datum::Null, |pid| int4(pid as i32))),
        ("restart_lsn", if status.is_lost { Datum::Null } else { lsn_datum(slot.restart_lsn().0) }),
        ("confirmed_flush_lsn", lsn_datum(slot.confirmed)),
        ("wal_status", text(if status.is_lost { "lost" } else { "reserved" })),
        ("two_phase", truth(false)),
        ("conflicting", truth(false)),
        ("invalidation_reason", if status.is_lost { text("wal_removed") } else { Datum::Null }),
        ("failover", truth(false)),
        ("synced", truth(false)),
    ]);
}

/// Adds a slot's row of `pg_stat_replication_slots`. Spills are not counted, and open transactions are never streamed.
pub fn statistics(rows: &mut SystemTable, slot: &Slot) {
    rows.push(&[
        ("slot_name", text(&slot.name)),
        ("stream_txns", int_datum(0)),
        ("stream_count", int_datum(0)),
        ("stream_bytes", int_datum(0)),
        ("total_txns", int_datum(slot.transactions)),
        ("total_bytes", int_datum(slot.bytes)),
        ("stats_reset", timestamp_datum(slot.statistics_reset_us)),
    ]);
}

/// Adds a row for each replication connection. Only members of `pg_read_all_stats` see its progress.
pub(super) async fn add_sender_rows(
    rows: &mut SystemTable,
    client: &kv::Client,
    catalog: &CatalogSnapshot,
) -> SqlResult<()> {
    let gateways = client.gateways().await?;
    for session in gateways.iter().flat_map(|(_, gateway)| &gateway.sessions).filter(|session| session.is_walsender) {
        rows.push(&[
            ("pid", int4(session.pid as i32)),
            ("usesysid", role_oid(catalog, session)),
            ("usename", role_name(catalog, session)),
            ("application_name", text(&session.application_name)),
        ]);

        if can_see_activity(catalog, session) {
            rows.amend(&client_columns(session));
        }
        if catalog.acts_as(catalog.user(), READ_ALL_STATS) {
            set_sender_progress(rows, session.sender);
        }
    }
    Ok(())
}

fn set_sender_progress(rows: &mut SystemTable, sender: Option<SenderStatus>) {
    let state = sender.map_or("startup", |sender| if sender.is_streaming { "streaming" } else { "catchup" });
    let sender = sender.unwrap_or_default();

    // As in PostgreSQL, a client that has reported every message has no lag.
    let lag = |reported: u64| {
        if (1..sender.last_transaction_end).contains(&reported) {
            text(format!("{} milliseconds", age(Lsn(reported), Lsn(sender.sent).restart_ts()).as_millis()))
        } else {
            Datum::Null
        }
    };

    rows.amend(&[
        ("state", text(state)),
        ("sent_lsn", lsn_datum(sender.sent)),
        ("write_lsn", lsn_datum(sender.written)),
        ("flush_lsn", lsn_datum(sender.flushed)),
        ("replay_lsn", lsn_datum(sender.applied)),
        ("write_lag", lag(sender.written)),
        ("flush_lag", lag(sender.flushed)),
        ("replay_lag", lag(sender.applied)),
        ("sync_priority", int4(0)),
        ("sync_state", text("async")),
        ("reply_time", timestamp_datum(sender.reply_us)),
    ]);
}
