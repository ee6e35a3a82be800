//! The fence: what keeps the application from writing to the source from the cut-over on.
//!
//! It has three parts, none of which needs a superuser, and all of which outlast this command:
//!
//! - The database gets `default_transaction_read_only`, which also covers sequences and DDL. So does each role that has
//!   turned it off for itself.
//! - The sessions that began without that setting are ended.
//! - Each table gets a trigger that refuses every statement which writes, because a client may ask for
//!   `BEGIN READ WRITE`. Creating it waits for the table's open and prepared writers, so none can commit afterwards.
//!
//! The triggers' function has a schema of its own, so one DROP removes them all. The schema's comment has the values
//! from before any fence. Several migrations may fence one source, and the last of their fences to go restores them.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, bail, ensure};
use kv::{Clock, MonotonicClock};
use platform::clock::SystemClock;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio_postgres::error::SqlState;

use super::{
    extensions::HAS_USER_ROWS,
    servers::{POLL_PAUSE, SourceDatabase, digest, query_texts},
    setting_changes::{assignment, subject_in},
    state::{self, State},
    stored_settings::StoredSettings,
    tables,
};

/// The start of the name of a fence's schema and triggers.
pub(super) const NAME_PREFIX: &str = "flaredb_fence_";
/// The setting that makes new sessions read-only.
pub(super) const READ_ONLY: &str = "default_transaction_read_only";
/// The setting with which this command's own session passes the triggers. Its DDL may fire event triggers that write.
const PASSES: &str = "flaredb_migrate.passes";
/// How often the removal of a fence waits for its locks. Readers queue behind it meanwhile.
const REMOVAL_ATTEMPTS: u32 = 10;
/// How long the fence waits for a session or a transaction to end. The application cannot write meanwhile.
const PATIENCE: Duration = Duration::from_secs(15);

/// Selects the tables that get a trigger, if they have a user's rows. The scheduler of `pg_cron` would not survive one.
const FENCED: &str = "c.relkind IN ('r', 'p') AND NOT (n.nspname = 'cron' AND c.relname = 'job_run_details')";

/// Selects the other clients of this database: the process id, a description, and whether the role is a superuser.
/// Only privileged roles see the type of another role's process.
const CLIENTS: &str = "
    SELECT pid, format('process %s of the role %I', pid, rolname), rolsuper
    FROM pg_stat_activity JOIN pg_roles r ON r.oid = usesysid
    WHERE datname = current_database() AND pid <> pg_backend_pid()
      AND coalesce(backend_type, 'client backend') = 'client backend'
      AND pid NOT IN (SELECT pid FROM pg_stat_replication)";

const PREPARED: &str = "SELECT quote_literal(gid) FROM pg_prepared_xacts WHERE database = current_database()";

/// Selects the subscriptions that write to this database. They fire no triggers for statements.
const SUBSCRIPTIONS: &str = "SELECT quote_ident(subname) FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
                             WHERE datname = current_database() AND subenabled";

/// Selects the roles, each with whether the source's role may change its settings.
const ROLES: &str = "
    SELECT r.rolname::text, me.rolsuper OR r.oid = me.oid OR me.rolcreaterole AND NOT r.rolsuper AND (
        current_setting('server_version_num')::int < 160000 OR pg_has_role(r.oid, 'MEMBER WITH ADMIN OPTION'))
    FROM pg_roles r, pg_roles me WHERE me.rolname = current_user ORDER BY 1";

/// The values of [`READ_ONLY`] in the database from before any fence, by role. The empty name stands for all roles.
type FormerValues = BTreeMap<String, Option<String>>;

/// Returns whether the value of a Boolean setting is true.
pub(super) fn is_on(value: &str) -> bool {
    ["on", "true", "yes", "1"].contains(&value.to_lowercase().as_str())
}

fn role_of(key: &str) -> Option<&str> {
    Some(key).filter(|key| !key.is_empty())
}

/// Returns the source's fences by name.
async fn fences(source: &SourceDatabase) -> anyhow::Result<BTreeMap<String, FormerValues>> {
    let query = "SELECT nspname::text, coalesce(obj_description(oid, 'pg_namespace'), '') FROM pg_namespace
                 WHERE starts_with(nspname::text, $1)";
    let mut fences = BTreeMap::new();
    for row in source.client.query(query, &[&NAME_PREFIX]).await? {
        // A fence must be removable even if somebody has changed its comment.
        let former = serde_json::from_str(row.try_get(1)?).unwrap_or_else(|_| [(String::new(), None)].into());
        fences.insert(row.try_get(0)?, former);
    }
    Ok(fences)
}

