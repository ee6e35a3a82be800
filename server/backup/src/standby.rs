//! The *log applier*, the command that keeps a standby up to date from a backup location.
//!
//! ```text
//!   read the standby's state ─► list the log ─► sort the next segments ─► send them as one step ─► mark the position
//! ```
//!
//! The log applier keeps no state that matters, so it may be killed, moved or run twice (`crate::cluster`).
//! A step takes as many segments as are there, up to a bound. So the further behind a standby is, the more changes of
//! the same row it skips.
//!
//! An unreachable location or cluster is tried for ever. Any other failure is tried a few times, with one segment in a
//! step, so that all good segments before a bad one are applied. Then the log applier stores the error and ends.

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use futures::{
    SinkExt, StreamExt, TryStreamExt,
    channel::mpsc::{Sender, channel},
    stream,
};
use kv::{Clock, Instant, MonotonicClock};
use platform::{channels::reason, clock::SystemClock, key_source::KeySource};
use proto::{
    KeyRange, Timestamp,
    wire::{
        ApplyLogRequest, Done, GetStandbyRequest, GetStandbyResponse, SetStandbyErrorRequest, StandbyState,
        apply_log_request::{Changes, Header, Part},
    },
};
use table::spill::SpillSpace;
use tonic::{Code, Response, transport::Channel};

use super::{
    Nodes, RestorePlan, RestorePoint, Storage,
    format::{self, FORMAT, SegmentManifest, StandbyMarker},
    location::{self, UnreachableLocation},
    net_changes::{ChangeSorter, NetChanges},
    nodes::{UnavailableCluster, backup_client},
    restore::{check_target, restore},
    restore_point::{FILES_AT_ONCE, MANIFESTS_AT_ONCE, SORT_BYTES, read_changes},
    timeline::{self, Span},
};
use crate::cluster::{catalog_ranges, data_ranges};

/// The pause before the location is listed again, once the whole log is applied.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The number of failures at one position after which the log applier gives up.
const ATTEMPTS: u32 = 5;
/// The interval at which the [`StandbyMarker`] is renewed.
const MARKER_INTERVAL: Duration = Duration::from_secs(10);
/// A step ends with the segment at which its changes reach this many uncompressed bytes.
const STEP_BYTES: u64 = 64 << 20;
/// The most segments of a step.
const STEP_SEGMENTS: usize = 1024;
/// A message of a step ends with the change at which it reaches this many bytes.
const PAGE_BYTES: usize = 1 << 20;

/// What the operator allows although it is unsafe.
#[derive(Clone, Copy, Debug, Default)]
pub struct Allowances {
    /// Rows may lie outside of their placement constraints. The standby remembers that.
    pub misplaced: bool,
    /// The rows of an encrypted source may be stored in plain text.
    pub unencrypted: bool,
    /// A promotion may give commits up.
    pub loss: bool,
}

/// How long a log applier runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    Promotion,
    EndOfLog,
}

/// The outcome of one round of the log applier.
enum Progress {
    /// A step was applied.
    Step,
    /// The location has no later changes.
    EndOfLog,
    /// The cluster is no longer a standby.
    Promotion,
}

/// Applies the change log of a location to a standby.
pub struct LogApplier<'a> {
    nodes: &'a Nodes,
    storage: &'a Storage,
    warn: &'a dyn Fn(&str),
    allowances: Allowances,
    /// The standby's state, as it was read last.
    state: StandbyState,
    /// The cluster version that the standby is known to have reached.
    cluster_version: u32,
    /// The log is listed from the segments that begin at this timestamp on.
    list_from: Timestamp,
    /// The last timestamp that the location was seen to have.
    log_end: Timestamp,
    /// Up to this timestamp each step has only one segment, because one of them has failed.
    single_steps_until: Timestamp,
    marker_due: Instant,
}

/// Asks for the standby's state. Also returns the node that has answered.
pub(crate) async fn get_standby(nodes: &Nodes) -> anyhow::Result<(Channel, GetStandbyResponse)> {
    let call = nodes.call_with_retry(None, async |node| {
        let response = backup_client(node.clone()).get_standby(GetStandbyRequest {}).await;
        response.map(|response| Response::new((node, response.into_inner())))
    });
    call.await
}

