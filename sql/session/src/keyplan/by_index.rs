//! Reads rows through a secondary index for a key plan (a simple statement that bypasses the planner). The index
//! entries are read first, and their rows are then fetched in batches, unless the entries hold all needed columns.

use std::{borrow::Cow, collections::VecDeque, sync::Arc};

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, sql_bail},
    types::{Datum, FormatSettings},
};
use kv::{PackedRows, SpanOptions, Txn};
use proto::KeyRange;
use scalar::Env;
use table::{
    codec::{IndexCodec, KeyForm},
    read::bounds::{FittedValue, Spans, prefix_end, range},
};

use super::{
    Access, KeyPlan, ReadPlan,
    access::{Bound, KeyValue},
    execution_state::ExecutionState,
    run::{Rows, passes_filter, project},
    scan_review::ScanReview,
};

/// Rows fetched at a time.
pub(super) const FETCH_BATCH_ROWS: usize = 256;
/// Extra rows fetched beyond a LIMIT, since the filter may reject some.
const EXTRA_ROWS_PAST_LIMIT: usize = 8;
/// The factor by which each page of index entries is larger than the one before. The stores limit a page's bytes.
const PAGE_SIZE_GROWTH_FACTOR: usize = 8;

/// Evaluates the expressions that index columns must equal. Returns `None` if no row can match, for example because a
/// value is NULL or out of the column's range.
fn eval_equality_values(key_values: &[KeyValue], env: &Env<'_>) -> SqlResult<Option<Vec<Datum>>> {
    let mut values = Vec::with_capacity(key_values.len() + 1);
    for value in key_values {
        let FittedValue::Value(datum) = value.eval(env)? else { return Ok(None) };
        values.push(datum);
    }
    Ok(Some(values))
}

/// Encodes the index key of each point lookup, omitting those that no row can match.
fn index_point_keys(points: &[Vec<KeyValue>], form: &KeyForm, env: &Env<'_>) -> SqlResult<Vec<Bytes>> {
    let mut keys = Vec::with_capacity(points.len());
    for point in points {
        if let Some(values) = eval_equality_values(point, env)? {
            keys.push(form.key_of(&values)?);
        }
    }
    Ok(keys)
}

/// Returns the range of index keys whose leading columns equal `prefix` and whose next column lies within the bounds.
/// Returns `None` if the range is empty.
pub(super) fn index_scan_range(
    prefix: &[KeyValue],
    low: Option<&Bound>,
    high: Option<&Bound>,
    form: &KeyForm,
    env: &Env<'_>,
) -> SqlResult<Option<KeyRange>> {
    let Some(values) = eval_equality_values(prefix, env)? else { return Ok(None) };
    let start = form.key_of(&values)?;
    let Some((_, column)) = form.columns().get(values.len()) else {
        // The prefix covers all columns, so none is left to bound.
        return Ok(Some(KeyRange::new(start.clone(), prefix_end(&start))));
    };

    let eval_bound = |bound: Option<&Bound>| {
        bound.map(|bound| bound.value.eval(env).map(|value| (value, bound.inclusive))).transpose()
    };
    Ok(range(&start, &eval_bound(low)?, &eval_bound(high)?, *column))
}

/// Evaluates a point lookup or range scan with the statement's parameters, and returns the index keys to read.
pub fn spans(access: &Access, form: &KeyForm, env: &Env<'_>) -> SqlResult<Spans> {
    Ok(match access {
        Access::Points(points) => Spans::Points(index_point_keys(points, form, env)?),
        Access::Range { prefix, low, high } => {
            Spans::Ranges(index_scan_range(prefix, low.as_ref(), high.as_ref(), form, env)?.into_iter().collect())
        }
    })
}

/// Looks up these values in a unique index, and returns the keys of the rows found.
pub async fn rows_at(points: &[Vec<KeyValue>], index: &IndexCodec, txn: &Txn, env: &Env<'_>) -> SqlResult<Vec<Bytes>> {
    let keys = index_point_keys(points, index.form(), env)?;
    // A speculation keeps the rows that come with the entries, for the caller's next read.
    let txn = match keys.first() {
        Some(entry) if txn.is_speculating() => txn.with_index_lookup(entry, || index.layout()),
        _ => Cow::Borrowed(txn),
    };
    let values = match keys.as_slice() {
        [] => Vec::new(),
        [one] => vec![txn.get(one).await?],
        many => txn.get_many(many).await?,
    };

    let entries = keys.iter().zip(values).filter_map(|(key, value)| Some((key, value?)));
    entries.map(|(key, value)| index.row_key(key, &value)).collect()
}