/// Returns the settings of the source's database and roles, as they were before any fence.
pub(super) async fn settings_without_fences(source: &SourceDatabase) -> anyhow::Result<StoredSettings> {
    let mut stored = StoredSettings::read(&source.client, &source.database).await?;
    for (key, former) in fences(source).await?.into_values().flatten() {
        let values = stored.in_database_mut(role_of(&key));
        values.remove(READ_ONLY);
        values.extend(former.map(|value| (READ_ONLY.to_owned(), value)));
    }
    Ok(stored)
}

/// Returns the roles that have turned [`READ_ONLY`] off for themselves, each with whether a fence can change that.
async fn exempt_roles(source: &SourceDatabase, stored: &StoredSettings) -> anyhow::Result<Vec<(String, bool)>> {
    let mut roles = Vec::new();
    for row in source.client.query(ROLES, &[]).await? {
        let role: &str = row.try_get(0)?;
        let own =
            [true, false].into_iter().find_map(|in_database| stored.of(Some(role), in_database).remove(READ_ONLY));
        if own.is_some_and(|value| !is_on(&value)) {
            roles.push((role.to_owned(), row.try_get(1)?));
        }
    }
    Ok(roles)
}

/// Names the roles that a fence keeps only from the tables.
pub(super) async fn remarks(source: &SourceDatabase) -> anyhow::Result<Vec<String>> {
    let stored = StoredSettings::read(&source.client, &source.database).await?;
    let roles = exempt_roles(source, &stored).await?.into_iter().filter(|(_, is_changeable)| !is_changeable);
    Ok(Vec::from_iter(roles.map(|(role, _)| {
        format!(
            "The role {} has turned {READ_ONLY} off, and the source's role may not change that. After the cut-over it \
             can still create tables and change sequences and large objects at the source, and that is not copied.",
            escape_identifier(&role)
        )
    })))
}

/// Returns a sentence if a login event trigger writes. Behind a fence it would fail each login, also this command's.
pub(super) async fn login_problem(source: &SourceDatabase) -> anyhow::Result<Option<String>> {
    let query =
        "SELECT quote_ident(evtname) FROM pg_event_trigger WHERE evtevent = 'login' AND evtenabled IN ('O', 'A')";
    let triggers = query_texts(&source.client, query).await?;
    if triggers.is_empty() {
        return Ok(None);
    }

    let mut connection = source.connection.clone();
    connection.remove("target_session_attrs");
    connection.set("options", format!("{} -c {READ_ONLY}=on", connection.get("options").unwrap_or_default()));
    let Err(error) = connection.connect().await else { return Ok(None) };
    let code = error.downcast_ref::<tokio_postgres::Error>().and_then(tokio_postgres::Error::code);
    if code != Some(&SqlState::READ_ONLY_SQL_TRANSACTION) {
        return Err(error.context("trying a read-only login at the source"));
    }

    Ok(Some(format!(
        "A login event trigger ({}) writes, so nobody could log in once the source is read-only. Run ALTER EVENT \
         TRIGGER … DISABLE, or let it write only while transaction_read_only is off. If the migration has begun, add \
         --accept-schema-change.",
        triggers.join(", ")
    )))
}

/// Returns the privileges that the source's role lacks for a fence, as sentences.
pub(super) async fn missing_privileges(source: &SourceDatabase) -> anyhow::Result<Vec<String>> {
    let query = "SELECT format('The source''s role must own the database %I, or be a member of its owner, to make it \
                                read-only at the cut-over.', datname)
                 FROM pg_database WHERE datname = current_database() AND NOT pg_has_role(datdba, 'USAGE')";
    let mut problems = query_texts(&source.client, query).await?;

    let is_foreign = format!("{FENCED} AND {HAS_USER_ROWS} AND NOT pg_has_role(c.relowner, 'USAGE')");
    for table in tables::relations(&source.client, &is_foreign).await? {
        problems.push(format!("The source's role must own {table}, or be a member of its owner."));
    }
    Ok(problems)
}

/// Returns the statements that remove the fences which `is_removed` selects by name, or `None` if there is none.
async fn removal(source: &SourceDatabase, is_removed: impl Fn(&str) -> bool) -> anyhow::Result<Option<String>> {
    let (removed, staying): (Vec<_>, Vec<_>) =
        fences(source).await?.into_iter().partition(|(name, _)| is_removed(name));
    if removed.is_empty() {
        return Ok(None);
    }

    let schemas = Vec::from_iter(removed.iter().map(|(name, _)| escape_identifier(name))).join(", ");
    let mut script = format!("BEGIN READ WRITE; SET LOCAL {PASSES} = on; DROP SCHEMA IF EXISTS {schemas} CASCADE;");

    let roles = query_texts(&source.client, "SELECT rolname::text FROM pg_roles").await?;
    for (key, former) in FormerValues::from_iter(removed.into_iter().flat_map(|(_, values)| values)) {
        let is_still_needed = staying.iter().any(|(_, values)| values.contains_key(&key));
        if is_still_needed || !(key.is_empty() || roles.contains(&key)) {
            continue;
        }

        let subject = subject_in(&source.database, role_of(&key));
        match former {
            Some(value) => script.push_str(&format!(" {};", assignment(&subject, READ_ONLY, &value).sql)),
            None => script.push_str(&format!(" ALTER {subject} RESET {READ_ONLY};")),
        }
    }
    Ok(Some(format!("{script} COMMIT;")))
}

