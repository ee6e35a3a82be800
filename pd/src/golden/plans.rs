//! The golden-script runner for planning, with a model cluster that executes every step it is sent. Commands:
//!
//! ```text
//! store ID [zone=Z] [state=draining|removed] [free=PERCENT] [cpu=PERCENT] [slow|stopping|full=yes]   registers and reports
//!        [replaces=ID]                    it has taken the address of that store, which stops sending heartbeats
//! silent ID                               the store stops sending heartbeats
//! region ID START..END on=1,2,3 [leader=1] [learners=4] [joint=3:4] [bytes=N] [load=N] [as=PEER] [lags=4] [dead=3] [epoch=C/V]
//!        [gateway=STORE]                  the region's affinity; 0 if several gateways share it
//!        [writes=N]                       its writes a second; `load` is its reads
//!        [committed=N] [matched=N]        its commit index, and the entries that a lagging peer has
//!        [append=KEY]                     a bulk load appends to the region, and has reached this key
//! use TABLE db=N load=N via=1,2,3 [schema=N] [component=N] [relay=yes] [reads=N]
//!                                         these gateways report the accesses a second in equal parts
//!                                         `reads` of them are reads, and the others writes
//! idle                                    the gateways report no more loads
//! groups                                  prints the home of each placement group
//! failover                                PD forgets its groups and operators
//! policy START..END [replicas=N] [constraints=LABELS] [leader-preference=LABELS]     one more placement rule
//! no-policies                             no placement rules
//! violations                              prints where each region is, and how it violates its policy
//! at MS                                   advances the clock; all stores that are not silent report again
//! plan                                    prints what would be planned now
//! round                                   runs a planning round, starts its operators, and prints them
//! do                                      executes and prints every step that is due
//! settle                                  repeats `round` and `do` until nothing is planned; prints the plans' rules
//! run SECONDS                             the same, once a second for this long
//! peers                                   prints the stores of each region's voters and learners
//! spread                                  prints the replica and leader counts of each store
//! operators | finished | cancel ID | steps STORE
//! may-stop STORE [reserve=yes] [asked=MS]  whether it may stop, for a question that is so old; the default is 1 s
//! restart STORE                           PD hears of a new process of the store
//! end-leases                              ends the stop leases that are due, and prints their stores
//! by-hand move|transfer|merge|split …     an administrator's request; only its admission is tested here
//! ```
//!
//! The key `t100` is the start of the SQL table with that storage id, and `t100/x` lies inside the table.

mod steady_load;
mod stops;

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    fmt::Write,
};

use bytes::Bytes;
use goldenscript::{Command, Context, Runner};
use proto::{
    Epoch, KeyRange, Peer, PeerId, PeerRole, Region, RegionId, StoreId, Term,
    keyspace::{SQL_KEYSPACE, keyspace_range, table_prefix},
    placement::RULES_FORMAT,
    wire::{self, OperatorState, StoreState, StoreStatus},
};

use super::{Output, number};
use crate::{
    ClockReading, Cluster, Operators, PlacementGroups, Rules, SchedulingView,
    cluster::{Load, RegionView},
    operator::{ChildIds, Kind, OperatorId, Plan, SplitBy, Step},
    placement, planner, violations,
};

/// The commit index that every simulated leader reports. A lagging peer has replicated a tenth of it.
const COMMITTED: u64 = 10_000;

pub(super) struct PlanScript {
    cluster: Cluster,
    operators: Operators,
    rules: Rules,
    now: ClockReading,
    silent: BTreeSet<u64>,
    disks: Vec<(u64, [u64; 3], [bool; 3])>,
    next_id: u64,
    placement_rules: Vec<wire::PlacementRule>,
    groups: PlacementGroups,
    /// What the gateways report, each entry with its gateway's store.
    table_loads: Vec<(u64, wire::TableLoad)>,
}