/// Returns the segments that continue the log at `position` without a gap. `segments` ascend. Fails if the log goes on
/// only after a gap.
fn next_segments(segments: &[Span], position: Timestamp) -> Result<Vec<Span>, Span> {
    let log = timeline::merge_spans(segments.to_vec());
    let until = timeline::latest_restorable_ts(&log, position).unwrap_or(position);
    match log.iter().find(|span| span.since > position) {
        Some(next) if until == position => Err(Span { since: position, until: next.since }),
        _ => Ok(timeline::covering_segments(segments, Span { since: position, until }).unwrap_or_default()),
    }
}

/// Sends the messages of a step. Ends early if the call has ended; its outcome then says why.
async fn send_step(
    mut requests: Sender<ApplyLogRequest>,
    header: Header,
    mut changes: NetChanges,
) -> anyhow::Result<()> {
    let mut send = async |part: Part| requests.send(ApplyLogRequest { part: Some(part) }).await.is_ok();
    send(Part::Header(header)).await;

    for mut range in catalog_ranges().chain(data_ranges()) {
        loop {
            let page = changes.page(&range, PAGE_BYTES)?;
            let Some(last) = page.last() else { break };
            range = KeyRange::new([&last.key[..], &[0]].concat(), range.end);
            if !send(Part::Changes(Changes { changes: page })).await {
                return Ok(());
            }
        }
    }

    send(Part::End(Done {})).await;
    Ok(())
}

impl<'a> LogApplier<'a> {
    /// Creates a log applier that passes the problems that do not stop it to `warn`.
    pub fn new(nodes: &'a Nodes, storage: &'a Storage, allowances: Allowances, warn: &'a dyn Fn(&str)) -> Self {
        LogApplier {
            nodes,
            storage,
            warn,
            allowances,
            state: StandbyState::default(),
            cluster_version: 0,
            list_from: Timestamp::ZERO,
            log_end: Timestamp::ZERO,
            single_steps_until: Timestamp::ZERO,
            marker_due: SystemClock.now(),
        }
    }

    /// Makes a new cluster a standby, or goes on with one, until it is promoted. Returns its last state.
    ///
    /// Fails for any other cluster, for the location of another source, and at a gap or a damaged file.
    pub async fn follow(mut self) -> anyhow::Result<StandbyState> {
        let (_, standby) = get_standby(self.nodes).await?;
        match standby.state {
            Some(state) => {
                ensure!(!state.is_promoted, "the cluster was promoted, and follows no more: use a new cluster");
                ensure!(!state.is_promoting, "a promotion has begun: finish it with `flaredb promote`");
                self.check_source(&state).await?;
            }
            None => self.restore(Some(Timestamp(standby.unfinished_restore_ts)).filter(|ts| ts.0 != 0)).await?,
        }

        self.run(Goal::Promotion).await?;
        Ok(self.state)
    }

    /// Applies the rest of the log to a standby. Fails like [`Self::follow`], and if the location cannot be read.
    pub(crate) async fn catch_up(&mut self) -> anyhow::Result<()> {
        self.run(Goal::EndOfLog).await
    }

    /// Returns a state that tells a promotion where the rest of the log is.
    fn state_with_location(&self) -> StandbyState {
        let absolute = |place: &str| location::absolute_place(place).ok().filter(|place| !location::has_secrets(place));
        let key_file = match self.storage.key_source() {
            Some(KeySource::File(path)) => path.to_str().and_then(absolute),
            _ => None,
        };
        StandbyState {
            location: absolute(&self.storage.to_string()).unwrap_or_default(),
            key_file: key_file.unwrap_or_default(),
            ..StandbyState::default()
        }
    }

    /// Restores the latest time, or `ts`, into a new cluster, which becomes a standby.
    async fn restore(&mut self, ts: Option<Timestamp>) -> anyhow::Result<()> {
        let plan = RestorePlan::choose_intact(self.storage, ts, self.warn).await?;
        let point = RestorePoint::open(self.storage, &plan).await?;
        check_target(self.nodes, &point, self.allowances.unencrypted).await?;

        let state = StandbyState {
            source_cluster: plan.manifest.cluster,
            position: plan.ts.0,
            position_unix_ms: plan.clock_history.unix_ms(plan.ts),
            next_id: point.next_id(),
            allows_misplaced: self.allowances.misplaced,
            ..self.state_with_location()
        };
        self.state.position = state.position;
        self.renew_marker().await;
        restore(self.nodes, &point, self.allowances.misplaced, Some(state)).await?;

        let is_standby = get_standby(self.nodes).await?.1.state.is_some();
        ensure!(is_standby, "the cluster was restored without --follow: use a new cluster");
        Ok(())
    }

