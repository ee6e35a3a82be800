//! The callee's side of the frame protocol: one task reads the requests, runs them side by side, and writes the
//! responses that are ready with one system call.
//!
//! Frames that arrive together reach the store as one batch, so it syncs its log once for the requests of a commit.
//! Calls finish, and release their key latches, even if the caller stops reading.

use std::{
    collections::HashMap,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    FutureExt, StreamExt,
    future::{AbortHandle, Abortable, BoxFuture, abortable},
    stream::FuturesUnordered,
};
use platform::socket::{Socket, exchange_preface};

use super::{Frame, FrameKind, MAX_CALLS, connection::Connection, put_frame, shared_task::SharedTask};

/// A call in progress, which yields its encoded response.
pub type ResponseFuture = BoxFuture<'static, Vec<u8>>;

/// Yields a call's id and response, or `None` if the call is cancelled.
struct Call {
    id: u64,
    response: Abortable<ResponseFuture>,
}

impl Future for Call {
    type Output = Option<(u64, Vec<u8>)>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let id = self.id;
        self.response.poll_unpin(context).map(|response| Some((id, response.ok()?)))
    }
}

/// Serves another node's connection after its TLS handshake, and returns why it ended. That cancels its calls.
/// `handle` returns `None` for a frame that has no response. If it fails, the peer is told why.
pub async fn serve(
    mut socket: Box<dyn Socket>,
    handle: impl Fn(Frame) -> io::Result<Option<ResponseFuture>> + Send + 'static,
) -> io::Error {
    if let Err(error) = exchange_preface(&mut socket).await {
        return error;
    }

    let task = Arc::<SharedTask>::default();
    let mut connection = Connection::new(socket);
    let mut calls = FuturesUnordered::<Call>::new();
    let mut cancels = HashMap::<u64, AbortHandle>::new();
    let serving = task.run(move |context, _| {
        // The last step's calls may have left none of tokio's cooperative budget for its flush.
        connection.flush(context)?;
        let result = raftstore::together(|| -> io::Result<()> {
            connection.receive(context, |frame| {
                let id = frame.id;
                if frame.kind == FrameKind::Cancel {
                    if let Some(cancel) = cancels.remove(&id) {
                        cancel.abort();
                    }
                } else if cancels.len() >= MAX_CALLS {
                    return Err(io::Error::other("too many calls are in progress"));
                } else if let Some(call) = handle(frame)? {
                    let (response, cancel) = abortable(call);
                    cancels.insert(id, cancel);
                    calls.push(Call { id, response });
                }
                Ok(())
            })?;

            while let Poll::Ready(Some(outcome)) = calls.poll_next_unpin(context) {
                let Some((id, response)) = outcome else { continue };
                cancels.remove(&id);
                put_frame(&mut connection.output, FrameKind::Response, id, &response);
            }
            Ok(())
        });

        if let Err(error) = &result {
            put_frame(&mut connection.output, FrameKind::Close, 0, error.to_string().as_bytes());
        }
        result.and(connection.flush(context))
    });
    serving.await
}
