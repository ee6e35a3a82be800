//! Golden scripts for the `Committer` state machine: each command is an event, and prints the resulting effects.

use std::time::Duration;

use bytes::Bytes;
use goldenscript::ArgumentConsumer;
use proto::{
    Timestamp,
    wire::{LockRecord, Mutation},
};

use super::script::{Outcome, key, next, rest};
use crate::{
    Error,
    client::commit::committer::{Committer, Effect, Event, MutationRange, Protocol, Protocols, RetryState},
};

/// The script's state: the committer of one transaction.
#[derive(Default)]
pub(super) struct Script {
    committer: Option<Committer>,
}

impl super::script::Script for Script {
    fn command(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Outcome {
        if name == "begin" {
            // Script command: `begin KEY… [long=true] [reads=true]`. With `long`, the keys are too large for an async
            // commit.
            let protocols = if key(args, "long")? { Protocols::OnePcOrTwoPc } else { Protocols::OnePcOrAsync };
            let reads: bool = key(args, "reads")?;
            let mutation = |k: String| Mutation { key: Bytes::from(k), ..Mutation::default() };
            let mutations = rest(args).into_iter().map(mutation).collect();
            self.committer = Some(Committer::new(mutations, protocols, reads));
            return self.step(Event::Start);
        }

        let event = match name {
            // Script command: `split ID RUN…`, where each run is a range of mutations, written FROM-TO.
            "split" => Event::Split(next(args, "id")?, runs(args)?),
            // Script command: `prewritten ID [min=TS]`, where TS is the locks' minimum commit timestamp.
            "prewritten" => Event::Prewritten(next(args, "id")?, Timestamp(key(args, "min")?)),
            "undecided" => Event::Undecided(next(args, "id")?),
            "reads_elsewhere" => Event::ReadsElsewhere(next(args, "id")?),
            "validated" => Event::Validated(Ok(Timestamp(next(args, "timestamp")?))),
            "not_valid" => Event::Validated(Err(Error::ReadConflict { key: Bytes::from_static(b"k") })),
            "read_conflict" => Event::Timestamp(Err(Error::ReadConflict { key: Bytes::from_static(b"k") })),
            "is_committed" => Event::IsCommitted(next(args, "id")?, Timestamp(next(args, "timestamp")?)),
            "locked" => Event::Locked(next(args, "id")?, LockRecord { start_ts: 5, ..LockRecord::default() }),
            "cleared" => Event::Cleared(next(args, "id")?),
            "refused" => Event::Refused(next(args, "id")?, error(&next::<String>(args, "error")?)?),
            "again" => Event::Again(next(args, "id")?, Duration::from_millis(key(args, "ms")?)),
            "throttled" => Event::Throttled(next(args, "id")?, Duration::from_millis(key(args, "ms")?)),
            "lost" => Event::Lost(next(args, "id")?),
            "timestamp" => Event::Timestamp(Ok(Timestamp(next(args, "timestamp")?))),
            "fenced" => Event::Timestamp(Err(Error::Fenced)),
            "no_timestamp" => Event::Timestamp(Err(Error::Unavailable("PD is away".into()))),
            "committed" => Event::Committed(next(args, "id")?),
            "too_low" => Event::CommitTsTooLow(next(args, "id")?),
            "outcome" => Event::Outcome(match next::<u64>(args, "timestamp")? {
                0 => None,
                ts => Some(Timestamp(ts)),
            }),
            "no_outcome" => Event::NoOutcome(Duration::ZERO),
            "deadline" => Event::Deadline("out of time".into()),
            _ => return Err(format!("unknown command {name}").into()),
        };
        self.step(event)
    }
}

impl Script {
    fn step(&mut self, event: Event) -> Outcome {
        let committer = self.committer.as_mut().ok_or("begin first")?;
        let restart = committer.restarts_time(&event).then(|| "the time starts anew".to_string());
        let effects = committer.step(event);
        Ok(restart.into_iter().chain(effects.iter().map(show)).collect::<Vec<_>>().join("\n"))
    }
}

fn runs(args: &mut ArgumentConsumer<'_>) -> Result<Vec<MutationRange>, Box<dyn std::error::Error>> {
    let run = |text: String| -> Result<MutationRange, Box<dyn std::error::Error>> {
        let (from, to) = text.split_once('-').ok_or("a run is FROM-TO")?;
        Ok(from.parse()?..to.parse()?)
    };
    rest(args).into_iter().map(run).collect()
}

fn error(name: &str) -> Result<Error, Box<dyn std::error::Error>> {
    Ok(match name {
        "conflict" => Error::Conflict { key: Bytes::from_static(b"k") },
        "exists" => Error::AlreadyExists { key: Bytes::from_static(b"k") },
        "aborted" => Error::Aborted,
        "fenced" => Error::Fenced,
        "disk_full" => Error::DiskFull("store s1".into()),
        _ => return Err(format!("unknown error {name}").into()),
    })
}

fn show(effect: &Effect) -> String {
    let repetition = |repeat: &RetryState| match repeat.count {
        0 => String::new(),
        n => format!(" (repetition {n} after {} ms)", repeat.least.as_millis()),
    };
    let list =
        |runs: &[MutationRange]| runs.iter().map(|r| format!("{}-{}", r.start, r.end)).collect::<Vec<_>>().join(" ");

    match effect {
        Effect::Prewrite { id, run, protocol, validated, repeat } => {
            let protocol_text = match protocol {
                Protocol::OnePc => " in one round",
                Protocol::Async => " async",
                Protocol::TwoPc => "",
            };
            let at = validated.map_or(String::new(), |ts| format!(" at {}", ts.0));
            format!("#{id} prewrite {}{protocol_text}{at}{}", list(std::slice::from_ref(run)), repetition(repeat))
        }
        Effect::Validate => "take a timestamp and look at the reads".into(),
        Effect::ClearLock { id, lock } => format!("#{id} clear the lock of {}", lock.start_ts),
        Effect::TakeTimestamp => "take a timestamp".into(),
        Effect::CommitPrimary { id, run, commit_ts, repeat } => {
            format!("#{id} commit {} at {}{}", list(std::slice::from_ref(run)), commit_ts.0, repetition(repeat))
        }
        Effect::AskPrimary { repeat } => format!("ask the primary{}", repetition(repeat)),
        Effect::CommitRest { runs, commit_ts } => format!("background: commit {} at {}", list(runs), commit_ts.0),
        Effect::Rollback { runs } => format!("background: roll back {}", list(runs)),
        Effect::Finish(Ok(ts)) => format!("finish: committed at {}", ts.0),
        Effect::Finish(Err(error)) => format!("finish: {error}"),
    }
}
