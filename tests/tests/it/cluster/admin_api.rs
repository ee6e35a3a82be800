//! The public admin API, as a program calls it.

use anyhow::ensure;
use platform::{
    admin_api::{self as api, Key, OperationState, admin_client::AdminClient, duration_of_ms, ms_of},
    channels::Channels,
};
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, output, rows},
    wait,
};
use tonic::{Code, Response, Status, transport::Channel};

fn admin_of(node: &Node) -> AdminClient<Channel> {
    AdminClient::new(Channels::new(None).open(&node.address(), None).unwrap())
}

fn key(table: &str, values: &[&str]) -> Key {
    let values = values.iter().map(ToString::to_string).collect();
    Key { database: "shop".to_owned(), table: table.to_owned(), values, ..Key::default() }
}

fn split(keys: Vec<Key>) -> api::SplitRegionRequest {
    api::SplitRegionRequest { keys, ..Default::default() }
}

fn code<T>(answer: Result<Response<T>, Status>) -> Code {
    answer.map_or_else(|status| status.code(), |_| Code::Ok)
}

/// Repeats a call while it is UNAVAILABLE, as a client should.
async fn insist<T, F: Future<Output = Result<Response<T>, Status>>>(call: impl Fn() -> F) -> Result<T, Status> {
    let attempt = || async {
        match call().await {
            Err(status) if status.code() == Code::Unavailable => Err(status.into()),
            answer => Ok(answer.map(Response::into_inner)),
        }
    };
    wait::until("the call is answered", READY_LIMIT, attempt).await
}

