//! Handles requests for tickets: sequence values that a leader hands out from memory. See [`crate::tickets`].

use proto::{
    Timestamp,
    wire::{RegionError, TicketsRequest, TicketsResponse, kv_response::Body},
};

use super::{RequestContext, check_keys, read::reply};
use crate::{Reply, tickets::CachedSequenceValues};

impl RequestContext<'_> {
    pub(super) async fn tickets(
        &self,
        TicketsRequest { key, tag, take, deposit }: TicketsRequest,
    ) -> Result<Reply, RegionError> {
        let snapshot = self.snapshot().await?;
        check_keys(&snapshot.region, [&key[..]])?;
        let (region_id, term, reader) = (snapshot.region.id.0, snapshot.term.0, self.reader(&snapshot));
        let mut response = TicketsResponse { region_id, term, ..TicketsResponse::default() };
        match reader.lock(&key).and_then(|lock| Ok((lock, reader.newest_value(&key)?))) {
            Ok((None, (commit_ts, Some(value)))) => {
                let mut tickets = self.inner.caches.tickets.lock();
                if let Some(deposit) = deposit
                    && (Timestamp(deposit.commit_ts), deposit.region_id, deposit.term) == (commit_ts, region_id, term)
                {
                    tickets.deposit(&key, CachedSequenceValues { commit_ts, tag, remaining: deposit.count });
                }
                (response.left, response.value) = (tickets.take(&key, commit_ts, tag, take), value);
            }
            // Hand out no cached sequence values if the key is absent or locked. The lock's transaction may already
            // have committed a newer state of the sequence.
            Ok(_) => {}
            Err(fault) => response.error = Some(fault.into()),
        }
        Ok(reply(Body::Tickets(response)))
    }
}
