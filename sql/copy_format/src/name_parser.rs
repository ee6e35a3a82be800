//! Parses the values of a table's columns that name objects: those of `regclass` and the other OID alias types, also
//! inside domains, rows and arrays.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, TableDescriptor,
    error::SqlResult,
    types::{ColumnType, Datum, PgType, opaque, text, values},
};
use pg::{Catalog, SessionSnapshot};

/// The objects that the values of one table can name, as of one version of the catalog.
#[derive(Debug)]
pub struct NameParser {
    catalog: Arc<dyn Catalog>,
    /// The oids of the columns' types whose values have names.
    types: BTreeSet<u32>,
}

impl NameParser {
    /// Returns `None` if no column of `table` can name an object.
    pub fn new(table: &TableDescriptor, catalog: &CatalogSnapshot) -> Option<Self> {
        let is_named = |part: u32| PgType::from_oid(part).is_some_and(|part| part.is_named());
        let types = table.columns.iter().map(|column| column.column_type.pg_type.oid());
        let types = BTreeSet::from_iter(types.filter(|oid| pg::io::builtin_parts(*oid).into_iter().any(is_named)));
        (!types.is_empty()).then(|| NameParser { catalog: catalog.shared(), types })
    }

    /// Returns whether the values of a column of this type need [`Self::parse`].
    pub fn handles(&self, of: ColumnType) -> bool {
        self.types.contains(&of.pg_type.oid())
    }

    /// Like [`text::parse`]. Fails with 42P01, 42704 or 42883 for an unknown name.
    pub fn parse(&self, input: &Bytes, of: ColumnType, session_snapshot: &SessionSnapshot) -> SqlResult<Datum> {
        let oid = of.pg_type.oid();
        let value = pg::io::input_in(&self.catalog, oid, text::checked_text(input)?.as_str(), session_snapshot)?;
        opaque::check_domain(oid, &value, session_snapshot)?;
        values::datum(value, of)
    }
}
