//! Gives a new connection to the target the settings that it has at the source.
//!
//! A session takes a setting from the first of these that has it: its role in its database, its role, its database,
//! `ALTER ROLE ALL`, the server. The cluster's other databases share the last two, and a role that it has already. So
//! those values move to the next narrower level that belongs to the target alone, which keeps their order. With
//! `--all`, the shared levels themselves are changed first.
//!
//! The changes are the difference between both sides, so the cut-over finds those of the meantime in the same way. A
//! setting that only the cluster has is removed if it decides the results of statements. Any other may be its
//! operator's tuning, or one that the source does not show, so it stays and is named.

use std::collections::BTreeSet;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio_postgres::Client;

use super::{
    fence, schema,
    script::Statement,
    servers::{SourceDatabase, TargetDatabase, query_texts},
    settings::Inherited,
    stored_settings::{StoredSettings, Values, file_settings, server_settings},
};

/// Selects the grants on settings.
const PARAMETER_GRANTS: &str = "
    SELECT format('GRANT %s ON PARAMETER %I TO %s%s', privilege_type, parname,
                  CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
                  CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
    FROM pg_parameter_acl, aclexplode(paracl) WHERE grantee NOT IN (SELECT oid FROM pg_roles WHERE rolsuper) ORDER BY 1";

/// Returns the items of a setting that is a list of names, as PostgreSQL reads them.
fn list_items(value: &str) -> Vec<String> {
    let mut items = vec![String::new()];
    let mut is_quoted = false;
    let mut letters = value.chars().peekable();
    while let Some(letter) = letters.next() {
        let last = items.len() - 1;
        match letter {
            '"' if is_quoted && letters.next_if_eq(&'"').is_some() => items[last].push('"'),
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => items[last].push(letter),
            ',' => items.push(String::new()),
            _ if letter.is_ascii_whitespace() => {}
            _ => items[last].push(letter.to_ascii_lowercase()),
        }
    }
    items
}

fn items(name: &str, value: &str) -> Vec<String> {
    if matches!(name, "search_path" | "temp_tablespaces") { list_items(value) } else { vec![value.to_owned()] }
}

/// Returns whether `values` have this value of a setting.
fn has_value(values: &Values, name: &str, value: &str) -> bool {
    values.get(name).is_some_and(|present| items(name, present) == items(name, value))
}

/// Returns the statement that sets a value for a `subject` of ALTER, such as `SYSTEM`.
pub(super) fn assignment(subject: &str, name: &str, value: &str) -> Statement {
    let literals = Vec::from_iter(items(name, value).iter().map(|item| escape_literal(item)));

    // Applications keep secrets in their own settings, so the summary has no value.
    let summary = format!("ALTER {subject} SET {}", escape_identifier(name));
    Statement { sql: format!("{summary} TO {}", literals.join(", ")), summary }
}

/// Returns the subject of ALTER for a role, or for all roles, in a database.
pub(super) fn subject_in(database: &str, role: Option<&str>) -> String {
    let database = escape_identifier(database);
    match role {
        Some(role) => format!("ROLE {} IN DATABASE {database}", escape_identifier(role)),
        None => format!("DATABASE {database}"),
    }
}

/// What becomes of the source's roles that the cluster lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MissingRoles {
    /// They are created before the changes, with their settings for all databases.
    Created,
    Ignored,
}

impl MissingRoles {
    /// Returns the source's roles that the changes concern, each with whether the cluster has it.
    async fn roles(self, source: &SourceDatabase, cluster: &Client) -> anyhow::Result<Vec<(String, bool)>> {
        let query = "SELECT rolname::text FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY 1";
        let existing = BTreeSet::from_iter(query_texts(cluster, query).await?);
        let mut roles = Vec::new();
        for role in query_texts(&source.client, query).await? {
            let exists = existing.contains(&role);
            if exists || self == MissingRoles::Created {
                roles.push((role, exists));
            }
        }
        Ok(roles)
    }
}

/// A setting of one subject of ALTER.
struct SettingChange {
    subject: String,
    name: String,
    /// `None` removes it.
    value: Option<String>,
}

impl SettingChange {
    fn statement(&self) -> Statement {
        match &self.value {
            Some(value) => assignment(&self.subject, &self.name, value),
            None => Statement::new(format!("ALTER {} RESET {}", self.subject, escape_identifier(&self.name))),
        }
    }

