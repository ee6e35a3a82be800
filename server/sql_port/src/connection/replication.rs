//! The replication commands of a connection, and the two-way copy of START_REPLICATION (PostgreSQL manual, 55.4).

use std::{pin::pin, sync::atomic::Ordering};

use catalog::error::{SqlError, SqlState, sql_error};
use pgwire::messages::{
    PgWireFrontendMessage,
    copy::{CopyBothResponse, CopyDone},
};
use session::{CommandOutput, WalSender};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Connection, MessageError};
use crate::{
    backlog,
    listener::Phase,
    wire::{DuplexEvent, Forfeit},
};

/// Fails with 08P01 for the type of a message that a replication connection does not take.
pub(super) fn check_message(kind: u8) -> Result<(), SqlError> {
    let feature = match kind {
        b'P' | b'B' | b'D' | b'E' | b'C' => "extended query protocol",
        b'F' => "fastpath function calls",
        _ => return Ok(()),
    };
    Err(sql_error!(PROTOCOL_VIOLATION, "{feature} not supported in a replication connection"))
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<'_, S> {
    /// Runs the text of a Query message if it is a replication command. Returns `false` if it is SQL.
    pub(super) async fn replication_command(&mut self, text: &str) -> Result<bool, MessageError> {
        let Some(response) = self.session.replication_command(text).await? else { return Ok(false) };
        self.counters.statements.fetch_add(1, Ordering::Relaxed);
        self.write_notices();

        match response.output {
            CommandOutput::Nothing => {}
            CommandOutput::Row(fields, row) => {
                self.write_row_description(Some(&fields))?;
                let encoding = self.stream.encoding;
                self.stream.say().data_row(|out| row.encode_row_in(0, &[], encoding, out))?;
            }
            CommandOutput::Stream(mut sender) => {
                self.stream.say().message(CopyBothResponse::new(0, 0, Vec::new()));
                let streamed = self.copy_both(&mut sender).await;
                // The client's last feedback counts, however the stream has ended.
                let finished = sender.finish().await;
                streamed?;
                finished?;

                self.stream.say().message(CopyDone::new());
                self.stream.say().command_complete("COPY 0".to_owned());
            }
        }

        self.stream.say().command_complete(response.tag.to_owned());
        Ok(true)
    }

    /// Sends the stream and passes the client's feedback to `sender`, until the client sends CopyDone.
    async fn copy_both(&mut self, sender: &mut WalSender) -> Result<(), MessageError> {
        // A stream never ends by itself, so a shutdown does not wait for it. The client resumes on another node.
        let mut phase = self.phase.clone();
        let mut shutdown = pin!(async move { drop(phase.wait_for(|phase| *phase != Phase::Serving).await) });
        loop {
            tokio::task::consume_budget().await;
            let has_room = self.stream.has_room();
            let frame = tokio::select! {
                biased;
                () = &mut shutdown => return Err(SqlError::terminated().into()),
                event = self.stream.exchange() => match event? {
                    DuplexEvent::Message(frame) => frame,
                    DuplexEvent::Room => {
                        self.stream.release_statement();
                        continue;
                    }
                    DuplexEvent::Closed => return Err(MessageError::Disconnection),
                },
                messages = sender.next(has_room) => {
                    let now_us = sender.now_us();
                    for message in messages? {
                        self.stream.say().copy_data_with(|out| message.encode(now_us, out));
                    }
                    if !self.stream.has_room() {
                        let bytes = backlog::statement_bytes(self.stream.unsent_bytes());
                        self.stream.hold_statement(bytes, Forfeit::Statement)?;
                    }
                    continue;
                }
            };

            let kind = frame.kind();
            match frame.decode() {
                Ok(PgWireFrontendMessage::CopyData(feedback)) => sender.receive(&feedback.data)?,
                Ok(PgWireFrontendMessage::CopyDone(_)) => return Ok(()),
                Ok(PgWireFrontendMessage::Terminate(_)) => return Err(MessageError::Terminate),
                _ => {
                    let message = format!("invalid standby message type \"{}\"", char::from(kind));
                    return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message).fatal().into());
                }
            }
        }
    }
}
