//! The findings about nodes.

use std::{collections::BTreeMap, time::Duration};

use kv::waits::{Cause, WaitEvent};

use super::{Evidence, Finding, Kind, count};
use crate::{
    history::Summary,
    record::{Machine, Record},
};

/// A node's state counts if its two last records have ended within this time, and both show it.
const RECENT: Duration = Duration::from_secs(45);
/// One pause of this length is a finding.
const LONG_PAUSE: Duration = Duration::from_secs(5);
/// A ping between two nodes with the same labels is slow from this time on.
const SLOW_PING: Duration = Duration::from_millis(20);
/// Statements are throttled if this many sessions of a node wait for admission on average.
const THROTTLED_SESSIONS: f64 = 1.0;

/// The usual number of a region's replicas.
const REPLICAS: usize = 3;

/// The two last records of a node.
type Latest<'a> = [&'a Record; 2];

pub(super) fn findings(evidence: &Evidence) -> Vec<Finding> {
    let mut by_store = BTreeMap::<u64, Vec<&Record>>::new();
    evidence.of_last(RECENT).for_each(|record| by_store.entry(record.store_id).or_default().push(record));
    let latest = Vec::from_iter(by_store.values().filter_map(|records| records.first_chunk().copied()));

    let rules = [starved, saturated, slow_disk, throttled];
    let mut findings =
        Vec::from_iter(latest.iter().flat_map(|latest| rules.into_iter().filter_map(|rule| rule(*latest))));

    let is_starved =
        |store: &u64| findings.iter().any(|finding| (finding.kind, finding.store) == (Kind::StarvedNode, Some(*store)));
    let pauses = by_store.iter().filter(|(store, _)| !is_starved(store)).filter_map(|(_, records)| paused(records));
    findings.extend(Vec::from_iter(pauses));

    // A node without a core answers late too.
    let is_explained = |store: u64| {
        by_store.get(&store).is_some_and(|records| records[0].machine.is_starved() || records[0].machine.is_saturated())
    };
    let mut slow_stores = BTreeMap::new();
    for latest in latest.iter().filter(|latest| !is_explained(latest[0].store_id)) {
        slow_stores.extend(slow_network(evidence, *latest).into_iter().filter(|(store, _)| !is_explained(*store)));
    }
    findings.extend(slow_stores.into_values());

    // Without a spare store, a drain would have nowhere to go.
    let verb = if evidence.stores.len() > REPLICAS { "drain" } else { "show" };
    for finding in findings.iter_mut().filter(|finding| finding.remedy.is_empty()) {
        finding.remedy = format!("flaredb ctl store {verb} {}", finding.store.unwrap_or_default());
    }
    findings
}

fn of_store(kind: Kind, store: u64, record: &Record) -> Finding {
    Finding { store: Some(store), ..Finding::new(kind, None, record.end_us) }
}

