//! The report that precedes a migration. Making it changes nothing at the source, and leaves nothing in the cluster.
//!
//! The roles and the schema are really created, in a scratch database and in a transaction that is rolled back.

use std::collections::BTreeSet;

use anyhow::ensure;
use indicatif::HumanBytes;

use super::{
    MigrateOptions,
    database::DatabasePair,
    dump::SchemaDump,
    extensions::{self, HAS_USER_ROWS},
    fence, large_objects,
    locale::{self, Locale},
    long_keys, long_values, missing_features,
    schema::{self, Diagnostics, PasswordTransfer, PostDataObjects},
    script::Statement,
    servers::{SourceDatabase, TargetDatabase, digest, query_texts},
    setting_changes::{MissingRoles, SettingChanges},
    settings::{self, Inherited},
    state::{NAME_PREFIX, SETTING, State},
    stored_settings::Values,
    tables::{self, IS_USER_RELATION, Table},
    whole_cluster,
};

/// Selects what keeps the source from publishing. `{SLOTS}` stands for the slots and senders that it needs.
const SOURCE_PROBLEMS: &str = "
    SELECT problem FROM (VALUES
        (pg_is_in_recovery(), 'The source is a standby. Name the primary.'),
        (current_setting('wal_level') <> 'logical', 'The source needs wal_level = logical, which takes a restart.'),
        (NOT EXISTS (SELECT FROM pg_roles WHERE rolname = current_user AND (rolsuper OR rolreplication)
                     OR rolname = 'rds_replication' AND pg_has_role(oid, 'MEMBER')),
         format('The role %I needs the attribute REPLICATION.', current_user)),
        (NOT has_database_privilege(current_database(), 'CREATE'),
         format('The role %I needs the privilege CREATE on the database, for a publication.', current_user)),
        (current_setting('max_replication_slots')::int < {SLOTS} + (SELECT count(*) FROM pg_replication_slots),
         'The source needs {SLOTS} free replication slots: raise max_replication_slots.'),
        (current_setting('max_wal_senders')::int < {SLOTS} + (SELECT count(*) FROM pg_stat_replication),
         'The source needs {SLOTS} free WAL senders: raise max_wal_senders.')
    ) AS checks (is_found, problem) WHERE is_found";

/// Selects the relations that the source's role cannot read completely.
const UNREADABLE: &str = "c.relkind IN ('r', 'S') AND (NOT has_table_privilege(c.oid, 'SELECT')
    OR NOT has_schema_privilege(n.oid, 'USAGE') OR row_security_active(c.oid))";

/// Selects the owners of the large objects that the source's role cannot read.
const UNREADABLE_LARGE_OBJECTS: &str = "
    SELECT format('The source''s role cannot read large objects (%s) of the role %s. Make it a member of that role.',
                  count(*), lomowner::regrole)
    FROM pg_largeobject_metadata
    WHERE current_setting('is_superuser') = 'off' AND current_setting('lo_compat_privileges') = 'off'
      AND CASE WHEN lomacl IS NULL THEN NOT pg_has_role(lomowner, 'USAGE') ELSE NOT EXISTS (
          SELECT FROM aclexplode(lomacl)
          WHERE privilege_type = 'SELECT' AND CASE grantee WHEN 0 THEN true ELSE pg_has_role(grantee, 'USAGE') END) END
    GROUP BY lomowner ORDER BY 1";

/// Selects remarks about what the subscription does not carry. `{USER}` stands for the condition on the schema `n`,
/// `{PREFIX}` for the start of a migration's name, and `{ALL}` for whether the whole server is moved.
const REMARKS: &str = "
    SELECT format('The materialized view %s is refreshed at the cut-over, so its rows may be newer.', c.oid::regclass)
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'm' AND relispopulated AND {USER}
    UNION ALL SELECT format('The publication %I is not moved.', pubname)
        FROM pg_publication WHERE NOT starts_with(pubname, '{PREFIX}') AND NOT {ALL}
    UNION ALL SELECT format('The subscription %I is %s. Disable it before the cut-over.', subname,
                            CASE WHEN {ALL} THEN 'moved without its tables, and disabled' ELSE 'not moved' END)
        FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()
    UNION ALL SELECT format('The slot %s belongs to a migration. Drop it if that was given up: it holds WAL back.',
                            slot_name)
        FROM pg_replication_slots WHERE database = current_database() AND starts_with(slot_name, '{PREFIX}')
    UNION ALL SELECT format('The slot %s is not moved. Its consumer must start anew.', slot_name)
        FROM pg_replication_slots WHERE database = current_database() AND NOT starts_with(slot_name, '{PREFIX}')
    UNION ALL SELECT format('The source invalidates a slot that idles for %s, and that of a migration idles until all '
                            'tables are copied. Set idle_replication_slot_timeout to 0 until then.', timeout)
        FROM current_setting('idle_replication_slot_timeout', true) AS timeout WHERE timeout <> '0'";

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
#[derive(Default)]
pub(super) struct AssessmentReport {
    /// A sentence that says what the report is about.
    pub subject: String,
    /// What the user must mend before the migration can begin.
    pub blockers: Vec<String>,
    pub diagnostics: Diagnostics,
    /// The definitions that the cluster accepts, and cannot run.
    pub unusable: Vec<String>,
    /// What the user should know.
    pub remarks: Vec<String>,
}

