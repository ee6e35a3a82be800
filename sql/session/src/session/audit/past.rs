//! The past and a branch are audited at least as their original is, or was. Pure logic, without I/O.
//!
//! A read of the past adds the stored settings of its time to the session's. A branch stores that sum as its own.

use std::collections::BTreeSet;

use catalog::{
    CatalogSnapshot, Roles,
    access::Securable,
    configuration::{
        Configuration,
        audit::{CLASSES_SETTING, union_of_classes},
    },
    role::{SettingDefault, acl::Privileges},
};
use pg::settings::parse_bool;

use crate::session::settings::{
    Settings,
    audit_settings::{AUDIT_ROLE_SETTING, AuditSettings, is_audit_setting},
};

const RELATIONS_SETTING: &str = "pgaudit.log_relation";

/// The switches that make the log say more, with their built-in values.
const SWITCHES: [(&str, bool); 4] = [
    ("pgaudit.log_catalog", true),
    ("pgaudit.log_parameter", false),
    (RELATIONS_SETTING, false),
    ("pgaudit.log_statement", true),
];

/// The audit settings with which the sessions of a role in a database begin.
#[derive(Clone, Copy)]
struct StoredAudit<'a> {
    roles: &'a Roles,
    configuration: &'a Configuration,
    /// `None` for a role without settings of its own.
    role: Option<u32>,
    database: u32,
}

impl<'a> StoredAudit<'a> {
    fn of(catalog: &'a CatalogSnapshot, role: Option<u32>) -> Self {
        StoredAudit {
            roles: catalog.roles(),
            configuration: catalog.configuration(),
            role,
            database: catalog.database_id(),
        }
    }

    /// Returns a setting's value; empty if none is stored.
    fn text(&self, name: &str) -> &'a str {
        let database = Some(self.database);
        let scopes = [(self.role, database), (self.role, None), (None, database), (None, None)];
        let mut defaults = scopes.into_iter().flat_map(|(role, database)| self.roles.defaults(role, database));
        let stored = defaults.find(|default| default.name == name).map(|default| default.value.as_str());
        stored.or_else(|| self.configuration.session_default(name)).unwrap_or_default()
    }

    fn is_on(&self, (name, default): (&str, bool)) -> bool {
        parse_bool(self.text(name)).unwrap_or(default)
    }

    fn parsed(&self) -> AuditSettings {
        AuditSettings::parse(|name| match SWITCHES.into_iter().find(|(switch, _)| *switch == name) {
            Some(switch) if self.is_on(switch) => "on",
            _ => self.text(name),
        })
    }
}

fn audit_then<'a>(catalog: &'a CatalogSnapshot, settings: &Settings) -> Option<StoredAudit<'a>> {
    let [then, _] = catalog.then_and_today()?;
    Some(StoredAudit::of(then, Some(settings.session_roles().session_user)))
}

/// Returns the audit settings for a statement that sees `catalog`.
pub(super) fn audit_settings_for(catalog: &CatalogSnapshot, settings: &Settings) -> AuditSettings {
    let own = settings.parsed.log.audit;
    audit_then(catalog, settings).map_or(own, |then| own.with_lines_of(then.parsed()))
}

/// Returns `pgaudit.role` and the roles whose privileges it inherits; for the past, also those of that time.
pub(super) fn audit_roles(catalog: &CatalogSnapshot, settings: &Settings) -> Vec<u32> {
    let mut roles = roles_named(catalog, settings.show(AUDIT_ROLE_SETTING).unwrap_or_default());
    if let Some(([then, _], audit)) = catalog.then_and_today().zip(audit_then(catalog, settings)) {
        roles.extend(roles_named(then, audit.text(AUDIT_ROLE_SETTING)));
    }
    roles
}

fn roles_named(catalog: &CatalogSnapshot, name: &str) -> Vec<u32> {
    let is_inheriting = true;
    catalog.roles().named(name).map_or_else(Vec::new, |role| catalog.roles_of(role.oid, is_inheriting))
}

/// Returns whether a relation of the past, or one of its columns, was dropped. The grants that it had last are unknown,
/// so any audit role may have had one.
pub(super) fn has_dropped_part(relation: &Securable, catalog: &CatalogSnapshot) -> bool {
    let Some([then, today]) = catalog.then_and_today().filter(|[then, _]| then.has(relation.oid)) else { return false };
    let numbers =
        |catalog: &CatalogSnapshot| BTreeSet::from_iter(catalog.columns_of(relation).into_iter().map(|(id, _)| id));
    !today.has(relation.oid) || !numbers(then).is_subset(&numbers(today))
}

