//! Hands out the storage ids of temporary tables and sequences, and reclaims their rows.
//!
//! An id belongs to its session until a commit drops its table, the transaction that drew it ends without using it, or
//! the session ends. A periodic pass deletes what was released: a whole block with its garbage note if no id of it is in
//! use, and otherwise the gaps between those that are. So the work does not grow with the number of dropped tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Weak,
    time::Duration,
};

use catalog::{
    CatalogSnapshot,
    descriptor::TEMPORARY,
    error::SqlResult,
    garbage::Garbage,
    store::temporary_storage::{BLOCK_SIZE, reserve_block},
};

use crate::{Gateway, config::GatewayConfig};

/// The pause between two passes that reclaim the rows of dropped temporary tables.
const RECLAIM_PAUSE: Duration = Duration::from_secs(5);

/// The state of a gateway's temporary storage ids.
#[derive(Default)]
pub(crate) struct TemporaryStorage {
    /// The first id that was not drawn yet, by the first id of each block.
    blocks: BTreeMap<u64, u64>,
    used_ids: BTreeSet<u64>,
    /// The ids that were released since the last pass.
    released_ids: BTreeSet<u64>,
    /// The ids of each session, by the name of its temporary schema.
    sessions: BTreeMap<String, SessionIds>,
}

#[derive(Default)]
struct SessionIds {
    committed_ids: BTreeSet<u64>,
    /// The ids that the open transaction has drawn.
    new_ids: Vec<u64>,
}

impl TemporaryStorage {
    /// Draws an id from the newest block; `None` if that is used up.
    fn draw(&mut self, schema: &str) -> Option<u64> {
        let (first_id, next_id) = self.blocks.iter_mut().next_back()?;
        if *next_id == first_id + BLOCK_SIZE {
            return None;
        }

        let id = *next_id;
        *next_id += 1;
        self.used_ids.insert(id);
        self.sessions.entry(schema.to_owned()).or_default().new_ids.push(id);
        Some(id)
    }

    fn release(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            self.used_ids.remove(&id);
            self.released_ids.insert(id);
        }
    }

    fn end_transaction(&mut self, schema: &str, is_used: impl Fn(u64) -> bool, dropped_ids: &[u64]) {
        let Some(session) = self.sessions.get_mut(schema) else { return };
        let (kept_ids, mut unused_ids): (Vec<u64>, Vec<u64>) = session.new_ids.drain(..).partition(|id| is_used(*id));
        session.committed_ids.extend(kept_ids);

        // A cascade may drop another session's table, whose id stays with that session.
        for id in dropped_ids {
            unused_ids.extend(session.committed_ids.take(id));
        }
        self.release(unused_ids);
    }

    fn end_session(&mut self, schema: &str) {
        if let Some(session) = self.sessions.remove(schema) {
            self.release(session.committed_ids.into_iter().chain(session.new_ids));
        }
    }

    /// Returns what can be deleted now, and forgets it.
    fn take_garbage(&mut self) -> Vec<Garbage> {
        let released_ids = std::mem::take(&mut self.released_ids);
        let mut garbage = Vec::new();
        for (first_id, next_id) in std::mem::take(&mut self.blocks) {
            if self.used_ids.range(first_id..next_id).next().is_none() {
                garbage.push(Garbage::TemporaryBlock(first_id));
                continue;
            }
            self.blocks.insert(first_id, next_id);

            let mut end = first_id;
            while let Some(&id) = released_ids.range(end..next_id).next() {
                let start = self.used_ids.range(first_id..id).next_back().map_or(first_id, |used_id| used_id + 1);
                end = self.used_ids.range(id..next_id).next().copied().unwrap_or(next_id);
                garbage.push(Garbage::TemporaryIds(start, end));
            }
        }
        garbage
    }
}

/// Deletes the rows of dropped temporary tables, until the gateway is dropped.
pub(crate) async fn reclaim(gateway: Weak<Gateway>, config: GatewayConfig) {
    loop {
        config.clock.sleep(RECLAIM_PAUSE).await;
        let Some(gateway) = gateway.upgrade() else { return };
        let garbage = gateway.garbage().temporary.take_garbage();
        gateway.schedule_deletion(garbage);
    }
}

impl Gateway {
    /// Returns the name of the temporary schema of this gateway's session with the process id `pid`.
    pub fn temporary_schema(&self, pid: u32) -> String {
        format!("{TEMPORARY}{}_{pid}", self.id())
    }

    /// Draws the storage id for a table, or for the value of a sequence, in `schema`. `catalog` is the statement's.
    pub async fn draw_storage_id(&self, catalog: &CatalogSnapshot, schema: &str) -> SqlResult<u64> {
        if !schema.starts_with(TEMPORARY) || *catalog.searched().temporary != *schema {
            return self.new_storage_ids(1).await;
        }

        let mut new_block = None;
        loop {
            let id = {
                let storage = &mut self.garbage().temporary;
                storage.blocks.extend(new_block.map(|first_id| (first_id, first_id)));
                storage.draw(schema)
            };
            match id {
                Some(id) => return Ok(id),
                None => new_block = Some(reserve_block(self.client(), self.id()).await?),
            }
        }
    }

    /// Ends a transaction of the session with this process id. Of the temporary storage ids that it has drawn, those for
    /// which `is_used` holds stay. The others are reclaimed, and so are `dropped_ids`.
    pub fn settle_temporary_storage(&self, pid: u32, is_used: impl Fn(u64) -> bool, dropped_ids: &[u64]) {
        let schema = self.temporary_schema(pid);
        self.garbage().temporary.end_transaction(&schema, is_used, dropped_ids);
    }

    /// Reclaims all temporary storage of a session that has ended.
    pub(crate) fn release_temporary_storage(&self, pid: u32) {
        let schema = self.temporary_schema(pid);
        self.garbage().temporary.end_session(&schema);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_tables_are_reclaimed_in_runs_around_those_in_use() {
        let mut storage = TemporaryStorage::default();
        assert_eq!(storage.draw("a"), None);
        storage.blocks.insert(0, 0);

        for expected_id in 0..BLOCK_SIZE {
            assert_eq!(storage.draw("a"), Some(expected_id));
            storage.end_transaction("a", |id| [7, 9].contains(&id), &[]);
        }
        assert_eq!(storage.draw("a"), None);
        let runs = [(0, 7), (8, 9), (10, BLOCK_SIZE)].map(|(start, end)| Garbage::TemporaryIds(start, end));
        assert_eq!(storage.take_garbage(), runs);
        assert_eq!(storage.take_garbage(), []);

        storage.end_transaction("b", |_| false, &[7]);
        storage.end_transaction("a", |_| false, &[9]);
        assert_eq!(storage.take_garbage(), [Garbage::TemporaryIds(8, BLOCK_SIZE)]);

        storage.end_session("a");
        assert_eq!(storage.take_garbage(), [Garbage::TemporaryBlock(0)]);
        assert!(storage.blocks.is_empty() && storage.sessions.is_empty());
    }
}
