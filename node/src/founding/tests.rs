//! Golden scripts (`node/testscripts/founding`), and a property test with nodes that crash, are wiped and get delayed
//! messages.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
};

use bytes::Bytes;
use goldenscript::{Command, Context, Runner};
use proptest::prelude::*;
use test_each_file::test_each_path;

use super::*;

/// A node of the test world: its founding state, and whether it is reachable.
#[derive(Clone)]
struct Host {
    founding: FoundingState,
    up: bool,
}

/// A simulated set of nodes. Their messages arrive at once, unless a node is down.
#[derive(Default)]
struct World {
    hosts: BTreeMap<String, Host>,
    made: u8,
}

impl World {
    /// Adds a node with an empty data directory. Reusing an address simulates a wiped node.
    fn add(&mut self, address: &str, list: &str) {
        self.made += 1;
        let me = Founder { address: address.into(), uuid: Bytes::copy_from_slice(&[self.made; 16]) };
        let list: Vec<String> = list.split(',').map(Into::into).collect();
        let founding = FoundingState::new(me, &list, Proposal::new(0xC0 + u64::from(self.made), 1), None, false);
        self.hosts.insert(address.into(), Host { founding, up: true });
    }

    fn answers(&mut self, address: &str) -> ProbeResults {
        let question = self.hosts[address].founding.question();
        let targets = self.hosts[address].founding.targets();
        let answer = |at: String| {
            let host = self.hosts.get_mut(&at).filter(|h| h.up);
            let answer = host.map(|h| h.founding.answer(&question)).ok_or("refused".to_string());
            (at, answer)
        };
        targets.into_iter().map(answer).collect()
    }

    fn me(&mut self, address: &str) -> &mut FoundingState {
        &mut self.hosts.get_mut(address).expect("a known node").founding
    }

    /// Carries out the bootstrap action `step` for the node `address`, as `Membership` does in production.
    fn follow(&mut self, address: &str, step: &Step) -> Vec<String> {
        match step {
            Step::Sync(record) => self.me(address).synced(record.clone()),
            Step::Start(_) => self.me(address).started(),
            Step::Hand(to, _) => {
                let record = self.me(address).stored_record.clone().expect("it hands over what it holds");
                return to.iter().map(|at| self.hand(at, &record)).collect();
            }
            Step::Wait(_) | Step::Join(_) | Step::Fail(_) => {}
        }
        vec![]
    }

    fn hand(&mut self, to: &str, record: &FoundingRecord) -> String {
        match self.me(to).accept(record) {
            Ok(true) => {
                self.me(to).synced(record.clone());
                format!("{to} synced")
            }
            Ok(false) => format!("{to} holds it"),
            Err(reason) => reason,
        }
    }
}

fn show(step: &Step) -> String {
    match step {
        Step::Wait(reason) => format!("wait: {reason}"),
        Step::Sync(r) => format!("sync the record of {:x}", r.cluster_id),
        Step::Hand(to, _) => format!("hand to {}", to.join(",")),
        Step::Start(store) => format!("start as {store}"),
        Step::Join(r) => format!("join {:x} as a new store", r.cluster_id),
        Step::Fail(reason) => format!("fail: {reason}"),
    }
}

test_each_path! { in "node/testscripts/founding" as script => |path: &std::path::Path| {
    goldenscript::run(&mut World::default(), path).expect("the script runs");
} }

impl Runner for World {
    type Command = Command;
    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let at = args.next_pos().ok_or("an address")?.to_string();

        let output = match command.name.as_str() {
            "node" => {
                self.add(&at, args.take_key("join").ok_or("join=")?);
                String::new()
            }
            // Restarts the node on its data directory with another `--join` list.
            "relist" => {
                let list: Vec<String> = args.take_key("join").ok_or("join=")?.split(',').map(Into::into).collect();
                let old = self.hosts[&at].founding.clone();
                *self.me(&at) = FoundingState::new(old.me, &list, Proposal::new(0, 1), old.stored_record, old.started);
                String::new()
            }
            "down" | "up" => {
                self.hosts.get_mut(&at).ok_or("a known node")?.up = command.name == "up";
                String::new()
            }
            "round" => {
                let answers = self.answers(&at);
                let step = self.hosts[&at].founding.round(&answers);
                let mut lines = vec![show(&step)];
                lines.extend(self.follow(&at, &step));
                lines.join("\n")
            }
            "stray" => {
                let answers = self.answers(&at);
                self.hosts[&at].founding.stray(&answers).unwrap_or("at home".into())
            }
            // The `late` command delivers an old, delayed bootstrap message (a founding record) for the given cluster
            // id.
            "late" => {
                let cluster = u64::from_str_radix(args.take_key("cluster").ok_or("cluster=")?, 16)?;
                let uuids = args.take_key("uuids").ok_or("uuids=")?.split(',');
                let founder = |(at, id): (&str, u8)| Founder { address: at.into(), uuid: vec![id; 16].into() };
                let ids = uuids.map(str::parse).collect::<Result<Vec<u8>, _>>()?;
                let founders: Vec<_> = ["a", "b", "c"].into_iter().zip(ids).map(founder).collect();
                self.hand(&at, &record::compose(Proposal::new(cluster, 1), &founders))
            }
            other => return Err(format!("unknown command {other}").into()),
        };