impl Default for PlanScript {
    fn default() -> Self {
        PlanScript {
            cluster: Cluster::default(),
            operators: Operators::new(Term(1)),
            rules: Rules::default(),
            now: ClockReading::default(),
            silent: BTreeSet::new(),
            disks: Vec::new(),
            next_id: 1_000,
            placement_rules: Vec::new(),
            groups: PlacementGroups::default(),
            table_loads: Vec::new(),
        }
    }
}

fn numbers(text: Option<&str>) -> Result<Vec<u64>, Box<dyn Error>> {
    let parse = |text: &str| text.split(',').map(str::parse).collect::<Result<Vec<u64>, _>>();
    Ok(text.map(parse).transpose()?.unwrap_or_default())
}

fn key(text: &str) -> Bytes {
    let (name, rest) = text.split_once('/').unwrap_or((text, ""));
    match name.strip_prefix('t').and_then(|table| table.parse().ok()) {
        Some(table) => [&table_prefix(SQL_KEYSPACE, table)[..], rest.as_bytes()].concat().into(),
        None => Bytes::copy_from_slice(text.as_bytes()),
    }
}

fn key_range(text: &str) -> Result<KeyRange, Box<dyn Error>> {
    let (start, end) = text.split_once("..").ok_or("a range is start..end")?;
    Ok(KeyRange::new(key(start), key(end)))
}

/// The number of plans that each rule has made.
type PlanCounts = BTreeMap<&'static str, usize>;

fn list(counts: &PlanCounts) -> String {
    Vec::from_iter(counts.iter().map(|(rule, count)| format!("{count} {rule}"))).join(", ")
}

fn say(plan: &Plan) -> String {
    let steps: Vec<_> = plan.steps.iter().map(ToString::to_string).collect();
    format!("{} {}: {} ({})\n", plan.rule, plan.region, steps.join("; "), plan.reason)
}

impl PlanScript {
    fn report(&mut self) {
        for &(id, [free, cpu, score], [slow, stopping, full]) in &self.disks {
            let status = StoreStatus {
                store: Some(wire::Store { id, ..wire::Store::default() }),
                capacity_bytes: 1_000,
                available_bytes: free * 10,
                slow_score: if slow { 100 } else { score as u32 },
                stopping,
                cpu_percent: cpu as u32,
                room: i32::from(full),
                ..StoreStatus::default()
            };
            if !self.silent.contains(&id) {
                self.cluster.observe_store(self.now, &status);
                let tables = self.table_loads.iter().filter(|(store, _)| *store == id).map(|(_, table)| *table);
                self.groups.report(self.now, StoreId(id), tables.collect());
            }
        }
    }

    fn plans(&mut self) -> Vec<Plan> {
        let scheduling_view = SchedulingView::new(&self.cluster, &self.operators, &self.rules, self.now);
        let mut plans = planner::plan(&scheduling_view.with_groups(&mut self.groups));
        plans.retain(|plan| self.operators.objection(self.now, plan, &self.cluster).is_ok());
        plans
    }

    fn admit(&mut self, mut plan: Plan) -> Result<OperatorId, String> {
        let peers = self.cluster.region(plan.region).map_or(0, |v| v.region.peers.len());
        plan.give_ids(self.next_id, peers);
        self.next_id += u64::from(plan.wants_ids(peers));
        self.cluster.size_borders.note_plan(&plan);
        self.operators.admit(self.now, plan, &self.cluster)
    }

    fn round(&mut self) -> Output {
        let plans = self.plans();
        let descriptions = plans.iter().map(say).collect();
        for plan in plans {
            self.admit(plan)?;
        }
        Ok(descriptions)
    }

