//! Rows packed into one buffer, so that a row costs neither an allocation nor a reference count. Scan responses and
//! sorted runs have this format. Pure logic, without I/O.
//!
//! ```text
//!   (key length u32 LE ‖ value length u32 LE ‖ key ‖ value)*
//! ```

use bytes::Bytes;

/// Bytes of a row's header: the lengths of its key and value.
pub(crate) const HEADER_LEN: usize = 8;

/// Appends a row. Key and value have less than 4 GiB each.
#[inline]
pub(crate) fn append_row(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    assert!(u32::try_from(key.len() | value.len()).is_ok(), "a length fits into the row's header");

    out.reserve(HEADER_LEN + key.len() + value.len());
    out.extend_from_slice(&(key.len() as u64 | (value.len() as u64) << 32).to_le_bytes());
    out.extend_from_slice(key);
    out.extend_from_slice(value);
}

/// Takes the first row off `buffer`, as key and value. Returns `None`, and takes nothing, if no whole row is left.
#[inline]
pub(crate) fn pop_first_row<'a>(buffer: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (key_len, rest) = buffer.split_first_chunk()?;
    let (value_len, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*key_len) as usize)?;
    let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*value_len) as usize)?;
    *buffer = rest;
    Some((key, value))
}

/// Iterates over the whole rows in `buffer`, as key and value.
pub(crate) fn iter_packed_rows(mut buffer: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || pop_first_row(&mut buffer))
}

/// The rows (keys and values) of a scan response, in scan order, packed into one buffer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PackedRows {
    buffer: Bytes,
    row_count: usize,
}

impl<'a> FromIterator<(&'a [u8], &'a [u8])> for PackedRows {
    fn from_iter<I: IntoIterator<Item = (&'a [u8], &'a [u8])>>(rows: I) -> Self {
        let mut buffer = Vec::new();
        let len = rows.into_iter().map(|(key, value)| append_row(&mut buffer, key, value)).count();
        PackedRows::new(buffer, len)
    }
}

impl PackedRows {
    /// Parses packed rows. Returns `None` if the last row is truncated.
    pub(crate) fn parse(buffer: Bytes) -> Option<Self> {
        let mut rows = PackedRows { buffer, row_count: 0 };
        let mut offset = 0;
        while rows.read(&mut offset).is_some() {
            rows.row_count += 1;
        }
        (offset == rows.buffer.len()).then_some(rows)
    }

    /// Wraps a buffer with `len` rows that [`append_row`] has written.
    pub(crate) fn new(buffer: Vec<u8>, len: usize) -> Self {
        PackedRows { buffer: buffer.into(), row_count: len }
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.row_count
    }

    /// Returns whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.row_count == 0
    }

    /// The buffer that keys and values are slices of.
    pub fn buffer(&self) -> &Bytes {
        &self.buffer
    }

    /// Returns the key and value at `offset`, and advances `offset` to the next row. The first row is at 0. Returns
    /// `None` at the end.
    #[inline]
    pub fn read(&self, offset: &mut usize) -> Option<(&[u8], &[u8])> {
        let mut rest = self.buffer.get(*offset..)?;
        let (key, value) = pop_first_row(&mut rest)?;
        *offset += HEADER_LEN + key.len() + value.len();
        Some((key, value))
    }

    /// Iterates over the rows, as key and value.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        iter_packed_rows(&self.buffer)
    }

    /// A copy of the rows whose keys pass a test.
    pub fn filter(&self, mut test: impl FnMut(&[u8]) -> bool) -> Self {
        self.iter().filter(|(key, _)| test(key)).collect()
    }

    /// Each key with its value, as slices that share the buffer.
    pub fn into_pairs(self) -> impl Iterator<Item = (Bytes, Bytes)> {
        let mut offset = 0;
        std::iter::from_fn(move || {
            self.read(&mut offset).map(|(key, value)| (self.buffer.slice_ref(key), self.buffer.slice_ref(value)))
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rows_come_back_and_a_cut_row_is_refused(rows: Vec<(Vec<u8>, Vec<u8>)>) {
            let mut buffer = Vec::new();
            rows.iter().for_each(|(key, value)| append_row(&mut buffer, key, value));
            let packed = PackedRows::parse(buffer.clone().into()).unwrap();
            prop_assert!(packed.len() == rows.len() && packed.iter().eq(rows.iter().map(|(key, value)| (&key[..], &value[..]))));
            prop_assert!(buffer.pop().is_none() || PackedRows::parse(buffer.into()).is_none());
        }
    }
}
