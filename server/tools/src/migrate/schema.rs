//! Creates the source's roles and schema in the target.
//!
//! Indexes and foreign keys are created before the rows: a bulk load fills the indexes, and a subscription checks no
//! foreign keys. What would act on the copied rows is [postponed](PostDataObjects) until the cut-over.

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio_postgres::Client;

use super::{
    dump::SchemaDump,
    fence,
    script::Statement,
    servers::{SourceDatabase, TargetDatabase, is_transient, query_texts},
    setting_changes::{MissingRoles, SettingChanges, assignment},
    state::{SETTING, State},
    stored_settings::StoredSettings,
    tables::{self, IS_USER_RELATION},
};

/// Selects the statements that create each role, in order: the role's name, and one statement.
const ROLES: &str = "
    SELECT rolname::text, concat_ws(' ', format('CREATE ROLE %I', rolname), CASE WHEN rolsuper THEN 'SUPERUSER' END,
        CASE WHEN NOT rolinherit THEN 'NOINHERIT' END, CASE WHEN rolcreaterole THEN 'CREATEROLE' END,
        CASE WHEN rolcreatedb THEN 'CREATEDB' END, CASE WHEN rolcanlogin THEN 'LOGIN' END,
        CASE WHEN rolreplication THEN 'REPLICATION' END, CASE WHEN rolbypassrls THEN 'BYPASSRLS' END,
        'CONNECTION LIMIT ' || nullif(rolconnlimit, -1), 'VALID UNTIL ' || quote_literal(rolvaliduntil))
    FROM pg_roles WHERE rolname !~ '^pg_'
    UNION ALL
    SELECT rolname::text, format('COMMENT ON ROLE %I IS %L', rolname, description)
    FROM pg_roles r JOIN pg_shdescription ON objoid = r.oid AND classoid = 'pg_authid'::regclass";

/// Selects the memberships: the role, its member, and the statement that grants it. PostgreSQL 15 lacks the options
/// INHERIT and SET, so they are read through JSON, and written only where they differ from the default.
const MEMBERSHIPS: &str = "
    SELECT r.rolname::text, m.rolname::text, concat(format('GRANT %I TO %I', r.rolname, m.rolname),
        ' WITH ' || nullif(concat_ws(', ', CASE WHEN admin_option THEN 'ADMIN OPTION' END,
            'INHERIT ' || nullif(to_jsonb(a)->>'inherit_option', m.rolinherit::text),
            'SET ' || nullif(to_jsonb(a)->>'set_option', 'true')), ''))
    FROM pg_auth_members a JOIN pg_roles r ON r.oid = roleid JOIN pg_roles m ON m.oid = member
    WHERE m.rolname !~ '^pg_' ORDER BY 1, 2";

