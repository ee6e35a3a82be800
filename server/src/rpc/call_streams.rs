//! Calls between nodes on gRPC streams that stay open.
//!
//! ```text
//!   call ── an idle stream to the address, or a new one ── request ─▶ … ─▶ answer ── the stream is idle again
//! ```
//!
//! A unary call costs both sides headers, trailers, routing and a task. A stream costs these once.
//! A stream carries one call at a time, so no call waits behind another one.
//! A caller that gives up drops its stream, which cancels the call on the other side.

use std::{collections::HashMap, sync::Arc};

use futures::{FutureExt, StreamExt, channel::mpsc, stream::BoxStream};
use parking_lot::Mutex;
use prost::Message;
use tonic::{Response, Status, Streaming};

/// The maximum number of idle streams per method and address. Each holds about 40 KiB on each side.
const IDLE_STREAMS: usize = 128;
/// A gRPC stream is not reused after it has carried a message of more than this many bytes, because it would keep its
/// enlarged buffers.
const KEPT_MESSAGE_BYTES: usize = 64 << 10;

/// The channel from which a newly opened gRPC stream takes the requests that it sends.
pub type Requests<Q> = mpsc::UnboundedReceiver<Q>;
/// The stream of responses that the server side of a call stream returns.
pub type ResponseStream<A> = BoxStream<'static, Result<A, Status>>;

struct CallStream<Q, A> {
    requests: mpsc::UnboundedSender<Q>,
    responses: Streaming<A>,
}

/// A pool of idle gRPC streams for one RPC method, by node address. Each call borrows a stream or opens a new one.
pub struct CallStreams<Q, A>(Mutex<HashMap<String, Vec<CallStream<Q, A>>>>);

impl<Q, A> Default for CallStreams<Q, A> {
    fn default() -> Self {
        CallStreams(Mutex::default())
    }
}

impl<Q: Message, A: Message> CallStreams<Q, A> {
    /// Makes one call on an idle stream, or on a new one from `open`.
    pub async fn call<F>(&self, address: &str, request: Q, open: impl FnOnce(Requests<Q>) -> F) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        let ended = || Status::unavailable("the stream ended without an answer");
        let is_small = request.encoded_len() <= KEPT_MESSAGE_BYTES;
        let mut stream = match self.take_idle(address) {
            Some(stream) => {
                stream.requests.unbounded_send(request).map_err(|_| ended())?;
                stream
            }
            None => {
                let (requests, sent) = mpsc::unbounded();
                requests.unbounded_send(request).map_err(|_| ended())?;
                CallStream { requests, responses: Box::pin(open(sent)).await?.into_inner() }
            }
        };

        let answer = stream.responses.message().await?.ok_or_else(ended)?;
        if is_small && answer.encoded_len() <= KEPT_MESSAGE_BYTES {
            self.return_idle(address, stream);
        }
        Ok(answer)
    }

    /// Takes an idle stream that is still connected. A request sent on a broken one would fail with an unknown outcome.
    fn take_idle(&self, address: &str) -> Option<CallStream<Q, A>> {
        loop {
            let mut stream = self.0.lock().get_mut(address)?.pop()?;
            if !stream.requests.is_closed() && stream.responses.message().now_or_never().is_none() {
                return Some(stream);
            }
        }
    }

    fn return_idle(&self, address: &str, stream: CallStream<Q, A>) {
        let mut idle = self.0.lock();
        match idle.get_mut(address) {
            Some(streams) if streams.len() >= IDLE_STREAMS => {}
            Some(streams) => streams.push(stream),
            None => drop(idle.insert(address.to_owned(), vec![stream])),
        }
    }
}

/// Serves a gRPC stream of calls: passes each request to `answer`, and responds before reading the next request.
pub fn answers<T, Q, A, F>(
    by: &Arc<T>,
    requests: Streaming<Q>,
    answer: fn(Arc<T>, Q) -> F,
) -> Response<ResponseStream<A>>
where
    T: Send + Sync + 'static,
    Q: Send + 'static,
    A: Send + 'static,
    F: Future<Output = A> + Send + 'static,
{
    let by = Arc::clone(by);
    let answers = requests.then(move |request| {
        let by = Arc::clone(&by);
        async move { Ok(answer(by, request?).await) }
    });
    Response::new(answers.boxed())
}

#[cfg(test)]
mod tests {
    use proto::wire::{KvRequest, KvResponse, RequestHeader};
    use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::{Request, transport::Channel};

    use super::*;
    use platform::{
        channels::Channels,
        clock::Tasks,
        stubs::{
            kv_client::KvClient,
            kv_server::{Kv, KvServer},
        },
    };

    /// A test server that reports events on its streams. A test makes a call hang by setting the request's `header`
    /// field.
    struct ReportingService(Arc<UnboundedSender<&'static str>>);

    struct DropReporter(Arc<UnboundedSender<&'static str>>);

    impl Drop for DropReporter {
        fn drop(&mut self) {
            _ = self.0.send("cancelled");
        }
    }

    #[tonic::async_trait]
    impl Kv for ReportingService {
        type CallStream = ResponseStream<KvResponse>;

        async fn call(&self, requests: Request<Streaming<KvRequest>>) -> Result<Response<Self::CallStream>, Status> {
            self.0.send("opened").unwrap();
            Ok(answers(&self.0, requests.into_inner(), |events, request| async move {
                if request.header.is_some() {
                    events.send("waits").unwrap();
                    let _waiting = DropReporter(events);
                    std::future::pending::<()>().await;
                }
                KvResponse::default()
            }))
        }
    }

    async fn teller() -> (Channel, UnboundedReceiver<&'static str>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let channel = Channels::default().open(&listener.local_addr().unwrap().to_string(), None).unwrap();
        let (event_sender, events) = unbounded_channel();
        let server =
            tonic::transport::Server::builder().add_service(KvServer::new(ReportingService(Arc::new(event_sender))));
        let serving = server.serve_with_incoming(TcpListenerStream::new(listener));
        Tasks::default().run("server", async { serving.await.unwrap() });
        (channel, events)
    }

    #[tokio::test]
    async fn calls_share_a_stream_in_turns_and_a_dropped_call_is_cancelled() {
        let (channel, mut events) = teller().await;
        let streams = CallStreams::default();
        let call = |header| {
            let mut client = KvClient::new(channel.clone());
            streams.call("teller", KvRequest { header, body: None }, |sent| async move { client.call(sent).await })
        };

        call(None).await.unwrap();
        call(None).await.unwrap();
        assert_eq!(events.recv().await, Some("opened"));

        let mut waiting = Box::pin(call(Some(RequestHeader::default())));
        tokio::select! {
            answer = &mut waiting => panic!("{answer:?}"),
            event = events.recv() => assert_eq!(event, Some("waits")),
        }
        call(None).await.unwrap();
        assert_eq!(events.recv().await, Some("opened"));

        drop(waiting);
        assert_eq!(events.recv().await, Some("cancelled"));
    }
}
