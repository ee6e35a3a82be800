//! Drives the decoding: reads step after step, and gives each transaction its positions and its catalog.
//!
//! The feed has rows with pointers. Their long values are fetched at the commit's timestamp, one row at a time, and
//! only if they are sent or tested.

use std::time::Duration;

use catalog::{CatalogSnapshot, error::SqlResult};
use futures::future::BoxFuture;
use kv::{Client, Clock};
use proto::Timestamp;
use table::{
    read::long_values::memory_for,
    toast::{detoast_change, detoasted_len},
};

use crate::{
    changes::{Assembler, Event, RowChange},
    lsn::{Lsn, LsnAllocator, last_ts_before_ms},
    options::OutputOptions,
    pgoutput::{Encoder, Output},
    relation::WantedValues,
    sorted_writes::SortedWrite,
    step::{ChangeSource, DecodingStep, FeedCursor},
    values::OutputSettings,
};

/// The most writes that one call of [`Decoder::next`] decodes, so that its caller can soon attend to other things.
const BATCH_WRITES: usize = 4096;
/// A batch ends once its messages have this many bytes.
const BATCH_BYTES: usize = 256 << 10;
/// A stream stays this many milliseconds behind PD's time. So it rarely meets the locks of commits in flight, which it
/// would have to resolve.
const STREAM_DELAY_MS: u64 = 5;
/// The end of a stream that goes on for ever.
const NO_END: Lsn = Lsn(u64::MAX);

/// Returns a timestamp above all finished commits that is the last one of its millisecond. A snapshot at it has exactly
/// the commits before [`Lsn::at`] that timestamp. Waits until PD's time has left the millisecond.
pub async fn closed_timestamp(client: &Client, clock: &dyn Clock) -> SqlResult<Timestamp> {
    let closed = last_ts_before_ms(client.timestamp().await?.physical_ms() + 1);
    loop {
        clock.sleep(Duration::from_millis(1)).await;
        if client.timestamp().await? > closed {
            return Ok(closed);
        }
    }
}

/// Puts the wanted long values into the rows of a change that was committed at `commit_ts`.
async fn fetch_long_values(
    client: &Client,
    commit_ts: Timestamp,
    change: &mut RowChange,
    WantedValues { table, old_columns, new_columns }: &WantedValues,
) -> SqlResult<()> {
    for (row, wanted_columns) in [(&mut change.old, old_columns), (&mut change.new, new_columns)] {
        let Some((_, value)) = row else { continue };
        memory::check_room(memory_for(detoasted_len(table, value, Some(wanted_columns))?))?;
        *value = detoast_change(client, commit_ts, table, value.clone(), Some(wanted_columns)).await?;
    }
    Ok(())
}

/// Produces the messages of `pgoutput` for the commits of one database, in commit order.
pub struct Decoder {
    source: ChangeSource,
    /// The positions of the commits that are sent.
    lsn_range: std::ops::Range<Lsn>,
    cursor: FeedCursor,
    /// The step that is being decoded, and whether it reaches the present.
    step: Option<(DecodingStep, bool)>,
    positions: LsnAllocator,
    /// The state of the transaction that is being decoded; `None` between transactions.
    transaction: Option<TransactionState>,
    events: Vec<Event>,
    encoder: Encoder,
    is_caught_up: bool,
}

struct TransactionState {
    assembler: Assembler,
    is_wanted: bool,
    /// Whether the encoder has a catalog with definitions from the transaction's notes.
    has_own_catalog: bool,
}

impl Decoder {
    /// Creates a decoder for the commits at or after `start`. `catalog` is the present one of the source's database.
    /// Fails with 72000 if garbage collection has passed `start`.
    pub async fn new(
        source: ChangeSource,
        catalog: &CatalogSnapshot,
        start: Lsn,
        options: OutputOptions,
        settings: OutputSettings,
    ) -> SqlResult<Self> {
        let present = last_ts_before_ms(source.client.timestamp().await?.physical_ms());
        let cursor = FeedCursor::new(&source.client, catalog, start.restart_ts().min(present)).await?;

        Ok(Decoder {
            encoder: Encoder::new(options, settings, cursor.version.catalog.clone()),
            source,
            lsn_range: start..NO_END,
            cursor,
            step: None,
            positions: LsnAllocator::default(),
            transaction: None,
            events: Vec::new(),
            is_caught_up: false,
        })
    }

