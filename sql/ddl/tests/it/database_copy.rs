//! Tests of how a copy of a database reads its source's records.

use bytes::Bytes;
use ddl::database::database_copy::RecordCursor;
use futures::{FutureExt, StreamExt, stream};
use proto::KeyRange;

#[test]
fn pages_are_cut_at_the_ends_of_ranges() {
    let page = |keys: &[&'static str]| Ok(Vec::from_iter(keys.iter().map(|key| (Bytes::from(*key), Bytes::new()))));
    let mut cursor = RecordCursor::new(stream::iter([page(&["a"]), page(&[]), page(&["b", "m", "n"])]).boxed());
    let mut count = |start: &'static str, end: &'static str| {
        let next = cursor.next_in(&KeyRange::new(start, end)).now_or_never().unwrap();
        next.map(|records| records.map_or(0, |records| records.len())).ok()
    };
    assert_eq!([count("a", "c"), count("a", "c"), count("a", "c")], [Some(1), Some(1), Some(0)]);
    assert_eq!([count("d", "e"), count("m", "n"), count("x", "z")], [Some(0), Some(1), None]);
}
