//! Rewrites the oids embedded in a value's stored form: the types of elements and fields, enum labels, and values of
//! `regclass` and the other `reg*` types.

use rupg_pgcatalog::builtin;

use crate::{extensions::base_type, oids::PG_CATALOG};

/// The size of one dimension's header (length and lower bound) in an array's binary format.
const DIMENSION_BYTES: usize = 8;

/// Replaces each oid embedded in `bytes`, the stored form of a value, with `new_oid(oid)`. Used when a database is
/// copied. `type_oid` is the value's type in the copy; the original's types need not exist any more. Returns `None` for
/// malformed bytes. Domain constraints are not checked.
pub fn renumber(type_oid: u32, mut bytes: &mut [u8], new_oid: &dyn Fn(u32) -> u32) -> Option<()> {
    let row = crate::kernel::type_row(type_oid)?;
    let rest = &mut bytes;
    let element = match row.kind {
        _ if base_type::find_by_oid(type_oid).is_some() => return Some(()),
        b'd' => return renumber(row.base, rest, new_oid),
        b'e' => return map_oid(rest, new_oid).map(drop),
        b'c' => {
            for _ in 0..map_oid(rest, &|count| count)? {
                let field = map_oid(rest, new_oid)?;
                map_item_oids(new_oid(field), rest, new_oid)?;
            }
            return Some(());
        }
        b'r' => rest.split_off_first_mut().and(builtin::range_subtype(type_oid))?,
        b'm' => map_oid(rest, &|count| count).and(builtin::multirange_range(type_oid))?,
        _ if row.category == b'A' => {
            let dimensions = map_oid(rest, &|count| count)?;
            let _flags = map_oid(rest, &|flags| flags)?;
            map_oid(rest, new_oid)?;
            rest.split_off_mut(..DIMENSION_BYTES * dimensions as usize)?;
            row.elem
        }
        _ if row.namespace == PG_CATALOG && row.name.starts_with("reg") => return map_oid(rest, new_oid).map(drop),
        _ => return Some(()),
    };

    while !rest.is_empty() {
        map_item_oids(element, rest, new_oid)?;
    }
    Some(())
}

/// Reads a four-byte number and overwrites it with the result of `new`. Returns the old number.
fn map_oid(rest: &mut &mut [u8], new: &dyn Fn(u32) -> u32) -> Option<u32> {
    let bytes = rest.split_off_mut(..4)?.first_chunk_mut::<4>()?;
    let old = u32::from_be_bytes(*bytes);
    *bytes = new(old).to_be_bytes();
    Some(old)
}

/// Replaces the oids in the array element, row field or range bound at the start of `rest`, and advances past it. The
/// item is prefixed by its length, which is -1 for NULL.
fn map_item_oids(type_oid: u32, rest: &mut &mut [u8], new_oid: &dyn Fn(u32) -> u32) -> Option<()> {
    match map_oid(rest, &|length| length)? {
        u32::MAX => Some(()),
        length => renumber(type_oid, rest.split_off_mut(..length as usize)?, new_oid),
    }
}
