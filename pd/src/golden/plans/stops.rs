//! The commands of the golden scripts that are about planned stops.

use goldenscript::ArgumentConsumer;
use proto::{StoreId, wire};

use super::PlanScript;
use crate::{
    golden::{Output, number},
    stops::StopCheck,
    violations,
};

impl PlanScript {
    pub(super) fn run_stop_command(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Output {
        if name == "end-leases" {
            let due_stores = self.cluster.stop_leases.due_to_end(self.now, &self.cluster);
            for store in &due_stores {
                self.cluster.stop_leases.end(*store);
            }
            return Ok(format!("ended: {:?}", Vec::from_iter(due_stores.iter().map(|store| store.0))));
        }

        let store = StoreId(args.next_pos().ok_or("a store")?.parse()?);
        let record = self.cluster.store(store).ok_or("no such store")?.clone();
        if name == "restart" {
            self.cluster.put_store(wire::Store { boot_id: record.boot_id + 1, ..record });
            return Ok(String::new());
        }

        let answer = self.may_stop(store, number(args, "asked")?.unwrap_or(1_000));
        if args.take_key("reserve").is_some() && answer.may_stop {
            self.cluster.stop_leases.grant(self.now, store, record.boot_id);
        }

        let word = match answer {
            wire::MayStopResponse { may_stop: true, .. } => "yes",
            wire::MayStopResponse { is_provisional: true, .. } => "not yet",
            _ => "no",
        };
        Ok(if answer.reason.is_empty() { word.to_owned() } else { format!("{word}: {}", answer.reason) })
    }

    fn may_stop(&self, store: StoreId, asked_ms_ago: u64) -> wire::MayStopResponse {
        let replica_counts = violations::replica_counts(&self.cluster, &self.rules);
        let check = StopCheck {
            cluster: &self.cluster,
            operators: &self.operators,
            replica_count: &replica_counts,
            now: self.now,
            asked_ms_ago,
        };
        check.answer(store)
    }
}
