//! Runs the statements about roles and stored settings: CREATE ROLE, ALTER ROLE … SET, ALTER SYSTEM and the like.

use analyzer::ddl::RoleStatement;
use catalog::{configuration::Parameter, error::SqlResult};
use pg::settings::Assignment;

use super::command::SchemaStatement;
use crate::session::{
    Session, audit,
    settings::{
        AlterSystemAssignment,
        audit_settings::is_audit_setting,
        definitions::{ROLE_SETTING, TEXT_SEARCH_CONFIG_SETTING},
        identity,
    },
    state::RunningStatement,
};

/// Checks the value that the statement stores for a setting, if any, and runs it.
pub(super) async fn run(session: &mut Session, statement: &RoleStatement, single: bool) -> SqlResult<RunningStatement> {
    // Validate the value of ALTER ROLE or ALTER DATABASE … SET. The setting `role` is only checked at login,
    // because its validity depends on who logs in.
    if let RoleStatement::Set { assignment: Assignment { name: Some(name), value: Some(value) }, .. } = statement
        && name != ROLE_SETTING
    {
        session.view().check_may_change_setting(name, session.snapshot().user())?;
        session.state.settings.clone().set(name, value)?;
        session.settings_editor().notify_if_setting_ignored(name, value);
    }

    if let RoleStatement::SystemSetting { name, value } = statement
        && Parameter::named(name).is_shown()
    {
        let assignment = AlterSystemAssignment::new(name, value.as_deref())?;
        if let (TEXT_SEARCH_CONFIG_SETTING, Some(value)) = (assignment.name, value) {
            identity::resolve_text_search_config(&session.snapshot(), value)?;
        }
        let checked = RoleStatement::SystemSetting { name: assignment.name.to_owned(), value: assignment.value };
        return run_checked(session, &checked, single).await;
    }

    run_checked(session, statement, single).await
}

/// Runs a checked statement about roles or stored settings, and logs it if it may have changed an audit setting.
async fn run_checked(session: &mut Session, statement: &RoleStatement, single: bool) -> SqlResult<RunningStatement> {
    let running = session.run_schema_change(SchemaStatement::Role(statement), single).await?;

    let (name, value) = match statement {
        RoleStatement::Set { assignment, .. } => (assignment.name.as_deref(), assignment.value.as_deref()),
        RoleStatement::SystemSetting { name, value } => (Some(name.as_str()), value.as_deref()),
        RoleStatement::ResetSystemSettings => (None, None),
        _ => return Ok(running),
    };
    if name.is_none_or(is_audit_setting) {
        audit::log_setting_change(&session.backend, &session.state.settings, name.unwrap_or("all"), value);
    }
    Ok(running)
}
