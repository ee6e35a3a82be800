//! The report that precedes a migration. Making it changes nothing at the source, and leaves nothing in the cluster.
//!
//! The roles and the schema are really created, in a scratch database and in a transaction that is rolled back.

use std::collections::BTreeSet;

use anyhow::ensure;
use indicatif::HumanBytes;

use super::{
    dump::SchemaDump,
    extensions::{self, HAS_USER_ROWS},
    long_keys, long_values,
    schema::{self, Diagnostics, PasswordTransfer, PostDataObjects},
    servers::{ClusterConnection, Locale, SourceDatabase, TargetDatabase, digest, query_texts},
    state::{NAME_PREFIX, State},
    tables::{self, IS_USER_RELATION, Table},
};

/// Selects what keeps the source from publishing. The subscription needs a second slot and sender while it copies.
const SOURCE_PROBLEMS: &str = "
    SELECT problem FROM (VALUES
        (pg_is_in_recovery(), 'The source is a standby. Name the primary.'),
        (current_setting('wal_level') <> 'logical', 'The source needs wal_level = logical, which takes a restart.'),
        (NOT EXISTS (SELECT FROM pg_roles WHERE rolname = current_user AND (rolsuper OR rolreplication)
                     OR rolname = 'rds_replication' AND pg_has_role(oid, 'MEMBER')),
         format('The role %I needs the attribute REPLICATION.', current_user)),
        (NOT has_database_privilege(current_database(), 'CREATE'),
         format('The role %I needs the privilege CREATE on the database, for a publication.', current_user)),
        (current_setting('max_replication_slots')::int < 2 + (SELECT count(*) FROM pg_replication_slots),
         'The source needs two free replication slots: raise max_replication_slots.'),
        (current_setting('max_wal_senders')::int < 2 + (SELECT count(*) FROM pg_stat_replication),
         'The source needs two free WAL senders: raise max_wal_senders.')
    ) AS checks (is_found, problem) WHERE is_found";

/// Selects the relations that the source's role cannot read completely.
const UNREADABLE: &str = "c.relkind IN ('r', 'S') AND (NOT has_table_privilege(c.oid, 'SELECT')
    OR NOT has_schema_privilege(n.oid, 'USAGE') OR row_security_active(c.oid))";

/// Selects remarks about what the subscription does not carry. `{USER}` stands for the condition on the schema `n`, and
/// `{PREFIX}` for the start of a migration's name.
const REMARKS: &str = "
    SELECT format('Large objects (%s) are copied at the cut-over.', count(*))
        FROM pg_largeobject_metadata HAVING count(*) > 0
    UNION ALL SELECT format('The materialized view %s is refreshed at the cut-over, so its rows may be newer.',
                            c.oid::regclass)
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'm' AND relispopulated AND {USER}
    UNION ALL SELECT format('The publication %I is not moved.', pubname)
        FROM pg_publication WHERE NOT starts_with(pubname, '{PREFIX}')
    UNION ALL SELECT format('The subscription %I is not moved. Disable it before the cut-over.', subname)
        FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()
    UNION ALL SELECT format('The slot %s belongs to a migration. Drop it if that was given up: it holds WAL back.',
                            slot_name)
        FROM pg_replication_slots WHERE database = current_database() AND starts_with(slot_name, '{PREFIX}')
    UNION ALL SELECT format('Text is converted from %s to UTF8.', current_setting('server_encoding'))
        WHERE current_setting('server_encoding') <> 'UTF8'";

