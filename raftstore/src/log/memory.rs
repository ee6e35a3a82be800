//! The Raft log in memory. A simulated crash keeps a prefix of the batches that were not synced.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use proto::{LogIndex, RegionId, Term};
use protobuf::Message;
use raft::eraftpb::{Entry, HardState};

use super::{LogBatch, LogEngine, LogError, LogState, Position, RegionLog};

#[derive(Clone, Default)]
struct InMemoryRegionLog {
    hard_state: HardState,
    truncated_position: Position,
    entries: VecDeque<Entry>,
}

impl InMemoryRegionLog {
    fn apply_log_write(&mut self, change: RegionLog) -> Result<(), LogError> {
        if let Some(hard_state) = change.hard_state {
            self.hard_state = hard_state;
        }

        // New entries replace the log's tail from their first index on, and must leave no gap.
        if let Some(first) = change.entries.first() {
            let kept_count = first.index.checked_sub(self.truncated_position.index.0 + 1);
            match kept_count {
                Some(kept_count) if kept_count as usize <= self.entries.len() => {
                    self.entries.truncate(kept_count as usize)
                }
                _ => return Err(LogError::Corrupt(format!("entry {} does not join the log", first.index))),
            }
            self.entries.extend(change.entries);
        }

        if let Some(truncated) = change.truncated {
            while self.entries.front().is_some_and(|e| e.index <= truncated.index.0) {
                self.entries.pop_front();
            }
            self.truncated_position = truncated;
        }
        Ok(())
    }

    fn last_position(&self) -> Position {
        self.entries
            .back()
            .map_or(self.truncated_position, |e| Position { index: LogIndex(e.index), term: Term(e.term) })
    }
}

type LogsByRegion = BTreeMap<RegionId, InMemoryRegionLog>;

#[derive(Default)]
struct MemoryLogState {
    logs_including_unsynced: LogsByRegion,
    /// The logs that would survive a crash; kept only when crashes are simulated.
    synced_logs: Option<LogsByRegion>,
    unsynced_batches: VecDeque<LogBatch>,
    synced_batch_count: u64,
}

/// An in-memory Raft log engine, for tests and the simulator.
#[derive(Default)]
pub struct MemoryLog {
    state: Mutex<MemoryLogState>,
}

impl MemoryLog {
    /// Creates a log that does not simulate crashes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a log that tracks unsynced batches, so that [`MemoryLog::after_crash`] can lose them.
    pub fn crashable() -> Self {
        MemoryLog {
            state: Mutex::new(MemoryLogState { synced_logs: Some(LogsByRegion::new()), ..MemoryLogState::default() }),
        }
    }

    /// How many batches a crash may lose now.
    pub fn unsynced(&self) -> usize {
        self.state.lock().unsynced_batches.len()
    }

    /// How many batches were ever synced. The simulator's sync ledger records it.
    pub fn synced_batches(&self) -> u64 {
        self.state.lock().synced_batch_count
    }

    /// Returns the log as a restart would find it if only the first `surviving` unsynced batches reached the disk. A
    /// log that is not [`MemoryLog::crashable`] keeps everything.
    pub fn after_crash(&self, surviving: usize) -> Self {
        let state = self.state.lock();
        let Some(synced) = &state.synced_logs else {
            return MemoryLog {
                state: Mutex::new(MemoryLogState {
                    logs_including_unsynced: state.logs_including_unsynced.clone(),
                    ..MemoryLogState::default()
                }),
            };
        };

        let mut logs = synced.clone();
        for batch in state.unsynced_batches.iter().take(surviving) {
            // Replaying the batch cannot fail, because it was already written successfully after the same earlier
            // batches.
            apply_log_batch(&mut logs, batch.clone()).expect("an accepted batch is accepted again");
        }

        let unsynced = VecDeque::new();
        let synced_batches = state.synced_batch_count;
        MemoryLog {
            state: Mutex::new(MemoryLogState {
                logs_including_unsynced: logs.clone(),
                synced_logs: Some(logs),
                unsynced_batches: unsynced,
                synced_batch_count: synced_batches,
            }),
        }
    }
}

