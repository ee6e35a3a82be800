//! Rewrites the values of `regrole` within a value's stored form, for the restore of a database into another cluster.

use rupg_pgcatalog::builtin;

use crate::{extensions::base_type, oids::is_user_defined};

/// The size of one dimension's header (length and lower bound) in an array's binary format.
const DIMENSION_BYTES: usize = 8;

/// The oid of the type `regrole`.
pub const REGROLE: u32 = 4096;
const REGROLE_ARRAY: u32 = 4097;

/// Returns false if no value of the type contains a `regrole`. It looks no type up, so it is true for all users' types.
pub fn may_contain(type_oid: u32) -> bool {
    matches!(type_oid, REGROLE | REGROLE_ARRAY) || is_user_defined(type_oid)
}

/// Replaces each role's oid in `bytes`, the stored form of a value of the type `type_oid`, with `new_oid(oid)`. Returns
/// `None` for malformed bytes. Domain constraints are not checked.
pub fn map_roles(type_oid: u32, mut bytes: &mut [u8], new_oid: &dyn Fn(u32) -> u32) -> Option<()> {
    let row = crate::kernel::type_row(type_oid)?;
    let rest = &mut bytes;
    let element = match row.kind {
        _ if base_type::find_by_oid(type_oid).is_some() => return Some(()),
        b'd' => return map_roles(row.base, rest, new_oid),
        b'c' => {
            for _ in 0..map_oid(rest, &|count| count)? {
                let field = map_oid(rest, &|field_type| field_type)?;
                map_item_oids(field, rest, new_oid)?;
            }
            return Some(());
        }
        b'r' => rest.split_off_first_mut().and(builtin::range_subtype(type_oid))?,
        b'm' => map_oid(rest, &|count| count).and(builtin::multirange_range(type_oid))?,
        _ if row.category == b'A' => {
            let dimensions = map_oid(rest, &|count| count)?;
            let _flags = map_oid(rest, &|flags| flags)?;
            let _element = map_oid(rest, &|element| element)?;
            rest.split_off_mut(..DIMENSION_BYTES * dimensions as usize)?;
            row.elem
        }
        _ if type_oid == REGROLE => return map_oid(rest, new_oid).map(drop),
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

/// Replaces the roles in the array element, row field or range bound at the start of `rest`, and advances past it. The
/// item is prefixed by its length, which is -1 for NULL.
fn map_item_oids(type_oid: u32, rest: &mut &mut [u8], new_oid: &dyn Fn(u32) -> u32) -> Option<()> {
    match map_oid(rest, &|length| length)? {
        u32::MAX => Some(()),
        length => map_roles(type_oid, rest.split_off_mut(..length as usize)?, new_oid),
    }
}
