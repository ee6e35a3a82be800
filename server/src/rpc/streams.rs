//! Outgoing Raft traffic. There is one stream to each other node, which carries the messages of all regions in batches
//! (frames), and reconnects when it breaks.
//!
//! ```text
//!   store loop ── send(address, frame) ─▶ bounded queue ─▶ stream task ─▶ socket
//!       never waits                       full: dropped      takes all that waits into one write;
//!                                                            runs on the store loop for a small frame
//! ```
//!
//! Dropping a frame is safe, because Raft resends. Blocking is not, because the store loop serves all regions.

use std::{
    collections::{HashMap, VecDeque},
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Context,
    time::Duration,
};

use kv::{Clock, Supervise};
use node::FrameSender;
use parking_lot::Mutex;
use platform::{
    channels::Channels,
    clock::{SystemClock, Tasks},
};
use proto::wire::{RaftFrame, RaftMessage, SnapshotHead};
use raftstore::snapshot::OutgoingSnapshot;

use super::{
    frames::{FrameKind, connection::Connection, put_message, shared_task::SharedTask},
    snapshots,
};

/// The maximum number of Raft message batches queued per stream: a second of traffic under load. Anything older would
/// be useless.
const QUEUE_FRAMES: usize = 4096;

/// Batches stay in the queue while this many bytes wait for the socket.
const WRITE_BYTES: usize = 1 << 20;

/// The size, in bytes, up to which the store's Raft thread writes a batch of messages to the socket itself. It leaves
/// larger batches to tokio, because copying and encrypting them would take too long.
const INLINE_BYTES: usize = 64 << 10;

/// The pause between attempts to open a stream. It is short, because an election may be waiting.
const RECONNECT_AFTER: Duration = Duration::from_millis(100);

/// A Raft stream counts as connected once it has stayed open for this long. An attempt to reach a dead or unresponsive
/// host fails before then.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(6);

/// The Raft streams to other nodes. Each is opened with the first message for its address.
pub struct RaftStreams {
    channels: Arc<Channels>,
    tasks: Tasks,
    streams: Mutex<HashMap<String, Arc<PeerStream>>>,
    dropped_messages: AtomicU64,
}

impl RaftStreams {
    /// Creates an empty set of Raft streams. Streams that are opened later run in `tasks`.
    pub fn new(channels: Arc<Channels>, tasks: Tasks) -> Self {
        Self { channels, tasks, streams: Mutex::default(), dropped_messages: AtomicU64::new(0) }
    }
    /// The number of messages dropped since the start because their queue was full.
    pub fn dropped(&self) -> u64 {
        self.dropped_messages.load(Ordering::Relaxed)
    }

    fn stream(&self, address: &str) -> Arc<PeerStream> {
        let mut streams = self.streams.lock();
        if let Some(stream) = streams.get(address) {
            return stream.clone();
        }

        let stream = Arc::new(PeerStream {
            address: address.to_owned(),
            channels: self.channels.clone(),
            queue: Mutex::default(),
            task: Arc::default(),
        });
        let sending = stream.clone();
        self.tasks.spawn_restartable("Raft streams", move || sending.clone().run());
        streams.insert(address.to_owned(), stream.clone());
        stream
    }
}

impl FrameSender for RaftStreams {
    fn send(&self, address: &str, frame: RaftFrame) {
        let stream = self.stream(address);
        let mut queue = stream.queue.lock();
        if queue.len() >= QUEUE_FRAMES {
            self.dropped_messages.fetch_add(frame.messages.len() as u64, Ordering::Relaxed);
            return;
        }
        queue.push_back(frame);
        drop(queue);
        stream.task.poll_inline();
    }

    fn send_snapshot(&self, address: &str, head: SnapshotHead, snapshot: OutgoingSnapshot) {
        let transfer = snapshots::send(self.channels.clone(), address.into(), head, snapshot);
        self.tasks.run("snapshot", transfer);
    }
}

/// The sending end of the Raft stream to one node.
struct PeerStream {
    address: String,
    channels: Arc<Channels>,
    /// If the connection breaks, these batches are sent on its replacement.
    queue: Mutex<VecDeque<RaftFrame>>,
    task: Arc<SharedTask>,
}

