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
    /// The error of the last attempt, if it has failed.
    pub error: Option<String>,
}

/// The states of a slot.
pub const SLOT_STATES: [&str; 3] = ["active", "inactive", "lost"];
/// The states of a subscription.
pub const SUBSCRIPTION_STATES: [&str; 4] = ["applying", "copying", "disabled", "failing"];

/// The slots, subscriptions and backups of the whole cluster.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ReplicationStatus {
    /// The replication slots of all databases.
    pub slots: Vec<SlotView>,
    /// The subscriptions of all databases.
    pub subscriptions: Vec<SubscriptionView>,
    /// The backup schedule, if there is one.
    pub backup: Option<BackupView>,
}

impl ReplicationStatus {
    /// Returns a warning for each lost slot, failing subscription and failing backup schedule.
    pub fn findings(&self) -> impl Iterator<Item = Finding> {
        let slots = self.slots.iter().filter(|slot| slot.state == "lost");
        let subscriptions = self.subscriptions.iter().filter(|subscription| subscription.state == "failing");
        let backups = self.backup.iter().filter(|backup| backup.error.is_some());
        let warning = |text: String, page: &'static str| Finding { severity: Severity::Warning, text, page };
        slots
            .map(|slot| format!("Replication slot {} is lost", slot.name))
            .chain(subscriptions.map(|subscription| format!("Subscription {} is failing", subscription.name)))
            .map(move |text| warning(text, "replication"))
            .chain(backups.map(move |_| warning("Scheduled backups are failing".to_owned(), "backups")))
    }
}
