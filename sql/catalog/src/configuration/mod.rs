//! The cluster's configuration: all that ALTER SYSTEM sets, and the stashes of plan advice. Pure logic, without I/O.
//!
//! It is one immutable value in the catalog's cluster part. So a change is transactional, every node has it before its
//! next statement, and backups and standbys carry it. It belongs to no database and to no time: a copy of a database
//! takes nothing from it, and a read of the past runs under today's.
//!
//! What a service reads is parsed when the value is made, and no service looks a name up:
//!
//! | parameters | defined in | read by |
//! | --- | --- | --- |
//! | `flaredb.gc_retention` and its kin | [`proto::settings`] | PD, branches, slots, PREPARE TRANSACTION |
//! | `hba`, `ident` | [`login`] | the logins of all ports |
//! | `replicas`, `constraints`, `leader_preference` | [`placement`] | the rules for PD |
//! | `cron.…` | [`cron`] | the scheduler |
//! | `flaredb.disabled_shortcuts` | [`shortcuts`] | each node's [`kv::Shortcuts`] |
//! | shares, quotas, `flaredb.session_relay` | [`tenant`] | resource groups, the reports of load |
//! | `pgaudit.log` | [`audit`] | the ports without sessions |
//!
//! The last two rows are also defaults of sessions. All other parameters are only that, and stay text, which each
//! session parses as it parses SET.

pub mod audit;
mod change;
pub mod cron;
pub mod login;
pub mod placement;
pub mod shortcuts;
pub(crate) mod stored;
pub mod tenant;
pub mod time_zone;
pub mod units;

use std::{collections::BTreeMap, fmt};

use proto::{
    placement::PlacementPolicy,
    settings::{ClusterSettings, Setting},
};

use self::{
    audit::AuditClasses,
    cron::{CronSetting, CronSettings},
    login::{rules::Rule, user_maps::Mapping},
    stored::ConfigurationRecord,
    tenant::TenantSettings,
};
pub use self::{change::ConfigurationChange, stored::AdviceStash};
use crate::error::{SqlError, SqlResult, sql_error};

/// What a name in ALTER SYSTEM stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parameter {
    /// A setting that PD knows too.
    Setting(Setting),
    /// A setting of the scheduler.
    Cron(CronSetting),
    /// [`shortcuts::SETTING`].
    DisabledShortcuts,
    /// `hba`.
    LoginRules,
    /// `ident`.
    UserMaps,
    /// One of the [`placement::PARAMETERS`].
    Placement,
    /// The default of a setting that a session, a role or a database may have a value of its own for.
    SessionDefault,
}

impl Parameter {
    /// Classifies a name in its canonical spelling.
    pub fn named(name: &str) -> Parameter {
        match name {
            shortcuts::SETTING => Parameter::DisabledShortcuts,
            login::RULES_PARAMETER => Parameter::LoginRules,
            login::USER_MAPS_PARAMETER => Parameter::UserMaps,
            _ if placement::PARAMETERS.contains(&name) => Parameter::Placement,
            _ if let Some(setting) = Setting::named(name) => Parameter::Setting(setting),
            _ if let Some(setting) = CronSetting::named(name) => Parameter::Cron(setting),
            _ => Parameter::SessionDefault,
        }
    }

    /// Returns whether SHOW and `pg_settings` have the parameter.
    pub fn is_shown(self) -> bool {
        matches!(
            self,
            Parameter::Setting(_) | Parameter::Cron(_) | Parameter::DisabledShortcuts | Parameter::SessionDefault
        )
    }

    /// Returns whether the parameter stands for a file of its own in PostgreSQL.
    fn is_about_logins(self) -> bool {
        matches!(self, Parameter::LoginRules | Parameter::UserMaps)
    }
}

/// The cluster's configuration. A text that another release has stored, and that this one cannot read, fails only those
/// who ask for it.
#[derive(Clone)]
pub struct Configuration {
    record: ConfigurationRecord,
    login_rules: Option<SqlResult<Vec<Rule>>>,
    user_maps: SqlResult<Vec<Mapping>>,
    placement: SqlResult<PlacementPolicy>,
    cron: CronSettings,
    tenants: TenantSettings,
    audited_classes: AuditClasses,
}

impl Default for Configuration {
    fn default() -> Self {
        Configuration::new(ConfigurationRecord::default())
    }
}

impl PartialEq for Configuration {
    fn eq(&self, other: &Self) -> bool {
        self.record == other.record
    }
}

/// Omits the login rules, which may have a password.
impl fmt::Debug for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Configuration").finish_non_exhaustive()
    }
}

impl Configuration {
    fn new(record: ConfigurationRecord) -> Self {
        let text = |name: &str| record.parameters.get(name).map(String::as_str);

        let mut tenants = TenantSettings::default();
        for (name, value) in &record.parameters {
            tenants.assign(name, value);
        }

        Configuration {
            login_rules: text(login::RULES_PARAMETER).map(login::parse_stored_rules),
            user_maps: login::parse_stored_user_maps(text(login::USER_MAPS_PARAMETER).unwrap_or_default()),
            placement: placement::policy_of(&record.parameters),
            cron: CronSettings::new(&record.parameters),
            tenants,
            audited_classes: AuditClasses::parse(text(audit::CLASSES_SETTING).unwrap_or_default()),
            record,
        }
    }

    /// Returns those settings of [`proto::settings`] that ALTER SYSTEM has set.
    pub fn settings(&self) -> ClusterSettings {
        self.record.settings
    }

    /// Returns whether login rules replace the default ones.
    pub fn has_login_rules(&self) -> bool {
        self.login_rules.is_some()
    }

