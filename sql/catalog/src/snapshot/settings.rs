//! The values that ALTER SYSTEM has given to the [cluster's settings](proto::settings). Pure logic, without I/O.
//!
//! Each value is a record of its own, so transactions that change different settings do not conflict. Cluster version 8
//! has some of the settings as text, among the sessions' defaults. Such a text counts until the setting is next changed.

use std::sync::Arc;

use proto::settings::{ClusterSettings, Setting};

use crate::CatalogSnapshot;

/// Returns whether nodes of cluster version 8 would obey `value` as a text among the sessions' defaults.
pub fn fits_version_8(setting: Setting, value: u64) -> bool {
    let is_known = match setting {
        Setting::GcRetention
        | Setting::BranchFillDelay
        | Setting::MaxSlotKeepTime
        | Setting::MaxPreparedTransactions => true,
        Setting::DownAfter | Setting::SplitSize | Setting::VerifyEvery => false,
    };
    is_known && (i32::try_from(value).is_ok() || setting.format(value) == "-1")
}

impl CatalogSnapshot {
    /// Returns the cluster's settings that ALTER SYSTEM has set.
    pub fn cluster_settings(&self) -> ClusterSettings {
        let mut of_version_8 = ClusterSettings::default();
        for setting in Setting::ALL {
            let text = self.roles().system_settings.get(setting.name());
            of_version_8.set(setting, text.and_then(|text| setting.parse(text).ok()));
        }
        self.cluster.settings.over(of_version_8)
    }

    /// Returns the values that have records. It is another `Arc` after each change of them.
    pub fn setting_records(&self) -> &Arc<ClusterSettings> {
        &self.cluster.settings
    }

    /// Sets or removes the record of a setting.
    pub fn put_setting(&mut self, setting: Setting, value: Option<u64>) {
        Arc::make_mut(&mut Arc::make_mut(&mut self.cluster).settings).set(setting, value);
    }
}
