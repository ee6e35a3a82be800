//! Serializable transactions end to end over the local store.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::{CommitOptions, Error, RowLock, RowLockMode, ScanOptions, Txn};

fn to_bytes(s: &str) -> Bytes {
    Bytes::copy_from_slice(s.as_bytes())
}

/// Starts a store with three regions, split at "d" and "m".
fn start_store() -> LocalKv {
    LocalKv::start(&[to_bytes("d"), to_bytes("m")], None)
}

async fn write(client: &Client, pairs: &[(&str, &str)]) {
    let txn = client.begin().await.unwrap();
    pairs.iter().for_each(|(key, value)| txn.put(to_bytes(key), to_bytes(value)).unwrap());
    commit(&txn).await.unwrap();
}

async fn commit(txn: &Txn) -> Result<(), Error> {
    txn.commit(CommitOptions::default()).await.map(|_| ())
}

async fn begin(local: &LocalKv) -> Txn {
    local.client.begin_serializable().await.unwrap()
}

async fn count_rows(txn: &Txn, start: &str, end: &str) -> usize {
    let mut scan =
        txn.scan(ScanOptions { range: KeyRange::new(to_bytes(start), to_bytes(end)), ..ScanOptions::default() });
    let mut rows = 0;
    while let Some(page) = scan.next_page().await.unwrap() {
        rows += page.rows.len();
    }
    rows
}

/// Reads `keys` in a new transaction and commits it. An open transaction that writes one of the keys must then come
/// after this reader in the serial order.
async fn read_keys_and_commit(local: &LocalKv, keys: &[&str]) {
    let txn = begin(local).await;
    txn.get_many(&Vec::from_iter(keys.iter().map(|key| to_bytes(key)))).await.unwrap();
    commit(&txn).await.unwrap();
}

/// Returns a transaction that has read "a" and writes `keys`, after another one has changed "a".
async fn txn_with_stale_read(local: &LocalKv, keys: &[&str]) -> Txn {
    let txn = begin(local).await;
    txn.get(b"a").await.unwrap();
    keys.iter().for_each(|key| txn.put(to_bytes(key), to_bytes("late")).unwrap());
    write(&local.client, &[("a", "new")]).await;
    txn
}

fn read_conflict_error(key: &str) -> Result<(), Error> {
    Err(Error::ReadConflict { key: to_bytes(key) })
}

/// Each of two transactions reads the key that the other writes. The second to commit fails and leaves nothing.
#[tokio::test]
async fn write_skew_commits_only_one() {
    // Three cases: both keys in one region, in two regions, and in two regions with extra writes in a third.
    for (one, two, more) in [("a", "b", None), ("a", "e", None), ("a", "e", Some("z"))] {
        let local = start_store();
        write(&local.client, &[(one, "1"), (two, "1")]).await;

        let first = begin(&local).await;
        let second = begin(&local).await;
        first.get(two.as_bytes()).await.unwrap();
        second.get(one.as_bytes()).await.unwrap();
        first.put(to_bytes(one), to_bytes("0")).unwrap();
        second.put(to_bytes(two), to_bytes("0")).unwrap();
        if let Some(more) = more {
            first.put(to_bytes(more), to_bytes("1")).unwrap();
            second.put(to_bytes("y"), to_bytes("2")).unwrap();
        }

        assert_eq!((commit(&first).await, commit(&second).await), (Ok(()), read_conflict_error(one)));
        let after = local.client.begin().await.unwrap();
        assert_eq!(after.get(two.as_bytes()).await.unwrap(), Some(to_bytes("1")));
        assert_eq!(after.get(b"y").await.unwrap(), None);
    }
}

/// Inserting "a2" fails the transactions that saw it absent, by key or by a scan, but not one that scanned around it.
/// The committed reader keeps them from being serialized before the insert.
#[tokio::test]
async fn absent_keys_count_as_reads() {
    let local = start_store();
    write(&local.client, &[("a1", "1"), ("e1", "1")]).await;
    let keys = begin(&local).await;
    assert_eq!(keys.get_many(&[to_bytes("a2"), to_bytes("z")]).await.unwrap(), [None, None]);
    keys.put(to_bytes("sum"), to_bytes("0")).unwrap();
    let range = begin(&local).await;
    assert_eq!(count_rows(&range, "a", "f").await, 2);
    range.put(to_bytes("sum2"), to_bytes("2")).unwrap();
    let elsewhere = begin(&local).await;
    assert_eq!(count_rows(&elsewhere, "a", "a2").await + count_rows(&elsewhere, "b", "").await, 2);
    elsewhere.put(to_bytes("sum3"), to_bytes("2")).unwrap();
    write(&local.client, &[("a2", "new")]).await;
    read_keys_and_commit(&local, &["sum", "sum2", "sum3"]).await;
    assert_eq!(commit(&keys).await, read_conflict_error("a2"));
    assert_eq!(commit(&range).await, read_conflict_error("a2"));
    assert_eq!(commit(&elsewhere).await, Ok(()));
}

