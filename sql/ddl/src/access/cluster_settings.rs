//! ALTER SYSTEM for the [settings that the whole cluster agrees on](proto::settings).

use std::sync::Arc;

use catalog::{
    Roles,
    error::{SqlError, SqlResult, SqlState},
    snapshot::settings::fits_version_8,
    store,
};
use gateway::Gateway;
use proto::{settings::Setting, version::Feature};

use crate::PendingDdl;

/// Parses the value of ALTER SYSTEM SET. Fails with 22023 for an invalid value.
pub fn parse(setting: Setting, text: &str) -> SqlResult<u64> {
    let invalid = |reason: &str| {
        let message = format!("invalid value for parameter \"{}\": \"{text}\"", setting.name());
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_detail(format!("The value is refused: {reason}."))
    };

    // The change takes effect at once, and a month that is read as a minute would delete the past.
    let is_lifetime = matches!(setting, Setting::GcRetention | Setting::MaxSlotKeepTime);
    if is_lifetime && text.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "m") {
        return Err(invalid("the unit m is ambiguous: write min or days"));
    }
    setting.parse(text).map_err(|reason| invalid(&reason.to_string()))
}

/// Sets a setting, or resets it if `text` is `None`. `roles` is the statement's copy of the roles.
///
/// Until the upgrade is finalized, the value is stored as nodes of cluster version 8 read it. Fails with 55000 if they
/// would not obey it.
pub(super) async fn set(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    roles: &mut Roles,
    setting: Setting,
    text: Option<&str>,
) -> SqlResult<()> {
    store::check_no_restore(gateway.client()).await?;
    let Some(value) = text.map(|text| parse(setting, text)).transpose()? else {
        stage(pending, roles, setting, None);
        return Ok(());
    };

    let has_records = gateway.config().pd.cluster_version().await?.allows(Feature::ClusterSettings);
    if !has_records && fits_version_8(setting, value) {
        roles.system_settings.insert(setting.name().to_owned(), setting.format(value));
        return Ok(());
    }

    gateway.check_cluster_version(&[Feature::ClusterSettings]).await?;
    stage(pending, roles, setting, Some(value));
    Ok(())
}

/// Resets all settings.
pub(super) fn reset_all(pending: &mut PendingDdl, roles: &mut Roles) {
    for setting in Setting::ALL {
        stage(pending, roles, setting, None);
    }
}

fn stage(pending: &mut PendingDdl, roles: &mut Roles, setting: Setting, value: Option<u64>) {
    roles.system_settings.remove(setting.name());
    if pending.catalog.setting_records().get(setting) != value {
        Arc::make_mut(&mut pending.catalog).put_setting(setting, value);
        pending.changes.settings.insert(setting, value);
    }
}
