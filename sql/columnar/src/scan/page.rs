//! The compressed columns of a column block, and the pages of a scan that refer to them. No I/O.
//!
//! | values | encoding |
//! | --- | --- |
//! | integers, dates, timestamps and decimals that span less than 2^32 | frame of reference: offsets of 8, 16 or 32 bits |
//! | at most 256 distinct texts or byte strings | a dictionary, and one byte for each row |
//! | others | an Arrow array |
//!
//! A scan tests its conditions on these encodings, and decodes only the rows that pass (Abadi et al., "Materialization
//! Strategies in a Column-Oriented DBMS", 2007). A page never copies its block: rows that were written later are a patch
//! beside it.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, PrimitiveArray, RecordBatch, UInt8Array, UInt32Array},
    buffer::NullBuffer,
    compute::{concat, max, min, take},
    datatypes::{
        ArrowNativeType, DataType, Date32Type, Decimal128Type, Int16Type, Int32Type, Int64Type, TimeUnit,
        TimestampMicrosecondType,
    },
};
use datafusion::common::{HashMap, Result};

/// Evaluates `$body` with `$T` as the Arrow type of `$data_type`, if its values are integers in some unit.
macro_rules! with_integer_type {
    ($data_type:expr, $T:ident => $body:expr) => {
        match $data_type {
            DataType::Int16 => with_integer_type!(@ $T = Int16Type, $body),
            DataType::Int32 => with_integer_type!(@ $T = Int32Type, $body),
            DataType::Int64 => with_integer_type!(@ $T = Int64Type, $body),
            DataType::Date32 => with_integer_type!(@ $T = Date32Type, $body),
            DataType::Timestamp(TimeUnit::Microsecond, _) => with_integer_type!(@ $T = TimestampMicrosecondType, $body),
            DataType::Decimal128(..) => with_integer_type!(@ $T = Decimal128Type, $body),
            _ => None,
        }
    };
    (@ $T:ident = $type:ty, $body:expr) => {{
        type $T = $type;
        $body
    }};
}

/// Evaluates `$body` with `$values` as the vector in `$offsets`.
macro_rules! with_offsets {
    ($offsets:expr, $values:ident => $body:expr) => {
        match $offsets {
            Offsets::Bits8($values) => $body,
            Offsets::Bits16($values) => $body,
            Offsets::Bits32($values) => $body,
        }
    };
}

/// Returns the least and the greatest value, in the unit of the array's type. `None` if all values are NULL, or the
/// type is not stored as integers.
pub fn min_max(values: &dyn Array) -> Option<(i128, i128)> {
    fn of<T: ArrowPrimitiveType<Native: Into<i128>>>(values: &PrimitiveArray<T>) -> Option<(i128, i128)> {
        Some((min(values)?.into(), max(values)?.into()))
    }
    with_integer_type!(values.data_type(), T => of(values.as_primitive::<T>()))
}

/// Some rows of a batch, in ascending order.
#[derive(Clone, Debug)]
pub enum Selection {
    /// Consecutive rows.
    Range(Range<usize>),
    /// The rows with these indexes.
    List(Vec<u32>),
}

