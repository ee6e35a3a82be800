//! `start --locale` gives a new cluster its default locale.

use tests::cluster::{connect, rows};

use super::{Process, START, assert_refused};

const ORDER: &str = "SELECT string_agg(name, ' ' ORDER BY name) FROM unnest(ARRAY['Zoe', 'adam']) name";
const LOCALES: &str = "SELECT string_agg(DISTINCT datcollate || '/' || datctype, ' ') FROM pg_database";

async fn order_in(node: &Process, database: &str) -> String {
    let client = connect(&format!("postgresql://postgres@{}/{database}", node.address("sql"))).await.unwrap();
    rows(&client, ORDER).await
}

#[tokio::test]
async fn a_cluster_keeps_the_locale_that_it_began_with() {
    let dir = tempfile::tempdir().unwrap();
    assert_refused(dir.path(), &format!("{START} --locale=en_US.KOI8-R"), &["--locale", "en_US.UTF-8"]).await;

    let node = Process::start(dir.path(), &format!("{START} --locale=en_US.UTF-8")).await;
    let client = node.connect().await.unwrap();
    rows(&client, "CREATE DATABASE plain").await;
    rows(&client, "CREATE DATABASE bare TEMPLATE template0").await;
    assert_eq!(rows(&client, LOCALES).await, "en_US.UTF-8/en_US.UTF-8");
    rows(&client, "CREATE DATABASE bytes LOCALE 'C'").await;
    drop(node);

    let node = Process::start(dir.path(), &format!("{START} --locale=C")).await;
    assert!(node.stderr().contains("--locale is ignored"), "{}", node.stderr());
    rows(&node.connect().await.unwrap(), "CREATE DATABASE later").await;
    for database in ["postgres", "template1", "plain", "bare", "later"] {
        assert_eq!(order_in(&node, database).await, "adam Zoe", "{database}");
    }
    assert_eq!(order_in(&node, "bytes").await, "Zoe adam");
}