    fn label(&self) -> String {
        format!("{} of {}", self.name, self.subject)
    }
}

/// What makes the cluster's settings like the source's.
#[derive(Default)]
pub(super) struct SettingChanges {
    changes: Vec<SettingChange>,
    /// The removals that are not made.
    kept: Vec<SettingChange>,
    grants: Vec<Statement>,
}

impl SettingChanges {
    /// Adds the changes that take one level from `present` to `wanted`.
    fn align(&mut self, subject: &str, wanted: &Values, present: &Values, may_remove: impl Fn(&str) -> bool) {
        let change = |name: &str, value| SettingChange { subject: subject.to_owned(), name: name.to_owned(), value };
        for (name, value) in wanted.iter().filter(|(name, value)| !has_value(present, name, value)) {
            self.changes.push(change(name, Some(value.clone())));
        }
        for name in present.keys().filter(|name| !wanted.contains_key(*name)) {
            let list = if may_remove(name) { &mut self.changes } else { &mut self.kept };
            list.push(change(name, None));
        }
    }

    /// Compares the source's database with the cluster's `database`, which need not exist.
    pub async fn of_database(
        source: &SourceDatabase,
        cluster: &Client,
        database: &str,
        missing_roles: MissingRoles,
    ) -> anyhow::Result<SettingChanges> {
        let stored = fence::settings_without_fences(source).await?;
        let present = StoredSettings::read(cluster, database).await?;
        let inherited = Inherited::for_database(source, cluster).await?;
        let grants = query_texts(&source.client, PARAMETER_GRANTS).await?.into_iter().map(Statement::new).collect();
        let mut changes = SettingChanges { grants, ..SettingChanges::default() };

        let mut of_database = inherited.to_copy.clone();
        of_database.extend(stored.of(None, true));
        let subject = subject_in(database, None);
        changes.align(&subject, &of_database, &present.of(None, true), |name| inherited.knows_deciding(name));

        for (role, exists) in missing_roles.roles(source, cluster).await? {
            let mut own = stored.of(Some(&role), false);
            let shared = if exists { present.of(Some(&role), false) } else { own.clone() };
            let of_role_in_database = stored.of(Some(&role), true);

            // Other databases share the role, so a setting that it has only in the cluster is covered, not removed.
            for name in shared.keys().filter(|name| !of_role_in_database.contains_key(*name)) {
                let of_server = inherited.deciding.get(name).and_then(Option::as_ref);
                if let Some(value) = own.get(name).or(of_database.get(name)).or(of_server).cloned() {
                    own.insert(name.clone(), value);
                } else {
                    let subject = format!("ROLE {}", escape_identifier(&role));
                    changes.kept.push(SettingChange { subject, name: name.clone(), value: None });
                }
            }

            own.retain(|name, value| !has_value(&shared, name, value));
            own.extend(of_role_in_database);
            let subject = subject_in(database, Some(&role));
            changes.align(&subject, &own, &present.of(Some(&role), true), |name| inherited.deciding.contains_key(name));
        }
        Ok(changes)
    }

    /// Compares the levels that all databases share, and those of `template`, a database that is not moved. Also
    /// returns remarks about the server's settings.
    pub async fn of_cluster(
        source: &SourceDatabase,
        cluster: &Client,
        template: Option<&str>,
        missing_roles: MissingRoles,
    ) -> anyhow::Result<(SettingChanges, Vec<String>)> {
        let stored = StoredSettings::read(&source.client, template.unwrap_or_default()).await?;
        let present = StoredSettings::read(cluster, template.unwrap_or_default()).await?;
        let mut present_of_system = file_settings(cluster).await?.unwrap_or_default();
        let inherited = Inherited::read(source, cluster, &present_of_system).await?;

        // PostgreSQL's files have much that the cluster has no use for.
        let (mut of_system, _) = server_settings(source).await?;
        let mut of_all_roles = stored.of(None, false);
        if !source.is_flaredb {
            let known = query_texts(cluster, "SELECT lower(name) FROM pg_settings").await?;
            of_system.retain(|name, _| name.starts_with("cron.") && known.contains(name));
            for (name, value) in &inherited.to_copy {
                let is_of_system = known.contains(name) && !of_all_roles.contains_key(name);
                let level = if is_of_system { &mut of_system } else { &mut of_all_roles };
                level.insert(name.clone(), value.clone());
            }
        }

        let mut changes = SettingChanges::default();
        let decides_results = |name: &str| inherited.deciding.contains_key(name);
        present_of_system.retain(|name, _| of_system.contains_key(name) || !inherited.equal.contains(name));
        changes.align("SYSTEM", &of_system, &present_of_system, |name| inherited.knows_deciding(name));
        changes.align("ROLE ALL", &of_all_roles, &present.of(None, false), decides_results);

        let roles = missing_roles.roles(source, cluster).await?;
        for (role, _) in roles.iter().filter(|(_, exists)| *exists) {
            let subject = format!("ROLE {}", escape_identifier(role));
            changes.align(&subject, &stored.of(Some(role), false), &present.of(Some(role), false), decides_results);
        }
        if let Some(template) = template {
            for role in [None].into_iter().chain(roles.iter().map(|(role, _)| Some(role.as_str()))) {
                let subject = subject_in(template, role);
                changes.align(&subject, &stored.of(role, true), &present.of(role, true), decides_results);
            }
        }

        let moved = Values::from_iter(of_system.into_iter().chain(of_all_roles));
        Ok((changes, inherited.remarks(&moved)))
    }

