//! One run of a scenario: its actors, the steps that can come next, and the verdict at its end.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{channel::oneshot, future::poll_fn};
use isolation_checker::{Guarantee, Outcome, Transaction, Verdict};
use kv::{Client, ClientConfig, Reply, Service, planted::PlantedSlot};
use parking_lot::Mutex;
use prost::Message as _;
use proto::{
    Batch, KeyRange, StoreId,
    wire::{KvRequest, kv_request, kv_response},
};
use raftstore::{Target, engine::memory::MemoryEngine};

use crate::{
    Scenario,
    drivers::{Host, Network, Replicas, SharedWorld},
    executor::Executor,
    program::{Action, Mode, Program, Record, Session, create_rows},
    step::{Fault, LEASE_TIME, Step, TIMEOUT},
    world::{Actor, ClientId, Content, Message, OLD_LEADER, ROWS, STORES, Timer, World, index_of},
};

/// A run with more steps counts as one that never ends.
pub const MAX_STEPS: usize = 400;

/// The last client, which runs when all others have ended.
const AUDITOR: Program = Program { name: "auditor", mode: Mode::Block, node: None, actions: &[Action::Read(&ROWS)] };

struct Store {
    replicas: Arc<Replicas>,
    service: Service,
}

/// A client's transaction, with the numbers of the steps in which it began and ended.
struct Participant {
    program: Program,
    record: Arc<Mutex<Record>>,
    began: Option<u64>,
    ended: Option<u64>,
}

pub struct Run {
    scenario: &'static Scenario,
    plant: PlantedSlot,
    world: SharedWorld,
    tasks: Executor,
    stores: [Store; 2],
    participants: Vec<Participant>,
    step_count: u64,
    /// The regions that are still to be transferred, in order.
    transfers: &'static [usize],
    /// Whether an old leader is still at its handover.
    is_handing_over: Arc<AtomicBool>,
    has_had_fault: bool,
    /// The time that has passed because someone has waited for it.
    waited: Duration,
}

impl Run {
    /// Creates the rows, and starts the scenario's clients. No message of theirs has arrived yet.
    pub fn start(scenario: &'static Scenario, plant: PlantedSlot) -> Self {
        let world = Arc::new(Mutex::new(World::new()));
        let stores = STORES.map(|store| {
            let host = Arc::new(Host { world: world.clone(), actor: Actor::Store(store) });
            let replicas = Arc::new(Replicas { host: host.clone(), store, engine: MemoryEngine::new() });
            let service = Service::new(replicas.clone(), host.clone(), host.clone(), host, None).plant(plant);
            Store { replicas, service }
        });
        let mut run = Run {
            scenario,
            plant,
            world,
            tasks: Executor::default(),
            stores,
            participants: Vec::new(),
            step_count: 0,
            transfers: scenario.transfers,
            is_handing_over: Arc::default(),
            has_had_fault: false,
            waited: Duration::ZERO,
        };

        let founder = run.connect(scenario.programs.len(), None);
        run.spawn(async move { create_rows(&founder).await.expect("the rows are created without faults") });
        run.run_tasks();
        run.deliver_all();

        for program in scenario.programs {
            run.begin(*program);
        }
        run
    }

    fn connect(&self, id: ClientId, node: Option<StoreId>) -> Client {
        let host = Arc::new(Host { world: self.world.clone(), actor: Actor::Client(id) });
        let local_store = node.map(|store| (store, self.stores[index_of(store)].service.clone()));
        let network = Arc::new(Network { host: host.clone(), client: id, local_store });
        let disabled_shortcuts = self.scenario.disabled_shortcuts.iter().copied().collect();
        let config = ClientConfig { plant: self.plant, disabled_shortcuts, ..ClientConfig::default() };
        let client = Client::with_config(network, host.clone(), host.clone(), host, config);

        if let Some(store) = node {
            let is_restart = false;
            self.stores[index_of(store)].service.serve_client(&client, is_restart);
        }
        client
    }

