//! Tests of what ROLLBACK TO does with uncommitted schema changes.

use std::sync::Arc;

use catalog::{CatalogSnapshot, TableDescriptor};
use ddl::{PendingDdl, savepoint::replace_key_prefix};
use proto::keyspace::{SQL_KEYSPACE, index_prefix};

fn pending(storage_ids: &[u32]) -> PendingDdl {
    let mut pending = PendingDdl::new(&CatalogSnapshot::new(1, []));
    for id in storage_ids {
        let table = TableDescriptor::new(10 * id, format!("t{id}"), Vec::new(), Vec::new());
        pending.create(Arc::new(TableDescriptor { storage_id: *id, ..table }));
    }
    pending
}

#[test]
fn only_what_was_written_since_moves() {
    let mut saved = pending(&[100, 101]);
    saved.fill(100);
    let mut now = saved.clone();
    assert!(saved.storage_written_since(&now).is_empty());
    now.fill(101);
    assert_eq!(saved.storage_written_since(&now), [101]);
    let mut restored = saved.clone();
    restored.move_storage(101, 102);
    assert_eq!(
        (&restored.unpublished[..], &restored.discarded[..], &restored.changes.garbage[..]),
        (&[100, 102][..], &[101][..], &[][..])
    );
    assert_eq!(restored.catalog.by_id(1010).map(|table| table.storage_id), Some(102));
    assert_eq!(restored.changes.put.len(), 2);
}

#[test]
fn what_nobody_goes_back_to_is_garbage() {
    let saved = pending(&[100]);
    let mut now = saved.clone();
    let table = Arc::clone(now.catalog.by_id(1000).expect("it was created"));
    now.drop(&table);
    now.create(Arc::new(TableDescriptor { id: 2000, storage_id: 200, name: "u".into(), ..(*table).clone() }));
    now.unpublished_indexes.push((5, 6));
    assert_eq!(now.made_since(Some(&saved)), (vec![200], vec![(5, 6)]));
    assert_eq!(now.made_since(None), (vec![100, 200], vec![(5, 6)]));
    assert_eq!(saved.made_since(Some(&now)), (Vec::new(), Vec::new()));
    now.discard_index((5, 6));
    now.discard_index((5, 7));
    assert_eq!((&now.discarded_indexes[..], &now.changes.dropped_indexes[..]), (&[(5, 6)][..], &[(5, 7)][..]));
    assert_eq!(now.made_since(Some(&saved)).1, [(5, 6)]);
}

#[test]
fn keys_move_with_their_table() {
    let key = |storage_id| [&index_prefix(SQL_KEYSPACE, storage_id, 3)[..], b"rest"].concat();
    assert_eq!(replace_key_prefix(&key(7), (7, 8)).as_deref(), Some(&key(8)[..]));
    assert_eq!(replace_key_prefix(&key(6), (7, 8)), None);
    assert_eq!(replace_key_prefix(b"short", (7, 8)), None);
}
