//! Fetches the rows of the cluster's monitoring views, such as `flaredb.regions`. Rows from PD's data are built here.

use std::collections::BTreeMap;

use catalog::{
    CatalogSnapshot, Table,
    error::SqlError,
    name::PG_CATALOG,
    snapshot::placement::DEFAULT_REPLICAS,
    system_table::{SystemTable, text, truth},
    types::Datum,
};
use proto::{
    KeyRange, keyspace,
    wire::{
        ListShortcutsRequest, OperatorState, PeerRole, PlacementPolicy, RegionPlacement, RegionStatus, StoreState,
        gateway_request::Body,
    },
};
use table::codec::key_text::{index_name, shown_to_user, table_of, visible_part};

use super::{
    View, locks,
    sessions::{self, LockOwners},
};

/// Number of regions fetched from PD per request.
const PAGE: u32 = 1_000;

pub(super) fn int_datum(value: u64) -> Datum {
    Datum::Int8(i64::try_from(value).unwrap_or(i64::MAX))
}

pub(super) fn int_or_null(value: Option<u64>) -> Datum {
    value.map_or(Datum::Null, int_datum)
}

fn empty_table(view: View) -> SystemTable {
    match view {
        View::PgLocks => SystemTable::of(PG_CATALOG, "pg_locks"),
        View::PgStatActivity => SystemTable::of(PG_CATALOG, "pg_stat_activity"),
        View::PreparedTransactions => SystemTable::of(PG_CATALOG, "pg_prepared_xacts"),
        View::ReplicationSlots => SystemTable::of(PG_CATALOG, "pg_replication_slots"),
        View::SlotStatistics => SystemTable::of(PG_CATALOG, "pg_stat_replication_slots"),
        View::Senders => SystemTable::of(PG_CATALOG, "pg_stat_replication"),
        View::CopyProgress => SystemTable::of(PG_CATALOG, "pg_stat_progress_copy"),
        View::IndexProgress => SystemTable::of(PG_CATALOG, "pg_stat_progress_create_index"),
        View::RewriteProgress => SystemTable::of(PG_CATALOG, "pg_stat_progress_cluster"),
        _ => SystemTable::new(view.columns()),
    }
}

/// Fetches the current rows of a monitoring view, such as `flaredb.regions` or `pg_locks`, from PD or the nodes.
pub async fn fetch(view: View, client: &kv::Client, catalog: &CatalogSnapshot) -> Result<SystemTable, SqlError> {
    let pd = &**client.pd();
    let mut rows = empty_table(view);

    match view {
        View::Regions => {
            let mut tables = Vec::from_iter(catalog.tables());
            tables.sort_unstable_by_key(|table| table.storage_id);
            let busy = BTreeMap::from_iter(pd.operators(false).await?.iter().map(|op| (op.region_id, op.id)));
            for status in all_regions(pd).await? {
                add_region_row(&mut rows, &status, catalog, &tables, &busy);
            }
        }
        View::RegionPeers => {
            for status in &all_regions(pd).await? {
                add_peer_rows(&mut rows, status);
            }
        }
        View::Placement => add_placement_rows(&mut rows, catalog, pd).await?,
        View::Stores => add_store_rows(&mut rows, pd).await?,
        View::Operators => add_operator_rows(&mut rows, pd).await?,
        View::Statements => {
            for status in gateway::statement_statistics::fetch(client).await?.iter() {
                super::statements::add_statement_row(&mut rows, catalog, status);
            }
        }
        View::StatementPlans => {
            for status in &gateway::statement_statistics::fetch_plans(client).await? {
                super::statements::add_plan_row(&mut rows, catalog, status);
            }
        }
        View::StashedAdvice => super::statements::add_stash_rows(&mut rows, catalog)?,
        View::ReplicationSlots | View::SlotStatistics => {
            for status in replication::slots::statuses(client, catalog).await? {
                match view {
                    View::SlotStatistics => super::replication::statistics(&mut rows, &status.record),
                    _ => super::replication::add_slot_row(&mut rows, &status),
                }
            }
        }
        View::PreparedTransactions => super::prepared::add_rows(&mut rows, client, catalog).await?,
        View::Senders => super::replication::add_sender_rows(&mut rows, client, catalog).await?,
        View::NamespaceGrants => add_namespace_grant_rows(&mut rows, catalog.roles()),
        View::Subscriptions => super::subscriptions::add_subscription_rows(&mut rows, client, catalog).await?,
        View::Standby => add_standby_row(&mut rows, client).await?,
        View::Backups => add_backups_row(&mut rows, client).await?,
        View::PausedJobs => add_paused_job_rows(&mut rows, catalog),
        View::Dropped => super::dropped::add_dropped_rows(&mut rows, client, catalog).await?,
        View::Usage => super::usage::add_usage_rows(&mut rows, client, catalog).await?,
        View::WaitHistory => super::diagnosis::add_history_rows(&mut rows, client, catalog).await?,
        View::Findings => super::diagnosis::add_finding_rows(&mut rows, client, catalog).await?,
        View::Tasks => super::tasks::add_task_rows(&mut rows, client, catalog).await?,
        View::Shortcuts => add_shortcut_rows(&mut rows, client).await?,
        View::Sessions => sessions::add_host_rows(&mut rows, client.gateways().await?),
        View::Jobs => super::jobs::add_job_rows(&mut rows, client, catalog).await?,
        View::CopyProgress | View::IndexProgress | View::RewriteProgress => {
            for session in client.gateways().await?.iter().flat_map(|(_, gateway)| &gateway.sessions) {
                sessions::add_progress_row(&mut rows, catalog, session, view);
            }
        }
        View::Locks | View::PgLocks | View::Transactions | View::PgStatActivity => {
            add_session_rows(&mut rows, view, client, catalog).await?;
        }
    }
    Ok(rows)
}

