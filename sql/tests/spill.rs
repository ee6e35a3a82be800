//! Sorts and aggregates that need more memory than queries may hold: they go on on disk, up to its limit. One test, since a process has one
//! limit.

#[path = "it/support/mod.rs"]
mod support;

use sql::{
    SqlState, Step,
    query::engine::{self, Limits},
};
use support::{connect, gateway, local};

/// Memory of all queries: a part of what the statements below sort.
const MEMORY_BYTES: usize = 8 << 20;
const DISK_BYTES: u64 = 14 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn what_does_not_fit_goes_to_disk() {
    let folder = tempfile::tempdir().unwrap();
    let limits = Limits {
        memory_bytes: MEMORY_BYTES,
        disk_bytes: DISK_BYTES,
        folder: Some(folder.path().to_owned()),
        background: None,
    };
    assert!(engine::limit(limits), "no query has run yet");
    let mut session = connect(&gateway(&local()).await);

    let sorted = "select g % 1000 as rest, g from generate_series(1, 500000) g order by rest, g";
    session.simple(sorted).await.unwrap();
    let (mut rows, mut begun) = (0, false);
    while let Some(step) = session.next().await.unwrap() {
        if let Step::Rows(batch) = step {
            rows += batch.len();
            begun |= std::fs::read_dir(folder.path()).unwrap().next().is_some();
        }
    }
    assert_eq!((rows, begun), (500_000, true));

    let grouped = "select count(*), max(n) from (select g % 200000 as k, count(*) n from generate_series(1, 300000) g group by 1) s";
    session.simple(grouped).await.unwrap();
    let mut counted = 0;
    while let Some(step) = session.next().await.unwrap() {
        counted += if let Step::Rows(batch) = step { batch.len() } else { 0 };
    }
    assert_eq!(counted, 1);

    let endless = "select g % 1000 as rest, g from generate_series(1, 20000000) g order by rest, g";
    session.simple(endless).await.unwrap();
    let error = loop {
        match session.next().await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("the disk has no limit"),
            Err(error) => break error,
        }
    };
    assert_eq!(error.sqlstate, SqlState::DISK_FULL, "{error}");
    session.simple("select 1").await.unwrap();
}
