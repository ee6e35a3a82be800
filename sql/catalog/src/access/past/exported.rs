//! An imported snapshot reads an earlier time under today's privileges. So its identifier has a seal, without which a
//! role could name any time since the start of some open transaction.

use proto::Timestamp;
use sha2::{Digest, Sha256};

use crate::Roles;

/// Returns the seal of the snapshot at `ts` that the session `pid` exports. Only the cluster's nodes can compute it.
pub fn snapshot_seal(roles: &Roles, pid: u32, ts: Timestamp) -> u64 {
    let hash = Sha256::new()
        .chain_update(b"exported snapshot")
        .chain_update(&roles.secret)
        .chain_update(pid.to_be_bytes())
        .chain_update(ts.0.to_be_bytes());
    let hash: [u8; 32] = hash.finalize().into();
    u64::from_be_bytes(hash.as_chunks::<8>().0[0])
}
