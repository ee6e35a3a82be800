//! Reads a range of a hash-sharded index in the order of its values.
//!
//! ```text
//!   shard 0    1  4  6  9 │ …          Each shard returns a page. The merged page ends where the first unread key of
//!   shard 1    2  3  5 │ 7  8 …        any shard may lie. Entries beyond that are read again for the next page.
//!   merged     1  2  3  4  5  6 │ …
//! ```

use catalog::error::SqlResult;
use futures::future::try_join_all;
use kv::{SpanOptions, SpanPage, Txn};
use proto::KeyRange;

use crate::codec::Shards;

/// Reads up to `options.limit` entries from the start of `range`, merging all hash shards in value order. The keys in
/// the result have their shard byte. Its `rest`, the range that remains to be read, has none.
pub(super) async fn first_page(
    txn: &Txn,
    shards: Shards,
    range: &KeyRange,
    options: SpanOptions,
) -> SqlResult<SpanPage> {
    let spans = shards.spread(range);
    // Hashing spreads the rows evenly over the shards. So reading twice the average share from each shard usually
    // yields enough rows.
    let limit = options.limit.min(2 * options.limit.div_ceil(spans.len()) + 2);

    // Send one request per hash shard, because a request with several key ranges may return rows only from its first
    // range.
    let reads = Vec::from_iter(spans.chunks(1).map(|span| txn.scan_spans(span, SpanOptions { limit, ..options })));
    let pages = Vec::from_iter(try_join_all(reads).await?.into_iter().flatten());
    Ok(merge(shards, range, &pages, options))
}

fn merge(shards: Shards, range: &KeyRange, pages: &[SpanPage], options: SpanOptions) -> SpanPage {
    let rests = pages.iter().filter_map(|page| page.rest.as_ref());
    let mut rest = if options.reverse {
        rests.map(|rest| shards.unsharded(&rest.end)).max().map(|end| KeyRange { end, ..range.clone() })
    } else {
        rests.map(|rest| shards.unsharded(&rest.start)).min().map(|start| KeyRange { start, ..range.clone() })
    };

    let rows = pages.iter().flat_map(|page| page.rows.iter()).map(|(key, value)| (shards.unsharded(key), key, value));
    let mut rows = Vec::from_iter(rows.filter(|(place, ..)| rest.as_ref().is_none_or(|rest| !rest.contains(place))));
    rows.sort_by(|(left, ..), (right, ..)| if options.reverse { right.cmp(left) } else { left.cmp(right) });

    if let Some([(last, ..), (next, ..)]) = rows.get(options.limit - 1..=options.limit) {
        rest = Some(if options.reverse {
            KeyRange { end: last.clone(), ..range.clone() }
        } else {
            KeyRange { start: next.clone(), ..range.clone() }
        });
        rows.truncate(options.limit);
    }

    SpanPage { rows: rows.into_iter().map(|(_, key, value)| (key, value)).collect(), rest }
}
