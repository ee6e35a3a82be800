//! Divides the process's limit of open files, so that no number of clients takes the descriptors that storage needs.
//!
//! RocksDB and the Raft log cannot go on after they have failed to open a file. So each kind of connection has a fixed
//! share, and is refused beyond it. Fixed shares also keep the clients of one port from shutting those of another out.
//!
//! | use | parts of 64 | beyond it |
//! |---|---|---|
//! | RocksDB's table files | 16 | the least recently used is closed |
//! | other files of the node | 2, and 64 descriptors | not limited |
//! | links between nodes | 8 | not limited, because only nodes open them |
//! | temporary files | 2 | further ones share one file |
//! | SQL sessions | 21 | 53300 |
//! | SQL connections before their login | 2 | eviction |
//! | sessions that are relayed to another node | 2 | the session runs here |
//! | gRPC connections before their first call | 2 | eviction |
//! | KV clients, administrators | 3, 1 | RESOURCE_EXHAUSTED |
//! | HTTP connections | 1 | eviction |
//! | Flight SQL connections before and after their login | 1, 1 | eviction, 53300 |
//! | connections to publishers, to LDAP directories | 1, 1 | 53300, a wait |
//!
//! What `--max-connections` leaves of the sessions' share goes to relayed sessions, KV clients and Flight SQL.

use anyhow::ensure;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The lowest limit with which a node starts. It leaves the links about enough for three nodes.
const LEAST_LIMIT: usize = 512;
/// A higher limit counts as this one, which is above all that a node can use.
const GREATEST_LIMIT: usize = 1 << 24;
/// The descriptors that a node needs whatever its size: listeners, runtimes, logs, and the files that are being written.
const FIXED_DESCRIPTORS: usize = 64;
const PARTS: usize = 64;

/// Raises the process's soft limit of open files, which is usually 1,024, to the hard one.
pub fn raise_limit() {
    let files = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }) {
        tracing::warn!(%error, limit = files.current, "the limit of open files could not be raised");
    }
}

/// How many files or connections of each kind the process may have open.
#[derive(Clone, Copy, Debug)]
pub struct Descriptors {
    limit: usize,
}

impl Descriptors {
    /// Returns the shares of the process's current limit.
    pub fn of_process() -> Self {
        let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        Descriptors { limit: limit.unwrap_or(GREATEST_LIMIT).min(GREATEST_LIMIT) }
    }

    /// Fails if the limit is too low to run a node.
    pub fn check(self) -> anyhow::Result<()> {
        let limit = self.limit;
        ensure!(
            limit >= LEAST_LIMIT,
            "the limit of open files is {limit}, and a node needs at least {LEAST_LIMIT}: raise it with `ulimit -n`, \
             or with LimitNOFILE of the systemd unit"
        );
        Ok(())
    }

    /// Returns the process's limit of open files.
    pub fn limit(self) -> usize {
        self.limit
    }

    /// Returns the lowest limit that allows this many SQL sessions.
    pub fn needed_for(sessions: usize) -> usize {
        let one_part = Descriptors { limit: FIXED_DESCRIPTORS + PARTS };
        sessions.div_ceil(one_part.sessions()).saturating_mul(PARTS).saturating_add(FIXED_DESCRIPTORS)
    }

    fn parts(self, count: usize) -> usize {
        (self.limit.saturating_sub(FIXED_DESCRIPTORS) / PARTS).max(1) * count
    }

    /// Returns a quarter of the sessions' share that `max_connections` leaves.
    fn spare_quarter(self, max_connections: usize) -> usize {
        self.sessions().saturating_sub(max_connections) / 4
    }

    /// RocksDB's table files.
    pub fn table_files(self) -> usize {
        self.parts(16)
    }
    /// Temporary files with a descriptor of their own.
    pub fn temporary_files(self) -> usize {
        self.parts(2) - 1
    }
    /// SQL sessions.
    pub fn sessions(self) -> usize {
        self.parts(21)
    }
    /// SQL connections that have not logged in, while all sessions are taken.
    pub fn sql_logins(self) -> usize {
        self.parts(2)
    }
    /// Sessions that are relayed to another node. Each has two descriptors beside that of its client.
    pub fn relayed_sessions(self, max_connections: usize) -> usize {
        self.parts(1) + self.spare_quarter(max_connections)
    }
    /// gRPC connections that have made no call.
    pub fn grpc_handshakes(self) -> usize {
        self.parts(2)
    }
    /// Connections of KV clients.
    pub fn kv_clients(self, max_connections: usize) -> usize {
        self.parts(3) + self.spare_quarter(max_connections)
    }
    /// Connections of proxies that carry no session. They count as links.
    pub fn proxies(self) -> usize {
        self.parts(2)
    }
    /// gRPC connections of administrators.
    pub fn administrators(self) -> usize {
        self.parts(1)
    }
    /// HTTP connections.
    pub fn http_clients(self) -> usize {
        self.parts(1)
    }
    /// Flight SQL connections that have not logged in.
    pub fn flight_logins(self) -> usize {
        self.parts(1)
    }
    /// Flight SQL connections that have logged in.
    pub fn flight_clients(self, max_connections: usize) -> usize {
        self.parts(1) + self.spare_quarter(max_connections)
    }
    /// Connections of subscriptions to their publishers.
    pub fn publishers(self) -> usize {
        self.parts(1)
    }
    /// Connections to LDAP directories.
    pub fn directories(self) -> usize {
        self.parts(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_shares_together_leave_the_reserve_of_files_and_links() {
        for limit in [LEAST_LIMIT, 1024, 4096, 20_000, 1 << 20] {
            let all = Descriptors { limit };
            for sessions in [1, 1000, usize::MAX].map(|wanted| wanted.min(all.sessions())) {
                let files = all.table_files() + all.temporary_files() + 1;
                let sql = sessions + all.sql_logins() + 2 * all.relayed_sessions(sessions);
                let grpc = all.grpc_handshakes() + all.kv_clients(sessions) + all.administrators();
                let flight = all.flight_logins() + all.flight_clients(sessions);
                let others = all.http_clients() + all.publishers() + all.directories();
                assert!(files + sql + grpc + flight + others + all.parts(2 + 8) + FIXED_DESCRIPTORS <= limit);
            }
        }
    }

    #[test]
    fn the_needed_limit_is_the_lowest_that_suffices() {
        let limit = Descriptors::needed_for(1000);
        assert!(Descriptors { limit }.sessions() >= 1000);
        assert!(Descriptors { limit: limit - 1 }.sessions() < 1000);
    }
}