    /// Executes the next step of every operator whose leader's store is not silent, and reports the results to PD.
    fn carry_out(&mut self) -> String {
        let sent: BTreeSet<_> =
            self.disks.iter().map(|d| StoreId(d.0)).filter(|s| !self.silent.contains(&s.0)).collect();
        let mut due = Vec::new();
        for store in sent {
            let steps = self.operators.steps_for(self.now, store, &self.cluster);
            due.extend(steps.iter().map(|s| OperatorId(s.operator_id)));
        }

        let mut out = String::new();
        for id in due {
            let Some(op) = self.operators.get(id) else { continue };
            let step = op.plan.steps[op.step_index].clone();
            let region = op.plan.region;
            let _ = writeln!(out, "{region}: {step}");
            let Some(view) = self.cluster.region(region).cloned() else { continue };
            for changed in after(&step, view, &self.cluster) {
                self.cluster.observe_region(self.now, (&changed).into());
            }
        }

        self.operators.advance(self.now, &self.cluster);
        out
    }

    /// Starts `plans` and counts them, executes the steps that are due, and lets a second pass.
    fn tick(&mut self, plans: Vec<Plan>, counts: &mut PlanCounts) {
        for plan in plans {
            *counts.entry(plan.rule).or_default() += 1;
            let _ = self.admit(plan);
        }
        self.carry_out();
        self.now.monotonic_ms += 1_000;
        self.report();
    }

    fn settle(&mut self) -> String {
        let mut counts = PlanCounts::new();
        for _ in 0..200 {
            let plans = self.plans();
            if plans.is_empty() && self.operators.running().len() == 0 {
                break;
            }
            self.tick(plans, &mut counts);
        }
        let left = self.operators.running().len();
        format!("{}{}", list(&counts), if left > 0 { format!(", {left} still run") } else { String::new() })
    }

    fn run_for(&mut self, seconds: u64) -> String {
        let mut counts = PlanCounts::new();
        for _ in 0..seconds {
            let plans = self.plans();
            self.tick(plans, &mut counts);
        }
        list(&counts)
    }

    fn fail_over(&mut self) {
        self.operators = Operators::new(Term(2));
        self.groups = PlacementGroups::new(self.now);
        self.report();
    }

    fn use_table(&mut self, args: &mut goldenscript::ArgumentConsumer<'_>) -> Output {
        let table: u64 = args.next_pos().ok_or("a table")?.parse()?;
        let gateways = numbers(args.take_key("via"))?;
        let load: u32 = number(args, "load")?.ok_or("load=")?;
        let entry = wire::TableLoad {
            table,
            database: number(args, "db")?.ok_or("db=")?,
            schema: number(args, "schema")?.unwrap_or(0),
            component: number(args, "component")?.unwrap_or(table as u32),
            load: (load * 60).checked_div(gateways.len() as u32).ok_or("via=")?,
            reads: (number::<u32>(args, "reads")?.unwrap_or(0) * 60).checked_div(gateways.len() as u32).unwrap_or(0),
            relays_sessions: args.take_key("relay").is_some(),
        };

        self.table_loads.retain(|(_, other)| other.table != table);
        self.table_loads.extend(gateways.into_iter().map(|store| (store, entry)));
        self.report();
        Ok(String::new())
    }

    fn spread(&self) -> String {
        let scheduling_view = SchedulingView::new(&self.cluster, &self.operators, &self.rules, self.now);
        let line = |s: &crate::scheduling_view::StoreStats| {
            format!("{}: {} replicas, {} leaders, load {}\n", s.store, s.replicas, s.leaders, s.load)
        };
        scheduling_view.sites().map(line).collect()
    }

    fn peers(&self) -> String {
        let line = |view: &RegionView| {
            let voters = Vec::from_iter(view.voter_stores().map(|store| store.to_string()));
            let learners = String::from_iter(view.learners().map(|peer| format!(" ({})", peer.store)));
            format!("{}: {}{learners}\n", view.id(), voters.join(" "))
        };
        self.cluster.views().map(line).collect()
    }