/// Selects a description of each role, with its attributes and the roles that it is a member of.
const ROLE_SUMMARIES: &str = r#"
    SELECT concat_ws(' ', quote_ident(rolname), CASE WHEN rolcanlogin THEN 'LOGIN' ELSE 'NOLOGIN' END,
        CASE WHEN rolsuper THEN 'SUPERUSER' END, CASE WHEN NOT rolinherit THEN 'NOINHERIT' END,
        CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
        CASE WHEN rolreplication THEN 'REPLICATION' END, CASE WHEN rolbypassrls THEN 'BYPASSRLS' END,
        'VALID UNTIL ' || quote_literal(rolvaliduntil),
        (SELECT 'IN ROLE ' || string_agg(quote_ident(g.rolname), ', ' ORDER BY g.rolname COLLATE "C") FROM pg_roles g
         WHERE g.oid IN (SELECT roleid FROM pg_auth_members WHERE member = r.oid)))
    FROM pg_roles r WHERE rolname !~ '^pg_' ORDER BY rolname"#;

/// Prints the source's roles that the cluster lacks or has in another form. They are not changed, because other
/// databases share them, and because NOLOGIN at the source may only serve to stop the writes.
pub(super) async fn print_different_roles(source: &SourceDatabase, target: &TargetDatabase) -> anyhow::Result<()> {
    let present = BTreeSet::from_iter(query_texts(&target.client, ROLE_SUMMARIES).await?);
    let mut different = query_texts(&source.client, ROLE_SUMMARIES).await?;
    different.retain(|role| !present.contains(role));
    if !different.is_empty() {
        println!("Warning: these roles are missing or different in the cluster. The source has:");
        println!("  {}", different.join("\n  "));
    }
    Ok(())
}

/// What a migration would meet.
pub(super) struct AssessmentReport {
    /// The size of the source, in words.
    size_summary: String,
    /// What the user must mend before the migration can begin.
    blockers: Vec<String>,
    diagnostics: Diagnostics,
    /// What the user should know.
    remarks: Vec<String>,
}

/// Tries the schema in a scratch database.
async fn try_schema(
    source: &SourceDatabase,
    cluster: &ClusterConnection,
    dump: &SchemaDump,
    locale: &Locale,
) -> anyhow::Result<Diagnostics> {
    let name = format!("{NAME_PREFIX}trial_{}", digest(&cluster.database));
    let drop_scratch = format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)");
    cluster.client.batch_execute(&drop_scratch).await?;

    let trial = async {
        let scratch = cluster.create(&name, locale).await?;
        scratch.client.batch_execute("BEGIN").await?;
        let mut diagnostics =
            schema::try_statements(&scratch, &schema::schema_statements(source, &scratch, dump).await?).await?;

        // After a refusal, rehearsing the cut-over would only repeat it.
        if diagnostics.refusals.is_empty() {
            let PostDataObjects { removals, additions } = schema::read_post_data(source).await?;
            diagnostics.refusals = schema::try_statements(&scratch, &[removals, additions].concat()).await?.refusals;
        }

        scratch.client.batch_execute("ROLLBACK").await?;
        anyhow::Ok(diagnostics)
    };

    let diagnostics = trial.await;
    let removal = cluster.client.batch_execute(&drop_scratch).await;
    let diagnostics = diagnostics?;
    removal?;
    Ok(diagnostics)
}

async fn source_problems(source: &SourceDatabase, all: &[Table]) -> anyhow::Result<Vec<String>> {
    let mut problems = query_texts(&source.client, SOURCE_PROBLEMS).await?;
    for name in tables::relations(&source.client, &format!("{UNREADABLE} AND {HAS_USER_ROWS}")).await? {
        problems.push(format!("The source's role cannot read all rows of {name}."));
    }
    let foreign = tables::relations(&source.client, "NOT pg_has_role(c.relowner, 'USAGE')").await?;
    for table in all.iter().filter(|table| table.obstacle.is_none() && foreign.contains(&table.name)) {
        problems
            .push(format!("The source's role must own {}, or be a member of its owner, to publish it.", table.name));
    }
    Ok(problems)
}

