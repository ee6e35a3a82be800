//! ANALYZE: scans tables for their samples, and stores what it computes from them.

use catalog::{
    Table,
    descriptor::record,
    error::{SqlError, SqlResult},
    store::{OBJECT_STATISTICS, SAMPLES, SUMMARIES, statistics_key},
};
use kv::{Job, JobKind, ScanOptions};

use super::{
    AnalyzeOptions, Sampler, Statistics, Summary, TableStatistics,
    analysis::{ExtendedStatsAnalysis, RowSample},
    cache::cached_objects,
    column::{self, ColumnRecord, IndexAnalysis},
    long_values,
    object::objects_of,
    preload::narrow_columns,
    read,
};
use crate::{counters::Counter, expression::SharedEvaluator};

/// The size of one scan response during ANALYZE, in bytes. It is small, because processing a response blocks the other
/// sessions on the same thread.
const PAGE_BYTES: u64 = 256 << 10;

/// Describes the expressions of a table's indexes from the rows that `sampler` has drawn. Unless the analysis is
/// automatic, it fails if an expression does.
fn compute_index_stats(
    table: &Table,
    sampler: &Sampler,
    options: &AnalyzeOptions,
    evaluator: SharedEvaluator<'_>,
) -> SqlResult<Vec<ColumnRecord>> {
    let indexes = IndexAnalysis::of_table(table, options.columns.is_empty().then_some(options.target));
    let mut records = Vec::new();
    if !indexes.is_empty()
        && let Some(sample) = RowSample::new(sampler, table, std::slice::from_ref(table))?
    {
        for index in &indexes {
            match index.run(table, &sample, &evaluator) {
                Err(error) if options.automatic => tracing::debug!(%error, "an index was not analysed"),
                result => records.extend(result?),
            }
        }
    }
    Ok(records)
}

/// Reads the next rows of a scan. If `job` is given, the read is accounted to that background job, whose progress
/// advances by the result of `units`.
pub(super) async fn next_page(
    scan: &mut kv::Scan,
    job: Option<&Job>,
    units: fn(&kv::Page) -> u64,
) -> Result<Option<kv::Page>, kv::Error> {
    let Some(job) = job else { return scan.next_page().await };
    let page = job.batch(scan.next_page()).await?;
    job.advance(page.as_ref().map_or(0, units));
    Ok(page)
}

/// Lets other tasks run, also without tokio's runtime.
async fn yield_once() {
    let mut has_yielded = false;
    let poll = std::future::poll_fn(|task| {
        if std::mem::replace(&mut has_yielded, true) {
            return std::task::Poll::Ready(());
        }
        task.waker().wake_by_ref();
        std::task::Poll::Pending
    });
    poll.await;
}

impl Statistics {
    /// Runs ANALYZE: reads all rows of a table, and stores its statistics. Returns warnings about statistics
    /// objects that could not be computed.
    /// `evaluator` computes the expressions of the table's indexes, which are left out if it is `None`.
    pub async fn analyze(
        &self,
        table: &Table,
        options: &AnalyzeOptions,
        evaluator: Option<SharedEvaluator<'_>>,
    ) -> SqlResult<Vec<SqlError>> {
        self.analyze_in_job(table, options, evaluator, None).await
    }

    /// Like [`Statistics::analyze`]. `job` is the background job of an automatic analysis.
    pub(super) async fn analyze_in_job(
        &self,
        table: &Table,
        options: &AnalyzeOptions,
        evaluator: Option<SharedEvaluator<'_>>,
        job: Option<&Job>,
    ) -> SqlResult<Vec<SqlError>> {
        let (narrow, warnings) = self.sample_and_store(table, options, evaluator, job).await?;

        let counter = if options.automatic { Counter::AutomaticAnalyses } else { Counter::Analyses };
        self.counters.of(options.catalog.database_id()).add(counter, table.id, 1);
        if narrow.is_empty() {
            return Ok(warnings);
        }

        let job = options.automatic.then(|| self.client.jobs().start(JobKind::ColumnBlocks, table.rows().start, 0));
        let built = self.build_columnar_cache(table, &narrow, job.as_ref()).await;
        let built = if let Some(job) = job { job.end(built) } else { built };
        if let Err(error) = built {
            tracing::debug!(table = table.name, %error, "column blocks were not built ahead");
        }
        Ok(warnings)
    }