fn apply_log_batch(logs: &mut LogsByRegion, batch: LogBatch) -> Result<(), LogError> {
    for (region, change) in batch.regions {
        if change.removed {
            logs.remove(&region);
            if let Some(truncated) = change.truncated {
                // The new log starts at `truncated`; the change's entries follow it.
                logs.insert(
                    region,
                    InMemoryRegionLog { truncated_position: truncated, ..InMemoryRegionLog::default() },
                );
            }
        }
        if change.hard_state.is_some() || change.truncated.is_some() || !change.entries.is_empty() {
            logs.entry(region).or_default().apply_log_write(change)?;
        }
    }
    Ok(())
}

impl LogEngine for MemoryLog {
    fn load(&self, region: RegionId) -> Result<Option<LogState>, LogError> {
        let state = self.state.lock();
        // An uninitialised replica that waits for a snapshot has only a hard state, which does not count as a log.
        let initialised =
            state.logs_including_unsynced.get(&region).filter(|log| log.truncated_position != Position::default());
        Ok(initialised.map(|log| LogState {
            hard_state: log.hard_state.clone(),
            truncated: log.truncated_position,
            last: log.last_position(),
        }))
    }

    fn hard_states_without_log(&self) -> Result<BTreeMap<RegionId, HardState>, LogError> {
        let state = self.state.lock();
        let uninitialised =
            state.logs_including_unsynced.iter().filter(|(_, log)| log.truncated_position == Position::default());
        Ok(uninitialised.map(|(region, log)| (*region, log.hard_state.clone())).collect())
    }

    fn entries(
        &self,
        region: RegionId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
        into: &mut Vec<Entry>,
    ) -> Result<(), LogError> {
        let state = self.state.lock();
        let missing = || LogError::Corrupt(format!("{region}: entries {low}..{high} are not all there"));
        let log = state.logs_including_unsynced.get(&region).ok_or_else(missing)?;
        let skip = low.0.checked_sub(log.truncated_position.index.0 + 1).ok_or_else(missing)? as usize;
        let take = high.0.saturating_sub(low.0) as usize;
        if log.entries.len() < skip + take {
            return Err(missing());
        }

        let mut bytes = 0;
        for (i, entry) in log.entries.range(skip..skip + take).enumerate() {
            bytes += u64::from(entry.compute_size());
            // The first entry is returned whatever its size, so that the caller makes progress.
            if i > 0 && bytes > max_bytes {
                break;
            }
            into.push(entry.clone());
        }
        Ok(())
    }

    fn write(&self, batch: LogBatch, sync: bool) -> Result<(), LogError> {
        let mut state = self.state.lock();
        if state.synced_logs.is_some() {
            state.unsynced_batches.push_back(batch.clone());
        }
        apply_log_batch(&mut state.logs_including_unsynced, batch)?;
        drop(state);
        if sync { self.sync() } else { Ok(()) }
    }

    fn sync(&self) -> Result<(), LogError> {
        let mut state = self.state.lock();
        let unsynced = std::mem::take(&mut state.unsynced_batches);
        state.synced_batch_count += unsynced.len() as u64;
        if let Some(synced) = &mut state.synced_logs {
            for batch in unsynced {
                apply_log_batch(synced, batch)?;
            }
        }
        Ok(())
    }

    fn purge(&self) -> Result<(), LogError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{super::contract, *};

    #[test]
    fn passes_the_contract() {
        contract::run_contract_tests(&|| Arc::new(MemoryLog::new()));
        contract::run_contract_tests(&|| Arc::new(MemoryLog::crashable()));
    }

    #[test]
    fn a_crash_loses_a_suffix_of_what_was_not_synced() {
        let log = MemoryLog::crashable();
        contract::bootstrap_region(&log, 1);
        log.write(contract::build_append_batch(1, 6, &[1, 1]), true).unwrap();
        log.write(contract::build_append_batch(1, 8, &[1]), false).unwrap();
        log.write(contract::build_append_batch(1, 7, &[2, 2, 2]), false).unwrap();
        assert_eq!(log.unsynced(), 2);
        let last = |log: &MemoryLog| log.load(RegionId(1)).unwrap().unwrap().last;
        assert_eq!(last(&log), Position { index: LogIndex(9), term: Term(2) });
        assert_eq!(last(&log.after_crash(1)), Position { index: LogIndex(8), term: Term(1) });
        assert_eq!(last(&log.after_crash(0)), Position { index: LogIndex(7), term: Term(1) });
    }
}
