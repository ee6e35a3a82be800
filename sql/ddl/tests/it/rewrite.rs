//! Tests of the bounds of a table rewrite.

use catalog::error::SqlState;
use ddl::table::rewrite::check_changed_row_count;

#[test]
fn a_rewrite_catches_up_with_at_most_2_000_000_rows() {
    check_changed_row_count(2_000_000, "t").unwrap();
    assert_eq!(check_changed_row_count(2_000_001, "t").unwrap_err().sqlstate, SqlState::OBJECT_IN_USE);
}