    fn listing(&self, finished: bool) -> String {
        let running = self.operators.running().map(|op| op.status(self.now));
        let ended = self.operators.finished().map(|f| f.status(self.now));
        let all: Vec<_> = if finished { ended.collect() } else { running.collect() };

        let state = |s: i32| {
            OperatorState::try_from(s)
                .map_or("?", |s| s.as_str_name())
                .trim_start_matches("OPERATOR_STATE_")
                .to_lowercase()
        };
        let line = |s: wire::OperatorStatus| {
            let steps: Vec<_> = s
                .steps
                .iter()
                .enumerate()
                .map(|(i, step)| if (i as u32) < s.done { format!("[{step}]") } else { step.clone() })
                .collect();
            let outcome = if s.outcome.is_empty() { String::new() } else { format!(" ({})", s.outcome) };
            format!(
                "{} r{} {} {}{outcome}: {}\n",
                s.id & 0xff_ffff,
                s.region_id,
                s.rule,
                state(s.state),
                steps.join("; ")
            )
        };
        all.into_iter().map(line).collect()
    }

    fn region(&mut self, args: &mut goldenscript::ArgumentConsumer<'_>) -> Output {
        let id = args.next_pos().ok_or("a region")?.parse()?;
        let range = key_range(args.next_pos().ok_or("a range")?)?;

        let joint = args
            .take_key("joint")
            .map(|j| j.split_once(':').map(|(out, into)| (out.parse::<u64>().ok(), into.parse::<u64>().ok())));
        let mut peers = numbers(args.take_key("on"))?;
        let learners = numbers(args.take_key("learners"))?;
        peers.extend(&learners);
        let role = |store: u64| match joint.flatten() {
            Some((Some(out), _)) if out == store => PeerRole::DemotingVoter,
            Some((_, Some(into))) if into == store => PeerRole::IncomingVoter,
            _ if learners.contains(&store) => PeerRole::Learner,
            _ => PeerRole::Voter,
        };

        let own_id = number(args, "as")?;
        let id_of = |store: u64| own_id.filter(|_| learners.contains(&store)).unwrap_or(id * 100 + store);
        let peer = |store: u64| Peer { id: PeerId(id_of(store)), store: StoreId(store), role: role(store) };
        let epoch = args.take_key("epoch").unwrap_or("1/1");
        let (conf_ver, version) = epoch.split_once('/').ok_or("epoch=conf_ver/version")?;
        let epoch = Epoch { conf_ver: conf_ver.parse()?, version: version.parse()? };
        let peers: Vec<_> = peers.into_iter().map(peer).collect();

        let leader = match args.take_key("leader") {
            Some("none") => None,
            Some(store) => Some(peer(store.parse()?)),
            None => peers.first().copied(),
        };

        let lags = numbers(args.take_key("lags"))?;
        let dead = numbers(args.take_key("dead"))?;
        let committed = number(args, "committed")?.unwrap_or(COMMITTED);
        let lagging_at = number(args, "matched")?.unwrap_or(COMMITTED / 10);
        let progress = peers.iter().filter(|p| leader.is_none_or(|l| l.id != p.id)).map(|p| wire::PeerProgress {
            peer_id: p.id.0,
            matched: if lags.contains(&p.store.0) { lagging_at } else { committed },
            active: !dead.contains(&p.store.0),
            needs_snapshot: false,
        });

        let view = RegionView {
            leader,
            affinity: number(args, "gateway")?.map(|gateway_store| wire::Affinity { gateway_store }),
            term: Term(5),
            applied_index: committed,
            committed_index: committed,
            approximate_bytes: number(args, "bytes")?.unwrap_or(0),
            append_key: args.take_key("append").map(|key| key.to_owned().into()),
            progress: progress.collect(),
            load: Load {
                reads: number(args, "load")?.unwrap_or(0),
                writes: number(args, "writes")?.unwrap_or(0),
                ..Load::default()
            },
            ..RegionView::founded(Region { id: RegionId(id), range, epoch, peers })
        };

        let observed = self.cluster.observe_region(self.now, (&view).into());
        self.operators.advance(self.now, &self.cluster);
        Ok(match observed {
            crate::cluster::ReportOutcome::Taken => String::new(),
            other => format!("{other:?}").to_lowercase(),
        })
    }

