//! Keeps a node that has lost its key's setting from getting an encrypted cluster's rows in plain text.
//!
//! The demand needs no setting of its own, which could be forgotten too: it holds as soon as one member is encrypted.
//! It is checked when a store becomes a member. So it never takes a replica away, and no scheduler has to know of it.

use proto::wire::{Store, StoreEncryption};

use crate::Cluster;

/// Checks that `newcomer` may become a member in the place of the stores `replaced`. Without a key it may if no member
/// is encrypted, if it replaces a store without a key, or if the operator allows it. The error says what to do.
pub fn check_newcomer(cluster: &Cluster, newcomer: &Store, replaced: &[&Store]) -> Result<(), String> {
    let replaces_plain_store = replaced.iter().any(|store| store.is_encrypted() == Some(false));
    if newcomer.encryption() != StoreEncryption::Off || replaces_plain_store || cluster.encryption().on == 0 {
        return Ok(());
    }

    Err(format!(
        "the cluster is encrypted, and the node at {} has no key, so it would store rows in plain text. Empty its data \
         directory, and start it with --encryption-key-file or --encryption-key-command. To turn encryption off, start \
         it with --allow-unencrypted",
        newcomer.address
    ))
}