    fn begin(&mut self, program: Program) {
        let id = self.participants.len();
        let record = Arc::new(Mutex::new(Record { operations: Vec::new(), outcome: Outcome::Fail, has_ended: false }));
        let session = Session { client: self.connect(id, program.node), number: id as u8 + 1, record: record.clone() };
        self.participants.push(Participant { program, record, began: None, ended: None });

        self.spawn(async move {
            session.client.regions(&KeyRange::default()).await.expect("PD knows the regions");
            session.run(program).await;
        });
        self.run_tasks();
    }

    /// Returns whether all transactions have ended, or their clients have died.
    pub fn is_over(&self) -> bool {
        self.participants.iter().all(|participant| participant.ended.is_some())
    }

    pub fn fingerprint(&self) -> u64 {
        self.world.lock().fingerprint()
    }

    pub fn describe(&self, step: Step) -> String {
        step.describe(&self.world.lock(), self.scenario.programs)
    }

    /// Returns the steps that are no faults, each with the client that it serves. A client's steps come in their usual
    /// order: the stores finish their work for it, and then its requests arrive as they were sent.
    pub fn ordinary_steps(&self) -> Vec<(Step, Option<ClientId>)> {
        let world = self.world.lock();
        let mut deliverable = Vec::from_iter(world.messages.iter().enumerate());
        // A log commits its entries in order.
        deliverable.retain(|(index, message)| match message.content {
            Content::Proposal { region, .. } => {
                !world.messages[..*index].iter().any(|earlier| is_entry_of(earlier, region))
            }
            _ => true,
        });
        deliverable.sort_by_key(|(_, message)| (message.is_abandoned(), message.is_from_client()));

        // A handover has its effect also when its sender has given up.
        let served_client =
            |message: &Message| (!message.is_abandoned() || message.client == OLD_LEADER).then_some(message.client);
        let mut steps = Vec::from_iter(
            deliverable.into_iter().map(|(index, message)| (Step::Deliver(index), served_client(message))),
        );
        if is_grace_period_awaited(&world) {
            steps.push((Step::Wait(LEASE_TIME), None));
        } else if steps.is_empty() {
            steps.push((Step::Wait(TIMEOUT), None));
        }
        steps
    }

    /// Returns the scenario's next transfer, if it can happen now.
    pub fn next_transfer(&self) -> Option<Step> {
        let region = self.transfers.first().filter(|_| !self.is_handing_over.load(Ordering::SeqCst))?;
        Some(Step::Transfer(*region))
    }

    /// Returns the faults that can happen now.
    pub fn faults(&self) -> Vec<Fault> {
        if !self.scenario.transfers.is_empty() {
            return self.handover_faults();
        }

        let world = self.world.lock();
        let mut faults = vec![Fault::Delay(LEASE_TIME), Fault::Delay(2 * TIMEOUT)];
        for (index, message) in world.messages.iter().enumerate() {
            if matches!(message.content, Content::Request { .. }) && !message.is_abandoned() {
                faults.extend([Fault::LoseReply(index), Fault::Abandon(index)]);
            }
        }

        for region in 0..world.groups.len() {
            faults.push(Fault::NewLeader { region, keeps_entries: false });
            if world.messages.iter().any(|message| is_entry_of(message, region)) {
                faults.push(Fault::NewLeader { region, keeps_entries: true });
            }
        }

        // A client that has its answer may still owe the second phase.
        for (client, participant) in self.participants.iter().enumerate() {
            let is_busy = participant.ended.is_none() || world.messages.iter().any(|sent| is_sent_by(sent, client));
            if participant.program.writes() && participant.began.is_some() && is_busy && !world.is_dead[client] {
                faults.push(Fault::Kill(client));
            }
        }
        faults
    }

