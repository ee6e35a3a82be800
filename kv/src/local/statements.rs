//! Tests of features that the SQL executor relies on: scanning many ranges at once, telling which statement has changed
//! a row, and following a row whose key changes during a lock wait.

use super::*;
use crate::{CommitOptions, LockedRow, OnLocked, RowLock, RowLockMode, RowStatus, SpanOptions, Txn};

const ROW_LOCK_OPTIONS: RowLock =
    RowLock { mode: RowLockMode::KeyWrite, on_locked: OnLocked::Wait, absent: false, label: Bytes::new() };

fn key(number: u8) -> Bytes {
    vec![b'k', number].into()
}

/// Starts a store with three regions, filled with the even keys below 30. Its client sends its buffered writes to the
/// store at every call of `make_room`.
async fn start_filled_store() -> LocalKv {
    let local =
        LocalKv::start_with(&[key(10), key(21)], None, ClientConfig { spill_bytes: 0, ..ClientConfig::default() });
    let txn = local.client.begin().await.unwrap();
    (0..30).step_by(2).for_each(|number| txn.put(key(number), key(number)).unwrap());
    commit(txn).await;
    local
}

async fn commit(txn: Txn) {
    txn.commit(CommitOptions::default()).await.unwrap();
}

async fn lock(txn: &Txn, number: u8) -> LockedRow {
    txn.lock_rows(&[key(number)], &ROW_LOCK_OPTIONS).await.unwrap().remove(0)
}

/// Checks that scanning many ranges, with any page size and direction, returns the same rows as reading each key.
async fn assert_spans_equal_gets(txn: &Txn) {
    let keys = Vec::from_iter((0..32).map(key));
    let spans = [(12, 25), (0, 32), (5, 5), (3, 10), (21, 22), (10, 21), (1, 7)];
    let mut spans = Vec::from(spans.map(|(start, end)| KeyRange::new(key(start), key(end))));
    spans.push(KeyRange::default());

    for (limit, reverse) in [(2, true), (1, false), (1, true), (3, false), (0, true), (0, false)] {
        let options = SpanOptions { limit, reverse };
        for (span, mut page) in spans.iter().zip(txn.scan_spans(&spans, options).await.unwrap()) {
            let mut rows = Vec::new();
            loop {
                assert!(limit == 0 || page.rows.len() <= limit);
                rows.extend(page.rows.into_pairs());
                let Some(rest) = page.rest else { break };
                page = txn.scan_span_ahead(rest, options).await.unwrap().remove(0);
            }
            if reverse {
                rows.reverse();
            }

            let expected_rows =
                keys.iter().zip(txn.get_many(&keys).await.unwrap()).filter(|(key, _)| span.contains(key));
            assert_eq!(
                rows,
                Vec::from_iter(expected_rows.filter_map(|(key, value)| Some((key.clone(), value?)))),
                "{span:?} {options:?}"
            );
        }
    }
}

/// Range scans agree with gets despite a later commit and own writes, both before and after those are spilled.
#[tokio::test]
async fn pages_of_spans_have_the_snapshot_and_the_own_writes() {
    let local = start_filled_store().await;
    let txn = local.client.begin().await.unwrap();
    let later = local.client.begin().await.unwrap();
    assert_spans_equal_gets(&txn).await;
    later.delete(key(14)).unwrap();
    later.put(key(15), "later").unwrap();
    commit(later).await;
    [1, 2, 3, 9, 21, 31].into_iter().for_each(|number| txn.put(key(number), "own").unwrap());
    [4, 6, 20].into_iter().for_each(|number| txn.delete(key(number)).unwrap());
    let view = txn.as_statement();
    txn.delete(key(3)).unwrap();
    for _ in 0..2 {
        assert_spans_equal_gets(&txn).await;
        assert_spans_equal_gets(&view).await;
        txn.make_room().await.unwrap();
    }
}

