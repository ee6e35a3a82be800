//! A server that runs scripts one after another, each in a new database.
//!
//! After a script, its databases and roles are dropped. All else that the databases of a cluster have in common must
//! then be as it was at the start, so that no script depends on those before it.

use anyhow::{Context, Result, ensure};
use tests::cluster::rows;
use tokio_postgres::Client;

use crate::engine::{DEFAULT_DATABASE, Database, Instance, block_on};

/// The name of each script's database.
const SCRIPT_DATABASE: &str = "script";

/// Returns the statements that drop what scripts have created, in the order in which they must run.
const DROP_STATEMENTS: &str = "
    SELECT format('DROP DATABASE %I WITH (FORCE)', datname) FROM pg_database
        WHERE datname NOT IN ('postgres', 'template0', 'template1');
    SELECT format('DROP ROLE %I', rolname) FROM pg_roles WHERE rolname <> 'postgres' AND NOT starts_with(rolname, 'pg_')";

/// Returns the state that belongs to no single database.
const CLUSTER_STATE: &str = "
    SELECT datname, datdba, datconnlimit, datacl FROM pg_database;
    SELECT * FROM pg_authid;
    SELECT roleid, member FROM pg_auth_members;
    SELECT * FROM pg_db_role_setting;
    SELECT * FROM pg_shdescription;
    SELECT name, setting FROM pg_settings WHERE source <> 'default';
    SELECT gid FROM pg_prepared_xacts;
    SELECT slot_name FROM pg_replication_slots";

pub struct SharedServer {
    instance: Instance,
    /// The result of [`CLUSTER_STATE`] before the first script.
    initial_state: String,
}

impl SharedServer {
    /// Takes a server on which nothing has run yet.
    pub fn new(instance: Instance) -> SharedServer {
        let initial_state = with_client(&instance, async |client| rows(client, CLUSTER_STATE).await);
        SharedServer { instance, initial_state }
    }

    /// Creates the database for the next script. Panics unless the server is new or has been reset.
    pub fn create_database(&self) -> Database<'_> {
        let create = format!("CREATE DATABASE {SCRIPT_DATABASE}");
        with_client(&self.instance, async |client| rows(client, &create).await);

        if let Instance::FlareDb(cluster) = &self.instance {
            cluster.split_at_next_ids().expect("the regions are split");
        }
        self.instance.database(SCRIPT_DATABASE)
    }

    /// Drops the last script's databases and roles. Fails if that does not restore the server's initial state.
    pub fn reset(&self) -> Result<()> {
        with_client(&self.instance, async |client| {
            for statement in rows(client, DROP_STATEMENTS).await.lines() {
                client.batch_execute(statement).await.with_context(|| statement.to_owned())?;
            }

            let state = rows(client, CLUSTER_STATE).await;
            let diff = similar::TextDiff::from_lines(&self.initial_state, &state);
            ensure!(state == self.initial_state, "the cluster's state has changed:\n{}", diff.unified_diff());
            Ok(())
        })
    }
}

/// Runs `work` in a session that ends afterwards, so that no script sees it.
fn with_client<T>(instance: &Instance, work: impl AsyncFnOnce(&Client) -> T) -> T {
    block_on(async {
        let client = instance.database(DEFAULT_DATABASE).connect(0).await;
        work(&client).await
    })
}
