//! The steps of one database's migration.

use anyhow::{Context, bail, ensure};

use super::{
    MigrateOptions, cut_over,
    dump::{PgDump, SchemaDump},
    fence::{self, Fence},
    older_source,
    report::{self, AssessmentReport},
    schema,
    servers::{ClusterConnection, SourceDatabase, TargetDatabase},
    setting_changes::{MissingRoles, SettingChanges},
    state::{Phase, SETTING, State},
    subscription::Subscription,
};

/// A database of the source, and the cluster that it moves to.
pub(super) struct DatabasePair {
    pub source: SourceDatabase,
    pub cluster: ClusterConnection,
}

impl DatabasePair {
    /// Connects to `database`, or else to the one that `--from` names.
    pub async fn connect(options: &MigrateOptions, database: Option<&str>) -> anyhow::Result<DatabasePair> {
        let source = SourceDatabase::connect(&options.from, database).await?;
        let cluster = ClusterConnection::connect(&options.to, &source.database).await;
        if options.abort && cluster.is_err() {
            fence::print_removal(&source).await?;
        }

        let cluster = cluster?;
        ensure!(cluster.system_id != source.system_id, "--from and --to name the same cluster");
        ensure!(!options.all || cluster.database == source.database, "with --all, --to must name no database");
        Ok(DatabasePair { source, cluster })
    }

    async fn pg_dump(&self, options: &MigrateOptions) -> anyhow::Result<PgDump> {
        PgDump::find(options.pg_dump.as_deref(), self.source.major_version).await
    }

    /// Reads the schema and tries it. `databases` is the number of those that are about to be followed.
    pub async fn assess(
        &self,
        options: &MigrateOptions,
        databases: usize,
    ) -> anyhow::Result<(SchemaDump, AssessmentReport)> {
        let pg_dump = self.pg_dump(options).await?;
        let dump = pg_dump.schema(&self.source).await?;
        let last = if options.all { pg_dump.replication_objects(&self.source).await? } else { Vec::new() };
        let report = report::assess(self, options, databases, &dump, &last).await?;
        Ok((dump, report))
    }

    /// Returns the migration that an earlier run has begun.
    pub async fn resume(&self) -> anyhow::Result<Option<DatabaseMigration<'_>>> {
        let Some(target) = self.cluster.open_existing().await? else { return Ok(None) };
        let Some(state) = State::read(&target, SETTING).await? else { return Ok(None) };
        ensure!(
            state.source == self.source.id,
            "the database \"{}\" was migrated from another source",
            target.database
        );

        self.source.lock(&state.name).await?;
        Ok(Some(DatabaseMigration { pair: self, target, state }))
    }

    /// Loads the roles and the schema.
    pub async fn begin(&self, options: &MigrateOptions, dump: &SchemaDump) -> anyhow::Result<DatabaseMigration<'_>> {
        let source = &self.source;
        println!("Loading the roles and the schema of \"{}\".", source.database);
        let target = self.cluster.open_or_create(source).await?;
        let state = State::new(&source.id, dump.fingerprint());
        ensure!(schema::is_empty(&target).await?, "the database \"{}\" is not empty", target.database);

        let mut statements = schema::schema_statements(source, &target, dump).await?;
        statements.extend(schema::read_post_data(source).await?.removals);
        schema::commit(&target, &statements, &state, SETTING, options.skip_refused).await?;
        source.lock(&state.name).await?;
        Ok(DatabaseMigration { pair: self, target, state })
    }
}

/// A migration that has begun.
pub(super) struct DatabaseMigration<'a> {
    pub pair: &'a DatabasePair,
    pub target: TargetDatabase,
    /// The state at the start of this run.
    pub state: State,
}

