//! The slots that hold the current row of a plan, or the variables of a function.

use std::ops::{Deref, Index, IndexMut};

use rupg_types::Value;

use super::JsonbIndex;

/// Values by position, each with its [`JsonbIndex`]. Mutable access to a value clears its index.
pub struct Registers {
    values: Vec<Value>,
    indexes: Vec<JsonbIndex>,
}

impl Registers {
    /// Creates `count` registers that are NULL.
    pub fn new(count: usize) -> Self {
        Registers {
            values: (0..count).map(|_| Value::Null).collect(),
            indexes: (0..count).map(|_| JsonbIndex::default()).collect(),
        }
    }

    /// Returns the index of the value at `position`; `None` if there is no such register.
    #[inline]
    pub fn jsonb_index(&self, position: usize) -> Option<&JsonbIndex> {
        self.indexes.get(position)
    }

    /// Returns all values, of which the caller may change only those at `positions`.
    #[inline]
    pub fn for_writing(&mut self, positions: impl Iterator<Item = usize>) -> &mut [Value] {
        for position in positions {
            self.indexes[position].clear();
        }
        &mut self.values
    }
}

impl Deref for Registers {
    type Target = [Value];

    #[inline]
    fn deref(&self) -> &[Value] {
        &self.values
    }
}

impl Index<usize> for Registers {
    type Output = Value;

    #[inline]
    fn index(&self, position: usize) -> &Value {
        &self.values[position]
    }
}

impl IndexMut<usize> for Registers {
    #[inline]
    fn index_mut(&mut self, position: usize) -> &mut Value {
        self.indexes[position].clear();
        &mut self.values[position]
    }
}