impl PeerStream {
    /// Keeps the stream open for as long as the runtime runs.
    async fn run(self: Arc<Self>) {
        // `logged` avoids repeated warnings. It is `None` while the peer is reachable. During an outage it says whether
        // a failure of TLS or of the secret has been logged.
        let address = &*self.address;
        let mut logged = None;
        loop {
            let mut stream = std::pin::pin!(self.connect_and_send());
            let end = match tokio::time::timeout(ESTABLISHED_AFTER, &mut stream).await {
                Ok(end) => end,
                Err(_) => {
                    if logged.take().is_some() {
                        tracing::info!(address, "a peer is back");
                    }
                    stream.await
                }
            };

            let is_refused = matches!(end.kind(), io::ErrorKind::InvalidData | io::ErrorKind::PermissionDenied);
            let reason = end.to_string();
            match (logged, is_refused) {
                (None | Some(false), true) if end.kind() == io::ErrorKind::PermissionDenied => {
                    tracing::warn!(address, reason, "the program at a peer's address is refused");
                }
                (None | Some(false), true) => tracing::warn!(address, reason, "TLS with a peer fails"),
                (None, false) => tracing::info!(address, reason, "a peer is away"),
                _ => {}
            }
            logged = logged.max(Some(is_refused));

            SystemClock.sleep(RECONNECT_AFTER).await;
        }
    }

    /// Opens the Raft stream and sends the queued messages until the stream ends. Returns the reason why it ended.
    async fn connect_and_send(self: &Arc<Self>) -> io::Error {
        let mut connection = match self.channels.connect_for_frames(&self.address).await {
            Ok(socket) => Connection::new(socket),
            Err(error) => return error,
        };
        let stream = self.clone();
        self.task.run(move |context, is_inline| stream.write_queue(&mut connection, context, is_inline)).await
    }

    /// Writes queued batches to the socket. Inline, it leaves large ones to the tokio task by waking that.
    fn write_queue(&self, connection: &mut Connection, context: &mut Context<'_>, is_inline: bool) -> io::Result<()> {
        if is_inline && connection.output.len() > INLINE_BYTES {
            context.waker().wake_by_ref();
            return Ok(());
        }
        connection.receive(context, |_| Err(io::Error::other("Raft messages have no response")))?;

        let (write_bytes, frame_bytes) =
            if is_inline { (INLINE_BYTES, INLINE_BYTES) } else { (WRITE_BYTES, usize::MAX) };
        while connection.output.len() < write_bytes {
            let Some(frame) = self.pop(frame_bytes) else { break };
            put_message(&mut connection.output, FrameKind::Raft, 0, &frame);
        }

        connection.flush(context)?;
        if connection.output.is_empty() && !self.queue.lock().is_empty() {
            context.waker().wake_by_ref();
        }
        Ok(())
    }

    /// Takes the oldest batch from the queue, unless it is larger than `max_bytes`.
    fn pop(&self, max_bytes: usize) -> Option<RaftFrame> {
        let mut queue = self.queue.lock();
        if encoded_size(&queue.front()?.messages) <= max_bytes { queue.pop_front() } else { None }
    }
}

fn encoded_size(messages: &[RaftMessage]) -> usize {
    messages.iter().map(|m| m.message.len()).sum()
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use tokio::{io::AsyncReadExt, sync::mpsc};

    use super::*;
    use crate::rpc::frames;

    fn frame(bytes: usize) -> RaftFrame {
        let message = RaftMessage { message: vec![7_u8; bytes].into(), ..Default::default() };
        RaftFrame { messages: vec![message], ..Default::default() }
    }

    #[tokio::test]
    async fn messages_arrive_in_order_over_reconnects() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (sink, mut received) = mpsc::unbounded_channel::<RaftFrame>();
        let tasks = Tasks::default();
        let streams = RaftStreams::new(Arc::default(), tasks.clone());

        streams.send(&address, frame(2));
        drop(listener.accept().await);
        let (mut socket, _) = listener.accept().await.unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), platform::socket::FRAMES_MARKER);
        let serving = frames::serve::serve(Box::new(socket), move |frame| {
            sink.send(RaftFrame::decode(frame.payload)?).unwrap();
            Ok(None)
        });
        tasks.run("frames", async { drop(serving.await) });
        assert_eq!(received.recv().await, Some(frame(2)));

        let sizes = [3, 8 << 20, 4];
        for bytes in sizes {
            streams.send(&address, frame(bytes));
        }
        assert_eq!(streams.stream(&address).queue.lock().len(), 2, "the sender stops writing at the large batch");
        for bytes in sizes {
            assert_eq!(encoded_size(&received.recv().await.unwrap().messages), bytes);
        }

        for _ in 0..=QUEUE_FRAMES {
            streams.send("no address", frame(1));
        }
        assert_eq!(streams.dropped(), 1);
    }
}