impl Selection {
    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        match self {
            Selection::Range(rows) => rows.len(),
            Selection::List(rows) => rows.len(),
        }
    }

    /// Returns the selected rows number `part.start` to `part.end`.
    pub fn slice(&self, part: Range<usize>) -> Selection {
        match self {
            Selection::Range(rows) => Selection::Range(rows.start + part.start..rows.start + part.end),
            Selection::List(rows) => Selection::List(rows[part].to_vec()),
        }
    }

    /// Keeps the rows whose entry in `values` passes `test`. The loops have no branch that depends on the data.
    pub fn retain<T: Copy>(&mut self, values: &[T], test: impl Fn(T) -> bool) {
        let mut count = 0;
        match self {
            Selection::Range(range) => {
                let mut rows = vec![0; range.len()];
                for (row, value) in (range.start as u32..).zip(&values[range.clone()]) {
                    rows[count] = row;
                    count += usize::from(test(*value));
                }
                rows.truncate(count);
                *self = Selection::List(rows);
            }
            Selection::List(rows) => {
                for at in 0..rows.len() {
                    let row = rows[at];
                    rows[count] = row;
                    count += usize::from(test(values[row as usize]));
                }
                rows.truncate(count);
            }
        }
    }

    /// Keeps the selected rows with these numbers, which count within the selection and ascend.
    pub fn keep(&mut self, numbers: impl Iterator<Item = usize>) {
        *self = Selection::List(match &*self {
            Selection::Range(rows) => numbers.map(|number| (rows.start + number) as u32).collect(),
            Selection::List(rows) => numbers.map(|number| rows[number]).collect(),
        });
    }

    /// Returns the selected rows whose index lies in one of `ranges`, which ascend.
    fn within(&self, ranges: impl Iterator<Item = Range<usize>>) -> Selection {
        let parts = Vec::from_iter(ranges.map(|range| self.count_below(range.start)..self.count_below(range.end)));
        if let [only] = &parts[..] {
            return self.slice(only.clone());
        }

        let mut list = Vec::with_capacity(self.len());
        for part in parts {
            match self {
                Selection::Range(rows) => list.extend((rows.start + part.start) as u32..(rows.start + part.end) as u32),
                Selection::List(rows) => list.extend_from_slice(&rows[part]),
            }
        }
        Selection::List(list)
    }

    fn map<T: Copy, U>(&self, values: &[T], convert: impl Fn(T) -> U) -> Vec<U> {
        match self {
            Selection::Range(rows) => values[rows.clone()].iter().map(|value| convert(*value)).collect(),
            Selection::List(rows) => rows.iter().map(|row| convert(values[*row as usize])).collect(),
        }
    }

    /// Returns how many of the selected rows have an index below `row`.
    fn count_below(&self, row: usize) -> usize {
        match self {
            Selection::Range(rows) => row.clamp(rows.start, rows.end) - rows.start,
            Selection::List(rows) => rows.partition_point(|candidate| (*candidate as usize) < row),
        }
    }

    /// Returns the validity of the selected rows of a column.
    fn nulls(&self, nulls: &NullBuffer) -> NullBuffer {
        match self {
            Selection::Range(rows) => nulls.slice(rows.start, rows.len()),
            Selection::List(rows) => rows.iter().map(|row| nulls.is_valid(*row as usize)).collect(),
        }
    }
}

enum Offsets {
    Bits8(Vec<u8>),
    Bits16(Vec<u16>),
    Bits32(Vec<u32>),
}

/// A column of integers in frame-of-reference encoding: each value is stored as its distance from the least.
pub struct PackedIntegers {
    data_type: DataType,
    least: i64,
    greatest: i64,
    offsets: Offsets,
    nulls: Option<NullBuffer>,
}

impl PackedIntegers {
    fn new<T: ArrowPrimitiveType<Native: Into<i128>>>(array: &PrimitiveArray<T>) -> Option<Self> {
        let (least, greatest) = min_max(array)?;
        let least = i64::try_from(least).ok()?;
        let greatest = i64::try_from(greatest).ok()?;

        // A NULL gets an arbitrary offset.
        let offsets = array.values().iter().map(|value| ((*value).into() as i64).wrapping_sub(least));
        let offsets = match greatest.abs_diff(least) {
            0..=0xff => Offsets::Bits8(offsets.map(|offset| offset as u8).collect()),
            0x100..=0xffff => Offsets::Bits16(offsets.map(|offset| offset as u16).collect()),
            0x1_0000..=0xffff_ffff => Offsets::Bits32(offsets.map(|offset| offset as u32).collect()),
            _ => return None,
        };

        let nulls = array.nulls().filter(|nulls| nulls.null_count() > 0).cloned();
        Some(PackedIntegers { data_type: array.data_type().clone(), least, greatest, offsets, nulls })
    }

    fn decode<T: ArrowPrimitiveType>(&self, rows: &Selection, narrow: impl Fn(i64) -> T::Native) -> ArrayRef {
        let least = self.least;
        let values = with_offsets!(&self.offsets, offsets => rows.map(offsets, |offset| narrow(least.wrapping_add(offset.into()))));
        let nulls = self.nulls.as_ref().map(|nulls| rows.nulls(nulls));
        Arc::new(PrimitiveArray::<T>::new(values.into(), nulls).with_data_type(self.data_type.clone()))
    }

    /// Keeps the rows whose value is not NULL and passes `test`.
    pub fn retain(&self, rows: &mut Selection, test: impl Fn(i64) -> bool) {
        let least = self.least;
        with_offsets!(&self.offsets, offsets => rows.retain(offsets, |offset| test(least.wrapping_add(offset.into()))));
        self.drop_nulls(rows);
    }

