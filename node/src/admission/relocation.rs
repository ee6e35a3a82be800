//! Decides whether a store may start at another address than its last.
//!
//! A copy that starts while its original restarts would take the original's place. So a store that has peers moves only
//! with the operator's confirmation. A new port alone needs none if the directory is the same: `--listen` may have port 0.

use proto::{
    StoreId,
    wire::{AdmissionRecord, DirectoryLocation, Incarnation},
};

/// Checks a start at `address`, of a directory at `location` that remembers `record`. The error says what to do.
pub(super) fn check(
    record: &AdmissionRecord,
    store: StoreId,
    address: &str,
    location: &DirectoryLocation,
    peers: &[Incarnation],
) -> Result<(), String> {
    let last_address = &record.address;
    if peers.is_empty() || last_address.is_empty() || last_address == address {
        return Ok(());
    }

    let has_only_new_port = may_be_original(record, location) && host(last_address) == host(address);
    let is_confirmed = record.confirmed_inode != 0 && record.confirmed_inode == location.inode;
    if has_only_new_port || is_confirmed {
        return Ok(());
    }
    Err(format!(
        "store {} last ran at {last_address}, not at {address}. If it has moved, run `flaredb confirm-move` on this data \
         directory. If this is a copy, turn it into a cluster of its own with `flaredb fork`: see docs/operate/copies.md",
        store.0
    ))
}

/// Returns whether the directory at `location`, which remembers `record`, may be the one on which its store last ran.
pub(crate) fn may_be_original(record: &AdmissionRecord, location: &DirectoryLocation) -> bool {
    let Some(last) = &record.location else { return true };
    let is_same_machine = last.host_name == location.host_name || last.machine_boot_id == location.machine_boot_id;
    is_same_machine && last.inode == location.inode
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(inode: u64, host_name: &str, boot_id: &str) -> DirectoryLocation {
        DirectoryLocation { inode, host_name: host_name.into(), machine_boot_id: boot_id.into() }
    }

    #[test]
    fn only_a_new_port_of_the_same_directory_needs_no_confirmation() {
        let location_of = |inode| location(inode, "a", "boot");
        let mut record =
            AdmissionRecord { address: "a:1".into(), location: Some(location_of(1)), ..Default::default() };
        let may_start = |record: &AdmissionRecord, address, inode| {
            check(record, StoreId(1), address, &location_of(inode), &[Incarnation::default()]).is_ok()
        };
        assert!(may_start(&record, "a:1", 2));
        assert!(may_start(&record, "a:2", 1));
        assert!(!may_start(&record, "a:2", 2));
        assert!(!may_start(&record, "b:1", 1), "a cloned machine");
        assert_eq!(check(&record, StoreId(1), "b:1", &location_of(2), &[]), Ok(()), "a single node displaces nobody");

        record.confirmed_inode = 2;
        assert!(may_start(&record, "b:1", 2));
        assert!(!may_start(&record, "b:1", 3), "a copy of a confirmed directory");
    }

    #[test]
    fn an_original_is_known_after_a_reboot_and_in_another_container() {
        let record = AdmissionRecord { location: Some(location(1, "a", "boot")), ..Default::default() };
        assert!(may_be_original(&record, &location(1, "a", "later boot")));
        assert!(may_be_original(&record, &location(1, "container", "boot")));
        assert!(!may_be_original(&record, &location(1, "b", "other boot")));
        assert!(!may_be_original(&record, &location(2, "a", "boot")));
    }
}
