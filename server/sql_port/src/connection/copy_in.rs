//! The client's side of COPY FROM STDIN.

use std::time::Duration;

use catalog::error::{SqlError, SqlResult, SqlState};
use futures::future::BoxFuture;
use kv::{
    Clock,
    waits::{self, WaitEvent},
};
use pgwire::messages::PgWireFrontendMessage;
use platform::clock::SystemClock;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Connection, MessageError};
use crate::{
    backlog::{Backlog, PROGRESS_BYTES, STALL_CHECK_INTERVAL},
    wire::WireError,
};

/// The memory that a COPY takes for each byte of its input, as rows and their records.
const MEMORY_PER_BYTE: usize = 3;
/// A COPY stores its rows after about this many bytes, so its memory stops growing.
const UNSTORED_BYTES: usize = 16 << 20;

/// Counts what a COPY holds while it waits for its client.
struct Upload {
    backlog: Backlog,
    received_bytes: usize,
    /// The time since the client has last made progress.
    waited: Duration,
    next_check: BoxFuture<'static, ()>,
}

impl Upload {
    fn new() -> Self {
        let next_check = SystemClock.sleep(STALL_CHECK_INTERVAL);
        Upload { backlog: Backlog::of_upload(), received_bytes: 0, waited: Duration::ZERO, next_check }
    }

    /// Counts more bytes of input. Fails with 53200 if the node has no room for them.
    fn receive(&mut self, bytes: usize) -> SqlResult<()> {
        let steps_before = self.received_bytes / PROGRESS_BYTES;
        self.received_bytes += bytes;
        if self.received_bytes / PROGRESS_BYTES == steps_before {
            return Ok(());
        }
        self.waited = Duration::ZERO;
        self.backlog.grow_to(self.received_bytes.min(UNSTORED_BYTES) * MEMORY_PER_BYTE)
    }

    /// Completes with 53200 once the COPY must give its memory up. Cancel-safe.
    async fn stalled(&mut self) -> SqlError {
        loop {
            (&mut self.next_check).await;
            self.next_check = SystemClock.sleep(STALL_CHECK_INTERVAL);
            self.waited += STALL_CHECK_INTERVAL;
            if let Err(error) = self.backlog.check_stall(self.waited) {
                return error;
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<'_, S> {
    /// Passes COPY FROM STDIN data to the session until the client ends it.
    pub(super) async fn copy_in(&mut self) -> Result<(), MessageError> {
        self.stream.flush().await?;
        let mut upload = Upload::new();
        loop {
            let wait = waits::begin(WaitEvent::ClientRead);
            let received = tokio::select! {
                biased;
                message = self.next_message() => Ok(message),
                error = upload.stalled() => Err(error),
            };
            drop(wait);
            let frame = match received {
                Ok(Err(MessageError::Wire(WireError::Skipped(message)))) if message.kind == b'd' => {
                    return Ok(self.session.abort_copy(message.into())?);
                }
                Ok(frame) => frame?,
                Err(error) => return Ok(self.session.abort_copy(error)?),
            };
            let kind = frame.kind();
            if !b"dcfHSX".contains(&kind) {
                let message = format!("unexpected message type 0x{kind:02X} during COPY from stdin");
                return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message).fatal().into());
            }

            match self.decode(frame)? {
                PgWireFrontendMessage::CopyData(piece) => {
                    if let Err(error) = upload.receive(piece.data.len()) {
                        return Ok(self.session.abort_copy(error)?);
                    }
                    self.session.copy_data(piece.data).await?;
                }
                PgWireFrontendMessage::CopyDone(_) => return Ok(self.session.copy_done().await?),
                PgWireFrontendMessage::CopyFail(reason) => return Ok(self.session.copy_fail(&reason.message).await?),
                PgWireFrontendMessage::Terminate(_) => return Err(MessageError::Terminate),
                // Ignore Flush and Sync. Clients send them before they learn that the statement was a COPY.
                _ => {}
            }
        }
    }
}