    fn store(&mut self, args: &mut goldenscript::ArgumentConsumer<'_>) -> Output {
        let id: u64 = args.next_pos().ok_or("a store")?.parse()?;
        let labels = args.take_key("zone").map(|zone| ("zone".to_string(), zone.to_string())).into_iter().collect();
        let state = match args.take_key("state") {
            Some("draining") => StoreState::Draining,
            Some("removed") => StoreState::Removed,
            _ => StoreState::Up,
        };
        let free = number(args, "free")?.unwrap_or(90);
        let unfit = ["slow", "stopping", "full"].map(|reason| args.take_key(reason).is_some());

        let mut address = String::new();
        if let Some(former) = number::<u64>(args, "replaces")? {
            address = "shared:1".to_owned();
            let record = self.cluster.store(StoreId(former)).ok_or("no such store")?;
            self.cluster.put_store(crate::succession::replaced(record, &address));
            self.silent.insert(former);
        }

        self.cluster.put_store(wire::Store { id, address, labels, state: state as i32, ..wire::Store::default() });
        self.disks.retain(|d| d.0 != id);
        self.disks.push((id, [free, number(args, "cpu")?.unwrap_or(0), number(args, "score")?.unwrap_or(0)], unfit));
        self.report();
        Ok(String::new())
    }

    fn policy(&mut self, args: &mut goldenscript::ArgumentConsumer<'_>) -> Output {
        let range = key_range(args.next_pos().ok_or("a range")?)?;
        let policy = wire::PlacementPolicy {
            replicas: number(args, "replicas")?.unwrap_or(0),
            constraints: args.take_key("constraints").unwrap_or_default().into(),
            leader_preference: args.take_key("leader-preference").unwrap_or_default().into(),
        };
        let rule = wire::PlacementRule { policy: Some(policy), ranges: vec![(&range).into()] };
        self.set_placement_rules([&self.placement_rules[..], &[rule]].concat())
    }

    fn set_placement_rules(&mut self, rules: Vec<wire::PlacementRule>) -> Output {
        let message = wire::PlacementRules { format: RULES_FORMAT, rules, ..wire::PlacementRules::default() };
        self.cluster.set_placement_rules((&message).try_into()?);
        self.placement_rules = message.rules;
        Ok(String::new())
    }

    fn violations(&self) -> String {
        let line = |view: &RegionView| {
            let mark = |store| if view.is_led_by(store) { "*" } else { "" };
            let stores = Vec::from_iter(view.voters().map(|peer| format!("{}{}", peer.store, mark(peer.store))));
            let mut found = violations::placement_of(view, &self.cluster, &self.rules, self.now).violations;
            found.extend(violations::of_operator(view, &self.cluster, &self.operators));
            let verdict = if found.is_empty() { "in place".into() } else { found.join("; ") };
            format!("{} on {}: {verdict}\n", view.id(), stores.join(" "))
        };
        self.cluster.views().map(line).collect()
    }

