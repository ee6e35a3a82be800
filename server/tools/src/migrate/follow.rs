//! Watches the subscriptions copy and follow, and starts the cut-over when the source is quiet.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{bail, ensure};
use indicatif::HumanBytes;
use kv::{Clock, Instant, MonotonicClock};
use platform::clock::SystemClock;

use super::{
    MigrateOptions, cut_over,
    database::DatabaseMigration,
    dump::PgDump,
    fence::Fence,
    report, schema,
    servers::{POLL_PAUSE, SourceDatabase, TargetDatabase, query_texts},
    state::{Phase, SETTING, State},
    subscription::{Status, Subscription, WalPositions},
    tables::{self, Table},
};

/// The interval between lines of progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The cluster has caught up once its lag is at most this.
const CAUGHT_UP_LAG: Duration = Duration::from_secs(3);
/// How long the subscription may fail before the command does. It tries again every few seconds, so an error that the
/// user has mended is gone by then.
const FAILURE_PATIENCE: Duration = Duration::from_secs(8);
/// The least interval between two dumps of the source's schema.
const DUMP_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a dump of the source's schema is at least this many times as long as the dump.
const DUMP_REST_FACTOR: u32 = 20;
/// The most positions of the source's WAL that are remembered. Beyond it, the lag is overestimated.
const MAX_SAMPLES: usize = 100_000;
/// How often a cut-over compares the tables behind its fence before it gives up.
const MAX_COMPARISONS: u32 = 3;

/// Selects a number that grows with each write to the source's permanent tables and large objects.
const WRITTEN_ROWS: &str = "SELECT coalesce(sum(n_tup_ins + n_tup_upd + n_tup_del), 0)::text
                            FROM pg_stat_all_tables WHERE schemaname !~ '^pg_' OR relname ~ '^pg_largeobject'";

/// When the cut-over happens.
pub(super) struct CutOverPolicy {
    /// Whether the user has asked for the cut-over, by a flag or by pressing Enter.
    pub is_requested: Arc<AtomicBool>,
    /// Whether the user may yet press Enter.
    pub is_interactive: bool,
}

/// Measures the lag in time, by remembering where the source's WAL was when.
#[derive(Default)]
struct LagMeter {
    /// The positions that the target has not confirmed yet, oldest first.
    samples: VecDeque<(Instant, u64)>,
    /// The target has all changes that the source had committed at this time.
    applied_until: Option<Instant>,
}

impl LagMeter {
    /// Takes note of `positions`, which were read after the time `now`. Returns the age of the oldest change that the
    /// target may lack.
    fn observe(&mut self, now: Instant, positions: &WalPositions) -> Duration {
        if self.samples.len() < MAX_SAMPLES {
            self.samples.push_back((now, positions.flushed));
        }
        while let Some((at, _)) = self.samples.front().filter(|(_, position)| *position <= positions.confirmed) {
            self.applied_until = Some(*at);
            self.samples.pop_front();
        }
        self.samples.front().map_or(Duration::ZERO, |(at, _)| now.since(*at))
    }
}

/// One run's view of a migration that copies or follows.
struct MigrationFollower<'a> {
    source: &'a SourceDatabase,
    target: &'a TargetDatabase,
    subscription: Subscription<'a>,
    fence: Fence<'a>,
    pg_dump: PgDump,
    /// The stored state, with the fingerprint of the schema that the target has.
    state: State,
    tables: Vec<Table>,
    next_dump: Instant,
    next_report: Instant,
    failing_since: Option<Instant>,
    lag_meter: LagMeter,
    /// The last result of [`WRITTEN_ROWS`], and the last time at which the source was seen writing.
    last_write: (Vec<String>, Instant),
}

