//! Golden scripts for grace periods, and the handovers that they wait for.

use std::time::Duration;

use goldenscript::ArgumentConsumer;
use proto::{RegionId, Term};
use raftstore::Instant;

use super::script::{Outcome, key, next};
use crate::concurrency::row_locks::{Arrival, GracePeriods};

/// The script's state. Each command names a region and its own time, in milliseconds. All elections happen at 10,000.
#[derive(Default)]
pub(super) struct Script {
    periods: GracePeriods,
}

impl super::script::Script for Script {
    /// Script commands: `announce`, `withdraw`, `receive [leases_end=]` and `look`. Each prints the grace period.
    fn command(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Outcome {
        let at = |ms| Instant(Duration::from_millis(ms));
        let elected_at = at(10_000);
        let now = at(key(args, "at")?);
        let leases_end = at(key(args, "leases_end")?).max(now);
        let arrival = Arrival::Election(RegionId(next(args, "region")?), Term(5));

        let mut verdict = "";
        match name {
            "announce" => self.periods.announce(arrival, now),
            "withdraw" => self.periods.withdraw(arrival),
            "receive" => {
                let is_accepted = self.periods.receive(arrival, elected_at, leases_end, now);
                verdict = if is_accepted { "accepted; " } else { "refused; " };
            }
            "look" => {}
            _ => return Err(format!("unknown command {name}").into()),
        }

        let period = self.periods.after(arrival, elected_at);
        Ok(format!("{verdict}{:?}, until {}", period.handover, period.end.0.as_millis()))
    }
}