    /// Describes the columns of a table together with its descendants, from their stored samples.
    pub async fn analyze_hierarchy(&self, table: &Table, options: &AnalyzeOptions) -> SqlResult<()> {
        let members = options.catalog.visible_descendants(table.id);
        if members.len() <= 1 {
            return Ok(());
        }

        let mut summaries = Vec::new();
        for member in members.into_iter().filter(|member| options.catalog.constraints_of(member).is_none()) {
            let stored = read(&self.client, member.storage_id).await?;
            summaries.extend(stored.map(|stored| (member, stored)));
        }

        let members =
            Vec::from_iter(summaries.iter().map(|(member, stored)| (*member, &stored.summary, &stored.sample)));
        let Some(sample) = RowSample::of_stored(table, &members)? else { return Ok(()) };
        let columns = column::compute_column_stats(table, &sample, None, &options.columns, options.target)?;

        let txn = self.client.begin().await?;
        column::write_records(&txn, table, columns).await?;
        column::commit(&txn).await
    }

    /// Counts the committed rows of a table for VACUUM, and stores the result in its summary. Does nothing for a table
    /// that was never analysed. An analysis that ends meanwhile takes precedence.
    pub async fn refresh_size(&self, table: &Table) -> SqlResult<()> {
        let txn = self.client.begin().await?;
        let key = statistics_key(SUMMARIES, table.storage_id);
        let Some(stored) = txn.get(&key).await? else { return Ok(()) };
        let mut summary: Summary = record::record_of(&stored)?;

        let mut rows = 0;
        let mut bytes = 0;
        let mut scan = txn.scan(ScanOptions { range: table.rows(), page_bytes: PAGE_BYTES, ..Default::default() });
        while let Some(page) = scan.next_page().await? {
            for (row_key, value) in page.rows {
                rows += 1;
                bytes += (row_key.len() + value.len()) as u64;
            }
        }

        summary.vacuum_rows = Some(rows);
        summary.vacuum_bytes = Some(bytes);
        txn.put(key, record::versioned(&summary))?;
        column::commit(&txn).await
    }

    /// Stores the statistics of `new`, the result of a rewrite, from a sample of its rows. `before` are those of the
    /// original table. That counts as no analysis.
    pub async fn follow_rewrite(&self, before: TableStatistics, new: &Table, sampler: Sampler) -> SqlResult<()> {
        let (Summary { rows, bytes, columns, .. }, sample) = sampler.finish(new)?;
        let summary = Summary { rows, bytes, columns, vacuum_rows: None, vacuum_bytes: None, ..before.summary };
        let txn = self.client.begin().await?;
        txn.put(statistics_key(SUMMARIES, new.storage_id), record::versioned(&summary))?;
        txn.put(statistics_key(SAMPLES, new.storage_id), sample.bytes().clone())?;
        column::commit(&txn).await
    }

    /// Draws one sample from the newest committed rows of all `tables`, with the writes of the analysing transaction.
    /// They are `analysed_table` or its descendants.
    async fn sample_tables(
        &self,
        analysed_table: &Table,
        tables: &[Table],
        options: &AnalyzeOptions,
        job: Option<&Job>,
    ) -> SqlResult<Sampler> {
        let reader =
            match options.txn.as_ref().filter(|txn| tables.iter().any(|table| txn.may_have_written(&table.rows()))) {
                Some(txn) => txn.at_fresh_snapshot(),
                None => self.client.begin().await?,
            };

        let mut sampler = Sampler::default();
        for table in tables {
            let options = ScanOptions { range: table.rows(), page_bytes: PAGE_BYTES, ..Default::default() };
            let mut scan = reader.scan(ScanOptions { on_demand: job.is_some(), ..options });
            while let Some(page) = next_page(&mut scan, job, |page| page.row_count).await? {
                for (key, value) in &page.rows {
                    sampler.consider_row(key, value);
                }
                yield_once().await;
            }
        }

        long_values::fetch_expression_inputs(&mut sampler, &reader, analysed_table, tables, options).await?;
        Ok(sampler)
    }

