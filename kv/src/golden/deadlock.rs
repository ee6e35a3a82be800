//! Golden scripts for the deadlock detector.

use std::time::Duration;

use bytes::Bytes;
use goldenscript::ArgumentConsumer;
use proto::Timestamp;
use raftstore::Instant;

use super::script::{Outcome, next, rest};
use crate::concurrency::{deadlock::Detector, row_locks::WaitEdge};

#[derive(Default)]
pub(super) struct Script {
    detector: Detector,
    now: Instant,
}

impl super::script::Script for Script {
    fn command(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Outcome {
        match name {
            // Script command: `pass MS` advances the clock.
            "pass" => {
                self.now = self.now + Duration::from_millis(next(args, "milliseconds")?);
                Ok(String::new())
            }
            // Script command: `report STORE WAIT…` reports a store's waits. `A-B` means that A waits for B's row lock,
            // and `A.B` that A is only queued behind B. `A/B` means that A is blocked because B, in the same session,
            // waits.
            "report" => {
                let store = next(args, "store")?;
                let wait = |text: String| {
                    let twin = text.split_once('/');
                    let (waiter, holder) = twin.or(text.split_once(['-', '.'])).ok_or("a wait is WAITER-HOLDER")?;
                    let number = |text: &str| text.parse().map(Timestamp).map_err(|_| "not a number");
                    let key = if twin.is_some() { Bytes::new() } else { Bytes::from("row") };
                    let label = Bytes::new();
                    Ok::<_, &str>(WaitEdge {
                        waiter: number(waiter)?,
                        holder: number(holder)?,
                        key,
                        label,
                        soft: text.contains('.'),
                    })
                };
                let waits = rest(args).into_iter().map(wait).collect::<Result<Vec<_>, _>>()?;

                let deadlocks = self.detector.report(store, waits, self.now);
                let lines: Vec<String> = deadlocks
                    .iter()
                    .map(|deadlock| {
                        let cycle: Vec<String> =
                            deadlock.cycle.iter().map(|w| format!("{} → {}", w.waiter.0, w.holder.0)).collect();
                        let verb = if deadlock.soft_wait().is_some() { "goes first" } else { "gives way" };
                        format!("{} {verb}: {}", deadlock.victim.0, cycle.join(", "))
                    })
                    .collect();
                Ok(lines.join("\n"))
            }
            _ => Err(format!("unknown command {name}").into()),
        }
    }
}
