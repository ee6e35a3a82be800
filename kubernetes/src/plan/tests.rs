//! Runs the plan against a model of Kubernetes and PD, in which users, crashes and controllers act at random.

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;

const LONG: Duration = Duration::from_secs(600);

#[derive(Default)]
struct World {
    nodes: Nodes,
    stores: Stores,
    /// The store on each claim that has had one.
    contents: BTreeMap<u32, u64>,
    removed: BTreeSet<u64>,
    /// The pod whose store PD is removing.
    draining: Option<u32>,
    /// The pods whose containers cannot start.
    broken: BTreeSet<u32>,
    next_store: u64,
    /// The planted bug: the step deletes a claim as soon as it is marked.
    deletes_early: bool,
}

impl World {
    fn new(size: u32) -> World {
        let mut world = World { nodes: Nodes { size, ..Nodes::default() }, ..World::default() };
        (0..size).for_each(|ordinal| (0..2).for_each(|_| world.tick(ordinal)));
        world
    }

    fn serves(&self, ordinal: u32) -> bool {
        self.nodes.pods.get(&ordinal).is_some_and(|pod| pod.is_running && !pod.is_terminating)
    }

    fn may_stop(&self, ordinal: u32) -> bool {
        self.stores.ids.keys().all(|other| *other == ordinal || self.serves(*other))
    }

    /// Lets the StatefulSet's controller, the kubelet or PD take one step for a pod.
    fn tick(&mut self, ordinal: u32) {
        let is_claim_terminating = self.nodes.claims.get(&ordinal).is_some_and(|claim| claim.is_terminating);
        let has_removed_store = self.contents.get(&ordinal).is_some_and(|store| self.removed.contains(store));
        match self.nodes.pods.get_mut(&ordinal) {
            Some(pod) if pod.is_terminating => _ = self.nodes.pods.remove(&ordinal),
            Some(pod) if ordinal >= self.nodes.size => pod.is_terminating = true,
            Some(pod) if has_removed_store || self.broken.contains(&ordinal) => {
                (pod.is_running, pod.ready_for) = (false, None);
            }
            Some(pod) => {
                (pod.is_running, pod.ready_for) = (true, Some(LONG));
                self.next_store += 1;
                self.stores.ids.insert(ordinal, *self.contents.entry(ordinal).or_insert(self.next_store));
            }
            None if is_claim_terminating => _ = (self.nodes.claims.remove(&ordinal), self.contents.remove(&ordinal)),
            None if ordinal < self.nodes.size => {
                self.nodes.claims.entry(ordinal).or_default();
                self.nodes.pods.insert(ordinal, Pod::default());
            }
            None => {}
        }
    }

    fn finish_removal(&mut self) {
        if self.stores.ids.len() > LEAST_STORES as usize
            && let Some(ordinal) = self.draining.take()
        {
            self.removed.extend(self.stores.ids.remove(&ordinal));
        }
    }

    fn plan(&mut self, replicas: u32) -> Step {
        let removal = self.draining.map(|_| "moving".to_owned());
        self.nodes.database = Database::Seen(Stores { removal, ..self.stores.clone() });
        next_step(replicas, &self.nodes)
    }

    /// Takes a step, and fails if it stops or deletes what a quorum may need.
    fn take(&mut self, step: &Step) -> Result<(), String> {
        let has_store = |world: &World, ordinal: u32| world.stores.ids.contains_key(&ordinal);
        match *step {
            Step::Rest | Step::Wait(_) => {}
            Step::Restart(ordinal, _) | Step::RemoveStore(ordinal, _) if !self.may_stop(ordinal) => {}
            Step::Resize(size) if (size..self.nodes.size).any(|it| has_store(self, it)) => {
                return Err(format!("{step:?}"));
            }
            Step::DeletePod(it) if has_store(self, it) && self.serves(it) => return Err(format!("{step:?}")),
            Step::DeleteClaim(ordinal) if has_store(self, ordinal) => return Err(format!("{step:?}")),
            Step::MarkClaim(ordinal) if self.deletes_early => return self.take(&Step::DeleteClaim(ordinal)),
            Step::Resize(size) => self.nodes.size = size,
            Step::Restart(it, _) | Step::DeletePod(it) => self.nodes.pods.get_mut(&it).unwrap().is_terminating = true,
            Step::MarkClaim(ordinal) => self.claim(ordinal).mark = Some(Mark::Leave),
            Step::RemoveStore(ordinal, _) => self.draining = Some(ordinal),
            Step::KeepStore(ordinal, _) => {
                self.draining.take_if(|draining| *draining == ordinal);
                self.claim(ordinal).mark = None;
            }
            Step::DeleteClaim(ordinal) => self.claim(ordinal).is_terminating = true,
        }
        Ok(())
    }

    fn claim(&mut self, ordinal: u32) -> &mut Claim {
        self.nodes.claims.get_mut(&ordinal).unwrap()
    }

    /// Lets everybody work until the operator rests or only waits. Returns its other steps, and the last one.
    fn settle(&mut self, replicas: u32) -> Result<(Vec<Step>, Step), String> {
        let mut steps = Vec::new();
        for _ in 0..200 {
            let step = self.plan(replicas);
            self.take(&step)?;
            steps.extend(Some(step).filter(|step| !matches!(step, Step::Rest | Step::Wait(_))));
            self.finish_removal();
            (0..9).for_each(|ordinal| self.tick(ordinal));
        }
        Ok((steps, self.plan(replicas)))
    }

    fn outdate(&mut self) {
        self.nodes.pods.values_mut().for_each(|pod| pod.is_outdated = true);
    }
}

