//! Forks: copies of a cluster's data directories that become a cluster of their own.
//!
//! ```text
//!   flaredb fork       each copy, offline: new data keys, a new cluster id, and no memory of the other nodes (`Identity::fork`)
//!   PD's first start   drops the addresses in its records of the stores
//!   first SQL start    stops what reaches outside (`backup::cluster::detach_fork`), before any client is served
//! ```
//!
//! The new id depends only on the old id and the fork's name, so the copies agree on it without talking. Store ids and
//! UUIDs stay, because the regions name them. The cluster id alone keeps the two clusters apart.

use proto::wire::{FoundingRecord, Store};

/// Returns the founding record of the fork called `name`.
pub fn forked_record(original: &FoundingRecord, name: &str) -> FoundingRecord {
    FoundingRecord {
        cluster_id: cluster_id(original.cluster_id, name),
        fork_name: name.to_owned(),
        founders: original.founders.iter().map(without_process).collect(),
        ..original.clone()
    }
}

/// Returns what a fork keeps of a store's record: nothing about the process that runs the original.
pub fn without_process(store: &Store) -> Store {
    Store { id: store.id, uuid: store.uuid.clone(), ..Store::default() }
}

/// Returns the id of a fork, which is never 0. The hash is FNV-1a, because all releases must compute the same id.
fn cluster_id(original: u64, name: &str) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    let bytes = original.to_be_bytes().into_iter().chain(name.bytes());
    bytes.fold(OFFSET_BASIS, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME)).max(1)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::wire::{AdmissionRecord, Incarnation};
    use raftstore::engine::memory::MemoryEngine;

    use super::*;
    use crate::{
        founding::record::{Founder, Proposal, compose, regions},
        identity::{Identity, read_admission, write_admission},
    };

    #[test]
    fn the_id_depends_on_the_original_and_the_name() {
        assert_eq!(cluster_id(7, "staging"), 0xd62c_7bc5_fe93_dc69);
        assert_ne!(cluster_id(7, "staging"), cluster_id(8, "staging"));
        assert_ne!(cluster_id(7, "staging"), cluster_id(7, "test"));
    }

    #[test]
    fn a_fork_keeps_stores_and_regions_but_no_address() {
        let founder = Founder { address: "n1:1".into(), uuid: vec![1; 16].into() };
        let original = compose(Proposal::new(7, 2), &[founder]);
        let fork = forked_record(&original, "staging");

        assert_eq!(regions(&fork), regions(&original));
        assert_eq!(fork.founders[0].uuid, original.founders[0].uuid);
        assert_eq!(fork.founders[0].address, "");
    }

    #[test]
    fn a_directory_forgets_the_original_once() {
        let engine = Arc::new(MemoryEngine::new());
        let record = compose(Proposal::new(7, 1), &[Founder { address: "n1:1".into(), uuid: vec![1; 16].into() }]);
        let peers = vec![Incarnation::default()];
        let admission = AdmissionRecord { address: "n1:1".into(), peers, ..AdmissionRecord::default() };
        let mut identity = Identity::open(engine.clone(), [1; 16]).unwrap();
        identity.set_addresses(&record.founders).unwrap();
        identity.hold(record).unwrap();
        write_admission(&*engine, &admission).unwrap();

        identity.fork("staging").unwrap();
        assert_eq!(identity.addresses().unwrap()[0].address, "");
        assert_eq!(read_admission(&*engine).unwrap(), AdmissionRecord::default());

        write_admission(&*engine, &admission).unwrap();
        let mut reopened = Identity::look(engine.clone()).unwrap().unwrap();
        reopened.fork("staging").unwrap();
        assert_eq!(reopened.cluster().unwrap().0, cluster_id(7, "staging"));
        assert_eq!(read_admission(&*engine).unwrap(), admission, "a repetition keeps what the fork has learned");
    }
}
