//! Golden scripts for transaction commands and reads over an in-memory engine. Each command's batch is printed and
//! applied.

use bytes::Bytes;
use goldenscript::ArgumentConsumer;
use proto::{
    Batch, KeyRange, Timestamp,
    wire::{
        CheckSecondariesRequest, CheckTxnRequest, CommitRequest, DropGenerationsRequest, HeartbeatTxnRequest, KeyError,
        LockRecord, Mutation, MutationKind, PrewriteRequest, ResolveRequest, RollbackRequest, SortedWrites,
        ValidateRequest, check_secondaries_response::Outcome as Found, check_txn_response::Outcome as Fate,
        key_error::Kind, op,
    },
};
use raftstore::engine::{
    Cf, Engine, Snapshot,
    memory::MemoryEngine,
    run::{self, Run},
};

use super::script::{Outcome, key, next, rest};
use crate::{
    SortedWrite, local,
    storage::{
        codec,
        mvcc::{
            BypassedLocks, Reader, Version, WriteKind,
            lock::{self, LockCfRecord},
            scan::{PageEnd, ScanSpec, scan_page},
            spilled::SpillHistory,
        },
        txn::{self, PrewriteMode},
    },
};

/// The script's state: an in-memory engine.
#[derive(Default)]
pub(super) struct Script {
    engine: MemoryEngine,
}

