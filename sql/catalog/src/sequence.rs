//! Sequence descriptors. Pure logic, without I/O.
//!
//! ```text
//!   descriptor   limits, increment, cache …    changed by DDL, and published like a table descriptor
//!   value        last_value, is_called         stored under the descriptor's value id; changed by nextval and setval
//! ```
//!
//! A sequence's value is never rolled back: it is updated outside of the session's transaction
//! ([`super::store::sequence`]). ALTER SEQUENCE … RESTART can be rolled back, because it stores the new value under a
//! new id.

use std::sync::Arc;

use kv::sequence::{Block, Value};
use proto::wire::SequenceDefinition;

use crate::{
    error::{SqlError, SqlResult, SqlState},
    types::PgType,
};

/// The column that owns a sequence (OWNED BY). Dropping the column drops the sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The id of the owning column's table.
    pub table: u32,
    /// The id of the owning column within its table.
    pub column: u32,
}

/// The definition of a sequence. It is immutable and shared through an `Arc`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SequenceDescriptor {
    /// The sequence id, which determines its oid in `pg_class`.
    pub id: u32,
    /// The id under which the current value is stored. RESTART assigns a new one.
    pub value_id: u64,
    /// The name of the sequence's schema.
    pub schema: String,
    /// The sequence's name, without its schema.
    pub name: String,
    /// The descriptor's version: 1 at creation, and incremented by each change.
    pub version: u64,
    /// The sequence's data type: smallint, integer or bigint.
    pub pg_type: PgType,
    /// The sequence's start, increment, limits, cache size and CYCLE flag.
    pub options: Options,
    /// The value that the first `nextval` returns. It applies only while no state is stored under `value_id`.
    pub first: i64,
    /// The owning column (OWNED BY), with which the sequence is dropped.
    pub owner: Option<Owner>,
    /// Whether the sequence is shown as UNLOGGED; `None` if it is shown as its owner's table is. Every sequence is
    /// replicated and durable.
    pub unlogged: Option<bool>,
    /// Whether the sequence's CREATE has committed, so that other transactions see it. This flag is not stored: it is
    /// true for every descriptor loaded from storage.
    pub published: bool,
}

/// The options of CREATE SEQUENCE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// START WITH, which is also the default for RESTART.
    pub start: i64,
    /// INCREMENT BY: the step from one value to the next. Never 0.
    pub increment: i64,
    /// MINVALUE: the smallest value that the sequence may return.
    pub min: i64,
    /// MAXVALUE: the largest value that the sequence may return.
    pub max: i64,
    /// CACHE: the minimum number of values that a node reserves at a time; at least 1.
    pub cache: i64,
    /// CYCLE: the sequence wraps around at its limit.
    pub cycle: bool,
}

/// A reference-counted sequence descriptor.
pub type Sequence = Arc<SequenceDescriptor>;

impl SequenceDescriptor {
    /// Returns the state before the first `nextval`.
    pub fn beginning(&self) -> Value {
        Value { last: self.first, called: false }
    }

    /// Returns up to `count` values after `value` (fewer if the limit comes first), and the new state. Fails with
    /// 2200H if a sequence without CYCLE has reached its limit.
    pub fn advance(&self, value: Value, count: u64) -> SqlResult<(Block, Value)> {
        let block = value.next_block(&self.definition(), count).ok_or_else(|| self.limit_error())?;
        Ok((block, block.end()))
    }

    /// Returns the options that decide which value follows which.
    pub(crate) fn definition(&self) -> SequenceDefinition {
        let Options { increment, min, max, cycle, .. } = self.options;
        SequenceDefinition { first: self.first, increment, min, max, cycle }
    }

    /// Builds the error of `nextval` at the sequence's limit (2200H).
    pub(crate) fn limit_error(&self) -> SqlError {
        let Options { increment, min, max, .. } = self.options;
        let (side, limit) = if increment > 0 { ("maximum", max) } else { ("minimum", min) };
        let message = format!("nextval: reached {side} value of sequence \"{}\" ({limit})", self.name);
        SqlError::new(SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED, message)
    }

    /// Checks a value for `setval`. Fails with 22003 if it is out of bounds.
    pub fn check(&self, value: i64) -> SqlResult<()> {
        let Options { min, max, .. } = self.options;
        if (min..=max).contains(&value) {
            return Ok(());
        }
        let message = format!("setval: value {value} is out of bounds for sequence \"{}\" ({min}..{max})", self.name);
        Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequence(options: Options) -> SequenceDescriptor {
        SequenceDescriptor {
            id: 1,
            value_id: 1,
            schema: "public".into(),
            name: "s".into(),
            version: 1,
            pg_type: PgType::Int8,
            first: options.start,
            options,
            owner: None,
            unlogged: None,
            published: true,
        }
    }

    fn options(start: i64, increment: i64, min: i64, max: i64, cycle: bool) -> Options {
        Options { start, increment, min, max, cache: 1, cycle }
    }

    #[test]
    fn values_follow_each_other_up_to_the_limit() {
        let up = sequence(options(1, 2, 1, 6, false));
        let (block, value) = up.advance(up.beginning(), 2).unwrap();
        assert_eq!(block.values().collect::<Vec<_>>(), [1, 3]);
        let (block, value) = up.advance(value, 2).unwrap();
        assert_eq!(block.values().collect::<Vec<_>>(), [5]);
        let error = up.advance(value, 1).unwrap_err();
        assert_eq!(error.sqlstate, SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED);
    }

    #[test]
    fn a_cycle_begins_at_its_limit_and_not_at_its_start() {
        let down = sequence(options(0, -1, -1, 3, true));
        let (block, value) = down.advance(down.beginning(), 9).unwrap();
        assert_eq!(block.values().collect::<Vec<_>>(), [0, -1]);
        let (block, _) = down.advance(value, 2).unwrap();
        assert_eq!(block.values().collect::<Vec<_>>(), [3, 2]);
    }

    #[test]
    fn the_ends_of_bigint_do_not_overflow() {
        let all = sequence(options(i64::MIN, i64::MAX, i64::MIN, i64::MAX, false));
        let (block, value) = all.advance(all.beginning(), u64::MAX).unwrap();
        assert_eq!(block.values().collect::<Vec<_>>(), [i64::MIN, -1, i64::MAX - 1]);
        assert!(all.advance(value, 1).is_err());
    }
}
