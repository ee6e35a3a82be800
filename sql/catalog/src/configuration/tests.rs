use std::sync::Arc;

use super::{audit::AuditClass, *};
use crate::error::SqlState;

fn with(configuration: &Configuration, parameters: &[(&str, &str)]) -> Arc<Configuration> {
    let set = |so_far: Configuration, (name, text): &(&str, &str)| so_far.with_parameter(name, Some(*text)).unwrap();
    Arc::new(parameters.iter().fold(configuration.clone(), set))
}

#[test]
fn services_get_typed_values_until_all_are_reset() {
    let parameters = [
        ("hba", "host all all all ldap ldapserver=localhost ldapbasedn=o=b ldapbinddn=a ldapbindpasswd=pencil"),
        ("ident", "people ann bob"),
        ("replicas", " 5"),
        ("cron.timezone", "asia/tokyo"),
        ("cron.launch_active_jobs", "no"),
        ("flaredb.down_after", "90"),
        ("flaredb.memory_limit", "1GB"),
        ("pgaudit.log", "all, -read"),
    ];
    let set = with(&Configuration::default(), &parameters);
    assert_eq!(set.placement().unwrap().replicas, Some(5));
    assert_eq!((set.cron().zone.name(), set.cron().max_running), ("Asia/Tokyo", 0));
    assert_eq!(set.settings().down_after_ms, Some(90_000));
    assert_eq!(set.tenants().memory_limit, Some(1 << 30));
    assert!(set.audited_classes().contains(AuditClass::Write) && !set.audited_classes().contains(AuditClass::Read));
    assert!(!format!("{set:?} {:?} {:?}", set.listed_parameters(), set.session_default("hba")).contains("pencil"));

    let reset = set.with_all_reset();
    assert!(reset.listed_parameters().is_empty());
    assert_eq!((reset.cron().max_running, reset.tenants()), (32, TenantSettings::default()));
    assert_eq!((reset.login_rules().unwrap().unwrap().len(), reset.user_maps().unwrap().len()), (1, 1));
}

#[test]
fn invalid_values_are_refused() {
    for (name, text) in [
        ("cron.log_run", "maybe"),
        ("cron.max_running_jobs", "-1"),
        ("cron.timezone", "nowhere"),
        ("flaredb.gc_retention", "1m"),
        ("hba", ""),
        ("ident", "people ann"),
        ("replicas", "4"),
    ] {
        let error = Configuration::default().with_parameter(name, Some(text)).unwrap_err();
        assert_eq!(error.sqlstate, SqlState::INVALID_PARAMETER_VALUE, "{name}");
    }
}

#[test]
fn concurrent_changes_merge_unless_they_meet() {
    let base = Arc::new(Configuration::default());
    for (ours, theirs, merges) in [
        (("flaredb.down_after", "1h"), ("flaredb.split_size", "8"), true),
        (("hba", "host all all all trust"), ("replicas", "5"), true),
        (("lock_timeout", "1s"), ("lock_timeout", "1s"), true),
        (("lock_timeout", "1s"), ("lock_timeout", "2s"), false),
        (("flaredb.down_after", "1h"), ("flaredb.down_after", "2h"), false),
        (("replicas", "5"), ("constraints", "zone=a"), false),
    ] {
        let newest = with(&base, &[theirs]);
        let mut change =
            ConfigurationChange { base: Arc::clone(&base), edited: with(&base, &[ours]), allows_record: true };
        change.rebase(&newest);
        assert_eq!(change.base == newest, merges, "{ours:?} {theirs:?}");
        assert!(!merges || change.edited == with(&newest, &[ours]), "{ours:?} {theirs:?}");
    }
}

#[test]
fn a_stored_shortcut_of_another_release_is_ignored() {
    assert_eq!(shortcuts::parse_stored("guess, read_lease"), kv::ShortcutSet::from_iter([kv::Shortcut::ReadLease]));
    assert_eq!(shortcuts::parse_stored("all"), kv::ShortcutSet::ALL);
}
