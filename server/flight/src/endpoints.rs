//! Deals one result out to several endpoints.
//!
//! Each batch goes to the endpoint that asks next. So endpoints can be read at the same time or one after another, and
//! one that is never fetched has no rows. An error ends all endpoints. So does dropping one that is being read, because
//! its rows are lost.

use arrow::datatypes::Schema;
use arrow_flight::FlightData;
use catalog::error::{SqlError, SqlResult};
use futures::{StreamExt, stream};
use platform::clock::Tasks;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::metadata::MetadataMap;

use super::{
    results::{ResultStream, schema_message},
    status::violation,
};

/// The call header with which a client asks for several endpoints.
const HEADER: &str = "flaredb-endpoints";
/// The maximum number of endpoints. Drivers open all at once, and a connection has 64 calls at a time.
const MAX_ENDPOINTS: usize = 32;

/// An endpoint's request for the next message, which is `None` at the end. An endpoint has one request at a time.
type Request = oneshot::Sender<SqlResult<Option<FlightData>>>;
/// An endpoint that is being read. Its guard reports that it has been dropped before its end.
type Reader = (mpsc::UnboundedSender<Request>, DropGuard);

/// Returns the number of endpoints that a call asks for; by default 1. Fails with 08P01.
pub(super) fn requested_count(headers: &MetadataMap) -> SqlResult<usize> {
    let Some(value) = headers.get(HEADER) else { return Ok(1) };
    let count = value.to_str().ok().and_then(|text| text.parse::<usize>().ok());
    let count = count.filter(|count| (1..=MAX_ENDPOINTS).contains(count));
    count.ok_or_else(|| violation(format!("the header {HEADER} must be a number from 1 to {MAX_ENDPOINTS}")))
}

/// Returns `count` streams that each begin with the schema, and together have each batch of `result` once.
pub(super) fn split(result: ResultStream, schema: &Schema, count: usize, tasks: &Tasks) -> Vec<ResultStream> {
    if count == 1 {
        return vec![result];
    }

    let (requests, queue) = mpsc::unbounded_channel::<Request>();
    let abandonment = CancellationToken::new();
    let endpoints = (0..count).map(|_| endpoint(schema, requests.clone(), abandonment.clone())).collect();

    let dealing = deal(result.skip(1).fuse().boxed(), queue);
    tasks.run("Flight SQL endpoints", async move {
        tokio::select! {
            biased;
            () = abandonment.cancelled() => {}
            () = dealing => {}
        }
    });
    endpoints
}

/// Answers requests until all endpoints are gone. It never waits for a client, so a slow endpoint holds up no other.
async fn deal(mut messages: ResultStream, mut queue: mpsc::UnboundedReceiver<Request>) {
    let mut failure: Option<SqlError> = None;
    while let Some(reply) = queue.recv().await {
        let next = match failure.take() {
            Some(error) => Err(error),
            None => messages.next().await.transpose(),
        };
        failure = next.as_ref().err().cloned();
        drop(reply.send(next));
    }
}

fn endpoint(schema: &Schema, requests: mpsc::UnboundedSender<Request>, abandonment: CancellationToken) -> ResultStream {
    let messages = stream::once(async move { stream::try_unfold((requests, abandonment.drop_guard()), next_message) });
    stream::iter([schema_message(schema)]).chain(messages.flatten()).boxed()
}

async fn next_message((requests, guard): Reader) -> SqlResult<Option<(FlightData, Reader)>> {
    let (reply, answer) = oneshot::channel();
    drop(requests.send(reply));
    let abandoned = |_| Err(SqlError::canceled().with_detail("Another endpoint of the result was dropped."));
    match answer.await.unwrap_or_else(abandoned) {
        Ok(Some(message)) => Ok(Some((message, (requests, guard)))),
        end => {
            drop(guard.disarm());
            end.map(|_| None)
        }
    }
}
