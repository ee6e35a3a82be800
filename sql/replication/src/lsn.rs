//! Log sequence numbers: the positions by which consumers acknowledge and resume. Pure logic, without I/O.
//!
//! ```text
//!   0 ‖ milliseconds since 2025 (40 bits) ‖ offset in that millisecond (23 bits)
//!
//!   one millisecond:   gap │ changes ‖ commit ‖ end │ gap │ changes ‖ commit ‖ end │ gap │ …
//! ```
//!
//! Commit timestamps are not unique, but positions must be. So the transactions of one millisecond take their positions
//! one after another, in the order of their commit and start timestamps. Every reader begins at the start of a
//! millisecond and counts the same changes, so all readers on all nodes compute the same positions.
//!
//! Positions are computed from the row versions because there is no single log, and no decoded stream is stored. The
//! price is that each reader reads the tables of all publications of its database.

use std::{fmt, str::FromStr};

use catalog::error::{SqlError, SqlResult, SqlState};
use proto::Timestamp;

/// 2025-01-01 in Unix milliseconds. Positions last until 2059.
const EPOCH_MS: u64 = 1_735_689_600_000;
const OFFSET_BITS: u32 = 23;
/// The number of positions in a millisecond.
const OFFSETS: u64 = 1 << OFFSET_BITS;
/// The last millisecond after [`EPOCH_MS`] that has positions. They stay below 2^63, because Java clients keep them in
/// a signed integer.
const MAX_MILLISECOND: u64 = (1 << (63 - OFFSET_BITS)) - 1;
/// The first offset that is reserved for commits. The reserve has room for more commits than a millisecond has
/// timestamps, however many changes came before.
const RESERVE: u64 = OFFSETS - (1 << 20);
/// The unused positions before each transaction. Some clients acknowledge a position plus the length of its message,
/// which must not reach the next commit. In the reserve the gap is one position.
const GAP: u64 = 64;

/// A position in the stream of a cluster's changes, the SQL type `pg_lsn`. Zero means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lsn(pub u64);

impl Lsn {
    /// Returns a position after all commits of the millisecond of `ts`, and before all later ones.
    pub fn at(ts: Timestamp) -> Lsn {
        Lsn::first_in_millisecond(ts.physical_ms() + 1)
    }

    /// Returns the timestamp after which a reader must read to find all commits at or after this position: the last
    /// one of the millisecond before.
    pub fn restart_ts(self) -> Timestamp {
        last_ts_before_ms(EPOCH_MS + (self.0 >> OFFSET_BITS))
    }

    /// Returns the last timestamp at which a commit before this position can lie.
    pub(crate) fn last_ts_before(self) -> Timestamp {
        last_ts_before_ms(EPOCH_MS + self.0.div_ceil(OFFSETS))
    }

    fn first_in_millisecond(unix_ms: u64) -> Lsn {
        Lsn(unix_ms.saturating_sub(EPOCH_MS).min(MAX_MILLISECOND) << OFFSET_BITS)
    }
}