/// Prints how to remove the source's fences without their migrations, if it has any.
pub(super) async fn print_removal(source: &SourceDatabase) -> anyhow::Result<()> {
    if let Some(removal) = removal(source, |_| true).await? {
        println!(
            "A migration keeps the source's \"{}\" read-only. To undo that, use --abort with its target in --to, or \
             run this at the source and let the clients connect again:\n  {removal}",
            source.database
        );
    }
    Ok(())
}

/// The fence of one migration.
pub(super) struct Fence<'a> {
    source: &'a SourceDatabase,
    name: String,
}

impl<'a> Fence<'a> {
    pub fn new(source: &'a SourceDatabase, state: &State) -> Self {
        Fence { source, name: state.name.replacen(state::NAME_PREFIX, NAME_PREFIX, 1) }
    }

    /// Returns whether the fence exists, at least in part.
    pub async fn is_raised(&self) -> anyhow::Result<bool> {
        Ok(fences(self.source).await?.contains_key(&self.name))
    }

    /// Says whether the source takes writes, and if not, how to change that.
    pub async fn print(&self) -> anyhow::Result<()> {
        let database = &self.source.database;
        match removal(self.source, |_| true).await? {
            Some(removal) => println!(
                "The source's \"{database}\" is read-only. To undo that, run the command with --abort, or run this \
                 there and let the clients connect again:\n  {removal}"
            ),
            None => println!("Warning: the source's \"{database}\" takes writes, and they are not copied."),
        }
        Ok(())
    }

    /// Makes the source read-only. After it, no transaction can commit a change of a table. It can be repeated, and
    /// may leave a part of the fence when it fails.
    pub async fn raise(&self) -> anyhow::Result<()> {
        let subscriptions = query_texts(&self.source.client, SUBSCRIPTIONS).await?;
        ensure!(subscriptions.is_empty(), "disable the source's subscriptions first: {}", subscriptions.join(", "));

        self.source.client.batch_execute(&format!("SET {PASSES} = on")).await?;
        self.make_read_only().await.context("making the source read-only")?;
        self.print().await?;

        let staying = self.end_sessions().await?;
        ensure!(
            staying.is_empty(),
            "these clients are connected to the source, and could still write: {}. Stop them, or grant \
             pg_signal_backend to the source's role, and run the command again",
            staying.join(", ")
        );

        self.await_prepared_transactions().await?;
        self.create_triggers().await?;
        // A client may have prepared one for itself while the triggers were created.
        self.await_prepared_transactions().await
    }

    /// Removes the fence, if there is one.
    pub async fn lift(&self) -> anyhow::Result<()> {
        let Some(removal) = removal(self.source, |name| name == self.name).await? else { return Ok(()) };
        self.run_removal(&removal).await.context("making the source writable")?;
        if !fences(self.source).await?.is_empty() {
            return print_removal(self.source).await;
        }

        let database = &self.source.database;
        let restored = StoredSettings::read(&self.source.client, database).await?.of(None, true);
        if restored.get(READ_ONLY).is_some_and(|value| is_on(value)) {
            let reset = format!("ALTER {} RESET {READ_ONLY}", subject_in(database, None));
            println!("The source's \"{database}\" is read-only, as before the cut-over. This opens it: {reset};");
        } else {
            println!("The source's \"{database}\" takes writes again.");
        }

        // A session keeps the setting with which it began.
        let staying = self.end_sessions().await?;
        if !staying.is_empty() {
            println!("Warning: these clients may stay read-only until they connect again: {}.", staying.join(", "));
        }
        Ok(())
    }

    /// The removal locks each table, so it ends the readers that are in its way.
    async fn run_removal(&self, removal: &str) -> anyhow::Result<()> {
        let client = &self.source.client;
        let script = removal.replacen(';', "; SET LOCAL lock_timeout = '2s';", 1);
        let mut attempts = 1;
        while let Err(error) = client.batch_execute(&script).await {
            client.batch_execute("ROLLBACK").await?;
            let blocked = [SqlState::LOCK_NOT_AVAILABLE, SqlState::T_R_DEADLOCK_DETECTED];
            if attempts == REMOVAL_ATTEMPTS || !error.code().is_some_and(|code| blocked.contains(code)) {
                return Err(error.into());
            }
            attempts += 1;
            self.end_sessions().await?;
        }
        Ok(())
    }

