//! The identity of a data directory: the node's own records in the `meta` column family. Each is synced when written.
//!
//! ```text
//! key      value
//! 'N' 'u'  UUID, 16 bytes: made once for the directory, random
//! 'N' 'b'  boot id, u64 BE: how often a process was started on it
//! 'N' 'f'  1u8 ‖ wire::FoundingRecord    the record this founder synced, or the joined cluster's
//! 'N' 's'  store id, u64 BE: written when the store may run (every founder synced the record, or PD registered it)
//! 'N' 'p'  1u8 ‖ wire::Region            region 1 as PD last reported it
//! 'N' 'a'  1u8 ‖ wire::GetStoresResponse the stores' addresses as PD last reported them
//! 'N' 'r'  1u8 ‖ wire::RecoveryNotes     unsafe recoveries that were carried out here
//! 'N' 'd'  store ids, u64 BE each        the damaged stores that this one replaces, until they are removed
//! 'N' 'g'  1u8 ‖ wire::AdmissionRecord   the generations of this directory and of its peers, see `admission`
//! 'N' 'c'  wire::TimeAnchor              the estimate of the cluster's time, see `pd::time`
//! 'N' 'q' …, 'N' 't'                     queued eventual writes, see `eventual::queue`
//! ```
//!
//! If a directory has a founding record (the cluster's id and initial members) but no store id, its node stopped during
//! bootstrap. It resumes the bootstrap at the next start.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use proto::{
    Cf, ClusterId, StoreId,
    wire::{self, FoundingRecord, RecoveryNote, RecoveryNotes, StoreIdentity},
};
use raftstore::engine::{Engine, EngineError, WriteBatch, WriteOp};

use crate::{admission::relocation, founding::fork};

/// Length of a data directory's UUID.
pub const UUID_LEN: usize = 16;
const VERSION: u8 = 1;

#[derive(Clone, Copy)]
enum Record {
    Uuid = b'u' as isize,
    Boot = b'b' as isize,
    Founding = b'f' as isize,
    Store = b's' as isize,
    PdRegion = b'p' as isize,
    Addresses = b'a' as isize,
    Recoveries = b'r' as isize,
    Predecessors = b'd' as isize,
    Admission = b'g' as isize,
}

fn key(record: Record) -> Bytes {
    Bytes::copy_from_slice(&[b'N', record as u8])
}

/// A node's persistent identity (UUID, store id and cluster), which is stored in its data directory.
pub struct Identity {
    engine: Arc<dyn Engine>,
    /// The UUID of the data directory.
    pub uuid: Bytes,
    /// The boot id of this process: one more than the previous start's.
    pub boot_id: u64,
    /// The founding record (the cluster's id and initial members); `None` until the node has bootstrapped or joined a
    /// cluster.
    pub record: Option<FoundingRecord>,
    /// This node's store id; `None` until the node has become a member of a cluster.
    pub store: Option<StoreId>,
    /// The ids of the damaged stores that this one replaces, until they are removed from the cluster.
    pub predecessors: Vec<u64>,
}

impl Identity {
    /// Reads a node's identity from its data directory, and increments its boot id (the count of starts). An empty
    /// directory gets the UUID `fresh`.
    pub fn open(engine: Arc<dyn Engine>, fresh: [u8; UUID_LEN]) -> Result<Identity, EngineError> {
        let stored_identity = Self::look(engine.clone())?;
        let mut identity = stored_identity.unwrap_or_else(|| Identity {
            engine,
            uuid: Bytes::copy_from_slice(&fresh),
            boot_id: 0,
            record: None,
            store: None,
            predecessors: Vec::new(),
        });

        identity.boot_id += 1;
        identity.put([(Record::Uuid, identity.uuid.clone()), (Record::Boot, encode_u64(identity.boot_id))])?;
        Ok(identity)
    }

    /// Reads a node's identity from its data directory without changing it. Returns `None` if no node ever started
    /// there.
    pub fn look(engine: Arc<dyn Engine>) -> Result<Option<Identity>, EngineError> {
        let Some(uuid) = read(&*engine, Record::Uuid)? else { return Ok(None) };
        let boot_id = read(&*engine, Record::Boot)?.map_or(Ok(0), |v| decode_u64("boot id", &v))?;
        let record = read_message(&*engine, Record::Founding)?;
        let store = read(&*engine, Record::Store)?.map(|v| decode_u64("store id", &v)).transpose()?;
        let predecessors = read(&*engine, Record::Predecessors)?.unwrap_or_default();
        let predecessors = predecessors.chunks(8).map(|id| decode_u64("predecessor", id)).collect::<Result<_, _>>()?;
        Ok(Some(Identity { uuid, boot_id, record, store: store.map(StoreId), predecessors, engine }))
    }

