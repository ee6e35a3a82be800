//! Decides whether a store may start at another address than its last.
//!
//! A copy that starts while its original restarts would take the original's place. So a store that has peers moves only
//! with the operator's confirmation. A new port alone needs none if the directory is the same: `--listen` may have port 0.

use proto::{
    StoreId,
    wire::{AdmissionRecord, Incarnation},
};

/// Checks a start at `address`, of a directory at `location` that remembers `record`. The error says what to do.
pub(super) fn check(
    record: &AdmissionRecord,
    store: StoreId,
    address: &str,
    location: &str,
    peers: &[Incarnation],
) -> Result<(), String> {
    let last_address = &record.address;
    if peers.is_empty() || last_address.is_empty() || last_address == address {
        return Ok(());
    }

    let is_same_directory = record.location.is_empty() || record.location == location;
    let has_only_new_port = is_same_directory && host(last_address) == host(address);
    let is_confirmed = !location.is_empty() && record.confirmed_location == location;
    if has_only_new_port || is_confirmed {
        return Ok(());
    }
    Err(format!(
        "store {} last ran at {last_address}, not at {address}. If it has moved, run `flaredb confirm-move` on this data \
         directory. If this is a copy, turn it into a cluster of its own with `flaredb fork`: see docs/operate/copies.md",
        store.0
    ))
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_port_of_the_same_directory_needs_no_confirmation() {
        let mut record = AdmissionRecord { address: "a:1".into(), location: "here".into(), ..Default::default() };
        let may_start = |record: &AdmissionRecord, address, location| {
            check(record, StoreId(1), address, location, &[Incarnation::default()]).is_ok()
        };
        assert!(may_start(&record, "a:1", "there"));
        assert!(may_start(&record, "a:2", "here"));
        assert!(!may_start(&record, "a:2", "there"));
        assert!(!may_start(&record, "b:1", "here"), "a cloned machine");
        assert_eq!(check(&record, StoreId(1), "b:1", "there", &[]), Ok(()), "a single node displaces nobody");

        record.confirmed_location = "there".into();
        assert!(may_start(&record, "b:1", "there"));
        assert!(!may_start(&record, "b:1", "elsewhere"), "a copy of a confirmed directory");
    }
}
