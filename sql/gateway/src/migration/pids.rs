//! Keeps the process ids of moved sessions from being given out again, also by a later process with the same prefix.
//!
//! The gateway that has given out an id reserves it in memory before its session leaves. Each gateway that accepts the
//! session adds itself to a stored record of the id, which has the format of an advisory lock's holders. A gateway that
//! starts reserves the ids of its prefix that have a record.
//!
//! A periodic sweep frees an id once none of the listed gateways has the session. If the session moves on meanwhile, the
//! record changes, and its deletion fails with a conflict.

use catalog::error::SqlResult;
use futures::future::BoxFuture;
use kv::ScanOptions;
use proto::KeyRange;

use crate::{
    Gateway,
    advisory::{
        commit_holders, decode_holders,
        holders::Holder,
        name::{pid_key, pid_of_key},
    },
    backend::pids_of,
    liveness::{LivenessRule, SessionList},
};

/// How many process ids one transaction of a sweep checks.
const SWEEP_BATCH_SIZE: usize = 1024;

impl Gateway {
    /// Reserves the process ids that sessions have taken away from earlier gateways with this one's prefix.
    pub(crate) async fn load_reserved_pids(&self) -> SqlResult<()> {
        let pids = pids_of(self.client().local_store().unwrap_or_default());
        let range = KeyRange::new(pid_key(pids.start), pid_key(pids.end));

        let txn = self.client().begin().await?;
        let mut scan = txn.scan(ScanOptions { range, ..ScanOptions::default() });
        while let Some(page) = scan.next_page().await? {
            for pid in page.rows.iter().filter_map(|(key, _)| pid_of_key(key)) {
                // The earlier gateways had the same limit, so all of them fit.
                self.backends.reserve_pid(pid);
            }
        }
        Ok(())
    }

    /// Frees the process ids of the sessions that have moved away from this node, and have ended since.
    pub fn sweep_reserved_pids(&self) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(async move {
            // These sessions have left before the records are read. So one without a record has ended here.
            let absent_pids = self.backends.absent_reserved_pids();
            for pids in absent_pids.chunks(SWEEP_BATCH_SIZE) {
                self.free_pids_of_ended_sessions(pids).await?;
            }
            Ok(())
        })
    }

    async fn free_pids_of_ended_sessions(&self, pids: &[u32]) -> SqlResult<()> {
        let txn = self.client().begin().await?;
        let records = txn.get_many(&Vec::from_iter(pids.iter().copied().map(pid_key))).await?;
        let sessions = SessionList::fetch(self.client()).await?;

        let mut ended_pids = Vec::new();
        for (pid, record) in pids.iter().zip(records) {
            if are_gone(&decode_holders(record)?, &sessions).await? {
                ended_pids.push(*pid);
            }
        }

        let deletions = Vec::from_iter(ended_pids.iter().map(|pid| (pid_key(*pid), Vec::new())));
        if commit_holders(txn, &deletions).await? {
            self.backends.free_pids(&ended_pids);
        }
        Ok(())
    }
}

async fn are_gone(copies: &[Holder], sessions: &SessionList) -> SqlResult<bool> {
    for copy in copies {
        if !sessions.liveness(copy.session, LivenessRule::Exit).await?.is_gone() {
            return Ok(false);
        }
    }
    Ok(true)
}
