//! Gives a new connection to the target the settings that it had at the source.
//!
//! A session takes a setting from the first of these that has it: its role in its database, its role, its database,
//! `ALTER ROLE ALL`, the server. The cluster's other databases share the last two, and a role that it has already. So
//! those values move to the next narrower level that belongs to the target alone, which keeps their order.
//!
//! No list says which settings matter. Each one that the source has changed is copied, or named with the reason.

use std::collections::BTreeMap;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio_postgres::Client;

use super::{
    fence,
    script::Statement,
    servers::{SourceDatabase, TargetDatabase, query_texts},
    state,
    tables::IS_USER_RELATION,
};

/// The settings that belong to one connection or transaction, or that name what the cluster does not have.
const NEVER_INHERITED: [&str; 6] = [
    "application_name",
    "client_encoding",
    "default_tablespace",
    "transaction_deferrable",
    "transaction_isolation",
    "transaction_read_only",
];

/// Selects the settings of roles and of this database: the role or NULL, whether the setting is the database's, its
/// name, and its value.
const STORED: &str = "
    SELECT rolname::text, setdatabase <> 0, name, substr(setting, length(name) + 2)
    FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) AS setting,
         split_part(setting, '=', 1) AS name
    WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))";

/// Selects the cluster's settings: the name, the built-in value, whether a session's value has an effect that the
/// application may rely on, and whether it decides the results of statements. The log belongs to the cluster's operator.
const KNOWN: &str = "
    SELECT lower(name), coalesce(boot_val, ''),
           context IN ('user', 'superuser') AND category NOT LIKE 'Reporting and Logging%'
               AND coalesce(extra_desc, '') NOT LIKE '%no effect in FlareDB%',
           category LIKE 'Client Connection Defaults%' OR category LIKE 'Version and Platform%'
    FROM pg_settings";

