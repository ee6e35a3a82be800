//! The rows that a cursor has read, and where it stands. PURE.
//!
//! ```text
//!   rows of the query   1 … before │ before + 1 … read │ to come
//!                       forgotten    kept
//!   at: on a row, from 1; 0 before the first one, one more than there are behind the last
//! ```

use std::collections::VecDeque;

use catalog::error::{SqlError, SqlResult, SqlState};

use super::step::RowBatch;

/// Bytes of rows that a cursor goes back over when neither SCROLL nor NO SCROLL was said.
const BACK_BYTES: usize = 1 << 20;
/// Bytes of rows that a cursor keeps at most, for SCROLL and WITH HOLD. More is 54000.
const MAX_BYTES: usize = 256 << 20;

/// What a cursor has read of its query.
#[derive(Debug)]
pub(super) struct CursorRows {
    scroll: Option<bool>,
    kept: VecDeque<RowBatch>,
    bytes: usize,
    before: u64,
    read: u64,
    at: u64,
    ended: bool,
}

impl CursorRows {
    /// Of a cursor that has not read anything. `scroll`: SCROLL or NO SCROLL.
    pub(super) fn new(scroll: Option<bool>) -> Self {
        CursorRows { scroll, kept: VecDeque::new(), bytes: 0, before: 0, read: 0, at: 0, ended: false }
    }
    /// The row that it stands on.
    pub(super) fn at(&self) -> u64 {
        self.at
    }
    /// How many rows the query has, once all are read.
    pub(super) fn total(&self) -> Option<u64> {
        self.ended.then_some(self.read)
    }
    /// Its next row is one that was read before.
    pub(super) fn is_behind(&self) -> bool {
        self.at < self.read
    }
    /// Adds rows of the query.
    pub(super) fn push(&mut self, batch: RowBatch) -> SqlResult<()> {
        self.read += batch.len() as u64;
        self.bytes += batch.bytes();
        self.kept.push_back(batch);
        if self.bytes > MAX_BYTES {
            let message = format!("a cursor keeps at most {MAX_BYTES} bytes of rows");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("A cursor without SCROLL and WITH HOLD keeps none."));
        }
        Ok(())
    }
    /// It may go back.
    pub(super) fn is_scrollable(&self) -> bool {
        self.scroll != Some(false)
    }
    /// The query has no more.
    pub(super) fn end(&mut self) {
        self.ended = true;
    }
    /// The next rows, `most` at most, and not more than are here; `None` when there are none.
    pub(super) fn next(&mut self, most: Option<u64>) -> Option<RowBatch> {
        if !self.is_behind() {
            if self.ended {
                self.at = self.read + 1;
            }
            return None;
        }
        let (batch, from) = self.place(self.at + 1)?;
        let count =
            (batch.len() - from).min(most.map_or(usize::MAX, |most| usize::try_from(most).unwrap_or(usize::MAX)));
        let batch = batch.slice(from, count);
        self.at += count as u64;
        self.forget();
        Some(batch)
    }
    /// Goes back to a row, or before the first one; that row. 55000 when it only goes forward.
    pub(super) fn back_to(&mut self, row: u64) -> SqlResult<Option<RowBatch>> {
        if self.scroll == Some(false) || (self.before > 0 && row <= self.before) {
            let message = "cursor can only scan forward";
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("Declare it with SCROLL option to enable backward scan."));
        }
        self.at = row;
        Ok(self.place(row).map(|(batch, at)| batch.slice(at, 1)))
    }

    /// The batch of a row, and its place in that.
    fn place(&self, row: u64) -> Option<(&RowBatch, usize)> {
        let mut at = usize::try_from(row.checked_sub(self.before + 1)?).ok()?;
        for batch in &self.kept {
            if at < batch.len() {
                return Some((batch, at));
            }
            at -= batch.len();
        }
        None
    }

    /// Drops rows that it has left behind, where it may.
    fn forget(&mut self) {
        let most = match self.scroll {
            Some(true) => return,
            Some(false) => 0,
            None => BACK_BYTES,
        };
        while let Some(first) = self.kept.front()
            && self.before + (first.len() as u64) < self.at
            && self.bytes > most
        {
            self.before += first.len() as u64;
            self.bytes -= first.bytes().min(self.bytes);
            self.kept.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::session::step::RowShape;
    use catalog::types::{Datum, PgType};

    fn rows(numbers: std::ops::RangeInclusive<i32>) -> RowBatch {
        let shape = RowShape { types: vec![PgType::Int4.plain()], settings: Default::default() };
        let datums: Vec<Datum> = numbers.map(Datum::Int4).collect();
        RowBatch::from_datums(Arc::new(shape), datums.len(), datums)
    }

    fn numbers(batch: Option<RowBatch>) -> Vec<Datum> {
        batch.map_or(Vec::new(), |batch| (0..batch.len()).map(|row| batch.datum(row, 0).unwrap()).collect())
    }

    #[test]
    fn a_cursor_goes_to_and_fro() {
        let mut cursor = CursorRows::new(Some(true));
        assert_eq!((numbers(cursor.next(None)), cursor.at()), (vec![], 0));
        cursor.push(rows(1..=3)).unwrap();
        cursor.push(rows(4..=5)).unwrap();
        assert_eq!(numbers(cursor.next(Some(2))), [Datum::Int4(1), Datum::Int4(2)]);
        assert_eq!(numbers(cursor.next(None)), [Datum::Int4(3)]);
        assert_eq!(numbers(cursor.next(None)), [Datum::Int4(4), Datum::Int4(5)]);
        // Whether there are more is not known.
        assert_eq!((numbers(cursor.next(None)), cursor.at()), (vec![], 5));
        cursor.end();
        assert_eq!((numbers(cursor.next(None)), cursor.at(), cursor.total()), (vec![], 6, Some(5)));
        assert_eq!(numbers(cursor.back_to(4).unwrap()), [Datum::Int4(4)]);
        assert_eq!(numbers(cursor.next(Some(1))), [Datum::Int4(5)]);
        assert_eq!((numbers(cursor.back_to(0).unwrap()), cursor.at()), (vec![], 0));
    }

    #[test]
    fn one_that_only_goes_forward_keeps_nothing() {
        let mut cursor = CursorRows::new(Some(false));
        for first in [1, 11, 21] {
            cursor.push(rows(first..=first + 9)).unwrap();
            assert_eq!(cursor.next(None).unwrap().len(), 10);
        }
        assert_eq!((cursor.kept.len(), cursor.before, cursor.at()), (1, 20, 30));
        assert_eq!(cursor.back_to(29).unwrap_err().sqlstate, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    }
}
