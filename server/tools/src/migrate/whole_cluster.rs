//! What `--all` moves beside the databases: the roles, the configuration, and the KV service.
//!
//! The roles and the settings go first, so that the databases are loaded under the source's placement. The login rules
//! go last, because they may shut this command out. Each of the two commits stores a [`State`] for the cluster.

use anyhow::{Context, ensure};
use postgres_protocol::escape::escape_identifier;

use super::{
    MigrateOptions,
    database::DatabasePair,
    login_rules,
    namespaces::{self, KvService},
    report::AssessmentReport,
    schema::{self, PasswordTransfer},
    script::Statement,
    servers::{SourceDatabase, TargetDatabase, query_texts},
    setting_changes::{MissingRoles, SettingChanges},
    state::{CLUSTER_SETTING, Phase, State},
    tables::IS_USER_RELATION,
};

/// The built-in database that is moved only if it has been added to.
const TEMPLATE: &str = "template1";

/// Selects the databases, and whether each takes connections.
const DATABASES: &str = "SELECT datname::text, datallowconn FROM pg_database WHERE datname <> 'template0' ORDER BY 1";

/// Selects a row if users have created anything in the current database. `{USER}` stands for the condition on the
/// schema `n`.
const USER_OBJECTS: &str = "
    SELECT '' FROM pg_namespace n WHERE {USER} AND (nspname <> 'public' OR n.oid IN (
        SELECT relnamespace FROM pg_class UNION ALL SELECT pronamespace FROM pg_proc
        UNION ALL SELECT typnamespace FROM pg_type UNION ALL SELECT collnamespace FROM pg_collation))
    UNION ALL SELECT '' FROM pg_extension WHERE extname <> 'plpgsql'
    UNION ALL SELECT '' FROM pg_largeobject_metadata LIMIT 1";

const NAMESPACE_GRANTS: &str = "
    SELECT format('GRANT %s ON NAMESPACE %I TO %s',
                  concat_ws(', ', CASE WHEN may_select THEN 'SELECT' END, CASE WHEN may_update THEN 'UPDATE' END),
                  namespace, CASE grantee WHEN 'PUBLIC' THEN grantee ELSE quote_ident(grantee) END)
    FROM flaredb.namespace_grants WHERE may_select OR may_update ORDER BY 1";

/// Returns whether users have created anything in the source's database.
pub(super) async fn has_user_objects(source: &SourceDatabase) -> anyhow::Result<bool> {
    Ok(!query_texts(&source.client, &USER_OBJECTS.replace("{USER}", IS_USER_RELATION)).await?.is_empty())
}

/// Returns the names of the databases to move. `template1` is one of them only if it has been added to.
pub(super) async fn databases(source: &SourceDatabase, options: &MigrateOptions) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for row in source.client.query(DATABASES, &[]).await? {
        let name: String = row.try_get(0)?;
        if options.exclude_database.contains(&name) {
            continue;
        }

        let advice = format!("to leave the database \"{name}\" out, use --exclude-database");
        ensure!(row.try_get::<_, bool>(1)?, "a database of the source takes no connections; {advice}");
        if name == TEMPLATE {
            let template = SourceDatabase::connect(&options.from, Some(&name)).await.context(advice)?;
            if !has_user_objects(&template).await? {
                continue;
            }
        }
        names.push(name);
    }

    ensure!(!names.is_empty(), "--exclude-database leaves no database to move");
    Ok(names)
}

/// The part of a migration that belongs to no database.
pub(super) struct WholeCluster<'a> {
    /// Any database of the source.
    source: &'a SourceDatabase,
    /// The cluster's database `postgres`.
    target: TargetDatabase,
    /// The database of which only the settings are moved.
    template: Option<&'static str>,
    /// `None` before the roles and the settings are copied.
    state: Option<State>,
}

impl<'a> WholeCluster<'a> {
    /// `pairs` are the databases that are moved.
    pub async fn open(pairs: &'a [DatabasePair], options: &MigrateOptions) -> anyhow::Result<Self> {
        let DatabasePair { source, cluster } = &pairs[0];
        let target = cluster.open_for_whole_cluster().await?;
        let state = State::read(&target, CLUSTER_SETTING).await?;
        let is_same = state.as_ref().is_none_or(|state| state.source == source.system_id);
        ensure!(is_same, "the cluster was migrated from another source");

        let mut named = pairs.iter().map(|pair| &pair.source.database).chain(&options.exclude_database);
        let template = if named.any(|name| name == TEMPLATE) { None } else { Some(TEMPLATE) };
        Ok(WholeCluster { source, target, template, state })
    }

    pub fn has_begun(&self) -> bool {
        self.state.is_some()
    }

    /// Returns the KV services of the source and of the target.
    async fn kv_services(&self, options: &MigrateOptions) -> anyhow::Result<(KvService, KvService)> {
        let source_certs = options.from_certs_dir.as_deref();
        let source = KvService::connect(&self.source.client, options.from_endpoint.as_deref(), source_certs).await?;
        let target_certs = options.to_certs_dir.as_deref();
        let target = KvService::connect(&self.target.client, options.to_endpoint.as_deref(), target_certs).await?;
        Ok((source, target))
    }

