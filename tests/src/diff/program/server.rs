//! Runs a program on one server, and records what happens.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::Result;
use futures::future::select_all;
use tokio::{task::JoinHandle, time::timeout};
use tokio_postgres::{Client, Config};

use super::{
    session::Session,
    step::{Action, Step, block_of},
};
use crate::{
    cluster::connect,
    diff::answer::Answer,
    lock_waits::{Dialect, waiting_pids},
    wait::Stopwatch,
};

/// A statement that neither ends nor waits for a lock within this time is considered hung.
const PATIENCE: Duration = Duration::from_secs(60);
/// How to poll for a lock wait that is expected: the interval, and how many consecutive polls must show the wait.
const EAGER_POLL: (Duration, usize) = (Duration::from_millis(8), 2);
/// How to confirm a lock wait at a step where PostgreSQL did not wait: (polling interval, number of polls that must
/// show the wait). The polls take long enough in total for FlareDB to detect a deadlock first.
const LAZY_POLL: (Duration, usize) = (Duration::from_millis(150), 3);

/// Creates the roles that programs use. Run once per server.
pub const ROLES: &str = "CREATE ROLE alice; CREATE ROLE bob";
/// The name of the extra session that reads all tables after the program has ended.
pub const INSPECTOR: char = 'z';

/// One event in the run of a program: a step has finished, or has begun to wait for a lock.
#[derive(Clone, Debug)]
pub struct Event {
    /// The step's position in [`Trace::steps`].
    pub step: usize,
    /// The step's answer, or `None` if the step has begun to wait for a lock.
    pub answer: Option<Answer>,
}

/// The record of one run of a program on one server: its steps, and their answers and lock waits.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    /// The steps that were run: the program itself, then a COMMIT for each open transaction, then a query of each table
    /// and sequence.
    pub steps: Vec<Step>,
    /// The completions and lock waits of the steps, in the order in which they happened.
    pub events: Vec<Event>,
    /// The qualified names of the tables and sequences that exist when the program ends, each with whether it is a
    /// table.
    pub relations: Vec<(String, bool)>,
}

impl Trace {
    /// The answer to a step, if it has ended.
    pub fn answer(&self, step: usize) -> Option<&Answer> {
        self.events.iter().filter(|event| event.step == step).find_map(|event| event.answer.as_ref())
    }

    /// The SQLSTATE of a step that has failed.
    pub fn error(&self, step: usize) -> Option<&str> {
        match self.answer(step)? {
            Answer::Refused(state, _) => Some(state),
            _ => None,
        }
    }

    /// Returns whether a step has waited for a lock.
    pub fn has_waited(&self, step: usize) -> bool {
        self.events.iter().any(|event| event.step == step && event.answer.is_none())
    }

    /// Returns whether a connection was lost or a statement hung.
    pub fn is_broken(&self) -> bool {
        self.events.iter().any(|event| matches!(event.answer, Some(Answer::Lost(_))))
    }
}

/// Settings that make PostgreSQL visit rows in a different order.
#[derive(Clone, Copy, Debug)]
pub struct Variant {
    /// The expression by which the tables' rows are physically sorted before each step.
    pub sort_key: &'static str,
    /// The planner methods to disable, named without their prefix: `seqscan` turns off `enable_seqscan`.
    pub disabled_methods: &'static [&'static str],
}

/// A database in which test programs run, on PostgreSQL or on FlareDB, with the connections to it.
pub struct Server {
    dialect: Dialect,
    config: Config,
    monitor: Client,
    sessions: BTreeMap<char, Arc<Session>>,
}

impl Server {
    /// Connects to the empty database of `connection`. On FlareDB, programs run in a separate database, `program`.
    pub async fn connect(dialect: Dialect, connection: &str) -> Result<Server> {
        let monitor = connect(connection).await?;
        let (setup, parameters) = match dialect {
            Dialect::Postgres => (include_str!("sort_rows.sql"), "options='-c deadlock_timeout=50ms'"),
            Dialect::FlareDb => (ROLES, "dbname=program"),
        };
        monitor.batch_execute(setup).await?;
        Ok(Server {
            dialect,
            config: format!("{connection} {parameters}").parse()?,
            monitor,
            sessions: BTreeMap::new(),
        })
    }

