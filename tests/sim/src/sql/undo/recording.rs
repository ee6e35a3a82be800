//! A backup and its change log, in memory instead of files. Any node takes the next step.

use std::{collections::BTreeMap, future::ready, sync::Arc, time::Duration};

use backup::cluster::{self, BackupPlan, ChangeLog};
use catalog::error::SqlError;
use gateway::Gateway;
use kv::SortedRun;
use parking_lot::Mutex;
use proto::{KeyRange, Timestamp, wire::LoggedChange};

use super::Items;

/// The service safe point of the log.
const SERVICE: &str = "recording";

pub(super) struct Backup {
    pub plan: BackupPlan,
    pub runs: Vec<SortedRun>,
}

#[derive(Default)]
struct State {
    backup: Option<Arc<Backup>>,
    /// The changes of each step, by the timestamp at which it ends.
    steps: BTreeMap<Timestamp, Vec<LoggedChange>>,
    /// The table at the end of the log.
    items: Items,
}

impl State {
    fn position(&self) -> Option<Timestamp> {
        self.steps.keys().next_back().copied().or(self.backup.as_ref().map(|backup| backup.plan.ts))
    }
}

/// What a source has stored for its standby.
#[derive(Default)]
pub struct Recording(Mutex<State>);

impl Recording {
    /// Takes the backup, or else one step of the log. Fails with 40001 if another session has done so meanwhile.
    pub(super) async fn advance(&self, gateway: &Gateway) -> Result<(), SqlError> {
        let since = self.0.lock().position();
        let client = gateway.client();
        let hold = |ts| client.set_service_safe_point(SERVICE, ts, Duration::from_hours(1));

        let Some(since) = since else {
            let backup = take_backup(gateway).await?;
            let ts = backup.plan.ts;
            self.store(None, |state| state.backup = Some(Arc::new(backup)))?;
            // Until this succeeds, the backup's own snapshot stays.
            hold(ts).await?;
            return cluster::end_backup(gateway, ts).await;
        };

        let mut log = ChangeLog::open(client.clone(), since).await?;
        let changes = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&changes);
        log.step(move |page| {
            sink.lock().extend(page);
            ready(Ok::<_, SqlError>(()))
        })
        .await?;
        self.store(Some(since), |state| _ = state.steps.insert(log.position(), std::mem::take(&mut changes.lock())))?;
        Ok(hold(log.position()).await?)
    }

    fn store(&self, since: Option<Timestamp>, change: impl FnOnce(&mut State)) -> Result<(), SqlError> {
        let mut state = self.0.lock();
        if state.position() != since {
            return Err(SqlError::serialization("Another session has taken the step."));
        }
        change(&mut state);
        Ok(())
    }

    pub(super) fn finish(&self, items: Items) {
        self.0.lock().items = items;
    }

    pub(super) fn backup(&self) -> Arc<Backup> {
        self.0.lock().backup.clone().expect("the source has passed its check")
    }

    pub(super) fn final_items(&self) -> Items {
        self.0.lock().items.clone()
    }

    /// Returns the newest change of each key in the `count` steps after `since`, those of the catalog first, and the
    /// timestamp at which they end. `None` at the end of the log.
    pub(super) fn net_changes(&self, since: Timestamp, count: usize) -> Option<(Vec<LoggedChange>, Timestamp)> {
        let state = self.0.lock();
        let steps = Vec::from_iter(state.steps.iter().filter(|(until, _)| **until > since).take(count));
        let mut changes = Vec::from_iter(steps.iter().flat_map(|(_, changes)| changes.iter().cloned()));
        changes.sort_by_key(|change| change.commit_ts);

        let is_data = |key: &[u8]| cluster::data_ranges().iter().any(|range| range.contains(key));
        let newest = BTreeMap::from_iter(changes.into_iter().map(|it| ((is_data(&it.key), it.key.clone()), it)));
        Some((newest.into_values().collect(), *steps.last()?.0))
    }
}

async fn take_backup(gateway: &Gateway) -> Result<Backup, SqlError> {
    let plan = cluster::begin_backup(gateway).await?;
    let mut runs = Vec::new();
    for range in &plan.ranges {
        let mut start = Some(range.start.clone());
        while let Some(from) = start {
            let (run, next) = cluster::export(gateway, plan.ts, KeyRange::new(from, range.end.clone())).await?;
            runs.push(run);
            start = next;
        }
    }
    Ok(Backup { plan, runs })
}
