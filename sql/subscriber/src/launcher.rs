//! Starts and stops the subscription workers of one node. Every node tries to run every enabled subscription, and the
//! one that gets the subscription's origin does.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use catalog::{
    Database, Object, SessionRef,
    error::{SqlError, SqlResult},
    subscription::origin_name,
};
use futures::{FutureExt, channel::oneshot, future::BoxFuture};
use gateway::{
    Gateway,
    cancel::CancelToken,
    config::Startup,
    launcher::{LaunchPlan, Launcher, run_launcher},
    liveness::LivenessRule,
    thread,
};
use replication::subscription::{
    self,
    origin::{self, Origin},
    state,
};
use session::{ApplyRole, Session, SqlNode};

use super::worker::{Worker, apply_role};

/// The name of the service's standing task.
pub const TASK_NAME: &str = "subscriptions";

/// How often a node looks for subscriptions whose worker has ended. A change of the catalog is noticed at once.
const POLL: Duration = Duration::from_millis(500);
/// The pause before a new worker starts after a lost connection or the like.
const TRANSIENT_PAUSE: Duration = Duration::from_millis(500);
/// The pause before a new worker starts after a conflict: PostgreSQL's `wal_retrieve_retry_interval`.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// The settings of a worker's session, whatever the defaults of its role and database are.
const SETTINGS: [(&str, &str); 14] = [
    ("role", "none"),
    ("session_replication_role", "replica"),
    ("search_path", ""),
    ("client_encoding", "UTF8"),
    ("extra_float_digits", "3"),
    ("datestyle", "ISO"),
    ("intervalstyle", "postgres"),
    ("array_nulls", "on"),
    ("xmloption", "content"),
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_read_only", "off"),
    ("statement_timeout", "0"),
    ("transaction_timeout", "0"),
    ("lock_timeout", "0"),
];

/// An enabled subscription. A worker runs for as long as all of this stays the same.
#[derive(Clone, PartialEq, Eq)]
struct EnabledSubscription {
    database: Database,
    object: Object,
    owner: u32,
}

/// A worker on this node.
struct RunningWorker {
    subscription: EnabledSubscription,
    cancel: CancelToken,
    /// Completes when the worker has ended.
    exit_receiver: oneshot::Receiver<()>,
}

/// Runs this node's share of the subscription workers. Terminates them and returns once `stop` completes. While the
/// node is cut off, it runs none.
pub fn run(node: Arc<SqlNode>, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    let gateway = Arc::clone(node.gateway());
    run_launcher(gateway, Box::new(SubscriptionLauncher { node, workers: BTreeMap::new() }), stop)
}

/// Workers are tasks of their own, and not jobs of a launch plan, because a terminated worker must still release its
/// origin.
struct SubscriptionLauncher {
    node: Arc<SqlNode>,
    /// By the id of the subscription.
    workers: BTreeMap<u32, RunningWorker>,
}

impl Launcher for SubscriptionLauncher {
    fn name(&self) -> &'static str {
        TASK_NAME
    }

    fn catalog_delay(&self) -> Duration {
        Duration::ZERO
    }

    fn launch(&mut self) -> BoxFuture<'_, LaunchPlan> {
        Box::pin(async move {
            let gateway = self.node.gateway();
            let desired =
                if gateway.check_connected().is_ok() { enabled_subscriptions(gateway).await } else { Ok(Vec::new()) };
            let Ok(desired) = desired else { return LaunchPlan::repeat_after(POLL) };
            self.terminate_all_except(&desired);

            for subscription in desired {
                let id = subscription.object.id;
                if self.workers.contains_key(&id) {
                    continue;
                }
                match try_start(&self.node, &subscription).await {
                    Ok(Some(worker)) => {
                        self.workers.insert(id, worker);
                    }
                    Ok(None) => {}
                    Err(error) => {
                        tracing::info!(subscription = subscription.object.name, %error, "no worker was started")
                    }
                }
            }
            LaunchPlan::repeat_after(POLL)
        })
    }
}

