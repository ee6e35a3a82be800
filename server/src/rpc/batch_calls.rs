//! Serves the short kv calls of release 0.1.0, which share a gRPC stream and its messages. Later releases send such
//! calls as plain frames (`frames`).

use std::{collections::HashMap, task::Poll};

use futures::{
    FutureExt, Stream, StreamExt,
    future::{AbortHandle, abortable, poll_fn},
    stream::FuturesUnordered,
};
use platform::{MESSAGE_BYTES_MAX, clock::Tasks};
use prost::Message;
use proto::wire::{KvRequest, KvRequestBatch, KvResponse, KvResponseBatch};
use tokio::sync::mpsc;
use tonic::Status;

use super::{call_streams::ResponseStream, status::too_long_response};

/// The size, in bytes, at which a batch of responses is sent without adding more.
const BATCH_BYTES: usize = 256 << 10;

/// Serves a gRPC stream of batched kv calls. The calls run in a separate task, so they finish and release their key
/// latches even if the client stops reading responses.
pub fn answer_batches<F>(
    tasks: &Tasks,
    mut batches: impl Stream<Item = Result<KvRequestBatch, Status>> + Send + Unpin + 'static,
    answer: impl Fn(KvRequest) -> F + Send + 'static,
) -> ResponseStream<KvResponseBatch>
where
    F: Future<Output = KvResponse> + Send + 'static,
{
    let (done, mut unsent) = mpsc::unbounded_channel();
    let mut running = FuturesUnordered::new();
    let mut cancels = HashMap::<u64, AbortHandle>::new();
    let serve = poll_fn(move |context| {
        while let Poll::Ready(next) = batches.poll_next_unpin(context) {
            let Some(Ok(KvRequestBatch { ids, requests, cancelled })) = next else { return Poll::Ready(()) };
            for (id, request) in ids.into_iter().zip(requests) {
                let (call, cancel) = abortable(answer(request));
                cancels.insert(id, cancel);
                running.push(call.map(move |response| (id, response)));
            }
            cancelled.iter().filter_map(|id| cancels.get(id)).for_each(AbortHandle::abort);
        }
        raftstore::together(|| {
            while let Poll::Ready(Some((id, response))) = running.poll_next_unpin(context) {
                cancels.remove(&id);
                if response.is_ok_and(|response| done.send((id, response)).is_err()) {
                    return Poll::Ready(());
                }
            }
            Poll::Pending
        })
    });
    tasks.run("kv batch calls", serve);
    let batches = futures::stream::poll_fn(move |context| {
        let first = std::task::ready!(unsent.poll_recv(context));
        Poll::Ready(first.map(|first| Ok(response_batch(first, &mut unsent))))
    });
    batches.boxed()
}

fn response_batch(first: (u64, KvResponse), more: &mut mpsc::UnboundedReceiver<(u64, KvResponse)>) -> KvResponseBatch {
    let mut batch = KvResponseBatch::default();
    let mut bytes = 0;
    let mut next = Some(first);
    while let Some((id, mut response)) = next {
        let length = response.encoded_len();
        if length > MESSAGE_BYTES_MAX - 2 * BATCH_BYTES {
            response = too_long_response(length);
        }
        batch.ids.push(id);
        batch.responses.push(response);
        bytes += length;
        next = (bytes < BATCH_BYTES).then(|| more.try_recv().ok()).flatten();
    }
    batch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn calls_that_are_not_cancelled_are_answered_in_one_batch() {
        let batch = KvRequestBatch { ids: vec![1, 2, 3], requests: vec![KvRequest::default(); 3], cancelled: vec![2] };
        let batches = futures::stream::iter([Ok::<_, Status>(batch)]).chain(futures::stream::pending());
        let mut responses = answer_batches(&Tasks::default(), batches, |_| async { KvResponse::default() });
        assert_eq!(responses.next().await.unwrap().unwrap().ids, [1, 3]);
    }
}
