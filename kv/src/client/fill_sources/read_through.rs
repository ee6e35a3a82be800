//! Reads a table's gaps without filling them: for backups, and for when the disks lack room.
//!
//! A key of the source may be missing in the table for two reasons: it was never filled, or it was filled and then
//! deleted. Every write fills its key first, so the table's own snapshot at T tells them apart. A page takes up to four
//! scans, each of the range that the last one has covered:
//!
//! ```text
//!   1  the source at T       the rows that the table may inherit
//!   2  the table             its own rows, which win
//!   3  the table at T        a key that is filled is not inherited
//!   4  the table again       if 3 has found such a key: it may have been filled only after 2
//! ```
//!
//! The order protects against concurrent work. A source's keys are deleted only once they are filled, so 2 has those
//! that 1 has missed. A key that 3 lacks can only be written later, and after 2 that commit lies above the snapshot.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, TABLE_PREFIX_LEN, table_prefix},
    wire::KeyValue,
};

use super::{
    fill::{span_with_prefix, with_prefix},
    unfilled::FillSource,
};
use crate::{
    Client, Error, PackedRows, SpanOptions, SpanPage,
    client::{
        read::{
            point::PointReadOptions,
            spans::{merge_own_writes, remaining_span},
        },
        write::buffer::BufferLookup,
    },
    concurrency::read_set::prefix_range,
};

/// One of the scans that make a page.
#[derive(Clone, Copy)]
enum Step {
    Source,
    Own,
    Filled,
    OwnAgain,
}

/// The first page of one span, while it is being read.
#[derive(Default)]
struct MergedPage {
    /// The part of the span that all scans so far have covered. `None` if the span is left unread.
    covered: Option<KeyRange>,
    /// The storage id of the source, if the span begins in a gap.
    source: Option<u64>,
    /// The rows of the source that nothing has overruled yet, under the table's prefix.
    inherited: BTreeMap<Bytes, Bytes>,
    own: PackedRows,
    /// Whether a key has turned out to be filled, although `own` lacks it.
    may_lack_own_rows: bool,
}

impl MergedPage {
    /// Returns the span that `step` has to scan, if any.
    fn span_for(&self, step: Step) -> Option<KeyRange> {
        let covered = self.covered.as_ref()?;
        match step {
            Step::Source => Some(span_with_prefix(covered, &table_prefix(SQL_KEYSPACE, self.source?))),
            Step::Own => Some(covered.clone()),
            Step::Filled => (!self.inherited.is_empty()).then(|| covered.clone()),
            Step::OwnAgain => self.may_lack_own_rows.then(|| covered.clone()),
        }
    }

    /// Takes in the `rows` that `step` has found in the range `scanned`.
    fn record(&mut self, step: Step, scanned: Option<KeyRange>, rows: PackedRows) {
        let Some(before) = self.covered.take() else { return };
        let Some(scanned) = scanned else { return };
        match step {
            Step::Source => {
                let prefix = &before.start[..TABLE_PREFIX_LEN];
                self.inherited = rows.into_pairs().map(|(key, row)| (with_prefix(&key, prefix).into(), row)).collect();
                self.covered = Some(span_with_prefix(&scanned, prefix));
            }
            Step::Own | Step::OwnAgain => {
                for (key, _) in rows.iter() {
                    self.inherited.remove(key);
                }
                self.own = rows;
                self.covered = Some(scanned);
            }
            Step::Filled => {
                for (key, _) in rows.iter() {
                    self.may_lack_own_rows |= self.inherited.remove(key).is_some();
                }
                self.covered = Some(scanned);
            }
        }
    }