impl Drop for SubscriptionLauncher {
    fn drop(&mut self) {
        self.terminate_all_except(&[]);
    }
}

impl SubscriptionLauncher {
    /// Forgets the workers that have ended, and terminates those whose subscription is not in `desired`.
    fn terminate_all_except(&mut self, desired: &[EnabledSubscription]) {
        self.workers.retain(|_, worker| worker.exit_receiver.try_recv() == Ok(None));
        for worker in self.workers.values().filter(|worker| !desired.contains(&worker.subscription)) {
            worker.cancel.terminate(SqlError::terminated());
        }
    }
}

async fn enabled_subscriptions(gateway: &Gateway) -> SqlResult<Vec<EnabledSubscription>> {
    let mut enabled = Vec::new();
    for database in subscription::databases(&gateway.known_catalog()) {
        let catalog = gateway.database_catalog(database.id).await?;
        enabled.extend(catalog.subscriptions().filter(|(_, subscription)| subscription.enabled).map(|(object, _)| {
            EnabledSubscription {
                database: database.clone(),
                object: Arc::clone(object),
                owner: catalog.subscription_owner(object),
            }
        }));
    }
    Ok(enabled)
}

/// Returns a subscription's origin and its former holder, if no session holds it and no pause is due.
async fn find_free_origin(gateway: &Gateway, object: &Object) -> SqlResult<Option<(Origin, Option<SessionRef>)>> {
    let txn = gateway.client().begin().await?;
    let Some(origin) = origin::find(&txn, &origin_name(object.id)).await? else { return Ok(None) };
    let former = origin.progress(&txn).await?.and_then(|progress| progress.holder);

    if let Some(holder) = former {
        // A session that has ended on another live node is left for that node to find, so no node is asked.
        let sessions = gateway.local_sessions();
        // The origin fences all commits of a former worker, so a silent node's lease need not have ended.
        if !sessions.liveness(holder, LivenessRule::LeaseExpiryOrSilence).await?.is_gone() {
            return Ok(None);
        }
    }

    let failure = state::report(&txn, object.id).await?.failure.filter(|failure| failure.version == object.version);
    let is_pausing = failure.is_some_and(|failure| {
        let pause = if failure.is_transient { TRANSIENT_PAUSE } else { FAILURE_PAUSE };
        Duration::from_micros(gateway.now_us().abs_diff(failure.time_us)) < pause
    });
    Ok((!is_pausing).then_some((origin, former)))
}

/// Starts a worker if the subscription's origin is free.
async fn try_start(node: &Arc<SqlNode>, assignment: &EnabledSubscription) -> SqlResult<Option<RunningWorker>> {
    let EnabledSubscription { database, object, owner } = assignment;
    let gateway = node.gateway();
    let Some((origin, former)) = find_free_origin(gateway, object).await? else { return Ok(None) };

    let startup = Startup {
        user: gateway.known_catalog().roles().name_of(*owner),
        database: database.name.clone(),
        parameters: vec![("application_name".to_owned(), object.name.clone())],
        is_subscription_worker: true,
        ..Startup::default()
    };
    let catalog = Arc::clone(gateway.leased_catalog()?);
    // The database may have been evicted since the launcher has listed its subscriptions.
    catalog.load(database.id).await?;
    let mut session = Session::new(Arc::clone(node), catalog, &startup, *owner, database.clone())?;
    session.become_worker(object.subscription().map_or(ApplyRole::TableOwner, apply_role), &SETTINGS)?;

    let cancel = session.cancel_token();
    let (end, ended) = oneshot::channel::<()>();
    let worker = Worker::new(session, Arc::clone(object));
    let types = catalog::user_types::TypeScope::new(database.id);
    let running = async move {
        thread::drive(types.run(worker.run(origin, former).boxed())).await;
        drop(end);
    };
    let spawn = &gateway.config().spawn;
    spawn.spawn(kv::supervisor::contain_panic(spawn.supervisor(), TASK_NAME, running.boxed()).map(drop).boxed());
    Ok(Some(RunningWorker { subscription: assignment.clone(), cancel, exit_receiver: ended }))
}
