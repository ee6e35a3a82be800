//! Newtypes for ids and Raft counters, so that one kind cannot be passed where another is expected.

use std::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
        impl From<u64> for $name {
            fn from(id: u64) -> Self {
                Self(id)
            }
        }
        impl From<$name> for u64 {
            fn from(id: $name) -> u64 {
                id.0
            }
        }
    };
}

id!(
    /// A cluster's id, chosen at random when the cluster is created.
    ClusterId,
    "c"
);
id!(
    /// The id of a store: one node's storage engine, with all its replicas. Never 0.
    StoreId,
    "s"
);
id!(
    /// The id of a region; never 0. Region 1 holds PD's state.
    RegionId,
    "r"
);
id!(
    /// The id of one store's membership in one region. A store that rejoins after removal gets a new id. Never 0.
    PeerId,
    "p"
);
id!(
    /// A Raft term.
    Term,
    "t"
);
id!(
    /// The index of an entry in a region's Raft log. No entry has the index 0.
    LogIndex,
    "i"
);

/// The region that stores the placement driver's (PD's) state. Its leader acts as PD.
pub const PD_REGION: RegionId = RegionId(1);

impl StoreId {
    /// The number of different values of [`Self::pid_prefix`].
    pub const PID_PREFIXES: u64 = 1024;

    /// Returns the upper 10 bits of the process ids of the store's SQL sessions.
    pub fn pid_prefix(self) -> u32 {
        (self.0 % Self::PID_PREFIXES) as u32
    }
}
