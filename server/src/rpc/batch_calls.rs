//! Short kv calls between nodes, which share a gRPC stream and its messages (as TiKV's `BatchCommands`).
//!
//! ```text
//!   calls ── queue ──► batch of requests ──► one task answers them side by side ── queue ──► batch of responses ──► calls
//! ```
//!
//! There is no batching delay: a batch holds whatever was queued when the stream became ready. The requests of one
//! commit thus travel together, and the store syncs its log once for them. Dropping a call cancels it on the callee.

use std::{
    collections::HashMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    FutureExt, Stream, StreamExt,
    future::{AbortHandle, abortable, poll_fn},
    stream::FuturesUnordered,
    task::AtomicWaker,
};
use hyper::rt::Executor as _;
use node::CallError;
use parking_lot::{Mutex, RwLock};
use platform::{MESSAGE_BYTES_MAX, channels::Channels, clock::Tasks, inline::InlineTasks, stubs::kv_client::KvClient};
use prost::Message;
use proto::wire::{KvRequest, KvRequestBatch, KvResponse, KvResponseBatch, RegionError, kv_request::Body};
use tokio::sync::{mpsc, oneshot};
use tonic::{Status, transport::Channel};

use super::{call_streams::ResponseStream, status::call_error};

/// The maximum size of a kv request that is batched with others, in bytes. A larger one gets its own gRPC stream.
const SHORT_REQUEST_BYTES: usize = 16 << 10;
/// The maximum number of requests in a batch.
const BATCH_REQUESTS: usize = 64;
/// The size, in bytes, at which a batch of responses is sent without adding more.
const BATCH_BYTES: usize = 256 << 10;
/// The maximum number of gRPC streams for batched kv calls to one node. One stream keeps only one thread busy, so a
/// node opens one stream per two CPU cores, up to this limit.
const MAX_STREAMS: usize = 8;

/// Returns whether a request is small and quick enough to share a stream with others, without delaying them much.
pub fn is_short(request: &KvRequest) -> bool {
    let is_bulk = match &request.body {
        Some(Body::Scan(scan)) => scan.is_bulk || !scan.pushdown.is_empty() || scan.changed_after != 0,
        Some(Body::ScanSpans(scan)) => scan.limit > kv::SHORT_SCAN_ROWS,
        Some(Body::Resolve(resolve)) => resolve.range.is_some() || resolve.neighbours > 0,
        Some(Body::Feed(_)) => true,
        Some(Body::Load(_) | Body::FindLocks(_) | Body::Size(_) | Body::Sleepers(_) | Body::DropGenerations(_)) => true,
        _ => false,
    };
    !is_bulk && request.encoded_len() <= SHORT_REQUEST_BYTES
}

/// The client side of batched kv calls. It holds the gRPC streams to all other nodes.
pub struct BatchCalls {
    channels: Arc<Channels>,
    tasks: Tasks,
    streams_per_node: usize,
    /// The gRPC streams to each node, by address. Each node has `streams_per_node` slots, whose streams are opened on
    /// first use.
    streams: RwLock<HashMap<String, Vec<Option<Arc<BatchStream>>>>>,
}

/// A gRPC stream for batched kv calls, with its own connection.
struct BatchStream {
    calls: Arc<StreamCalls>,
    /// Makes the stream send its queued requests.
    flush: Arc<dyn Fn() + Send + Sync>,
}

/// The queued and unanswered kv calls of one batch stream.
#[derive(Default)]
struct StreamCalls {
    state: Mutex<CallState>,
    sender_waker: AtomicWaker,
}

#[derive(Default)]
struct CallState {
    last_id: u64,
    queued_requests: KvRequestBatch,
    pending_responses: HashMap<u64, oneshot::Sender<Result<KvResponse, CallError>>>,
    is_closed: bool,
}

/// A guard for a kv call in flight. Dropping it before the response has arrived cancels the call.
struct PendingCall<'a> {
    calls: &'a StreamCalls,
    id: u64,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let mut state = self.calls.state.lock();
        if state.pending_responses.remove(&self.id).is_none() {
            return;
        }
        let unsent = &mut state.queued_requests;
        match unsent.ids.binary_search(&self.id) {
            Ok(at) => drop((unsent.ids.remove(at), unsent.requests.remove(at))),
            Err(_) => unsent.cancelled.push(self.id),
        }
        drop(state);
        self.calls.sender_waker.wake();
    }
}

