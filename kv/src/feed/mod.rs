//! The change feed: what transactions have committed in some key ranges between two timestamps. Pure logic, without
//! I/O; `service/feed.rs` and `client/feed.rs` drive it.
//!
//! A reader pulls the feed in *steps*, each from `since` to `until` ([`crate::Client::changes`]). A step is a snapshot
//! read at `until`: it raises `max_ts`, waits for writes in flight, and resolves locks or pushes large transactions
//! above `until`. When the step ends, `until` is its *resolved timestamp*: nothing can commit at or below it any more.
//! No store keeps state for a reader, so splits, merges, moves and elections need no handover.
//!
//! ```text
//!   client   ranges still to read ──► every store ──► a page for each region that it leads ──► ranges still to read
//!                      └─ what no store has claimed ──► that region's leader, by ordinary routing
//!   store    lock hints ─► engine snapshot ─► version hints ─► read the hinted keys from the snapshot
//! ```
//!
//! So that a step costs no more than its changes, each store indexes the writes of its engine, as a leader and as a
//! follower. The index only says where to look. It may name too many keys, but never too few:
//!
//! - `version_log` has the keys of the latest versions. For older ones, `zone_map` knows which ranges can have any,
//!   and those ranges are scanned (the *catch-up scan*).
//! - `lock_index` knows where locks are. It lists the keys of small transactions, and key ranges for large ones.
//!
//! The order of the store's three actions matters. A lock that is missing from the hints was resolved before the
//! snapshot was taken, so its version is in the snapshot. And a version is logged before it becomes visible, so every
//! version in the snapshot is in the hints taken afterwards.
//!
//! A hibernating leader has no lease. Its page counts once a majority of the voters is known to be in its term
//! (`progress`), so the region is not woken.
//!
//! Bulk loads are not changes, because they may write below a resolved timestamp. A reader takes a snapshot of a loaded
//! range at the commit that makes the range visible, and follows the range from there.
//!
//! The price of a pulled feed is polling, and a scan of the changed tables for a reader that is far behind.

pub(crate) mod index;
pub(crate) mod lock_index;
pub(crate) mod page;
pub(crate) mod progress;
mod query;
pub(crate) mod range_set;
mod version_log;
mod zone_map;

pub(crate) use query::FeedQuery;
pub use query::{Change, FeedLimits, FeedOptions};