    /// Gives an empty engine the UUID `fresh`, and the cluster and addresses of `copy`. Its node then registers with
    /// that cluster as a new store, and never founds another.
    pub fn create_successor(
        engine: &dyn Engine,
        fresh: [u8; UUID_LEN],
        copy: &StoreIdentity,
    ) -> Result<(), EngineError> {
        let (Some(record), Some(pd_region)) = (&copy.record, &copy.pd_region) else {
            return Err(EngineError::Corrupt("the copy of this node's identity names no cluster".into()));
        };

        let records = [
            (Record::Uuid, Bytes::copy_from_slice(&fresh)),
            (Record::Founding, encode(record)),
            (Record::PdRegion, encode(pd_region)),
            (Record::Addresses, encode_addresses(&copy.stores)),
            (Record::Predecessors, copy.predecessors.iter().flat_map(|id| id.to_be_bytes()).collect()),
        ];
        write(engine, records)
    }

    /// Returns what a successor of this store would need, without the cluster version; `None` until the store runs.
    pub fn copy(&self) -> Result<Option<StoreIdentity>, EngineError> {
        let (Some(store), Some(record)) = (self.store, &self.record) else { return Ok(None) };
        Ok(Some(StoreIdentity {
            store_id: store.0,
            record: Some(record.clone()),
            pd_region: self.pd_region()?.or_else(|| record.regions.first().cloned()),
            stores: self.addresses()?,
            predecessors: self.predecessors.clone(),
            version: None,
        }))
    }

    /// Moves this directory into the fork called `name`, in one durable write: it gets the fork's cluster id, and
    /// forgets the original's processes. Does nothing if it is in that fork already, or in no cluster.
    pub fn fork(&mut self, name: &str) -> Result<(), EngineError> {
        let Some(original) = self.record.as_ref().filter(|record| record.fork_name != name) else { return Ok(()) };
        let record = fork::forked_record(original, name);
        let stores = Vec::from_iter(self.addresses()?.iter().map(fork::without_process));
        let admission = admission_without_peers(&*self.engine)?;

        self.put([
            (Record::Founding, encode(&record)),
            (Record::Addresses, encode_addresses(&stores)),
            (Record::Admission, encode(&admission)),
        ])?;
        self.record = Some(record);
        Ok(())
    }

    /// Returns whether this directory, which is at `location`, may be the one on which its store last ran.
    pub fn may_be_original(&self, location: &wire::DirectoryLocation) -> Result<bool, EngineError> {
        Ok(relocation::may_be_original(&read_admission(&*self.engine)?, location))
    }

    /// Returns whether this directory is in the fork called `name`.
    pub fn is_in_fork(&self, name: &str) -> bool {
        self.record.as_ref().is_some_and(|record| record.fork_name == name)
    }

    /// Durably allows the next process at `location` to take the store to another address.
    pub fn confirm_move(&self, location: &wire::DirectoryLocation) -> Result<(), EngineError> {
        let record = read_admission(&*self.engine)?;
        write_admission(&*self.engine, &wire::AdmissionRecord { confirmed_inode: location.inode, ..record })
    }

    /// Durably records that this store's predecessors are removed from the cluster.
    pub fn forget_predecessors(&mut self) -> Result<(), EngineError> {
        self.put([(Record::Predecessors, Bytes::new())])?;
        self.predecessors.clear();
        Ok(())
    }

