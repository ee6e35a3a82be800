//! Golden scripts for latches.

use goldenscript::ArgumentConsumer;

use super::script::{Outcome, next, rest};
use crate::concurrency::latch::Latches;

#[derive(Default)]
pub(super) struct Script {
    latches: Latches,
}

impl super::script::Script for Script {
    fn command(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Outcome {
        let id = next(args, "command")?;
        match name {
            // Script command: `acquire COMMAND KEY…` queues a command for the latches of the keys.
            "acquire" => {
                let keys = rest(args);
                let runs = self.latches.acquire(id, keys.iter().map(|k| k.as_bytes()));
                Ok(if runs { "runs".into() } else { "waits".into() })
            }
            "acquire_all" => Ok(if self.latches.acquire_bulk(id, None) { "runs".into() } else { "waits".into() }),
            // Script command: `release COMMAND` prints the commands that may run next.
            "release" => {
                let ready: Vec<String> = self.latches.release(id).iter().map(|id| format!("{id} runs")).collect();
                Ok(format!("{} left\n{}", self.latches.len(), ready.join("\n")).trim_end().to_string())
            }
            _ => Err(format!("unknown command {name}").into()),
        }
    }
}