    fn by_hand(&mut self, args: &mut goldenscript::ArgumentConsumer<'_>) -> Output {
        let description = args.next_pos().ok_or("what")?.to_string();
        let region = RegionId(args.next_pos().ok_or("a region")?.parse()?);
        let other: u64 = args.next_pos().ok_or("a store or region")?.parse()?;
        let from = number(args, "from")?.unwrap_or(0);

        let scheduling_view = SchedulingView::new(&self.cluster, &self.operators, &self.rules, self.now);
        let view = scheduling_view.region(region).ok_or("no such region")?;
        let steps = match description.as_str() {
            "move" => placement::replace(&scheduling_view, view, &[StoreId(other)], &[StoreId(from)])
                .ok_or("nobody can lead")?,
            "transfer" => vec![Step::TransferLeader { to: StoreId(other) }],
            "remove" => vec![
                Step::Joint { promote: vec![], demote: vec![StoreId(other)] },
                Step::Remove { store: StoreId(other) },
            ],
            "merge" => {
                let into = scheduling_view.region(RegionId(other)).ok_or("no such region")?;
                crate::checker::merge_regions::steps(&scheduling_view, view, into).ok_or("nobody can lead")?
            }
            unknown => return Err(format!("unknown wish {unknown}").into()),
        };

        let plan = placement::plan(view, Kind::Admin, "admin", steps, "by hand".into());
        Ok(self.admit(plan).map_or_else(|e| format!("refused: {e}"), |id| format!("operator {}", id.0 & 0xff_ffff)))
    }
}

fn caught_up(peer: PeerId) -> wire::PeerProgress {
    wire::PeerProgress { peer_id: peer.0, matched: COMMITTED, active: true, needs_snapshot: false }
}

/// Ends `view` at `border`, and returns the new region that has the rest.
fn split_off(view: &mut RegionView, border: Bytes, ids: &ChildIds) -> RegionView {
    let mut child = view.clone();
    view.region.range.end = border.clone();

    child.region.id = ids.region;
    child.region.range.start = border;
    for (peer, id) in child.region.peers.iter_mut().zip(&ids.peers) {
        peer.id = *id;
    }
    child.leader = child.region.peer_on(view.leader.expect("is led").store);
    child.progress = child.region.peers.iter().map(|p| caught_up(p.id)).collect();
    child
}

/// The regions that change when a step is carried out.
fn after(step: &Step, mut view: RegionView, cluster: &Cluster) -> Vec<RegionView> {
    let set = |view: &mut RegionView, stores: &[StoreId], role| {
        for peer in view.region.peers.iter_mut().filter(|p| stores.contains(&p.store)) {
            peer.role = role;
        }
    };

    view.region.epoch.conf_ver += 1;
    match step {
        Step::AddLearner { store, peer } => {
            view.region.peers.push(Peer { id: *peer, store: *store, role: PeerRole::Learner });
            view.progress.push(caught_up(*peer));
        }
        Step::Joint { promote, demote } => {
            set(&mut view, promote, PeerRole::Voter);
            set(&mut view, demote, PeerRole::Learner);
            for peer in &mut view.region.peers {
                peer.role = match peer.role {
                    PeerRole::Voter | PeerRole::IncomingVoter => PeerRole::Voter,
                    PeerRole::Learner | PeerRole::DemotingVoter => PeerRole::Learner,
                };
            }
        }
        Step::Remove { store } => view.region.peers.retain(|p| p.store != *store),
        Step::TransferLeader { to } => {
            let old = view.leader;
            view.term.0 += 1;
            view.leader = view.region.peer_on(*to);
            view.progress.extend(old.map(|p| caught_up(p.id)));
        }
        Step::Split { by: SplitBy::Keys(keys), ids } if keyspace_range(SQL_KEYSPACE).contains(&keys[0]) => {
            view.region.epoch.version += 1;
            view.approximate_bytes /= keys.len() as u64 + 1;
            let mut parts = Vec::new();
            for (border, ids) in keys.iter().zip(ids).rev() {
                parts.push(split_off(&mut view, border.clone(), ids));
            }
            parts.insert(0, view);
            return parts;
        }
        Step::Split { ids, .. } => {
            view.region.epoch.version += 1;
            let (border, child_bytes) = match view.append_key.clone() {
                Some(key) => (key, 0),
                None => ([&view.region.range.start[..], b"5"].concat().into(), view.approximate_bytes / 2),
            };
            let mut child = split_off(&mut view, border, &ids[0]);
            view.append_key = None;
            view.approximate_bytes -= child_bytes;
            child.approximate_bytes = child_bytes;
            return vec![view, child];
        }
        Step::Merge { into } => {
            let mut target = cluster.region(*into).expect("is there").clone();
            target.region.epoch.version = target.region.epoch.version.max(view.region.epoch.version) + 1;
            target.region.range.start = target.region.range.start.min(view.region.range.start.clone());
            if target.region.range.end == view.region.range.start {
                target.region.range.end = view.region.range.end;
            }
            return vec![target];
        }
    }
    vec![view]
}

