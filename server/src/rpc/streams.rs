//! Outgoing Raft traffic. There is one gRPC stream to each other node, which carries the messages of all regions in
//! batches (frames), and reconnects when it breaks.
//!
//! ```text
//!   store loop ── send(address, frame) ─▶ bounded queue ─▶ stream task ─▶ Raft.Stream
//!       never waits                       full: dropped      takes all that waits into one frame;
//!                                                            runs on the store loop for a small frame
//! ```
//!
//! Dropping a frame is safe, because Raft resends. Blocking is not, because the store loop serves all regions.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::Stream;
use kv::Clock;
use node::FrameSender;
use parking_lot::Mutex;
use platform::{
    MESSAGE_BYTES_MAX,
    channels::{Channels, is_tls_fault, reason},
    clock::{SystemClock, Tasks},
    inline::InlineTasks,
    stubs::raft_client::RaftClient,
};
use proto::wire::{RaftFrame, RaftMessage, SnapshotHead};
use raftstore::snapshot::OutgoingSnapshot;
use tokio::sync::mpsc;
use tonic::{Status, transport::Channel};

use super::snapshots;

/// The maximum number of Raft message batches queued per stream: a second of traffic under load. Anything older would
/// be useless.
const QUEUE_FRAMES: usize = 4096;

/// Queued Raft messages are merged into one `RaftFrame` up to this size, which amortises the per-message overhead and
/// is far below the gRPC limit.
const FRAME_BYTES: usize = 1 << 20;

/// The size, in bytes, up to which the store's Raft thread writes a batch of messages to the socket itself. It leaves
/// larger batches to tokio, because copying and encrypting them would take too long.
const INLINE_BYTES: usize = 64 << 10;

/// The pause between attempts to open a stream. It is short, because an election may be waiting.
const RECONNECT_AFTER: Duration = Duration::from_millis(100);

/// A Raft stream counts as connected once it has stayed open for this long. An attempt to reach a dead or unresponsive
/// host fails before then.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(6);

/// The sending end of the Raft stream to one node: the queue of message batches, and the tasks of the connection.
struct SendQueue {
    frames: mpsc::Sender<RaftFrame>,
    connection: Arc<InlineTasks>,
}

/// The Raft streams to other nodes. Each is opened with the first message for its address.
pub struct RaftStreams {
    channels: Arc<Channels>,
    tasks: Tasks,
    queues: Mutex<HashMap<String, Arc<SendQueue>>>,
    dropped_messages: AtomicU64,
}

impl RaftStreams {
    /// Creates an empty set of Raft streams. Streams that are opened later run in `tasks`.
    pub fn new(channels: Arc<Channels>, tasks: Tasks) -> Self {
        Self { channels, tasks, queues: Mutex::default(), dropped_messages: AtomicU64::new(0) }
    }
    /// The number of messages dropped since the start because their queue was full.
    pub fn dropped(&self) -> u64 {
        self.dropped_messages.load(Ordering::Relaxed)
    }

    fn queue(&self, address: &str) -> Arc<SendQueue> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(address) {
            return queue.clone();
        }
        let (frames, waiting) = mpsc::channel(QUEUE_FRAMES);
        let connection = Arc::new(InlineTasks::new(self.tasks.runtime().clone()));
        let queue = Arc::new(SendQueue { frames, connection: connection.clone() });
        let (channels, stream) = (
            self.channels.clone(),
            PeerStream { address: address.into(), frame_receiver: Arc::new(Mutex::new(waiting)) },
        );
        self.tasks.run("raft stream", async move {
            let channel = channels.open_on(&stream.address, connection.executor()).ok();
            tokio::select! {
                () = stream.run(channel) => {}
                () = connection.run() => {}
            }
        });
        queues.insert(address.to_owned(), queue.clone());
        queue
    }
}

impl FrameSender for RaftStreams {
    fn send(&self, address: &str, frame: RaftFrame) {
        let (queue, is_small) = (self.queue(address), encoded_size(&frame.messages) <= INLINE_BYTES);
        let push = || {
            if let Err(mpsc::error::TrySendError::Full(lost)) = queue.frames.try_send(frame) {
                self.dropped_messages.fetch_add(lost.messages.len() as u64, Ordering::Relaxed);
            }
        };
        if is_small { queue.connection.inline(push) } else { push() }
    }

    fn send_snapshot(&self, address: &str, head: SnapshotHead, snapshot: OutgoingSnapshot) {
        let transfer = snapshots::send(self.channels.clone(), address.into(), head, snapshot);
        self.tasks.run("snapshot", transfer);
    }
}

struct PeerStream {
    address: Arc<str>,
    frame_receiver: Arc<Mutex<mpsc::Receiver<RaftFrame>>>,
}

impl PeerStream {
    /// Keeps a stream open until the sender is dropped. `channel` is `None` if the address is malformed.
    async fn run(&self, channel: Option<Channel>) {
        // `logged` avoids repeated warnings. It is `None` while the peer is reachable. During an outage it says whether
        // a TLS failure has been logged.
        let (address, mut logged) = (&*self.address, None);
        while !self.frame_receiver.lock().is_closed() {
            let mut stream = std::pin::pin!(self.connect_and_send(channel.clone()));
            let end = match tokio::time::timeout(ESTABLISHED_AFTER, &mut stream).await {
                Ok(end) => end,
                Err(_) => {
                    if logged.take().is_some() {
                        tracing::info!(address, "a peer is back");
                    }
                    stream.await
                }
            };
            match (logged, is_tls_fault(&end)) {
                (None | Some(false), true) => tracing::warn!(address, reason = reason(&end), "TLS with a peer fails"),
                (None, false) => tracing::info!(address, reason = reason(&end), "a peer is away"),
                _ => {}
            }
            logged = logged.max(Some(is_tls_fault(&end)));
            SystemClock.sleep(RECONNECT_AFTER).await;
        }
    }

