//! A change of leader loses the row locks. A transaction that may have relied on one must not commit.

use super::support::{connect, local, local_with, node, planted_node, rows};

const SETUP: &str = "DROP TABLE IF EXISTS auction, bid;
    CREATE TABLE auction (id int PRIMARY KEY, state text); INSERT INTO auction VALUES (1, 'open');
    CREATE TABLE bid (id int PRIMARY KEY, auction int); CREATE INDEX ON bid (auction)";

/// The ways to lock the auction before a look at its bids.
const LOCKS: [&str; 3] = [
    "SELECT FROM auction WHERE id = 1 FOR UPDATE",
    "SELECT FROM auction FOR NO KEY UPDATE",
    "UPDATE auction SET state = 'closing' WHERE id = 1",
];

/// The ways to learn that it has no bid.
const READS: [&str; 7] = [
    "SELECT FROM bid WHERE id = 1",
    "SELECT FROM bid WHERE id IN (1, 2)",
    "SELECT FROM bid WHERE auction = 1",
    "SELECT count(*) FROM bid",
    "SELECT FROM bid WHERE id = 1 FOR UPDATE",
    "DELETE FROM bid WHERE id = 1",
    "DO $$ BEGIN PERFORM FROM bid WHERE id = 1; END $$",
];

/// Closes the auction after `lock` and `read`. Meanwhile its leader changes, and another session bids under its lock.
/// Returns the SQLSTATE with which the closing fails.
async fn close_auction(lock: &str, read: &str) -> Option<String> {
    let local = local();
    let node = node(&local).await;
    let mut closer = connect(&node);
    let mut bidder = connect(&node);
    for sql in [SETUP, "BEGIN", lock, read, "UPDATE auction SET state = 'unsold' WHERE id = 1"] {
        rows(&mut closer, sql).await.expect(sql);
    }

    local.elect_again();
    rows(&mut bidder, "BEGIN").await.unwrap();
    assert_eq!(rows(&mut bidder, "SELECT state FROM auction WHERE id = 1 FOR UPDATE").await.unwrap(), [["open"]]);
    rows(&mut bidder, "INSERT INTO bid VALUES (1, 1); COMMIT").await.unwrap();

    rows(&mut closer, "COMMIT").await.err().map(|error| error.sqlstate.to_string())
}

#[tokio::test]
async fn a_lost_lock_fails_the_commit_of_a_transaction_that_has_read_under_it() {
    for lock in LOCKS {
        for read in READS {
            assert_eq!(close_auction(lock, read).await.as_deref(), Some("40001"), "{lock}; {read}");
        }
    }
}

/// The outcome is the same as if the bidder had locked the row first.
#[tokio::test]
async fn a_lost_lock_that_has_protected_only_its_row_does_no_harm() {
    assert_eq!(close_auction(LOCKS[2], "SELECT state FROM auction WHERE id = 1").await, None);
}

/// Deletes a parent. Meanwhile its leader changes, and another session adds a child. Returns whether the deletion commits.
async fn deletes_parent_of_new_child(kv_plant: kv::planted::PlantedSlot, plant: catalog::planted::PlantedSlot) -> bool {
    let local = local_with(kv::ClientConfig { plant: kv_plant, ..kv::ClientConfig::default() });
    let node = planted_node(&local, plant).await;
    let mut deleter = connect(&node);
    let setup = "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1);
        CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent)";
    for sql in [setup, "BEGIN", "DELETE FROM parent WHERE id = 1"] {
        rows(&mut deleter, sql).await.expect(sql);
    }

    local.elect_again();
    // A commit waits for the release of a SHARE lock. KEY SHARE alone could still be in the deletion's way.
    let insert = "BEGIN; SELECT FROM parent WHERE id = 1 FOR SHARE; INSERT INTO child VALUES (1, 1); COMMIT";
    rows(&mut connect(&node), insert).await.unwrap();
    rows(&mut deleter, "COMMIT").await.is_ok()
}

#[tokio::test]
async fn a_parent_is_not_deleted_under_a_lost_lock() {
    assert!(!deletes_parent_of_new_child(Default::default(), Default::default()).await);
}

/// The search for children is a read under the parent's lock, so two guards must be missing.
#[cfg(feature = "planted-bugs")]
#[tokio::test]
async fn removing_a_parent_under_a_lock_that_went_is_found() {
    let kv_plant = kv::planted::PlantedSlot::of(kv::planted::Planted::UnguardedReadUnderLock);
    let plant = catalog::planted::PlantedSlot::of(catalog::planted::Planted::UnguardedParent);
    assert!(deletes_parent_of_new_child(kv_plant, plant).await);
}
