//! Tests of pushed-down operators on single batches. `tests/tests/it/fragments.rs` tests whole queries on three nodes.

use arrow::{
    array::{AsArray, Int64Array},
    datatypes::Int64Type,
};
use datafusion::{
    common::ScalarValue,
    logical_expr::Operator,
    physical_expr::expressions::{BinaryExpr, Column, lit},
};
use futures::{TryStreamExt, executor::block_on, stream};
use kv::{ScanChunk, StoreScan};
use proptest::{collection::vec, option, prelude::*};

use super::{expr::Encoder, groups::AggregateCallSpec, *};
use crate::scan::store::{RowScan, from_ipc};

type Row = (Option<i64>, Option<i64>);

fn page(rows: &[Row]) -> RecordBatch {
    let column = |of: fn(&Row) -> Option<i64>| Arc::new(Int64Array::from_iter(rows.iter().map(of))) as ArrayRef;
    RecordBatch::try_from_iter_with_nullable([("k", column(|row| row.0), true), ("v", column(|row| row.1), true)])
        .unwrap()
}

fn rows_of(page: &RecordBatch) -> Vec<Row> {
    page.column(0).as_primitive::<Int64Type>().iter().zip(page.column(1).as_primitive::<Int64Type>()).collect()
}

fn column(at: usize, encoder: &mut Encoder) -> Node {
    encoder.encode(&(Arc::new(Column::new("", at)) as _)).unwrap()
}

/// Encodes a fragment that filters by `v > least`, and then runs the operators that `more` returns.
fn above(least: impl Into<ScalarValue>, more: impl FnOnce(&mut Encoder) -> FragmentSpec) -> Bytes {
    let mut encoder = Encoder::default();
    let test = BinaryExpr::new(Arc::new(Column::new("v", 1)), Operator::Gt, lit(least.into()));
    let (conditions, more) = (vec![encoder.encode(&(Arc::new(test) as _)).unwrap()], more(&mut encoder));
    FragmentSpec { conditions, constants: encoder.encode_constants().unwrap(), ..more }.encode_to_vec().into()
}

fn by_k(function: &str, encoder: &mut Encoder) -> FragmentSpec {
    let call = AggregateCallSpec { function: function.to_owned(), arguments: vec![column(1, encoder)], filter: None };
    let grouping = GroupingSpec { keys: vec![column(0, encoder)], calls: vec![call] };
    FragmentSpec { grouping: Some(grouping), ..FragmentSpec::default() }
}

/// Returns the batch that a remote store sends after running the pushed-down operators `fragment` on `rows`.
fn sent(rows: &[Row], fragment: &Bytes) -> RecordBatch {
    from_ipc(&RowScan::default().encode(&(Arc::new(page(rows)) as ScanChunk), fragment).unwrap()).unwrap()
}

#[test]
fn a_store_sends_the_top_rows_in_the_order_of_the_page() {
    let top = above(1_i64, |encoder| {
        let order = vec![SortSpec { value: column(1, encoder), descending: false, nulls_first: false }];
        FragmentSpec { order, fetch: 2, ..FragmentSpec::default() }
    });
    let rows = [(1, 9), (2, 5), (3, 1), (4, 7), (5, 3)].map(|(k, v)| (Some(k), Some(v)));
    assert_eq!(rows_of(&sent(&rows, &top)), [rows[1], rows[4]]);
}

#[test]
fn a_store_sends_all_rows_for_a_fragment_that_it_cannot_run() {
    let rows = [(Some(1), Some(2)), (Some(1), Some(3))];
    assert!(has_states(&sent(&rows, &above(0_i64, |encoder| by_k("sum", encoder)))));
    let unusable = [
        Bytes::from_static(b"no fragment"),
        above(0_i64, |encoder| by_k("of a later version", encoder)),
        above(0_i64, |encoder| FragmentSpec {
            grouping: Some(GroupingSpec { keys: vec![column(2, encoder)], calls: Vec::new() }),
            ..FragmentSpec::default()
        }),
        above("of another type", |encoder| by_k("sum", encoder)),
    ];
    for fragment in unusable {
        assert_eq!(sent(&rows, &fragment), page(&rows));
    }
}

proptest! {
    #[test]
    fn pages_of_rows_and_of_states_give_the_same_sums(
        pages in vec((vec((option::of(0..4_i64), option::of(-9..9_i64)), 0..12), any::<bool>()), 0..6),
    ) {
        let encoded = above(-3_i64, |encoder| by_k("sum", encoder));
        let fragment = Arc::new(Fragment::decode(encoded.clone(), page(&[]).schema()).unwrap());
        let answers = pages.iter().map(|(rows, is_remote)| Ok(if *is_remote { sent(rows, &encoded) } else { page(rows) }));
        let states = aggregated(fragment, stream::iter(answers), page(&[]).schema());
        let mut sums = Vec::from_iter(block_on(states.try_collect::<Vec<_>>()).unwrap().iter().flat_map(rows_of));
        sums.sort_unstable();
        let mut expected = std::collections::BTreeMap::new();
        for (k, v) in pages.iter().flat_map(|(rows, _)| rows).filter(|row| row.1 > Some(-3)) {
            *expected.entry(*k).or_insert(0) += v.unwrap();
        }
        prop_assert_eq!(sums, Vec::from_iter(expected.into_iter().map(|(k, sum)| (k, Some(sum)))));
    }
}
