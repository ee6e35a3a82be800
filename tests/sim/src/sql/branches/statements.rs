//! The schema and the statements of the branch workload.
//!
//! ```text
//!   color (id)
//!   item (id, amount, code, head, color, note)     head references item, and color references color
//! ```
//!
//! `color` is small, so a branch copies it at once. `item` has over 1,000 keys, so a branch fills it on first touch.
//! Its rows come in groups of four. The first is the head of the others and never changes. The second is never deleted.
//!
//! A row's id and amount decide all its other columns: the unique `code`, and the long `note` of every 16th row.

use std::ops::Range;

use catalog::error::SqlState;
use rand::RngExt;

use super::model::Version;

/// The ids of the rows of `item`, as [`CREATE`] inserts them. Each row begins with its id as its amount.
pub(super) const IDS: Range<i64> = 0..448;
/// The number of rows in a group.
const GROUP: i64 = 4;
/// The number of ids that a scan covers: more than one fill copies.
const SCAN_IDS: i64 = 6 * GROUP;
/// The distance between the codes of neighbouring rows. It exceeds every amount.
const CODE_STEP: i64 = 1_000_000;

pub(super) const CREATE: [&str; 5] = [
    "CREATE TABLE IF NOT EXISTS color (id bigint PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS item (id bigint PRIMARY KEY, amount bigint NOT NULL, code bigint NOT NULL UNIQUE,
        head bigint REFERENCES item, color bigint REFERENCES color, note text)",
    "CREATE INDEX IF NOT EXISTS item_head ON item (head)",
    "INSERT INTO color SELECT n FROM generate_series(0, 3) n ON CONFLICT DO NOTHING",
    "INSERT INTO item SELECT n, n, n * 1000000 + n, nullif(n - n % 4, n), n % 4,
        CASE WHEN n % 16 = 2 THEN repeat(lpad(n::text, 8), 1100) END FROM generate_series(0, 447) n
        ON CONFLICT DO NOTHING",
];

/// Returns a query for the rows that [`Model::check_rows`](super::model::Model::check_rows) takes.
macro_rules! select_items {
    ($rest:literal) => {
        concat!(
            "SELECT id, amount, CASE WHEN code = id * 1000000 + amount
                AND coalesce(note = repeat(lpad(amount::text, 8), 1100), id % 16 <> 2) THEN 1 ELSE 0 END FROM item ",
            $rest
        )
    };
}

pub(super) const SELECT_ALL: &str = select_items!("");
const SELECT_BY_KEY: &str = select_items!("WHERE id = $1");
const LOCK_BY_KEY: &str = "SELECT id, amount, 1 FROM item WHERE id = $1 FOR UPDATE";
const SELECT_RANGE: &str = select_items!("WHERE id >= $1 AND id < $2");
const SELECT_BACKWARDS: &str = select_items!("WHERE id >= $1 AND id < $2 ORDER BY id DESC");
const SELECT_BY_CODE: &str = select_items!("WHERE code >= $1 AND code < $2");
const SELECT_BY_HEAD: &str = select_items!("WHERE head = $1");
pub(super) const TOTALS: &str =
    "SELECT count(*), coalesce(sum(amount), 0)::bigint FROM item WHERE id >= $1 AND id < $2";
/// Counts the rows that are never deleted, which are half of those in any range of whole groups.
pub(super) const COUNT_PERMANENT: &str = "SELECT count(*) FROM item WHERE id >= $1 AND id < $2 AND id % 4 < 2";

const INSERT: &str = "INSERT INTO item (id, amount, code, head, color) VALUES ($1, $2, $3, $4, $5)";
const INSERT_LONG: &str =
    "INSERT INTO item VALUES ($1, $2::bigint, $3, $4, $5, repeat(lpad($2::bigint::text, 8), 1100))";
const UPDATE_BY_KEY: &str = "UPDATE item SET amount = amount + $2, code = code + $2 WHERE id = $1";
const UPDATE_BY_CODE: &str = "UPDATE item SET amount = amount + $2, code = code + $2 WHERE code = $1";
const UPDATE_LONG: &str = "UPDATE item SET amount = amount + $2, code = code + $2,
    note = repeat(lpad((amount + $2)::text, 8), 1100) WHERE id = $1";
const DELETE: &str = "DELETE FROM item WHERE id = $1";

/// A prepared statement with its parameters.
pub(super) type Statement = (&'static str, Vec<i64>);

fn code(id: i64, amount: i64) -> i64 {
    id * CODE_STEP + amount
}

fn random_head(rng: &mut impl RngExt) -> i64 {
    rng.random_range(IDS) / GROUP * GROUP
}

/// Draws the id of a row that may be written.
pub(super) fn random_member(rng: &mut impl RngExt) -> i64 {
    random_head(rng) + rng.random_range(1..GROUP)
}

/// Draws the ids of some whole groups.
pub(super) fn random_range(rng: &mut impl RngExt) -> Range<i64> {
    let start = random_head(rng);
    start..IDS.end.min(start + SCAN_IDS)
}

/// Draws a write of the row `id`, and returns it with the row's next version. Unless it deletes the row, it sets
/// `amount`.
pub(super) fn random_write(rng: &mut impl RngExt, id: i64, before: Version, amount: i64) -> (Statement, Version) {
    let has_note = id % 16 == 2;
    let Some(old_amount) = before else {
        let parameters = vec![id, amount, code(id, amount), id - id % GROUP, id % GROUP];
        return ((if has_note { INSERT_LONG } else { INSERT }, parameters), Some(amount));
    };
    if id % GROUP >= 2 && rng.random_bool(0.3) {
        return ((DELETE, vec![id]), None);
    }

    // An update adds to the amount that it finds, so a wrong version shows in later reads.
    let change = amount - old_amount;
    let statement = if has_note {
        (UPDATE_LONG, vec![id, change])
    } else if rng.random_bool(0.3) {
        (UPDATE_BY_CODE, vec![code(id, old_amount), change])
    } else {
        (UPDATE_BY_KEY, vec![id, change])
    };
    (statement, Some(amount))
}

/// Draws a query, and returns it with the ids of the rows that it reads.
pub(super) fn random_query(rng: &mut impl RngExt) -> (Statement, Range<i64>) {
    let id = rng.random_range(IDS);
    let Range { start, end } = random_range(rng);
    match rng.random_range(0..8) {
        0..2 => ((SELECT_BY_KEY, vec![id]), id..id + 1),
        2..4 => ((LOCK_BY_KEY, vec![id]), id..id + 1),
        4 => ((SELECT_RANGE, vec![start, end]), start..end),
        5 => ((SELECT_BACKWARDS, vec![start, end]), start..end),
        6 => ((SELECT_BY_CODE, vec![code(start, 0), code(end, 0)]), start..end),
        _ => ((SELECT_BY_HEAD, vec![start]), start + 1..start + GROUP),
    }
}

/// Draws a statement that violates a constraint in every state of the table, and returns it with its error code.
pub(super) fn random_violation(rng: &mut impl RngExt) -> (Statement, SqlState) {
    let head = random_head(rng);
    let other_head = random_head(rng);
    let unused = IDS.end + head;
    match rng.random_range(0..3) {
        0 => ((INSERT, vec![head, 0, code(unused, 0), other_head, 0]), SqlState::UNIQUE_VIOLATION),
        1 => ((INSERT, vec![unused, 0, code(head, head), other_head, 0]), SqlState::UNIQUE_VIOLATION),
        _ => ((DELETE, vec![head]), SqlState::FOREIGN_KEY_VIOLATION),
    }
}
