//! Gives a result up when its client has stopped reading it, or has never fetched it, and its memory is needed.
//!
//! A result is a stream that only its client polls. So a task holds it, and passes one message on for each request.

use std::time::Duration;

use arrow_flight::FlightData;
use catalog::error::{SqlError, SqlResult};
use futures::{StreamExt, stream};
use platform::clock::Tasks;
use sql_port::backlog::{self, Backlog, STALL_CHECK_INTERVAL};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::results::{READ_AHEAD_BATCHES, ResultStream};

/// A request for the next message. It is dropped at the end.
type Request = oneshot::Sender<FlightData>;

/// Estimates the memory of a running statement whose batches have `batch_bytes`, with those that wait for the client.
pub(super) fn running_bytes(batch_bytes: usize) -> usize {
    backlog::statement_bytes(batch_bytes) + READ_AHEAD_BATCHES * batch_bytes
}

/// Returns the messages of `result`, whose memory `backlog` counts. They end with 53200 if it has had to give way.
pub(super) fn watch(result: ResultStream, backlog: Backlog, tasks: &Tasks) -> ResultStream {
    let (requests, queue) = mpsc::channel::<Request>(1);
    let (end, outcome) = oneshot::channel();
    tasks.run("Flight SQL result", async move { drop(end.send(pass_on(result, backlog, queue).await)) });

    let messages = stream::unfold(requests, |requests| async move {
        let (reply, answer) = oneshot::channel();
        requests.send(reply).await.ok()?;
        Some((Ok(answer.await.ok()?), requests))
    });
    let failure = async move { outcome.await.unwrap_or_else(|_| Err(SqlError::terminated())).err() };
    messages.chain(stream::once(failure).filter_map(|error| std::future::ready(error.map(Err)))).boxed()
}

/// Answers requests until the result ends or fails, or its reader is dropped.
async fn pass_on(mut result: ResultStream, mut backlog: Backlog, mut queue: mpsc::Receiver<Request>) -> SqlResult<()> {
    let mut waited = Duration::ZERO;
    loop {
        let Ok(request) = timeout(STALL_CHECK_INTERVAL, queue.recv()).await else {
            waited += STALL_CHECK_INTERVAL;
            backlog.check_stall(waited)?;
            continue;
        };
        waited = Duration::ZERO;

        let Some(mut reply) = request else { return Ok(()) };
        let message = tokio::select! {
            message = result.next() => message.transpose()?,
            () = reply.closed() => return Ok(()),
        };
        let Some(message) = message else { return Ok(()) };

        backlog.grow_to(running_bytes(message.data_body.len()))?;
        drop(reply.send(message));
    }
}