impl super::script::Script for Script {
    fn command(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Outcome {
        let snapshot = self.engine.snapshot();
        let reader = Reader::new(snapshot.as_ref());
        let (mut batch, answer) = match name {
            "prewrite" => prewrite(&reader, args)?,
            "spill" => spill(&reader, args)?,
            "sorted" => sorted(&reader, args)?,
            "back" => back(&reader, args)?,
            "commit" => commit(&reader, args)?,
            "rollback" => rollback(&reader, args)?,
            "check" => check(&reader, args)?,
            "secondaries" => secondaries(&reader, args)?,
            "resolve" => resolve(&reader, args)?,
            "heartbeat" => heartbeat(&reader, args)?,
            "load" => load(&reader, args)?,
            "validate" => return validate(&reader, args),
            "get" => return get(&reader, args),
            "scan" => return scan(snapshot.as_ref(), args),
            "dump" => return dump(snapshot.as_ref()),
            _ => return Err(format!("unknown command {name}").into()),
        };

        txn::dissolve_runs(&reader, &mut batch)?;
        let mut lines: Vec<String> = batch.ops.iter().map(|op| show_op(op.kind.as_ref())).collect();
        local::apply_batch(&self.engine, batch)?;
        lines.push(answer);
        Ok(lines.join("\n"))
    }
}

type Evaluated = Result<(Batch, String), Box<dyn std::error::Error>>;

fn keys(args: &mut ArgumentConsumer<'_>) -> Vec<Bytes> {
    rest(args).into_iter().map(Bytes::from).collect()
}

/// Runs the script command `prewrite START put.a=1 insert.b=2 delete.c= lock.d= [OPTION…]`. The options are:
///
/// `[primary=] [one_pc=COMMIT_TS] [async=MIN_COMMIT_TS others=KEY,…] [ttl_ms=] [min_commit_ts=] [max_commit_ts=]`
/// `[exact=VALIDATED_TS] [seen=VERSION] [row_lock=OWNER] [runs=true]`
fn prewrite(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Evaluated {
    let mut request = PrewriteRequest {
        start_ts: next(args, "start_ts")?,
        primary: key::<String>(args, "primary")?.into(),
        ttl_ms: key(args, "ttl_ms")?,
        allows_runs: key(args, "runs")?,
        min_commit_ts: key(args, "min_commit_ts")?,
        max_commit_ts: key(args, "max_commit_ts")?,
        ..PrewriteRequest::default()
    };
    let one_pc: u64 = key(args, "one_pc")?;
    let async_ts: u64 = key(args, "async")?;
    request.try_one_pc = one_pc != 0;
    request.async_commit = async_ts != 0;

    // The option `exact=TS` requires the commit timestamp TS. If the `one_pc` or `async` timestamp is higher, fall back
    // to two-phase locks, as a leader would.
    request.validated_ts = key(args, "exact")?;
    let too_low = request.validated_ts != 0 && one_pc.max(async_ts) > request.validated_ts;

    let others: String = key(args, "others")?;
    request.secondaries = others.split(',').filter(|key| !key.is_empty()).map(|key| key.to_string().into()).collect();

    let seen_ts: u64 = key(args, "seen")?;
    let blocked_by: u64 = key(args, "row_lock")?;
    while let Some((change, value)) = args.next_key() {
        let (kind, user_key) = parse_change(change)?;
        let user_key = Bytes::from(user_key.to_string());
        let value = Bytes::from(value.to_string());
        request.mutations.push(Mutation { kind: kind as i32, key: user_key, value, seen_ts, ..Default::default() });
    }
    if request.primary.is_empty() {
        request.primary = request.mutations[0].key.clone();
    }

    let mode = match (one_pc, async_ts) {
        _ if too_low => PrewriteMode::Locks,
        (0, 0) => PrewriteMode::Locks,
        (0, ts) => PrewriteMode::Async(Timestamp(ts)),
        (ts, _) => PrewriteMode::OnePc(Timestamp(ts)),
    };
    let (batch, response) =
        txn::prewrite(reader, &request, mode, &|_| (blocked_by > 0).then_some(Timestamp(blocked_by)))?;

    let answer = match (response.errors.first(), response.one_pc_commit_ts) {
        (Some(error), _) => show_error(error),
        (None, 0) if response.undecided && request.async_commit => {
            format!("locked, min_commit_ts {}, the primary decides", response.min_commit_ts)
        }
        (None, 0) => format!("locked, min_commit_ts {}", response.min_commit_ts),
        (None, ts) => format!("committed at {ts}"),
    };
    Ok((batch, answer))
}

/// Runs the script command `spill NUMBER START put.a=VALUE_GENERATION … [primary=] [ttl_ms=] [marks=GENERATION,…]`,
/// which stores one batch of a large transaction's writes as locks. With `runs=true` it may pack them. With
/// `no_key=true` the writes allow KEY SHARE, and `row_lock=OWNER` names a transaction whose row locks block them.
fn spill(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Evaluated {
    let mut request = PrewriteRequest {
        spill: next(args, "number")?,
        start_ts: next(args, "start_ts")?,
        primary: key::<String>(args, "primary")?.into(),
        ttl_ms: key(args, "ttl_ms")?,
        allows_runs: key(args, "runs")?,
        ..PrewriteRequest::default()
    };
    let marks: String = key(args, "marks")?;
    request.marks = marks.split(',').filter(|mark| !mark.is_empty()).map(str::parse).collect::<Result<_, _>>()?;
    let allows_key_share: bool = key(args, "no_key")?;
    let blocked_by: u64 = key(args, "row_lock")?;

    while let Some((change, value)) = args.next_key() {
        let (kind, user_key) = parse_change(change)?;
        let (value, generation) = value.split_once('_').ok_or("a value is value_generation")?;
        let user_key = Bytes::from(user_key.to_string());
        let value = Bytes::from(value.to_string());
        let generation = generation.parse()?;
        request.mutations.push(Mutation {
            kind: kind as i32,
            key: user_key,
            value,
            generation,
            allows_key_share,
            ..Default::default()
        });
    }
    if request.primary.is_empty() {
        request.primary = request.mutations[0].key.clone();
    }

    let (batch, response) = txn::spill(reader, &request, &|_| (blocked_by > 0).then_some(Timestamp(blocked_by)))?;
    Ok((batch, response.errors.first().map_or_else(|| "spilled".into(), show_error)))
}

/// Parses `kind.key`.
fn parse_change(change: &str) -> Result<(MutationKind, &str), Box<dyn std::error::Error>> {
    let (kind, user_key) = change.split_once('.').ok_or("a change is kind.key=value")?;
    let kind = match kind {
        "put" => MutationKind::Put,
        "insert" => MutationKind::Insert,
        "delete" => MutationKind::Delete,
        "lock" => MutationKind::Lock,
        _ => return Err(format!("unknown kind of change {kind}").into()),
    };
    Ok((kind, user_key))
}

/// Runs the script command `sorted NUMBER START put.a=1 … primary= [generation=] [running=START] [row_lock=KEY]`, which
/// stores sorted writes whose keys were read at START.
fn sorted(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Evaluated {
    let spill = next(args, "number")?;
    let start_ts = next(args, "start_ts")?;
    let primary: String = key(args, "primary")?;
    let locked_row: String = key(args, "row_lock")?;
    let request = PrewriteRequest { spill, start_ts, primary: primary.into(), ..Default::default() };
    let generation = key(args, "generation")?;
    let running_txns = vec![key(args, "running")?];
    let writes = SortedWrites { seen_ts: start_ts, generation, running_txns, ..Default::default() };

    let mut rows = crate::SortedRunBuilder::default();
    while let Some((change, value)) = args.next_key() {
        let (kind, user_key) = parse_change(change)?;
        rows.push(user_key.as_bytes(), SortedWrite { kind, tag: 0, value: value.as_bytes() }.encode(&mut Vec::new()));
    }
    let rows = rows.sort()?;

    let (batch, response) = txn::write_sorted(reader, &request, (&writes, &rows), &|key, _| text(key) == locked_row)?;
    let skipped_rows = response.skipped.iter().filter_map(|position| rows.rows().nth(*position as usize));
    let answer = format!("skipped [{}]", Vec::from_iter(skipped_rows.map(|(key, _)| text(key))).join(" "));
    Ok((batch, response.errors.first().map_or(answer, show_error)))
}

/// Runs the script command `back NUMBER START KEEP KEY…`, a rollback to a savepoint for a large transaction. It undoes
/// the stored writes whose generation (sequence number) is above KEEP.
fn back(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Evaluated {
    let spill = next(args, "number")?;
    let start_ts = next(args, "start_ts")?;
    let keep = next(args, "keep")?;
    let request = DropGenerationsRequest { start_ts, keep, spill, range: None };
    Ok((txn::drop_generations(reader, &request, &keys(args))?.0, format!("as at {keep}")))
}

/// Runs the script command `commit START_TS COMMIT_TS KEY…`.
fn commit(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Evaluated {
    let start_ts = next(args, "start_ts")?;
    let commit_ts = next(args, "commit_ts")?;
    let request = CommitRequest { start_ts, commit_ts, keys: keys(args), ..Default::default() };
    let (batch, response) = txn::commit(reader, &request)?;
    let answer = response.error.as_ref().map_or_else(|| format!("committed at {}", response.commit_ts), show_error);
    Ok((batch, answer))
}

/// Runs the script command `load TS a=1 b=2 … [distinct=true]`, a bulk load at TS.
fn load(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Evaluated {
    let ts = Timestamp(next(args, "ts")?);
    let distinct = key(args, "distinct")?;

    let mut rows = crate::SortedRunBuilder::default();
    while let Some((key, value)) = args.next_key() {
        rows.push(key.as_bytes(), value.as_bytes());
    }
    let run = rows.sort()?;

    match txn::load::check_distinct(reader, &run, ts)?.filter(|_| distinct) {
        Some(refusal) => Ok((Default::default(), show_error(&refusal))),
        None => Ok((txn::load::puts(&run, ts), "loaded".into())),
    }
}

/// Runs the script command `secondaries START_TS KEY…`, which checks the secondary keys of an async commit.
fn secondaries(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Evaluated {
    let request = CheckSecondariesRequest { start_ts: next(args, "start_ts")?, keys: keys(args) };
    let (batch, response) = txn::check_secondaries(reader, &request)?;
    let answer = match response.outcome {
        Some(Found::MinCommitTs(ts)) => format!("all are locked, min_commit_ts {ts}"),
        Some(Found::CommitTs(ts)) => format!("committed at {ts}"),
        Some(Found::RolledBack(_)) => "one is not locked, and never will be".into(),
        None => "no outcome".into(),
    };
    Ok((batch, answer))
}

/// Runs the script command `rollback START_TS KEY…`.
fn rollback(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Evaluated {
    let request = RollbackRequest { start_ts: next(args, "start_ts")?, keys: keys(args) };
    let (batch, response) = txn::rollback(reader, &request)?;
    let answer = match response.committed_ts {
        0 => "rolled back".into(),
        ts => format!("is committed at {ts}"),
    };
    Ok((batch, answer))
}

/// Runs the script command `check PRIMARY START_TS now_ms=MS [absent=rollback] [pass=READ_TS]`, which queries a
/// transaction's status.
fn check(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Evaluated {
    let primary = next::<String>(args, "primary")?.into();
    let request = CheckTxnRequest {
        primary,
        start_ts: next(args, "start_ts")?,
        current_ts: Timestamp::new(key(args, "now_ms")?, 0).0,
        rollback_if_absent: key::<String>(args, "absent")? == "rollback",
        pass_ts: key(args, "pass")?,
    };

    let are_writes_delayed = false;
    let (batch, response) = txn::check_txn(reader, &request, are_writes_delayed)?;
    let answer = match (&response.error, response.outcome) {
        (Some(error), _) => show_error(error),
        (None, Some(Fate::CommitTs(ts))) => format!("committed at {ts}"),
        (None, Some(Fate::RolledBack(_))) => "rolled back".into(),
        (None, Some(Fate::TtlMs(ms))) if response.passed => format!("alive for {ms} ms, commits above"),
        (None, Some(Fate::TtlMs(ms))) => format!("alive for {ms} ms"),
        (None, Some(Fate::AsyncLock(lock))) => {
            let others = lock.secondaries.iter().map(|key| text(key)).collect::<Vec<_>>().join(" ");
            format!("min_commit_ts {}, ask {others}", lock.min_commit_ts)
        }
        (None, None) => "no outcome".into(),
    };
    Ok((batch, answer))
}

/// Runs the script command `resolve START_TS COMMIT_TS KEY…`. A COMMIT_TS of 0 rolls the locks back.
fn resolve(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Evaluated {
    let start_ts = next(args, "start_ts")?;
    let commit_ts = next(args, "commit_ts")?;
    let (batch, _) =
        txn::resolve(reader, &ResolveRequest { start_ts, commit_ts, keys: keys(args), ..Default::default() })?;
    Ok((batch, "resolved".into()))
}

/// Runs the script command `heartbeat PRIMARY START_TS ttl_ms=MS`, which extends the primary lock's TTL.
fn heartbeat(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Evaluated {
    let primary = next::<String>(args, "primary")?.into();
    let request = HeartbeatTxnRequest { primary, start_ts: next(args, "start_ts")?, ttl_ms: key(args, "ttl_ms")? };
    let (batch, response) = txn::heartbeat(reader, &request)?;
    Ok((batch, response.error.as_ref().map_or(format!("ttl {} ms", response.ttl_ms), show_error)))
}

/// Runs the script command `validate START_TS AT_TS FROM-TO…`, which checks that the key ranges are unchanged.
fn validate(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Outcome {
    let start_ts = next(args, "start_ts")?;
    let at_ts = next(args, "at_ts")?;
    let span = |text: String| match text.split_once('-') {
        Some((from, to)) => KeyRange::new(from.to_owned(), to.to_owned()),
        // A single key: end the span after all of its versions.
        None => KeyRange::new(text.clone(), [text.as_bytes(), &[0xff; 9]].concat()),
    };
    let spans = rest(args).into_iter().map(|text| (&span(text)).into()).collect();
    let response = txn::validate(reader, &ValidateRequest { spans, start_ts, at_ts, ..Default::default() })?;
    Ok(response.error.as_ref().map_or("as it was".into(), show_error))
}

/// Parses the read options `[own=START] [upto=GENERATION] [passed=START]`, which name the transactions whose locks do
/// not block the read.
fn parse_bypassed_locks(args: &mut ArgumentConsumer<'_>) -> Result<BypassedLocks, Box<dyn std::error::Error>> {
    let own_ts: u64 = key(args, "own")?;
    let upto: u64 = key(args, "upto")?;
    let passed: u64 = key(args, "passed")?;
    let upto = if upto == 0 { u64::MAX } else { upto };
    let passed = (passed != 0).then_some(passed).into_iter().collect();
    Ok(BypassedLocks { own: (own_ts != 0).then_some((Timestamp(own_ts), upto)), passed, commits: Vec::new() })
}

/// Runs the script command `get TS KEY… [own=] [upto=] [passed=]`, which reads keys at TS. The options name locks that
/// do not block the read.
fn get(reader: &Reader<'_>, args: &mut ArgumentConsumer<'_>) -> Outcome {
    let ts = Timestamp(next(args, "timestamp")?);
    let bypass = parse_bypassed_locks(args)?;
    let mut lines = Vec::new();
    for key in keys(args) {
        lines.push(match reader.read(&key, ts, &bypass)? {
            Err(lock) => show_lock(&lock),
            Ok(Some(value)) => format!("{} = {}", text(&key), text(&value)),
            Ok(None) => format!("{} has no value", text(&key)),
        });
    }
    Ok(lines.join("\n"))
}

/// Runs the script command `scan TS [from=] [to=] [limit=] [bytes=] [reverse=true] [own=] [upto=] [passed=]`. The last
/// three options name locks that do not block the scan.
fn scan(snapshot: &dyn Snapshot, args: &mut ArgumentConsumer<'_>) -> Outcome {
    let read_ts = Timestamp(next(args, "timestamp")?);
    let range = KeyRange::new(key::<String>(args, "from")?, key::<String>(args, "to")?);
    let or_all = |n: u64| if n == 0 { u64::MAX } else { n };
    let limit = or_all(key(args, "limit")?);
    let max_bytes = or_all(key(args, "bytes")?);
    let bypass = parse_bypassed_locks(args)?;
    let spec = ScanSpec { read_ts, limit, max_bytes, reverse: key(args, "reverse")?, changed_after: None };

    let mut lines = Vec::new();
    let (end, _) = scan_page(snapshot, &range, spec, &bypass, |key, value| {
        lines.push(format!("{} = {}", text(key), text(value)));
        Ok(())
    })?;
    lines.push(match end {
        PageEnd::Done => "done".into(),
        PageEnd::More(key) => format!("more from {}", text(&key)),
        PageEnd::Locked(lock) => show_lock(&lock),
    });
    Ok(lines.join("\n"))
}

/// Prints all records in the engine.
fn dump(snapshot: &dyn Snapshot) -> Outcome {
    let mut lines = Vec::new();
    for cf in [Cf::Lock, Cf::Data] {
        let mut cursor = snapshot.cursor(cf, b"", b"");
        let mut is_valid = cursor.seek_to_first()?;
        while is_valid {
            lines.push(show_pair(cf, cursor.key(), cursor.value()));
            is_valid = cursor.next()?;
        }
    }
    Ok(lines.join("\n"))
}

fn show_op(op: Option<&op::Kind>) -> String {
    match op {
        Some(op::Kind::Put(p)) => format!("put {}", show_pair(p.cf(), &p.key, &p.value)),
        Some(op::Kind::Unpack(u)) => {
            let target = show_key(Cf::Data, &[b"*", &u.key_suffix[..]].concat());
            format!("unpack {} from byte {} to {target}", show_key(Cf::Lock, &u.key), u.offset)
        }
        Some(op::Kind::DissolveRun(t)) => {
            format!("dissolve {} without {}", show_key(Cf::Lock, &t.key), text(&t.omitted_keys.join(&b' ')))
        }
        Some(op::Kind::Delete(d)) => format!("delete {}", show_key(d.cf(), &d.key)),
        Some(op::Kind::Move(m)) => {
            let prefix = show_record(m.to_cf(), &m.prefix);
            let from = show_key(m.from_cf(), &m.from_key);
            let to = show_key(m.to_cf(), &m.to_key);
            format!("move {from} from byte {} to {to} behind {prefix}", m.offset)
        }
        other => format!("{other:?}"),
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Shows a record with its key. Each entry of a run gets a line of its own.
fn show_pair(cf: Cf, key: &[u8], record: &[u8]) -> String {
    let Some(run) = Run::parse(&Bytes::copy_from_slice(key), &Bytes::copy_from_slice(record)) else {
        return format!("{} {}", show_key(cf, key), show_record(cf, record));
    };

    let mut lines = vec![show_key(cf, key)];
    let mut lock = Vec::new();
    for (position, entry_key) in run.keys().enumerate() {
        run.value_into(position, &mut lock);
        lines.push(format!("  {} {}", text(&entry_key), show_record(cf, &lock)));
    }
    lines.join("\n")
}

fn show_key(cf: Cf, key: &[u8]) -> String {
    if let Some((last_key, id)) = key.split_last_chunk::<{ run::ID_LEN }>().filter(|_| cf == Cf::Lock) {
        return format!(
            "run ..{} of {} part {}",
            text(last_key),
            txn::runs::run_owner_start_ts(key).0,
            u128::from_be_bytes(*id) as u64
        );
    }

    let name = if cf == Cf::Lock { "lock" } else { "data" };
    // The scripts' keys are shorter than a timestamp, so a longer key must have a timestamp suffix.
    match codec::split_versioned(key) {
        Some((user, ts)) if !user.is_empty() => format!("{name} {}@{}", text(user), ts.0),
        _ => format!("{name} {}", text(key)),
    }
}

fn show_record(cf: Cf, record: &[u8]) -> String {
    if cf == Cf::Data {
        return match Version::decode(b"", record) {
            Ok(v) => format!("[{} start {} {}]", show_kind(v.kind), v.start_ts.0, text(v.value)),
            Err(fault) => fault.to_string(),
        };
    }
    match lock::decode(b"", record) {
        Ok(LockCfRecord::Rollback) => "[rollback]".into(),
        Ok(LockCfRecord::Lock(lock)) => {
            let kind = show_kind(lock.kind);
            let value = text(&lock.value);
            let start = lock.start_ts.0;
            let min = lock.min_commit_ts.0;
            let primary = text(&lock.primary);
            let details = match &lock.secondaries {
                Some(keys) => format!(" async [{}]", keys.iter().map(|k| text(k)).collect::<Vec<_>>().join(" ")),
                None => lock.spilled.as_ref().map_or_else(String::new, show_spilled),
            };
            format!("[{kind} start {start} min {min} ttl {} primary {primary}{details} {value}]", lock.ttl_ms)
        }
        Err(fault) => fault.to_string(),
    }
}

fn show_spilled(spilled: &SpillHistory) -> String {
    let earlier = spilled.earlier.iter().map(|e| format!(" {} {}@{}", show_kind(e.kind), text(&e.value), e.generation));
    let mode = if spilled.allows_key_share { " no-key" } else { "" };
    format!(" spill {} generation {}{mode}, before{}:", spilled.spill, spilled.generation, earlier.collect::<String>())
}

fn show_kind(kind: WriteKind) -> &'static str {
    match kind {
        WriteKind::Put => "put",
        WriteKind::Delete => "delete",
        WriteKind::Lock => "no-change",
    }
}

fn show_lock(lock: &LockRecord) -> String {
    format!("{} is locked by {} with primary {}", text(&lock.key), lock.start_ts, text(&lock.primary))
}

fn show_error(error: &KeyError) -> String {
    match error.kind.as_ref() {
        Some(Kind::Locked(lock)) => show_lock(lock),
        Some(Kind::Conflict(c)) => {
            format!("conflict on {} with {} committed at {}", text(&c.key), c.conflict_start_ts, c.conflict_commit_ts)
        }
        Some(Kind::ReadConflict(c)) => {
            format!("{} was changed by {} at {}", text(&c.key), c.conflict_start_ts, c.conflict_commit_ts)
        }
        Some(Kind::AlreadyExists(e)) => format!("{} already exists", text(&e.key)),
        Some(Kind::Aborted(a)) => format!("{} was rolled back", a.start_ts),
        Some(Kind::TxnNotFound(t)) => format!("no trace of {}", t.start_ts),
        Some(Kind::CommitFenced(f)) => format!("fenced: {} is not below {}", f.needed_commit_ts, f.max_commit_ts),
        Some(Kind::RowLocked(r)) => format!("the row {} is locked by {}", text(&r.key), r.owner),
        Some(Kind::CommitTsTooLow(t)) => format!("{} needs a commit_ts of {} at least", text(&t.key), t.min_commit_ts),
        other => format!("{other:?}"),
    }
}
