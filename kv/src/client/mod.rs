//! The transaction client. It finds the regions and leaders of keys by itself.
//!
//! ```text
//!   operations   read  write  locks  speculation  serializable  commit  load      methods of Txn
//!                feed  sequence  fill_sources  cluster                            methods of Client
//!                  └─► routing ─► Rpc ─► a store
//!   structs      txn/handle.rs: Txn ─► txn/state.rs ─► state.rs: Client
//!   state        in each folder, the files that its essay names: they import neither `Txn` nor an operation on it
//! ```
//!
//! Every operation retries until its deadline. All requests of the kv service are idempotent, so a request whose
//! response was lost is sent again.

mod cluster;
pub mod commit;
mod config;
mod feed;
mod fill_sources;
mod load;
mod locks;
mod read;
pub(crate) mod routing;
mod sequence;
mod serializable;
mod speculation;
mod state;
mod txn;
mod write;

pub use commit::{
    options::{CommitBound, CommitOptions, CommitTsFloor},
    spill::{
        prepared::{PreparedState, PreparedTxn, PreparingTxn},
        state::{LockOrder, SortedPart},
    },
};
pub use config::{COMMIT_MEMORY, ClientConfig};
pub use feed::ChangeScan;
pub use fill_sources::{room::FillKind, unfilled::FillSource};
pub use locks::{
    release::DetachedRows,
    row_locks::{LockedRow, OnLocked, RowLock, RowStatus},
};
pub use read::{
    scan::{Page, Scan, ScanOptions},
    spans::{SpanOptions, SpanPage},
    statement_cache::{IndexLayout, ReadBarrier},
};
pub use routing::{regions::RegionRoute, round_trips::RoundTrips};
pub use speculation::{
    plan::{ChildScan, EntryLocks, PrefetchPlan},
    run::Speculation,
};
pub use state::Client;
pub use txn::{
    handle::Txn,
    savepoint::{LockPlace, Savepoint},
    state::{LockRelease, PairedTxnId},
    statement::OwnChange,
    substitute::SubstituteSnapshot,
};
pub use write::{insert::ReinsertedKey, quota::WriteQuota};