/// Returns the newer record, if the machine of both has `state`.
fn lasting(latest: Latest<'_>, state: fn(&Machine) -> bool) -> Option<&Record> {
    latest.iter().all(|record| state(&record.machine)).then_some(latest[0])
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

fn summary_of(latest: Latest<'_>) -> Summary {
    let mut summary = Summary::new(0..u64::MAX, 1);
    latest.into_iter().for_each(|record| summary.add(record));
    summary
}

fn starved(latest: Latest<'_>) -> Option<Finding> {
    let record @ Record { store_id: store, machine, .. } = lasting(latest, Machine::is_starved)?;
    let mut evidence = format!(
        "In {:.0} s its threads ran for {:.1} s, and waited {:.1} s for a core.",
        seconds(machine.period_us),
        seconds(machine.cpu_us),
        seconds(machine.core_wait_us)
    );
    if machine.has_late_timers() {
        evidence += &format!(" Its timers were {} ms late.", count(machine.timer_delay_us / 1000));
    }
    Some(Finding {
        summary: format!("Store {store} is starved of CPU: something else has its cores"),
        evidence,
        advice:
            "Stop the other programs on its machine, or raise its container's limit. Otherwise drain the store into a spare one."
                .to_owned(),
        ..of_store(Kind::StarvedNode, *store, record)
    })
}

fn paused(records: &[&Record]) -> Option<Finding> {
    let record = records.iter().find(|record| Duration::from_micros(record.machine.longest_pause_us) >= LONG_PAUSE)?;
    Some(Finding {
        summary: format!("Store {} stood still for {:.0} s", record.store_id, seconds(record.machine.longest_pause_us)),
        evidence: "A timer of its process was that late. Its sessions waited meanwhile, and its regions elected other leaders."
            .to_owned(),
        advice: "Look for swapping, a frozen container, or a virtual machine that was paused or moved.".to_owned(),
        ..of_store(Kind::StarvedNode, record.store_id, record)
    })
}

fn saturated(latest: Latest<'_>) -> Option<Finding> {
    let record @ Record { store_id: store, machine, .. } = lasting(latest, Machine::is_saturated)?;
    let cpu_seconds = |seconds: &[f64]| seconds[Cause::Cpu as usize] + seconds[Cause::CpuWait as usize];
    let statements = summary_of(latest).statements.into_values();
    let heaviest = statements.max_by(|one, other| cpu_seconds(&one.seconds).total_cmp(&cpu_seconds(&other.seconds)));
    Some(Finding {
        statement: heaviest.map(|waits| waits.statement),
        summary: format!("Store {store} uses all of its CPU"),
        evidence: format!(
            "It has used {:.2} of its {:.2} cores. Its threads waited {:.1} s for a core in {:.0} s.",
            machine.cpu_us as f64 / machine.period_us as f64,
            machine.cores,
            seconds(machine.core_wait_us),
            seconds(machine.period_us)
        ),
        advice: "Make the heaviest statements cheaper, spread the clients over all nodes, or add cores or nodes."
            .to_owned(),
        remedy: "SELECT query, cpu_ms, calls, rows_read, rows FROM flaredb.statements ORDER BY cpu_ms DESC LIMIT 5;"
            .to_owned(),
        ..of_store(Kind::SaturatedNode, *store, record)
    })
}

fn slow_disk(latest: Latest<'_>) -> Option<Finding> {
    let record @ Record { store_id: store, machine, .. } = lasting(latest, Machine::has_slow_disk)?;
    Some(Finding {
        summary: format!("Store {store} has a slow disk"),
        evidence: format!(
            "Its last {} writes to the Raft log took {} ms each, with their syncs.",
            count(machine.log_writes),
            count(machine.log_write_time().as_millis() as u64)
        ),
        advice:
            "Each commit waits for the disks of a majority. Find what else uses this one, or drain the store into a spare one."
                .to_owned(),
        ..of_store(Kind::SlowDisk, *store, record)
    })
}

fn throttled(latest: Latest<'_>) -> Option<Finding> {
    let summary = summary_of(latest);
    let store = latest[0].store_id;
    let period = seconds(latest.iter().map(|record| record.machine.period_us).sum());
    let sessions = summary.stores.get(&store)?[Cause::Admission as usize] / period;
    if sessions < THROTTLED_SESSIONS {
        return None;
    }

    let waits = summary
        .statements
        .values()
        .flat_map(|waits| waits.events.iter().map(move |(event, time)| (waits, *event, *time)));
    let (waits, event, _) = waits
        .filter(|(_, event, _)| Cause::of(*event) == Cause::Admission)
        .max_by(|one, other| one.2.total_cmp(&other.2))?;
    let (reason, advice) = match event {
        WaitEvent::CpuShare => (
            "their share of the CPU",
            "Their database or role is above its share. Raise its flaredb.cpu_weight, or add cores.",
        ),
        WaitEvent::Memory => {
            ("memory", "Run fewer large statements at once, or give the node or the database more memory.")
        }
        _ => (
            "flow control",
            "Writes arrive faster than a disk or a follower takes them. Write more slowly, or use faster disks.",
        ),
    };
    Some(Finding {
        statement: Some(waits.statement.clone()),
        summary: format!("Statements on store {store} are held back for {reason}"),
        evidence: format!("{sessions:.1} sessions waited for admission on average, over {period:.0} s."),
        advice: advice.to_owned(),
        remedy: format!("SELECT * FROM flaredb.usage WHERE store_id = {store};"),
        ..of_store(Kind::Throttled, store, latest[0])
    })
}

/// Returns the stores that are slow to reach, as one node sees it. If all of its peers are, it is the node itself.
fn slow_network(evidence: &Evidence, latest: Latest<'_>) -> Vec<(u64, Finding)> {
    let own = latest[0].store_id;
    let ping = |peer: &u64| latest.iter().map(|record| record.machine.ping_us.get(peer).copied().unwrap_or(0)).min();
    let near = latest[0].machine.ping_us.keys().filter(|peer| evidence.stores.get(peer) == evidence.stores.get(&own));
    let near = Vec::from_iter(near.filter_map(|peer| Some((*peer, Duration::from_micros(ping(peer)?)))));
    let slow = Vec::from_iter(near.iter().copied().filter(|(_, ping)| *ping >= SLOW_PING));

    let finding = |store: u64, (peer, ping): (u64, Duration)| {
        let finding = Finding {
            summary: format!("Store {store} is slow to reach"),
            evidence: format!("A ping between stores {own} and {peer}, which have the same labels, takes {} ms.", ping.as_millis()),
            advice: "Check its network, or drain the store into a spare one. If it is meant to be far, give the nodes labels that say so."
                .to_owned(),
            ..of_store(Kind::SlowNetwork, store, latest[0])
        };
        (store, finding)
    };
    if slow.len() > 1 && slow.len() == near.len() {
        return vec![finding(own, slow[0])];
    }
    slow.into_iter().map(|link| finding(link.0, link)).collect()
}
