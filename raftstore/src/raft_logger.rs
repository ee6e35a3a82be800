//! Forwards raft-rs's warnings and errors from slog to tracing. Its info lines only repeat what `region` logs itself.

use std::fmt::{self, Write};

use proto::{Peer, RegionId};
use slog::{Drain, KV, Level, Logger, Never, OwnedKVList, Record, o};
use tracing::{error, info};

/// Collects a record's values into one line.
#[derive(Default)]
struct LogLine(String);

impl slog::Serializer for LogLine {
    fn emit_arguments(&mut self, key: slog::Key, value: &fmt::Arguments<'_>) -> slog::Result {
        write!(self.0, " {key}={value}").map_err(slog::Error::from)
    }
}

struct TracingDrain {
    region: RegionId,
    peer: Peer,
}

impl Drain for TracingDrain {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _values: &OwnedKVList) -> Result<(), Never> {
        let mut line = LogLine(record.msg().to_string());
        // Ignore formatting errors: a value that cannot be printed is just left out of the log line.
        let _ = record.kv().serialize(record, &mut line);

        let region = self.region.0;
        let peer = self.peer.id.0;
        match record.level() {
            Level::Critical | Level::Error => error!(region, peer, "raft: {}", line.0),
            // raft-rs warns of routine events, such as a leader stepping down, which need no administrator's attention.
            Level::Warning => info!(region, peer, "raft: {}", line.0),
            _ => {}
        }
        Ok(())
    }

    fn is_enabled(&self, level: Level) -> bool {
        level.is_at_least(Level::Warning)
    }
}

/// The logger of one replica.
pub(crate) fn replica_logger(region: RegionId, peer: Peer) -> Logger {
    Logger::root(TracingDrain { region, peer }.filter_level(Level::Warning).ignore_res(), o!())
}