    /// Computes the statistics objects of a table, from whose own rows `sampler` has drawn.
    async fn analyze_objects(
        &self,
        table: &Table,
        sampler: &Sampler,
        options: &AnalyzeOptions,
        job: Option<&Job>,
    ) -> SqlResult<ExtendedStatsAnalysis> {
        if options.catalog.constraints_of(table).is_some() {
            return Ok(ExtendedStatsAnalysis::of_constrained_table(table, options));
        }

        let mut family = Vec::from_iter(options.catalog.visible_descendants(table.id).into_iter().cloned());
        family.retain(|member| options.catalog.constraints_of(member).is_none());
        let inherited = if family.len() > 1 {
            RowSample::new(&self.sample_tables(table, &family, options, job).await?, table, &family)?
        } else {
            None
        };
        let own_sample = RowSample::new(sampler, table, std::slice::from_ref(table))?;
        ExtendedStatsAnalysis::new(table, options, [own_sample, inherited])
    }

    /// Samples a table and stores its statistics. Returns the columns for which to prebuild the columnar cache, and the
    /// warnings.
    async fn sample_and_store(
        &self,
        table: &Table,
        options: &AnalyzeOptions,
        evaluator: Option<SharedEvaluator<'_>>,
        job: Option<&Job>,
    ) -> SqlResult<(Vec<usize>, Vec<SqlError>)> {
        let database = options.catalog.database_id();
        // The counter is cleared before the scan, so that changes made during the scan count towards the next analysis.
        self.counters.of(database).clear(Counter::Unanalysed, table.id);
        let sampler = self.sample_tables(table, std::slice::from_ref(table), options, job).await?;
        let mut columns = match evaluator {
            Some(evaluator) => compute_index_stats(table, &sampler, options, evaluator)?,
            None => Vec::new(),
        };

        let objects = Vec::from_iter(objects_of(&options.catalog, table.id).map(|object| object.id));
        let ExtendedStatsAnalysis { records, warnings } = if objects.is_empty() {
            ExtendedStatsAnalysis::default()
        } else {
            self.analyze_objects(table, &sampler, options, job).await?
        };

        let (summary, sample) = sampler.finish(table)?;
        let analysed_us = self.client.pd().cluster_time_us(self.clock.wall_us());
        let target = Some(options.target);
        let summary = Summary { analysed_us, automatic: options.automatic, objects, target, ..summary };
        let narrow = narrow_columns(table, &summary);
        if let Some(stored) = RowSample::of_stored(table, &[(table, &summary, &sample)])? {
            columns.extend(column::compute_column_stats(
                table,
                &stored,
                Some(&summary),
                &options.columns,
                options.target,
            )?);
        }

        let txn = self.client.begin().await?;
        column::write_records(&txn, table, columns).await?;
        txn.put(statistics_key(SUMMARIES, table.storage_id), record::versioned(&summary))?;
        txn.put(statistics_key(SAMPLES, table.storage_id), sample.bytes().clone())?;
        for (id, data) in &records {
            txn.put(
                statistics_key(OBJECT_STATISTICS, options.catalog.relation_id(*id).into()),
                record::versioned(data),
            )?;
        }
        column::commit(&txn).await?;

        let objects = cached_objects(&self.client, database, &summary.objects).await?;
        self.cache_statistics(database, table, Some(TableStatistics::new(summary, sample, objects)));
        Ok((narrow, warnings))
    }
}