    /// Returns whether a login rule has the option `proxy`.
    pub(crate) fn has_proxy_rules(&self) -> bool {
        self.login_rules.iter().flatten().flatten().any(|rule| rule.trusts_proxy)
    }

    /// Returns the login rules; `None` selects the default ones.
    pub fn login_rules(&self) -> SqlResult<Option<&[Rule]>> {
        self.login_rules.as_ref().map(|rules| rules.as_deref().map_err(SqlError::clone)).transpose()
    }

    /// Returns the user maps.
    pub fn user_maps(&self) -> SqlResult<&[Mapping]> {
        self.user_maps.as_deref().map_err(SqlError::clone)
    }

    /// Returns the placement policy that tables inherit.
    pub fn placement(&self) -> SqlResult<&PlacementPolicy> {
        self.placement.as_ref().map_err(SqlError::clone)
    }

    /// Returns whether any placement parameter is set.
    pub fn has_placement(&self) -> bool {
        self.placement_texts().iter().any(Option::is_some)
    }

    /// Returns whether both have the same placement parameters.
    pub fn has_same_placement(&self, other: &Configuration) -> bool {
        self.placement_texts() == other.placement_texts()
    }

    fn placement_texts(&self) -> [Option<&String>; 3] {
        placement::PARAMETERS.map(|name| self.record.parameters.get(name))
    }

    /// Returns the settings of the scheduler.
    pub fn cron(&self) -> &CronSettings {
        &self.cron
    }

    /// Returns the shortcuts that are off.
    pub(crate) fn disabled_shortcuts(&self) -> kv::ShortcutSet {
        self.record.parameters.get(shortcuts::SETTING).map(|text| shortcuts::parse_stored(text)).unwrap_or_default()
    }

    /// Returns what holds for a role and a database without values of their own.
    pub(crate) fn tenants(&self) -> TenantSettings {
        self.tenants
    }

    /// Returns the classes of `pgaudit.log`.
    pub fn audited_classes(&self) -> AuditClasses {
        self.audited_classes
    }

    /// Returns the stashes of `pg_stash_advice`, in creation order.
    #[inline]
    pub fn advice_stashes(&self) -> &[AdviceStash] {
        &self.record.advice_stashes
    }

    /// Returns the text with which sessions begin a setting, if ALTER SYSTEM has set one.
    pub fn session_default(&self, name: &str) -> Option<&str> {
        self.record.parameters.get(name).filter(|_| Parameter::named(name).is_shown()).map(String::as_str)
    }

    /// Returns the canonical text of each parameter that is set, except the login rules and the user maps.
    pub fn listed_parameters(&self) -> BTreeMap<String, String> {
        let mut parameters = self.record.parameters.clone();
        parameters.retain(|name, _| !Parameter::named(name).is_about_logins());
        for setting in Setting::ALL {
            if let Some(value) = self.settings().get(setting) {
                parameters.insert(setting.name().to_owned(), setting.format(value));
            }
        }
        parameters
    }

    /// Returns a copy in which a parameter is set, or reset if `text` is `None`. Fails with 22023 for an invalid value,
    /// and with 0A000 for an unsupported one. The caller must have made the default of a session's setting canonical.
    pub fn with_parameter(&self, name: &str, text: Option<&str>) -> SqlResult<Configuration> {
        let mut record = self.record.clone();
        match (Parameter::named(name), text) {
            (Parameter::Setting(setting), _) => {
                record.settings.set(setting, text.map(|text| parse_setting(setting, text)).transpose()?);
            }
            (_, Some(text)) => _ = record.parameters.insert(name.to_owned(), canonical_text(name, text)?),
            (_, None) => _ = record.parameters.remove(name),
        }
        Ok(Configuration::new(record))
    }

    /// Returns a copy without any of the [listed parameters](Self::listed_parameters).
    #[must_use]
    pub fn with_all_reset(&self) -> Configuration {
        let mut record = ConfigurationRecord { settings: ClusterSettings::default(), ..self.record.clone() };
        record.parameters.retain(|name, _| Parameter::named(name).is_about_logins());
        Configuration::new(record)
    }

    /// Returns a copy with other stashes.
    #[must_use]
    pub fn with_advice_stashes(&self, advice_stashes: Vec<AdviceStash>) -> Configuration {
        let mut configuration = self.clone();
        configuration.record.advice_stashes = advice_stashes;
        configuration
    }
}

/// Checks the new value of a parameter that is stored as text, and returns that text.
fn canonical_text(name: &str, text: &str) -> SqlResult<String> {
    match Parameter::named(name) {
        Parameter::Cron(setting) => return setting.canonical(text),
        Parameter::DisabledShortcuts => return shortcuts::canonical(text),
        Parameter::Placement => return placement::canonical(name, text),
        Parameter::LoginRules => login::check_new_rules(text)?,
        Parameter::UserMaps => login::check_new_user_maps(text)?,
        Parameter::Setting(_) | Parameter::SessionDefault => {}
    }
    Ok(text.to_owned())
}

fn parse_setting(setting: Setting, text: &str) -> SqlResult<u64> {
    let invalid = |reason: &str| {
        invalid_value_error(setting.name(), text).with_detail(format!("The value is refused: {reason}."))
    };

    // The change takes effect at once, and a month that is read as a minute would delete the past.
    let is_lifetime = matches!(setting, Setting::GcRetention | Setting::MaxSlotKeepTime);
    if is_lifetime && text.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "m") {
        return Err(invalid("the unit m is ambiguous: write min or days"));
    }
    setting.parse(text).map_err(|reason| invalid(&reason.to_string()))
}

fn invalid_value_error(name: &str, text: &str) -> SqlError {
    sql_error!(INVALID_PARAMETER_VALUE, "invalid value for parameter \"{name}\": \"{text}\"")
}

#[cfg(test)]
mod tests;