/// Locking a row reports whether this statement or a later one (a trigger's) has changed it, also after a spill.
#[tokio::test]
async fn a_statement_tells_its_changes_from_those_of_its_triggers() {
    let local = start_filled_store().await;
    let txn = local.client.begin().await.unwrap();
    txn.put(key(0), "before").unwrap();
    let statement = txn.as_statement();
    statement.put(key(2), "own").unwrap();
    statement.reading_newest().as_statement().delete(key(4)).unwrap();
    statement.reading_newest().delete(key(6)).unwrap();
    for _ in 0..2 {
        use crate::OwnChange::{LaterStatement, None, ThisStatement};
        for (number, change) in [(0, None), (2, ThisStatement), (4, LaterStatement), (6, ThisStatement), (8, None)] {
            assert_eq!(lock(&statement, number).await.own_change, change);
        }
        txn.make_room().await.unwrap();
    }
}

fn move_row(txn: &Txn, from: u8, to: u8) {
    txn.delete_moved(key(from), Some(key(to))).unwrap();
    txn.insert(key(to), "moved").unwrap();
}

/// Later transactions change the keys of rows, and reuse the old keys. An older one must follow each row to its final
/// key, or find it deleted, and never mistake a new row for it.
#[tokio::test]
async fn a_row_is_followed_through_its_moves_and_not_taken_for_its_successor() {
    let local = start_filled_store().await;
    let waiter = local.client.begin().await.unwrap();
    let first = local.client.begin().await.unwrap();
    for (from, to) in [(2, 3), (0, 2), (3, 25), (4, 5)] {
        move_row(&first, from, to);
    }
    for number in [5, 6] {
        first.delete(key(number)).unwrap();
    }
    for number in [5, 6] {
        first.insert(key(number), "another").unwrap();
    }

    let savepoint = first.savepoint();
    move_row(&first, 8, 9);
    first.roll_back_to(&savepoint).await.unwrap();
    first.put(key(8), "updated").unwrap();
    commit(first).await;

    let second = local.client.begin().await.unwrap();
    move_row(&second, 25, 27);
    commit(second).await;

    for (old, new) in [(0, Some(2)), (2, Some(27)), (4, None), (6, None), (8, Some(8))] {
        let (final_key, row) = waiter.follow_row(key(old), lock(&waiter, old).await, &ROW_LOCK_OPTIONS).await.unwrap();
        assert_eq!(row.value.map(|_| final_key), new.map(key));
    }
}

/// After a spill, a moved row is untraceable, a deleted one stays deleted although its key is reused, and a move that
/// was rolled back leaves no trace.
#[tokio::test]
async fn a_spill_keeps_that_a_row_has_left_its_key() {
    let local = start_filled_store().await;
    let waiter = local.client.begin().await.unwrap();
    let large = local.client.begin().await.unwrap();
    move_row(&large, 0, 1);
    large.delete(key(2)).unwrap();
    let savepoint = large.savepoint();
    move_row(&large, 4, 5);
    large.make_room().await.unwrap();
    large.roll_back_to(&savepoint).await.unwrap();
    large.insert(key(2), "another").unwrap();
    commit(large).await;
    for (number, fate) in [(0, RowStatus::Untraceable), (2, RowStatus::Deleted), (4, RowStatus::Same)] {
        assert_eq!(lock(&waiter, number).await.fate, fate);
    }
}

/// `delete_covered` does not conflict with a version committed after the snapshot. And locking keys after inserting
/// them returns the existing row of a duplicate, unless the transaction has deleted it.
#[tokio::test]
async fn a_covered_write_passes_later_versions_and_a_late_lock_finds_duplicates() {
    let local = start_filled_store().await;
    for spills in [false, true] {
        let txn = local.client.begin().await.unwrap();
        let other = local.client.begin().await.unwrap();
        other.put(key(1), "other").unwrap();
        commit(other).await;
        txn.delete_covered(key(1)).unwrap();
        if spills {
            txn.make_room().await.unwrap();
        }
        commit(txn).await;
    }

    let txn = local.client.begin().await.unwrap();
    txn.delete(key(22)).unwrap();
    let keys = [22, 2, 1].map(key);
    for key in &keys {
        txn.insert(key.clone(), "new").unwrap();
    }
    let rows = txn
        .lock_written(&keys, &RowLock { absent: true, on_locked: OnLocked::Skip, ..ROW_LOCK_OPTIONS }, &[])
        .await
        .unwrap();
    assert_eq!(Vec::from_iter(rows.into_iter().map(|row| row.value)), [None, Some(key(2)), None]);
}