async fn add_shortcut_rows(rows: &mut SystemTable, client: &kv::Client) -> Result<(), SqlError> {
    let gateways = client.ask_gateways(Body::ListShortcuts(ListShortcutsRequest {})).await?;
    for shortcut in gateways.iter().flat_map(|gateway| &gateway.shortcuts) {
        rows.push(&[
            ("store_id", int_datum(shortcut.store_id)),
            ("name", text(&shortcut.name)),
            ("is_enabled", Datum::Bool(shortcut.is_enabled)),
            ("tries", int_datum(shortcut.tries)),
            ("fallbacks", int_datum(shortcut.fallbacks)),
        ]);
    }
    Ok(())
}

/// Adds the row of `flaredb.standby`, if the cluster is a standby.
async fn add_standby_row(rows: &mut SystemTable, client: &kv::Client) -> Result<(), SqlError> {
    let Some(status) = catalog::store::standby::status(client).await? else { return Ok(()) };
    let state = &status.state;
    rows.push(&[
        ("source_cluster", Datum::text(format!("{:016x}", state.source_cluster))),
        ("replayed_timestamp", Datum::text(proto::Timestamp(state.position).to_string())),
        ("replayed_time", sessions::timestamp_datum(state.position_unix_ms.saturating_mul(1000))),
        ("lag_ms", int_datum(status.lag.as_millis() as u64)),
        ("error", if state.error.is_empty() { Datum::Null } else { Datum::text(state.error.clone()) }),
    ]);
    Ok(())
}

/// Adds the rows of `flaredb.paused_jobs`. A standby runs the jobs of no database.
fn add_paused_job_rows(rows: &mut SystemTable, catalog: &CatalogSnapshot) {
    for database in catalog.databases() {
        let (cause, resume_with) = if database.are_jobs_paused() {
            (database.pause_cause().name(), catalog::job_pause::resume_statement(&database.name))
        } else if catalog.is_standby() && database.connects {
            ("standby", "flaredb promote".to_owned())
        } else {
            continue;
        };
        rows.push(&[("database", text(&database.name)), ("cause", text(cause)), ("resume_with", text(&resume_with))]);
    }
}

