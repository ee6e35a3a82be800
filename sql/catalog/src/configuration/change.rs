//! A transaction's change of the [`Configuration`], and its merge with those of others. Pure logic, without I/O.

use std::sync::Arc;

use proto::settings::{ClusterSettings, Setting};

use super::{Configuration, login::RULES_PARAMETER, stored::ConfigurationRecord};
use crate::role::merge::{merge_lists, merge_maps, merge_values};

/// The configuration as a transaction has found it, and as it leaves it.
#[derive(Clone, Debug)]
pub struct ConfigurationChange {
    /// The committed configuration from which `edited` was derived.
    pub base: Arc<Configuration>,
    /// The new configuration.
    pub edited: Arc<Configuration>,
    /// Whether the cluster version allows the configuration a record of its own.
    pub allows_record: bool,
}

impl ConfigurationChange {
    /// Takes in what others have committed up to `newest`. Leaves the change as it is if they conflict.
    pub(crate) fn rebase(&mut self, newest: &Arc<Configuration>) {
        if self.base != *newest
            && let Some(merged) = merge(&self.base, &self.edited, newest)
        {
            self.base = Arc::clone(newest);
            self.edited = Arc::new(merged);
        }
    }

    /// Returns whether the change sets or resets the login rules.
    pub(crate) fn changes_login_rules(&self) -> bool {
        self.base.record.parameters.get(RULES_PARAMETER) != self.edited.record.parameters.get(RULES_PARAMETER)
    }
}

/// Returns `None` if both sides have changed one parameter or one stash differently.
fn merge(base: &Configuration, ours: &Configuration, theirs: &Configuration) -> Option<Configuration> {
    let sides = [base, ours, theirs];
    // The placement parameters count as one value: neither transaction has validated a combination of the two.
    merge_values(sides.map(Configuration::placement_texts))?;

    let mut settings = ClusterSettings::default();
    for setting in Setting::ALL {
        settings.set(setting, merge_values(sides.map(|side| side.settings().get(setting)))?);
    }

    Some(Configuration::new(ConfigurationRecord {
        settings,
        parameters: merge_maps(sides.map(|side| &side.record.parameters))?,
        advice_stashes: merge_lists(sides.map(Configuration::advice_stashes), |stash| stash.name.clone())?,
    }))
}
