//! Checks a footer or a page header, in Thrift's compact protocol, before the library parses it. Pure logic.
//!
//! The library allocates by the counts and sizes that it finds there. It also reads a known field as the type that it
//! expects, whatever type the file gives. So the types are checked too, or the two would see different counts.

use std::io::{self, Read};

use ThriftType::{Any, Binary, BloomLength, Bool, Byte, ChildCount, Double, Int, List, Name, PageSize, Struct};

/// The maximum size of a page, in bytes. DuckDB writes pages of up to 100 MiB.
const MAX_PAGE_BYTES: u64 = 128 << 20;
/// The maximum length of a list. The library reads no more row groups.
const MAX_LIST_LENGTH: u64 = 1 << 15;
/// The maximum number of elements in all lists. A column chunk has about seven, and takes 400 bytes of memory.
const MAX_ELEMENTS: u64 = 2 << 20;
/// The maximum length of a column's name, in bytes. The library copies a group's name for each column in the group.
const MAX_NAME_BYTES: u64 = 1024;
/// The maximum nesting of structs and lists. The format needs nine levels.
const MAX_NESTING: usize = 16;

/// The type of a value in the format's `parquet.thrift`.
#[derive(Clone, Copy)]
enum ThriftType {
    /// A value that the library skips.
    Any,
    Bool,
    Byte,
    Int,
    Double,
    Binary,
    List(&'static ThriftType),
    /// The fields with the ids 1, 2 and so on.
    Struct(&'static [ThriftType]),
    /// The name of a schema element.
    Name,
    /// The number of children of a schema element.
    ChildCount,
    /// The size of a page, in bytes.
    PageSize,
    /// The size of a Bloom filter. Dremio has used the same field for a list of its own.
    BloomLength,
}

const EMPTY: ThriftType = Struct(&[]);
const TIME: ThriftType = Struct(&[Bool, Struct(&[EMPTY; 3])]);
#[rustfmt::skip]
const LOGICAL_TYPE: ThriftType = Struct(&[
    EMPTY, EMPTY, EMPTY, EMPTY, Struct(&[Int, Int]), EMPTY, TIME, TIME, Any, Struct(&[Byte, Bool]),
    EMPTY, EMPTY, EMPTY, EMPTY, EMPTY, Struct(&[Byte]), Struct(&[Binary]), Struct(&[Binary, Int]),
]);
const SCHEMA_ELEMENT: ThriftType = Struct(&[Int, Int, Int, Name, ChildCount, Int, Int, Int, Int, LOGICAL_TYPE]);
const KEY_VALUES: ThriftType = List(&Struct(&[Binary, Binary]));
const STATISTICS: ThriftType = Struct(&[Binary, Binary, Int, Int, Binary, Binary, Bool, Bool, Int]);
const INTS: ThriftType = List(&Int);
#[rustfmt::skip]
const COLUMN_METADATA: ThriftType = Struct(&[
    Int, INTS, List(&Binary), Int, Int, Int, Int, KEY_VALUES, Int, Int, Int, STATISTICS,
    List(&Struct(&[Int; 3])), Int, BloomLength, Struct(&[Int, INTS, INTS]), Struct(&[Struct(&[Double; 8]), INTS]),
]);
const COLUMN_CHUNK: ThriftType = Struct(&[Binary, Int, COLUMN_METADATA, Int, Int, Int, Int]);
const ROW_GROUP: ThriftType =
    Struct(&[List(&COLUMN_CHUNK), Int, Int, List(&Struct(&[Int, Bool, Bool])), Int, Int, Int]);
const FOOTER: ThriftType =
    Struct(&[Int, List(&SCHEMA_ELEMENT), Int, List(&ROW_GROUP), KEY_VALUES, Binary, List(&Struct(&[EMPTY]))]);
const DATA_PAGE_V2: ThriftType = Struct(&[Int, Int, Int, Int, Int, Int, Bool]);
const PAGE_HEADER: ThriftType =
    Struct(&[Int, PageSize, PageSize, Int, Struct(&[Int; 4]), EMPTY, Struct(&[Int, Int, Bool]), DATA_PAGE_V2]);

/// The protocol's code for the type of a struct.
const STRUCT_CODE: u8 = 12;

/// Checks a footer. Returns the number of children of each element of its schema, in depth-first order. The error
/// has the kind `Unsupported` for a private extension that the library would misread.
pub(super) fn check_footer(footer: &[u8]) -> io::Result<Vec<u64>> {
    let mut validator = ThriftValidator { input: footer, elements: 0, child_counts: Vec::new(), page_size: None };
    validator.value(STRUCT_CODE, FOOTER, 0)?;
    Ok(validator.child_counts)
}

/// Checks the page header at the beginning of `input`. Returns the page's uncompressed size, in bytes.
pub(super) fn check_page_header(input: impl Read) -> io::Result<u64> {
    let mut validator = ThriftValidator { input, elements: 0, child_counts: Vec::new(), page_size: None };
    validator.value(STRUCT_CODE, PAGE_HEADER, 0)?;
    validator.page_size.ok_or_else(malformed)
}

fn read_byte(input: &mut impl Read) -> io::Result<u8> {
    let mut byte = [0_u8];
    input.read_exact(&mut byte)?;
    Ok(byte[0])
}

/// Reads an unsigned LEB128 number. Fails if the input ends, or after ten bytes.
pub(super) fn read_varint(input: &mut impl Read) -> io::Result<u64> {
    let mut number = 0_u64;
    for shift in (0..64_u32).step_by(7) {
        let byte = read_byte(input)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(io::Error::other("a number is too long"))
}

/// Reads a signed number in zigzag encoding. Fails like [`read_varint`].
pub(super) fn read_zigzag(input: &mut impl Read) -> io::Result<i64> {
    read_varint(input).map(|number| (number >> 1) as i64 ^ -((number & 1) as i64))
}

fn at_most(number: u64, limit: u64, subject: &str, unit: &str) -> io::Result<u64> {
    if number > limit { Err(io::Error::other(format!("{subject} has more than {limit} {unit}"))) } else { Ok(number) }
}

fn malformed() -> io::Error {
    io::Error::other("a footer or a page header is malformed")
}

struct ThriftValidator<R> {
    input: R,
    /// The number of elements in the lists so far.
    elements: u64,
    child_counts: Vec<u64>,
    /// The first size in a page header, which is that of the uncompressed page.
    page_size: Option<u64>,
}

impl<R: Read> ThriftValidator<R> {
    /// Reads a value whose type has the protocol's `code`.
    fn value(&mut self, code: u8, expected: ThriftType, depth: usize) -> io::Result<()> {
        match (code, expected) {
            _ if depth > MAX_NESTING => return Err(malformed()),
            (1 | 2, Bool | Any) => {}
            (3, Byte | Any) => self.skip(1)?,
            (4..=6, Int | BloomLength | Any) => _ = read_varint(&mut self.input)?,
            (5, PageSize) => {
                let size = at_most(read_zigzag(&mut self.input)? as u64, MAX_PAGE_BYTES, "a page", "bytes")?;
                self.page_size.get_or_insert(size);
            }
            (5, ChildCount) => {
                let count = at_most(read_zigzag(&mut self.input)? as u64, MAX_LIST_LENGTH, "a group", "columns")?;
                *self.child_counts.last_mut().ok_or_else(malformed)? = count;
            }
            (7, Double | Any) => self.skip(8)?,
            (8, Binary | Any) => {
                let length = read_varint(&mut self.input)?;
                self.skip(length)?;
            }
            (8, Name) => {
                let length = at_most(read_varint(&mut self.input)?, MAX_NAME_BYTES, "a column's name", "bytes")?;
                self.skip(length)?;
                self.child_counts.push(0);
            }
            (9, List(element)) => self.list(*element, depth + 1)?,
            (9, BloomLength) => return Err(io::ErrorKind::Unsupported.into()),
            (9, Any) => self.list(Any, depth + 1)?,
            (STRUCT_CODE, Struct(fields)) => self.fields(fields, depth + 1)?,
            (STRUCT_CODE, Any) => self.fields(&[], depth + 1)?,
            _ => return Err(malformed()),
        }
        Ok(())
    }

    fn skip(&mut self, length: u64) -> io::Result<()> {
        let skipped = io::copy(&mut Read::take(&mut self.input, length), &mut io::sink())?;
        if skipped == length { Ok(()) } else { Err(malformed()) }
    }

    fn list(&mut self, element: ThriftType, depth: usize) -> io::Result<()> {
        let header = read_byte(&mut self.input)?;
        let length = if header >> 4 == 15 { read_varint(&mut self.input)? } else { u64::from(header >> 4) };
        self.elements += at_most(length, MAX_LIST_LENGTH, "a list in the metadata", "elements")?;
        at_most(self.elements, MAX_ELEMENTS, "the metadata", "elements")?;
        match header & 0x0f {
            // Neither a footer nor a header has a list of booleans, and readers differ in how they skip one.
            1 | 2 if length > 0 => Err(malformed()),
            code => (0..length).try_for_each(|_| self.value(code, element, depth)),
        }
    }

    /// Reads the fields of a struct. Their ids must ascend, so that no field replaces an earlier one.
    fn fields(&mut self, types: &[ThriftType], depth: usize) -> io::Result<()> {
        let mut last_id = 0_i64;
        loop {
            let header = read_byte(&mut self.input)?;
            let id = match header >> 4 {
                _ if header & 0x0f == 0 => return Ok(()),
                0 => read_zigzag(&mut self.input)?,
                delta => last_id + i64::from(delta),
            };
            if id <= last_id || id > i64::from(i16::MAX) {
                return Err(malformed());
            }

            self.value(header & 0x0f, types.get(id as usize - 1).copied().unwrap_or(Any), depth)?;
            last_id = id;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_has_each_field_once_and_with_its_type() {
        let is_valid = |header: &[u8]| check_page_header(header).is_ok();
        assert!(is_valid(&[0x15, 4, 0x15, 20, 0x15, 20, 0x4c, 0x15, 2, 0x15, 0, 0, 0]));
        // A negative size, a size that is a string, a second size, and no end.
        assert!(!is_valid(&[0x15, 4, 0x15, 1, 0]) && !is_valid(&[0x15, 4, 0x18, 0, 0]));
        assert!(!is_valid(&[0x15, 4, 0x15, 20, 0x05, 4, 20, 0]) && !is_valid(&[0x15, 4]));
    }

    #[test]
    fn a_footer_has_the_elements_that_it_counts() {
        let footer = |list: u8| [0x15, 2, 0x19, list, 0x48, 1, b'r', 0x15, 2, 0, 0x48, 1, b'x', 0, 0];
        assert_eq!(check_footer(&footer(0x2c)).unwrap(), [1, 0]);
        assert!(check_footer(&footer(0x4c)).is_err());
    }
}