impl DatabaseMigration<'_> {
    pub fn subscription(&self) -> Subscription<'_> {
        Subscription::new(&self.pair.source, &self.target, &self.state)
    }

    pub fn fence(&self) -> Fence<'_> {
        Fence::new(&self.pair.source, &self.state)
    }

    /// Checks a cut-over whose run has ended before it reported success, so that the application may have gone on at
    /// either side. Aborts the migration if they differ by now, and leaves the source read-only.
    pub async fn resume_cut_over(&self) -> anyhow::Result<()> {
        println!("The cut-over was interrupted, so the tables are compared again.");
        self.fence().raise().await?;
        if cut_over::verify_again(&self.pair.source, &self.target).await? {
            return Ok(());
        }

        self.give_up().await?;
        bail!(
            "the source or the cluster was written after the interrupted cut-over. If the application has used only \
             the cluster since, nothing is left to do. Otherwise --abort makes the source writable, and --restart also \
             empties the target database and starts again"
        )
    }

    /// Copies the settings that have changed since the start, and removes the subscription after the cut-over.
    pub async fn finish(&self, options: &MigrateOptions) -> anyhow::Result<()> {
        let source = &self.pair.source;
        let TargetDatabase { client, database, .. } = &self.target;
        let current = source.connect_again(&options.from).await?;
        SettingChanges::of_database(&current, client, database, MissingRoles::Ignored)
            .await?
            .apply(&self.target)
            .await?;

        report::print_different_roles(source, &self.target).await?;
        self.subscription().remove().await?;

        let mut statements = older_source::stem_updates(source).await?;
        if options.all {
            statements.extend(self.pair.pg_dump(options).await?.replication_objects(source).await?);
        }
        let state = State { phase: Phase::Complete, ..self.state.clone() };
        schema::commit(&self.target, &statements, &state, SETTING, options.skip_refused).await?;

        for remark in report::lasting_remarks(self.pair, options).await? {
            println!("Warning: {remark}");
        }
        Ok(())
    }

    async fn give_up(&self) -> anyhow::Result<()> {
        State { phase: Phase::Aborted, ..self.state.clone() }.write(&self.target).await?;
        self.subscription().abandon().await
    }

    /// Leaves the source in charge again. A complete migration keeps its state, which guards its rows from `--restart`.
    pub async fn abort(&self) -> anyhow::Result<()> {
        let database = &self.target.database;
        if self.state.phase == Phase::Complete {
            self.fence().lift().await?;
            println!("The migration of \"{database}\" was complete. What the cluster has written is not copied back.");
            return Ok(());
        }

        // The state goes first: no later run may take a writable source for a verified one.
        State { phase: Phase::Aborted, ..self.state.clone() }.write(&self.target).await?;
        self.fence().lift().await?;
        self.subscription().abandon().await?;
        println!("The migration of \"{database}\" is aborted. The source has no slot or publication of it any more.");
        Ok(())
    }

    /// Says how a database whose migration is complete can be moved once more.
    pub fn advice_to_move_again(&self, options: &MigrateOptions) -> &'static str {
        if options.all {
            "To move the source again, use a new cluster"
        } else if matches!(self.target.database.as_str(), "postgres" | "template1") {
            "To move the source again, name another database or cluster in --to"
        } else {
            "To move the source again, drop that database in the cluster, or name another in --to"
        }
    }

    /// Fails if the application may have written to the target.
    pub fn ensure_restartable(&self, options: &MigrateOptions) -> anyhow::Result<()> {
        let advice = match self.state.phase {
            Phase::Following | Phase::Aborted => return Ok(()),
            Phase::Verified => "Run the command without this flag to finish it, or use --abort first",
            Phase::Complete => self.advice_to_move_again(options),
        };
        bail!("the migration has passed its cut-over, so \"{}\" may be in use. {advice}", self.target.database)
    }

    /// Aborts the migration, and empties the target.
    pub async fn reset(self) -> anyhow::Result<()> {
        self.abort().await?;
        schema::reset_target(&self.target).await?;
        self.target.unlock().await.context("releasing the target database")
    }
}