    /// Keeps the rows whose value lies between `least` and `greatest`, inclusive.
    pub fn retain_between(&self, rows: &mut Selection, least: i128, greatest: i128) {
        let least = least.max(self.least.into());
        let greatest = greatest.min(self.greatest.into());
        if least > greatest {
            *rows = Selection::Range(0..0);
        } else if (least, greatest) == (self.least.into(), self.greatest.into()) {
            self.drop_nulls(rows);
        } else {
            self.retain(rows, |value| value.wrapping_sub(least as i64) as u64 <= (greatest - least) as u64);
        }
    }

    fn drop_nulls(&self, rows: &mut Selection) {
        if let Some(nulls) = &self.nulls {
            rows.keep(rows.nulls(nulls).valid_indices());
        }
    }
}

/// One column of a block or page.
pub enum Column {
    /// Values without compression.
    Plain(ArrayRef),
    /// Integers in frame-of-reference encoding.
    Packed(PackedIntegers),
    /// The distinct values, of which one may be NULL, and for each row the index of its value.
    Dictionary(ArrayRef, Vec<u8>),
}

impl Column {
    fn compress(array: ArrayRef) -> Column {
        let column = match array.data_type() {
            DataType::Utf8 => dictionary(&array, array.as_string::<i32>().iter().map(|text| text.map(str::as_bytes))),
            DataType::Binary => dictionary(&array, array.as_binary::<i32>().iter()),
            other => with_integer_type!(other, T => PackedIntegers::new(array.as_primitive::<T>())).map(Column::Packed),
        };
        column.unwrap_or(Column::Plain(array))
    }

    /// Returns the values of `rows` as an Arrow array of the column's type.
    pub fn decode(&self, rows: &Selection) -> Result<ArrayRef> {
        Ok(match (self, rows) {
            (Column::Plain(array), Selection::Range(rows)) => array.slice(rows.start, rows.len()),
            (Column::Plain(array), Selection::List(rows)) => take(array, &UInt32Array::from(rows.clone()), None)?,
            (Column::Dictionary(values, codes), _) => {
                take(values, &UInt8Array::from(rows.map(codes, |code| code)), None)?
            }
            (Column::Packed(packed), _) => match packed.data_type {
                DataType::Decimal128(..) => packed.decode::<Decimal128Type>(rows, i128::from),
                ref other => with_integer_type!(other, T => {
                    Some(packed.decode::<T>(rows, |value| ArrowNativeType::usize_as(value as usize)))
                })
                .expect("only integers are packed"),
            },
        })
    }

    /// Returns the least and the greatest value; see [`min_max`].
    pub fn min_max(&self) -> Option<(i128, i128)> {
        match self {
            Column::Plain(array) => min_max(array),
            Column::Packed(packed) => Some((packed.least.into(), packed.greatest.into())),
            Column::Dictionary(..) => None,
        }
    }

    /// Returns the column's memory, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Column::Plain(array) => array.get_array_memory_size(),
            Column::Packed(packed) => {
                let nulls = packed.nulls.as_ref().map_or(0, |nulls| nulls.buffer().capacity());
                size_of::<Column>() + nulls + with_offsets!(&packed.offsets, offsets => size_of_val(&offsets[..]))
            }
            Column::Dictionary(values, codes) => values.get_array_memory_size() + codes.len(),
        }
    }
}

/// Encodes `array`, whose values are `cells`, with a dictionary; `None` if it has more than 256 distinct values.
fn dictionary<'a>(array: &ArrayRef, cells: impl Iterator<Item = Option<&'a [u8]>>) -> Option<Column> {
    let mut code_of_cell = HashMap::new();
    let mut first_rows = Vec::new();
    let mut codes = Vec::with_capacity(array.len());
    for (cell, row) in cells.zip(0_u32..) {
        let code = *code_of_cell.entry(cell).or_insert_with(|| {
            first_rows.push(row);
            first_rows.len() - 1
        });
        codes.push(u8::try_from(code).ok()?);
    }
    Some(Column::Dictionary(take(array, &UInt32Array::from(first_rows), None).ok()?, codes))
}

/// Columns of equal length.
#[derive(Clone)]
pub struct Columns {
    /// The number of rows.
    pub rows: usize,
    /// The columns, in the order of the scan's specification.
    pub columns: Vec<Arc<Column>>,
}

impl Columns {
    fn plain(rows: usize, arrays: impl IntoIterator<Item = ArrayRef>) -> Self {
        Columns { rows, columns: arrays.into_iter().map(|array| Arc::new(Column::Plain(array))).collect() }
    }