/// A branch, and the two catalogs of its original.
pub(in crate::session) struct AuditedBranch<'a> {
    pub then: &'a CatalogSnapshot,
    /// The original's newest catalog, with its settings.
    pub today: &'a CatalogSnapshot,
    /// The objects and the privileges that the branch gets.
    pub catalog: &'a CatalogSnapshot,
    /// The id of the branch.
    pub id: u32,
}

impl AuditedBranch<'_> {
    /// Adds to `roles` the settings with which the branch logs all that its original logs, or has logged then.
    pub fn add_settings(&self, roles: &mut Roles, configuration: &Configuration) {
        let defaults = [self.then, self.today].into_iter().flat_map(|catalog| catalog.roles().all_defaults());
        let audited = defaults.filter(|default| is_audit_setting(&default.name)).filter_map(|default| default.role);
        let audited = BTreeSet::from_iter(audited.filter(|role| roles.by_oid(*role).is_some()));

        // The settings for all roles come first, because those of one role are stored only if they must differ.
        for role in [None].into_iter().chain(audited.into_iter().map(Some)) {
            let database = Some(self.id);
            for (name, value) in self.missing_settings(StoredAudit { roles, configuration, role, database: self.id }) {
                let mut defaults = roles.defaults(role, database).to_vec();
                defaults.retain(|default| default.name != name);
                defaults.push(SettingDefault { role, database, name: name.to_owned(), value });
                roles.set_defaults(role, database, defaults);
            }
        }
    }

    /// Returns the values that must replace those which the branch has `so_far` for one role.
    fn missing_settings(&self, so_far: StoredAudit<'_>) -> Vec<(&'static str, String)> {
        let originals = [self.today, self.then].map(|catalog| StoredAudit::of(catalog, so_far.role));
        let mut missing = Vec::new();

        let auditors = [so_far, originals[0], originals[1]].map(|audit| audit.text(AUDIT_ROLE_SETTING));
        let auditor = auditors.into_iter().find(|name| !name.is_empty()).unwrap_or_default();
        if auditor != auditors[0] {
            missing.push((AUDIT_ROLE_SETTING, auditor.to_owned()));
        }

        // A grant selects lines, but also opens its object. Where the branch lacks one, it logs every relation instead.
        let selected = self.audited_grants(self.catalog, &roles_named(self.today, auditor));
        let logs_all = [self.today, self.then]
            .into_iter()
            .zip(&auditors[1..])
            .any(|(catalog, name)| !self.audited_grants(catalog, &roles_named(catalog, name)).is_subset(&selected));

        let own_classes = so_far.text(CLASSES_SETTING);
        let lists = originals.iter().map(|audit| audit.text(CLASSES_SETTING)).chain(logs_all.then_some("read, write"));
        let classes = union_of_classes(lists.chain([own_classes]));
        if classes != union_of_classes([own_classes]) {
            missing.push((CLASSES_SETTING, classes));
        }

        for switch in SWITCHES.into_iter().filter(|switch| !so_far.is_on(*switch)) {
            if originals.iter().any(|audit| audit.is_on(switch)) || (logs_all && switch.0 == RELATIONS_SETTING) {
                missing.push((switch.0, "on".to_owned()));
            }
        }
        missing
    }

    /// Returns what `catalog` grants to `auditors` on the branch's relations: each one's oid, column and privileges.
    fn audited_grants(&self, catalog: &CatalogSnapshot, auditors: &[u32]) -> BTreeSet<(u32, Option<u32>, Privileges)> {
        let mut grants = BTreeSet::new();
        for (object, protection) in auditors.iter().flat_map(|role| catalog.protected_for(*role)) {
            let of_columns = protection.columns.iter().map(|(column, acl)| (Some(*column), acl));
            for (column, acl) in protection.acl.iter().map(|acl| (None, acl)).chain(of_columns) {
                let items = acl.items.iter().filter(|item| auditors.contains(&item.grantee));
                grants.extend(items.map(|item| (object.oid, column, item.privileges)));
            }
        }
        grants.retain(|(oid, ..)| self.catalog.has(*oid));
        grants
    }
}