impl BatchCalls {
    /// Creates the client, whose streams will run in `tasks`.
    pub fn new(channels: Arc<Channels>, tasks: Tasks) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        BatchCalls { channels, tasks, streams_per_node: cores.div_ceil(2).min(MAX_STREAMS), streams: RwLock::default() }
    }

    /// Sends a request and waits for its response, without a timeout.
    pub async fn call(&self, address: &str, request: KvRequest) -> Result<KvResponse, CallError> {
        let (stream, (sender, answer)) = (self.stream(address)?, oneshot::channel());
        let _pending = {
            let mut state = stream.calls.state.lock();
            if state.is_closed {
                return Err(CallError::Unreachable(format!("{address}: the stream has just ended")));
            }
            state.last_id += 1;
            let id = state.last_id;
            state.pending_responses.insert(id, sender);
            state.queued_requests.ids.push(id);
            state.queued_requests.requests.push(request);
            PendingCall { calls: &stream.calls, id }
        };
        raftstore::wake_together(&stream.flush);
        answer.await.unwrap_or_else(|_| Err(CallError::Lost(format!("{address}: this node is stopping"))))
    }

    /// Returns the calling thread's stream to `address`. A thread always uses the same stream, so that a commit's calls
    /// are batched together.
    fn stream(&self, address: &str) -> Result<Arc<BatchStream>, CallError> {
        thread_local! {
            static HASH: usize = BuildHasherDefault::<DefaultHasher>::default().hash_one(std::thread::current().id()) as usize;
        }
        let lane = HASH.with(|hash| hash % self.streams_per_node);
        let open = |known_stream: &Option<Arc<BatchStream>>| {
            known_stream.clone().filter(|stream| !stream.calls.state.lock().is_closed)
        };
        if let Some(stream) = self.streams.read().get(address).and_then(|lanes| open(&lanes[lane])) {
            return Ok(stream);
        }
        let mut streams = self.streams.write();
        let place = &mut streams.entry(address.to_owned()).or_insert_with(|| vec![None; self.streams_per_node])[lane];
        open(place).map_or_else(|| Ok(place.insert(self.connect(address)?).clone()), Ok)
    }

    fn connect(&self, address: &str) -> Result<Arc<BatchStream>, CallError> {
        let (calls, connection) =
            (Arc::<StreamCalls>::default(), Arc::new(InlineTasks::new(self.tasks.runtime().clone())));
        let channel = self.channels.open_on(address, connection.executor());
        let channel = channel.map_err(|error| CallError::Unreachable(format!("{address}: {error}")))?;
        let (task_calls, address, (closing, closed)) = (calls.clone(), address.to_owned(), oneshot::channel::<()>());
        connection.executor().execute(Box::pin(async move {
            let Err(status) = task_calls.run_stream(channel).await;
            task_calls.close(&call_error(&address, &status));
            drop(closing);
        }));
        let (polled, woken) = (connection.clone(), calls.clone());
        self.tasks.run("kv batch stream", async move {
            futures::future::select(closed, pin!(polled.run())).await;
        });
        let flush = move || match tokio::task::try_id() {
            // The caller is a tokio task. Waking the stream's task is cheap here, because it runs next on the same
            // worker.
            Some(_) => woken.sender_waker.wake(),
            // The caller is a session that runs on its own thread. Poll the gRPC connection on this thread, to avoid
            // waking a tokio worker.
            None => connection.inline(|| woken.sender_waker.wake()),
        };
        Ok(Arc::new(BatchStream { calls, flush: Arc::new(flush) }))
    }
}

impl StreamCalls {
    /// Opens the gRPC stream, sends the queued requests, and passes each response to its caller, until the stream
    /// fails.
    async fn run_stream(self: &Arc<Self>, channel: Channel) -> Result<std::convert::Infallible, Status> {
        let (client, task_self) = (KvClient::new(channel), self.clone());
        let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
        let requests = futures::stream::poll_fn(move |context| task_self.poll_batch(context));
        let mut responses = client.batch_call(requests).await?.into_inner();
        while let Some(KvResponseBatch { ids, responses }) = responses.message().await? {
            for (id, response) in ids.into_iter().zip(responses) {
                let caller = self.state.lock().pending_responses.remove(&id);
                if let Some(caller) = caller {
                    // The caller may have given up meanwhile.
                    let _ = caller.send(Ok(response));
                }
            }
        }
        Err(Status::unavailable("the stream has ended"))
    }

    fn poll_batch(&self, context: &mut Context<'_>) -> Poll<Option<KvRequestBatch>> {
        self.sender_waker.register(context.waker());
        let unsent = &mut self.state.lock().queued_requests;
        if unsent.ids.is_empty() && unsent.cancelled.is_empty() {
            return Poll::Pending;
        }
        let count = unsent.ids.len().min(BATCH_REQUESTS);
        let (ids, requests) = (unsent.ids.drain(..count).collect(), unsent.requests.drain(..count).collect());
        Poll::Ready(Some(KvRequestBatch { ids, requests, cancelled: std::mem::take(&mut unsent.cancelled) }))
    }

