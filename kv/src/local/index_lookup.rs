//! Tests of index lookups, through a client without replicas. The simulator covers other leaders and faults.

use proto::wire::{KeyField, RowKeyRule};

use super::*;
use crate::{CommitOptions, IndexLayout, SpanOptions, Txn, service::row_key};

/// The rows lie in two regions, and their entries in a third.
const ROWS: [&str; 3] = ["r1", "r2", "r7"];
const ENTRIES: [&str; 3] = ["ia", "ib", "ic"];

/// The `Rpc` of a node without replicas, which counts its requests.
struct RemoteRpc {
    service: Service,
    request_count: AtomicU64,
}

#[async_trait]
impl Rpc for RemoteRpc {
    async fn call(&self, _: StoreId, request: KvRequest) -> Result<Reply, RpcError> {
        self.request_count.fetch_add(1, Ordering::SeqCst);
        Ok(self.service.call(request).await)
    }

    fn local_store(&self) -> Option<StoreId> {
        None
    }
}

struct Fixture {
    local: LocalKv,
    client: Client,
    rpc: Arc<RemoteRpc>,
}

impl Fixture {
    /// Writes the rows with the value "old", and an entry for each. The client then knows all regions.
    async fn start() -> Self {
        let local = LocalKv::start(&["r".into(), "r5".into()], None);
        let rpc = Arc::new(RemoteRpc { service: local.service.clone(), request_count: AtomicU64::new(0) });
        let config = ClientConfig::default();
        let client =
            Client::with_config(rpc.clone(), local.pd.clone(), local.clock.clone(), local.spawn.clone(), config);
        // A store that has to ask PD for the safe point may leave rows out.
        let grant = SafePointGrant { refuse_below: 0, collect_below: 0, lease_ms: 3_600_000 };
        local.service.safe_point_granted(local.clock.now(), &grant);

        let fixture = Fixture { local, client, rpc };
        for (entry, row) in ENTRIES.into_iter().zip(ROWS) {
            fixture.write(entry, Bytes::from(row).slice(1..)).await;
            fixture.write(row, "old".into()).await;
        }
        fixture.client.begin().await.unwrap().get_many(&keys(&["ia", "r1", "r7"])).await.unwrap();
        fixture.take_request_count();
        fixture
    }

    async fn write(&self, key: &'static str, value: Bytes) {
        let txn = self.local.client.begin().await.unwrap();
        txn.put(key, value).unwrap();
        txn.commit(CommitOptions::default()).await.unwrap();
    }

    fn take_request_count(&self) -> u64 {
        self.rpc.request_count.swap(0, Ordering::SeqCst)
    }
}

