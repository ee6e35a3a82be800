//! A SQL session that takes its work from gRPC calls.
//!
//! Calls arrive concurrently and may be dropped at any time. So the session has a task of its own, which runs one job
//! after another, each to its end. A dropped call cancels its job. As on the SQL port, any error fails the transaction.

use std::{
    collections::{HashMap, VecDeque},
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use catalog::error::{Severity, SqlError, SqlResult, outside, sql_error};
use futures::{FutureExt, StreamExt, future::BoxFuture};
use gateway::cancel::CancelToken;
use interchange::Encoder;
use kv::Clock;
use memory::MemoryCharge;
use parking_lot::Mutex;
use platform::clock::{SystemClock, panic_message};
use prost::Message;
use session::{RowBatch, Session, Step, TransactionStatus};
use sql_port::{Phase, backlog::Backlog};
use table::spill::RecordStore;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};
use uuid::Uuid;

use super::{
    Port,
    results::{self, ResultSender, ResultStream},
    unread,
};

/// A session ends after this time without a call, and without progress in reading its result.
const IDLE_LIMIT: Duration = Duration::from_secs(30 * 60);
/// How long a query may go on computing a batch after the client has dropped its result. Within this time the query ends
/// without an error, and so without failing its transaction.
const RESULT_GRACE: Duration = Duration::from_secs(1);
/// The interval at which a cancel is repeated, because each new statement clears it.
const CANCEL_AGAIN_AFTER: Duration = Duration::from_millis(50);
/// The maximum number of endpoints that have not been fetched. Beyond it, the oldest is dropped.
const MAX_TICKETS: usize = 64;
/// The number of batches that a query computes before GetFlightInfo returns. Most errors therefore arrive with that call.
const FIRST_BATCHES: usize = 2;

type Job = Box<dyn FnOnce(&mut FlightSession) -> BoxFuture<'_, ()> + Send>;

/// The callers' side of a session.
pub(super) struct SessionHandle {
    /// The name of the role that has logged in, at that time.
    pub user: String,
    /// The oid of that role.
    pub role: u32,
    /// An empty charge of the session's resource group.
    pub group: MemoryCharge,
    jobs: mpsc::Sender<Job>,
    canceller: Canceller,
    /// The endpoints that have not been fetched, with their tickets. The oldest is first.
    tickets: Mutex<VecDeque<(Uuid, ResultStream)>>,
}

/// Cancels a session's work when nobody waits for it any more.
#[derive(Clone)]
struct Canceller {
    token: CancelToken,
    port: Arc<Port>,
}

/// Marks a piece of work as running, until it is dropped.
struct RunningWork(Arc<Mutex<bool>>);

/// Cancels a piece of work when it is dropped, if the work is still running after `grace`.
struct CancelOnDrop {
    is_running: Arc<Mutex<bool>>,
    grace: Duration,
    canceller: Canceller,
}

impl RunningWork {
    fn start(is_running: Arc<Mutex<bool>>) -> Self {
        *is_running.lock() = true;
        RunningWork(is_running)
    }
}

impl Drop for RunningWork {
    fn drop(&mut self) {
        *self.0.lock() = false;
    }
}

impl Canceller {
    fn on_drop(&self, grace: Duration) -> CancelOnDrop {
        CancelOnDrop { is_running: Arc::default(), grace, canceller: self.clone() }
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if !*self.is_running.lock() {
            return;
        }

        let is_running = Arc::clone(&self.is_running);
        let grace = self.grace;
        let token = self.canceller.token.clone();
        // The lock is held while cancelling, so that the cancel cannot hit the next job.
        let cancel = move || {
            let is_running = is_running.lock();
            if *is_running {
                token.cancel();
            }
            *is_running
        };

        self.canceller.port.tasks.run("Flight SQL cancel", async move {
            SystemClock.sleep(grace).await;
            while cancel() {
                SystemClock.sleep(CANCEL_AGAIN_AFTER).await;
            }
        });
    }
}