    fn close(&self, error: &CallError) {
        let state = std::mem::replace(&mut *self.state.lock(), CallState { is_closed: true, ..CallState::default() });
        for (id, caller) in state.pending_responses {
            let error = match (error, state.queued_requests.ids.binary_search(&id)) {
                (CallError::Lost(reason), Ok(_)) => CallError::Unreachable(reason.clone()),
                _ => error.clone(),
            };
            let _ = caller.send(Err(error));
        }
    }
}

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
    let (mut running, mut cancels) = (FuturesUnordered::new(), HashMap::<u64, AbortHandle>::new());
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
    let (mut batch, mut bytes, mut next) = (KvResponseBatch::default(), 0, Some(first));
    while let Some((id, mut response)) = next {
        let length = response.encoded_len();
        // Replace an oversized response by an error. Sending it would break the stream, and so fail other sessions'
        // calls.
        if length > MESSAGE_BYTES_MAX - 2 * BATCH_BYTES {
            let error = RegionError { kind: None, message: format!("an answer of {length} bytes is too long") };
            response = KvResponse { region_error: Some(error), ..KvResponse::default() };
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
    use platform::stubs::kv_server::{Kv, KvServer};
    use proto::wire::{NewestReads, RequestHeader};
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::{Request, Response, Streaming};

    use super::*;

    /// A special region id: the test server never answers a request for it.
    const WAITS: u64 = 0;
    /// A special region id: on a request for it, the test server breaks the stream.
    const BREAKS: u64 = 99;

    /// A server that echoes each request's region id, and reports batch sizes and cancelled calls.
    struct Echo(mpsc::UnboundedSender<String>);

    struct CancelReport(mpsc::UnboundedSender<String>);

    impl Drop for CancelReport {
        fn drop(&mut self) {
            _ = self.0.send("cancelled".into());
        }
    }

    fn region_of(request: &KvRequest) -> u64 {
        request.header.as_ref().unwrap().region_id
    }

    #[tonic::async_trait]
    impl Kv for Echo {
        type CallStream = ResponseStream<KvResponse>;
        type BatchCallStream = ResponseStream<KvResponseBatch>;

        async fn call(&self, _: Request<Streaming<KvRequest>>) -> Result<Response<Self::CallStream>, Status> {
            Err(Status::unimplemented("batches only"))
        }

        async fn batch_call(
            &self,
            batches: Request<Streaming<KvRequestBatch>>,
        ) -> Result<Response<Self::BatchCallStream>, Status> {
            let (sizes, cancels) = (self.0.clone(), self.0.clone());
            let batches = batches.into_inner().map(move |batch| {
                let batch = batch?;
                sizes.send(format!("{} requests", batch.requests.len())).unwrap();
                if batch.requests.iter().any(|request| region_of(request) == BREAKS) {
                    return Err(Status::aborted("told to"));
                }
                Ok(batch)
            });
            Ok(Response::new(answer_batches(&Tasks::default(), batches, move |request| {
                let (count, cancels) = (region_of(&request), cancels.clone());
                async move {
                    if count == WAITS {
                        let _report = CancelReport(cancels);
                        std::future::pending::<()>().await;
                    }
                    KvResponse { newest_reads: Some(NewestReads { life: 0, count }), ..KvResponse::default() }
                }
            })))
        }
    }

    #[tokio::test]
    async fn calls_share_messages_pass_each_other_and_survive_the_end_of_a_stream() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, (report, mut events)) = (listener.local_addr().unwrap().to_string(), mpsc::unbounded_channel());
        let server = tonic::transport::Server::builder().add_service(KvServer::new(Echo(report)));
        let serving = server.serve_with_incoming(TcpListenerStream::new(listener));
        Tasks::default().run("server", async { serving.await.unwrap() });
        let calls = BatchCalls::new(Arc::default(), Tasks::default());
        let call = async |region_id| {
            let header = Some(RequestHeader { region_id, ..RequestHeader::default() });
            let response = calls.call(&address, KvRequest { header, body: None }).await;
            response.map(|response| response.newest_reads.unwrap().count)
        };
        let mut waiting = Box::pin(call(WAITS));
        assert!(futures::poll!(&mut waiting).is_pending());
        assert_eq!(futures::future::join(call(1), call(2)).await, (Ok(1), Ok(2)));
        assert_eq!(events.recv().await.unwrap(), "3 requests");
        drop(waiting);
        assert_eq!([events.recv().await.unwrap(), events.recv().await.unwrap()], ["0 requests", "cancelled"]);
        assert!(matches!(call(BREAKS).await, Err(CallError::Lost(_))));
        assert_eq!(call(3).await, Ok(3));
    }

    #[tokio::test]
    async fn a_closed_port_means_never_sent() {
        let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let answer = BatchCalls::new(Arc::default(), Tasks::default()).call(&address, KvRequest::default()).await;
        assert!(matches!(answer, Err(CallError::Unreachable(_))), "{answer:?}");
    }
}
