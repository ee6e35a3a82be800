//! How far a migration has come. It is stored as a setting of the target database, which is transactional, and which
//! leaves the database's schemas as the source has them.

use std::collections::BTreeMap;

use anyhow::Context;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio_postgres::Client;
use uuid::Uuid;

use super::servers::{TargetDatabase, digest};

/// The start of the names of the settings.
pub(super) const SETTING_PREFIX: &str = "flaredb_migrate.";
/// The setting with the state of a database's migration.
pub(super) const SETTING: &str = "flaredb_migrate.state";
/// The setting of the database `postgres` with the state of what belongs to no database.
pub(super) const CLUSTER_SETTING: &str = "flaredb_migrate.cluster";
/// The start of the names of a migration's publication, slot and subscription.
pub(super) const NAME_PREFIX: &str = "flaredb_migrate_";

/// The last step of a migration that has committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The schema is loaded. The subscription copies or follows, or is yet to be created.
    Following,
    /// All tables were found equal at the cut-over. The subscription and its slot may still exist.
    Verified,
    /// Nothing of the migration is left but its state.
    Complete,
    /// The user has given up. The subscription and its slot may still exist.
    Aborted,
}

impl Phase {
    const ALL: [Phase; 4] = [Phase::Following, Phase::Verified, Phase::Complete, Phase::Aborted];

    fn name(self) -> &'static str {
        match self {
            Phase::Following => "following",
            Phase::Verified => "verified",
            Phase::Complete => "complete",
            Phase::Aborted => "aborted",
        }
    }
}

/// The phases of a cluster's migrations, by the names of their target databases.
pub(super) type Phases = BTreeMap<String, Phase>;

/// Reads the phases of all migrations, without waiting for the runs that work on them.
pub(super) async fn read_phases(cluster: &Client) -> anyhow::Result<Phases> {
    let query = "SELECT datname::text, setconfig FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
                 WHERE setrole = 0";
    let mut phases = Phases::new();
    for row in cluster.query(query, &[]).await? {
        if let Some(state) = stored_text(&row.try_get::<_, Vec<String>>(1)?, SETTING).and_then(State::decode) {
            phases.insert(row.try_get(0)?, state.phase);
        }
    }
    Ok(phases)
}

/// Returns the value of the setting `name` in a `setconfig`.
fn stored_text<'a>(settings: &'a [String], name: &str) -> Option<&'a str> {
    settings.iter().find_map(|setting| setting.strip_prefix(name)?.strip_prefix('='))
}

/// The stored state of a migration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct State {
    pub phase: Phase,
    /// The name of the publication, the slot and the subscription. It is random, so that one source can be migrated
    /// into several clusters at once.
    pub name: String,
    /// The id of the source's database.
    pub source: String,
    /// The fingerprint of the source's schema that the target has.
    pub schema: String,
}

impl State {
    /// Returns the state of a new migration.
    pub fn new(source: &str, schema: String) -> State {
        let name = format!("{NAME_PREFIX}{}", digest(&Uuid::new_v4().to_string()));
        State { phase: Phase::Following, name, source: source.to_owned(), schema }
    }

    fn encode(&self) -> String {
        format!("{} {} {} {}", self.phase.name(), self.name, self.source, self.schema)
    }

    fn decode(text: &str) -> Option<State> {
        let [phase, name, source, schema] = <[&str; 4]>::try_from(Vec::from_iter(text.split(' '))).ok()?;
        let phase = Phase::ALL.into_iter().find(|candidate| candidate.name() == phase)?;
        // The name goes into statements without quotes.
        let is_plain = name.strip_prefix(NAME_PREFIX)?.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_plain.then(|| State { phase, name: name.to_owned(), source: source.to_owned(), schema: schema.to_owned() })
    }

    /// Returns the state in the setting `name` of `target`, or `None` if no migration has begun.
    pub async fn read(target: &TargetDatabase, name: &str) -> anyhow::Result<Option<State>> {
        let query = "SELECT setconfig FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
                     WHERE datname = current_database() AND setrole = 0";
        let Some(row) = target.client.query_opt(query, &[]).await? else { return Ok(None) };
        let settings: Vec<String> = row.try_get(0)?;
        let stored = stored_text(&settings, name);
        stored.map(|text| State::decode(text).with_context(|| format!("the setting {name} is damaged"))).transpose()
    }

    /// Returns the statement that stores the state in the setting `name` of `target`.
    pub fn statement(&self, target: &TargetDatabase, name: &str) -> String {
        let database = escape_identifier(&target.database);
        format!("ALTER DATABASE {database} SET {name} = {}", escape_literal(&self.encode()))
    }

    /// Stores the state of the migration into `target`.
    pub async fn write(&self, target: &TargetDatabase) -> anyhow::Result<()> {
        Ok(target.client.batch_execute(&self.statement(target, SETTING)).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_read_back() {
        for phase in Phase::ALL {
            let state = State { phase, ..State::new("7/5", digest("schema")) };
            assert_eq!(State::decode(&state.encode()), Some(state));
        }
        assert_eq!(State::decode("following flaredb_migrate_1;DROP 7/5 0"), None);
    }
}