/// A read through a secondary index, in progress.
pub struct IndexRead {
    plan: Arc<KeyPlan>,
    txn: Txn,
    /// The source of index entries: pending point lookups, or a range scan.
    entry_source: IndexEntrySource,
    /// Keys of rows that have not been fetched.
    unfetched_row_keys: VecDeque<Bytes>,
    /// The stored rows that have been fetched, but whose long values have not.
    pending_rows: Vec<(Bytes, Bytes)>,
    /// The remaining LIMIT; `None` if there is none.
    remaining_limit: Option<usize>,
    params: Vec<Datum>,
    now_us: i64,
    format_settings: FormatSettings,
    review: ScanReview,
}

enum IndexEntrySource {
    Points(Vec<Bytes>),
    /// The rest of the range, and the options for its next page.
    Range(KeyRange, SpanOptions),
    End,
}

impl IndexRead {
    /// Starts the read of `plan`, which returns at most `limit` rows.
    pub fn new(plan: &Arc<KeyPlan>, state: &ExecutionState<'_>, limit: Option<u64>) -> SqlResult<Self> {
        let (read, index) = as_index_read_plan(plan)?;

        // Ignore the transaction's later writes. It may run other statements between two fetches from this portal.
        let mut txn = state.reader.txn(read.target.table.storage_id).as_statement();
        if !read.is_index_only && !state.reader.is_unpublished(read.target.table.storage_id) {
            // Announce that both the index and its table will be read, which lets the reads share a round trip.
            txn.expect_reads(&Arc::from([index.form().range(), read.target.table.rows()]));
        }

        let remaining_limit = limit.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX));
        let entries = match spans(&read.selection.access, index.form(), &state.env(&[]))? {
            _ if limit == Some(0) => IndexEntrySource::End,
            Spans::Points(points) => IndexEntrySource::Points(points),
            Spans::Ranges(ranges) => match ranges.into_iter().next() {
                Some(range) => IndexEntrySource::Range(
                    range,
                    SpanOptions { limit: fetch_batch_size(remaining_limit), reverse: read.reverse },
                ),
                None => IndexEntrySource::End,
            },
        };

        Ok(IndexRead {
            plan: Arc::clone(plan),
            txn,
            entry_source: entries,
            unfetched_row_keys: VecDeque::new(),
            pending_rows: Vec::new(),
            remaining_limit,
            params: state.params.to_vec(),
            now_us: state.now_us,
            format_settings: state.settings.clone(),
            review: ScanReview::new(plan, state),
        })
    }

    /// Fetches the next batch of rows through the index; `None` at the end.
    pub async fn next(&mut self) -> SqlResult<Option<Rows>> {
        if matches!(&*self.plan, KeyPlan::Read(read) if read.is_index_only) {
            return self.next_index_only_batch().await;
        }
        if self.remaining_limit == Some(0) || (self.pending_rows.is_empty() && !self.read_more_rows().await?) {
            return Ok(None);
        }

        let (read, _) = as_index_read_plan(&self.plan)?;
        let stored_rows = read.selector().next_batch(&self.txn, &mut self.pending_rows).await?;
        let env = Env { row: &[], params: &self.params, now_us: self.now_us, settings: &self.format_settings };
        let mut rows = Rows::default();
        for (key, value) in &stored_rows {
            if self.remaining_limit.is_some_and(|left| rows.count == left) {
                break;
            }
            project(read, [(key, value)], &env, &mut rows)?;
        }

        self.remaining_limit = self.remaining_limit.map(|left| left - rows.count);
        self.review.rows_kept += rows.count as u64;
        Ok(Some(rows))
    }

    /// Returns a handle through which the next index entries bring their rows, if this node has no replica of them.
    fn index_lookup_txn(&self) -> SqlResult<Option<Txn>> {
        let (_, index) = as_index_read_plan(&self.plan)?;
        let next_entry = match &self.entry_source {
            IndexEntrySource::Points(points) => points.first(),
            IndexEntrySource::Range(range, _) => Some(&range.start),
            IndexEntrySource::End => None,
        };
        Ok(match next_entry.map(|entry| self.txn.with_index_lookup(entry, || index.layout())) {
            Some(Cow::Owned(txn)) => Some(txn),
            _ => None,
        })
    }

    /// Reads the rows of the next index entries into `pending_rows`. Returns `false` if there are no more.
    async fn read_more_rows(&mut self) -> SqlResult<bool> {
        let lookup_txn = self.index_lookup_txn()?;
        if self.unfetched_row_keys.is_empty() && !self.read_more_row_keys(lookup_txn.as_ref()).await? {
            return Ok(false);
        }

        let count = fetch_batch_size(self.remaining_limit);
        let keys: Vec<Bytes> = self.unfetched_row_keys.drain(..count.min(self.unfetched_row_keys.len())).collect();
        let txn = lookup_txn.as_ref().unwrap_or(&self.txn);
        let stored_rows = match keys.as_slice() {
            keys if let Some(values) = txn.get_cached(keys) => values,
            [one] => vec![txn.get(one).await?],
            many => txn.get_many(many).await?,
        };

        self.review.count_rows_read(keys.len());
        for (key, value) in keys.into_iter().zip(stored_rows) {
            match value {
                Some(value) => self.pending_rows.push((key, value)),
                // If this transaction has written anything, it may have deleted the row after its index entry was read.
                // That is not corruption.
                None if self.txn.write_count() > 0 => {}
                None => sql_bail!(DATA_CORRUPTED, "an index has an entry without a row"),
            }
        }

        // Spare rows would cost their long values.
        let (read, _) = as_index_read_plan(&self.plan)?;
        if let Some(left) = self.remaining_limit.filter(|_| read.selection.filter.is_none()) {
            self.pending_rows.truncate(left);
        }
        let env = Env { row: &[], params: &self.params, now_us: self.now_us, settings: &self.format_settings };
        read.selector().discard_rejected_rows(&mut self.pending_rows, &env);
        Ok(true)
    }

    /// Computes the next batch of rows of an index-only scan; `None` at the end.
    async fn next_index_only_batch(&mut self) -> SqlResult<Option<Rows>> {
        let Some(entries) = self.next_entry_page(None).await? else { return Ok(None) };

        let (read, index) = as_index_read_plan(&self.plan)?;
        let env = Env { row: &[], params: &self.params, now_us: self.now_us, settings: &self.format_settings };
        let mut rows = Rows::default();
        for (key, value) in entries.iter() {
            let mut row = index.decode_entry(&read.target.codec, key, value, &read.needed_columns)?;
            if passes_filter(&read.selection, &Env { row: &row, ..env })? {
                read.projection.consume(&mut row, &env, &mut rows.datums)?;
                rows.count += 1;
            }
            if self.remaining_limit == Some(rows.count) {
                self.entry_source = IndexEntrySource::End;
                break;
            }
        }

        self.remaining_limit = self.remaining_limit.map(|left| left - rows.count);
        Ok(Some(rows))
    }

    /// Reads the next page of a range of index entries; `None` at the end.
    async fn next_entry_page(&mut self, lookup_txn: Option<&Txn>) -> SqlResult<Option<PackedRows>> {
        let IndexEntrySource::Range(range, options) = &self.entry_source else { return Ok(None) };
        let txn = lookup_txn.unwrap_or(&self.txn);
        let page = txn.scan_spans(std::slice::from_ref(range), *options).await?.pop().unwrap_or_default();

        // Pages grow, so that a short read fetches few entries and a long one needs few requests.
        let options = SpanOptions { limit: options.limit.saturating_mul(PAGE_SIZE_GROWTH_FACTOR), ..*options };
        self.entry_source = page.rest.map_or(IndexEntrySource::End, |rest| IndexEntrySource::Range(rest, options));
        Ok(Some(page.rows))
    }

    /// Reads more index entries into `unfetched_row_keys`. Returns `false` if there are no more.
    async fn read_more_row_keys(&mut self, lookup_txn: Option<&Txn>) -> SqlResult<bool> {
        let plan = Arc::clone(&self.plan);
        let (_, index) = as_index_read_plan(&plan)?;
        while self.unfetched_row_keys.is_empty() {
            match &mut self.entry_source {
                IndexEntrySource::End => return Ok(false),
                IndexEntrySource::Points(points) => {
                    let points = std::mem::take(points);
                    self.entry_source = IndexEntrySource::End;
                    let txn = lookup_txn.unwrap_or(&self.txn);
                    let found = match points.as_slice() {
                        [one] => vec![txn.get(one).await?],
                        many => txn.get_many(many).await?,
                    };

                    for (key, value) in points.iter().zip(found) {
                        if let Some(value) = value {
                            self.unfetched_row_keys.push_back(index.row_key(key, &value)?);
                        }
                    }
                }
                IndexEntrySource::Range(..) => {
                    let entries = self.next_entry_page(lookup_txn).await?.unwrap_or_default();
                    for (key, value) in entries.iter() {
                        self.unfetched_row_keys.push_back(index.row_key(key, value)?);
                    }
                }
            }
        }
        Ok(true)
    }
}

/// Returns how many rows to fetch at a time, given the remaining LIMIT.
fn fetch_batch_size(remaining_limit: Option<usize>) -> usize {
    remaining_limit.map_or(FETCH_BATCH_ROWS, |left| left.saturating_add(EXTRA_ROWS_PAST_LIMIT).min(FETCH_BATCH_ROWS))
}

fn as_index_read_plan(plan: &KeyPlan) -> SqlResult<(&ReadPlan, &IndexCodec)> {
    match (plan, plan.index()) {
        (KeyPlan::Read(read), Some(index)) => Ok((read, index)),
        _ => Err(SqlError::internal("a plan without an index was run by one")),
    }
}
