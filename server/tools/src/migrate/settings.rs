//! Finds the settings that the source's sessions inherit from its server, and compares them with the cluster's.
//!
//! No list says which settings matter. Each one that the source has changed is copied, or named with the reason.

use std::collections::{BTreeMap, BTreeSet};

use postgres_protocol::escape::escape_literal;
use tokio_postgres::Client;

use super::{
    servers::{SourceDatabase, query_texts},
    stored_settings::{StoredSettings, Values, file_settings, server_settings},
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

/// Selects the cluster's settings: the name, the built-in value, whether a session's value has an effect that the
/// application may rely on, and whether it decides the results of statements. The log belongs to the cluster's operator.
const KNOWN: &str = "
    SELECT lower(name), coalesce(boot_val, ''),
           context IN ('user', 'superuser') AND category NOT LIKE 'Reporting and Logging%'
               AND coalesce(extra_desc, '') NOT LIKE '%no effect in FlareDB%',
           category LIKE 'Client Connection Defaults%' OR category LIKE 'Version and Platform%'
    FROM pg_settings";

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

/// What the source's sessions inherit from its server and from `ALTER ROLE ALL`, sorted by what becomes of it.
#[derive(Default)]
pub(super) struct Inherited {
    /// The values that the cluster lacks.
    pub to_copy: Values,
    /// The settings that have the same value in the cluster.
    pub equal: BTreeSet<String>,
    /// The settings that decide the results of statements, each with the source's value unless that is hidden.
    pub deciding: BTreeMap<String, Option<String>>,
    /// The changed settings that concern the server or its log, or that have no effect in the cluster.
    left_behind: Vec<String>,
    /// The settings whose value for other clients this connection cannot see, because it has one of its own.
    hidden: Vec<String>,
    /// Whether the source's files are unreadable. They alone list the settings that no loaded library defines.
    lacks_files: bool,
}

impl Inherited {
    /// Compares the source with what the cluster gives the sessions of a database that has no settings.
    pub async fn for_database(source: &SourceDatabase, cluster: &Client) -> anyhow::Result<Inherited> {
        let mut overrides = file_settings(cluster).await?.unwrap_or_default();
        overrides.extend(StoredSettings::read(cluster, "postgres").await?.of(None, false));
        Inherited::read(source, cluster, &overrides).await
    }

    /// Compares the source with the cluster's built-in values, of which `overrides` replace some.
    pub async fn read(source: &SourceDatabase, cluster: &Client, overrides: &Values) -> anyhow::Result<Inherited> {
        let (mut written, is_complete) = server_settings(source).await?;
        written.extend(StoredSettings::read(&source.client, &source.database).await?.of(None, false));
        let mut inherited = Inherited { lacks_files: !is_complete, ..Inherited::default() };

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

            if decides_results {
                inherited.deciding.insert(name.clone(), None);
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
            if decides_results {
                inherited.deciding.insert(name.clone(), Some(spellings[0].clone()));
            }

            if overrides.get(name).or(built_in).is_some_and(|present| spellings.contains(&present)) {
                inherited.equal.insert(name.clone());
            } else if is_changed || decides_results {
                inherited.to_copy.insert(name.clone(), spellings[0].clone());
            }
        }

        // `pg_settings` lacks the settings of applications, and those of libraries that the session has not loaded.
        for (name, value) in written {
            if !name.contains('.') || known.get(&name).is_some_and(|(_, has_effect, _)| !has_effect) {
                inherited.left_behind.push(name);
            } else if overrides.get(&name) == Some(&value) {
                inherited.equal.insert(name);
            } else {
                inherited.to_copy.insert(name, value);
            }
        }
        Ok(inherited)
    }

    /// Returns whether a setting decides results, and the value of the source's server is known.
    pub fn knows_deciding(&self, name: &str) -> bool {
        self.deciding.get(name).is_some_and(Option::is_some)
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

/// Returns a sentence for each value of `lc_monetary` under which the source's `money` means other amounts than it
/// would in the cluster.
pub(super) async fn money_problems(source: &SourceDatabase) -> anyhow::Result<Vec<String>> {
    const NAME: &str = "lc_monetary";

    let client = &source.client;
    if query_texts(client, &USES_MONEY.replace("{USER}", IS_USER_RELATION)).await?.is_empty() {
        return Ok(Vec::new());
    }

    let stored = StoredSettings::read(client, &source.database).await?;
    let mut levels = Vec::from_iter(stored.narrower_levels());
    let (mut inherited, _) = server_settings(source).await?;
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
