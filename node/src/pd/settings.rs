//! The [cluster's settings](proto::settings), as this node has last heard them from PD.

use proto::{
    settings::{ClusterSettings, Setting},
    wire::HeartbeatResponse,
};
use tokio::sync::watch;

/// A node's copy of the cluster's settings. It is empty until PD has answered a heartbeat.
#[derive(Default)]
pub struct KnownSettings {
    in_force: watch::Sender<ClusterSettings>,
    base: watch::Sender<ClusterSettings>,
}

impl KnownSettings {
    /// Returns the values in force.
    pub fn in_force(&self) -> ClusterSettings {
        *self.in_force.borrow()
    }

    /// Returns the values without those of ALTER SYSTEM.
    pub fn base(&self) -> ClusterSettings {
        *self.base.borrow()
    }

    /// Returns a receiver that tells each change of the values in force.
    pub(crate) fn watch(&self) -> watch::Receiver<ClusterSettings> {
        self.in_force.subscribe()
    }

    /// Takes the settings from PD's response, and warns of those of this node's `flags` that have no effect. A PD of
    /// cluster version 8 sends none, and there each node goes by its own flags.
    pub(crate) fn learn(&self, response: &HeartbeatResponse, flags: ClusterSettings) {
        self.base.send_replace(response.base_settings.unwrap_or(flags));

        let mut in_force = response.settings.unwrap_or(flags);
        for setting in Setting::WITH_FLAGS {
            let value = in_force.value(setting);
            in_force.set(setting, Some(value));

            let is_news = self.in_force().get(setting) != Some(value);
            if is_news && let Some(flag) = flags.get(setting).filter(|flag| *flag != value) {
                tracing::warn!(
                    setting = setting.name(),
                    flag = setting.format(flag),
                    cluster = setting.format(value),
                    "a flag has no effect, because the cluster has another value: change that with ALTER SYSTEM"
                );
            }
        }
        self.in_force.send_if_modified(|known| std::mem::replace(known, in_force) != in_force);
    }
}
