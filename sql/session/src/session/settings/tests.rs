//! Tests of SET, SHOW and RESET.

use std::{collections::BTreeMap, time::Duration};

use catalog::error::{SqlResult, SqlState};

use super::{
    definitions::{
        COLUMNAR_SETTING, DISTRIBUTED_EXECUTION_SETTING, READ_REPLICA_CHOICE_SETTING, REPLICATION_ROLE_SETTING,
        needs_superuser,
    },
    log_settings::TRACE_SAMPLE_RATE_SETTING,
    store::Settings,
};

/// Every PostgreSQL setting needs its `pg_settings.context`. Without one, any user could change the setting.
#[test]
fn every_setting_of_postgresql_says_who_may_change_it() {
    let undescribed = Settings::default().all().map(|(name, _)| name).collect::<Vec<_>>();
    let undescribed = undescribed.into_iter().filter(|name| super::descriptions::guc_context_of(name).is_empty());
    let expected =
        [COLUMNAR_SETTING, DISTRIBUTED_EXECUTION_SETTING, READ_REPLICA_CHOICE_SETTING, TRACE_SAMPLE_RATE_SETTING];
    assert_eq!(Vec::from_iter(undescribed), expected);
    assert!(
        needs_superuser(REPLICATION_ROLE_SETTING) && needs_superuser("LOG_STATEMENT") && !needs_superuser("work_mem")
    );
}

fn started(startup: &[(String, String)]) -> SqlResult<Settings> {
    let mut settings = Settings::default();
    for (name, value) in super::start_options::startup_settings(startup)? {
        settings.set(&name, &value)?;
    }
    settings.save_reset_values(BTreeMap::new());
    Ok(settings)
}

#[test]
fn values_are_checked_and_reported() {
    let mut settings = started(&[("TimeZone".into(), "europe/vienna".into())]).unwrap();
    assert_eq!(settings.show("timezone").unwrap(), "Europe/Vienna");
    assert_eq!(settings.set("application_name", "x").unwrap(), Some(("application_name".into(), "x".into())));
    assert_eq!(settings.set("client_encoding", "utf-8").unwrap(), None);
    assert_eq!(settings.set("client_encoding", "ebcdic").unwrap_err().sqlstate, SqlState::INVALID_PARAMETER_VALUE);
    assert_eq!(settings.set("server_version", "9").unwrap_err().sqlstate, SqlState::CANT_CHANGE_RUNTIME_PARAM);
    assert_eq!(settings.show("nonsense").unwrap_err().sqlstate, SqlState::UNDEFINED_OBJECT);
    settings.set("statement_timeout", "2s").unwrap();
    assert_eq!(settings.parsed.statement_timeout, Some(Duration::from_secs(2)));
    assert_eq!(settings.set("DateStyle", "ISO, DMY").unwrap().unwrap().1, "ISO, DMY");
    settings.reset_all();
    assert_eq!(settings.show("TimeZone").unwrap(), "Europe/Vienna");
}

#[test]
fn clients_begin_as_they_do_with_postgresql() {
    let startup =
        [("client_encoding", "'utf-8'"), ("options", "-csearch_path=\"a\",public -c geqo=off"), ("geqo", "on")];
    let settings = started(&startup.map(|(name, value)| (name.to_owned(), value.to_owned()))).unwrap();
    assert_eq!(settings.show("client_encoding").unwrap(), "UTF8");
    assert_eq!(settings.show("search_path").unwrap(), "\"a\",public");
    assert_eq!(settings.show("geqo").unwrap(), "on", "what is named by itself counts more than options");
    let wrong = |options: &str| started(&[("options".into(), options.into())]).unwrap_err().sqlstate;
    assert_eq!(wrong("-c nonsense=1"), SqlState::UNDEFINED_OBJECT);
    assert_eq!(wrong("-c search_path=\""), SqlState::INVALID_PARAMETER_VALUE);
}

#[test]
fn clients_have_settings_of_their_own() {
    let mut settings = Settings::default();
    assert_eq!(settings.show("app.user").unwrap_err().sqlstate, SqlState::UNDEFINED_OBJECT);
    let before = settings.values();
    settings.set("App.User", "7").unwrap();
    assert_eq!(settings.show("app.user").unwrap(), "7");
    settings.restore(&before);
    assert_eq!(settings.show("app.user").unwrap(), "", "known from now on, and empty");
    assert_eq!(settings.set("flaredb.nonsense", "1").unwrap_err().sqlstate, SqlState::UNDEFINED_OBJECT);
    assert_eq!(settings.set("a b.c", "1").unwrap_err().sqlstate, SqlState::INVALID_NAME);
}
