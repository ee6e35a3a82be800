//! The client side of *tickets*: SQL sequence values cached at a region's leader. See `kv/src/tickets.rs`.

use bytes::Bytes;
use proto::{
    Timestamp,
    wire::{TicketDeposit, TicketsRequest, TicketsResponse, kv_request::Body, kv_response},
};

use super::{
    Client,
    read::{unexpected_key_error, wrong_answer},
};
use crate::Error;

/// The result of taking tickets (cached sequence values) of a key from its region's leader.
#[derive(Debug)]
pub struct Tickets {
    /// How many cached sequence values (tickets) the leader had before the call. If it had fewer than requested, the
    /// caller got all of them.
    pub left: u64,
    /// The sequence's stored record, as of the commit that reserved the cached values. Meaningless if `left` is 0.
    pub value: Bytes,
    /// A prepared request for giving newly reserved sequence values to the leader that sent this result.
    deposit: TicketsRequest,
}

impl Client {
    /// Takes up to `count` values of the SQL sequence stored at `key` from its leader's cache. Only values that were
    /// cached under the same `tag` are taken.
    pub async fn take_tickets(&self, key: Bytes, tag: u64, count: u64) -> Result<Tickets, Error> {
        let request = TicketsRequest { key, tag, take: count, deposit: None };
        let TicketsResponse { left, value, region_id, term, .. } = self.call_tickets(&request).await?;
        let deposit = Some(TicketDeposit { region_id, term, ..TicketDeposit::default() });
        Ok(Tickets { left, value, deposit: TicketsRequest { take: 0, deposit, ..request } })
    }

    /// Gives the region's leader `count` sequence values to hand out from memory. The caller must have reserved them in
    /// a transaction that committed at `commit_ts`. Call this at most once for each such commit.
    ///
    /// `earlier` is a result of `take_tickets`, and identifies the sequence and the leader. If the leader has changed
    /// since, the values are never used.
    pub async fn deposit_tickets(&self, earlier: Tickets, commit_ts: Timestamp, count: u64) -> Result<(), Error> {
        let deposit = earlier.deposit.deposit.map(|leader| TicketDeposit { commit_ts: commit_ts.0, count, ..leader });
        self.call_tickets(&TicketsRequest { deposit, ..earlier.deposit }).await.map(drop)
    }

    async fn call_tickets(&self, request: &TicketsRequest) -> Result<TicketsResponse, Error> {
        let (_, reply) = self.call(&request.key, self.deadline(), || Body::Tickets(request.clone())).await?;
        match reply.response.body {
            Some(kv_response::Body::Tickets(TicketsResponse { error: Some(error), .. })) => {
                Err(unexpected_key_error(error.into()))
            }
            Some(kv_response::Body::Tickets(response)) => Ok(response),
            _ => Err(wrong_answer("ticket")),
        }
    }
}
