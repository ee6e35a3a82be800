//! Sends and receives resolved timestamps for follower reads; see [`crate::region::resolved_ts`].

use std::collections::BTreeMap;

use proto::{Epoch, LogIndex, RegionId, StoreId, Timestamp, wire};

use super::StoreCore;
use crate::{
    clock::Instant,
    region::{
        outbox::{AddressedMessage, Outbox},
        resolved_ts::ResolvedTsMark,
    },
};

/// The maximum number of regions in one resolved timestamp message, which keeps it at some tens of kilobytes.
const REGIONS_AT_MOST: usize = 2048;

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
            let Some(index) = replica.resolved_ts_index(now, *epoch) else { continue };
            out.resolved.push((*id, ResolvedTsMark { epoch: *epoch, ts, index }));
            let region = wire::ResolvedRegion { region_id: id.0, epoch: Some((*epoch).into()), index: index.0 };
            let others = replica.region().peers.iter().filter(|peer| peer.store != self.config.store);
            others.for_each(|peer| by_store.entry(peer.store).or_default().push(region));
        }
        let message = |(store, regions): (StoreId, &[wire::ResolvedRegion])| -> AddressedMessage {
            let resolved = wire::Resolved { ts: ts.0, regions: regions.to_vec() };
            (store, wire::RaftMessage { resolved: Some(resolved), ..wire::RaftMessage::default() })
        };
        let parts =
            by_store.iter().flat_map(|(store, regions)| regions.chunks(REGIONS_AT_MOST).map(|part| (*store, part)));
        out.messages.extend(parts.map(message));
    }

    /// Handles the resolved timestamps that another store has sent for regions that it leads.
    pub(super) fn on_resolved_ts(&self, resolved: &wire::Resolved, out: &mut Outbox) {
        for region in &resolved.regions {
            let (Some(epoch), ts) = (region.epoch.map(Epoch::from), Timestamp(resolved.ts)) else { continue };
            let mark = ResolvedTsMark { epoch, ts, index: LogIndex(region.index) };
            out.resolved.push((RegionId(region.region_id), mark));
        }
    }
}