fn keys(keys: &[&'static str]) -> Vec<Bytes> {
    keys.iter().copied().map(Bytes::from).collect()
}

fn values(values: &[&'static str]) -> Vec<Option<Bytes>> {
    keys(values).into_iter().map(Some).collect()
}

fn with_lookup(txn: &Txn) -> Txn {
    let rule = RowKeyRule { row_prefix: "r".into(), ..RowKeyRule::default() };
    let layout = IndexLayout { entries: KeyRange::new("i", "j"), rows: KeyRange::new("r", "s"), rule };
    txn.with_index_lookup(b"ia", || Some(layout)).into_owned()
}

/// Scans the index, and then reads all rows.
async fn read_by_index(txn: &Txn) -> Vec<Option<Bytes>> {
    let txn = with_lookup(txn);
    let pages = txn.scan_spans(&[KeyRange::new("i", "j")], SpanOptions::default()).await.unwrap();
    assert_eq!(pages[0].rows.len(), ENTRIES.len());
    txn.get_many(&keys(&ROWS)).await.unwrap()
}

#[tokio::test]
async fn entries_bring_the_rows_of_their_snapshot() {
    let fixture = Fixture::start().await;
    let txn = fixture.client.begin().await.unwrap();
    fixture.write("r2", "new".into()).await;

    assert_eq!(read_by_index(&txn).await, values(&["old"; 3]));
    assert_eq!(fixture.take_request_count(), 1);

    // Only the row without a read entry takes a request, and the rows keep their order.
    let txn = with_lookup(&txn);
    txn.get_many(&keys(&["ib", "ic"])).await.unwrap();
    assert_eq!(txn.get_many(&keys(&ROWS)).await.unwrap(), values(&["old"; 3]));
    assert_eq!(fixture.take_request_count(), 2);

    txn.get(b"ib").await.unwrap();
    assert_eq!(txn.at_fresh_snapshot().get(b"r2").await.unwrap(), Some("new".into()));
}

#[tokio::test]
async fn own_writes_replace_the_rows_that_entries_bring() {
    let fixture = Fixture::start().await;
    let txn = fixture.client.begin().await.unwrap();
    txn.put("r1", "own").unwrap();
    txn.delete("r7").unwrap();
    assert_eq!(read_by_index(&txn).await, [Some("own".into()), Some("old".into()), None]);
    assert_eq!(fixture.take_request_count(), 1);
}

#[tokio::test]
async fn a_serializable_transaction_has_read_only_the_rows_that_it_asked_for() {
    let fixture = Fixture::start().await;
    let txn = with_lookup(&fixture.client.begin_serializable().await.unwrap());
    txn.get_many(&keys(&ENTRIES)).await.unwrap();
    txn.get(b"r1").await.unwrap();
    assert_eq!(fixture.take_request_count(), 1);
    assert!(txn.has_read(&"r1".into()) && !txn.has_read(&"r2".into()));
}

#[tokio::test]
async fn the_newest_entry_brings_its_newest_row_once() {
    let fixture = Fixture::start().await;
    let txn = with_lookup(&fixture.client.begin().await.unwrap().at_fresh_snapshot());
    fixture.write("r2", "new".into()).await;

    assert_eq!(txn.get_alone(b"ib").await.unwrap(), Some("2".into()));
    assert_eq!(txn.get_alone(b"r2").await.unwrap(), Some("new".into()));
    assert_eq!((fixture.take_request_count(), txn.read_ts_taken()), (1, None));

    fixture.write("r2", "newer".into()).await;
    assert_eq!(txn.get_alone(b"r2").await.unwrap(), Some("newer".into()));
}

#[tokio::test]
async fn a_row_with_a_write_in_flight_is_left_out() {
    let fixture = Fixture::start().await;
    let txn = with_lookup(&fixture.client.begin().await.unwrap().at_fresh_snapshot());
    let gate = fixture.local.store.replication_gate.write().await;

    let read = async {
        // The write gets as far as its proposal.
        fixture.local.clock.sleep(Duration::from_millis(1)).await;
        assert_eq!(txn.get_alone(b"ib").await.unwrap(), Some("2".into()));
        drop(gate);
        txn.get_alone(b"r2").await.unwrap()
    };
    let ((), row) = futures::join!(fixture.write("r2", "new".into()), read);
    assert_eq!((row, fixture.take_request_count()), (Some("new".into()), 2));
}

#[tokio::test]
async fn rows_beyond_the_size_of_a_response_are_left_out() {
    let fixture = Fixture::start().await;
    let long_value = Bytes::from(vec![7; 600 << 10]);
    for row in ["r1", "r2"] {
        fixture.write(row, long_value.clone()).await;
    }

    let rows = read_by_index(&fixture.client.begin().await.unwrap()).await;
    assert!(rows == [Some(long_value.clone()), Some(long_value), Some("old".into())]);
    assert_eq!(fixture.take_request_count(), 3);
}

#[test]
fn an_entry_that_does_not_fit_the_rule_has_no_row_key() {
    let field = KeyField { value_marker: 1, width: 1, terminator: ";".into(), terminator_count: 1 };
    let rule = RowKeyRule {
        row_prefix: "r".into(),
        value_header: "v".into(),
        key_header_len: 1,
        key_fields: vec![field],
        has_suffix_length: false,
    };
    assert_eq!(row_key(&rule, (b"i\x01;text;7", b"v")), Some("r7".into()));
    assert_eq!(row_key(&rule, (b"i\x027", b"v")), Some("r7".into()));
    assert_eq!(row_key(&rule, (b"", b"v7")), Some("r7".into()));

    assert_eq!(row_key(&rule, (b"i\x027", b"w")), None);
    let key = b"i\x01;text;";
    assert!((0..=key.len()).all(|len| row_key(&rule, (&key[..len], b"v")).is_none()));

    let length_rule = RowKeyRule { has_suffix_length: true, ..rule.clone() };
    let value = b"v\x00\x017rest";
    assert_eq!(row_key(&length_rule, (b"", value)), Some("r7".into()));
    assert!((0..4).all(|len| row_key(&length_rule, (b"i\x027", &value[..len])).is_none()));

    let long_rule = RowKeyRule { row_prefix: vec![0; 1 << 10].into(), ..rule };
    assert_eq!(row_key(&long_rule, (b"", b"v7")), None);
}
