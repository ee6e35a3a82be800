//! The record of the backup schedule, which `backup::cluster` writes.
//!
//! ```text
//!   table 21   0 u32 → format version ‖ BackupScheduleState (backup.proto)
//! ```

use bytes::Bytes;
use kv::{Client, Txn};
use proto::{
    Timestamp,
    wire::{BackupSchedule, BackupScheduleState},
};

use super::{BACKUP_SCHEDULE, id_key};
use crate::{envelope::record_of, error::SqlResult};

/// For how long damage stays an alert after it was found. A new backup may have mended it within a second.
const DAMAGE_ALERT_MS: u64 = 3_600_000;

/// How far the cluster's scheduled backups are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupStatus {
    /// The directory or URL of the backups. It holds no credentials.
    pub location: String,
    /// The snapshot of the newest scheduled backup.
    pub last_backup: Option<Timestamp>,
    /// The newest span of time, with both ends, to any moment of which the cluster can be restored. The millisecond of its
    /// first backup means that backup.
    pub restorable: Option<(Timestamp, Timestamp)>,
    /// A time since which each file of that span was read.
    pub proved_at: Option<Timestamp>,
    /// The last file that was found to be damaged or missing, and when.
    pub damage: Option<(Timestamp, String)>,
    /// Why the change log, the backups or their proof do not advance, or that no backup follows a gap yet.
    pub error: Option<String>,
    /// Why expired files stay.
    pub warning: Option<String>,
}

impl BackupStatus {
    /// Summarizes the stored state of a schedule.
    pub fn of(state: &BackupScheduleState) -> Self {
        let optional_ts = |ts: u64| (ts != 0).then_some(Timestamp(ts));
        let loss = match (state.restorable_from, state.gap_since, state.damage_found_at) {
            (0, 1.., _) => "the change log has a gap; later times are restorable once the next backup has finished",
            (0, 0, 1..) => "the backups are damaged; later times are restorable once the next backup has finished",
            _ => "",
        };
        let errors = [&state.log_error, &state.backup_error, &state.proof_error, loss];

        BackupStatus {
            location: state.schedule.as_ref().map(|schedule| schedule.location.clone()).unwrap_or_default(),
            last_backup: optional_ts(state.last_backup),
            restorable: optional_ts(state.restorable_from).map(|from| (from, from.max(Timestamp(state.logged_until)))),
            proved_at: optional_ts(state.proved_at),
            damage: optional_ts(state.damage_found_at).map(|found_at| (found_at, state.damage.clone())),
            error: errors.into_iter().find(|error| !error.is_empty()).map(str::to_owned),
            warning: Some(state.retention_warning.clone()).filter(|warning| !warning.is_empty()),
        }
    }

    /// Returns the damage that was found within the last hour.
    pub fn recent_damage(&self, now: Timestamp) -> Option<&str> {
        let (found_at, damage) = self.damage.as_ref()?;
        (now.physical_ms() < found_at.physical_ms() + DAMAGE_ALERT_MS).then_some(damage)
    }
}

/// Returns the interval at which a schedule reads its files back. One of release 0.2 names none, and gets a day.
pub fn verify_interval_ms(schedule: &BackupSchedule) -> u64 {
    if schedule.verify_interval_ms == 0 { 24 * 3_600_000 } else { schedule.verify_interval_ms }
}

/// Returns the key of the record.
pub fn key() -> Bytes {
    id_key(BACKUP_SCHEDULE, 0)
}

/// Returns the state of the schedule as `txn` sees it, if there is a schedule.
pub async fn read_state(txn: &Txn) -> SqlResult<Option<BackupScheduleState>> {
    txn.get(&key()).await?.map(|stored| record_of(&stored)).transpose()
}

/// Returns how far the scheduled backups are, or `None` without a schedule.
pub async fn status(client: &Client) -> SqlResult<Option<BackupStatus>> {
    Ok(read_state(&client.begin().await?).await?.as_ref().map(BackupStatus::of))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_an_error_until_a_backup_follows_it() {
        let mut state = BackupScheduleState { gap_since: 5, logged_until: 9, last_backup: 3, ..Default::default() };
        assert_eq!(BackupStatus::of(&state).restorable, None);
        assert!(BackupStatus::of(&state).error.unwrap().contains("gap"));
        state.restorable_from = 8;
        assert_eq!(BackupStatus::of(&state).restorable, Some((Timestamp(8), Timestamp(9))));
        assert_eq!(BackupStatus::of(&state).error, None);
    }
}
