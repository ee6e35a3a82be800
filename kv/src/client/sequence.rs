//! Requests to the leader of a sequence's key. See [`crate::sequence`].

use futures::future::BoxFuture;
use proto::{
    KeyRange,
    wire::{FlushSequencesRequest, SequenceRequest, SequenceState, kv_request::Body},
};

use super::routing::{Backoff, ReadSource, response_of, unexpected_key_error};
use crate::{Client, Error, error::KeyErrorClass};

impl Client {
    /// Sends a request to the leader of a sequence. Returns `None` if the sequence's key was deleted. The caller
    /// then uses a transaction.
    pub fn call_sequence(&self, request: SequenceRequest) -> BoxFuture<'_, Result<Option<SequenceState>, Error>> {
        Box::pin(async move {
            let deadline = self.new_operation_deadline();
            let mut backoff = Backoff::ROUTING;
            loop {
                let (_, reply) = self.call(&request.key, deadline, || Body::Sequence(request.clone())).await?;
                let response = response_of!(reply, Sequence)?;

                match response.error.map(KeyErrorClass::from) {
                    None => {
                        let mut sequence_ts = self.inner.newest_sequence_ts.lock();
                        sequence_ts.0 = sequence_ts.0.max(response.state.as_ref().map_or(0, |state| state.stored_ts));
                        return Ok(response.state);
                    }
                    // A read waits for the lock's transaction, or resolves the lock.
                    Some(KeyErrorClass::Locked(_)) => drop(Box::pin(self.read_latest(&request.key, None)).await?),
                    Some(KeyErrorClass::Error(
                        Error::Conflict { .. } | Error::RowLocked { .. } | Error::SnapshotTooOld { .. },
                    )) => {}
                    Some(refusal) => return Err(unexpected_key_error(refusal)),
                }
                self.back_off(&mut backoff, Default::default(), deadline, "a transaction writes the sequence").await?;
            }
        })
    }

    /// Asks the leaders to store the exact state of the sequences in `range`, so that a snapshot shows no gap. A
    /// sequence that is in use has a new reserve at once.
    pub fn flush_sequences(&self, mut range: KeyRange) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let request = |part: KeyRange| Body::FlushSequences(FlushSequencesRequest { range: Some((&part).into()) });
            let reverse = false;
            loop {
                let (part, _) = self
                    .call_first_region_of_range(
                        &range,
                        reverse,
                        ReadSource::Leader,
                        self.new_operation_deadline(),
                        request,
                    )
                    .await?;
                if part.end == range.end {
                    break;
                }
                range.start = part.end;
            }
            Ok(())
        })
    }
}