impl Runner for PlanScript {
    type Command = Command;
    fn run(&mut self, command: &Command, _: &Context) -> Output {
        let mut args = command.consume_args();
        let output = match command.name.as_str() {
            "at" => {
                self.now.monotonic_ms = args.next_pos().ok_or("milliseconds")?.parse()?;
                self.report();
                self.operators.advance(self.now, &self.cluster);
                String::new()
            }
            "rules" => {
                self.rules.down_after_ms = number(&mut args, "down-after")?.unwrap_or(self.rules.down_after_ms);
                self.rules.split_bytes = number(&mut args, "split-size")?.unwrap_or(self.rules.split_bytes);
                self.cluster = std::mem::take(&mut self.cluster).with_patience(self.rules.down_after_ms);
                if let Some(name) = args.take_key("disable") {
                    self.rules.disabled.insert(name.into());
                }
                if let Some(name) = args.take_key("enable") {
                    self.rules.disabled.remove(name);
                }
                String::new()
            }
            "store" => self.store(&mut args)?,
            "silent" => {
                self.silent.insert(args.next_pos().ok_or("a store")?.parse()?);
                String::new()
            }
            "region" => self.region(&mut args)?,
            "use" => self.use_table(&mut args)?,
            "idle" => {
                self.table_loads.clear();
                self.report();
                String::new()
            }
            "groups" => self.groups.homes().map(|(group, home)| format!("{group}: {home}\n")).collect(),
            "failover" => {
                self.fail_over();
                String::new()
            }
            "run" => self.run_for(args.next_pos().ok_or("seconds")?.parse()?),
            "policy" => self.policy(&mut args)?,
            "no-policies" => self.set_placement_rules(Vec::new())?,
            "may-stop" | "restart" | "end-leases" => self.run_stop_command(&command.name, &mut args)?,
            "violations" => self.violations(),
            "plan" => self.plans().iter().map(say).collect(),
            "round" => self.round()?,
            "do" => self.carry_out(),
            "settle" => self.settle(),
            "spread" => self.spread(),
            "peers" => self.peers(),
            "operators" => self.listing(false),
            "finished" => self.listing(true),
            "steps" => {
                let store = StoreId(args.next_pos().ok_or("a store")?.parse()?);
                let steps = self.operators.steps_for(self.now, store, &self.cluster);
                steps
                    .iter()
                    .map(|s| format!("r{} operator {} step {}\n", s.region_id, s.operator_id & 0xff_ffff, s.index))
                    .collect()
            }
            "fail" => {
                let id = OperatorId((1 << 24) + args.next_pos().ok_or("an operator")?.parse::<u64>()?);
                let again = args.take_key("again").is_some();
                let index = number(&mut args, "step")?.unwrap_or(0);
                self.operators.step_failed(self.now, id, index, "the disk says no".into(), again);
                String::new()
            }
            "cancel" => {
                let id = OperatorId((1 << 24) + args.next_pos().ok_or("an operator")?.parse::<u64>()?);
                if self.operators.cancel(self.now, id, "a person cancelled it") { "cancelled" } else { "does not run" }
                    .into()
            }
            "by-hand" => self.by_hand(&mut args)?,
            other => return Err(format!("unknown command {other}").into()),
        };

        args.reject_next()?;
        Ok(output)
    }
}