impl AssessmentReport {
    /// Tries the schema in a scratch database, and then the `last` statements.
    async fn try_schema(
        &mut self,
        DatabasePair { source, cluster }: &DatabasePair,
        dump: &SchemaDump,
        last: &[Statement],
        locale: &Locale,
    ) -> anyhow::Result<()> {
        let name = format!("{NAME_PREFIX}trial_{}", digest(&cluster.database));
        let drop_scratch = format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)");
        cluster.client.batch_execute(&drop_scratch).await?;

        let trial = async {
            let scratch = cluster.create(&name, locale).await?;
            scratch.client.batch_execute("BEGIN").await?;
            let statements = schema::schema_statements(source, &scratch, dump).await?;
            self.diagnostics = schema::try_statements(&scratch, &statements).await?;
            missing_features::find(source, &scratch, dump, self).await?;

            // After a refusal, rehearsing the cut-over would only repeat it.
            if self.diagnostics.refusals.is_empty() {
                let PostDataObjects { removals, additions } = schema::read_post_data(source).await?;
                let statements = [&removals, &additions, last].concat();
                self.diagnostics.refusals = schema::try_statements(&scratch, &statements).await?.refusals;
            }

            anyhow::Ok(scratch.client.batch_execute("ROLLBACK").await?)
        };

        let outcome = trial.await;
        let removal = cluster.client.batch_execute(&drop_scratch).await;
        outcome?;
        removal?;

        for entry in self.diagnostics.refusals.iter_mut().chain(&mut self.diagnostics.notices) {
            *entry = entry.replace(&name, &cluster.database);
        }
        Ok(())
    }

    /// Looks at the target database, and returns its locale if it exists.
    async fn examine_target(
        &mut self,
        pair: &DatabasePair,
        options: &MigrateOptions,
    ) -> anyhow::Result<Option<Locale>> {
        let Some(target) = pair.cluster.open_existing().await? else { return Ok(None) };
        let database = &target.database;
        if State::read(&target, SETTING).await?.is_none() && !schema::is_empty(&target).await? {
            self.blockers.push(format!("The cluster's database \"{database}\" is not empty. Name another in --to."));
        }

        let wanted = Locale::of_source(&pair.source).await?;
        let present = Locale::of(&target.client, database).await?;
        if let Some(present) = present.as_ref().filter(|present| !present.acts_like(&wanted)) {
            let difference = format!(
                "The cluster's database \"{database}\" has {}, and the source {}, so text would sort or change its case \
                 otherwise.",
                present.clause, wanted.clause
            );
            // Each server has the database `postgres`, used or not.
            if options.accept_locale || (options.all && !whole_cluster::has_user_objects(&pair.source).await?) {
                self.remarks.push(difference);
            } else {
                self.blockers.push(format!("{difference} {}", wanted.advice(database, options.all)));
            }
        }

        target.unlock().await?;
        Ok(present)
    }

    fn print(&self) {
        println!("{}", self.subject);
        for (heading, entries) in [
            ("These must be mended first", &self.blockers),
            (
                "FlareDB refuses these statements; later ones may fail only because of earlier ones",
                &self.diagnostics.refusals,
            ),
            ("These definitions use what FlareDB lacks, and would fail when they run", &self.unusable),
            ("FlareDB accepts these statements with a notice", &self.diagnostics.notices),
            ("Note", &self.remarks),
        ] {
            if !entries.is_empty() {
                println!("{heading}:\n  {}", entries.join("\n  "));
            }
        }
    }
}

/// Returns what would make the cut-over fail or go wrong. Most are privileges that the source's role lacks.
pub(super) async fn cut_over_problems(source: &SourceDatabase) -> anyhow::Result<Vec<String>> {
    let mut problems = query_texts(&source.client, UNREADABLE_LARGE_OBJECTS).await?;
    for name in tables::relations(&source.client, &format!("{UNREADABLE} AND {HAS_USER_ROWS}")).await? {
        problems.push(format!("The source's role cannot read all rows of {name}."));
    }
    problems.extend(fence::missing_privileges(source).await?);
    problems.extend(fence::login_problem(source).await?);
    problems.extend(settings::money_problems(source).await?);
    Ok(problems)
}