async fn remarks(
    source: &SourceDatabase,
    cluster: &ClusterConnection,
    tables: &[Table],
) -> anyhow::Result<Vec<String>> {
    let mut remarks = Vec::from_iter(tables.iter().filter_map(|table| {
        let name = &table.name;
        let size = HumanBytes(table.bytes);
        let obstacle = table.obstacle.as_ref()?;
        Some(format!("The table {name} ({size}) is copied only at the cut-over, because {obstacle}."))
    }));

    let query = REMARKS.replace("{USER}", IS_USER_RELATION).replace("{PREFIX}", NAME_PREFIX);
    remarks.extend(query_texts(&source.client, &query).await?);
    remarks.extend(super::older_source::remarks(source).await?);
    remarks.extend(long_values::remarks(source).await?);
    remarks.extend(extensions::cron_remarks(source, cluster).await?);

    let passwords = match PasswordTransfer::between(source, &cluster.client).await? {
        PasswordTransfer::Copied => None,
        PasswordTransfer::Unreadable => Some("only a superuser of the source can read them"),
        PasswordTransfer::Unused => {
            Some("the cluster has none yet. To have them copied, give its role postgres one first")
        }
    };
    remarks.extend(passwords.map(|reason| format!("Roles are created without passwords, because {reason}.")));
    Ok(remarks)
}

/// Examines the source and the cluster.
pub(super) async fn assess(
    source: &SourceDatabase,
    cluster: &ClusterConnection,
    dump: &SchemaDump,
) -> anyhow::Result<AssessmentReport> {
    let tables = tables::source_tables(source).await?;
    let mut blockers = source_problems(source, &tables).await?;
    let mut remarks = remarks(source, cluster, &tables).await?;
    let mut locale = Locale::of_source(source).await?;

    let long_keys = long_keys::find(source).await?;
    blockers.extend(long_keys.blockers);
    remarks.extend(long_keys.remarks);

    if let Some(target) = cluster.open_existing().await? {
        if State::read(&target).await?.is_none() && !schema::is_empty(&target).await? {
            blockers
                .push(format!("The cluster's database \"{}\" is not empty. Name another in --to.", target.database));
        }

        if let Some(target_locale) =
            Locale::of(&target.client, &target.database).await?.filter(|candidate| *candidate != locale)
        {
            remarks.push(format!(
                "The target has {}, and the source {}. Text may sort otherwise.",
                target_locale.0, locale.0
            ));
            locale = target_locale;
        }

        target.unlock().await?;
    }

    let version = source.major_version;
    let size = HumanBytes(tables.iter().map(|table| table.bytes).sum());
    let size_summary =
        format!("\"{}\" on PostgreSQL {version} has {} tables with {size}.", source.database, tables.len());

    let mut diagnostics = try_schema(source, cluster, dump, &locale).await?;
    diagnostics.refusals.extend(extensions::added_rows(source).await?.iter().map(|rows| format!("The {rows}")));
    Ok(AssessmentReport { size_summary, blockers, diagnostics, remarks })
}

impl AssessmentReport {
    /// Prints the report. Fails if the migration cannot begin; with `may_skip`, refused statements do not stop it.
    pub fn conclude(self, may_skip: bool) -> anyhow::Result<()> {
        let AssessmentReport { size_summary, blockers, diagnostics: Diagnostics { refusals, notices }, remarks } = self;

        println!("The database {size_summary}");
        for (heading, entries) in [
            ("These must be mended first", &blockers),
            ("FlareDB refuses these statements; later ones may fail only because of earlier ones", &refusals),
            ("FlareDB accepts these statements with a notice", &notices),
            ("Note", &remarks),
        ] {
            if !entries.is_empty() {
                println!("{heading}:\n  {}", entries.join("\n  "));
            }
        }

        ensure!(blockers.is_empty(), "the migration cannot begin; nothing was changed");
        ensure!(
            may_skip || refusals.is_empty(),
            "FlareDB refuses a part of the schema; nothing was changed. --skip-refused leaves that part out"
        );

        if refusals.is_empty() {
            println!("FlareDB accepts the whole schema.");
        }
        println!("Until the cut-over, the source gets one publication and one slot, and its schema must not change.");
        Ok(())
    }
}
