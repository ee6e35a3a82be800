//! Tests of what ROLLBACK TO does with uncommitted schema changes.

use std::sync::Arc;

use catalog::{CatalogSnapshot, TableDescriptor};
use ddl::PendingDdl;

fn pending(storage_ids: &[u32]) -> PendingDdl {
    let mut pending = PendingDdl::new(&CatalogSnapshot::new(1, []));
    for id in storage_ids {
        let table = TableDescriptor::new(10 * id, format!("t{id}"), Vec::new(), Vec::new());
        pending.create(Arc::new(TableDescriptor { storage_id: u64::from(*id), ..table }));
    }
    pending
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