impl SessionHandle {
    /// Returns a handle for `sql`, and the future that serves it until the session ends.
    pub fn new(sql: Session, user: String, port: &Arc<Port>) -> (Arc<Self>, impl Future<Output = ()> + Send + use<>) {
        let (jobs, queue) = mpsc::channel(1);
        let canceller = Canceller { token: sql.cancel_token(), port: Arc::clone(port) };
        let database = sql.backend().database.id;
        let handle = SessionHandle {
            user,
            role: sql.backend().role,
            group: sql.backend().resources.memory_charge(),
            jobs,
            canceller: canceller.clone(),
            tickets: Mutex::default(),
        };

        let session = FlightSession {
            sql,
            queue: handle.jobs.downgrade(),
            canceller,
            statement_start: None,
            result: None,
            parameters: HashMap::new(),
            transaction: None,
            last_id: 0,
            is_closed: false,
        };

        let serving = session.serve(queue, port.sql_listener.watch_phase());
        (Arc::new(handle), catalog::user_types::in_session(database, serving.boxed()))
    }

    /// Runs `work` in the session, after all earlier work. Outside of a transaction block, it is one transaction.
    pub async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut FlightSession) -> BoxFuture<'_, SqlResult<T>> + Send + 'static,
    ) -> SqlResult<T> {
        let cancel = self.canceller.on_drop(Duration::ZERO);
        let is_running = Arc::clone(&cancel.is_running);
        let (reply, answer) = oneshot::channel();
        let job: Job = Box::new(move |session| {
            Box::pin(async move {
                let running = RunningWork::start(is_running);
                if !reply.is_closed() {
                    session.canceller.token.reset();
                    let outcome = AssertUnwindSafe(work(session)).catch_unwind().await;
                    let outcome = session.after_panic(outcome);
                    let outcome = if session.result.is_some() { outcome } else { session.end_work(outcome).await };
                    drop(running);
                    drop(reply.send(outcome));
                }
            })
        });

        let end = || self.canceller.token.check_terminated().err().unwrap_or_else(SqlError::terminated);
        self.jobs.send(job).await.map_err(|_| end())?;
        answer.await.map_err(|_| end())?
    }

    /// Keeps a result until the client fetches it, and returns its ticket, which nobody can guess.
    pub fn issue_ticket(&self, result: ResultStream) -> Bytes {
        let ticket = Uuid::new_v4();
        let mut tickets = self.tickets.lock();
        if tickets.len() >= MAX_TICKETS {
            tickets.pop_front();
        }
        tickets.push_back((ticket, result));
        Bytes::copy_from_slice(ticket.as_bytes())
    }

    /// Removes and returns the result of a ticket, if this session has it.
    pub fn take_result(&self, ticket: &[u8]) -> Option<ResultStream> {
        let ticket = Uuid::from_slice(ticket).ok()?;
        let mut tickets = self.tickets.lock();
        let at = tickets.iter().position(|entry| entry.0 == ticket)?;
        tickets.remove(at).map(|entry| entry.1)
    }

    /// Completes once the session takes no more calls.
    pub async fn await_end(&self) {
        self.jobs.closed().await;
    }

    /// Ends the session, because its client is gone.
    pub fn lose_client(&self) {
        self.canceller.token.lose_client();
    }
}

/// The result of the running statement.
struct OpenResult {
    encoder: Encoder,
    sender: ResultSender,
    _running: RunningWork,
}

/// A session with the state that Flight SQL adds.
pub(super) struct FlightSession {
    pub sql: Session,
    /// The queue of jobs, for seeing whether one waits.
    queue: mpsc::WeakSender<Job>,
    canceller: Canceller,
    /// When the running statement began.
    statement_start: Option<Instant>,
    result: Option<OpenResult>,
    /// The parameter values for the next execution of each prepared statement, and their charge, by name.
    pub parameters: HashMap<String, (Vec<Option<Bytes>>, MemoryCharge)>,
    /// The id of the transaction that BeginTransaction has begun.
    pub transaction: Option<String>,
    /// The number in the latest id of a prepared statement or transaction.
    pub last_id: u64,
    /// Whether the session ends after its current job.
    pub is_closed: bool,
}