        args.reject_next()?;
        Ok(output)
    }
}

#[derive(Clone, Debug)]
enum Event {
    /// A node runs one round of probes.
    Round(usize),
    /// A node is cut off, or comes back.
    Toggle(usize),
    /// A node's data directory is wiped.
    Wipe(usize),
    /// A delayed bootstrap message, with a founding record that some node created earlier, arrives at a node.
    Late(usize, usize),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        12 => (0..3usize).prop_map(Event::Round),
        2 => (0..3usize).prop_map(Event::Toggle),
        1 => (0..3usize).prop_map(Event::Wipe),
        2 => (0..3usize, 0..8usize).prop_map(|(n, r)| Event::Late(n, r)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// Data directories of two clusters never run at the same time, and no store id is used by two directories.
    #[test]
    fn a_cluster_is_founded_once(events in prop::collection::vec(event(), 1..80)) {
        let names = ["a", "b", "c"];
        let mut world = World::default();
        for name in names {
            world.add(name, "a,b,c");
        }
        let (mut composed, mut ran) = (Vec::new(), BTreeMap::<(u64, StoreId), Bytes>::new());
        for event in events {
            match event {
                Event::Round(n) if world.hosts[names[n]].up => {
                    let answers = world.answers(names[n]);
                    let step = world.hosts[names[n]].founding.round(&answers);
                    if let Step::Sync(record) = &step {
                        composed.push(record.clone());
                    }
                    if let Step::Start(store) = step {
                        let me = world.me(names[n]);
                        let cluster = me.stored_record.as_ref().expect("held").cluster_id;
                        let directory = ran.entry((cluster, store)).or_insert(me.me.uuid.clone());
                        prop_assert_eq!(&*directory, &me.me.uuid, "another directory under an old store id");
                    }
                    world.follow(names[n], &step);
                }
                Event::Round(_) => {}
                Event::Toggle(n) => {
                    let host = world.hosts.get_mut(names[n]).expect("known");
                    host.up = !host.up;
                }
                Event::Wipe(n) => world.add(names[n], "a,b,c"),
                Event::Late(n, r) => {
                    if let Some(record) = composed.get(r).cloned() {
                        world.hand(names[n], &record);
                    }
                }
            }
            let running = world.hosts.values().filter(|h| h.founding.started);
            let clusters: BTreeSet<_> = running.map(|h| h.founding.stored_record.as_ref().expect("held").cluster_id).collect();
            prop_assert!(clusters.len() <= 1, "directories of two clusters run: {:?}", clusters);
        }
    }
}

#[test]
fn a_node_shares_no_cluster_with_a_build_below_the_oldest_version() {
    let mut world = World::default();
    world.add("a:1", "a:1,b:1");
    world.add("b:1", "a:1,b:1");
    world.me("a:1").proposal.max_version = OLDEST - 1;

    let answers = world.answers("b:1");
    let step = world.me("b:1").round(&answers);
    assert!(matches!(&step, Step::Fail(reason) if reason.contains("pg_dump")), "{step:?}");

    let answers = world.answers("a:1");
    let Step::Sync(record) = world.me("a:1").round(&answers) else { panic!("the first founder proposes") };
    assert!(world.me("b:1").accept(&record).is_err());
}

#[test]
fn a_name_that_leads_to_another_cluster_by_accident_stops_no_node() {
    let founder = Founder { address: "a".into(), uuid: Bytes::from_static(&[1; 16]) };
    let record_of = |cluster_id| record::compose(Proposal::new(cluster_id, 1), std::slice::from_ref(&founder));
    let join = ["a".to_owned(), "b".to_owned()];
    let founding = FoundingState::new(founder.clone(), &join, Proposal::new(1, 1), Some(record_of(1)), true);

    for (advertised_address, must_stop) in [("b", true), ("elsewhere", false)] {
        let incarnation = Some(proto::wire::Incarnation { address: advertised_address.into(), ..Default::default() });
        let answer = ProbeResponse { record: Some(record_of(2)), incarnation, ..Default::default() };
        let answers = vec![("b".to_owned(), Ok(answer))];
        assert_eq!(founding.stray(&answers).is_some(), must_stop, "{advertised_address}");
    }
}
