//! The admin gRPC service, as a program calls it.

use platform::{channels::Channels, stubs::admin_client::AdminClient};
use proto::{
    keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, index_prefix},
    wire::{PlanRequest, SplitRegionRequest, plan_request::Kind},
};
use tests::cluster::{Cluster, rows};

#[tokio::test]
async fn no_caller_can_turn_off_the_check_of_a_border() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();
    rows(&client, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (2200)").await;

    let behind_row = [&index_prefix(SQL_KEYSPACE, FIRST_USER_TABLE, 0)[..], &[0x80, 0, 0x08, 0x98, 1][..]].concat();
    let split = SplitRegionRequest { region_id: 0, keys: vec![behind_row.into()], are_keys_checked: true };
    let mut admin = AdminClient::new(Channels::new(None).open(&node.address(), None).unwrap());

    let refusal = admin.plan(PlanRequest { kind: Some(Kind::Split(split)), epoch: None }).await.unwrap_err();
    assert!(refusal.message().contains("only for the nodes"), "{refusal:?}");
}
