//! Tests of the built-in data of system tables. The SQL scripts test their rows.

use system::relations::system_indexes::{ALL, find};

#[test]
fn every_system_index_is_read() {
    let lines = include_str!("../../src/relations/system_indexes.txt").lines();

    assert_eq!(ALL.len(), lines.filter(|line| !line.starts_with('#')).count());
    assert_eq!(find(2663).unwrap().column_names(), ["relname", "relnamespace"]);
}