    /// Returns the statements that copy the roles, the settings and the grants on namespaces, and remarks about them.
    async fn first_statements(&self) -> anyhow::Result<(Vec<Statement>, Vec<String>)> {
        let mut statements = schema::create_role_statements(self.source, &self.target).await?;
        if self.source.is_flaredb {
            let grants = query_texts(&self.source.client, NAMESPACE_GRANTS).await?;
            statements.extend(grants.into_iter().map(Statement::new));
        }

        let (settings, mut remarks) =
            SettingChanges::of_cluster(self.source, &self.target.client, self.template, MissingRoles::Created).await?;
        statements.extend(settings.statements());
        remarks.extend(settings.remarks());
        Ok((statements, remarks))
    }

    /// Copies the settings that have changed since the start, unless the migration is complete.
    pub async fn update_settings(&self, options: &MigrateOptions) -> anyhow::Result<()> {
        if self.unfinished().is_none() {
            return Ok(());
        }

        let source = self.source.connect_again(&options.from).await?;
        let (settings, _) =
            SettingChanges::of_cluster(&source, &self.target.client, self.template, MissingRoles::Ignored).await?;
        settings.apply(&self.target).await
    }

    /// Tries all statements in a transaction that is rolled back.
    pub async fn assess(&self, options: &MigrateOptions) -> anyhow::Result<AssessmentReport> {
        let (mut statements, mut remarks) = self.first_statements().await?;
        let (rules, refusals) = login_rules::read(self.source).await?;
        statements.extend(rules);

        self.target.client.batch_execute("BEGIN").await?;
        let mut diagnostics = schema::try_statements(&self.target, &statements).await?;
        self.target.client.batch_execute("ROLLBACK").await?;
        diagnostics.refusals.extend(refusals);

        let mut blockers = Vec::new();
        if PasswordTransfer::between(self.source, &self.target.client).await? == PasswordTransfer::Unused {
            blockers.push("The source's roles have passwords. Give the cluster's role postgres one first.".to_owned());
        }

        if self.source.is_flaredb {
            let advice = "to list the KV namespaces, --from-endpoint, --to-endpoint, --from-certs-dir and \
                          --to-certs-dir say how to reach the gRPC ports";
            let (source, target) = self.kv_services(options).await?;
            let present = target.namespaces().await.context(advice)?;
            for namespace in source.namespaces().await.context(advice)? {
                let name = escape_identifier(&namespace.name);
                if !self.has_begun() && present.iter().any(|other| other.name == namespace.name) {
                    blockers.push(format!("The cluster has the KV namespace {name} already."));
                }
                remarks.push(format!("The KV namespace {name} is copied at the cut-over. Stop its writers yourself."));
            }
            remarks.push("The backup schedule is not moved. The new backups need a location of their own.".to_owned());
        } else {
            remarks.push("pg_hba.conf and pg_ident.conf are not moved. Set the login rules yourself.".to_owned());
        }

        let subject = "The roles and the settings of the server are moved.".to_owned();
        Ok(AssessmentReport { subject, blockers, diagnostics, remarks, ..AssessmentReport::default() })
    }

    /// Copies the roles and the settings, unless an earlier run has.
    pub async fn begin(&mut self, options: &MigrateOptions) -> anyhow::Result<()> {
        if self.has_begun() {
            return Ok(());
        }

        println!("Loading the roles and the settings.");
        let (statements, _) = self.first_statements().await?;
        let state = State::new(&self.source.system_id, "-".to_owned());
        schema::commit(&self.target, &statements, &state, CLUSTER_SETTING, options.skip_refused).await?;
        self.state = Some(state);
        Ok(())
    }

    /// Returns the state, unless the migration is complete. The application may then have written to the cluster.
    fn unfinished(&self) -> Option<&State> {
        self.state.as_ref().filter(|state| state.phase != Phase::Complete)
    }

    /// Copies the keys and values of the KV service, unless an earlier run has. The application may have changed them since.
    pub async fn cut_over(&self, options: &MigrateOptions) -> anyhow::Result<()> {
        let Some(state) = self.state.as_ref().filter(|state| state.phase == Phase::Following) else { return Ok(()) };
        if self.source.is_flaredb {
            let (source, target) = self.kv_services(options).await?;
            namespaces::copy(&source, &target, options.quiet_period).await?;
        }
        self.store_state(&State { phase: Phase::Verified, ..state.clone() }).await
    }

    /// Makes the next cut-over copy the keys and values again.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        let Some(state) = self.unfinished() else { return Ok(()) };
        let state = State { phase: Phase::Following, ..state.clone() };
        self.store_state(&state).await?;
        self.state = Some(state);
        Ok(())
    }

    async fn store_state(&self, state: &State) -> anyhow::Result<()> {
        schema::commit(&self.target, &[], state, CLUSTER_SETTING, false).await
    }

    /// Sets the login rules.
    pub async fn finish(&self, options: &MigrateOptions) -> anyhow::Result<()> {
        let Some(state) = self.unfinished() else { return Ok(()) };
        let (rules, refusals) = login_rules::read(self.source).await?;
        ensure!(options.skip_refused || refusals.is_empty(), "{}", refusals.concat());

        let state = State { phase: Phase::Complete, ..state.clone() };
        schema::commit(&self.target, &rules, &state, CLUSTER_SETTING, options.skip_refused).await
    }
}
