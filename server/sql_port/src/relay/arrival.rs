//! The new host's side of a move: opens a copy of the session, and runs it once its entry has switched.

use std::{io, sync::Arc, time::Duration};

use catalog::{error::SqlResult, user_types::in_session};
use futures::{FutureExt, channel::oneshot};
use prost::Message;
use session::{MAX_MIGRATION_BYTES, MigratableSession, SqlNode};
use tokio::time::timeout;
use uuid::Uuid;

use super::{
    SessionRelay,
    departure::{MOVE_TIMEOUT, Origin, UNREAD_BYTES_MAX},
    host::{Caller, EntryStream, at_limit, unavailable},
    messages::{self, Redemption, Refusal, Ticket},
};
use crate::{SqlListener, wire::MessageStream};

/// How long a copy waits for its entry. That is longer than the old host may take to decide.
const TICKET_LIFETIME: Duration = Duration::from_secs(10);

/// An entry that has shown a ticket.
pub(super) struct Redeemer {
    entry: Caller,
    sent_bytes: u64,
}

/// Keeps a ticket valid until it is redeemed, or this is dropped.
struct IssuedTicket<'a> {
    relay: &'a SessionRelay,
    ticket: Ticket,
}

impl Drop for IssuedTicket<'_> {
    fn drop(&mut self) {
        self.relay.tickets.lock().remove(&self.ticket);
    }
}

impl SessionRelay {
    fn issue_ticket(&self) -> (IssuedTicket<'_>, oneshot::Receiver<Redeemer>) {
        // A version 4 UUID has 122 secure random bits.
        let ticket = Uuid::new_v4().into_bytes();
        let (sender, redeemer) = oneshot::channel();
        self.tickets.lock().insert(ticket, sender);
        (IssuedTicket { relay: self, ticket }, redeemer)
    }

    /// Passes the connection of an entry to the copy for which it has a ticket.
    pub(super) async fn redeem(&self, entry: Caller, redemption: Redemption) -> io::Result<()> {
        let ticket = Ticket::try_from(redemption.ticket).ok();
        let Some(copy) = ticket.and_then(|ticket| self.tickets.lock().remove(&ticket)) else {
            return entry.refuse(Refusal::because("the ticket is wrong, used or expired")).await;
        };
        let redeemer = Redeemer { entry, sent_bytes: redemption.sent_bytes };
        copy.send(redeemer).map_err(|_| io::Error::other("a ticket has just expired"))
    }
}

impl SqlListener {
    /// Takes a session over from `old_host`, and runs it.
    pub(super) async fn host_transfer(&self, mut old_host: Caller, is_optional: bool) -> io::Result<()> {
        let (sql_node, _place) = match self.take_place(is_optional) {
            Ok(admitted) => admitted,
            Err(refusal) => return old_host.refuse(refusal).await,
        };
        old_host.grant().await?;

        let state = timeout(MOVE_TIMEOUT, messages::receive_bulk(&mut old_host.socket, MAX_MIGRATION_BYTES)).await??;
        let Ok(state) = MigratableSession::decode(bytes::Bytes::from(state)) else {
            return old_host.refuse(Refusal::because("the state of the session is malformed")).await;
        };
        // Otherwise each such move would free a place for one more login, and the limits would bound nothing.
        if is_optional && let Err(error) = check_room(sql_node, &state) {
            return old_host.refuse(at_limit(error)).await;
        }
        in_session(state.database(), self.run_copy(sql_node, old_host, state, is_optional).boxed()).await
    }

    async fn run_copy(
        &self,
        sql_node: &Arc<SqlNode>,
        old_host: Caller,
        state: MigratableSession,
        is_optional: bool,
    ) -> io::Result<()> {
        let opening = async {
            let gateway = sql_node.gateway();
            let slot = self.claim_session(gateway, state.role_name(&gateway.known_catalog()))?;
            sql_node.accept_migration(&state).await.map(|session| (session, slot))
        };
        let (mut session, slot) = match opening.boxed().await {
            Ok(opened) => opened,
            Err(error) => return old_host.refuse(unavailable(error)).await,
        };
        drop(state);
        // Other sessions may have come since the first check.
        if is_optional && let Err(error) = sql_node.check_connection_limits(&session) {
            drop((session, slot));
            return old_host.refuse(at_limit(error)).await;
        }

        let (entry, unread_input) = timeout(TICKET_LIFETIME, self.await_entry(old_host).boxed()).await??;
        let mut wire: EntryStream = MessageStream::new(entry.socket, self.large_message_memory.clone());
        wire.put_back(unread_input);
        wire.encoding = session.client_encoding();

        match session.confirm_migration().await {
            Ok(()) => self.run_hosted(&mut wire, entry.descriptor, session, Origin::Move).await,
            Err(error) => wire.say().report(&error.fatal()),
        }
        drop(slot);
        self.close_hosted(wire).await
    }

    /// Issues a ticket. Returns the entry that has redeemed it and has switched, and the client's unread bytes.
    async fn await_entry(&self, mut old_host: Caller) -> io::Result<(Caller, Vec<u8>)> {
        let (issued, redeemer) = self.relay.issue_ticket();
        old_host.grant().await?;
        messages::send(&mut old_host.socket, &issued.ticket.to_vec()).await?;

        let Redeemer { mut entry, sent_bytes } = redeemer.await.map_err(io::Error::other)?;
        entry.grant().await?;
        messages::send(&mut old_host.socket, &sent_bytes).await?;

        let unread_input = messages::receive_bulk(&mut old_host.socket, UNREAD_BYTES_MAX).await?;
        old_host.grant().await?;

        // The old host may still have given up. Only the entry knows its decision.
        messages::receive::<()>(&mut entry.socket).await?;
        Ok((entry, unread_input))
    }
}

/// Fails with 53300 if the session would exceed a connection limit on this node.
fn check_room(sql_node: &SqlNode, state: &MigratableSession) -> SqlResult<()> {
    let catalog = sql_node.gateway().known_catalog();
    let database = catalog.database_by_id(state.database());
    database.map_or(Ok(()), |database| sql_node.check_room_for_login(state.role_name(&catalog), &database.name))
}