impl FlightSession {
    async fn serve(mut self, mut jobs: mpsc::Receiver<Job>, mut phase: watch::Receiver<Phase>) {
        self.sql.rest();
        while !self.is_closed {
            let is_at_rest = self.result.is_none() && self.sql.status() == TransactionStatus::Idle;
            let is_over = |phase: &Phase| *phase == Phase::Closing || (*phase == Phase::Draining && is_at_rest);
            let idle = self.sql.idle_limit().filter(|_| self.result.is_none());
            let idle = idle.unwrap_or_else(|| SystemClock.sleep(IDLE_LIMIT).map(|()| SqlError::idle_session()).boxed());
            let batches = self.result.as_ref().map(|result| result.sender.batches.clone());
            let token = self.sql.cancel_token();

            // The next job, or `None` if the client has room for a batch or has dropped the result.
            let event = tokio::select! {
                biased;
                error = token.terminated() => Err(error),
                _ = phase.wait_for(is_over) => Err(SqlError::terminated()),
                Some(_) = async { Some(batches?.reserve().await.is_ok()) } => Ok(None),
                job = jobs.recv() => job.map(Some).ok_or_else(SqlError::terminated),
                error = idle => Err(error),
            };

            match event {
                Ok(None) => self.continue_result(None).await,
                Ok(Some(job)) => {
                    let store = self.result.is_some().then(|| RecordStore::new(&self.sql.spill_space()));
                    self.continue_result(store).await;
                    job(&mut self).await;
                }
                Err(error) => {
                    self.sql.count_abnormal_end(Some(&error));
                    token.terminate(error);
                    break;
                }
            }
        }

        drop((jobs, self.result.take()));
        self.sql.close().await;
    }

    /// Returns whether another call waits for the session.
    pub fn has_waiting_call(&self) -> bool {
        self.queue.upgrade().is_some_and(|queue| queue.capacity() == 0)
    }

    /// Runs `convert`, which a cancel or a lack of memory interrupts also while no statement runs.
    pub fn interruptibly<T>(&self, convert: impl FnOnce() -> SqlResult<T>) -> SqlResult<T> {
        let token = self.sql.cancel_token();
        Ok(memory::bounded(move || token.check().is_err(), || convert().map_err(outside))?)
    }

    fn after_panic<T>(&mut self, outcome: std::thread::Result<SqlResult<T>>) -> SqlResult<T> {
        outcome.unwrap_or_else(|panic| {
            tracing::error!(panic = panic_message(&*panic), "a statement panicked");
            self.result = None;
            Err(self.sql.recover_from_panic())
        })
    }

    /// Ends a job or a result like a Sync message: commits an implicit transaction, or fails the transaction.
    async fn end_work<T>(&mut self, outcome: SqlResult<T>) -> SqlResult<T> {
        self.log_statement(outcome.as_ref().err());
        if outcome.is_err() {
            self.sql.fail_message(true);
            self.sql.await_lock_release().await;
        }

        self.sql.close_portal("");
        let synced = AssertUnwindSafe(self.sql.sync().boxed()).catch_unwind().await;
        let synced = self.after_panic(synced);

        // Flight has no messages for these.
        drop((self.sql.take_notices(), self.sql.take_parameter_changes(), self.sql.backend().take_notifications()));
        self.sql.rest();

        let outcome = outcome.and_then(|value| synced.map(|()| value));
        if let Err(error) = &outcome {
            self.canceller.port.sql_listener.counters().errors.fetch_add(1, Ordering::Relaxed);
            self.sql.count_error(error);
            self.is_closed |= error.severity == Severity::Fatal;
        }
        outcome
    }

    fn log_statement(&mut self, error: Option<&SqlError>) {
        let Some(elapsed) = self.statement_start.take().map(|start| start.elapsed()) else { return };
        let counters = self.canceller.port.sql_listener.counters();
        counters.statements.fetch_add(1, Ordering::Relaxed);
        counters.statement_seconds.observe(elapsed.as_secs_f64());
        self.sql.log().duration(Some(""), elapsed, error);
    }

