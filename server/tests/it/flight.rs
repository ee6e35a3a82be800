//! Tests of the Flight SQL port with the client of `arrow-flight`. `./dev compat arrow` has those with other drivers.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, BinaryArray, Int64Array, RecordBatch, TimestampSecondArray},
    datatypes::{Field, Int32Type, Schema},
};
use arrow_flight::{
    FlightInfo,
    sql::{
        CommandStatementIngest, EndTransaction, TableDefinitionOptions, TableExistsOption,
        client::FlightSqlServiceClient,
    },
};
use futures::{TryStreamExt, stream};
use platform::clock::Tasks;
use tokio::net::TcpListener;
use tonic::transport::Channel;

use crate::client::Port;

type Client = FlightSqlServiceClient<Channel>;

/// Opens a Flight SQL port beside `port`, and returns a client that has not logged in.
async fn connect(port: &Port) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let tasks = Tasks::default();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tasks.run("Flight SQL port", ::flight::serve(port.sql_listener.clone(), listener, tasks.clone()));
    Client::new(Channel::from_shared(url).unwrap().connect().await.unwrap())
}

/// Fetches a result that has one column of integers.
async fn fetch(client: &mut Client, flight: FlightInfo) -> Vec<i32> {
    let batches = client.do_get(flight.endpoint[0].ticket.clone().unwrap()).await.unwrap();
    let batches: Vec<RecordBatch> = batches.try_collect().await.unwrap();
    batches.iter().flat_map(|batch| batch.column(0).as_primitive::<Int32Type>().values().to_vec()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_wait_for_their_client_on_both_engines() {
    let port = Port::open().await;
    port.session().await.run("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1), (2)").await;
    let mut client = connect(&port).await;
    assert!(client.execute("TABLE t".into(), None).await.unwrap_err().to_string().contains("28000"));
    client.handshake("postgres", "").await.unwrap();
    let long = client.execute("SELECT generate_series(1, 100000)".into(), None).await.unwrap();
    client.execute_update("SET flaredb.columnar = force".into(), None).await.unwrap();
    let columnar = client.execute("TABLE t".into(), None).await.unwrap();
    assert_eq!(fetch(&mut client, columnar).await, [1, 2]);
    assert!(fetch(&mut client, long).await.into_iter().eq(1..=100_000));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_belong_to_the_transaction_of_the_session() {
    let port = Port::open().await;
    let mut sql = port.session().await;
    let mut client = connect(&port).await;
    sql.run("CREATE TABLE t (a int PRIMARY KEY)").await;
    client.handshake("postgres", "").await.unwrap();
    let append = TableDefinitionOptions { if_exists: TableExistsOption::Append.into(), ..Default::default() };
    let ingest =
        CommandStatementIngest { table: "t".into(), table_definition_options: Some(append), ..Default::default() };
    let batch = RecordBatch::try_from_iter([("a", Arc::new(Int64Array::from(vec![2, 3])) as ArrayRef)]).unwrap();
    for (end, count) in [(EndTransaction::Rollback, 0), (EndTransaction::Commit, 3)] {
        let id = client.begin_transaction().await.unwrap();
        // The result is never fetched, and neither call names the transaction.
        client.execute("INSERT INTO t VALUES (1)".into(), None).await.unwrap();
        assert_eq!(client.execute_ingest(ingest.clone(), stream::iter([Ok(batch.clone())])).await.unwrap(), 2);
        client.end_transaction(id, end).await.unwrap();
        assert_eq!(sql.rows("TABLE t").await.len(), count);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ingest_casts_in_the_zone_of_its_session_and_keeps_the_reference_system() {
    let port = Port::open().await;
    let mut sql = port.session().await;
    let mut client = connect(&port).await;
    sql.run("CREATE EXTENSION postgis; CREATE DOMAIN day AS date; CREATE TABLE t (day day, place geometry)").await;
    client.handshake("postgres", "").await.unwrap();
    client.execute_update("SET TimeZone = 'Europe/Vienna'".into(), None).await.unwrap();

    let append = TableDefinitionOptions { if_exists: TableExistsOption::Append.into(), ..Default::default() };
    let ingest =
        CommandStatementIngest { table: "t".into(), table_definition_options: Some(append), ..Default::default() };
    let point = [&[1, 1, 0, 0, 0][..], &1_f64.to_le_bytes(), &2_f64.to_le_bytes()].concat();
    let places: ArrayRef = Arc::new(BinaryArray::from_vec(vec![&point]));
    let midnights: ArrayRef = Arc::new(TimestampSecondArray::from(vec![1_772_578_800]).with_timezone("UTC"));

    for (system, expected) in [
        ("null", Some("POINT(1 2)")),
        (r#""OGC:CRS84""#, Some("SRID=4326;POINT(1 2)")),
        (r#"{"id": {"authority": "EPSG", "code": 3857}}"#, Some("SRID=3857;POINT(1 2)")),
        (r#"{"name": "my own"}"#, None),
    ] {
        let extension = [("name", "geoarrow.wkb".to_owned()), ("metadata", format!("{{\"crs\": {system}}}"))];
        let extension = HashMap::from(extension.map(|(key, value)| (format!("ARROW:extension:{key}"), value)));
        let day = Field::new("day", midnights.data_type().clone(), true);
        let place = Field::new("place", places.data_type().clone(), true).with_metadata(extension);
        let batch =
            RecordBatch::try_new(Arc::new(Schema::new(vec![day, place])), vec![midnights.clone(), places.clone()]);

        let outcome = client.execute_ingest(ingest.clone(), stream::iter([Ok(batch.unwrap())])).await;
        let rows = sql.rows("DELETE FROM t RETURNING day, ST_AsEWKT(place)").await;
        match expected {
            Some(place) => assert_eq!(rows, [[Some("2026-03-04".to_owned()), Some(place.to_owned())]], "{outcome:?}"),
            None => assert!(outcome.unwrap_err().to_string().contains("0A000") && rows.is_empty()),
        }
    }
}
