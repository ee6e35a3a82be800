//! Golden scripts for the row lock table: its holders and waiters.

use std::time::Duration;

use bytes::Bytes;
use goldenscript::ArgumentConsumer;
use proto::{
    KeyRange, RegionId, Term, Timestamp,
    wire::{HandedLock, LockHandover, PackPart, RowLockMode},
};
use raftstore::{AppliedMerge, Instant};

use super::script::{Outcome, key, next, rest};
use crate::concurrency::row_locks::{
    AcquireOutcome, Grant, LockRequest, LockScope, LockTenure, RowLocks, StoredLock, WaitEdge, Waiter,
};

/// The script's state. Locks live for 10 ms. The region defaults to 2, the term to 5 and the version to 1.
#[derive(Default)]
pub(super) struct Script {
    locks: RowLocks,
    now: Instant,
    /// The locks that were last taken out.
    handover: LockHandover,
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

/// Parses `[region=] [term=] [version=] [merged=START..END]`. A merge has added these keys in that version.
fn parse_tenure(args: &mut ArgumentConsumer<'_>) -> Result<LockTenure, Box<dyn std::error::Error>> {
    let or = |value: u64, default: u64| if value == 0 { default } else { value };
    let version = or(key(args, "version")?, 1);
    let scope =
        LockScope { region: RegionId(or(key(args, "region")?, 2)), term: Term(or(key(args, "term")?, 5)), version };
    let merge =
        parse_range(&key::<String>(args, "merged")?).map(|keys| AppliedMerge { at: Instant::default(), version, keys });
    Ok(LockTenure { scope, merges: merge.into_iter().collect() })
}

fn parse_range(text: &str) -> Option<KeyRange> {
    text.split_once("..").map(|(start, end)| KeyRange::new(start.to_owned(), end.to_owned()))
}

/// Parses `[grant_term=] [grant_version=]`, which default to those of `tenure`.
fn parse_grant(args: &mut ArgumentConsumer<'_>, tenure: &LockTenure) -> Result<LockScope, Box<dyn std::error::Error>> {
    let or = |value: u64, default: u64| if value == 0 { default } else { value };
    let term = Term(or(key(args, "grant_term")?, tenure.scope.term.0));
    Ok(LockScope { term, version: or(key(args, "grant_version")?, tenure.scope.version), ..tenure.scope })
}

/// Returns the id of the one pack that a transaction may make in a script. It follows the pack's first row, `a`.
fn pack_id(owner: Timestamp) -> Bytes {
    format!("a+{}", owner.0).into()
}

fn show(grants: Vec<Grant>) -> Vec<String> {
    let grant = |Grant { owner, key }: Grant| format!("{} gets {}", owner.0, String::from_utf8_lossy(&key));
    grants.into_iter().map(grant).collect()
}

impl Script {
    /// Script commands: `take START..END [max_bytes=]` takes locks out and prints them, and `install` puts them in.
    fn hand_over(&mut self, name: &str, tenure: &LockTenure, args: &mut ArgumentConsumer<'_>) -> Outcome {
        if name == "install" {
            return Ok(show(self.locks.install(self.handover.clone(), tenure.scope, self.now)).join("\n"));
        }

        let max_bytes: usize = key(args, "max_bytes")?;
        let range = parse_range(&next::<String>(args, "range")?).ok_or("a range is START..END")?;
        self.handover =
            self.locks.take_range(&range, tenure, if max_bytes == 0 { usize::MAX } else { max_bytes }, self.now);
        let describe = |lock: &HandedLock| {
            let verb = if lock.since.is_some() { "holds" } else { "waits for" };
            format!("{} {verb} {}", lock.owner, lock.key.escape_ascii())
        };
        Ok(Vec::from_iter(self.handover.locks.iter().map(describe)).join("\n"))
    }

    /// Script commands: `pack TRANSACTION KEY…` packs SHARE locks, and `check_pack TRANSACTION START..END` prints
    /// whether that part was held continuously.
    fn pack(&mut self, name: &str, tenure: &LockTenure, args: &mut ArgumentConsumer<'_>) -> Outcome {
        let grant = parse_grant(args, tenure)?;
        let owner = Timestamp(next(args, "transaction")?);
        let id = pack_id(owner);
        let is_held = if name == "pack" {
            let keys = Vec::from_iter(rest(args).into_iter().map(Bytes::from));
            self.locks.pack(owner, (&id, &keys), RowLockMode::Share, grant, tenure, self.now)
        } else {
            let range = parse_range(&next::<String>(args, "range")?).ok_or("a range is START..END")?;
            let part = PackPart { id, range: Some((&range).into()) };
            self.locks.holds_pack(&part, owner, grant, tenure, self.now)
        };
        Ok(if is_held { "held" } else { "not held" }.to_owned())
    }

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
        let tenure = parse_tenure(args)?;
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
        if name == "take" || name == "install" {
            return self.hand_over(name, &tenure, args);
        }
        if name == "pack" || name == "check_pack" {
            return self.pack(name, &tenure, args);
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
                let outcome = self.locks.claim(&key, &tenure, claim, self.now, &mut grants);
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
                let blocker = self.locks.blocker(key.as_bytes(), owner, mode, &tenure, self.now);
                vec![blocker.map_or("passes".to_string(), |other| format!("{} is in the way", other.0))]
            }
            // Script command: `check TRANSACTION KEY` prints whether the lock is held, and whether it was held
            // continuously.
            "check" => {
                let grant = parse_grant(args, &tenure)?;
                let key: String = next(args, "key")?;
                let excludes = self.locks.holds_now(key.as_bytes(), owner, &tenure, self.now);
                let holds = self.locks.holds(key.as_bytes(), owner, grant, &tenure, self.now);
                vec![format!("excludes {excludes}, without a gap {holds}")]
            }
            _ => return Err(format!("unknown command {name}").into()),
        };
        Ok(lines.join("\n"))
    }
}