    /// Starts the prepared statement `name` in the unnamed portal. With `last`, a statement outside of a transaction
    /// commits by itself, and is retried after a conflict.
    pub async fn start(&mut self, name: &str, parameters: Vec<Option<Bytes>>, last: bool) -> SqlResult<()> {
        self.log_statement(None);
        if self.sql.client_encoding().converts() && !parameters.is_empty() {
            return Err(SqlError::unsupported("a parameter in Flight SQL with a client_encoding other than UTF8"));
        }
        self.sql.bind("", name, &[], parameters, &[]).boxed().await?;
        self.sql.request_batches("");
        self.statement_start = Some(Instant::now());
        self.sql.execute("", 0, last).await
    }

    /// Returns the next rows of the running statement, or at its end the number in its command tag.
    pub async fn next_rows(&mut self) -> SqlResult<Result<RowBatch, i64>> {
        match self.sql.next().await? {
            Some(Step::Rows(rows)) => Ok(Ok(rows)),
            Some(Step::Done(tag)) => Ok(Err(tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0))),
            Some(Step::Empty) | None => Ok(Err(0)),
            Some(_) => Err(sql_error!(FEATURE_NOT_SUPPORTED, "Flight SQL has no STDIN or STDOUT for COPY")
                .with_hint("Use a query, or bulk ingest.")),
        }
    }

    /// Makes the running statement's rows a result, and computes its first batches.
    pub async fn open_result(&mut self, encoder: Encoder) -> SqlResult<ResultStream> {
        let (sender, stream) = results::channel(encoder.schema());
        let mut backlog = self.new_backlog();
        let mut queued_bytes = 0;
        for _ in 0..FIRST_BATCHES {
            let Ok(rows) = self.next_rows().await? else {
                drop(sender.end.send(Ok(None)));
                return Ok(unread::watch(stream, backlog, &self.canceller.port.tasks));
            };
            let messages = results::messages(&rows.to_arrow(&encoder)?)?;
            queued_bytes += messages.iter().map(Message::encoded_len).sum::<usize>();
            backlog.grow_to(queued_bytes)?;
            drop(sender.batches.try_send(messages));
        }
        backlog.grow_to(unread::running_bytes(queued_bytes / FIRST_BATCHES))?;

        let cancel = self.canceller.on_drop(RESULT_GRACE);
        self.result =
            Some(OpenResult { encoder, sender, _running: RunningWork::start(Arc::clone(&cancel.is_running)) });
        Ok(unread::watch(stream.inspect(move |_| _ = &cancel).boxed(), backlog, &self.canceller.port.tasks))
    }

    fn new_backlog(&self) -> Backlog {
        Backlog::of_results(self.sql.backend().resources.memory_charge())
    }

    /// Makes the running statement's rows a result, and computes all of it into memory and temporary files.
    pub async fn store_result(&mut self, encoder: Encoder) -> SqlResult<ResultStream> {
        let (sender, stream) = results::channel(encoder.schema());
        let mut store = RecordStore::new(&self.sql.spill_space());
        while let Ok(rows) = self.next_rows().await? {
            let messages = results::messages(&rows.to_arrow(&encoder)?)?;
            messages.iter().try_for_each(|message| store.push(&message.encode_to_vec()))?;
        }
        drop(sender.end.send(Ok(Some(store))));
        Ok(stream)
    }

    /// Sends the next batch of the open result, if there is one. With a `store`, puts all remaining batches there.
    async fn continue_result(&mut self, mut store: Option<RecordStore>) {
        let Some(result) = self.result.take() else { return };
        let work = async {
            while !result.sender.batches.is_closed()
                && let Ok(rows) = self.next_rows().await?
            {
                let messages = results::messages(&rows.to_arrow(&result.encoder)?)?;
                let Some(store) = &mut store else {
                    // The channel has room, or else is closed.
                    drop(result.sender.batches.try_send(messages));
                    return Ok(false);
                };
                for message in &messages {
                    store.push(&message.encode_to_vec())?;
                }
            }
            Ok(true)
        };

        let outcome = AssertUnwindSafe(work).catch_unwind().await;
        match self.after_panic(outcome) {
            Ok(false) => self.result = Some(result),
            has_ended => {
                let OpenResult { sender, _running: running, .. } = result;
                drop(running);
                drop(sender.end.send(self.end_work(has_ended.map(|_| store)).await));
            }
        }
    }
}