    /// Returns the values of `rows` in the first `width` columns.
    pub fn decode(&self, width: usize, rows: &Selection) -> Result<Vec<ArrayRef>> {
        self.columns.iter().take(width).map(|column| column.decode(rows)).collect()
    }
}

/// The changes to a block since it was built.
pub struct Patch {
    /// The current values of the rows that have been written. Only those that `slices` names belong to the page.
    pub newer_rows: Columns,
    /// The page's rows in key order. Each entry names the block (0) or `newer_rows` (1), and a range of its rows.
    pub slices: Vec<(usize, Range<usize>)>,
}

/// The rows of a key range: a column block, or what one request of a scan returns.
pub struct Page {
    /// The rows of the block.
    pub block: Columns,
    /// If set, says which rows of `block` belong to the page, and adds others.
    pub patch: Option<Patch>,
}

impl From<RecordBatch> for Page {
    fn from(batch: RecordBatch) -> Self {
        Page { block: Columns::plain(batch.num_rows(), batch.columns().iter().cloned()), patch: None }
    }
}

impl Page {
    /// Returns the page's rows that `filter` keeps, in key order. The result has at least the first `width` columns.
    pub fn select(
        &self,
        width: usize,
        filter: impl Fn(&Columns, Selection) -> Result<Selection>,
    ) -> Result<(Columns, Selection)> {
        let Some(Patch { newer_rows, slices }) = &self.patch else {
            return Ok((self.block.clone(), filter(&self.block, Selection::Range(0..self.block.rows))?));
        };

        let parts_of = |source| slices.iter().filter(move |slice| slice.0 == source).map(|slice| slice.1.clone());
        // A range is filtered much faster than a list. But a condition may fail for a row between the slices.
        let select = |source, columns| {
            let span = parts_of(source).reduce(|first, last| first.start..last.end).unwrap_or_default();
            filter(columns, Selection::Range(span.clone()))
                .or_else(|_| filter(columns, Selection::Range(span).within(parts_of(source))))
        };
        let rows = [select(0, &self.block)?, select(1, newer_rows)?];

        // The slices, as positions among the selected rows of their source.
        let mut parts = Vec::<(usize, Range<usize>)>::new();
        for (source, part) in slices {
            let part = rows[*source].count_below(part.start)..rows[*source].count_below(part.end);
            match parts.last_mut() {
                _ if part.is_empty() => {}
                Some((last_source, last)) if last_source == source && last.end == part.start => last.end = part.end,
                _ => parts.push((*source, part)),
            }
        }

        if parts.iter().all(|(source, _)| *source == 0) {
            let [rows, _] = rows;
            return Ok((self.block.clone(), rows.within(parts_of(0))));
        }

        let sources = [self.block.decode(width, &rows[0])?, newer_rows.decode(width, &rows[1])?];
        let merge = |at: usize| {
            let arrays =
                Vec::from_iter(parts.iter().map(|(source, part)| sources[*source][at].slice(part.start, part.len())));
            concat(&Vec::from_iter(arrays.iter().map(AsRef::as_ref)))
        };
        let count = parts.iter().map(|(_, part)| part.len()).sum();
        Ok((Columns::plain(count, (0..width).map(merge).collect::<Result<Vec<_>, _>>()?), Selection::Range(0..count)))
    }

    /// Returns the number of the page's rows, and all its columns as Arrow arrays.
    pub fn decode(&self) -> Result<(usize, Vec<ArrayRef>)> {
        let width = self.block.columns.len();
        let (columns, rows) = self.select(width, |_, rows| Ok(rows))?;
        Ok((rows.len(), columns.decode(width, &rows)?))
    }

    /// Returns the page's rows as a compressed block.
    pub fn compress(&self) -> Result<Page> {
        let (rows, arrays) = self.decode()?;
        let columns = arrays.into_iter().map(|array| Arc::new(Column::compress(array))).collect();
        Ok(Page { block: Columns { rows, columns }, patch: None })
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Decimal128Array, Int16Array, Int64Array, StringArray};
    use proptest::prelude::*;

    use super::*;

    fn batch(numbers: &[Option<i64>]) -> RecordBatch {
        let each = || numbers.iter().copied();
        let columns: [ArrayRef; 4] = [
            Arc::new(Int64Array::from_iter(each())),
            Arc::new(Int16Array::from_iter(each().map(|number| Some(number? as i16)))),
            Arc::new(Decimal128Array::from_iter(each().map(|number| Some(i128::from(number?) * 3)))),
            Arc::new(StringArray::from_iter(each().map(|number| Some(number?.to_string())))),
        ];
        RecordBatch::try_from_iter(columns.map(|column| ("", column))).unwrap()
    }

