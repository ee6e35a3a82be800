//! Asks PD whether this node may stop, and keeps that stop reserved.

use std::time::Duration;

use kv::{Clock, Instant, MonotonicClock};
use node::Node;
use platform::clock::SystemClock;
use proto::wire::StopAction;

use super::{Cause, run_phase};

/// The pause between a no and the next question.
const ASK_PAUSE: Duration = Duration::from_millis(250);
/// The pause between two log lines that say why the node waits.
const LOG_PAUSE: Duration = Duration::from_secs(5);
/// How long PD must have given no answer before the node stops without one. It outlasts an election, and is below the
/// 10 s for which one call searches for PD, so that no second search begins.
const PD_SILENCE_MAX: Duration = Duration::from_secs(9);
/// The pause between two renewals of the stop lease.
const RENEW_PAUSE: Duration = Duration::from_millis(pd::stops::RENEW_EVERY_MS);
/// How long a yes counts without another question. Stores report to PD once in that time.
const YES_LASTS: Duration = Duration::from_secs(1);

/// The questions of one stop. All of them together wait for at most `--stop-quorum-timeout`.
pub(super) struct QuorumCheck<'a> {
    node: &'a Node,
    time_left: Duration,
    answered_at: Option<Instant>,
}

impl<'a> QuorumCheck<'a> {
    /// Creates the check. It asks nothing unless a signal has caused the stop.
    pub fn new(node: &'a Node, cause: Cause, limit: Duration) -> Self {
        let time_left = if cause == Cause::Signal { limit } else { Duration::ZERO };
        QuorumCheck { node, time_left, answered_at: None }
    }

    /// Waits until the node may stop, or the time is over.
    pub async fn wait(&mut self) {
        let began_at = SystemClock.now();
        let has_fresh_yes = self.answered_at.is_some_and(|answered_at| began_at.since(answered_at) < YES_LASTS);
        if has_fresh_yes || self.time_left.is_zero() {
            return;
        }

        let mut is_allowed = false;
        let node = self.node;
        if !run_phase("quorum", self.time_left, async { is_allowed = ask_until_yes(node).await }).await {
            tracing::warn!("--stop-quorum-timeout is over: the node stops, although a quorum may need it");
        }

        let now = SystemClock.now();
        self.answered_at = Some(now);
        self.time_left = if is_allowed { self.time_left.saturating_sub(now.since(began_at)) } else { Duration::ZERO };
    }
}

/// Returns `true` at PD's yes, which reserves the stop. Returns `false` if no PD answers: then either the cluster
/// serves nobody, or it does so without this node.
async fn ask_until_yes(node: &Node) -> bool {
    let (Some(pd), Some(store)) = (node.try_pd_client(), node.store()) else { return false };
    let mut answered_at = SystemClock.now();
    let mut logged_at: Option<Instant> = None;
    loop {
        let reason = match pd.may_stop(store, StopAction::Reserve).await {
            Ok(answer) if answer.may_stop => {
                tracing::info!(note = answer.reason, "the node may stop");
                return true;
            }
            Ok(answer) => {
                answered_at = SystemClock.now();
                answer.reason
            }
            Err(error) if SystemClock.now().since(answered_at) >= PD_SILENCE_MAX => {
                tracing::warn!(%error, "no PD answers, so the node stops without a yes");
                return false;
            }
            Err(error) => error.to_string(),
        };

        let now = SystemClock.now();
        if logged_at.is_none_or(|logged_at| now.since(logged_at) >= LOG_PAUSE) {
            tracing::warn!(
                reason,
                "the node may not stop yet; a second signal overrules this, and so does --stop-quorum-timeout"
            );
            logged_at = Some(now);
        }
        SystemClock.sleep(ASK_PAUSE).await;
    }
}

/// Tells PD again and again that this node stops, so that no other one counts on it. Never completes.
pub(super) async fn keep_reserved(node: &Node) {
    loop {
        if let (Some(pd), Some(store)) = (node.try_pd_client(), node.store())
            && let Err(error) = pd.may_stop(store, StopAction::Announce).await
        {
            tracing::debug!(%error, "PD was not told of the stop");
        }
        SystemClock.sleep(RENEW_PAUSE).await;
    }
}