    /// Opens the Raft stream and sends the queued messages until the stream ends. Returns the reason why it ended.
    async fn connect_and_send(&self, channel: Option<Channel>) -> Status {
        let Some(channel) = channel else {
            return Status::invalid_argument("the address is not HOST:PORT");
        };
        let frames = OutgoingFrames { first_frame_sent: false, frame_receiver: self.frame_receiver.clone() };
        let mut client = RaftClient::new(channel).max_encoding_message_size(MESSAGE_BYTES_MAX);
        client.stream(frames).await.map_or_else(|status| status, |closed| Status::aborted(closed.into_inner().reason))
    }
}

/// The outgoing message batches of one Raft stream. If the stream breaks, the queued batches are sent on its
/// replacement.
struct OutgoingFrames {
    first_frame_sent: bool,
    frame_receiver: Arc<Mutex<mpsc::Receiver<RaftFrame>>>,
}

impl Stream for OutgoingFrames {
    type Item = RaftFrame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<RaftFrame>> {
        let mut frame = {
            let mut waiting = self.frame_receiver.lock();
            let mut frame = match waiting.poll_recv(cx) {
                Poll::Ready(Some(frame)) => frame,
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => return Poll::Pending,
            };
            append_queued(&mut frame, &mut waiting);
            frame
        };
        if self.first_frame_sent {
            frame.from_uuid.clear(); // Only a stream's first frame carries the UUID.
        }
        self.first_frame_sent = true;
        Poll::Ready(Some(frame))
    }
}

fn encoded_size(messages: &[RaftMessage]) -> usize {
    messages.iter().map(|m| m.message.len()).sum()
}

/// Appends the queued batches of Raft messages to `frame`. They can be merged because all have the same sender and
/// receiver.
fn append_queued(frame: &mut RaftFrame, waiting: &mut mpsc::Receiver<RaftFrame>) {
    let mut bytes = encoded_size(&frame.messages);
    while bytes < FRAME_BYTES {
        let Ok(more) = waiting.try_recv() else { break };
        bytes += encoded_size(&more.messages);
        frame.messages.extend(more.messages);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures::StreamExt;
    use platform::stubs::raft_server::{Raft, RaftServer};
    use proto::wire::{RaftStreamClosed, SnapshotChunk, SnapshotReceived, VerifyRequest, VerifyResponse};
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::{Request, Response, Status, Streaming};

    struct Sink(mpsc::UnboundedSender<RaftFrame>);

    #[tonic::async_trait]
    impl Raft for Sink {
        async fn stream(&self, frames: Request<Streaming<RaftFrame>>) -> Result<Response<RaftStreamClosed>, Status> {
            let mut frames = frames.into_inner();
            while let Some(frame) = frames.next().await {
                let frame = frame?;
                let last = frame.messages.iter().any(|m| m.region_id == 99);
                self.0.send(frame).unwrap();
                if last {
                    return Err(Status::aborted("told to"));
                }
            }
            Ok(Response::new(RaftStreamClosed::default()))
        }
        async fn verify(&self, _: Request<VerifyRequest>) -> Result<Response<VerifyResponse>, Status> {
            Err(Status::unimplemented("frames only"))
        }
        async fn snapshot(&self, _: Request<Streaming<SnapshotChunk>>) -> Result<Response<SnapshotReceived>, Status> {
            Err(Status::unimplemented("frames only"))
        }
    }

    fn frame(region_id: u64) -> RaftFrame {
        RaftFrame {
            from_uuid: Bytes::from_static(b"uuid"),
            messages: vec![RaftMessage { region_id, ..Default::default() }],
            ..Default::default()
        }
    }

    #[tokio::test]
    async fn messages_arrive_in_order_and_over_reconnects() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (sink, mut frames) = mpsc::unbounded_channel();
        let tasks = Tasks::default();
        let server = tonic::transport::Server::builder().add_service(RaftServer::new(Sink(sink)));
        let serving = server.serve_with_incoming(TcpListenerStream::new(listener));
        tasks.run("server", async { serving.await.unwrap() });

        let streams = RaftStreams::new(Arc::default(), tasks);
        [1, 2, 99].iter().for_each(|region| streams.send(&address, frame(*region))); // The server breaks the stream at 99.
        let mut regions = Vec::new();
        while regions.len() < 3 {
            let frame = frames.recv().await.unwrap();
            assert_eq!(frame.from_uuid.is_empty(), !regions.is_empty(), "the first frame says who it is");
            regions.extend(frame.messages.iter().map(|m| m.region_id));
        }
        assert_eq!(regions, [1, 2, 99]);
        let resent = loop {
            streams.send(&address, frame(5)); // This may still go into the broken stream, so resend as Raft would.
            if let Ok(frame) = tokio::time::timeout(Duration::from_millis(20), frames.recv()).await {
                break frame.unwrap();
            }
        };
        assert_eq!(&resent.from_uuid[..], b"uuid", "the new stream introduces itself again");
        assert_eq!(streams.dropped(), 0);
    }
}