/// Adds the row of `flaredb.backups`, if the cluster has a backup schedule.
async fn add_backups_row(rows: &mut SystemTable, client: &kv::Client) -> Result<(), SqlError> {
    let Some(status) = catalog::store::backup_schedule::status(client).await? else { return Ok(()) };
    let (_, history) = client.pd().cluster_time().await?;
    let time = |ts: Option<proto::Timestamp>| {
        ts.map_or(Datum::Null, |ts| sessions::timestamp_datum(history.unix_ms(ts).saturating_mul(1000)))
    };
    let text = |text: Option<String>| text.map_or(Datum::Null, Datum::text);

    let (damaged_at, damage) = status.damage.unzip();
    rows.push(&[
        ("place", Datum::text(status.location)),
        ("last_backup", time(status.last_backup)),
        ("restorable_from", time(status.restorable.map(|(from, _)| from))),
        ("restorable_to", time(status.restorable.map(|(_, to)| to))),
        ("verified_at", time(status.proved_at)),
        ("last_damage", text(damage)),
        ("last_damage_at", time(damaged_at)),
        ("error", text(status.error)),
        ("warning", text(status.warning)),
    ]);
    Ok(())
}

/// Adds the rows of a view of sessions or of their locks.
async fn add_session_rows(
    rows: &mut SystemTable,
    view: View,
    client: &kv::Client,
    catalog: &CatalogSnapshot,
) -> Result<(), SqlError> {
    let gateways = client.gateways().await?;
    let locks = client.row_locks().await?;

    let mut sessions = Vec::new();
    let mut uses = Vec::new();
    for (store, gateway) in gateways {
        sessions.extend(gateway.sessions.into_iter().map(|session| (store, session)));
        uses.extend(gateway.uses);
    }
    let owners = LockOwners::from_sessions(&sessions);
    sessions::remove_copies(&mut sessions);

    match view {
        View::Locks => {
            for (store, lock) in &locks {
                locks::add_row_lock(rows, *store, lock, catalog, &owners);
            }
            for (store, session) in &sessions {
                locks::add_safe_snapshot_wait(rows, *store, session);
            }
        }
        View::PgLocks => {
            let prepared = catalog::store::prepared::read_all(client).await?;
            for (_, lock) in &locks {
                locks::add_pg_lock(rows, lock, catalog, &owners);
            }
            for table_use in &uses {
                locks::add_pg_table_lock(rows, table_use, catalog);
            }
            for record in &prepared {
                locks::add_pg_prepared_locks(rows, record, catalog);
            }
            locks::add_pg_transaction_locks(rows, &sessions, &locks, &uses, &prepared);
        }
        View::Transactions => sessions::add_transaction_rows(rows, catalog, &sessions, &locks),
        _ => sessions::add_activity_rows(rows, catalog, &sessions, &locks, &locks::writing_transactions(&locks, &uses)),
    }
    Ok(())
}

fn add_namespace_grant_rows(rows: &mut SystemTable, roles: &catalog::Roles) {
    for grant in &roles.namespace_grants {
        rows.push(&[
            ("namespace", text(&grant.namespace)),
            ("grantee", text(if grant.role == 0 { "PUBLIC".to_owned() } else { roles.name_of(grant.role) })),
            ("may_select", truth(grant.select)),
            ("may_update", truth(grant.update)),
        ]);
    }
}

async fn all_regions(pd: &dyn kv::Pd) -> Result<Vec<RegionStatus>, SqlError> {
    let mut regions = Vec::new();
    let mut range = KeyRange::default();
    loop {
        let page = pd.regions(&range, PAGE).await?;
        let is_full = page.len() == PAGE as usize;
        let end = page.last().and_then(|s| Some(s.region.as_ref()?.range.as_ref()?.end_key.clone()));
        regions.extend(page);
        match end {
            Some(end) if is_full && !end.is_empty() => range.start = end,
            _ => return Ok(regions),
        }
    }
}

/// Formats a key as its columns' values, if the current user may read them.
fn format_key(catalog: &CatalogSnapshot, key: &[u8]) -> Datum {
    shown_to_user(catalog, key).map_or(Datum::Null, text)
}