async fn create_shop(node: &Node) -> tokio_postgres::Client {
    rows(&node.connect().await.unwrap(), "CREATE DATABASE shop").await;
    let client = tests::cluster::connect(&format!("{} dbname=shop", node.connection())).await.unwrap();
    let schema = "CREATE TYPE size AS ENUM ('s', 'm'); CREATE TABLE empty (id int PRIMARY KEY);
        CREATE TABLE item (id int PRIMARY KEY, name text, size size); CREATE INDEX by_size ON item (size, name);
        CREATE TABLE sale (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE old_sale PARTITION OF sale DEFAULT;
        CREATE TABLE new_sale PARTITION OF sale FOR VALUES FROM (100) TO (200);
        INSERT INTO item SELECT n, 'n' || n, 'm' FROM generate_series(1, 3000) n";
    rows(&client, schema).await;
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_tables_and_values_and_each_mistake_has_its_code() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = create_shop(node).await;
    let mut admin = admin_of(node);

    let in_index = Key { index: "by_size".to_owned(), ..key("item", &["m", "it's"]) };
    let keys = vec![key("item", &["2200"]), in_index, key("empty", &[]), key("empty", &["-5"]), key("empty", &["5"])];
    let operation = insist(|| async { admin_of(node).split_region(split(keys.clone())).await }).await.unwrap();
    assert_eq!((operation.state(), operation.region_ids.len()), (OperationState::Succeeded, 5));

    let mut starts = Vec::new();
    let mut request =
        api::ListRegionsRequest { table: "shop.public.item".to_owned(), page_size: 2, ..Default::default() };
    for is_last in [false, true] {
        let page = admin.list_regions(request.clone()).await.unwrap().into_inner();
        assert_eq!(page.next_page_token.is_empty(), is_last);
        starts.extend(page.regions.into_iter().map(|region| (region.start, region.start_key)));
        request.page_token = page.next_page_token;
    }
    assert_eq!(starts[1].0, "shop.public.item (2200)");
    assert!(starts[2].0.starts_with("shop.public.item@by_size"), "{starts:?}");
    let listed = node.ctl(&["region", "list", "--database", "shop", "--table", "item"]).unwrap();
    assert_eq!(listed.as_array().map(Vec::len), Some(3));

    let new_region =
        node.ctl(&["region", "split", "--database", "shop", "--table", "new_sale", "--value", "150"]).unwrap();
    let of_partitions = node.ctl(&["region", "list", "--database", "shop", "--table", "sale"]).unwrap();
    assert_eq!(of_partitions.as_array().and_then(|regions| regions.last()).unwrap()["id"], new_region["id"]);

    // A pin of the last region does not pass to the tables that are created in it later.
    let id = new_region["id"].to_string();
    node.ctl(&["region", "transfer-leader", &id, "1", "--pin"]).unwrap();
    node.ctl(&["region", "transfer-leader", &id, "1"]).unwrap();
    rows(&client, "CREATE TABLE later (id int PRIMARY KEY) SPLIT AT VALUES (1)").await;
    let held = node.ctl(&["region", "list", "--held"]).unwrap();
    assert_eq!((held.as_array().map(Vec::len), &held[0]["id"]), (Some(1), &new_region["id"]));
    assert_eq!(node.ctl(&["region", "show", &id]).unwrap()["held"], "pinned");

    // This border would part the row 2200 from its versions.
    let behind_row = Key { hex: format!("{}01", starts[1].1), ..Key::default() };
    let mistakes = [
        (vec![behind_row.clone()], Code::FailedPrecondition),
        (vec![behind_row, key("item", &["1"])], Code::InvalidArgument),
        (Vec::new(), Code::InvalidArgument),
        (vec![Key::default()], Code::InvalidArgument),
        (vec![key("item", &["one"])], Code::InvalidArgument),
        (vec![key("item", &["1", "2"])], Code::InvalidArgument),
        (vec![key("sale", &["150"])], Code::InvalidArgument),
        (vec![key("items", &["1"])], Code::NotFound),
        (vec![Key { database: "shops".to_owned(), ..key("item", &["1"]) }], Code::NotFound),
        (vec![Key { index: "by_name".to_owned(), ..key("item", &["1"]) }], Code::NotFound),
    ];
    for (keys, expected) in mistakes {
        assert_eq!(code(admin.split_region(split(keys.clone())).await), expected, "{keys:?}");
    }

    let empty = api::GetRegionRequest { region_id: 0, key: Some(key("empty", &["0"])) };
    let empty = admin.get_region(empty).await.unwrap().into_inner();
    let halve = api::SplitRegionRequest { region_id: empty.id, request_id: "halve".to_owned(), ..Default::default() };
    let stale = api::SplitRegionRequest { epoch: Some(api::Epoch::default()), ..halve.clone() };
    assert_eq!(code(admin.split_region(stale).await), Code::Aborted);
    assert_eq!(code(admin.split_region(halve).await), Code::FailedPrecondition);
    let failed = admin.get_operation(api::GetOperationRequest { id: "halve".to_owned() }).await.unwrap().into_inner();
    assert_eq!(failed.state(), OperationState::Failed);

    assert_eq!(code(admin.get_region(api::GetRegionRequest { region_id: 999, key: None }).await), Code::NotFound);
    assert_eq!(code(admin.drain_store(api::DrainStoreRequest::default()).await), Code::InvalidArgument);
    let drain = |store_id| api::DrainStoreRequest { store_id, ..Default::default() };
    assert_eq!(code(admin.drain_store(drain(9)).await), Code::NotFound);
    assert_eq!(code(admin.drain_store(drain(1)).await), Code::FailedPrecondition);
    let nameless = api::UpdateSchedulerRequest { name: "nothing".to_owned(), enabled: Some(false) };
    assert_eq!(code(admin.update_scheduler(nameless).await), Code::NotFound);

    assert_eq!(rows(&client, "UPDATE item SET name = 'x' WHERE id = 2200; SELECT count(*) FROM item").await, "3000");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_is_held_and_remembered_after_the_loss_of_pd() {
    let mut cluster = Cluster::start_ready(3).await;
    let client = create_shop(&cluster.nodes()[0]).await;
    let joined = cluster.join();
    let node = &cluster.nodes()[joined];
    node.ctl(&["cluster", "wait-ready"]).unwrap();
    node.ctl(&["scheduler", "disable", "balance-region"]).unwrap();

    let border = key("item", &["1000"]);
    insist(|| async { admin_of(node).split_region(split(vec![border.clone()])).await }).await.unwrap();
    let find = api::GetRegionRequest { region_id: 0, key: Some(border.clone()) };
    let attempts = std::cell::Cell::new(0);
    let moved = wait::until("a replica is moved", READY_LIMIT, || async {
        let region = admin_of(node).get_region(find.clone()).await?.into_inner();
        let stores = admin_of(node).list_stores(api::ListStoresRequest {}).await?.into_inner().stores;
        let is_free = |store: &&api::Store| region.replicas.iter().all(|replica| replica.store_id != store.id);
        let request = api::MoveReplicaRequest {
            key: Some(border.clone()),
            from_store_id: region.replicas[0].store_id,
            to_store_id: stores.iter().find(is_free).map_or(0, |store| store.id),
            request_id: format!("move-{}", attempts.replace(attempts.get() + 1)),
            ..Default::default()
        };
        admin_of(node).move_replica(request.clone()).await?;
        Ok(request)
    })
    .await;

    // The repeated request names a table that is gone by then.
    rows(&client, "ALTER TABLE item RENAME TO article").await;
    let pd_address = node.ctl(&["pd", "leader"]).unwrap()["address"].take();
    let pd = cluster.nodes().iter().position(|node| pd_address == node.address()).unwrap();
    cluster.kill(pd);
    let node = &cluster.nodes()[(pd + 1) % 4];

    let repeated = insist(|| async { admin_of(node).move_replica(moved.clone()).await }).await.unwrap();
    assert_eq!(repeated.state(), OperationState::Succeeded);
    let other = api::MoveReplicaRequest { pin: true, ..moved.clone() };
    assert_eq!(code(admin_of(node).move_replica(other).await), Code::AlreadyExists);

    let find = api::GetRegionRequest { region_id: repeated.region_ids[0], key: None };
    let region = insist(|| async { admin_of(node).get_region(find.clone()).await }).await.unwrap();
    assert!(region.replicas.iter().any(|replica| replica.store_id == moved.to_store_id), "{region:?}");
    assert!((3_000_000..=3_600_000).contains(&ms_of(region.hold.unwrap().remaining)), "{region:?}");

    let mut release = std::process::Command::new(tests::cluster::binary());
    release.env("FLAREDB_ENDPOINT", node.address()).args(["ctl", "--output", "json", "region", "release"]);
    let released: serde_json::Value =
        serde_json::from_str(&output(release.arg(region.id.to_string())).unwrap()).unwrap();
    assert_eq!((&released["id"], &released["held"]), (&region.id.into(), &serde_json::Value::Null));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_are_taken_listed_and_scheduled() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    create_shop(node).await;
    let mut admin = admin_of(node);
    let place = |location: &str| Some(api::BackupPlace { location: location.to_owned(), ..Default::default() });
    let folder = cluster.dir().join("backups").display().to_string();

    let relative = api::CreateBackupRequest { place: place("backups"), ..Default::default() };
    assert_eq!(code(admin.create_backup(relative).await), Code::InvalidArgument);
    let create = api::CreateBackupRequest { place: place(&folder), request_id: "b".to_owned(), ..Default::default() };
    let at_once = api::CreateBackupRequest { wait: duration_of_ms(0), ..create.clone() };
    assert_eq!(admin.create_backup(at_once).await.unwrap().into_inner().state(), OperationState::Running);
    let backup = admin.create_backup(create).await.unwrap().into_inner().backup.unwrap();
    assert!(backup.row_count >= 6000, "{backup:?}");

    let listed = admin.list_backups(api::ListBackupsRequest { place: place(&folder) }).await.unwrap().into_inner();
    assert_eq!(listed.backups, [backup]);
    output(node.command("backup").args(["verify", "--from", &folder])).unwrap();

    assert_eq!(code(admin.get_backup_schedule(api::GetBackupScheduleRequest {}).await), Code::NotFound);
    let schedule = |log_every_ms| api::SetBackupScheduleRequest {
        schedule: Some(api::BackupSchedule {
            place: place(&folder),
            log_every: duration_of_ms(log_every_ms),
            ..Default::default()
        }),
        allow_unencrypted: false,
    };
    assert_eq!(code(admin.set_backup_schedule(schedule(1)).await), Code::InvalidArgument);
    admin.set_backup_schedule(schedule(200)).await.unwrap();
    wait::until("a time is restorable", READY_LIMIT, || async {
        let status = admin_of(node).get_backup_schedule(api::GetBackupScheduleRequest {}).await?.into_inner();
        ensure!(status.restorable_to.is_some(), "{status:?}");
        Ok(())
    })
    .await;

    admin.delete_backup_schedule(api::DeleteBackupScheduleRequest {}).await.unwrap();
    assert_eq!(code(admin.get_backup_schedule(api::GetBackupScheduleRequest {}).await), Code::NotFound);
}
