//! The network addresses of the stores. Store ids are permanent, but addresses can change.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::RwLock;
use proto::{StoreId, wire};

/// Maps each store id to its address and UUID. Starts with the cluster's initial members, and is then updated from PD.
#[derive(Default)]
pub struct AddressBook {
    stores: RwLock<BTreeMap<StoreId, wire::Store>>,
}

impl AddressBook {
    /// Returns a store's gRPC address, or `None` if it is unknown or another store has taken it over.
    pub fn address(&self, store: StoreId) -> Option<String> {
        self.stores.read().get(&store).map(|s| s.address.clone()).filter(|a| !a.is_empty())
    }

    /// Returns whether a store that was not removed from the cluster has this address.
    pub fn has_member_at(&self, address: &str) -> bool {
        self.stores.read().values().any(|store| store.address == address && store.state() != wire::StoreState::Removed)
    }

    /// Returns whether the cluster has another store than `own`, apart from removed ones.
    pub fn has_member_besides(&self, own: StoreId) -> bool {
        self.stores.read().iter().any(|(id, store)| *id != own && store.state() != wire::StoreState::Removed)
    }

    /// The UUID of a store's data directory.
    pub fn uuid(&self, store: StoreId) -> Option<Bytes> {
        self.stores.read().get(&store).map(|s| s.uuid.clone())
    }

    /// All stores, by id.
    pub fn stores(&self) -> Vec<StoreId> {
        self.stores.read().keys().copied().collect()
    }

    /// Merges store records from PD or from disk, and returns whether anything changed. Ignores a record with an older
    /// boot id than the known one, because PD may not have heard of a restart yet.
    pub fn update(&self, reported: &[wire::Store]) -> bool {
        let mut stores = self.stores.write();
        let mut has_changed = false;
        for store in reported {
            let id = StoreId(store.id);
            if stores.get(&id).is_some_and(|known_store| known_store.boot_id > store.boot_id) {
                continue;
            }

            // Ignore the other states, which change far more often than the address.
            let state = if store.state() == wire::StoreState::Removed { store.state } else { 0 };
            let store = wire::Store { state, ..store.clone() };
            has_changed |= stores.insert(id, store.clone()).as_ref() != Some(&store);
        }
        has_changed
    }

    /// Merges the store records of a peer. They count only for unknown stores and later starts, because they may be
    /// older than what PD has said.
    pub fn add_newer(&self, records: &[wire::Store]) {
        let mut stores = self.stores.write();
        for record in records {
            if stores.get(&StoreId(record.id)).is_none_or(|store| store.boot_id < record.boot_id) {
                stores.insert(StoreId(record.id), record.clone());
            }
        }
    }

    /// Updates the address of the store with this data directory UUID, if `boot_id` shows that it has restarted since
    /// the known address was recorded. Returns whether the address changed. Unknown UUIDs are ignored.
    pub fn seen_at(&self, uuid: &[u8], boot_id: u64, address: &str) -> bool {
        let mut stores = self.stores.write();
        match stores.values_mut().find(|s| s.uuid == uuid) {
            Some(store) if store.address != address && store.boot_id < boot_id => {
                store.address = address.into();
                store.boot_id = boot_id;
                true
            }
            _ => false,
        }
    }

    /// Returns all store records, to be persisted.
    pub fn records(&self) -> Vec<wire::Store> {
        self.stores.read().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_start_of_a_store_says_where_it_is() {
        let store = |address: &str, boot_id| wire::Store {
            id: 2,
            address: address.into(),
            uuid: vec![2; 16].into(),
            boot_id,
            ..wire::Store::default()
        };
        let book = AddressBook::default();

        assert!(book.update(&[store("old:1", 1)]));
        assert!(book.seen_at(&[2; 16], 3, "new:1"));
        assert!(!book.seen_at(&[2; 16], 2, "old:1"), "a late answer");
        assert!(!book.seen_at(&[9; 16], 9, "other:1"), "an unknown directory");
        assert!(!book.update(&[store("old:1", 1)]), "PD has not heard of the move");
        assert_eq!(book.address(StoreId(2)).as_deref(), Some("new:1"));

        assert!(book.update(&[store("", 3)]), "another directory took the address over");
        assert_eq!(book.address(StoreId(2)), None);
    }

    #[test]
    fn the_address_of_a_removed_store_is_that_of_no_member() {
        let store = |state: wire::StoreState| wire::Store {
            id: 2,
            address: "n2:1".into(),
            state: state as i32,
            ..wire::Store::default()
        };
        let book = AddressBook::default();

        book.update(&[store(wire::StoreState::Up)]);
        assert!(!book.update(&[store(wire::StoreState::Down)]));
        assert!(book.has_member_at("n2:1") && !book.has_member_at("n3:1"));

        assert!(book.update(&[store(wire::StoreState::Removed)]));
        assert!(!book.has_member_at("n2:1"));
    }
}
