//! Golden scripts for the row lock table: its holders and waiters.

use std::time::Duration;

use bytes::Bytes;
use goldenscript::ArgumentConsumer;
use proto::{RegionId, Term, Timestamp, wire::RowLockMode};
use raftstore::Instant;

use super::script::{Outcome, key, next, rest};
use crate::concurrency::row_locks::{
    AcquireOutcome, Grant, LockRequest, LockScope, RowLocks, StoredLock, WaitEdge, Waiter,
};

/// The script's state. Locks live for 10 ms. The region defaults to 2 and the term to 5.
#[derive(Default)]
pub(super) struct Script {
    locks: RowLocks,
    now: Instant,
}

fn mode(args: &mut ArgumentConsumer<'_>) -> Result<RowLockMode, Box<dyn std::error::Error>> {
    match next::<String>(args, "mode")?.as_str() {
        "key-share" => Ok(RowLockMode::KeyShare),
        "share" => Ok(RowLockMode::Share),
        "no-key" => Ok(RowLockMode::NoKeyUpdate),
        "no-key-write" => Ok(RowLockMode::NoKeyWrite),
        "update" => Ok(RowLockMode::Update),
        "key-write" => Ok(RowLockMode::KeyWrite),
        "probe" => Ok(RowLockMode::Probe),
        other => Err(format!("unknown mode {other}").into()),
    }
}

fn parse_scope(args: &mut ArgumentConsumer<'_>) -> Result<LockScope, Box<dyn std::error::Error>> {
    let or = |value: u64, default: u64| if value == 0 { default } else { value };
    Ok(LockScope { region: RegionId(or(key(args, "region")?, 2)), term: Term(or(key(args, "term")?, 5)) })
}

fn show(grants: Vec<Grant>) -> Vec<String> {
    let grant = |Grant { owner, key }: Grant| format!("{} gets {}", owner.0, String::from_utf8_lossy(&key));
    grants.into_iter().map(grant).collect()
}

impl Script {
    fn waits(&self, name: &str, args: &mut ArgumentConsumer<'_>) -> Outcome {
        let wait = |wait: WaitEdge| {
            format!("{} waits for {} at {}", wait.waiter.0, wait.holder.0, String::from_utf8_lossy(&wait.key))
        };

        // Script command: `reported [TRANSACTION…]` prints the waits for the deadlock detector. The listed transactions
        // count as having no active request.
        let silent: Vec<Timestamp> =
            rest(args).iter().map(|owner| owner.parse().map(Timestamp)).collect::<Result<_, _>>()?;
        let reported = || self.locks.waits_to_report(|waiter, _| !silent.contains(&waiter));
        let waits = if name == "waits" { self.locks.waits() } else { reported() };
        Ok(waits.into_iter().map(wait).collect::<Vec<_>>().join("\n"))
    }
}

impl super::script::Script for Script {
    fn command(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Outcome {
        let scope = parse_scope(args)?;
        if name == "pass" {
            // Script command: `pass MS` advances the clock.
            self.now = self.now + Duration::from_millis(next(args, "milliseconds")?);
            return Ok(String::new());
        }

        let twin = Timestamp(key(args, "twin")?);
        let downgrades = key(args, "downgrades")?;
        if name == "waits" || name == "reported" {
            return self.waits(name, args);
        }

        let owner = Timestamp(next(args, "transaction")?);
        let until = self.now + Duration::from_millis(10);
        let lines = match name {
            // Script command: `claim TRANSACTION MODE KEY [region=] [term=] [twin=] [downgrades=]` requests a row lock.
            "claim" => {
                let mode = mode(args)?;
                let key = Bytes::from(next::<String>(args, "key")?);
                let claim = LockRequest { owner, mode, until, label: Bytes::new(), twin, downgrades };
                let mut grants = Vec::new();
                let outcome = self.locks.claim(&key, scope, claim, self.now, &mut grants);
                let outcome_text = match outcome {
                    AcquireOutcome::Held => "held",
                    AcquireOutcome::Waits => "waits",
                    AcquireOutcome::Full => "full",
                };
                [vec![outcome_text.to_string()], show(grants)].concat()
            }
            // Script command: `release TRANSACTION KEY…` releases row locks.
            "release" => {
                let keys: Vec<Bytes> = rest(args).into_iter().map(Bytes::from).collect();
                show(self.locks.release(owner, &keys))
            }
            // Script command: `downgrade TRANSACTION MODE KEY downgrades=N` weakens a lock to MODE.
            "downgrade" => {
                let mode = mode(args)?;
                show(self.locks.downgrade(owner, &[next::<String>(args, "key")?.into()], mode, downgrades))
            }
            // Script command: `stored TRANSACTION MODE KEY claimant=OTHER [upgrade=true]` passes OTHER's lock to a
            // large transaction that has a stored lock on the row.
            "stored" => {
                let claimant = Timestamp(key(args, "claimant")?);
                let is_upgrade = key(args, "upgrade")?;
                let stored_lock = StoredLock { owner, mode: mode(args)?, is_spilled: true };
                self.locks.yield_to(stored_lock, &next::<String>(args, "key")?.into(), claimant, is_upgrade, until);
                Vec::new()
            }
            // Script command: `give_up TRANSACTION KEY` cancels a wait for a row lock.
            "give_up" => show(self.locks.give_up(owner, &Bytes::from(next::<String>(args, "key")?))),
            // Script command: `behind TRANSACTION KEY OTHER…` makes the row's holder wait for other transactions to
            // end.
            "behind" => {
                let key = Bytes::from(next::<String>(args, "key")?);
                let others = rest(args).iter().map(|other| other.parse().map(Timestamp)).collect::<Result<_, _>>()?;
                let holds = self.locks.begin_txn_wait(owner, &key, others, Waiter { label: Bytes::new(), twin });
                vec![if holds { String::new() } else { "does not hold it".to_string() }]
            }
            // Script command: `go_on TRANSACTION` ends the wait that `behind` began.
            "go_on" => {
                self.locks.end_txn_wait(owner);
                Vec::new()
            }
            // Script command: `keep TRANSACTION` extends the TTL of the transaction's locks.
            "keep" => show(self.locks.keep(owner, until, self.now)),
            // Script command: `write TRANSACTION MODE KEY` prints whether another lock blocks a write in that mode.
            "write" => {
                let mode = mode(args)?;
                let key: String = next(args, "key")?;
                let blocker = self.locks.blocker(key.as_bytes(), owner, mode, scope, self.now);
                vec![blocker.map_or("passes".to_string(), |other| format!("{} is in the way", other.0))]
            }
            // Script command: `check TRANSACTION KEY` prints whether the lock is held, and whether it was held
            // continuously.
            "check" => {
                let key: String = next(args, "key")?;
                let excludes = self.locks.holds_now(key.as_bytes(), owner, scope, self.now);
                let holds = self.locks.holds(key.as_bytes(), owner, scope, self.now);
                vec![format!("excludes {excludes}, without a gap {holds}")]
            }
            _ => return Err(format!("unknown command {name}").into()),
        };
        Ok(lines.join("\n"))
    }
}
