//! The stored forms of the [`Configuration`]. Pure logic, without I/O.
//!
//! ```text
//!   version 9   one record
//!   version 8   four fields of the record that all roles share
//!               beside them, a cluster of version 9 may have a number under the key of each `Setting`
//! ```
//!
//! The first change under version 9 writes the record, and deletes the older forms in the same transaction.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, LazyLock},
};

use prost::Message;
use proto::settings::{ClusterSettings, Setting};

use super::{Configuration, Parameter, login::RULES_PARAMETER, shortcuts};

/// Plan advice that is stored under a name, by which sessions choose it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AdviceStash {
    /// The value of `pg_stash_advice.stash_name` that selects the stash.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The advice strings, by query id.
    #[prost(btree_map = "sint64, string", tag = "2")]
    pub advice: BTreeMap<i64, String>,
}

/// The record of cluster version 9.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct ConfigurationRecord {
    #[prost(message, required, tag = "1")]
    pub(super) settings: ClusterSettings,
    /// The canonical texts of all other parameters, by name.
    #[prost(btree_map = "string, string", tag = "2")]
    pub(super) parameters: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "3")]
    pub(super) advice_stashes: Vec<AdviceStash>,
}

/// The fields of cluster version 8. They share their bytes, and so their tags, with a `role::records::RoleRecord`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Version8Fields {
    #[prost(string, optional, tag = "6")]
    login_rules: Option<String>,
    #[prost(btree_map = "string, string", tag = "7")]
    placement: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "8")]
    other_parameters: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "10")]
    advice_stashes: Vec<AdviceStash>,
}

/// Omits the login rules, which may have a password.
impl fmt::Debug for ConfigurationRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigurationRecord").finish_non_exhaustive()
    }
}

/// Omits the login rules, which may have a password.
impl fmt::Debug for Version8Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Version8Fields").finish_non_exhaustive()
    }
}

impl Version8Fields {
    fn of(configuration: &Configuration) -> Self {
        let mut fields = Version8Fields::default();
        for (name, text) in configuration.record.parameters.clone() {
            match Parameter::named(&name) {
                Parameter::LoginRules => fields.login_rules = Some(text),
                Parameter::Placement => _ = fields.placement.insert(name, text),
                _ => _ = fields.other_parameters.insert(name, text),
            }
        }

        for setting in Setting::ALL {
            if let Some(value) = configuration.settings().get(setting) {
                fields.other_parameters.insert(setting.name().to_owned(), setting.format(value));
            }
        }
        fields.advice_stashes = configuration.advice_stashes().to_vec();
        fields
    }

    fn into_record(self) -> ConfigurationRecord {
        let mut parameters = self.other_parameters;
        parameters.extend(self.placement);
        parameters.extend(self.login_rules.map(|text| (RULES_PARAMETER.to_owned(), text)));

        // Version 8 writes -1 for a retention that is left to the flags, which is no value of that setting.
        let mut settings = ClusterSettings::default();
        for setting in Setting::ALL {
            settings.set(setting, parameters.remove(setting.name()).and_then(|text| setting.parse(&text).ok()));
        }
        ConfigurationRecord { settings, parameters, advice_stashes: self.advice_stashes }
    }
}

impl Configuration {
    /// Returns whether nodes of cluster version 8 would obey all of it.
    pub fn fits_version_8(&self) -> bool {
        if self.record.parameters.contains_key(shortcuts::SETTING) {
            return false;
        }

        Setting::ALL.into_iter().all(|setting| {
            let Some(value) = self.settings().get(setting) else { return true };
            let is_known = matches!(
                setting,
                Setting::GcRetention
                    | Setting::BranchFillDelay
                    | Setting::MaxSlotKeepTime
                    | Setting::MaxPreparedTransactions
            );
            is_known && (i32::try_from(value).is_ok() || setting.format(value) == "-1")
        })
    }
}

/// The new contents of one of the places where a configuration is stored.
#[derive(Clone, Debug)]
pub(crate) enum StoredPart {
    Record(Option<Arc<ConfigurationRecord>>),
    Version8(Arc<Version8Fields>),
    Number(Setting, Option<u64>),
}

/// The configuration, with the forms in which the cluster has it.
#[derive(Clone, Debug)]
pub(crate) struct StoredConfiguration {
    /// In a transaction's own catalog, it has changes that the other fields lack.
    pub current: Arc<Configuration>,
    has_record: bool,
    version_8: Arc<Version8Fields>,
    numbers: ClusterSettings,
}

impl Default for StoredConfiguration {
    fn default() -> Self {
        // Every snapshot begins with this one, so it is parsed only once.
        static EMPTY: LazyLock<StoredConfiguration> = LazyLock::new(|| StoredConfiguration {
            current: Arc::default(),
            has_record: false,
            version_8: Arc::default(),
            numbers: ClusterSettings::default(),
        });
        StoredConfiguration::clone(&EMPTY)
    }
}

impl StoredConfiguration {
    pub fn version_8(&self) -> &Arc<Version8Fields> {
        &self.version_8
    }

    /// Applies a committed part. The parts of one transaction may come in any order.
    pub fn apply(&mut self, part: StoredPart) {
        match part {
            StoredPart::Record(Some(record)) => {
                self.has_record = true;
                self.current = Arc::new(Configuration::new(Arc::unwrap_or_clone(record)));
            }
            StoredPart::Record(None) => self.has_record = false,
            StoredPart::Version8(fields) => self.version_8 = fields,
            StoredPart::Number(setting, value) => self.numbers.set(setting, value),
        }

        if !self.has_record {
            let mut record = Version8Fields::clone(&self.version_8).into_record();
            record.settings = self.numbers.over(record.settings);
            self.current = Arc::new(Configuration::new(record));
        }
    }

    /// Returns the parts that store `new` in place of the committed configuration. `allows_record` is false if the
    /// cluster had version 8 when the change was made.
    pub fn parts_for(&self, new: &Configuration, allows_record: bool) -> Vec<StoredPart> {
        // The upgrade may have been finalized since then.
        let is_version_9 = allows_record || self.has_record || self.numbers != ClusterSettings::default();
        if !is_version_9 {
            return vec![StoredPart::Version8(Arc::new(Version8Fields::of(new)))];
        }

        let mut parts = vec![StoredPart::Record(Some(Arc::new(new.record.clone())))];
        if *self.version_8 != Version8Fields::default() {
            parts.push(StoredPart::Version8(Arc::default()));
        }
        let numbered = Setting::ALL.into_iter().filter(|setting| self.numbers.get(*setting).is_some());
        parts.extend(numbered.map(|setting| StoredPart::Number(setting, None)));
        parts
    }
}
