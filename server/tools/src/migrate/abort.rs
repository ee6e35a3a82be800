//! `--abort`: leaves the source in charge again.
//!
//! An abort may wait for another run, and that run's fence may end its connection. If the cut-over succeeds meanwhile,
//! the application may be using the cluster, and the user has not asked to undo that. So the phases are read before
//! any waiting, and once for all attempts.

use anyhow::ensure;

use super::{
    database::DatabasePair,
    fence,
    state::{Phase, Phases},
};

/// Aborts the migration of each of `pairs`, which are locked. `first_seen` are the phases at the command's start.
pub(super) async fn run(pairs: &[DatabasePair], first_seen: &Phases) -> anyhow::Result<()> {
    let mut migrations = Vec::new();
    for pair in pairs {
        let migration = pair.resume().await;
        if !matches!(migration, Ok(Some(_))) {
            fence::print_removal(&pair.source).await?;
        }
        migrations.extend(migration?);
    }
    ensure!(!migrations.is_empty(), "there is no migration into \"{}\"", pairs[0].cluster.database);

    for migration in &migrations {
        let database = &migration.target.database;
        let phase = migration.state.phase;
        ensure!(
            matches!(phase, Phase::Following | Phase::Aborted) || first_seen.get(database) == Some(&phase),
            "another run has cut \"{database}\" over while this one waited, so the application may be using the \
             cluster. Nothing was changed. To go back to the source all the same, run --abort again"
        );
    }

    for migration in &migrations {
        migration.abort().await?;
    }
    Ok(())
}
