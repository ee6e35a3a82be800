//! Promotes a standby without losing what its source has written to the location.
//!
//! ```text
//!   watch the log: it must stand still ─► apply the rest ─► no later file may exist ─► promote
//! ```
//!
//! The two clusters share only the location, so a log that grows is the one sign of a living source.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, ensure};
use kv::{Clock, MonotonicClock};
use platform::{clock::SystemClock, key_source::KeySource};
use proto::{
    Timestamp,
    wire::{PromoteRequest, PromoteResponse, StandbyState},
};

use super::{
    Nodes, Storage, format,
    nodes::backup_client,
    standby::{Allowances, LogApplier, get_standby},
    timeline::Span,
};

/// The interval at which the log is listed while it is watched.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// How late a living source's segment may be, beyond twice its interval. Another of its nodes takes the schedule over
/// within this time.
const LATENESS: Duration = Duration::from_secs(12);
/// A log that has ended long ago is watched for this long. A long segment shows only by its data files.
const SHORTEST_WATCH: Duration = Duration::from_secs(3);
/// How far the clocks of the two clusters may be apart.
const CLOCK_SKEW: Duration = Duration::from_secs(60);
/// The log interval is estimated from this many segments.
const SAMPLED_SEGMENTS: usize = 5;

const ADVICE: &str = "To promote the standby as it is, and give the rest up, say --allow-loss";

/// Where the rest of the change log is. What is left out is as the standby remembers it.
#[derive(Debug, Default)]
pub struct LogSource {
    /// The backup location.
    pub place: Option<String>,
    /// The source of its master key.
    pub key: Option<KeySource>,
}

/// Makes a standby writable, unless it is already. Fails if the cluster has never been a standby.
///
/// Without [`Allowances::loss`], it first applies all that the location has, and fails if it cannot, or if the source
/// still writes there. With it, only a location that `source` names is tried.
pub async fn promote(
    nodes: &Nodes,
    source: LogSource,
    allowances: Allowances,
    warn: &dyn Fn(&str),
) -> anyhow::Result<PromoteResponse> {
    let mut storage = None;
    if let Some(state) = get_standby(nodes).await?.1.state.filter(|state| !state.is_promoted && !state.is_promoting)
        && (source.place.is_some() || !allowances.loss)
    {
        let catch_up = async {
            let storage = storage.insert(open_location(&state, source).await?);
            let mut applier = LogApplier::new(nodes, storage, allowances, warn);
            applier.check_source(&state).await?;
            let end = LogEnd::of(storage).await?;
            if !allowances.loss {
                end.watch(nodes, storage).await?;
            }
            applier.catch_up().await?;
            end.check_unchanged(storage).await?;
            check_no_later_files(nodes, storage).await
        };
        match catch_up.await {
            Err(error) if allowances.loss => warn(&format!("commits may be lost: {error:#}")),
            Err(error) => anyhow::bail!("{error:#}\n{ADVICE}"),
            Ok(()) => {}
        }
    }

    let request = PromoteRequest { allows_loss: allowances.loss };
    let response = nodes.call_with_retry(None, async |node| backup_client(node).promote(request).await).await?;
    if let Some(storage) = &storage {
        LogApplier::new(nodes, storage, allowances, warn).remove_markers().await;
    }
    Ok(response)
}

async fn open_location(state: &StandbyState, source: LogSource) -> anyhow::Result<Storage> {
    let remembered = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let is_remembered = source.place.is_none();
    let place = source.place.or_else(|| remembered(&state.location));
    let place = place.context("the standby does not know the place of its change log: name it with --from")?;

    let key_file = remembered(&state.key_file).filter(|_| is_remembered);
    Storage::open(&place, false, source.key.or(key_file.map(|path| KeySource::File(path.into())))).await
}

/// Returns how long a living source may take for its next segment. A segment is never shorter than the log interval.
fn longest_silence(segments: &[Span]) -> Duration {
    let length_ms = |span: &Span| span.until.physical_ms().saturating_sub(span.since.physical_ms());
    let interval_ms = segments.iter().map(length_ms).min().unwrap_or(0);
    2 * Duration::from_millis(interval_ms) + LATENESS
}

/// The end of the change log at one moment.
struct LogEnd {
    /// The last segments, in ascending order.
    segments: Vec<Span>,
    /// The paths of the manifests and the data files from the last segment on.
    paths: BTreeSet<String>,
}

impl LogEnd {
    async fn of(storage: &Storage) -> anyhow::Result<LogEnd> {
        let mut segments = storage.list_segments().await?;
        segments.drain(..segments.len().saturating_sub(SAMPLED_SEGMENTS));

        let mut end = LogEnd { segments, paths: BTreeSet::new() };
        end.paths = end.current_paths(storage).await?;
        Ok(end)
    }

    async fn current_paths(&self, storage: &Storage) -> anyhow::Result<BTreeSet<String>> {
        let since = self.segments.last().map_or(0, |last| last.since.0);
        let mut paths = BTreeSet::new();
        for folder in [format::LOG, format::CHANGES] {
            paths.extend(storage.location().paths_after(folder, &format!("{folder}/{since:020}")).await?);
        }
        Ok(paths)
    }

    /// Fails if the log has grown since.
    async fn check_unchanged(&self, storage: &Storage) -> anyhow::Result<()> {
        ensure!(
            self.current_paths(storage).await?.is_subset(&self.paths),
            "the source still writes its change log to {storage}. Stop its clients, wait until the standby has their \
             commits, and then stop its nodes or run `flaredb backup schedule remove` there"
        );
        Ok(())
    }

    /// Fails if the log grows within the time that a living source needs for that.
    async fn watch(&self, nodes: &Nodes, storage: &Storage) -> anyhow::Result<()> {
        let silence = longest_silence(&self.segments);
        let end = self.segments.last().map_or(Timestamp::ZERO, |last| last.until);
        let end_ms = storage.clock_history().await?.unix_ms(end);
        let (now, history) = nodes.cluster_time().await?;
        let age = Duration::from_millis(history.unix_ms(now).saturating_sub(end_ms));
        let watched_until =
            SystemClock.now() + (silence + CLOCK_SKEW).saturating_sub(age).clamp(SHORTEST_WATCH, silence);

        let _watching = tools::progress::spinner("watching whether the source still writes");
        while SystemClock.now() < watched_until {
            SystemClock.sleep(WATCH_INTERVAL).await;
            self.check_unchanged(storage).await?;
        }
        Ok(())
    }
}

/// Fails if the log has ended before a backup or a data file, whose commits the standby therefore lacks.
async fn check_no_later_files(nodes: &Nodes, storage: &Storage) -> anyhow::Result<()> {
    let position = get_standby(nodes).await?.1.state.map_or(0, |state| state.position);
    let newest = storage.ids().await?.pop().unwrap_or(0);
    ensure!(
        newest <= position,
        "backup {newest} is newer than the end of the change log. Only a restore of it has its commits"
    );
    storage.check_log_ends_at(Timestamp(position)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_segment_after_an_outage_does_not_lengthen_the_watch() {
        let span = |since_ms, until_ms| Span { since: Timestamp::new(since_ms, 0), until: Timestamp::new(until_ms, 0) };
        let segments = [span(0, 10_000), span(10_000, 3_610_000)];
        assert_eq!(longest_silence(&segments), Duration::from_secs(32));
    }
}
