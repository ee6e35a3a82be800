//! Collects the state of replication slots, subscriptions and scheduled backups for the console and the metrics.

use std::{sync::Arc, time::Duration};

use catalog::error::{SqlError, SqlResult};
use gateway::Gateway;
use replication::slots;
use tokio::time::timeout;
use web_console::replication::{BackupView, ReplicationStatus, SlotView, StandbyView, SubscriptionView};

/// The time limit for collecting. It is well below Prometheus' usual limit for a scrape.
const TIME_LIMIT: Duration = Duration::from_secs(4);

/// Returns the state of the whole cluster. Fails with 57P03 if it cannot be read in time.
pub async fn fetch(gateway: &Arc<Gateway>) -> SqlResult<ReplicationStatus> {
    let status = async {
        let (slots, subscriptions, backup) = tokio::try_join!(slots(gateway), subscriptions(gateway), backup(gateway))?;
        let standby = standby(gateway).await?;
        SqlResult::Ok(ReplicationStatus { slots, subscriptions, backup, standby })
    };
    timeout(TIME_LIMIT, status)
        .await
        .map_err(|_| SqlError::unavailable("the state of replication was not read in time"))?
}

async fn slots(gateway: &Arc<Gateway>) -> SqlResult<Vec<SlotView>> {
    let slots = slots::statuses(&gateway.config().client, &gateway.known_catalog()).await?;
    let views = slots.into_iter().map(|slot| SlotView {
        state: match (slot.is_lost, slot.active_pid) {
            (true, _) => "lost",
            (false, Some(_)) => "active",
            (false, None) => "inactive",
        },
        pid: slot.active_pid,
        lag_seconds: (!slot.is_lost).then_some(slot.lag.as_secs_f64()),
        name: slot.name,
        database: slot.database,
    });
    Ok(views.collect())
}

async fn subscriptions(gateway: &Arc<Gateway>) -> SqlResult<Vec<SubscriptionView>> {
    // A standby runs its subscriptions only after its promotion.
    let is_standby = gateway.known_catalog().is_standby();
    let views = system::cluster::subscriptions::status_of_all(gateway).await?.into_iter().map(|subscription| {
        SubscriptionView {
            state: match (&subscription.error, subscription.enabled, subscription.tables_copying) {
                (Some(_), ..) => "failing",
                (None, false, _) => "disabled",
                (None, true, _) if !subscription.is_running && !is_standby => "starting",
                (None, true, 0) => "applying",
                (None, true, _) => "copying",
            },
            tables_copying: subscription.tables_copying,
            lag_seconds: subscription.lag.map(|lag| lag.as_secs_f64()),
            name: subscription.name,
            database: subscription.database,
            error: subscription.error,
        }
    });
    Ok(views.collect())
}

async fn standby(gateway: &Arc<Gateway>) -> SqlResult<Option<StandbyView>> {
    if !gateway.known_catalog().is_standby() {
        return Ok(None);
    }

    Ok(catalog::store::standby::status(gateway.client()).await?.map(|status| StandbyView {
        replayed_ms: status.state.position_unix_ms,
        lag_seconds: status.lag.as_secs_f64(),
        error: Some(status.state.error).filter(|error| !error.is_empty()),
    }))
}

async fn backup(gateway: &Arc<Gateway>) -> SqlResult<Option<BackupView>> {
    let Some(status) = catalog::store::backup_schedule::status(gateway.client()).await? else { return Ok(None) };
    let (now, history) = gateway.config().pd.cluster_time().await?;
    let age =
        |ts: proto::Timestamp| Duration::from_millis(now.physical_ms().saturating_sub(ts.physical_ms())).as_secs_f64();
    let damage = status.recent_damage(now).map(|damage| format!("found within the last hour: {damage}"));
    Ok(Some(BackupView {
        last_backup_ms: status.last_backup.map(|ts| history.unix_ms(ts)),
        restorable_ms: status.restorable.map(|(first, last)| (history.unix_ms(first), history.unix_ms(last))),
        lag_seconds: status.restorable.map(|(_, last)| age(last)),
        verified_seconds_ago: status.proved_at.map(age),
        location: status.location,
        error: status.error.or(damage),
        warning: status.warning,
    }))
}
