//! `pg_cast`: the built-in casts, those of range types and of extensions, and those of CREATE CAST.

use catalog::{error::SqlResult, system_table::SystemTable};
use pg::catalog::{Cast, CastMethod, extension_types};

use crate::{row::row, scan::Selection};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    let mut casts = Vec::from_iter(selection.rows::<Cast>()?.iter().map(|cast| **cast));
    casts.extend(selection.base_types()?.iter().flat_map(|row| extension_types::listed_casts(snapshot, row)));

    let convert = |cast: Cast| {
        let (function, method) = match cast.method {
            CastMethod::Function(function) => (function, b'f'),
            CastMethod::InOut => (0, b'i'),
            CastMethod::Binary => (0, b'b'),
        };
        row![cast.oid, cast.source, cast.target, function, cast.context.code(), method]
    };
    rows.extend(casts.into_iter().map(convert).collect());
    Ok(())
}