    /// Returns the faults that make a handover in flight come late, twice, never, or to the wrong leader. The scenarios
    /// without transfers have the others. Two transfers have too many schedules for any fault.
    fn handover_faults(&self) -> Vec<Fault> {
        let handover = self.world.lock().messages.iter().position(|sent| is_sent_by(sent, OLD_LEADER));
        let (Some(index), &[region]) = (handover, self.scenario.transfers) else { return Vec::new() };
        vec![
            Fault::Delay(2 * TIMEOUT),
            Fault::LoseReply(index),
            Fault::Kill(OLD_LEADER),
            Fault::NewLeader { region, keeps_entries: false },
        ]
    }

    /// Takes `step`, and runs all tasks until they wait again.
    pub fn take(&mut self, step: Step) {
        self.step_count += 1;
        let is_progress = match step {
            Step::Deliver(index) => self.deliver(index),
            Step::Wait(time) => {
                self.waited += time;
                self.pass_time(time);
                true
            }
            Step::Transfer(region) => {
                self.transfer(region);
                true
            }
            Step::Fault(fault) => {
                self.has_had_fault = true;
                self.inject(fault);
                true
            }
        };
        self.run_tasks();

        if is_progress {
            self.wake_timers(|timer| timer.due.is_none());
            self.run_tasks();
        }

        let is_dead = self.world.lock().is_dead;
        for (participant, is_dead) in self.participants.iter_mut().zip(is_dead) {
            if is_dead || participant.record.lock().has_ended {
                participant.ended.get_or_insert(self.step_count);
            }
        }
    }

    /// Lets a message arrive. Returns whether that has changed stored data.
    fn deliver(&mut self, index: usize) -> bool {
        let Message { client, content } = self.world.lock().messages.remove(index);
        self.note_beginning(client);
        match content {
            Content::Timestamp { sender, reply } => {
                let mut world = self.world.lock();
                let ts = world.issue_timestamp();
                // An actor may have several such requests in flight, and it matters which one is answered.
                let is_earlier = |message: &&Message| matches!(message.content, Content::Timestamp { sender: other, .. } if other == sender);
                let position = world.messages[..index].iter().filter(is_earlier).count();
                world.record_input(sender, (position, ts.0));
                _ = reply.send(ts);
                false
            }
            Content::Request { store, request, reply } => {
                self.serve(client, store, *request, reply);
                false
            }
            Content::Proposal { region, batch, reply } => {
                self.apply(region, &batch);
                _ = reply.send(Ok(()));
                true
            }
        }
    }

    /// A transaction begins as late as it can: when its first message arrives. It must follow those that have ended.
    fn note_beginning(&mut self, client: ClientId) {
        if self.participants.get(client).is_some_and(|participant| participant.began.is_none()) {
            self.participants[client].began = Some(self.step_count);
            let have_ended = Vec::from_iter(self.participants.iter().map(|other| other.ended.is_some()));
            self.world.lock().record_input(Actor::Client(client), have_ended);
        }
    }

    fn serve(&mut self, client: ClientId, store: StoreId, request: KvRequest, reply: Option<oneshot::Sender<Reply>>) {
        let request_bytes = request.encode_to_vec();
        let is_awaited = reply.as_ref().is_some_and(|reply| !reply.is_canceled());
        self.world.lock().record_input(Actor::Store(store), (client, &request_bytes, is_awaited));

        // A store answers this request from the reads that its node's client has tracked.
        let neighbour = self.participants.iter().position(|participant| participant.program.node == Some(store));
        if let (Some(kv_request::Body::Reorder(_)), Some(neighbour)) = (&request.body, neighbour) {
            self.world.lock().record_shared_state([Actor::Store(store), Actor::Client(neighbour)]);
        }

        let service = self.stores[index_of(store)].service.clone();
        let world = self.world.clone();
        self.spawn(async move {
            let mut call = pin!(service.call(request));
            let answer = poll_fn(|context| {
                world.lock().served_client = client;
                call.as_mut().poll(context)
            })
            .await;

            if let Some(reply) = reply.filter(|reply| !reply.is_canceled()) {
                let mut world = world.lock();
                world.record_input(Actor::Client(client), (request_bytes, answer.response.encode_to_vec()));
                world.is_polling[client] = matches!(answer.response.body, Some(kv_response::Body::CheckTxn(_)));
                _ = reply.send(answer);
            }
        });
    }