    fn finish(self, span: &KeyRange, options: SpanOptions) -> SpanPage {
        let Some(covered) = self.covered else {
            return SpanPage { rows: PackedRows::default(), rest: (!span.is_empty()).then(|| span.clone()) };
        };

        let bound = if options.reverse { &covered.start } else { &covered.end };
        let rest = remaining_span(span, bound, options.reverse);
        let mut page = SpanPage { rows: self.own.filter(|key| covered.contains(key)), rest };

        let inherited = self.inherited.into_iter().filter(|(key, _)| covered.contains(key));
        merge_own_writes(&mut page, span, options, inherited.map(|(key, row)| (key, BufferLookup::Value(row))));
        page
    }
}

impl Client {
    /// Like `read_spans`, at the leaders, but fills nothing.
    pub(in crate::client) fn read_spans_through<'a>(
        &'a self,
        spans: &'a [KeyRange],
        options: SpanOptions,
        read_options: PointReadOptions<'a>,
    ) -> BoxFuture<'a, Result<Vec<SpanPage>, Error>> {
        Box::pin(async move {
            loop {
                let (mut pages, source_ts) = self.begin_merged_pages(spans, options.reverse);
                let gap = pages.iter().find(|page| page.source.is_some()).and_then(|page| page.covered.clone());

                match self.read_merged_pages(&mut pages, source_ts, options, read_options).await {
                    Ok(()) => {
                        return Ok(pages
                            .into_iter()
                            .zip(spans)
                            .map(|(page, span)| page.finish(span, options))
                            .collect());
                    }
                    // Another client has filled the table meanwhile, and released the snapshot.
                    Err(Error::SnapshotTooOld { .. })
                        if gap.as_ref().is_some_and(|gap| !self.has_fill_source(&gap.start)) => {}
                    Err(error) => return Err(error),
                }
            }
        })
    }

    /// Reads the first rows of `span` at `ts`, whatever fill sources this client knows. Fills nothing. With a
    /// `fill_source`, the span lies within one of its indexes. Without, only stored rows are read.
    ///
    /// Fails with [`Error::SnapshotTooOld`] if `ts` is gone, or the fill source's snapshot is and no claim keeps it.
    pub fn read_without_filling<'a>(
        &'a self,
        span: &'a KeyRange,
        fill_source: Option<&'a FillSource>,
        ts: Timestamp,
    ) -> BoxFuture<'a, Result<SpanPage, Error>> {
        Box::pin(async move {
            let options = SpanOptions { limit: 0, reverse: false };
            let source = fill_source.map(|fill_source| fill_source.source);
            let mut page = MergedPage { covered: Some(span.clone()), source, ..MergedPage::default() };

            let source_ts = fill_source.map(|fill_source| fill_source.ts);
            self.read_merged_pages(std::slice::from_mut(&mut page), source_ts, options, PointReadOptions::at(ts))
                .await?;
            Ok(page.finish(span, options))
        })
    }

    /// Returns those of `keys` that exist, in key order. Fills nothing.
    pub(in crate::client) fn read_keys_through<'a>(
        &'a self,
        mut keys: Vec<Bytes>,
        read_options: PointReadOptions<'a>,
    ) -> BoxFuture<'a, Result<Vec<KeyValue>, Error>> {
        Box::pin(async move {
            let options = SpanOptions { limit: 1, reverse: false };
            let mut pairs = Vec::new();
            while !keys.is_empty() {
                let spans = Vec::from_iter(keys.drain(..).map(|key| prefix_range(&key)));
                let pages = self.read_spans_through(&spans, options, read_options).await?;

                for (span, page) in spans.into_iter().zip(pages) {
                    if page.rest.as_ref() == Some(&span) {
                        keys.push(span.start);
                    } else if let Some((key, value)) = page.rows.into_pairs().find(|(key, _)| *key == span.start) {
                        pairs.push(KeyValue { key, value });
                    }
                }
            }

            pairs.sort_unstable_by(|a, b| a.key.cmp(&b.key));
            Ok(pairs)
        })
    }

    /// Returns an empty page for each span, and the snapshot of their sources. A span whose source has another
    /// snapshot than the first is left unread.
    fn begin_merged_pages(&self, spans: &[KeyRange], reverse: bool) -> (Vec<MergedPage>, Option<Timestamp>) {
        let unfilled = self.inner.fill_sources.unfilled.read();
        let mut source_ts = None;
        let mut pages = Vec::with_capacity(spans.len());
        for span in spans {
            let (part, fill_source) = unfilled.first_part(span, reverse);
            let has_same_ts = fill_source.is_none_or(|source| *source_ts.get_or_insert(source.ts) == source.ts);
            let covered = (has_same_ts && !part.is_empty()).then_some(part);
            pages.push(MergedPage { covered, source: fill_source.map(|source| source.source), ..Default::default() });
        }
        (pages, source_ts)
    }

    async fn read_merged_pages(
        &self,
        pages: &mut [MergedPage],
        source_ts: Option<Timestamp>,
        options: SpanOptions,
        read_options: PointReadOptions<'_>,
    ) -> Result<(), Error> {
        let Some(source_ts) = source_ts else { return self.run_step(Step::Own, pages, options, read_options).await };

        let at_source_ts = self.options_for_snapshot_of_source(source_ts).await?;
        self.run_step(Step::Source, pages, options, at_source_ts).await?;
        self.run_step(Step::Own, pages, options, read_options).await?;
        self.run_step(Step::Filled, pages, options, at_source_ts).await?;
        self.run_step(Step::OwnAgain, pages, options, read_options).await
    }

    async fn run_step(
        &self,
        step: Step,
        pages: &mut [MergedPage],
        options: SpanOptions,
        read_options: PointReadOptions<'_>,
    ) -> Result<(), Error> {
        let (positions, spans): (Vec<usize>, Vec<KeyRange>) =
            pages.iter().enumerate().filter_map(|(at, page)| Some((at, page.span_for(step)?))).unzip();
        let answers = self.read_spans_by_region(&spans, options, read_options).await?;

        for ((at, span), answer) in positions.into_iter().zip(&spans).zip(answers) {
            pages[at].record(step, answer.scanned_range(span, options.reverse), answer.rows);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proto::keyspace::index_prefix;

    use super::*;
    use crate::storage::packed;

    const SOURCE: u64 = 100;
    const OWN: u64 = 200;

    fn key(table: u64, rest: char) -> Bytes {
        [&index_prefix(SQL_KEYSPACE, table, 0)[..], &[rest as u8]].concat().into()
    }

    fn span(table: u64, start: char, end: char) -> KeyRange {
        KeyRange::new(key(table, start), key(table, end))
    }

    fn rows(table: u64, keys: &str) -> PackedRows {
        let mut buffer = Vec::new();
        for rest in keys.chars() {
            packed::append_row(&mut buffer, &key(table, rest), &[]);
        }
        PackedRows::new(buffer, keys.len())
    }

    #[test]
    fn a_key_that_is_filled_during_the_read_is_not_taken_for_deleted() {
        let whole = span(OWN, 'a', 'z');
        let mut page = MergedPage { covered: Some(whole.clone()), source: Some(SOURCE), ..MergedPage::default() };
        page.record(Step::Source, Some(span(SOURCE, 'a', 'h')), rows(SOURCE, "bcdeg"));
        page.record(Step::Own, Some(span(OWN, 'a', 'h')), rows(OWN, "ae"));
        assert_eq!(page.span_for(Step::OwnAgain), None);

        // `c` was deleted, and `d` has just been filled.
        page.record(Step::Filled, Some(span(OWN, 'a', 'f')), rows(OWN, "cde"));
        page.record(Step::OwnAgain, page.span_for(Step::OwnAgain), rows(OWN, "ade"));

        let page = page.finish(&whole, SpanOptions::default());
        assert_eq!(page.rows.buffer(), rows(OWN, "abde").buffer());
        assert_eq!(page.rest, Some(span(OWN, 'f', 'z')));
    }
}
