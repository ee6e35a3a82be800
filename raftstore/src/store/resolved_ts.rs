//! Sends and receives resolved timestamps for follower reads; see [`crate::region::resolved_ts`].

use std::collections::BTreeMap;

use proto::{Epoch, LogIndex, RegionId, StoreId, Timestamp, wire};

use super::StoreCore;
use crate::{
    clock::Instant,
    region::{outbox::Outbox, resolved_ts::ResolvedTsMark},
};

/// The maximum number of regions in one resolved timestamp message, which keeps it at some tens of kilobytes.
const MAX_REGIONS_PER_MESSAGE: usize = 2048;

impl StoreCore {
    /// Tells the followers of `regions` that they may serve reads up to `ts`, once they reach the leader's applied
    /// index. Regions for which this store holds no leader lease are skipped. The caller guarantees that no later write
    /// is visible at `ts`.
    pub(super) fn broadcast_resolved_ts(
        &mut self,
        now: Instant,
        ts: Timestamp,
        regions: &[(RegionId, Epoch)],
        out: &mut Outbox,
    ) {
        let mut by_store = BTreeMap::<StoreId, Vec<wire::ResolvedRegion>>::new();
        for (id, epoch) in regions {
            let Some(replica) = self.replicas.get(id) else { continue };
            // There is no index unless this store holds the region's leader lease.
            let Some(index) = replica.applied_index_for_resolved_ts(now, *epoch) else { continue };
            out.resolved_ts_updates.push((*id, ResolvedTsMark { epoch: *epoch, ts, index }));

            let region = wire::ResolvedRegion { region_id: id.0, epoch: Some((*epoch).into()), index: index.0 };
            for peer in replica.region().peers.iter().filter(|peer| peer.store != self.config.store) {
                by_store.entry(peer.store).or_default().push(region);
            }
        }

        for (store, regions) in by_store {
            for chunk in regions.chunks(MAX_REGIONS_PER_MESSAGE) {
                let resolved = wire::Resolved { ts: ts.0, regions: chunk.to_vec() };
                out.messages
                    .push((store, wire::RaftMessage { resolved: Some(resolved), ..wire::RaftMessage::default() }));
            }
        }
    }

    /// Handles the resolved timestamps that another store has sent for regions that it leads.
    pub(super) fn on_resolved_ts(&self, resolved: &wire::Resolved, out: &mut Outbox) {
        for region in &resolved.regions {
            let Some(epoch) = region.epoch.map(Epoch::from) else { continue };
            let mark = ResolvedTsMark { epoch, ts: Timestamp(resolved.ts), index: LogIndex(region.index) };
            out.resolved_ts_updates.push((RegionId(region.region_id), mark));
        }
    }
}
