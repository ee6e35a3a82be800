//! Isolation levels and the anomalies that they forbid, in the terms of Adya, Berenson and Elle.
//!
//! | level | forbids, in addition to the levels above it |
//! |---|---|
//! | read-committed | dirty writes (G0), aborted, intermediate and circular reads (G1a–c), lost or invented data |
//! | repeatable-read (snapshot isolation) | read skew and lost updates (G-single, G-nonadjacent): cycles without two anti-dependencies in a row |
//! | serializable | every cycle, write skew (G2) above all |
//! | strict | also cycles that include real-time edges |

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// An isolation level that a history is recorded at or checked against, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// READ COMMITTED, PostgreSQL's default level.
    ReadCommitted,
    /// Snapshot isolation, which PostgreSQL calls REPEATABLE READ.
    RepeatableRead,
    /// Equivalent to some serial order of the transactions.
    Serializable,
    /// Strict serializability: equivalent to a serial order that respects real time.
    Strict,
}

impl Level {
    /// Returns the level's name, as `--level` accepts it.
    pub fn name(self) -> &'static str {
        match self {
            Level::ReadCommitted => "read-committed",
            Level::RepeatableRead => "repeatable-read",
            Level::Serializable => "serializable",
            Level::Strict => "strict",
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Level {
    type Err = String;
    fn from_str(name: &str) -> Result<Level, String> {
        let all = [Level::ReadCommitted, Level::RepeatableRead, Level::Serializable, Level::Strict];
        let found = all.into_iter().find(|level| level.name() == name);
        found.ok_or_else(|| "a level is read-committed, repeatable-read, serializable or strict".into())
    }
}

/// The guarantee that a history is checked against: an isolation level, with or without real-time order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guarantee {
    /// The isolation level that the history must satisfy.
    pub level: Level,
    /// Whether real-time order is required even below the level `Strict`: if one transaction returned before another
    /// began, it must be ordered first. A single PostgreSQL server guarantees that, and so does FlareDB.
    pub realtime: bool,
}

impl Guarantee {
    /// Returns the guarantee of `level` plus real-time order.
    pub fn in_real_time(level: Level) -> Guarantee {
        Guarantee { level, realtime: true }
    }

    /// Returns the guarantee of `level` alone. Only `Strict` includes real-time order.
    pub fn plain(level: Level) -> Guarantee {
        Guarantee { level, realtime: level == Level::Strict }
    }

    /// Returns whether this guarantee forbids an anomaly of `kind`. `order` says whether the anomaly shows in data
    /// dependencies alone, or only together with session order or real-time order.
    pub fn forbids(self, kind: Kind, order: Order) -> bool {
        let by_order = order == Order::Data || self.realtime || self.level == Level::Strict;
        by_order && self.level >= kind.forbidden_from()
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let in_real_time = self.realtime && self.level != Level::Strict;
        write!(f, "{}{}", self.level, if in_real_time { " in real time" } else { "" })
    }
}

/// The kind of an anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A value was read that nobody wrote.
    FromNowhere,
    /// A value that must occur only once, such as a list element or a sequence value, appears twice.
    Duplicate,
    /// An acknowledged write is missing.
    Lost,
    /// Two reads of one list, neither of which is a prefix of the other.
    IncompatibleOrders,
    /// A transaction did not see its own writes.
    Internal,
    /// Aborted read: a value of a failed transaction was read.
    G1a,
    /// Intermediate read: a value was read that its writer overwrote before committing.
    G1b,
    /// A cycle of write-write dependencies.
    G0,
    /// A cycle of write-write and write-read dependencies.
    G1c,
    /// A transaction missed a write that had committed before it began.
    StaleRead,
    /// No order of the operations on one register explains the answers.
    NotLinearizable,
    /// The balances of the bank workload do not add up: money was created or lost.
    WrongSum,
    /// A session drew a smaller value from a sequence after a larger one.
    Backwards,
    /// Two transactions read the same version of a value, and both updated it.
    LostUpdate,
    /// A cycle with one anti-dependency: read skew.
    GSingle,
    /// A cycle with several anti-dependencies, no two in a row.
    GNonadjacent,
    /// A cycle with two anti-dependencies in a row: write skew.
    G2,
    /// Each transaction preserved a constraint over several rows, but together they broke it.
    WriteSkew,
}

impl Kind {
    /// Returns the lowest isolation level that forbids this anomaly.
    pub fn forbidden_from(self) -> Level {
        match self {
            Kind::LostUpdate | Kind::GSingle | Kind::GNonadjacent => Level::RepeatableRead,
            Kind::G2 | Kind::WriteSkew => Level::Serializable,
            _ => Level::ReadCommitted,
        }
    }

    /// Returns the name of this kind of anomaly, as verdicts print it.
    pub fn name(self) -> &'static str {
        match self {
            Kind::FromNowhere => "value from nowhere",
            Kind::Duplicate => "duplicate",
            Kind::Lost => "lost",
            Kind::IncompatibleOrders => "incompatible orders",
            Kind::Internal => "own writes not seen",
            Kind::G1a => "G1a (aborted read)",
            Kind::G1b => "G1b (intermediate read)",
            Kind::G0 => "G0",
            Kind::G1c => "G1c",
            Kind::StaleRead => "stale read (G-single-realtime)",
            Kind::NotLinearizable => "not linearizable",
            Kind::WrongSum => "wrong sum",
            Kind::Backwards => "backwards",
            Kind::LostUpdate => "lost update",
            Kind::GSingle => "G-single",
            Kind::GNonadjacent => "G-nonadjacent",
            Kind::G2 => "G2-item",
            Kind::WriteSkew => "write skew",
        }
    }
}

/// Which kinds of edges an anomaly's dependency cycle contains. Each variant includes the variants before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Order {
    /// The cycle consists of data dependencies only.
    Data,
    /// The cycle also needs the order of transactions within a session.
    Process,
    /// The cycle also needs real-time order: one transaction returned before another began.
    Realtime,
}

impl Order {
    /// Returns the suffix that is added to an anomaly's name if its cycle depends on this kind of order.
    pub fn suffix(self) -> &'static str {
        match self {
            Order::Data => "",
            Order::Process => "-process",
            Order::Realtime => "-realtime",
        }
    }
}
