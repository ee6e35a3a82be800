//! Sequences never go back: a branch of an earlier time hands out no number that its predecessors have handed out.
//!
//! Its sequences are advanced when it is made, and again when a rewind is renamed, because the old database is in use
//! until then. Like any change of a sequence, that is not rolled back.

use std::collections::BTreeSet;

use catalog::{
    CatalogSnapshot, Database,
    database::Predecessor,
    error::{SqlResult, SqlState},
    garbage::Garbage,
    store::{self, dropped, sequence},
};
use gateway::Gateway;
use kv::{Client, Txn, sequence::Value};
use proto::Timestamp;

/// Advances the sequences of `branch` to their last values in its predecessors. A value that has expired is left out.
pub async fn advance(gateway: &Gateway, branch: &Database) -> SqlResult<()> {
    if branch.predecessors.is_empty() {
        return Ok(());
    }
    let catalog = gateway.database_catalog(branch.id).await?;
    if catalog.sequences().next().is_none() {
        return Ok(());
    }

    let client = gateway.client();
    for &predecessor in &branch.predecessors {
        for ts in last_times(client, &catalog, predecessor).await? {
            match advance_to(client, &catalog, &client.begin_at(ts), predecessor).await {
                Err(error) if error.sqlstate == SqlState::SNAPSHOT_TOO_OLD => {}
                outcome => outcome?,
            }
        }
    }
    Ok(())
}

/// Returns the present, and the times just before a predecessor, or one of the `branch`'s sequences in it, was dropped.
async fn last_times(client: &Client, branch: &CatalogSnapshot, of: Predecessor) -> SqlResult<BTreeSet<Timestamp>> {
    let present = client.begin().await?;
    let mut times = BTreeSet::from([present.read_ts().await?]);

    let mut add = |storage: Option<Garbage>, note: dropped::DroppedNote| {
        let is_database = matches!(storage, Some(Garbage::Storage(id)) if id == of.unique_id);
        let object = note.object.filter(|object| object.database == of.id);
        if is_database || object.is_some_and(|object| branch.sequence(object.oid).is_some()) {
            times.insert(Timestamp(note.seen_ts));
        }
    };
    dropped::visit(&present, &mut add).await?;
    Ok(times)
}

/// Advances the sequences of `branch` to the values that `txn` sees in a predecessor.
async fn advance_to(client: &Client, branch: &CatalogSnapshot, txn: &Txn, predecessor: Predecessor) -> SqlResult<()> {
    let source = store::load(txn, predecessor.id).await?;
    if source.database_by_id(predecessor.id).map(Database::as_predecessor) != Some(predecessor) {
        return Ok(());
    }

    for own in Vec::from_iter(branch.sequences().cloned()) {
        let Some(other) = source.sequence(own.id).filter(|_| !own.options.cycle) else { continue };
        let used = sequence::stored_value(txn, other).await?;
        let current = sequence::current_value(client, &own).await?;

        let direction = i128::from(own.options.increment.signum());
        let position = |value: Value| (i128::from(value.last) * direction, value.called);
        let fits = (own.options.min..=own.options.max).contains(&used.last);
        if fits && position(used) > position(current) {
            sequence::set_value(client, branch.database_id(), &own, used.last, used.called).await?;
        }
    }
    Ok(())
}