    /// Fails unless the location has the backups of the standby's source.
    pub(crate) async fn check_source(&self, state: &StandbyState) -> anyhow::Result<()> {
        let storage = self.storage;
        let backup = storage.newest_manifest().await?.with_context(|| format!("there is no backup in {storage}"))?;
        let is_same = backup.cluster == state.source_cluster;
        ensure!(is_same, "{storage} belongs to another cluster than the source of this standby");
        Ok(())
    }

    async fn check_cluster_version(&mut self, needed: u32) -> anyhow::Result<()> {
        if needed > self.cluster_version {
            self.cluster_version = self.nodes.cluster_version().await?;
        }
        let active = self.cluster_version;
        ensure!(needed <= active, "the source has cluster version {needed}, and the standby only {active}: upgrade it");
        Ok(())
    }

    async fn run(&mut self, goal: Goal) -> anyhow::Result<()> {
        let mut failures = 0;
        let mut last_warning = String::new();
        loop {
            let position = self.state.position;
            let outcome = self.advance().await;
            if outcome.is_ok() || self.state.position != position {
                failures = 0;
                last_warning.clear();
            }

            let error = match outcome {
                Ok(Progress::Step) => continue,
                Ok(Progress::EndOfLog) if goal == Goal::EndOfLog => return Ok(()),
                Ok(Progress::EndOfLog) => {
                    SystemClock.sleep(POLL_INTERVAL).await;
                    continue;
                }
                Ok(Progress::Promotion) => {
                    self.remove_markers().await;
                    return Ok(());
                }
                Err(error) => error,
            };

            let message = format!("{error:#}");
            let is_outage = self.is_outage(&error).await;
            if !is_outage {
                self.single_steps_until = self.log_end;
            }
            if !is_outage || goal == Goal::EndOfLog {
                failures += 1;
            }
            if failures >= ATTEMPTS {
                return Err(self.stop(message).await);
            }

            if message != last_warning {
                (self.warn)(&format!("the standby does not advance: {message}"));
                last_warning = message;
            }
            // A segment that began earlier may overlap the last one that was applied.
            self.list_from = Timestamp::ZERO;
            SystemClock.sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns whether `error` says nothing about the log. A directory that is not mounted looks empty.
    async fn is_outage(&self, error: &anyhow::Error) -> bool {
        error.is::<UnavailableCluster>()
            || error.is::<UnreachableLocation>()
            || !self.storage.ids().await.is_ok_and(|ids| !ids.is_empty())
    }

    /// Stores why the log applier stops, and returns the command's error.
    async fn stop(&self, cause: String) -> anyhow::Error {
        let request = SetStandbyErrorRequest { error: cause.clone() };
        let call =
            self.nodes.call_with_retry(None, async |node| backup_client(node).set_standby_error(request.clone()).await);
        if let Err(error) = call.await {
            (self.warn)(&format!("the error was not stored in the cluster: {error:#}"));
        }
        anyhow!("the standby stays at {}: {cause}", format::unix_time_text(self.state.position_unix_ms))
    }

    /// Applies the next step, if there is one.
    async fn advance(&mut self) -> anyhow::Result<Progress> {
        let (node, standby) = get_standby(self.nodes).await?;
        self.state = standby.state.context("the cluster is not a standby")?;
        if self.state.is_promoted {
            return Ok(Progress::Promotion);
        }
        if self.state.is_promoting {
            return Ok(Progress::EndOfLog);
        }

        let segments = self.storage.list_segments_from(self.list_from).await?;
        self.log_end = segments.iter().map(|span| span.until).fold(self.log_end, Timestamp::max);
        self.renew_marker().await;

        let position = Timestamp(self.state.position);
        let mut spans = match next_segments(&segments, position) {
            Ok(spans) => spans,
            Err(gap) => bail!(format::gap_text(gap, &self.storage.clock_history().await.unwrap_or_default())),
        };
        spans.truncate(if position < self.single_steps_until { 1 } else { STEP_SEGMENTS });

        let manifests = self.read_manifests(&spans).await?;
        let Some(last) = manifests.last() else {
            self.list_from = segments.last().map_or(self.list_from, |span| span.since);
            return Ok(Progress::EndOfLog);
        };
        self.check_cluster_version(manifests.iter().map(|segment| segment.cluster_version).fold(0, u32::max)).await?;
        let next = StandbyState {
            source_cluster: self.state.source_cluster,
            position: last.until,
            position_unix_ms: last.clock_history.unix_ms(Timestamp(last.until)),
            next_id: manifests.iter().map(|segment| segment.next_id).fold(self.state.next_id, u64::max),
            allows_misplaced: self.allowances.misplaced || self.state.allows_misplaced,
            ..self.state_with_location()
        };

        let changes = self.sort_changes(&manifests, Span { since: position, until: Timestamp(last.until) }).await?;
        apply_step(node, Header { since: position.0, next: Some(next) }, changes).await?;
        self.list_from = Timestamp(last.since);
        Ok(Progress::Step)
    }

    /// Reads the manifests of as many of the first `spans` as make a step.
    async fn read_manifests(&self, spans: &[Span]) -> anyhow::Result<Vec<SegmentManifest>> {
        let mut reads = stream::iter(spans).map(|span| self.storage.read_segment(*span)).buffered(MANIFESTS_AT_ONCE);
        let mut manifests = Vec::new();
        let mut bytes = 0;
        while bytes < STEP_BYTES
            && let Some(segment) = reads.try_next().await?
        {
            if segment.cluster != self.state.source_cluster {
                bail!("the log in {} is of another cluster than the source of this standby", self.storage);
            }
            bytes = segment.files.iter().map(|file| file.run_bytes).fold(bytes, u64::saturating_add);
            manifests.push(segment);
        }
        Ok(manifests)
    }

    /// Reads and checks the files of `segments`, and returns the net effect of their changes within `span`.
    async fn sort_changes(&self, segments: &[SegmentManifest], span: Span) -> anyhow::Result<NetChanges> {
        let mut sorter = ChangeSorter::new(SpillSpace::new(SORT_BYTES, None), SORT_BYTES);
        let files = segments.iter().flat_map(|segment| &segment.files);
        let mut pages = stream::iter(files).map(|entry| read_changes(self.storage, entry)).buffered(FILES_AT_ONCE);
        while let Some(page) = pages.try_next().await? {
            for change in
                page.iter().filter(|change| span.since.0 < change.commit_ts && change.commit_ts <= span.until.0)
            {
                sorter.push(change)?;
            }
        }
        sorter.finish()
    }

    /// Tells the source's schedule to keep the log from the standby's position on, if that is due.
    async fn renew_marker(&mut self) {
        if SystemClock.now() < self.marker_due {
            return;
        }

        self.marker_due = SystemClock.now() + MARKER_INTERVAL;
        let position = self.state.position;
        let marker = StandbyMarker { format: FORMAT, position, renewed_at: position.max(self.log_end.0) };
        if let Err(error) = self.storage.put_standby_marker(self.nodes.cluster_id, &marker).await {
            (self.warn)(&format!("the source may delete its log before this standby has it: {error:#}"));
        }
    }

    pub(crate) async fn remove_markers(&self) {
        // A marker that stays expires.
        let Ok(mut markers) = self.storage.standby_marker_paths().await else { return };
        let _ = self.storage.location().delete(markers.remove(&self.nodes.cluster_id).unwrap_or_default()).await;
    }
}

/// Has `node` apply one step. The call has no time limit, because a step may hold a whole bulk load.
async fn apply_step(node: Channel, header: Header, changes: NetChanges) -> anyhow::Result<()> {
    let (requests, receiver) = channel(0);
    let mut client = backup_client(node);
    let outcome = tokio::select! {
        outcome = client.apply_log(receiver) => outcome,
        Err(error) = send_step(requests, header, changes) => return Err(error),
    };

    match outcome {
        Ok(_) => Ok(()),
        Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::InvalidArgument | Code::OutOfRange) => {
            Err(anyhow!("{}", status.message()))
        }
        Err(status) => Err(UnavailableCluster(format!("a step was not applied: {}", reason(&status))).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(since: u64, until: u64) -> Span {
        Span { since: Timestamp(since), until: Timestamp(until) }
    }

    #[test]
    fn the_log_before_a_gap_is_applied_first() {
        let log = [span(1, 4), span(4, 6), span(4, 7), span(9, 12)];
        assert_eq!(next_segments(&log, Timestamp(2)), Ok(vec![span(1, 4), span(4, 7)]));
        assert_eq!(next_segments(&log, Timestamp(7)), Err(span(7, 9)));
        assert_eq!(next_segments(&log, Timestamp(12)), Ok(Vec::new()));
        assert_eq!(next_segments(&log, Timestamp(13)), Ok(Vec::new()), "a backup may be ahead of the log");
    }
}