/// A row that was locked and released, by a savepoint or directly, still counts as read. So a later write of it fails
/// the commit. The committed reader of "d" rules out an earlier serial position.
#[tokio::test]
async fn rows_that_were_locked_and_let_go_were_read() {
    let local = start_store();
    write(&local.client, &[("a", "1"), ("b", "1")]).await;
    let lock = RowLock { mode: RowLockMode::Update, on_locked: Default::default(), absent: false, label: to_bytes("") };

    for savepoint in [true, false] {
        let txn = begin(&local).await;
        let back = txn.savepoint();
        let place = txn.lock_place();
        txn.lock_rows(&[to_bytes("a"), to_bytes("c")], &lock).await.unwrap();
        if savepoint {
            txn.roll_back_to(&back).await.unwrap();
        } else {
            txn.unlock_rows(&[to_bytes("a")], place).await;
        }

        txn.put(to_bytes("d"), to_bytes("1")).unwrap();
        let key = if savepoint { "a" } else { "c" };
        while commit_put(&local, key).await.is_err() {
            tokio::task::yield_now().await;
        }
        read_keys_and_commit(&local, &["d"]).await;

        assert_eq!(commit(&txn).await, read_conflict_error(key));
    }
}

/// Writes `key` in a new transaction. May fail with a conflict, because row locks are released asynchronously.
async fn commit_put(local: &LocalKv, key: &str) -> Result<(), Error> {
    let txn = local.client.begin().await.unwrap();
    txn.put(to_bytes(key), to_bytes("2")).unwrap();
    commit(&txn).await
}

/// Serializable transactions fail only if they really conflict.
#[tokio::test]
async fn no_false_conflicts() {
    let local = start_store();
    write(&local.client, &[("a", "1"), ("e", "1"), ("z", "1")]).await;

    // A read-only transaction always commits.
    let reader = begin(&local).await;
    assert_eq!(count_rows(&reader, "", "").await, 3);

    // Two transactions that read and write disjoint keys both commit.
    let one = begin(&local).await;
    let two = begin(&local).await;
    for (txn, keys) in [(&one, ["a", "e"]), (&two, ["z", "z1"])] {
        for key in keys {
            txn.get(key.as_bytes()).await.unwrap();
            txn.put(to_bytes(key), to_bytes("2")).unwrap();
        }
    }
    assert_eq!((commit(&one).await, commit(&two).await), (Ok(()), Ok(())));
    assert_eq!(commit(&reader).await, Ok(()));

    // If both write the same key, the first committer wins.
    let one = begin(&local).await;
    let two = begin(&local).await;
    for txn in [&one, &two] {
        txn.put(to_bytes("a"), to_bytes("3")).unwrap();
    }
    assert_eq!((commit(&one).await, commit(&two).await), (Ok(()), Err(Error::Conflict { key: to_bytes("a") })));
}

/// A task that keeps reading the same keys never fails a writer, whether that touches one, two or three regions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_reads_of_others_are_no_conflict() {
    let local = start_store();
    write(&local.client, &[("a", "0"), ("e", "0"), ("z", "0")]).await;

    let stop = Arc::new(AtomicBool::new(false));
    let client = local.client.clone();
    let stopped = stop.clone();
    let reading = tokio::runtime::Handle::current().spawn(async move {
        while !stopped.load(Ordering::Relaxed) {
            let txn = client.begin().await.unwrap();
            txn.get_many(&[to_bytes("a"), to_bytes("e"), to_bytes("z")]).await.unwrap();
            tokio::task::yield_now().await;
        }
    });

    for round in 1..=300 {
        let txn = begin(&local).await;
        assert_eq!(txn.get(b"a").await.unwrap(), Some(to_bytes(&(round - 1).to_string())));
        txn.put(to_bytes("a"), to_bytes(&round.to_string())).unwrap();
        if round % 3 > 0 {
            txn.put(to_bytes("e"), to_bytes(&round.to_string())).unwrap();
        }
        if round % 3 > 1 {
            txn.get(b"z").await.unwrap();
        }
        assert_eq!(commit(&txn).await, Ok(()), "round {round}");
    }

    stop.store(true, Ordering::Relaxed);
    reading.await.unwrap();
}