    pub fn statements(&self) -> Vec<Statement> {
        self.changes.iter().map(SettingChange::statement).chain(self.grants.iter().cloned()).collect()
    }

    fn kept_remark(&self) -> Option<String> {
        name_all("The cluster keeps these settings of its own", self.kept.iter())
    }

    /// Names the settings that only the cluster has, and those that make it read-only.
    pub fn remarks(&self) -> Vec<String> {
        let removals = self.changes.iter().filter(|change| change.value.is_none());
        let removed = name_all("These settings of the cluster are removed, because the source lacks them", removals);

        let closes = |change: &&SettingChange| {
            change.name == fence::READ_ONLY && change.value.as_deref().is_some_and(fence::is_on)
        };
        let heading = "These make the copy read-only too. If they only served to stop the source's writes, reset them in the cluster";
        let read_only = name_all(heading, self.changes.iter().filter(closes));
        removed.into_iter().chain(read_only).chain(self.kept_remark()).collect()
    }

    /// Makes the changes in a migration that has begun, and prints them. A refusal is only a warning: the report may
    /// have shown it already, and the application is waiting.
    pub async fn apply(mut self, target: &TargetDatabase) -> anyhow::Result<()> {
        let read_only = Vec::from_iter(self.changes.extract_if(.., |change| change.name == fence::READ_ONLY));
        let mut statements = self.statements();

        target.client.batch_execute("BEGIN").await?;
        let refusals = schema::try_statements(target, &statements).await?.refusals;
        target.client.batch_execute("COMMIT").await?;

        statements.retain(|done| !refusals.iter().any(|refusal| refusal.starts_with(&format!("{}\n", done.summary))));
        if !statements.is_empty() {
            let summaries = Vec::from_iter(statements.into_iter().map(|statement| statement.summary));
            println!("These settings differed, and now follow the source:\n  {}", summaries.join("\n  "));
        }
        if !refusals.is_empty() {
            println!("Warning: FlareDB refuses these settings of the source:\n  {}", refusals.join("\n  "));
        }

        let heading = "These are not copied, because they may only serve to stop the source's writes";
        for remark in name_all(heading, read_only.iter()).into_iter().chain(self.kept_remark()) {
            println!("Warning: {remark}");
        }
        Ok(())
    }
}

/// Returns a sentence that lists some settings, unless there are none.
fn name_all<'a>(heading: &str, changes: impl Iterator<Item = &'a SettingChange>) -> Option<String> {
    let labels = Vec::from_iter(changes.map(SettingChange::label));
    (!labels.is_empty()).then(|| format!("{heading}: {}.", labels.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_names_is_set_item_by_item() {
        let sql = |name, value| assignment("SYSTEM", name, value).sql;
        assert_eq!(
            sql("search_path", r#"$user, "a,""B'" ,Public"#),
            r#"ALTER SYSTEM SET "search_path" TO '$user', 'a,"B''', 'public'"#
        );
        assert_eq!(sql("search_path", r#""""#), r#"ALTER SYSTEM SET "search_path" TO ''"#);
        assert_eq!(sql("datestyle", "ISO, DMY"), r#"ALTER SYSTEM SET "datestyle" TO 'ISO, DMY'"#);
    }
}