/// Adds the row of a region. `tables` are those of `catalog`, ordered by storage id.
fn add_region_row(
    rows: &mut SystemTable,
    status: &RegionStatus,
    catalog: &CatalogSnapshot,
    tables: &[&Table],
    busy: &BTreeMap<u64, u64>,
) {
    let region = status.region.clone().unwrap_or_default();
    let range = region.range.unwrap_or_default();
    let epoch = region.epoch.unwrap_or_default();
    let load = status.load.unwrap_or_default();
    let table = table_of(catalog, &range.start_key);

    // The names of all tables that overlap the region, in key order.
    let whole = KeyRange::from(range.clone());
    let range_of = |table: &Table| keyspace::table_range(keyspace::SQL_KEYSPACE, table.storage_id);
    let first = tables.partition_point(|table| range_of(table).end <= whole.start);
    let overlapping_tables = tables[first..].iter().take_while(|table| range_of(table).intersect(&whole).is_some());
    let names = Vec::from_iter(overlapping_tables.map(|table| table.shown_name()));

    let RegionPlacement { policy, violations } = status.placement.as_deref().cloned().unwrap_or_default();
    let index = table.filter(|_| range.start_key.len() >= keyspace::PREFIX_LEN).and_then(|t| {
        let secondary = index_name(t, &range.start_key).map(str::to_owned);
        secondary.or_else(|| t.primary_key.clone())
    });
    let visible =
        |key: &[u8]| text(hex::encode(visible_part(catalog, table_of(catalog, key).map(|table| &**table), key)));

    rows.push(&[
        ("region_id", int_datum(region.id)),
        ("start_key", visible(&range.start_key)),
        ("end_key", visible(&range.end_key)),
        ("table_schema", table.map_or(Datum::Null, |t| text(&t.schema))),
        ("table_name", table.map_or(Datum::Null, |t| text(&t.name))),
        ("table_names", text(names.join(","))),
        ("index_name", index.map_or(Datum::Null, text)),
        ("start_pretty", format_key(catalog, &range.start_key)),
        ("end_pretty", format_key(catalog, &range.end_key)),
        ("conf_version", int_datum(epoch.conf_ver)),
        ("version", int_datum(epoch.version)),
        ("leader_store", int_or_null(status.leader.map(|l| l.store_id))),
        ("term", int_datum(status.term)),
        ("applied_index", int_datum(status.applied_index)),
        ("committed_index", int_datum(status.committed_index)),
        ("approximate_bytes", int_datum(status.approximate_bytes)),
        ("approximate_rows", int_datum(status.approximate_keys)),
        ("reads_per_s", int_datum(load.reads_per_s)),
        ("writes_per_s", int_datum(load.writes_per_s)),
        ("operator_id", int_or_null(busy.get(&region.id).copied())),
        ("violations", text_or_null(&violations.join("; "))),
    ]);
    rows.amend(&policy_columns(&policy.unwrap_or_default()));
}

pub(super) fn text_or_null(value: &str) -> Datum {
    if value.is_empty() { Datum::Null } else { text(value) }
}

