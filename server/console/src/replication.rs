//! The state of replication slots, subscriptions and scheduled backups, for the console and the metrics.

use serde::Serialize;

use crate::attention::{Finding, Severity};

/// A replication slot.
#[derive(Clone, Debug, Serialize)]
pub struct SlotView {
    /// The slot's name.
    pub name: String,
    /// The name of the slot's database.
    pub database: String,
    /// One of [`SLOT_STATES`].
    pub state: &'static str,
    /// The process id of the session that reads the slot.
    pub pid: Option<u32>,
    /// The age of the oldest change that the consumer may not have confirmed; `None` for a lost slot.
    pub lag_seconds: Option<f64>,
}

/// A subscription.
#[derive(Clone, Debug, Serialize)]
pub struct SubscriptionView {
    /// The subscription's name.
    pub name: String,
    /// The name of the subscription's database.
    pub database: String,
    /// One of [`SUBSCRIPTION_STATES`].
    pub state: &'static str,
    /// The number of tables whose first copy has not finished.
    pub tables_copying: u32,
    /// How far the subscription is behind its publisher, if that is known.
    pub lag_seconds: Option<f64>,
    /// The error that keeps the subscription from going on.
    pub error: Option<String>,
}

/// The backup schedule. Times are milliseconds since 1970.
#[derive(Clone, Debug, Serialize)]
pub struct BackupView {
    /// Where the backups are written, without secrets.
    pub location: String,
    /// The time of the newest full backup.
    pub last_backup_ms: Option<u64>,
    /// The first and the last time that can be restored.
    pub restorable_ms: Option<(u64, u64)>,
    /// The age of the last time that can be restored.
    pub lag_seconds: Option<f64>,
    /// How long ago the last read of all files of those times began.
    pub verified_seconds_ago: Option<f64>,
    /// The error of the last attempt, if it has failed, or else the damage that was found within the last hour.
    pub error: Option<String>,
    /// Why expired files stay.
    pub warning: Option<String>,
}

/// How far a standby is.
#[derive(Clone, Debug, Serialize)]
pub struct StandbyView {
    /// The time of the source that the standby has reached, in milliseconds since 1970.
    pub replayed_ms: u64,
    /// The age of that time.
    pub lag_seconds: f64,
    /// Why the log applier has stopped.
    pub error: Option<String>,
}

/// The lag from which a standby needs attention. The alert `FlareDBStandbyBehind` has the same limit.
const MAX_STANDBY_LAG_SECONDS: f64 = 300.0;

impl StandbyView {
    fn problem(&self) -> Option<String> {
        if self.error.is_some() {
            return Some("This standby has stopped following its source".to_owned());
        }
        let minutes = self.lag_seconds / 60.0;
        (self.lag_seconds > MAX_STANDBY_LAG_SECONDS).then(|| format!("This standby is {minutes:.0} minutes behind"))
    }
}

/// The states of a slot.
pub const SLOT_STATES: [&str; 3] = ["active", "inactive", "lost"];
/// The states of a subscription. It is `starting` while it is enabled and has no error, but no node runs it.
pub const SUBSCRIPTION_STATES: [&str; 5] = ["applying", "copying", "disabled", "failing", "starting"];

/// The slots, subscriptions and backups of the whole cluster.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ReplicationStatus {
    /// The replication slots of all databases.
    pub slots: Vec<SlotView>,
    /// The subscriptions of all databases.
    pub subscriptions: Vec<SubscriptionView>,
    /// The backup schedule, if there is one.
    pub backup: Option<BackupView>,
    /// How far the cluster is, if it is a standby.
    pub standby: Option<StandbyView>,
}

impl ReplicationStatus {
    /// Returns a warning for each lost slot and each subscription that fails or does not run, for a failing backup
    /// schedule, and for a standby that is behind.
    pub fn findings(&self) -> impl Iterator<Item = Finding> {
        let slots = self.slots.iter().filter(|slot| slot.state == "lost");
        let subscriptions = self.subscriptions.iter().filter(|subscription| subscription.state == "failing");
        let unattended = self.subscriptions.iter().filter(|subscription| subscription.state == "starting");
        let backups = self.backup.iter().filter(|backup| backup.error.is_some());
        let warning = |text: String, page: &'static str| Finding { severity: Severity::Warning, text, page };
        slots
            .map(|slot| format!("Replication slot {} is lost", slot.name))
            .chain(subscriptions.map(|subscription| format!("Subscription {} is failing", subscription.name)))
            .chain(unattended.map(|subscription| format!("No node runs subscription {}", subscription.name)))
            .map(move |text| warning(text, "replication"))
            .chain(backups.map(move |_| warning("Scheduled backups are failing".to_owned(), "backups")))
            .chain(self.standby.iter().filter_map(StandbyView::problem).map(move |text| warning(text, "backups")))
    }
}