/// Commits both sides of a write skew in parallel, over one to three regions. Exactly one must fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_concurrent_write_skew_commits() {
    for (one, two, more) in [("a", "b", false), ("a", "e", false), ("a", "e", true)] {
        let local = start_store();
        write(&local.client, &[(one, "1"), (two, "1")]).await;
        for round in 0..150 {
            let first = begin(&local).await;
            let second = begin(&local).await;
            for (txn, read, written) in [(&first, two, one), (&second, one, two)] {
                txn.get(read.as_bytes()).await.unwrap();
                txn.put(to_bytes(written), to_bytes(&round.to_string())).unwrap();
                if more {
                    txn.put(to_bytes(&format!("z{written}")), to_bytes(&round.to_string())).unwrap();
                }
            }

            let handle = tokio::runtime::Handle::current();
            let both = [first, second].map(|txn| handle.spawn(async move { commit(&txn).await }));
            let mut errors = Vec::new();
            for one in both {
                errors.extend(one.await.unwrap().err());
            }

            assert!(matches!(&errors[..], [Error::ReadConflict { .. }]), "round {round}: {errors:?}");
        }
    }
}

/// A transaction with a stale read commits by being serialized before the write that it has missed. A snapshot that
/// sees that write but not this commit then fails. An older one succeeds, unless it also writes.
#[tokio::test]
async fn a_reordered_write_fails_only_the_transactions_that_cannot_come_before_it() {
    // The writes are in the region of the read, in another region, or in two regions.
    for keys in [&["b"][..], &["e"], &["e", "z"]] {
        let local = start_store();
        let key = keys[0];
        let older = begin(&local).await;
        let older_writer = begin(&local).await;
        let txn = txn_with_stale_read(&local, keys).await;
        let between = begin(&local).await;

        local.elect_again();
        assert_eq!(commit(&txn).await, Ok(()));

        assert_eq!(between.get(b"a").await, Ok(Some(to_bytes("new"))));
        assert_eq!(between.get(key.as_bytes()).await.map(drop), read_conflict_error(key));
        assert_eq!((older.get(key.as_bytes()).await, commit(&older).await), (Ok(None), Ok(())));

        older_writer.get(key.as_bytes()).await.unwrap();
        older_writer.put(to_bytes("c"), to_bytes("1")).unwrap();
        assert_eq!(commit(&older_writer).await, read_conflict_error(key));
        assert_eq!(begin(&local).await.get(key.as_bytes()).await, Ok(Some(to_bytes("late"))));
    }
}

#[tokio::test]
async fn the_first_of_several_changes_decides_the_position() {
    let local = start_store();
    let txn = txn_with_stale_read(&local, &["e"]).await;
    txn.get_many(&[to_bytes("0"), to_bytes("z")]).await.unwrap();
    read_keys_and_commit(&local, &["e"]).await;
    write(&local.client, &[("0", "1"), ("a", "newer"), ("z", "1")]).await;
    assert_eq!(commit(&txn).await, read_conflict_error("a"));
}

/// A transaction with a stale read cannot take an earlier serial position once it has read a later commit, or once a
/// reader has declared a later snapshot safe from such reordering.
#[tokio::test]
async fn no_transaction_is_reordered_before_what_it_has_seen_or_past_a_safe_snapshot() {
    let local = start_store();
    let txn = txn_with_stale_read(&local, &["e"]).await;
    write(&local.client, &[("z", "1")]).await;
    assert_eq!(txn.at_fresh_snapshot().get(b"z").await, Ok(Some(to_bytes("1"))));
    assert_eq!(commit(&txn).await, read_conflict_error("z"));

    let txn = txn_with_stale_read(&local, &["e"]).await;
    let reader = begin(&local).await;
    assert!(reader.make_snapshot_safe());
    assert_eq!(commit(&txn).await, read_conflict_error("a"));
}

#[tokio::test]
async fn a_spilled_transaction_is_reordered_by_its_ranges() {
    for (read, outcome) in [("f", read_conflict_error("a")), ("g", Ok(()))] {
        let local = start_store();
        let txn = txn_with_stale_read(&local, &["e", "f"]).await;
        txn.spill().await.unwrap();
        read_keys_and_commit(&local, &[read]).await;
        assert_eq!(commit(&txn).await, outcome);
    }
}
