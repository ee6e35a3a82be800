//! A lossless, self-describing encoding of values, for rows that the executor buffers in memory or spills to temporary
//! files. The bytes never outlive the process.

use rupg_common::{Error, Result};
use rupg_types::{
    Array, ArrayDim, Inet, Interval, JsonPath, Lexeme, NetFamily, Numeric, QueryItem, Range, Record, Value,
};

/// Appends the encoding of a value to `bytes`.
#[inline]
pub fn serialize(value: &Value, bytes: &mut Vec<u8>) {
    value.write(bytes);
}

/// Decodes a value written by [`serialize`], and advances `bytes`. Fails with XX000 for invalid bytes.
#[inline]
pub fn deserialize(bytes: &mut &[u8]) -> Result<Value> {
    Value::read(bytes).ok_or_else(|| Error::internal("a temporary row is damaged"))
}

trait Codec: Sized {
    fn write(&self, out: &mut Vec<u8>);
    fn read(input: &mut &[u8]) -> Option<Self>;
}

macro_rules! numbers {
    ($($number:ty),*) => {$(
        impl Codec for $number {
            #[inline]
            fn write(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }
            #[inline]
            fn read(input: &mut &[u8]) -> Option<Self> {
                Codec::read(input).map(Self::from_le_bytes)
            }
        }
    )*};
}

/// Implements `Codec` for structs, as their fields in order.
macro_rules! structs {
    ($($name:ty { $($field:ident),* })*) => {$(
        impl Codec for $name {
            fn write(&self, out: &mut Vec<u8>) {
                $(self.$field.write(out);)*
            }
            fn read(input: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: Codec::read(input)?),* })
            }
        }
    )*};
}

/// Implements `Codec` for an enum, as a tag followed by the variant's fields.
macro_rules! variants {
    ($name:ty: $($tag:literal $variant:ident $(($($item:ident),*))? $({$($field:ident),*})?,)*) => {
        impl Codec for $name {
            fn write(&self, out: &mut Vec<u8>) {
                match self {$(
                    Self::$variant $(($($item),*))? $({$($field),*})? => {
                        out.push($tag);
                        $($($item.write(out);)*)?
                        $($($field.write(out);)*)?
                    }
                )*}
            }
            fn read(input: &mut &[u8]) -> Option<Self> {
                match *input.split_off_first()? {
                    $($tag => {
                        $($(let $item = Codec::read(input)?;)*)?
                        Some(Self::$variant $(($($item),*))? $({$($field: Codec::read(input)?),*})?)
                    })*
                    _ => None,
                }
            }
        }
    };
}

/// Implements `Codec` for lists, as a length followed by the items.
macro_rules! lists {
    ($($list:ty),*) => {$(
        impl Codec for $list {
            fn write(&self, out: &mut Vec<u8>) {
                write_length(self.len(), out);
                self.iter().for_each(|item| item.write(out));
            }
            fn read(input: &mut &[u8]) -> Option<Self> {
                let count = read_length(input)?;
                let mut items = Vec::with_capacity(count.min(input.len()));
                for _ in 0..count {
                    items.push(Codec::read(input)?);
                }
                Some(items)
            }
        }
    )*};
}

numbers! { u8, u16, u32, i16, i32, i64, f32, f64 }
lists! { Vec<u16>, Vec<u32>, Vec<String>, Vec<Value>, Vec<Option<Value>>, Vec<ArrayDim>, Vec<Range>, Vec<Lexeme>, Vec<QueryItem> }
structs! {
    Array<Value> { dims, values }
    ArrayDim { len, lower }
    Inet { family, bits, addr }
    Interval { time, day, month }
    Lexeme { word, positions }
    Range { flags, lower, upper }
    Record { types, values, names }
}
variants! { NetFamily: 0 V4, 1 V6, }
variants! { QueryItem: 0 Operand { word, weight, prefix }, 1 Operator { op, distance, left }, }
variants! { Option<Value>: 0 None, 1 Some(element), }
variants! { Option<FieldNames>: 0 None, 1 Some(names), }
variants! { Value:
    0 Null, 1 Bool(a), 2 Int2(a), 3 Int4(a), 4 Int8(a), 5 Float4(a), 6 Float8(a), 7 Numeric(a), 8 Oid(a), 9 Char(a),
    10 Text(a), 11 Bytea(a), 12 Uuid(a), 13 Date(a), 14 Time(a), 15 TimeTz(a, b), 16 Timestamp(a), 17 TimestampTz(a),
    18 Interval(a), 19 Inet(a), 20 Array(a), 21 Record(a), 22 Range(a), 23 Multirange(a), 24 TsVector(a),
    25 TsQuery(a), 26 JsonPath(a),
}

/// Writes a length as one byte, or as the byte 255 followed by eight bytes.
#[inline]
fn write_length(length: usize, out: &mut Vec<u8>) {
    out.push(length.min(255) as u8);
    if length >= 255 {
        (length as i64).write(out);
    }
}

#[inline]
fn read_length(input: &mut &[u8]) -> Option<usize> {
    match u8::read(input)? {
        255 => i64::read(input)?.try_into().ok(),
        short => Some(short.into()),
    }
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_length(bytes.len(), out);
    out.extend_from_slice(bytes);
}

fn read_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = read_length(input)?;
    input.split_off(..length)
}

impl<const N: usize> Codec for [u8; N] {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }
    #[inline]
    fn read(input: &mut &[u8]) -> Option<Self> {
        let (bytes, rest) = input.split_first_chunk()?;
        *input = rest;
        Some(*bytes)
    }
}

impl<T: Codec> Codec for Box<T> {
    fn write(&self, out: &mut Vec<u8>) {
        T::write(self, out);
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        T::read(input).map(Box::new)
    }
}

impl Codec for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        Some(u8::read(input)? != 0)
    }
}

impl Codec for Vec<u8> {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(self, out);
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        read_bytes(input).map(<[u8]>::to_vec)
    }
}

impl Codec for String {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(self.as_bytes(), out);
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        String::from_utf8(Codec::read(input)?).ok()
    }
}

type FieldNames = std::sync::Arc<[String]>;

impl Codec for FieldNames {
    fn write(&self, out: &mut Vec<u8>) {
        write_length(self.len(), out);
        self.iter().for_each(|name| name.write(out));
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        Vec::<String>::read(input).map(Into::into)
    }
}

impl Codec for Numeric {
    fn write(&self, out: &mut Vec<u8>) {
        self.to_bytes().write(out);
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        read_bytes(input).map(Numeric::from_bytes)
    }
}

impl Codec for JsonPath {
    fn write(&self, out: &mut Vec<u8>) {
        crate::functions::native::json::path::exact_text(self).write(out);
    }
    fn read(input: &mut &[u8]) -> Option<Self> {
        crate::functions::native::json::path::parse(&String::read(input)?).ok()
    }
}