    async fn make_read_only(&self) -> anyhow::Result<()> {
        let name = &self.name;
        let client = &self.source.client;
        let stored = StoredSettings::read(client, &self.source.database).await?;
        let exempt = exempt_roles(self.source, &stored).await?;
        let changeable = exempt.into_iter().filter(|(_, is_changeable)| *is_changeable).map(|(role, _)| role);

        let mut script = String::new();
        let mut former = FormerValues::from_iter(fences(self.source).await?.into_values().flatten());
        for key in [String::new()].into_iter().chain(changeable) {
            let present = stored.of(role_of(&key), true).remove(READ_ONLY);
            let subject = subject_in(&self.source.database, role_of(&key));
            script.push_str(&format!("ALTER {subject} SET {READ_ONLY} = on;"));
            former.entry(key).or_insert(present);
        }

        if !self.is_raised().await? {
            script.push_str(&format!(
                "CREATE SCHEMA {name};
                 CREATE FUNCTION {name}.refuse() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
                     IF current_setting('{PASSES}', true) = 'on' THEN RETURN NULL; END IF;
                     RAISE read_only_sql_transaction USING MESSAGE = 'flaredb migrate has made this database read-only',
                         HINT = 'Connect to the cluster that it has moved to.';
                 END$$;"
            ));
        }
        script.push_str(&format!("COMMENT ON SCHEMA {name} IS {}", escape_literal(&serde_json::to_string(&former)?)));
        client.batch_execute(&script).await?;

        // The function runs with the rights of each writer, so it must not be one that another role has put there.
        let own = format!("SELECT '' FROM pg_namespace WHERE nspname = '{name}' AND pg_get_userbyid(nspowner) = user");
        ensure!(!query_texts(client, &own).await?.is_empty(), "the schema {name} belongs to another role");
        Ok(())
    }

    /// Ends the sessions of the other clients, and returns those that stay. The superusers whom the source's role
    /// cannot touch are left out: on a managed service, they are its own agents.
    async fn end_sessions(&self) -> anyhow::Result<Vec<String>> {
        let client = &self.source.client;
        let mut staying = Vec::new();
        let mut ending: Vec<i32> = Vec::new();
        for row in client.query(CLIENTS, &[]).await? {
            let pid = row.try_get(0)?;
            match client.execute("SELECT pg_terminate_backend($1::int4)", &[&pid]).await {
                Ok(_) => ending.push(pid),
                Err(error) if error.code() != Some(&SqlState::INSUFFICIENT_PRIVILEGE) => return Err(error.into()),
                Err(_) if row.try_get::<_, bool>(2)? => {}
                Err(_) => staying.push(row.try_get(1)?),
            }
        }

        let deadline = SystemClock.now() + PATIENCE;
        loop {
            let rows = client.query(&format!("{CLIENTS} AND pid = ANY ($1::int4[])"), &[&ending]).await?;
            if rows.is_empty() || SystemClock.now() >= deadline {
                for row in rows {
                    staying.push(row.try_get(1)?);
                }
                return Ok(staying);
            }
            SystemClock.sleep(POLL_PAUSE).await;
        }
    }

    async fn await_prepared_transactions(&self) -> anyhow::Result<()> {
        let deadline = SystemClock.now() + PATIENCE;
        loop {
            let prepared = query_texts(&self.source.client, PREPARED).await?;
            if prepared.is_empty() {
                return Ok(());
            }
            if SystemClock.now() >= deadline {
                bail!("commit or roll back the source's prepared transactions first: {}", prepared.join(", "));
            }
            SystemClock.sleep(POLL_PAUSE).await;
        }
    }

    async fn create_triggers(&self) -> anyhow::Result<()> {
        let name = &self.name;
        let client = &self.source.client;
        let is_open = format!(
            "{FENCED} AND {HAS_USER_ROWS}
             AND c.oid NOT IN (SELECT tgrelid FROM pg_trigger WHERE starts_with(tgname, '{name}') AND tgenabled = 'A')"
        );

        // Each table gets a transaction of its own, so that the fence never holds one lock while it awaits another.
        for table in tables::relations(client, &is_open).await? {
            let quoted = table.quoted();
            // FlareDB takes a trigger with the name of its parent's for a copy of that.
            let trigger = format!("{name}_{}", digest(&quoted));
            let script = format!(
                "SET LOCAL lock_timeout = '{}s';
                 CREATE OR REPLACE TRIGGER {trigger} BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {quoted}
                     FOR EACH STATEMENT EXECUTE FUNCTION {name}.refuse();
                 ALTER TABLE ONLY {quoted} ENABLE ALWAYS TRIGGER {trigger}",
                PATIENCE.as_secs()
            );
            client.batch_execute(&script).await.with_context(|| format!("making {table} read-only"))?;
        }
        Ok(())
    }
}