/// Returns the last timestamp before a millisecond.
pub(crate) fn last_ts_before_ms(unix_ms: u64) -> Timestamp {
    Timestamp::new(unix_ms, 0).prev()
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

impl FromStr for Lsn {
    type Err = SqlError;

    /// Parses two hexadecimal numbers of at most eight digits, such as `16/B374D848`. Fails with 22P02.
    fn from_str(text: &str) -> SqlResult<Lsn> {
        let half = |digits: &str| {
            let is_valid = digits.len() <= 8 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            u64::from_str_radix(digits, 16).ok().filter(|_| is_valid)
        };
        let parsed = text.split_once('/').and_then(|(high, low)| Some(Lsn(half(high)? << 32 | half(low)?)));
        parsed.ok_or_else(|| SqlError::invalid_input("pg_lsn", text))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TransactionPositions {
    /// The position of the first change. The others follow without gaps, up to the commit.
    pub first_change: Lsn,
    pub commit: Lsn,
    /// The position from which a consumer resumes after this transaction.
    pub end: Lsn,
}

/// Assigns positions to transactions. It must see all transactions of a millisecond, in order.
#[derive(Debug, Default)]
pub(crate) struct LsnAllocator {
    unix_ms: u64,
    /// The offset of the next transaction's first change.
    offset: u64,
}

impl LsnAllocator {
    /// Returns the positions of the next transaction, which has at least one change. If the millisecond lacks room for
    /// the changes, they reach back into earlier positions, like those of overlapping transactions in PostgreSQL.
    ///
    /// Fails with 54000 if the millisecond has no room for the commit, or if the cluster's clock is outside the years
    /// that have positions.
    pub fn assign(&mut self, commit_ts: Timestamp, changes: u64) -> SqlResult<TransactionPositions> {
        if self.unix_ms != commit_ts.physical_ms() {
            *self = LsnAllocator { unix_ms: commit_ts.physical_ms(), offset: GAP };
        }

        let commit = (self.offset + changes).min(RESERVE.max(self.offset + 1));
        self.offset = commit + 1 + if commit < RESERVE { GAP } else { 1 };
        if self.offset >= OFFSETS || !(EPOCH_MS..EPOCH_MS + MAX_MILLISECOND).contains(&self.unix_ms) {
            let message = format!("the commit at timestamp {commit_ts} has no log sequence number");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Check the nodes' clocks."));
        }

        let commit = Lsn::first_in_millisecond(self.unix_ms).0 + commit;
        let first_change = Lsn(commit.saturating_sub(changes));
        Ok(TransactionPositions { first_change, commit: Lsn(commit), end: Lsn(commit + 1) })
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const TODAY_MS: u64 = 1_798_000_000_000;

    /// Commit timestamps, many of them equal, each with a number of changes.
    fn commits(changes: impl Strategy<Value = u64>) -> impl Strategy<Value = Vec<(Timestamp, u64)>> {
        let commit_ts = (0..4u64, 0..3u64).prop_map(|(ms, logical)| Timestamp::new(TODAY_MS + ms, logical));
        vec((commit_ts, changes), 1..40).prop_map(|mut commits| {
            commits.sort_by_key(|(ts, _)| *ts);
            commits
        })
    }

    fn any_size() -> impl Strategy<Value = u64> {
        prop_oneof![4 => 1..100u64, 1 => 1..20_000_000u64]
    }

    fn assigned(commits: &[(Timestamp, u64)]) -> Vec<TransactionPositions> {
        let mut counter = LsnAllocator::default();
        commits.iter().map(|(ts, changes)| counter.assign(*ts, *changes).unwrap()).collect()
    }

    /// Returns what a reader that starts at `start` sends.
    fn resumed(commits: &[(Timestamp, u64)], start: Lsn) -> Vec<TransactionPositions> {
        let read = Vec::from_iter(commits.iter().copied().filter(|(ts, _)| *ts > start.restart_ts()));
        assigned(&read).into_iter().filter(|positions| positions.commit >= start).collect()
    }

    proptest! {
        #[test]
        fn no_two_commits_share_a_position(commits in commits(any_size())) {
            prop_assert!(assigned(&commits).is_sorted_by(|earlier, later| earlier.commit < later.commit));
        }

        #[test]
        fn resuming_at_an_end_or_one_past_it_sends_exactly_the_rest(commits in commits(any_size())) {
            let all = assigned(&commits);
            for (at, positions) in all.iter().enumerate() {
                prop_assert_eq!(&resumed(&commits, positions.end)[..], &all[at + 1..]);
                prop_assert_eq!(&resumed(&commits, Lsn(positions.end.0 + 1))[..], &all[at + 1..]);
                prop_assert_eq!(&resumed(&commits, positions.commit)[..], &all[at..]);
            }
        }

        #[test]
        fn each_change_has_its_own_position(commits in commits(1..100_000u64)) {
            let all = assigned(&commits);
            prop_assert!(all.is_sorted_by(|earlier, later| earlier.end.0 + GAP <= later.first_change.0));
            for (at, (positions, (_, changes))) in all.iter().zip(&commits).enumerate() {
                prop_assert_eq!(positions.first_change.0 + changes, positions.commit.0);
                prop_assert_eq!(&resumed(&commits, positions.first_change)[..], &all[at..]);
            }
        }

        #[test]
        fn the_position_of_a_snapshot_divides_the_commits_as_the_snapshot_does(
            commits in commits(any_size()),
            ms in 0..4u64,
        ) {
            let snapshot = last_ts_before_ms(TODAY_MS + ms);
            prop_assert_eq!(Lsn::at(snapshot).restart_ts(), snapshot);
            for (positions, (commit_ts, _)) in assigned(&commits).into_iter().zip(&commits) {
                prop_assert_eq!(*commit_ts <= snapshot, positions.end < Lsn::at(snapshot));
                prop_assert_eq!(*commit_ts > snapshot, positions.commit.0 > Lsn::at(snapshot).0 + 1);
            }
        }

        #[test]
        fn text_comes_back(number: u64) {
            prop_assert_eq!(Lsn(number).to_string().parse::<Lsn>().unwrap(), Lsn(number));
        }
    }

    #[test]
    fn positions_fit_a_signed_integer() {
        assert!(i64::try_from(Lsn::at(Timestamp::MAX).0).is_ok());
        assert!(Lsn(u64::MAX).restart_ts() > Timestamp::new(TODAY_MS, 0));
        assert!(LsnAllocator::default().assign(Timestamp::new(EPOCH_MS - 1, 0), 1).is_err());
    }

    #[test]
    fn a_huge_transaction_leaves_room_for_a_commit_at_every_timestamp() {
        let mut counter = LsnAllocator::default();
        let ts = Timestamp::new(TODAY_MS, 0);
        counter.assign(ts, 100_000_000).unwrap();
        assert!((0..1 << proto::timestamp::LOGICAL_BITS).all(|_| counter.assign(ts, 10).is_ok()));
    }

    #[test]
    fn malformed_text_is_refused() {
        assert_eq!("0/01E01518".parse::<Lsn>().unwrap(), Lsn(0x01E0_1518));
        for text in ["", "1", "/1", "1/", "+1/1", "1/123456789", "1/1/1", " 1/1"] {
            assert!(text.parse::<Lsn>().is_err(), "{text}");
        }
    }
}
