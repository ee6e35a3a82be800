//! Transfers Raft snapshots between nodes, each on its own stream, block by block and rate-limited by the sender.
//!
//! ```text
//!   Outgoing ── next_block (disk) ─▶ few blocks ahead ─▶ Raft.Snapshot ─▶ Receiving: block … finish (disk)
//!      ▲                                                                      │
//!      └── finish(outcome) ◀────────────── SnapshotReceived or a broken stream ┘
//! ```
//!
//! On any failure the receiver drops its `SnapshotReceiver`, which deletes the files, and the sender notifies its
//! store.

use std::{sync::Arc, time::Duration};

use kv::Clock;
use platform::{channels::Channels, clock::SystemClock, stubs::raft_client::RaftClient};
use proto::wire::{SnapshotChunk, SnapshotHead, snapshot_chunk::Kind};
use raftstore::{
    MonotonicClock,
    snapshot::{OutgoingSnapshot, SnapshotReceiver},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

/// How many blocks of a Raft snapshot the sender reads ahead, so that disk reads overlap with sending.
const BLOCKS_AHEAD: usize = 2;

/// The minimum timeout of a Raft snapshot transfer; large snapshots get more time. A stuck transfer must time out,
/// because a store runs only a few transfers at once.
const TRANSFER_AT_LEAST: Duration = Duration::from_secs(30);
/// The timeout of a Raft snapshot transfer is its expected duration times this factor, plus [`TRANSFER_AT_LEAST`].
const TRANSFER_TIMES: u32 = 4;

/// The receiver of a Raft snapshot gives up if the sender is silent for this long.
const SILENCE: Duration = Duration::from_secs(20);

/// Runs file I/O on a blocking thread, off the threads that serve connections.
async fn run_blocking_io<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
    #[allow(clippy::disallowed_methods)] // `server` is no part of simulations.
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|e| format!("a panic: {e}"))
}

/// Sends a snapshot to `address`, and reports the outcome to the local store.
pub(super) async fn send(channels: Arc<Channels>, address: String, head: SnapshotHead, snapshot: OutgoingSnapshot) {
    let limit = TRANSFER_AT_LEAST + snapshot.pace_of_all() * TRANSFER_TIMES;
    let (sender, blocks) = mpsc::channel(BLOCKS_AHEAD);
    let call = async {
        let channel = channels.to(&address.as_str().into()).map_err(|e| e.to_string())?;
        let answer = RaftClient::new(channel).snapshot(ReceiverStream::new(blocks)).await;
        let refusal = answer.map_err(|status| platform::channels::reason(&status))?.into_inner().refusal;
        if refusal.is_empty() { Ok(()) } else { Err(refusal) }
    };

    // This token tells `send_chunks` to stop sending the snapshot's data once the gRPC call has ended.
    let ended = CancellationToken::new();
    let limited = async {
        let _end = ended.clone().drop_guard();
        tokio::time::timeout(limit, call).await
    };
    let (fed, answer) = futures::join!(send_chunks(head, snapshot, sender, &ended), limited);
    let outcome = answer.unwrap_or_else(|_| Err(format!("not done after {limit:?}")));

    // Report the transfer's outcome to the local store. If `send_chunks` failed, it has dropped the snapshot, and that
    // drop has already reported the failure.
    if let Ok(snapshot) = fed {
        snapshot.finish(outcome);
    }
}

/// Sends a Raft snapshot's header and then its data blocks, at a limited rate. Stops early if the gRPC call has ended.
async fn send_chunks(
    head: SnapshotHead,
    mut snapshot: OutgoingSnapshot,
    to: mpsc::Sender<SnapshotChunk>,
    ended: &CancellationToken,
) -> Result<OutgoingSnapshot, String> {
    let start = SystemClock.now();
    let mut next = Some(Kind::Head(head));
    while let Some(kind) = next.take() {
        let sent = ended.run_until_cancelled(to.send(SnapshotChunk { kind: Some(kind) })).await;
        if !matches!(sent, Some(Ok(()))) {
            break;
        }

        SystemClock.sleep(snapshot.pace().saturating_sub(SystemClock.now().since(start))).await;
        let (block, back) = run_blocking_io(move || (snapshot.next_block(), snapshot)).await?;
        snapshot = back;
        next = block.map_err(|error| error.to_string())?.map(Kind::Block);
    }
    Ok(snapshot)
}

/// Receives a Raft snapshot from a gRPC stream. `begin` gets the snapshot's header, and may refuse the transfer.
pub(super) async fn receive(
    mut chunks: Streaming<SnapshotChunk>,
    begin: impl FnOnce(SnapshotHead) -> Result<SnapshotReceiver, String>,
) -> Result<(), String> {
    let Some(Kind::Head(head)) = next_chunk(&mut chunks).await? else {
        return Err("the stream does not begin with a head".into());
    };
    let mut receiving = begin(head)?;

    while let Some(kind) = next_chunk(&mut chunks).await? {
        let Kind::Block(block) = kind else { return Err("a second head".into()) };
        let (result, back) = run_blocking_io(move || (receiving.block(&block), receiving)).await?;
        result?;
        receiving = back;
    }
    run_blocking_io(|| receiving.finish()).await?
}

