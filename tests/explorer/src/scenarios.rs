//! The scenarios. Each sets writers that take one path of the commit against each other, and against a reader.

use std::fmt;

use isolation_checker::Level;
use kv::{RowLockMode, Shortcut};

use crate::{
    program::{
        Action::{self, Append, AppendToFollowerRow, Lock, LockAndAppend, Read, ReadFresh},
        Mode::{self, Block, Serializable, Speculative, Statement, Untimestamped},
        Program,
    },
    world::STORES,
};

/// Which schedules are explored.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The most faults in a schedule.
    pub faults: u8,
    /// The most steps that leave the usual order, in which a client goes on until it has to wait. `None` allows every order.
    pub reorderings: Option<u8>,
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reorderings {
            Some(reorderings) => write!(f, "faults <= {}, reorderings <= {reorderings}", self.faults),
            None => write!(f, "faults <= {}, every order", self.faults),
        }
    }
}

/// A few transactions, and what they are promised.
#[derive(Debug)]
pub struct Scenario {
    /// The name that `--scenario` takes.
    pub name: &'static str,
    /// The isolation level that the history must have, together with the order of real time.
    pub(crate) level: Level,
    pub(crate) disabled_shortcuts: &'static [Shortcut],
    /// The indexes of the regions whose leaders move, in order. If there are any, each transaction must commit in every
    /// schedule without a fault.
    pub(crate) transfers: &'static [usize],
    pub(crate) programs: &'static [Program],
    /// The bound of the short form, which takes seconds.
    reorderings: u8,
}

impl Scenario {
    /// Returns the bounds of `./dev test`, within which the known bugs show.
    pub fn short_bounds(&self) -> Bounds {
        Bounds { faults: 1, reorderings: Some(self.reorderings) }
    }

    /// Returns the bounds of `./dev search`.
    pub fn long_bounds(&self) -> Bounds {
        Bounds { faults: 1, reorderings: Some(self.reorderings + 1) }
    }
}

const fn client(name: &'static str, mode: Mode, actions: &'static [Action]) -> Program {
    Program { name, mode, node: None, actions }
}

/// Puts a client on the node of the store with this index.
const fn on_node(index: usize, program: Program) -> Program {
    Program { node: Some(STORES[index]), ..program }
}

/// Reads a row of each region, one after the other, so that a commit can fall between the two.
const READER: Program = client("reader", Statement, &[Read(&[3]), Read(&[1])]);

/// Appends to a row of each region.
const WRITER: Program = client("writer 1", Statement, &[Append(&[1, 3])]);
const SECOND_WRITER: Program = client("writer 2", Block, &[Append(&[1, 3])]);

/// Writer 1 adds a child (row 3) under a lock on its parent (row 1). Writer 2 changes the parent after a look at the
/// child. Only the row lock keeps them from a write skew.
const FOREIGN_KEY: &[Program] = &[
    client("writer 1", Statement, &[Lock(1, RowLockMode::KeyShare), LockAndAppend(3)]),
    client("writer 2", Block, &[LockAndAppend(1), ReadFresh(3)]),
];

