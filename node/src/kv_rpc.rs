//! The transport of the kv service: sends this node's requests to any store, and receives other nodes' requests.

use std::{pin::pin, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use kv::{
    CachedPage, CachedRead, Clock, Reply, Rpc, RpcError, Service, StoreScan,
    critical_path::{self, PathMark},
    waits::{self, RemoteCall},
};
use proto::{
    ClusterId, KeyRange, LogIndex, PROTOCOL_VERSION, RegionId, StoreId,
    wire::{FollowerProgress, KvRequest, KvResponse, RegionError, kv_request::Body as RequestBody, kv_response::Body},
};

use tracing::Instrument;

use crate::{
    AddressBook, CallError, NodeRpc,
    backpressure::Backpressure,
    load::{LoadMeter, RequestSample},
};

/// Implements `kv::Rpc` over `NodeRpc`. This node's own store is called without serialising.
pub struct KvRpc {
    /// The cluster id, which is put into outgoing requests and checked in incoming ones.
    pub cluster: ClusterId,
    /// This node's store.
    pub store: StoreId,
    /// This process's boot id: a counter that grows with every start of the node.
    pub boot_id: u64,
    /// The kv service of this node's store.
    pub service: Service,
    /// Calls other nodes.
    pub rpc: Arc<dyn NodeRpc>,
    /// The addresses of the stores.
    pub book: Arc<AddressBook>,
    /// Encodes and decodes the columnar results of pushed-down scans.
    pub scan: Option<Arc<dyn StoreScan>>,
    /// The load meter, which counts the requests that this store's regions serve.
    pub load: Arc<LoadMeter>,
    /// Delays bulk writes to regions that await a split.
    pub backpressure: Backpressure,
    /// The clock that times the requests counted in `load`.
    pub clock: Arc<dyn Clock>,
}

impl KvRpc {
    /// Serves a kv request from another node. Refuses it if its cluster id or protocol version does not match.
    pub async fn answer(&self, mut request: KvRequest) -> KvResponse {
        let header = request.header.clone().unwrap_or_default();
        if header.cluster_id != self.cluster.0 {
            return region_error_response(RegionError::cluster_mismatch(self.cluster, ClusterId(header.cluster_id)));
        }
        if header.protocol_version != PROTOCOL_VERSION {
            let version = header.protocol_version;
            let message = format!("protocol version {version} is not spoken here, {PROTOCOL_VERSION} is");
            return region_error_response(RegionError { kind: None, message });
        }

        let sample = RequestSample::of(&request);
        let count = |follower| self.load.count_follower_reads(self.clock.now(), StoreId(header.caller_store), follower);
        match &request.body {
            Some(RequestBody::ReadBarrier(barrier)) => barrier.followers.iter().for_each(count),
            Some(RequestBody::Speculation(request)) => {
                request.reads.iter().flat_map(|reads| &reads.replica).for_each(count)
            }
            _ => {}
        }

        let call = pin!(async {
            let _permit = self.backpressure.admit(&*self.clock, &mut request).await;
            self.service.call(request).await
        });
        let ((Reply { mut response, chunk }, round_trips), waits) = waits::serve(critical_path::measure(0, call)).await;
        response.sequential_round_trips = round_trips as u32;
        response.waits = waits;

        if let (Some(chunk), Some(Body::Scan(page))) = (chunk, &mut response.body) {
            let encoded = self.scan.as_ref().ok_or("no scans here".to_string()).and_then(|s| s.encode(&chunk));
            match encoded {
                Ok(bytes) => page.chunk = bytes,
                Err(e) => {
                    return region_error_response(RegionError {
                        kind: None,
                        message: format!("a scan's chunk does not encode: {e}"),
                    });
                }
            }
        }

        self.record_load(sample, &response);
        response
    }

    fn record_load(&self, counted: Option<RequestSample>, response: &KvResponse) {
        let chunk = match &response.body {
            Some(Body::Scan(page)) => page.chunk.len(),
            _ => 0,
        };
        if let Some(counted) = counted {
            self.load.count_looked_up_rows(self.clock.now(), &counted, response);
            self.load.count(self.clock.now(), counted, response, chunk);
        }
    }

    /// Runs `read_cache`, a read of this store's row cache that begins at `key`, and counts it. `bytes` measures its
    /// result. A traced statement gets `None`, so that its reads are calls with spans.
    fn read_row_cache<T>(
        &self,
        read: CachedRead,
        key: &Bytes,
        read_cache: impl FnOnce() -> Option<T>,
        bytes: impl FnOnce(&T) -> usize,
    ) -> Option<T> {
        if raftstore::trace::is_traced() {
            return None;
        }
        if read.read_index.is_some() {
            let result = read_cache()?;
            self.load.note_follower_read(read.target.region);
            return Some(result);
        }

        let result = read_cache()?;
        let sample = RequestSample::of_short_read(read.target.region, key, self.store);
        self.load.count(self.clock.now(), sample, &KvResponse::default(), bytes(&result));
        Some(result)
    }

    async fn call_remote(&self, store: StoreId, request: KvRequest) -> Result<Reply, RpcError> {
        let unreachable = |reason: String| RpcError::Unreachable(store, reason);
        let address = self.book.address(store).ok_or_else(|| unreachable("its address is not known".into()))?;

        let mark = PathMark::now();
        let wait = RemoteCall::begin();
        let mut response = self.rpc.kv(&address, request).await.map_err(|e| match e {
            CallError::Unreachable(reason) | CallError::ConnectionRefused(reason) => unreachable(reason),
            CallError::Lost(reason) => RpcError::Lost(store, reason),
        })?;
        mark.record(1 + u64::from(response.sequential_round_trips));
        wait.end(response.waits.take().as_deref());

        let Some(Body::Scan(page)) = &mut response.body else { return Ok(Reply { response, chunk: None }) };
        let bytes = std::mem::take(&mut page.chunk);
        let chunk = match &self.scan {
            Some(scan) if !bytes.is_empty() => Some(
                scan.decode(bytes)
                    .map_err(|e| RpcError::Lost(store, format!("a scan's chunk does not decode: {e}")))?,
            ),
            _ => None,
        };
        Ok(Reply { response, chunk })
    }
}

/// The name of a call in a trace, such as `kv.Prewrite`.
fn span_name(request: &KvRequest) -> String {
    /// Captures an enum variant's name: stores the first piece of its `Debug` output, then aborts the formatting.
    struct VariantName(String);
    impl std::fmt::Write for VariantName {
        fn write_str(&mut self, name: &str) -> std::fmt::Result {
            self.0.push_str(name);
            Err(std::fmt::Error)
        }
    }

    let mut name = VariantName("kv.".to_owned());
    if let Some(body) = &request.body {
        let _ = std::fmt::write(&mut name, format_args!("{body:?}"));
    }
    name.0
}

fn region_error_response(error: RegionError) -> KvResponse {
    KvResponse { region_error: Some(error), ..KvResponse::default() }
}

#[async_trait]
impl Rpc for KvRpc {
    async fn call(&self, store: StoreId, mut request: KvRequest) -> Result<Reply, RpcError> {
        let header = request.header.get_or_insert_default();
        header.cluster_id = self.cluster.0;
        header.protocol_version = PROTOCOL_VERSION;
        header.caller_store = self.store.0;
        header.caller_boot = self.boot_id;

        let region = header.region_id;
        if store != self.store {
            header.follower_reads = self.load.take_follower_reads(RegionId(region));
        } else if header.read_index > 0 {
            self.load.note_follower_read(RegionId(region));
        }

        let span = raftstore::child_span!("kv.call", otel.name = span_name(&request), store = store.0, region);
        if store == self.store {
            let sample = RequestSample::of(&request);
            let _permit = self.backpressure.admit(&*self.clock, &mut request).await;
            let reply = self.service.call(request).instrument(span).await;
            self.record_load(sample, &reply.response);
            return Ok(reply);
        }
        Box::pin(self.call_remote(store, request)).instrument(span).await
    }
    fn local_store(&self) -> Option<StoreId> {
        Some(self.store)
    }
    fn follower_progress(&self, target: &raftstore::Target) -> Option<FollowerProgress> {
        let progress = self.service.follower_progress(target)?;
        Some(FollowerProgress { reads: self.load.take_follower_reads(target.region), ..progress })
    }
    fn wake(&self, target: &raftstore::Target) {
        self.service.wake(target);
    }
    fn get_cached(&self, read: CachedRead, keys: &[Bytes]) -> Option<Vec<Option<Bytes>>> {
        let bytes = |values: &Vec<Option<Bytes>>| values.iter().flatten().map(Bytes::len).sum();
        self.read_row_cache(read, keys.first()?, || self.service.get_cached(read, keys), bytes)
    }
    fn get_under_lease(&self, target: &raftstore::Target, read_index: LogIndex, key: &[u8]) -> Option<Option<Bytes>> {
        self.service.get_under_lease(target, read_index, key).inspect(|_| self.load.note_follower_read(target.region))
    }
    fn scan_cached(&self, read: CachedRead, span: &KeyRange, limit: usize, reverse: bool) -> Option<CachedPage> {
        let bytes = |(rows, _): &CachedPage| rows.buffer().len();
        self.read_row_cache(read, &span.start, || self.service.scan_cached(read, span, limit, reverse), bytes)
    }
}