/// Selects the statements that give the database named `$1` the properties of this one.
const PROPERTIES: &str = "
    WITH d AS (SELECT * FROM pg_database WHERE datname = current_database())
    SELECT statement FROM (
        SELECT 1, format('ALTER DATABASE %I OWNER TO %I', $1::text, pg_get_userbyid(datdba)) FROM d
        UNION ALL SELECT 2, format('ALTER DATABASE %I CONNECTION LIMIT %s', $1, datconnlimit)
            FROM d WHERE datconnlimit >= 0
        UNION ALL SELECT 2, format('ALTER DATABASE %I IS_TEMPLATE true', $1) FROM d WHERE datistemplate
        UNION ALL SELECT 3, format('COMMENT ON DATABASE %I IS %L', $1, description)
            FROM d JOIN pg_shdescription ON objoid = d.oid AND classoid = 'pg_database'::regclass
        UNION ALL SELECT 4, format('REVOKE ALL ON DATABASE %I FROM PUBLIC', $1) FROM d WHERE datacl IS NOT NULL
        UNION ALL SELECT 5, format('GRANT %s ON DATABASE %I TO %s%s', privilege_type, $1,
                CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
                CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
            FROM d, aclexplode(datacl) WHERE grantee <> datdba
    ) AS steps (step, statement) ORDER BY step";

/// Selects the [`PostDataObjects`]: the statement that removes one, or NULL, and the statements that bring it back.
/// The rows are in the order of the latter: a partition's trigger gets its mode after its parent's, and event triggers
/// come last. The objects of extensions are left out. `{USER}` stands for the condition on the schema `n`, and
/// `{FENCE}` for the start of a fence's name.
const POSTPONED: &str = "
    WITH modes (letter, clause) AS (
        VALUES ('O', 'ENABLE'), ('D', 'DISABLE'), ('A', 'ENABLE ALWAYS'), ('R', 'ENABLE REPLICA')),
    members AS (SELECT classid, objid FROM pg_depend WHERE deptype = 'e'),
    triggers AS (
        SELECT t.*, t.tgrelid::regclass AS own FROM pg_trigger t JOIN pg_class c ON c.oid = tgrelid
        JOIN pg_namespace n ON n.oid = relnamespace WHERE {USER} AND relkind IN ('r', 'p')
        AND (c.tableoid, c.oid) NOT IN (TABLE members) AND NOT starts_with(tgname, '{FENCE}')
        AND NOT EXISTS (SELECT FROM pg_constraint k WHERE k.oid = tgconstraint AND contype <> 't')),
    checks AS (
        SELECT k.*,
               CASE conrelid WHEN 0 THEN 'DOMAIN ' || contypid::regtype ELSE 'TABLE ' || conrelid::regclass END AS own,
               CASE conrelid WHEN 0 THEN 'DOMAIN ' || contypid::regtype ELSE conrelid::regclass::text END AS commented
        FROM pg_constraint k JOIN pg_namespace n ON n.oid = connamespace
        WHERE {USER} AND contype IN ('c', 'n') AND NOT convalidated AND coninhcount = 0
        AND ('pg_class'::regclass::oid, conrelid) NOT IN (TABLE members)
        AND ('pg_type'::regclass::oid, contypid) NOT IN (TABLE members))
    SELECT removal, array_remove(additions, NULL) FROM (
        SELECT 1, format('ALTER %s DROP CONSTRAINT IF EXISTS %I', own, conname), ARRAY[
            format('ALTER %s ADD CONSTRAINT %I %s', own, conname, pg_get_constraintdef(oid)),
            format('COMMENT ON CONSTRAINT %I ON %s IS ', conname, commented)
                || quote_literal(obj_description(oid, 'pg_constraint'))] FROM checks
        UNION ALL SELECT 1, format('ALTER TABLE ONLY %s NO FORCE ROW LEVEL SECURITY', c.oid::regclass),
            ARRAY[format('ALTER TABLE ONLY %s FORCE ROW LEVEL SECURITY', c.oid::regclass)]
            FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE {USER} AND relforcerowsecurity
        UNION ALL SELECT 1, format('ALTER TABLE %s SET (ttl_pause = true)', c.oid::regclass),
            ARRAY[format('ALTER TABLE %s %s', c.oid::regclass,
                         coalesce('SET (ttl_pause = ' || quote_literal(pause) || ')', 'RESET (ttl_pause)'))]
            FROM pg_class c, LATERAL (
                SELECT max(option_value) FILTER (WHERE option_name = 'ttl_pause') AS pause,
                       bool_or(option_name IN ('ttl_pause', 'ttl_expiration_expression')) AS has_ttl
                FROM pg_options_to_table(reloptions)) AS options WHERE reloptions IS NOT NULL AND has_ttl
        UNION ALL SELECT 2, format('DROP TRIGGER IF EXISTS %I ON %s', tgname, own), ARRAY[pg_get_triggerdef(oid)]
            FROM triggers WHERE tgparentid = 0
        UNION ALL SELECT 3 + (SELECT count(*) FROM pg_partition_ancestors(own)), NULL, ARRAY[
            CASE WHEN letter <> coalesce((SELECT p.tgenabled::text FROM pg_trigger p WHERE p.oid = t.tgparentid), 'O')
                 THEN format('ALTER TABLE %s %s TRIGGER %I', own, clause, tgname) END,
            format('COMMENT ON TRIGGER %I ON %s IS ', tgname, own) || quote_literal(obj_description(oid, 'pg_trigger'))]
            FROM triggers t JOIN modes ON letter = tgenabled::text
        UNION ALL SELECT NULL, format('ALTER EVENT TRIGGER %I DISABLE', evtname),
            ARRAY[format('ALTER EVENT TRIGGER %I %s', evtname, clause)]
            FROM pg_event_trigger e JOIN modes ON letter = evtenabled::text
            WHERE (e.tableoid, e.oid) NOT IN (TABLE members)
    ) AS steps (step, removal, additions) ORDER BY step NULLS LAST, 1";

/// Selects the statements that undo ALTER DEFAULT PRIVILEGES in the current database. A dump grants only what differs
/// from the built-in defaults, so its objects must be created under those.
const DEFAULT_PRIVILEGE_RESETS: &str = "
    WITH defaults AS (
        SELECT d.*, objects, concat('ALTER DEFAULT PRIVILEGES FOR ROLE ', defaclrole::regrole::text,
                                    ' IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace::text) AS head
        FROM pg_default_acl d JOIN (VALUES ('r', 'TABLES'), ('S', 'SEQUENCES'), ('f', 'FUNCTIONS'), ('T', 'TYPES'),
            ('n', 'SCHEMAS'), ('L', 'LARGE OBJECTS')) AS kinds (letter, objects) ON letter = defaclobjtype::text)
    SELECT statement FROM (
        SELECT 1, format('%s REVOKE ALL ON %s FROM %s', head, objects,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END) FROM defaults, aclexplode(defaclacl)
        UNION SELECT 2, format('%s GRANT ALL ON %s TO %s%s', head, objects, defaclrole::regrole::text,
            CASE WHEN objects IN ('FUNCTIONS', 'TYPES') THEN ', PUBLIC' END) FROM defaults WHERE defaclnamespace = 0
    ) AS steps (step, statement) ORDER BY step";

/// Selects the statements that drop everything in the current database.
const DROPS: &str = "
    SELECT statement FROM (
        SELECT 1, format('DROP EVENT TRIGGER %I', evtname) FROM pg_event_trigger
        UNION ALL SELECT 2, format('DROP EXTENSION IF EXISTS %I CASCADE', extname)
            FROM pg_extension WHERE extname <> 'plpgsql'
        UNION ALL SELECT 3, format('DROP SCHEMA IF EXISTS %I CASCADE', nspname) FROM pg_namespace n WHERE {USER}
    ) AS steps (step, statement) ORDER BY step";

/// Whether the passwords of the source's roles are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PasswordTransfer {
    Copied,
    /// Only a superuser can read them.
    Unreadable,
    /// The cluster has no password yet. Its first one would make it ask every client for one.
    Unused,
}

impl PasswordTransfer {
    pub async fn between(source: &SourceDatabase, cluster: &Client) -> anyhow::Result<PasswordTransfer> {
        let readable = "SELECT '' WHERE has_table_privilege('pg_authid', 'SELECT')";
        let stored = "SELECT '' FROM pg_authid WHERE rolpassword IS NOT NULL";
        Ok(if query_texts(&source.client, readable).await?.is_empty() {
            PasswordTransfer::Unreadable
        } else if query_texts(cluster, stored).await?.is_empty()
            && !query_texts(&source.client, stored).await?.is_empty()
        {
            PasswordTransfer::Unused
        } else {
            PasswordTransfer::Copied
        })
    }
}

/// Returns the statements that create the roles which the cluster lacks with their settings.
pub(super) async fn create_role_statements(
    source: &SourceDatabase,
    target: &TargetDatabase,
) -> anyhow::Result<Vec<Statement>> {
    let existing = BTreeSet::from_iter(query_texts(&target.client, "SELECT rolname::text FROM pg_roles").await?);
    let mut statements = Vec::new();
    let mut created = BTreeSet::new();
    for row in source.client.query(ROLES, &[]).await? {
        let name: String = row.try_get(0)?;
        if !existing.contains(&name) {
            statements.push(Statement::new(row.try_get(1)?));
            created.insert(name);
        }
    }

    if PasswordTransfer::between(source, &target.client).await? == PasswordTransfer::Copied {
        let query = "SELECT rolname::text, rolpassword FROM pg_authid WHERE rolpassword IS NOT NULL";
        for row in source.client.query(query, &[]).await? {
            let name: &str = row.try_get(0)?;
            let summary = format!("ALTER ROLE {} PASSWORD", escape_identifier(name));
            let sql = format!("{summary} {}", escape_literal(row.try_get(1)?));
            if created.contains(name) {
                statements.push(Statement { sql, summary });
            }
        }
    }

    for row in source.client.query(MEMBERSHIPS, &[]).await? {
        if created.contains(row.try_get::<_, &str>(0)?) || created.contains(row.try_get::<_, &str>(1)?) {
            statements.push(Statement::new(row.try_get(2)?));
        }
    }

    let stored = StoredSettings::read(&source.client, &source.database).await?;
    for role in &created {
        let subject = format!("ROLE {}", escape_identifier(role));
        let values = stored.of(Some(role), false);
        statements.extend(values.iter().map(|(name, value)| assignment(&subject, name, value)));
    }
    Ok(statements)
}

/// Returns the statements that create the roles, the database's properties and the schema in `target`. A role that the
/// cluster has already stays as it is.
pub(super) async fn schema_statements(
    source: &SourceDatabase,
    target: &TargetDatabase,
    dump: &SchemaDump,
) -> anyhow::Result<Vec<Statement>> {
    let mut statements = create_role_statements(source, target).await?;
    for row in source.client.query(PROPERTIES, &[&target.database]).await? {
        statements.push(Statement::new(row.try_get(0)?));
    }
    statements.extend(query_texts(&target.client, DEFAULT_PRIVILEGE_RESETS).await?.into_iter().map(Statement::new));
    statements.extend(dump.0.iter().cloned());

    let settings = SettingChanges::of_database(source, &target.client, &target.database, MissingRoles::Created).await?;
    statements.extend(settings.statements());
    Ok(statements)
}

/// What the target lacks until the cut-over: triggers, event triggers, CHECK and NOT NULL constraints that are NOT
/// VALID, FORCE ROW LEVEL SECURITY, and the jobs of row-level TTL.
///
/// A trigger would repeat what it has done at the source, or rule out a bulk load.
/// Such a constraint may refuse old rows. The subscription writes as each table's owner, whom no policy may bind.
#[derive(Default)]
pub(super) struct PostDataObjects {
    /// The statements that remove them. They can be repeated.
    pub removals: Vec<Statement>,
    /// The statements that bring them back.
    pub additions: Vec<Statement>,
}

/// Reads the source's [`PostDataObjects`].
pub(super) async fn read_post_data(source: &SourceDatabase) -> anyhow::Result<PostDataObjects> {
    let mut postponed = PostDataObjects::default();
    let query = POSTPONED.replace("{USER}", IS_USER_RELATION).replace("{FENCE}", fence::NAME_PREFIX);
    for row in source.client.query(&query, &[]).await? {
        postponed.removals.extend(row.try_get::<_, Option<String>>(0)?.map(Statement::new));
        postponed.additions.extend(row.try_get::<_, Vec<String>>(1)?.into_iter().map(Statement::new));
    }
    postponed.removals.reverse();
    Ok(postponed)
}

/// The errors and notices of some statements. Each entry begins with the statement's summary.
#[derive(Default)]
pub(super) struct Diagnostics {
    pub refusals: Vec<String>,
    pub notices: Vec<String>,
}

/// Runs `statements` in the open transaction. A statement that fails is undone, and the others go on.
pub(super) async fn try_statements(target: &TargetDatabase, statements: &[Statement]) -> anyhow::Result<Diagnostics> {
    /// A dump hides notices, which name the indexes and parameters that have no effect.
    const NEXT: &str = "RELEASE statement; SET client_min_messages = notice; SAVEPOINT statement";

    let mut diagnostics = Diagnostics::default();
    target.client.batch_execute("SAVEPOINT statement").await?;
    for Statement { sql, summary } in statements {
        target.take_notices();
        let Err(error) = target.client.batch_execute(sql).await else {
            diagnostics.notices.extend(target.take_notices().iter().map(|notice| format!("{summary}\n    {notice}")));
            target.client.batch_execute(NEXT).await?;
            continue;
        };

        let refusal = error.as_db_error().map(|refusal| {
            let hint = refusal.hint().map(|hint| format!(". {hint}")).unwrap_or_default();
            format!("{summary}\n    {}: {}{hint}", refusal.code().code(), refusal.message())
        });
        let error = anyhow::Error::new(error);
        match refusal {
            Some(refusal) if !is_transient(&error) => diagnostics.refusals.push(refusal),
            _ => return Err(error.context(summary.clone())),
        }

        target.client.batch_execute("ROLLBACK TO statement").await?;
    }
    Ok(diagnostics)
}

/// Runs `statements` and stores `state` in `setting`, in one transaction. Fails if a statement is refused, unless
/// `may_skip` is set.
pub(super) async fn commit(
    target: &TargetDatabase,
    statements: &[Statement],
    state: &State,
    setting: &str,
    may_skip: bool,
) -> anyhow::Result<()> {
    target.client.batch_execute("BEGIN").await?;
    let refusals = try_statements(target, statements).await?.refusals;
    if !may_skip && !refusals.is_empty() {
        target.client.batch_execute("ROLLBACK").await?;
        bail!("FlareDB refuses these statements; --skip-refused leaves them out:\n  {}", refusals.join("\n  "));
    }

    target.client.batch_execute(&state.statement(target, setting)).await?;
    target.client.batch_execute("COMMIT").await.context("committing the schema")
}

/// Returns whether the target has no relations and no large objects.
pub(super) async fn is_empty(target: &TargetDatabase) -> anyhow::Result<bool> {
    Ok(tables::relations(&target.client, "true").await?.is_empty()
        && query_texts(&target.client, "SELECT '' FROM pg_largeobject_metadata LIMIT 1").await?.is_empty())
}

/// Makes the target like a new database, and forgets the migration's state. Unlike DROP DATABASE, that is possible in
/// `postgres` too, and keeps the locale.
pub(super) async fn reset_target(target: &TargetDatabase) -> anyhow::Result<()> {
    let drops = query_texts(&target.client, &DROPS.replace("{USER}", IS_USER_RELATION)).await?;
    let script = format!(
        "BEGIN; {}; SELECT count(lo_unlink(oid)) FROM pg_largeobject_metadata;
         CREATE SCHEMA public AUTHORIZATION pg_database_owner; GRANT USAGE ON SCHEMA public TO PUBLIC;
         COMMENT ON SCHEMA public IS 'standard public schema'; ALTER DATABASE {} RESET {SETTING}; COMMIT",
        drops.join("; "),
        escape_identifier(&target.database)
    );
    target.client.batch_execute(&script).await.context("emptying the target database")
}