/// Selects the grants on settings.
const PARAMETER_GRANTS: &str = "
    SELECT format('GRANT %s ON PARAMETER %I TO %s%s', privilege_type, parname,
                  CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
                  CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
    FROM pg_parameter_acl, aclexplode(paracl) WHERE grantee NOT IN (SELECT oid FROM pg_roles WHERE rolsuper) ORDER BY 1";

/// Selects a row if users store `money`. `{USER}` stands for the condition on the schema `n`.
const USES_MONEY: &str = "
    SELECT '' FROM (
        SELECT relnamespace, atttypid FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
        UNION ALL SELECT typnamespace, typbasetype FROM pg_type
        UNION ALL SELECT typnamespace, rngsubtype FROM pg_range JOIN pg_type t ON t.oid = rngtypid
    ) AS uses (home, used) JOIN pg_namespace n ON n.oid = home
    WHERE {USER} AND used IN ('money'::regtype, 'money[]'::regtype) LIMIT 1";

/// The decimal places of `money` in the cluster. The type stores a whole number, whose unit `lc_monetary` decides.
const MONEY_SCALE: i32 = 2;

/// A row of the source's `pg_settings`, from before this command has set anything.
pub(super) struct InitialSetting {
    name: String,
    /// The value in the setting's base unit.
    plain: String,
    /// The value as SHOW prints it.
    shown: String,
    origin: String,
    is_of_sessions: bool,
}

/// Reads the settings with which a session has begun. The query relies on no setting itself.
pub(super) async fn read_initial(client: &Client) -> anyhow::Result<Vec<InitialSetting>> {
    let query = "SELECT name, setting, pg_catalog.current_setting(name), source, context FROM pg_catalog.pg_settings";
    let mut settings = Vec::new();
    for row in client.query(query, &[]).await? {
        settings.push(InitialSetting {
            name: row.try_get::<_, &str>(0)?.to_lowercase(),
            plain: row.try_get::<_, Option<String>>(1)?.unwrap_or_default(),
            shown: row.try_get(2)?,
            origin: row.try_get(3)?,
            is_of_sessions: matches!(row.try_get::<_, &str>(4)?, "user" | "superuser"),
        });
    }
    Ok(settings)
}

/// Whose setting it is: a role's or everybody's, and whether only in the current database.
type Level = (Option<String>, bool);
/// Values by the settings' names in lower case.
pub(super) type Values = BTreeMap<String, String>;

/// What ALTER ROLE and ALTER DATABASE have stored for the current database.
pub(super) struct StoredSettings(BTreeMap<Level, Values>);

impl StoredSettings {
    pub async fn read(client: &Client) -> anyhow::Result<StoredSettings> {
        let mut levels = BTreeMap::<Level, Values>::new();
        for row in client.query(STORED, &[]).await? {
            let name = row.try_get::<_, &str>(2)?.to_lowercase();
            if !name.starts_with(state::SETTING_PREFIX) {
                levels.entry((row.try_get(0)?, row.try_get(1)?)).or_default().insert(name, row.try_get(3)?);
            }
        }
        Ok(StoredSettings(levels))
    }

    /// Returns the settings of a role, or of all roles, in the current database or in all.
    pub fn of(&self, role: Option<&str>, is_of_database: bool) -> Values {
        self.0.get(&(role.map(str::to_owned), is_of_database)).cloned().unwrap_or_default()
    }
}

/// Returns what ALTER SYSTEM and the configuration files set, or `None` if the role may not read that.
pub(super) async fn file_settings(client: &Client) -> anyhow::Result<Option<Values>> {
    let is_readable = "SELECT '' WHERE has_table_privilege('pg_file_settings', 'SELECT')
                                   AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE')";
    if query_texts(client, is_readable).await?.is_empty() {
        return Ok(None);
    }

    let query = "SELECT lower(name), setting FROM pg_file_settings WHERE setting IS NOT NULL ORDER BY seqno";
    let mut values = Values::new();
    for row in client.query(query, &[]).await? {
        values.insert(row.try_get(0)?, row.try_get(1)?);
    }
    Ok(Some(values))
}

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

/// Returns the statement that sets a value for a `subject` of ALTER, such as `SYSTEM`.
pub(super) fn assignment(subject: &str, name: &str, value: &str) -> Statement {
    let items =
        if matches!(name, "search_path" | "temp_tablespaces") { list_items(value) } else { vec![value.to_owned()] };
    let literals = Vec::from_iter(items.iter().map(|item| escape_literal(item)));

    // Applications keep secrets in their own settings, so the summary has no value.
    let summary = format!("ALTER {subject} SET {}", escape_identifier(name));
    Statement { sql: format!("{summary} TO {}", literals.join(", ")), summary }
}

/// What the source's sessions inherit from its server and from `ALTER ROLE ALL`, sorted by what becomes of it.
#[derive(Default)]
pub(super) struct Inherited {
    /// The values that the cluster lacks.
    pub to_copy: Values,
    /// The changed settings that concern the server or its log, or that have no effect in the cluster.
    left_behind: Vec<String>,
    /// The settings whose value for other clients this connection cannot see, because it has one of its own.
    hidden: Vec<String>,
    /// Whether the source's files are unreadable. They alone list the settings that no loaded library defines.
    lacks_files: bool,
}

impl Inherited {
    /// Compares the source with what the cluster gives the sessions of the database that `cluster` is connected to.
    pub async fn read(source: &SourceDatabase, cluster: &Client) -> anyhow::Result<Inherited> {
        let files = file_settings(&source.client).await?;
        let mut inherited = Inherited { lacks_files: files.is_none(), ..Inherited::default() };
        let mut written = files.unwrap_or_default();
        written.extend(StoredSettings::read(&source.client).await?.of(None, false));

        let cluster_stored = StoredSettings::read(cluster).await?;
        let mut overrides = file_settings(cluster).await?.unwrap_or_default();
        overrides.extend(cluster_stored.of(None, false));
        overrides.extend(cluster_stored.of(None, true));

        let mut known = BTreeMap::<String, (String, bool, bool)>::new();
        for row in cluster.query(KNOWN, &[]).await? {
            known.insert(row.try_get(0)?, (row.try_get(1)?, row.try_get(2)?, row.try_get(3)?));
        }

        for InitialSetting { name, plain, shown, origin, is_of_sessions } in &source.initial_settings {
            let written = written.remove(name);
            let is_changed = written.is_some() || !matches!(origin.as_str(), "default" | "override" | "client");
            let (built_in, has_effect, decides_results) = match known.get(name) {
                Some((built_in, has_effect, decides_results)) => (Some(built_in), *has_effect, *decides_results),
                None => (None, name.contains('.'), false),
            };

            if !(*is_of_sessions && has_effect) || NEVER_INHERITED.contains(&name.as_str()) {
                let is_own = matches!(origin.as_str(), "database" | "user" | "database user") && written.is_none();
                if is_changed && !is_own {
                    inherited.left_behind.push(name.clone());
                }
                continue;
            }

            let spellings = match (origin.as_str(), &written) {
                ("database" | "user" | "database user" | "client", Some(written)) => [written, written],
                ("database", None) => continue,
                ("user" | "database user" | "client", None) => {
                    inherited.hidden.push(name.clone());
                    continue;
                }
                _ => [shown, plain],
            };
            let is_equal = overrides.get(name).or(built_in).is_some_and(|present| spellings.contains(&present));
            if !is_equal && (is_changed || decides_results) {
                inherited.to_copy.insert(name.clone(), spellings[0].clone());
            }
        }

        // `pg_settings` lacks the settings of applications, and those of libraries that the session has not loaded.
        for (name, value) in written {
            if !name.contains('.') || known.get(&name).is_some_and(|(_, has_effect, _)| !has_effect) {
                inherited.left_behind.push(name);
            } else if overrides.get(&name) != Some(&value) {
                inherited.to_copy.insert(name, value);
            }
        }
        Ok(inherited)
    }

    /// Names the settings. Those in `moved` are set in another way.
    pub fn remarks(&self, moved: &Values) -> Vec<String> {
        let copied = Vec::from_iter(self.to_copy.keys().cloned());
        let left_behind = Vec::from_iter(self.left_behind.iter().filter(|name| !moved.contains_key(*name)).cloned());
        let lists = [
            ("These settings of the source's server are copied", &copied),
            ("These concern the server or its log, or have no effect in the cluster, and are not copied", &left_behind),
            (
                "The connection in --from has its own values of these settings, which hide the server's. Compare them \
                 as the application's role",
                &self.hidden,
            ),
        ];

        let lists = lists.into_iter().filter(|(_, names)| !names.is_empty());
        let mut remarks = Vec::from_iter(lists.map(|(heading, names)| format!("{heading}: {}.", names.join(", "))));
        if self.lacks_files {
            remarks.push(
                "Only a superuser can list the server's settings with a dot in their names, such as an application's \
                 own. Set those in the cluster yourself."
                    .to_owned(),
            );
        }
        remarks
    }
}

/// Returns the statements that give the target's sessions the source's settings, and the grants on settings. The
/// roles that `is_new` selects get their own settings when they are created.
pub(super) async fn statements(
    source: &SourceDatabase,
    target: &TargetDatabase,
    is_new: impl Fn(&str) -> bool,
) -> anyhow::Result<Vec<Statement>> {
    let stored = StoredSettings::read(&source.client).await?;
    let present = StoredSettings::read(&target.client).await?;

    let mut of_database = stored.of(None, true);
    if fence::exists(source).await? {
        of_database.remove(fence::READ_ONLY);
    }
    let mut by_role = BTreeMap::from([(None, Inherited::read(source, &target.client).await?.to_copy)]);
    by_role.entry(None).or_default().extend(of_database);

    // A role's settings for all databases come first in this order, so those for this one replace them.
    for ((role, is_of_database), values) in &stored.0 {
        let Some(role) = role.as_deref().filter(|role| *is_of_database || !is_new(role)) else { continue };
        let shared = present.of(Some(role), false);
        let missing = values.iter().filter(|(name, value)| *is_of_database || shared.get(*name) != Some(*value));
        by_role.entry(Some(role)).or_default().extend(missing.map(|(name, value)| (name.clone(), value.clone())));
    }

    let database = escape_identifier(&target.database);
    let mut statements = Vec::new();
    for (role, values) in by_role {
        let subject = match role {
            Some(role) => format!("ROLE {} IN DATABASE {database}", escape_identifier(role)),
            None => format!("DATABASE {database}"),
        };
        statements.extend(values.iter().map(|(name, value)| assignment(&subject, name, value)));
    }

    statements.extend(query_texts(&source.client, PARAMETER_GRANTS).await?.into_iter().map(Statement::new));
    Ok(statements)
}

/// Returns a sentence for each value of `lc_monetary` under which the source's `money` means other amounts than it
/// would in the cluster.
pub(super) async fn money_problems(source: &SourceDatabase) -> anyhow::Result<Vec<String>> {
    const NAME: &str = "lc_monetary";

    let client = &source.client;
    if query_texts(client, &USES_MONEY.replace("{USER}", IS_USER_RELATION)).await?.is_empty() {
        return Ok(Vec::new());
    }

    let stored = StoredSettings::read(client).await?;
    let mut levels = Vec::from_iter(stored.0.iter().filter(|(level, _)| **level != (None, false)).map(|(_, of)| of));
    let mut inherited = file_settings(client).await?.unwrap_or_default();
    inherited.extend(stored.of(None, false));
    if !stored.of(None, true).contains_key(NAME) {
        levels.push(&inherited);
    }

    let mut locales = Vec::from_iter(levels.into_iter().filter_map(|values| values.get(NAME)));
    locales.extend(source.initial_settings.iter().filter(|initial| initial.name == NAME).map(|initial| &initial.shown));
    locales.sort();
    locales.dedup();

    let mut problems = Vec::new();
    for locale in locales {
        client.batch_execute(&format!("BEGIN; SET LOCAL {NAME} = {}", escape_literal(locale))).await?;
        let scale: i32 = client.query_one("SELECT scale(1::money::numeric)", &[]).await?.try_get(0)?;
        client.batch_execute("ROLLBACK").await?;

        if scale != MONEY_SCALE {
            problems.push(format!(
                "Under {NAME} = {locale}, money has {scale} decimal places, and in the cluster {MONEY_SCALE}, so its \
                 amounts would change. Change the source's columns of money to numeric."
            ));
        }
    }
    Ok(problems)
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