    /// Numbers near any 64-bit value, whose span needs each width of offsets.
    fn numbers() -> impl Strategy<Value = Vec<Option<i64>>> {
        let base = prop_oneof![Just(i64::MIN), Just(i64::MAX - 9), Just(-3_i64), any::<i64>()];
        (base, 0..40_u32).prop_flat_map(|(base, bits)| {
            let number = (0..=1_i64 << bits).prop_map(move |offset| base.saturating_add(offset));
            prop::collection::vec(prop::option::weighted(0.9, number), 2..400)
        })
    }

    #[test]
    fn a_replaced_row_neither_passes_nor_fails_a_filter() {
        let [block, newer_rows] = [&[2, 4, 6, 7, 8][..], &[3, 10]]
            .map(|all| Page::from(batch(&Vec::from_iter(all.iter().copied().map(Some)))).block);
        let slices = vec![(0, 0..1), (1, 0..1), (0, 2..4), (1, 1..2), (0, 4..5)];
        let page = Page { block, patch: Some(Patch { newer_rows, slices }) };

        for (failing, greatest, expected) in
            [(0, 9, &[2, 6, 8][..]), (4, 9, &[2, 6, 8]), (0, 10, &[2, 6, 10, 8]), (4, 10, &[2, 6, 10, 8])]
        {
            let even_up_to_greatest = |columns: &Columns, mut rows: Selection| {
                let numbers = columns.decode(1, &rows)?.remove(0).as_primitive::<Int64Type>().values().to_vec();
                if numbers.contains(&failing) {
                    return datafusion::common::exec_err!("the condition fails");
                }
                rows.keep((0..numbers.len()).filter(|at| numbers[*at] % 2 == 0 && numbers[*at] <= greatest));
                Ok(rows)
            };

            let (columns, rows) = page.select(1, even_up_to_greatest).unwrap();
            assert_eq!(columns.decode(1, &rows).unwrap()[0].as_primitive::<Int64Type>().values()[..], *expected);
        }
    }

    proptest! {
        #[test]
        fn a_patched_block_has_the_rows_of_its_slices(old in numbers(), new in numbers(), cut: prop::sample::Index) {
            let (block, at) = (Page::from(batch(&old)).compress().unwrap().block, cut.index(old.len()));
            let slices = vec![(0, 0..at), (1, 0..1), (0, at + 1..old.len()), (1, 1..new.len())];
            let page = Page { block, patch: Some(Patch { newer_rows: Page::from(batch(&new)).block, slices }) };
            let expected = batch(&[&old[..at], &new[..1], &old[at + 1..], &new[1..]].concat());
            prop_assert_eq!(page.decode().unwrap().1, expected.columns());
        }

        #[test]
        fn newer_rows_outside_the_slices_are_not_in_the_page(old in numbers(), new in numbers()) {
            let (block, newer_rows) = (Page::from(batch(&old)).block, Page::from(batch(&new)).block);
            let cases = [(vec![], vec![]), (vec![(0, 0..1)], vec![old[0]]), (vec![(1, 1..2), (0, 1..2)], vec![new[1], old[1]])];
            for (slices, expected) in cases {
                let page = Page { block: block.clone(), patch: Some(Patch { newer_rows: newer_rows.clone(), slices }) };
                prop_assert_eq!(page.decode().unwrap(), (expected.len(), batch(&expected).columns().to_vec()));
            }
        }

        #[test]
        fn a_range_keeps_the_values_within_it(values in numbers(), ends: [prop::sample::Index; 2], shift in -1..2_i128) {
            let [least, greatest] = ends.map(|end| i128::from(end.get(&values).unwrap_or(0)) + shift);
            if let Column::Packed(packed) = Column::compress(Arc::new(Int64Array::from(values.clone()))) {
                let mut rows = Selection::Range(0..values.len());
                packed.retain_between(&mut rows, least, greatest);
                let is_within = |value: &Option<i64>| value.is_some_and(|value| (least..=greatest).contains(&value.into()));
                prop_assert_eq!(rows.map(&values, |value| value), Vec::from_iter(values.iter().copied().filter(is_within)));
            }
        }
    }
}
