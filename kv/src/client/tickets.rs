//! Takes and deposits tickets (sequence values cached at a leader). The crate's `tickets.rs` has the guarantees.

use bytes::Bytes;
use proto::{
    Timestamp,
    wire::{TicketDeposit, TicketsRequest, TicketsResponse, kv_request::Body, kv_response},
};

use super::{
    Client,
    read::{unexpected, wrong_answer},
};
use crate::Error;

/// The result of taking tickets (cached sequence values) of a key from its region's leader.
#[derive(Debug)]
pub struct Tickets {
    /// How many tickets (cached sequence values) the leader had before the call. The caller got the requested number,
    /// or all of them if there were fewer.
    pub left: u64,
    /// The sequence's stored value, as written by the commit that reserved the tickets (cached sequence values).
    /// Meaningless if `left` is 0.
    pub value: Bytes,
    /// A request template for depositing new tickets with the same leader.
    deposit: TicketsRequest,
}

impl Client {
    /// Takes up to `count` tickets (sequence values cached at the leader) of the key's newest version. Only tickets
    /// that were deposited with `tag` count.
    pub async fn take_tickets(&self, key: Bytes, tag: u64, count: u64) -> Result<Tickets, Error> {
        let request = TicketsRequest { key, tag, take: count, deposit: None };
        let TicketsResponse { left, value, region_id, term, .. } = self.call_tickets(&request).await?;
        let deposit = Some(TicketDeposit { region_id, term, ..TicketDeposit::default() });
        Ok(Tickets { left, value, deposit: TicketsRequest { take: 0, deposit, ..request } })
    }

    /// Hands `count` tickets (reserved sequence values) to the region's leader, which serves them from memory. The
    /// caller must have reserved them by its commit at `commit_ts`, and may call this only once per commit.
    ///
    /// `earlier` is a result of `take_tickets`, and identifies the sequence and the leader. The tickets are lost if the
    /// leader has changed since.
    pub async fn deposit_tickets(&self, earlier: Tickets, commit_ts: Timestamp, count: u64) -> Result<(), Error> {
        let deposit = earlier.deposit.deposit.map(|leader| TicketDeposit { commit_ts: commit_ts.0, count, ..leader });
        self.call_tickets(&TicketsRequest { deposit, ..earlier.deposit }).await.map(drop)
    }

    async fn call_tickets(&self, request: &TicketsRequest) -> Result<TicketsResponse, Error> {
        let (_, reply) = self.call(&request.key, self.deadline(), || Body::Tickets(request.clone())).await?;
        match reply.response.body {
            Some(kv_response::Body::Tickets(TicketsResponse { error: Some(error), .. })) => {
                Err(unexpected(error.into()))
            }
            Some(kv_response::Body::Tickets(response)) => Ok(response),
            _ => Err(wrong_answer("ticket")),
        }
    }
}