/// Returns the remarks that the cut-over repeats, because they concern the time after it.
pub(super) async fn lasting_remarks(
    DatabasePair { source, cluster }: &DatabasePair,
    options: &MigrateOptions,
) -> anyhow::Result<Vec<String>> {
    let mut remarks = super::older_source::remarks(source).await?;
    remarks.extend(locale::encoding_remark(source).await?);
    remarks.extend(extensions::cron_remarks(source, cluster, options.all).await?);
    remarks.extend(fence::remarks(source).await?);
    Ok(remarks)
}

async fn remarks(pair: &DatabasePair, options: &MigrateOptions, tables: &[Table]) -> anyhow::Result<Vec<String>> {
    let DatabasePair { source, cluster } = pair;
    let mut remarks = Vec::from_iter(tables.iter().filter_map(|table| {
        let name = &table.name;
        let size = HumanBytes(table.bytes);
        let obstacle = table.obstacle.as_ref()?;
        Some(format!("The table {name} ({size}) is copied only at the cut-over, because {obstacle}."))
    }));

    if query_texts(&source.client, UNREADABLE_LARGE_OBJECTS).await?.is_empty() {
        remarks.extend(large_objects::remark(source).await?);
    }

    let query = REMARKS.replace("{USER}", IS_USER_RELATION).replace("{PREFIX}", NAME_PREFIX);
    remarks.extend(query_texts(&source.client, &query.replace("{ALL}", &options.all.to_string())).await?);
    remarks.extend(long_values::remarks(source).await?);
    remarks.extend(lasting_remarks(pair, options).await?);

    if !options.all {
        remarks.extend(Inherited::for_database(source, &cluster.client).await?.remarks(&Values::new()));
    }
    let changes =
        SettingChanges::of_database(source, &cluster.client, &cluster.database, MissingRoles::Created).await?;
    remarks.extend(changes.remarks());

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

/// Examines a database of the source, and the cluster. It is one of `databases` that are about to be followed. `last`
/// are the statements that run after the cut-over.
pub(super) async fn assess(
    pair: &DatabasePair,
    options: &MigrateOptions,
    databases: usize,
    dump: &SchemaDump,
    last: &[Statement],
) -> anyhow::Result<AssessmentReport> {
    let source = &pair.source;
    let tables = tables::source_tables(source).await?;
    let size = HumanBytes(tables.iter().map(|table| table.bytes).sum());
    let server = if source.is_flaredb { "FlareDB".to_owned() } else { format!("PostgreSQL {}", source.major_version) };
    let subject = format!("The database \"{}\" on {server} has {} tables with {size}.", source.database, tables.len());

    // One subscription at a time copies its tables, and needs a second slot for that.
    let problems = SOURCE_PROBLEMS.replace("{SLOTS}", &(databases + 1).to_string());
    let mut blockers = query_texts(&source.client, &problems).await?;
    blockers.extend(cut_over_problems(source).await?);

    let remarks = remarks(pair, options, &tables).await?;

    let mut report = AssessmentReport { subject, blockers, remarks, ..AssessmentReport::default() };
    long_keys::find(source, &mut report).await?;
    let locale = match report.examine_target(pair, options).await? {
        Some(present) => present,
        None => Locale::of_source(source).await?,
    };
    report.try_schema(pair, dump, last, &locale).await?;

    let added_rows = extensions::added_rows(source).await?;
    report.diagnostics.refusals.extend(added_rows.iter().map(|rows| format!("The {rows}")));
    Ok(report)
}

/// Prints the reports. Fails if the migration cannot begin; with `may_skip`, what FlareDB refuses does not stop it.
pub(super) fn conclude(reports: &[AssessmentReport], may_skip: bool) -> anyhow::Result<()> {
    for report in reports {
        report.print();
    }

    let is_accepted = reports.iter().all(|report| report.diagnostics.refusals.is_empty());
    let is_usable = reports.iter().all(|report| report.unusable.is_empty());
    ensure!(reports.iter().all(|report| report.blockers.is_empty()), "the migration cannot begin; nothing was changed");
    ensure!(
        may_skip || is_accepted,
        "FlareDB refuses a part of the schema; nothing was changed. --skip-refused goes on without that part"
    );
    ensure!(
        may_skip || is_usable,
        "some definitions use what FlareDB lacks; nothing was changed. --skip-refused creates them all the same"
    );

    if is_accepted && is_usable {
        println!("FlareDB accepts the whole schema.");
    }
    println!(
        "Until the cut-over, each database of the source gets one publication and one slot, and its schema must not \
         change. The cut-over makes it read-only."
    );
    Ok(())
}