    /// Applies a committed entry on both replicas.
    fn apply(&self, region: usize, batch: &Batch) {
        for store in &self.stores {
            kv::local::apply_batch(&store.replicas.engine, batch.clone()).expect("a leader proposes valid batches");
        }

        let mut world = self.world.lock();
        world.groups[region].applied.0 += 1;
        let leader = world.groups[region].leader;
        world.record_input(Actor::Store(leader), region);
    }

    fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::LoseReply(index) => {
                self.abandon(index);
                self.deliver(index);
            }
            Fault::Abandon(index) => self.abandon(index),
            Fault::NewLeader { region, keeps_entries } => self.elect(region, keeps_entries),
            Fault::Delay(time) => self.pass_time(time),
            Fault::Kill(client) => {
                let mut world = self.world.lock();
                world.is_dead[client] = true;
                world.messages.retain(|message| !is_sent_by(message, client));
                world.record_input(Actor::Client(client), "dies");
            }
        }
    }

    /// Tells the sender of a request that it gets no reply.
    fn abandon(&self, index: usize) {
        let mut world = self.world.lock();
        let Message { client, content: Content::Request { request, reply, .. } } = &mut world.messages[index] else {
            unreachable!("only a request has a reply to lose")
        };
        *reply = None;

        let input = request.encode_to_vec();
        let client = *client;
        world.is_polling[client] = false;
        world.record_input(Actor::Client(client), input);
    }

    /// Runs a planned transfer until its handover is in flight. The entries in flight commit, and their proposers do
    /// not learn of it.
    fn transfer(&mut self, region: usize) {
        let (leader, target) = {
            let mut world = self.world.lock();
            world.record_input_of_all("transfer");
            let group = &world.groups[region];
            (group.leader, Target { region: group.region.id, epoch: group.region.epoch, term: None })
        };
        self.transfers = &self.transfers[1..];
        self.is_handing_over.store(true, Ordering::SeqCst);

        let service = self.stores[index_of(leader)].service.clone();
        let client = self.connect(OLD_LEADER, None);
        let is_handing_over = self.is_handing_over.clone();
        let (report_election, elected) = oneshot::channel::<()>();
        self.spawn(async move {
            let election = async {
                _ = elected.await;
                Ok(())
            };
            if let Ok(leader_move) = service.begin_move(&client, &target).await {
                _ = leader_move.transfer(STORES[1 - index_of(leader)], election).await;
            }
            is_handing_over.store(false, Ordering::SeqCst);
        });

        // Without its announcement a transfer does not begin, so that message arrives in this step.
        let announcement = self.world.lock().messages.len();
        self.run_tasks();
        assert_eq!(self.world.lock().messages.len(), announcement + 1, "a transfer begins with its announcement");
        self.deliver(announcement);
        self.run_tasks();

        let keeps_entries = true;
        self.elect(region, keeps_entries);
        self.run_tasks();
        _ = report_election.send(());
    }

    fn elect(&mut self, region: usize, keeps_entries: bool) {
        let entries = Vec::from_iter(self.world.lock().messages.extract_if(.., |message| is_entry_of(message, region)));
        for entry in entries.iter().filter(|_| keeps_entries) {
            if let Content::Proposal { batch, .. } = &entry.content {
                self.apply(region, batch);
            }
        }

        let mut world = self.world.lock();
        world.record_input_of_all((region, keeps_entries));
        let now = world.now;
        let group = &mut world.groups[region];
        group.leader = STORES[1 - index_of(group.leader)];
        group.term.0 += 1;
        group.applied.0 += 1;
        group.elected_at = Some(now);
    }

    fn pass_time(&mut self, time: Duration) {
        let now = self.world.lock().now + time;
        self.world.lock().now = now;
        self.world.lock().record_input_of_all(time);
        self.wake_timers(|timer| timer.due.is_some_and(|due| due <= now));
    }

    fn wake_timers(&self, is_due: impl Fn(&Timer) -> bool) {
        let mut world = self.world.lock();
        world.timers.retain(|timer| !timer.wake.is_canceled());
        for timer in Vec::from_iter(world.timers.extract_if(.., |timer| is_due(timer))) {
            world.record_input(timer.owner, "wakes");
            _ = timer.wake.send(());
        }
    }

    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(Box::pin(task));
    }

    fn run_tasks(&mut self) {
        loop {
            self.tasks.run_until_idle();
            let new_tasks = std::mem::take(&mut self.world.lock().new_tasks);
            if new_tasks.is_empty() {
                return;
            }
            for task in new_tasks {
                self.tasks.spawn(task);
            }
        }
    }

    /// Delivers the messages in the order of their sending, until none is in flight and all transactions have ended.
    fn deliver_all(&mut self) {
        for _ in 0..MAX_STEPS {
            if self.is_over() && self.world.lock().messages.is_empty() {
                return;
            }
            self.take(self.ordinary_steps()[0].0);
        }
        panic!("the messages do not end");
    }

    /// Checks that no transaction has noticed the transfers.
    fn assert_undisturbed(&self) {
        for Participant { program, record, .. } in &self.participants {
            assert_eq!(record.lock().outcome, Outcome::Ok, "{} commits, because there was no fault", program.name);
        }
        assert!(self.waited < 2 * TIMEOUT, "nobody waits for a lock to expire, because there was no fault");
    }

    /// Reads all rows once more, and judges what the clients have seen. The run must be over.
    pub fn verdict(&mut self) -> Verdict {
        if !self.scenario.transfers.is_empty() && !self.has_had_fault {
            self.assert_undisturbed();
        }
        self.deliver_all();
        self.begin(AUDITOR);
        self.deliver_all();

        let transactions = Vec::from_iter(self.participants.iter().zip(0..).map(|(participant, session)| {
            let record = participant.record.lock();
            let returned_ns = participant.ended.expect("the run is over");
            let invoked_ns = participant.began.unwrap_or(returned_ns);
            Transaction {
                session,
                invoked_ns,
                returned_ns,
                outcome: record.outcome,
                operations: record.operations.clone(),
            }
        }));
        assert_eq!(
            transactions.last().map(|audit| audit.outcome),
            Some(Outcome::Ok),
            "the rows can be read at the end"
        );

        let anomalies = isolation_checker::append::check(&transactions).expect("each client appends its own number");
        Verdict::new(&transactions, Guarantee::in_real_time(self.scenario.level), anomalies)
    }
}

impl Drop for Run {
    /// Tasks hold the world, which holds the tasks that have not started. Dropping a task may start another.
    fn drop(&mut self) {
        self.tasks = Executor::default();
        loop {
            let tasks = std::mem::take(&mut self.world.lock().new_tasks);
            if tasks.is_empty() {
                return;
            }
        }
    }
}

fn is_entry_of(message: &Message, region: usize) -> bool {
    matches!(message.content, Content::Proposal { region: other, .. } if other == region)
}

fn is_sent_by(message: &Message, client: ClientId) -> bool {
    message.client == client && message.is_from_client()
}

/// Returns whether a new leader has a request that waits for a timer within its grace period.
fn is_grace_period_awaited(world: &World) -> bool {
    world.groups.iter().any(|group| {
        let Some(end) = group.elected_at.map(|elected_at| elected_at + LEASE_TIME) else { return false };
        let is_awaited = |timer: &Timer| timer.due.is_some_and(|due| due <= end) && !timer.wake.is_canceled();
        world.timers.iter().any(|timer| timer.owner == Actor::Store(group.leader) && is_awaited(timer))
    })
}