    /// Returns the cluster's id, or `None` until this node has bootstrapped or joined a cluster.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.record.as_ref().map(|r| ClusterId(r.cluster_id))
    }

    /// Durably stores the founding record: the cluster's id and initial members, as fixed at bootstrap.
    pub fn hold(&mut self, record: FoundingRecord) -> Result<(), EngineError> {
        self.put([(Record::Founding, encode(&record))])?;
        self.record = Some(record);
        Ok(())
    }

    /// Durably records this node's store id, which means that the store may run. The node must already know its
    /// cluster.
    pub fn start(&mut self, store: StoreId) -> Result<(), EngineError> {
        assert!(self.record.is_some(), "a store runs only in a cluster");
        self.put([(Record::Store, encode_u64(store.0))])?;
        self.store = Some(store);
        Ok(())
    }

    /// Returns region 1, whose leader is PD, as PD last reported it.
    pub fn pd_region(&self) -> Result<Option<wire::Region>, EngineError> {
        read_message(&*self.engine, Record::PdRegion)
    }
    /// Stores the current peers of region 1, so that PD can be found after a restart even if its peers have changed.
    pub fn set_pd_region(&self, region: &wire::Region) -> Result<(), EngineError> {
        self.put([(Record::PdRegion, encode(region))])
    }
    /// Returns the stores' addresses as PD last reported them.
    pub fn addresses(&self) -> Result<Vec<wire::Store>, EngineError> {
        let list: Option<wire::GetStoresResponse> = read_message(&*self.engine, Record::Addresses)?;
        Ok(list.unwrap_or_default().stores.into_iter().filter_map(|s| s.store).collect())
    }
    /// Stores the addresses of all stores durably.
    pub fn set_addresses(&self, stores: &[wire::Store]) -> Result<(), EngineError> {
        self.put([(Record::Addresses, encode_addresses(stores))])
    }

    /// Returns the records of the unsafe recoveries (after a loss of quorum) that were applied to this node's data
    /// directory.
    pub fn recoveries(&self) -> Result<RecoveryNotes, EngineError> {
        Ok(read_message(&*self.engine, Record::Recoveries)?.unwrap_or_default())
    }
    /// Durably adds the note of an unsafe recovery.
    pub fn add_recovery(&self, note: RecoveryNote) -> Result<(), EngineError> {
        let mut notes = self.recoveries()?;
        notes.notes.push(note);
        // The survivors may be copies of different ages, and must not refuse each other for that.
        let admission = admission_without_peers(&*self.engine)?;
        self.put([(Record::Recoveries, encode(&notes)), (Record::Admission, encode(&admission))])
    }

    fn put<const N: usize>(&self, writes: [(Record, Bytes); N]) -> Result<(), EngineError> {
        write(&*self.engine, writes)
    }
}

/// Reads what a data directory remembers of its own processes and of those of its peers.
pub(crate) fn read_admission(engine: &dyn Engine) -> Result<wire::AdmissionRecord, EngineError> {
    Ok(read_message(engine, Record::Admission)?.unwrap_or_default())
}

/// Durably replaces the record that [`read_admission`] returns.
pub(crate) fn write_admission(engine: &dyn Engine, record: &wire::AdmissionRecord) -> Result<(), EngineError> {
    write(engine, [(Record::Admission, encode(record))])
}

/// Returns a directory's admission record without its last address, its peers' generations and their verdict on it.
fn admission_without_peers(engine: &dyn Engine) -> Result<wire::AdmissionRecord, EngineError> {
    Ok(wire::AdmissionRecord { lineage: read_admission(engine)?.lineage, ..Default::default() })
}

fn write<const N: usize>(engine: &dyn Engine, writes: [(Record, Bytes); N]) -> Result<(), EngineError> {
    let ops = writes.into_iter().map(|(record, value)| WriteOp::Put(Cf::Meta, key(record), value)).collect();
    engine.write(WriteBatch { ops })?;
    engine.sync()
}

fn encode_addresses(stores: &[wire::Store]) -> Bytes {
    let status = |s: &wire::Store| wire::StoreStatus { store: Some(s.clone()), ..Default::default() };
    encode(&wire::GetStoresResponse { stores: stores.iter().map(status).collect() })
}

fn encode(message: &impl Message) -> Bytes {
    let mut value = BytesMut::with_capacity(1 + message.encoded_len());
    value.put_u8(VERSION);
    message.encode(&mut value).expect("a buffer grows");
    value.freeze()
}

fn encode_u64(value: u64) -> Bytes {
    Bytes::copy_from_slice(&value.to_be_bytes())
}

fn decode_u64(description: &str, value: &[u8]) -> Result<u64, EngineError> {
    let corrupt = |_| EngineError::Corrupt(format!("this node's {description}: {} bytes, not 8", value.len()));
    value.try_into().map(u64::from_be_bytes).map_err(corrupt)
}

fn read(engine: &dyn Engine, record: Record) -> Result<Option<Bytes>, EngineError> {
    engine.snapshot().get(Cf::Meta, &key(record))
}

fn read_message<M: Message + Default>(engine: &dyn Engine, record: Record) -> Result<Option<M>, EngineError> {
    let corrupt =
        |reason: String| EngineError::Corrupt(format!("this node's record '{}': {reason}", record as u8 as char));
    let Some(value) = read(engine, record)? else { return Ok(None) };
    match value.split_first() {
        Some((&VERSION, body)) => M::decode(body).map(Some).map_err(|e| corrupt(e.to_string())),
        Some((other, _)) => Err(corrupt(format!("version {other}, this program knows {VERSION}"))),
        None => Err(corrupt("empty".into())),
    }
}