/// Starts or resumes the subscription of each migration in the phase [`Phase::Following`], and takes it through its
/// cut-over. Returns `false` if the cluster has caught up and no cut-over can be asked for.
pub(super) async fn run(
    options: &MigrateOptions,
    policy: &CutOverPolicy,
    migrations: &[DatabaseMigration<'_>],
) -> anyhow::Result<bool> {
    let mut followers = Vec::new();
    for migration in migrations.iter().filter(|migration| migration.state.phase == Phase::Following) {
        // A run may have been killed within its cut-over, and this one may fail before it gets there.
        migration.fence().lift().await?;
        followers.push(MigrationFollower::catch_up(options, migration).await?);
    }

    if !followers.is_empty() && !policy.is_requested.load(Ordering::Relaxed) {
        println!("The cluster has caught up, and goes on following even without this command.");
        if !policy.is_interactive {
            println!("To finish, stop the application's writes and run the command again with --cut-over.");
            return Ok(false);
        }

        println!("To finish, stop the application's writes and press Enter.");
        while !policy.is_requested.load(Ordering::Relaxed) {
            for follower in &mut followers {
                follower.poll().await?;
            }
        }
    }

    if !followers.is_empty() {
        await_pause(&mut followers, options.quiet_period).await?;
    }
    for follower in &mut followers {
        if let Err(error) = follower.cut_over(options.skip_refused).await {
            follower.withdraw().await;
            return Err(error);
        }
    }
    Ok(true)
}

/// Waits until no source has had writes for the time `quiet`, and the cluster has all changes up to its end.
async fn await_pause(followers: &mut [MigrationFollower<'_>], quiet: Duration) -> anyhow::Result<()> {
    println!("Waiting until the source has had no writes for {} s.", quiet.as_secs());
    loop {
        let mut is_quiet = true;
        for follower in followers.iter_mut() {
            is_quiet &= follower.poll().await? && follower.has_applied(follower.last_write.1 + quiet);
        }
        if is_quiet {
            return Ok(());
        }
    }
}

impl<'a> MigrationFollower<'a> {
    /// Starts or resumes the subscription, waits until the cluster has caught up, and analyses the copied tables.
    async fn catch_up(options: &MigrateOptions, migration: &'a DatabaseMigration<'_>) -> anyhow::Result<Self> {
        let source = &migration.pair.source;
        let target = &migration.target;
        let pg_dump = PgDump::find(options.pg_dump.as_deref(), source.major_version).await?;
        let mut state = migration.state.clone();
        if options.accept_schema_change {
            state.schema = pg_dump.schema(source).await?.fingerprint();
            // The user may also have added what the target must lack until the cut-over.
            schema::commit(target, &schema::read_post_data(source).await?.removals, &state, SETTING, true).await?;
        }

        let now = SystemClock.now();
        let mut follower = MigrationFollower {
            source,
            target,
            subscription: migration.subscription(),
            fence: migration.fence(),
            pg_dump,
            state,
            tables: Vec::new(),
            next_dump: now,
            next_report: now,
            failing_since: None,
            lag_meter: LagMeter::default(),
            last_write: (Vec::new(), now),
        };
        follower.check_schema().await?;
        follower.tables = tables::tables_to_migrate(source, target, options.skip_refused).await?;
        tables::check_sequences(source, target, options.skip_refused).await?;

        let connection = source.connection_for_nodes(options.nodes_from.as_deref())?;
        follower.subscription.start(&follower.tables, &connection).await?;
        while !follower.poll().await? {}

        let unanalysed = tables::relations(&target.client, "c.reltuples <= 0").await?;
        for table in follower.tables.iter().filter(|table| table.obstacle.is_none() && unanalysed.contains(&table.name))
        {
            target.client.batch_execute(&format!("ANALYZE {}", table.name.quoted())).await?;
        }
        Ok(follower)
    }

    /// Fails if the source's schema is no longer the one that the target has.
    async fn check_schema(&mut self) -> anyhow::Result<()> {
        let start = SystemClock.now();
        if self.pg_dump.schema(self.source).await?.fingerprint() != self.state.schema {
            self.subscription.withdraw_unfit_tables().await?;
            bail!(
                "the source's schema has changed, and replication does not carry that. Make the same change in the \
                 cluster and run the command with --accept-schema-change, or start again with --restart"
            );
        }
        let now = SystemClock.now();
        self.next_dump = now + DUMP_INTERVAL.max(now.since(start) * DUMP_REST_FACTOR);
        Ok(())
    }

    /// Pauses, then looks at both sides once. Fails if the migration cannot go on. Returns whether the cluster has
    /// caught up.
    async fn poll(&mut self) -> anyhow::Result<bool> {
        SystemClock.sleep(POLL_PAUSE).await;
        if SystemClock.now() >= self.next_dump {
            self.check_schema().await?;
        }

        let written_rows = query_texts(&self.source.client, WRITTEN_ROWS).await?;
        let has_open_writers = cut_over::has_open_writers(self.source).await?;
        if has_open_writers || written_rows != self.last_write.0 {
            self.last_write = (written_rows, SystemClock.now());
        }

        let status = self.subscription.status().await?;
        let now = SystemClock.now();
        let positions = self.subscription.positions().await?;
        let lag = self.lag_meter.observe(now, &positions);

        ensure!(status.state != "disabled", "the subscription was disabled; run the command again to resume");
        self.failing_since = (status.state == "failed").then(|| self.failing_since.unwrap_or(now));
        if self.failing_since.is_some_and(|since| now.since(since) >= FAILURE_PATIENCE) {
            self.check_schema().await?;
            let error = status.error.unwrap_or_default();
            bail!("the subscription fails: {error}\nMend the cause and run the command again, or give up with --abort");
        }

        if now >= self.next_report {
            let writers =
                if has_open_writers { "; a writing transaction is open or prepared at the source" } else { "" };
            println!("{}: {}{writers}", self.source.database, self.progress_text(&status, &positions, lag).await?);
            self.next_report = now + REPORT_INTERVAL;
        }

        let is_recent = self.lag_meter.applied_until.is_some_and(|until| now.since(until) <= CAUGHT_UP_LAG);
        Ok(status.tables_copying == 0 && is_recent)
    }

    async fn progress_text(&self, status: &Status, positions: &WalPositions, lag: Duration) -> anyhow::Result<String> {
        // The positions of FlareDB count time.
        let bytes = HumanBytes(positions.flushed.saturating_sub(positions.confirmed));
        let behind = if self.source.is_flaredb { String::new() } else { format!("; {bytes} of WAL to follow") };
        Ok(match (status.state.as_str(), &status.error) {
            ("retrying" | "failed", Some(error)) => format!("waiting: {error}"),
            _ if status.tables_copying > 0 => {
                let query = "SELECT format(', %s rows of %s', tuples_processed, relid::regclass)
                             FROM pg_stat_progress_copy WHERE datname = current_database()";
                let done = status.tables - status.tables_copying;
                let rows = query_texts(&self.target.client, query).await?;
                format!("copying: {done} of {} tables{}{behind}", status.tables, rows.concat())
            }
            _ => format!("following: lag {:.1} s{behind}", lag.as_secs_f64()),
        })
    }

    /// Returns whether the target has all changes that the source had committed at the time `at`.
    fn has_applied(&self, at: Instant) -> bool {
        self.lag_meter.applied_until >= Some(at)
    }

    /// Fences the source, makes the target equal to it, and stores the phase [`Phase::Verified`]. That leaves the
    /// subscription disabled.
    async fn cut_over(&mut self, may_skip: bool) -> anyhow::Result<()> {
        // Whatever can be known to fail must do so while the application still writes.
        self.check_schema().await?;
        let problems = report::cut_over_problems(self.source).await?;
        ensure!(problems.is_empty(), "the cut-over cannot begin:\n  {}", problems.join("\n  "));

        self.fence.raise().await?;
        for _ in 0..MAX_COMPARISONS {
            let start = SystemClock.now();
            while !self.has_applied(start) {
                self.poll().await?;
            }

            if cut_over::run(self.source, self.target, &self.subscription, &self.tables).await? {
                self.check_schema().await?;
                let additions = schema::read_post_data(self.source).await?.additions;
                let verified = State { phase: Phase::Verified, ..self.state.clone() };
                return schema::commit(self.target, &additions, &verified, SETTING, may_skip).await;
            }

            println!("The source was written again, so the cut-over starts anew.");
            self.subscription.enable().await?;
        }
        bail!(
            "the source is still written: a client asks for READ WRITE and changes sequences or large objects, or \
             pg_cron records its runs. Stop that, and run the command again"
        )
    }

    /// Gives the source back to the application after a failed cut-over, and follows it again so that its WAL does not
    /// pile up. What fails here is left to the next run.
    async fn withdraw(&self) {
        // The commit of the last step may have succeeded.
        if State::read(self.target, SETTING).await.is_ok_and(|stored| stored.as_ref() == Some(&self.state)) {
            if let Err(error) = self.fence.lift().await {
                println!("Warning: the source may still be read-only: {error:#}");
            }
            let _ = self.subscription.enable().await;
        } else {
            let _ = self.fence.print().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_oldest_unconfirmed_position() {
        let at = |seconds| Instant::default() + Duration::from_secs(seconds);
        let mut meter = LagMeter::default();
        let mut observe = |now, flushed, confirmed| {
            let lag = meter.observe(at(now), &WalPositions { flushed, confirmed });
            (lag.as_secs(), meter.applied_until)
        };
        assert_eq!([observe(1, 100, 0), observe(3, 200, 50)], [(0, None), (2, None)]);
        assert_eq!([observe(7, 300, 150), observe(8, 300, 300)], [(4, Some(at(1))), (0, Some(at(8)))]);
    }
}
