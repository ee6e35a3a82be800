//! Adjusts PD's records for unsafe recovery, where region 1 continues from a replica that may lack the latest writes.
//!
//! Ids and timestamps that the lost stores handed out must never be reused, so both counters are moved ahead. The lost
//! stores are marked as removed, so that they are refused if they come back.

use bytes::Bytes;
use proto::{
    StoreId,
    keyspace::FIRST_USER_TABLE,
    wire::{self, StoreState},
};

use crate::{MetaError, MetaWrite, Records, ids::Sequence, keys, meta, tso::WINDOW_MS};

/// How far an unsafe recovery advances the id counters, so that no id issued by the lost stores is reused. This is far
/// more ids than a surviving replica can have missed, yet small next to the 32-bit range of table ids.
pub const IDS_SKIPPED: u64 = 1 << 20;

/// Returns the writes that repair PD's persisted records after the stores `lost` are gone for good. `durable` is the
/// surviving replica's copy of those records, and the stores `surveyed` take part in the recovery. `largest_id` is the
/// largest store, region or peer id seen anywhere, and `physical_ms` is the present physical part of timestamps.
pub fn writes(
    durable: &Records,
    lost: &[StoreId],
    surveyed: &[StoreId],
    largest_id: u64,
    physical_ms: u64,
) -> Result<Vec<MetaWrite>, MetaError> {
    let number = |key: &Bytes| meta::load_u64(durable, key).map(Option::unwrap_or_default);

    let callers = keys::next_id(Sequence::Callers);
    let cluster = keys::next_id(Sequence::Cluster);
    let stores = keys::next_id(Sequence::Stores);
    let next_store = number(&stores)?.max(largest_id).saturating_add(IDS_SKIPPED);
    let next_caller = number(&callers)?.max(FIRST_USER_TABLE).saturating_add(IDS_SKIPPED);
    let next_cluster = number(&cluster)?.max(largest_id).saturating_add(IDS_SKIPPED);
    // Move the timestamp bound past anything that the lost PD issued, which is at most `WINDOW_MS` ahead of its
    // clock.
    let bound = number(&keys::window())?.max(physical_ms).saturating_add(WINDOW_MS);

    let mut writes = vec![
        (callers, Some(keys::encode_u64(next_caller))),
        (cluster, Some(keys::encode_u64(next_cluster))),
        (stores, Some(keys::encode_u64(next_store))),
        (keys::window(), Some(keys::encode_u64(bound))),
    ];

    for (key, value) in durable.iter().filter(|(key, _)| keys::is_store(key)) {
        let store: wire::Store = meta::decode(key, value)?;
        // A replaced store could otherwise return, with a history that the recovered regions do not share. A surveyed
        // one must return, because regions may go on from its replicas.
        let id = StoreId(store.id);
        let is_retired = store.state() == StoreState::Removed && !store.replaced_at.is_empty();
        if lost.contains(&id) || (is_retired && !surveyed.contains(&id)) {
            let removed = wire::Store { state: StoreState::Removed as i32, replaced_at: String::new(), ..store };
            writes.push(meta::put(key.clone(), &removed));
        }
    }
    Ok(writes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use prost::Message;

    use super::*;

    #[test]
    fn what_may_have_been_handed_out_is_left_out_and_the_lost_are_removed() {
        let store =
            |id| wire::Store { id, address: format!("n{id}:1"), replaced_at: "n:1".into(), ..Default::default() };
        let mut durable: BTreeMap<Bytes, Bytes> =
            [1, 2].map(|id| (keys::store(StoreId(id)), store(id).encode_to_vec().into())).into();
        durable.insert(keys::next_id(Sequence::Callers), keys::encode_u64(500));
        durable.insert(keys::next_id(Sequence::Cluster), keys::encode_u64(40));
        durable.insert(keys::window(), keys::encode_u64(1_000));

        let writes: BTreeMap<_, _> =
            writes(&durable, &[StoreId(2), StoreId(9)], &[StoreId(1)], 77, 9_000).unwrap().into_iter().collect();
        let number = |key| keys::decode_u64(writes[&key].as_ref().unwrap()).unwrap();
        assert_eq!(number(keys::next_id(Sequence::Callers)), 500 + IDS_SKIPPED);
        assert_eq!(number(keys::next_id(Sequence::Cluster)), 77 + IDS_SKIPPED);
        assert_eq!(number(keys::next_id(Sequence::Stores)), 77 + IDS_SKIPPED);
        assert_eq!(number(keys::window()), 9_000 + WINDOW_MS);
        let removed = wire::Store::decode(writes[&keys::store(StoreId(2))].clone().unwrap()).unwrap();
        assert_eq!((removed.state(), removed.address.as_str()), (StoreState::Removed, "n2:1"));
        assert_eq!(removed.replaced_at, "", "it may not return");
        assert_eq!(writes.len(), 5, "store 1 stays, store 9 was never there");

        durable.insert(keys::window(), Bytes::from_static(b"xx"));
        assert!(super::writes(&durable, &[], &[], 0, 0).is_err());
    }

    #[test]
    fn a_retired_store_may_return_only_if_it_was_surveyed() {
        let state = StoreState::Removed as i32;
        let retired = wire::Store { id: 1, state, replaced_at: "n:1".into(), ..Default::default() };
        let key = keys::store(StoreId(1));
        let durable = BTreeMap::from([(key.clone(), Bytes::from(retired.encode_to_vec()))]);

        for (surveyed, replaced_at) in [(StoreId(1), "n:1"), (StoreId(3), "")] {
            let mut records = durable.clone();
            let writes = writes(&durable, &[StoreId(2)], &[surveyed], 0, 0).unwrap();
            records.extend(writes.into_iter().map(|(key, value)| (key, value.unwrap())));
            assert_eq!(wire::Store::decode(records[&key].clone()).unwrap().replaced_at, replaced_at);
        }
    }
}