fn policy_columns(policy: &PlacementPolicy) -> [(&'static str, Datum); 3] {
    let replicas = if policy.replicas == 0 { DEFAULT_REPLICAS } else { policy.replicas };
    [
        ("replicas", Datum::Int4(i32::try_from(replicas).unwrap_or(i32::MAX))),
        ("constraints", text_or_null(&policy.constraints)),
        ("leader_preference", text_or_null(&policy.leader_preference)),
    ]
}

async fn add_placement_rows(
    rows: &mut SystemTable,
    catalog: &CatalogSnapshot,
    pd: &dyn kv::Pd,
) -> Result<(), SqlError> {
    let mut push = |scope: &str, table: Option<&Table>, policy: &PlacementPolicy| {
        rows.push(&[
            ("scope", text(scope)),
            ("table_schema", table.map_or(Datum::Null, |table| text(&table.schema))),
            ("table_name", table.map_or(Datum::Null, |table| text(&table.name))),
        ]);
        rows.amend(&policy_columns(policy));
    };

    let default = catalog.default_policy()?;
    push("cluster", None, &(&default).into());

    // The system tables' placement policy cannot be computed from one database's catalog. The cluster's first region
    // has the same policy, so report that region's.
    let first = pd.regions(&KeyRange::default(), 1).await?.pop();
    push("system", None, &first.and_then(|status| status.placement?.policy).unwrap_or_default());

    for table in catalog.tables() {
        if let Some(policy) = catalog.policy_of(table.id, &default)? {
            push("table", Some(table), &(&policy).into());
        }
    }
    Ok(())
}

fn add_peer_rows(rows: &mut SystemTable, status: &RegionStatus) {
    for peer in status.region.iter().flat_map(|r| &r.peers) {
        let leads = status.leader.is_some_and(|l| l.id == peer.id);
        let progress = status.progress.iter().find(|p| p.peer_id == peer.id);
        let role = match peer.role() {
            PeerRole::Voter => "voter",
            PeerRole::Learner => "learner",
            PeerRole::IncomingVoter => "incoming voter",
            PeerRole::DemotingVoter => "demoting voter",
        };
        let behind = progress.map(|p| status.committed_index.saturating_sub(p.matched));

        rows.push(&[
            ("region_id", int_datum(status.region.as_ref().map_or(0, |r| r.id))),
            ("peer_id", int_datum(peer.id)),
            ("store_id", int_datum(peer.store_id)),
            ("role", text(role)),
            ("is_leader", truth(leads)),
            ("is_active", if leads { truth(true) } else { progress.map_or(Datum::Null, |p| truth(p.active)) }),
            ("entries_behind", if leads { int_datum(0) } else { int_or_null(behind) }),
            ("needs_snapshot", truth(progress.is_some_and(|p| p.needs_snapshot))),
        ]);
    }
}

async fn add_store_rows(rows: &mut SystemTable, pd: &dyn kv::Pd) -> Result<(), SqlError> {
    for status in pd.stores().await? {
        let store = status.store.unwrap_or_default();
        let load = status.load.unwrap_or_default();
        let state = StoreState::try_from(store.state).unwrap_or(StoreState::Up).as_str_name();
        let labels: BTreeMap<_, _> = store.labels.iter().collect();
        let labels: Vec<_> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();

        rows.push(&[
            ("store_id", int_datum(store.id)),
            ("address", text(&store.address)),
            ("sql_address", text(&store.sql_address)),
            ("http_address", text(&store.http_address)),
            ("state", text(state.trim_start_matches("STORE_STATE_").to_lowercase())),
            ("labels", text(labels.join(","))),
            ("replicas", int_datum(status.regions)),
            ("leaders", int_datum(status.leaders)),
            ("capacity_bytes", int_datum(status.capacity_bytes)),
            ("available_bytes", int_datum(status.available_bytes)),
            ("silent_ms", int_datum(status.silent_ms)),
            ("reads_per_s", int_datum(load.reads_per_s)),
            ("writes_per_s", int_datum(load.writes_per_s)),
        ]);
    }
    Ok(())
}

async fn add_operator_rows(rows: &mut SystemTable, pd: &dyn kv::Pd) -> Result<(), SqlError> {
    for op in pd.operators(true).await? {
        let state = OperatorState::try_from(op.state).unwrap_or(OperatorState::Running).as_str_name();
        rows.push(&[
            ("operator_id", int_datum(op.id)),
            ("region_id", int_datum(op.region_id)),
            ("rule", text(&op.rule)),
            ("state", text(state.trim_start_matches("OPERATOR_STATE_").to_lowercase())),
            ("reason", text(&op.reason)),
            ("steps", text(op.steps.join("; "))),
            ("steps_done", int_datum(u64::from(op.done))),
            ("outcome", text(&op.outcome)),
            ("age_ms", int_datum(op.age_ms)),
            ("ran_ms", int_datum(op.ran_ms)),
        ]);
    }
    Ok(())
}