    /// Leaves out the commits at or after `end`. Call it before [`Decoder::next`].
    pub fn stop_at(&mut self, end: Lsn) {
        self.lsn_range.end = end;
    }

    /// Returns true if the last batch has reached the present, or the position given to [`Decoder::stop_at`].
    pub fn is_caught_up(&self) -> bool {
        self.is_caught_up
    }

    /// Returns the next batch, which may be empty. It ends with an [`Output::Position`] if the decoder has caught up.
    /// Never waits for new commits.
    ///
    /// After an error or a cancellation, the decoder must be dropped. Fails with 42704 at a change from a time when one
    /// of the publications did not exist, with 72000 if garbage collection has passed the decoder, and with the errors
    /// of row filters and encodings.
    #[expect(clippy::should_implement_trait, reason = "an iterator cannot wait")]
    pub fn next(&mut self) -> BoxFuture<'_, SqlResult<Vec<Output>>> {
        Box::pin(async move {
            self.is_caught_up = false;
            let (mut step, reaches_present) = match self.step.take() {
                Some(step) => step,
                None => {
                    let delay_ms = if self.lsn_range.end == NO_END { STREAM_DELAY_MS } else { 0 };
                    let present =
                        last_ts_before_ms(self.source.client.timestamp().await?.physical_ms().saturating_sub(delay_ms));
                    let until = present.min(self.lsn_range.end.last_ts_before()).max(self.cursor.since);
                    let step =
                        DecodingStep::read(&self.source, &self.cursor, until, self.encoder.publications()).await?;
                    let reaches_present = step.until == until;
                    (step, reaches_present)
                }
            };

            for _ in 0..BATCH_WRITES {
                let until = step.until;
                let Some(sorted) = step.writes.read()?.filter(|sorted| sorted.commit.commit_ts <= until) else {
                    return Ok(self.finish(step, reaches_present));
                };
                self.decode(sorted, &mut step).await?;
                if self.encoder.pending_bytes() >= BATCH_BYTES {
                    break;
                }
            }

            self.step = Some((step, reaches_present));
            Ok(self.encoder.take())
        })
    }

    async fn decode(&mut self, sorted: SortedWrite, step: &mut DecodingStep) -> SqlResult<()> {
        let SortedWrite { commit, remaining, write } = sorted;
        let transaction = match &mut self.transaction {
            Some(transaction) => transaction,
            none => {
                if step.reach(commit, &mut self.cursor) {
                    self.encoder.set_catalog(self.cursor.version.catalog.clone());
                }
                let positions = self.positions.assign(commit.commit_ts, remaining)?;
                let commit_ms = self.source.client.pd().clock_history().unix_ms(commit.commit_ts);
                self.encoder.begin(commit, commit_ms, positions);
                let is_wanted = self.lsn_range.contains(&positions.commit);
                none.insert(TransactionState { assembler: Assembler::default(), is_wanted, has_own_catalog: false })
            }
        };

        let is_last = remaining == 1;
        if transaction.is_wanted {
            transaction.assembler.push(write, &mut self.events)?;
            if is_last {
                transaction.assembler.finish(&mut self.events);
            }
        }

        for mut event in self.events.drain(..) {
            if let Event::Row(change) = &mut event
                && change.has_long_values()
                && let Some(wanted_values) = self.encoder.wanted_values(change)?
            {
                fetch_long_values(&self.source.client, commit.commit_ts, change, &wanted_values).await?;
            }
            transaction.has_own_catalog |= matches!(event, Event::Definitions(_));
            self.encoder.encode(event)?;
        }

        if is_last {
            self.encoder.commit();
            if transaction.has_own_catalog {
                self.encoder.set_catalog(self.cursor.version.catalog.clone());
            }
            self.transaction = None;
        }
        Ok(())
    }

    /// Returns the last batch of a step.
    fn finish(&mut self, step: DecodingStep, reaches_present: bool) -> Vec<Output> {
        if step.finish(&mut self.cursor) {
            self.encoder.set_catalog(self.cursor.version.catalog.clone());
        }
        self.is_caught_up = reaches_present;
        let mut batch = self.encoder.take();
        batch.push(Output::Position(Lsn::at(self.cursor.since).min(self.lsn_range.end)));
        batch
    }
}