    /// Empties the database for the next program. On FlareDB it is recreated. On PostgreSQL the database and its
    /// connections are reused, because creating them takes longer than running a program.
    async fn reset(&mut self) -> Result<()> {
        for (name, session) in std::mem::take(&mut self.sessions) {
            if timeout(PATIENCE, session.discard()).await? && self.dialect == Dialect::Postgres {
                self.sessions.insert(name, session);
            }
        }

        let statements = match self.dialect {
            Dialect::Postgres => [
                "DROP SCHEMA IF EXISTS public, app CASCADE",
                "CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC",
            ],
            Dialect::FlareDb => ["DROP DATABASE IF EXISTS program WITH (FORCE)", "CREATE DATABASE program"],
        };
        for sql in statements {
            timeout(PATIENCE, self.monitor.batch_execute(sql)).await??;
        }
        Ok(())
    }

    /// Runs a test program in an empty database. Fails if the server cannot be reached or reset.
    ///
    /// `reference` is an earlier run of the program on PostgreSQL. It tells which relations to read at the end, and
    /// which statements are likely to wait for a lock.
    pub async fn run(
        &mut self,
        program: &[Step],
        reference: Option<&Trace>,
        variant: Option<Variant>,
    ) -> Result<Trace> {
        self.reset().await?;

        let mut steps = program.to_vec();
        let mut names: Vec<char> = program.iter().map(|step| step.session).chain([INSPECTOR]).collect();
        names.sort_unstable();
        names.dedup();
        for name in names {
            if !self.sessions.contains_key(&name) {
                self.sessions.insert(name, Arc::new(Session::connect(&self.config).await?));
            }
            for method in variant.iter().flat_map(|variant| variant.disabled_methods) {
                self.sessions[&name].query(&format!("SET enable_{method} = off")).await;
            }
            steps.push(Step::control(name, Action::Commit));
            if block_of(&steps, steps.len() - 1).is_none() {
                steps.pop();
            }
        }

        let mut scheduler = StepScheduler {
            server: self,
            reference_trace: reference,
            trace: Trace::default(),
            running_steps: Vec::new(),
        };
        scheduler.run(steps, variant).await?;

        let relations = match reference {
            Some(reference) => reference.relations.clone(),
            None => self.relations().await?,
        };
        let queries = relations.iter().map(|(name, is_table)| {
            if *is_table {
                Step::simple(INSPECTOR, format!("SELECT * FROM ONLY {name}"))
            } else {
                Step::simple(INSPECTOR, format!("SELECT last_value, is_called FROM {name}"))
            }
        });
        scheduler.run(queries.collect(), None).await?;
        Ok(Trace { relations, ..scheduler.trace })
    }

    async fn relations(&self) -> Result<Vec<(String, bool)>> {
        let sql = "SELECT format('%s.%I', relnamespace::regnamespace, relname), relkind <> 'S' FROM pg_class \
                   WHERE oid >= 16384 AND relkind IN ('r', 'm', 'S') AND relpersistence <> 't' ORDER BY 1";
        Ok(self.monitor.query(sql, &[]).await?.iter().map(|row| (row.get(0), row.get(1))).collect())
    }

    /// Runs `flaredb.check_table` on the tables of the last run. Describes the first table that fails the check.
    pub async fn check_integrity(&self, trace: &Trace) -> Option<String> {
        let first_query = trace.steps.len() - trace.relations.len();
        for (at, (name, is_table)) in trace.relations.iter().enumerate() {
            if !is_table || trace.error(first_query + at) == Some("42P01") {
                continue;
            }
            let sql = format!("SELECT * FROM flaredb.check_table('{name}')");
            match timeout(PATIENCE, self.sessions[&INSPECTOR].query(&sql)).await {
                Ok(Answer::Rows(_, rows)) if rows.is_empty() => {}
                Ok(answer) => return Some(format!("{sql}: {answer}")),
                Err(_) => return Some(format!("{sql}: no answer")),
            }
        }
        None
    }
}

struct StepScheduler<'a> {
    server: &'a Server,
    reference_trace: Option<&'a Trace>,
    trace: Trace,
    /// The steps that are still running: the position of each in the program, and the task that awaits its answer.
    running_steps: Vec<(usize, JoinHandle<Answer>)>,
}