/// All scenarios.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "one_phase",
        reorderings: 1,
        level: Level::RepeatableRead,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: &[
            client("writer 1", Statement, &[Append(&[1, 2])]),
            client("writer 2", Block, &[Append(&[1])]),
            client("reader", Statement, &[Read(&[1]), Read(&[2])]),
        ],
    },
    Scenario {
        name: "async_commit",
        reorderings: 0,
        level: Level::RepeatableRead,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: &[WRITER, SECOND_WRITER, READER],
    },
    Scenario {
        name: "async_commit_read",
        reorderings: 1,
        level: Level::RepeatableRead,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: &[WRITER, READER],
    },
    Scenario {
        name: "async_commit_conflict",
        reorderings: 1,
        level: Level::RepeatableRead,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: &[WRITER, SECOND_WRITER],
    },
    Scenario {
        name: "two_phases",
        reorderings: 0,
        level: Level::RepeatableRead,
        disabled_shortcuts: &[Shortcut::AsyncCommit],
        transfers: &[],
        programs: &[WRITER, SECOND_WRITER, READER],
    },
    Scenario {
        name: "two_phases_read",
        reorderings: 1,
        level: Level::RepeatableRead,
        disabled_shortcuts: &[Shortcut::AsyncCommit],
        transfers: &[],
        programs: &[WRITER, READER],
    },
    Scenario {
        name: "row_locks",
        reorderings: 0,
        level: Level::Serializable,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: &[
            client("writer 1", Statement, &[LockAndAppend(1), LockAndAppend(3)]),
            client("writer 2", Statement, &[LockAndAppend(3)]),
            READER,
        ],
    },
    Scenario {
        name: "lock_lease",
        reorderings: 2,
        level: Level::Serializable,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: FOREIGN_KEY,
    },
    Scenario {
        name: "lock_check",
        reorderings: 2,
        level: Level::Serializable,
        disabled_shortcuts: &[Shortcut::LockLease],
        transfers: &[],
        programs: FOREIGN_KEY,
    },
    Scenario {
        name: "serializable",
        reorderings: 1,
        level: Level::Serializable,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: &[
            on_node(0, client("writer 1", Serializable, &[Read(&[3]), Append(&[1])])),
            on_node(1, client("writer 2", Serializable, &[Read(&[1]), Append(&[3])])),
        ],
    },
    Scenario {
        name: "newest_version",
        reorderings: 1,
        level: Level::Serializable,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: &[
            on_node(0, client("writer 1", Serializable, &[Read(&[3]), Append(&[1])])),
            client("writer 2", Statement, &[Append(&[3])]),
            client("reader", Untimestamped, &[Read(&[1])]),
        ],
    },
    Scenario {
        name: "speculative_row",
        reorderings: 1,
        level: Level::Serializable,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: &[
            on_node(1, client("writer 1", Statement, &[AppendToFollowerRow(1)])),
            client("writer 2", Statement, &[LockAndAppend(1)]),
            client("reader", Untimestamped, &[Read(&[1])]),
        ],
    },
    Scenario {
        name: "speculative_update",
        reorderings: 2,
        level: Level::Serializable,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: &[
            on_node(1, client("writer 1", Speculative, &[LockAndAppend(1)])),
            client("writer 2", Statement, &[LockAndAppend(1)]),
        ],
    },
    Scenario {
        name: "speculation",
        reorderings: 1,
        level: Level::Serializable,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: &[
            on_node(1, client("writer 1", Speculative, &[Lock(1, RowLockMode::KeyShare), LockAndAppend(3)])),
            client("writer 2", Block, &[LockAndAppend(1), ReadFresh(3)]),
        ],
    },
    Scenario {
        name: "speculation_under_lock",
        reorderings: 2,
        level: Level::Serializable,
        disabled_shortcuts: &[],
        transfers: &[],
        programs: &[FOREIGN_KEY[0], on_node(1, client("writer 2", Speculative, &[LockAndAppend(1), ReadFresh(3)]))],
    },
    Scenario {
        name: "handover_lease",
        reorderings: 0,
        level: Level::Serializable,
        disabled_shortcuts: &[],
        transfers: &[0],
        programs: FOREIGN_KEY,
    },
    Scenario {
        name: "handover_check",
        reorderings: 0,
        level: Level::Serializable,
        disabled_shortcuts: &[Shortcut::LockLease],
        transfers: &[0],
        programs: FOREIGN_KEY,
    },
    Scenario {
        name: "handover_and_back",
        reorderings: 0,
        level: Level::Serializable,
        disabled_shortcuts: &[],
        transfers: &[0, 0],
        programs: &[client("writer 1", Statement, &[LockAndAppend(1)]), client("writer 2", Block, &[LockAndAppend(1)])],
    },
];