fn run_history(seed: u64, deletes_early: bool) -> Result<(), String> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut world = World { deletes_early, ..World::new(3) };
    let mut replicas = 3;
    for _ in 0..600 {
        let ordinal = rng.random_range(0..8);
        match rng.random_range(0..100) {
            0 => replicas = rng.random_range(3..8),
            1 => world.outdate(),
            2 if world.nodes.claims.contains_key(&ordinal) => world.claim(ordinal).mark = Some(Mark::Replace),
            3 => _ = world.broken.insert(ordinal),
            4..8 => world.broken.clear(),
            8..14 => world.finish_removal(),
            14..40 => {
                let step = world.plan(replicas);
                world.take(&step)?;
            }
            _ => world.tick(ordinal),
        }
    }

    world.broken.clear();
    let (_, last) = world.settle(replicas)?;
    let wanted = Vec::from_iter(0..replicas);
    let is_as_wanted = world.stores.ids.keys().eq(&wanted) && world.nodes.pods.keys().eq(&wanted);
    if last == Step::Rest && is_as_wanted { Ok(()) } else { Err(format!("it ends with {last:?} in {:?}", world.nodes)) }
}

#[test]
fn random_histories_lose_no_store_and_end_as_wanted() {
    for seed in 0..500 {
        assert_eq!(run_history(seed, false), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_claim_that_is_deleted_before_its_store_is_removed_is_found() {
    assert!((0..20).any(|seed| run_history(seed, true).is_err_and(|reason| reason.starts_with("DeleteClaim"))));
}

#[test]
fn a_shrink_removes_the_store_then_the_pod_then_the_claim() {
    let mut world = World::new(4);
    let store = world.stores.ids[&3];
    let steps = vec![Step::MarkClaim(3), Step::RemoveStore(3, store), Step::Resize(3), Step::DeleteClaim(3)];
    assert_eq!(world.settle(3), Ok((steps, Step::Rest)));
}

#[test]
fn a_shrink_is_taken_back_only_until_its_store_is_empty() {
    let mut world = World::new(4);
    (world.claim(3).mark, world.draining) = (Some(Mark::Leave), Some(3));
    assert_eq!(world.plan(4), Step::KeepStore(3, world.stores.ids[&3]));

    world.stores.emptied.insert(3);
    let (steps, last) = world.settle(4).unwrap();
    assert_eq!((steps, last), (vec![Step::DeleteClaim(3), Step::DeletePod(3)], Step::Rest));
}

#[test]
fn one_of_three_volumes_is_replaced_beside_a_spare_node() {
    let mut world = World::new(3);
    let store = world.stores.ids[&1];
    world.claim(1).mark = Some(Mark::Replace);

    let (steps, last) = world.settle(3).unwrap();
    assert_eq!(steps[..4], [Step::Resize(4), Step::RemoveStore(1, store), Step::DeleteClaim(1), Step::DeletePod(1)]);
    assert_eq!((last, world.nodes.size), (Step::Rest, 3));
}

#[test]
fn a_rollout_stops_at_a_pod_that_does_not_start() {
    let mut world = World::new(5);
    world.outdate();
    world.broken.insert(4);

    let (steps, last) = world.settle(5).unwrap();
    assert_eq!(steps.len(), 1, "{steps:?}");
    assert!(matches!(last, Step::Wait(reason) if reason.starts_with("pod 4 is not ready")));
}

#[test]
fn a_pod_that_crashes_once_does_not_get_a_template_that_has_not_run() {
    let mut world = World::new(3);
    world.outdate();
    world.broken.insert(2);
    world.settle(3).unwrap();

    world.broken.insert(0);
    world.tick(0);
    assert!(matches!(world.plan(3), Step::Wait(_)));

    world.nodes.pods.get_mut(&0).unwrap().unready_for = RECOVERY_TIME;
    assert_eq!(world.plan(3), Step::DeletePod(0));
}

#[test]
fn a_cluster_that_has_long_been_down_gets_the_template_that_may_mend_it() {
    let down = Pod { is_outdated: true, is_running: true, unready_for: RECOVERY_TIME, ..Pod::default() };
    let mut nodes = Nodes { database: Database::Silent("no quorum".to_owned()), ..World::new(3).nodes };
    nodes.pods.values_mut().for_each(|pod| *pod = down.clone());
    assert_eq!(next_step(3, &nodes), Step::DeletePod(2));

    nodes.pods.get_mut(&0).unwrap().unready_for = SETTLING_TIME;
    assert!(matches!(next_step(3, &nodes), Step::Wait(_)));
}

#[test]
fn two_lost_volumes_do_not_wait_for_each_other_or_for_a_shrink() {
    let mut world = World::new(6);
    for ordinal in [1, 4] {
        world.broken.insert(ordinal);
        world.tick(ordinal);
        world.claim(ordinal).mark = Some(Mark::Replace);
    }
    for replicas in [6, 5] {
        assert_eq!(world.plan(replicas), Step::RemoveStore(4, world.stores.ids[&4]));
    }
}

#[test]
fn without_an_answer_no_running_node_stops_but_the_first_of_release_0_2() {
    let mut nodes = World::new(3).nodes;
    nodes.pods.values_mut().for_each(|pod| pod.is_outdated = true);
    nodes.database = Database::Silent("timeout".to_owned());
    assert!(matches!(next_step(3, &nodes), Step::Wait(_)));

    nodes.database = Database::WithoutApi;
    assert_eq!(next_step(3, &nodes), Step::DeletePod(2));
    nodes.pods.get_mut(&0).unwrap().ready_for = Some(SETTLING_TIME);
    assert!(matches!(next_step(3, &nodes), Step::Wait(_)));
}

#[test]
fn the_volumes_of_a_deleted_resource_all_get_pods() {
    assert_eq!(first_size(3, &World::new(5).nodes.claims), 5);
}