impl StepScheduler<'_> {
    fn session(&self, step: usize) -> &Arc<Session> {
        &self.server.sessions[&self.trace.steps[step].session]
    }

    /// Runs `steps` in order, except that the steps of a session that is waiting for a lock are postponed.
    async fn run(&mut self, steps: Vec<Step>, variant: Option<Variant>) -> Result<()> {
        let mut queue: Vec<usize> = (self.trace.steps.len()..).take(steps.len()).collect();
        self.trace.steps.extend(steps);
        while !(self.trace.is_broken() || queue.is_empty() && self.running_steps.is_empty()) {
            let steps = &self.trace.steps;
            let is_idle =
                |&step: &usize| self.running_steps.iter().all(|(at, _)| steps[*at].session != steps[step].session);
            let next = queue.iter().position(is_idle).map(|at| queue.remove(at));
            if let Some(step) = next {
                if let Some(variant) = variant {
                    self.sort_rows(step, variant).await;
                }
                let session = Arc::clone(self.session(step));
                let Step { tree, action, .. } = steps[step].clone();
                let task = async move { session.send(&tree.sql(0), &action).await };
                self.running_steps.push((step, tokio::runtime::Handle::current().spawn(task)));
            }

            let mut events = self.wait_until_done_or_blocked(next).await?;
            events.sort_by_key(|event| (Some(event.step) != next, event.step));
            self.trace.events.extend(events);
        }
        Ok(())
    }

    /// Changes the physical order of the tables' rows before `step`, as `variant` specifies.
    ///
    /// Normally the step's own session sorts the rows. But if another session runs before its transaction ends, the
    /// sort's table locks would block that other session. The extra `INSPECTOR` session then does the sorting.
    async fn sort_rows(&self, step: usize, variant: Variant) {
        let steps = &self.trace.steps;
        let boundary = steps[step..].iter().find(|later| later.ends_block() || later.session != steps[step].session);
        let is_alone = boundary.is_some_and(|later| later.session == steps[step].session);
        let in_session = is_alone || block_of(steps, step).is_none();
        let session = if in_session { self.session(step) } else { &self.server.sessions[&INSPECTOR] };
        // Ignore the result. Sorting fails in an aborted transaction, but the row order does not matter there.
        session.query(&format!("SELECT tester.sort_rows('{}')", variant.sort_key)).await;
    }

    /// Collects answers until every step that is still running waits for a lock. `new_step` is the step that was just
    /// started. It is `None` if no step could start because of a deadlock; this then waits for at least one step to
    /// end.
    async fn wait_until_done_or_blocked(&mut self, new_step: Option<usize>) -> Result<Vec<Event>> {
        let mut events = Vec::new();
        let mut sightings = 0;
        let watch = Stopwatch::start();
        while !self.running_steps.is_empty() {
            let (interval, needed) = if self.expects_waits(new_step) { EAGER_POLL } else { LAZY_POLL };
            let first = select_all(self.running_steps.iter_mut().map(|(_, task)| task));
            let ended = timeout(interval.max(watch.elapsed() / 4), first).await.map(|(answer, at, _)| (answer, at));
            if let Ok((answer, at)) = ended {
                events.push(Event { step: self.running_steps.remove(at).0, answer: Some(answer?) });
                sightings = 0;
            } else if watch.elapsed() > PATIENCE {
                let answer = Some(Answer::Lost(format!("no answer within {PATIENCE:?}")));
                events.extend(self.running_steps.drain(..).map(|(step, _)| Event { step, answer: answer.clone() }));
            } else if new_step.is_some() || !events.is_empty() {
                let pids = timeout(PATIENCE, waiting_pids(&self.server.monitor, self.server.dialect)).await??;
                let all_wait = self.running_steps.iter().all(|(step, _)| pids.contains(&self.session(*step).pid));
                sightings = if all_wait { sightings + 1 } else { 0 };
                if sightings >= needed {
                    break;
                }
            }
        }

        let waiter = new_step.filter(|step| self.running_steps.iter().any(|(at, _)| at == step));
        events.extend(waiter.map(|step| Event { step, answer: None }));
        Ok(events)
    }

    /// Returns whether the running steps are expected to wait for locks, because they did so at the same point of the
    /// earlier run on PostgreSQL.
    fn expects_waits(&self, new_step: Option<usize>) -> bool {
        let Some(reference) = self.reference_trace.filter(|_| self.server.dialect == Dialect::FlareDb) else {
            return true;
        };
        let from_here = || reference.events.iter().skip_while(|event| Some(event.step) != new_step);
        let is_release = |event: &&Event| event.answer.is_some() && reference.has_waited(event.step);
        let released: Vec<usize> = from_here().skip(1).take_while(is_release).map(|event| event.step).collect();
        self.running_steps.iter().all(|(step, _)| reference.has_waited(*step) && !released.contains(step))
    }
}