async fn next_chunk(chunks: &mut Streaming<SnapshotChunk>) -> Result<Option<Kind>, String> {
    let chunk = tokio::time::timeout(SILENCE, chunks.message()).await;
    let chunk =
        chunk.map_err(|_| format!("nothing for {SILENCE:?}"))?.map_err(|status| platform::channels::reason(&status))?;
    match chunk {
        None => Ok(None),
        Some(SnapshotChunk { kind: Some(kind) }) => Ok(Some(kind)),
        Some(_) => Err("a chunk of a kind this version does not know".into()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use proto::{
        Cf, Epoch, KeyRange, Peer, PeerId, PeerRole, Region, RegionId, StoreId,
        wire::{RaftMessage, SnapshotReceived, VerifyRequest, VerifyResponse},
    };
    use raftstore::{
        Event, SnapshotDriver, StoreConfig, StoreCore, StoreHandle, Transport, bootstrap,
        effect::{SendTask, SnapshotId, SnapshotTask},
        engine::{Engine, WriteBatch, WriteOp, memory::MemoryEngine},
        log::MemoryLog,
    };
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::{Request, Response, Status};

    use super::*;
    use platform::{
        clock::Tasks,
        stubs::raft_server::{Raft, RaftServer},
    };

    /// A Raft service that only receives snapshots for a store.
    struct SnapshotService(StoreHandle);

    #[tonic::async_trait]
    impl Raft for SnapshotService {
        async fn verify(&self, _: Request<VerifyRequest>) -> Result<Response<VerifyResponse>, Status> {
            Err(Status::unimplemented("snapshots only"))
        }
        async fn snapshot(
            &self,
            chunks: Request<Streaming<SnapshotChunk>>,
        ) -> Result<Response<SnapshotReceived>, Status> {
            let begin = |head: SnapshotHead| self.0.receive_snapshot(head.message.unwrap());
            let refusal = receive(chunks.into_inner(), begin).await.err().unwrap_or_default();
            Ok(Response::new(SnapshotReceived { refusal }))
        }
    }

    /// A transport that keeps the outgoing snapshot for the test.
    #[derive(Default)]
    struct CapturingTransport(Mutex<Option<OutgoingSnapshot>>);

    impl Transport for CapturingTransport {
        fn send(&self, _: StoreId, _: Vec<RaftMessage>) {}
        fn send_snapshot(&self, snapshot: OutgoingSnapshot) {
            *self.0.lock().unwrap() = Some(snapshot);
        }
    }

    struct Store {
        _core: StoreCore,
        handle: StoreHandle,
        engine: Arc<MemoryEngine>,
        desk: Arc<CapturingTransport>,
        driver: SnapshotDriver,
    }

    fn store(id: u64) -> Store {
        let engine = Arc::new(MemoryEngine::new());
        let log = Arc::new(MemoryLog::new());
        let peer = |id| Peer { id: PeerId(id), store: StoreId(id), role: PeerRole::Voter };
        let epoch = Epoch { conf_ver: 1, version: 1 };
        let region = Region { id: RegionId(1), range: KeyRange::default(), epoch, peers: vec![peer(1), peer(2)] };
        bootstrap(&*engine, &*log, StoreId(id), &[region]).unwrap();

        let config = StoreConfig::new(StoreId(id), 1);
        let (_core, handle) = StoreCore::open(config, engine.clone(), log.clone(), Arc::new(SystemClock)).unwrap();
        let desk = Arc::new(CapturingTransport::default());
        let driver = SnapshotDriver::new(engine.clone(), log, desk.clone(), handle.clone());
        Store { _core, handle, engine, desk, driver }
    }

    /// Builds a small Raft snapshot at log index `index`, ready to be sent from store 1 to store 2.
    fn outgoing(from: &Store, number: u64, index: u64) -> OutgoingSnapshot {
        let value = vec![7; 1 << 20];
        from.engine.write(WriteBatch { ops: vec![WriteOp::Put(Cf::Data, "k".into(), value.into())] }).unwrap();

        let id = SnapshotId { region: RegionId(1), number };
        from.driver.run(SnapshotTask::Make(id)).unwrap();
        let event = from.handle.take_events().pop();
        let Some(Event::SnapshotMade(_, Ok(mut content))) = event else { panic!("not made: {event:?}") };

        content.position.index = index.into();
        let message = content.message(PeerId(1), PeerId(2), 9.into());
        let task = SendTask { id, to: StoreId(2), peer: PeerId(2), message };
        from.driver.run(SnapshotTask::Send(Box::new(task))).unwrap();
        from.desk.0.lock().unwrap().take().unwrap()
    }

    fn outcome(store: &Store) -> Result<(), String> {
        match store.handle.take_events().pop() {
            Some(Event::SnapshotSent { outcome, .. }) => outcome,
            other => panic!("no outcome: {other:?}"),
        }
    }

    #[tokio::test]
    async fn a_snapshot_arrives_whole_or_its_store_is_told_why_not() {
        let from = store(1);
        let to = store(2);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server =
            tonic::transport::Server::builder().add_service(RaftServer::new(SnapshotService(to.handle.clone())));
        let tasks = Tasks::default();
        tasks.run("server", async { server.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap() });
        let carry = async |snapshot: OutgoingSnapshot, address: &str| {
            let head = SnapshotHead { message: Some(snapshot.message().clone()), ..SnapshotHead::default() };
            send(Arc::default(), address.into(), head, snapshot).await;
        };

        carry(outgoing(&from, 1, 40), &address).await;
        assert_eq!(outcome(&from), Ok(()));
        assert!(matches!(&to.handle.take_events()[..], [Event::SnapshotArrived(_)]));
        assert_eq!(to.engine.files().folders().unwrap().len(), 1);

        carry(outgoing(&from, 2, 5), &address).await;
        let refusal = outcome(&from).unwrap_err();
        assert!(refusal.contains("has applied"), "{refusal}");
        carry(outgoing(&from, 3, 40), "127.0.0.1:1").await;
        assert!(outcome(&from).is_err(), "nobody listens there");
        assert_eq!(to.engine.files().folders().unwrap().len(), 1, "nothing of it is left");
    }
}
