//! `pg_cast`: the built-in casts, those of range types and of extensions, and those of CREATE CAST.

use catalog::{CatalogSnapshot, error::SqlResult, system_table::SystemTable};
use pg::catalog::{Cast, CastMethod, extension_types};

use super::user_objects;
use crate::{builtin, row::row};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut casts = Vec::from_iter(user_objects::rows::<Cast>(snapshot)?.iter().map(|cast| **cast));
    casts.extend(
        user_objects::base_types(snapshot)?.iter().flat_map(|row| extension_types::listed_casts(snapshot, row)),
    );

    let convert = |cast: Cast| {
        let (function, method) = match cast.method {
            CastMethod::Function(function) => (function, b'f'),
            CastMethod::InOut => (0, b'i'),
            CastMethod::Binary => (0, b'b'),
        };
        row![cast.oid, cast.source, cast.target, function, cast.context.code(), method]
    };
    let mut table = builtin::table("pg_cast");
    table.extend(casts.into_iter().map(convert).collect());
    Ok(table)
}
