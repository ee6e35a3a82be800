//! Parses the values of a table's columns that name objects: those of `regclass` and the other OID alias types, also
//! inside domains, rows and arrays.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, TableDescriptor, analyzer_catalog,
    error::SqlResult,
    name::quoted,
    types::{ColumnType, Datum, PgType, opaque, text, values},
};
use pg::{AnalyzerCatalog, SessionSnapshot};

/// The objects that the values of one table can name, as of one version of the catalog.
#[derive(Debug)]
pub struct NameParser {
    catalog: Arc<AnalyzerCatalog>,
    /// The oids of the columns' types whose values have names.
    types: BTreeSet<u32>,
}

impl NameParser {
    /// Returns `None` if no column of `table` can name an object.
    pub fn new(table: &TableDescriptor, catalog: &CatalogSnapshot) -> SqlResult<Option<Self>> {
        let (mut types, mut words) = (BTreeSet::new(), Vec::<&str>::new());
        for oid in table.columns.iter().map(|column| column.column_type.pg_type.oid()) {
            let parts = pg::io::builtin_parts(oid).into_iter().filter_map(PgType::from_oid);
            for part in parts.filter(|part| part.is_named()) {
                types.insert(oid);
                words.push(part.sql_name());
            }
        }
        if types.is_empty() {
            return Ok(None);
        }
        // The table's name loads its columns' types, and the name of an alias type loads the objects of its kind.
        let sql = format!("{}.{} {}", quoted(&table.schema), quoted(&table.name), words.join(" "));
        Ok(Some(NameParser { catalog: analyzer_catalog::of(&sql, catalog)?, types }))
    }

    /// Returns whether the values of a column of this type need [`Self::parse`].
    pub fn handles(&self, of: ColumnType) -> bool {
        self.types.contains(&of.pg_type.oid())
    }

    /// Like [`text::parse`]. Fails with 42P01, 42704 or 42883 for an unknown name.
    pub fn parse(&self, input: &Bytes, of: ColumnType, session_snapshot: &SessionSnapshot) -> SqlResult<Datum> {
        let oid = of.pg_type.oid();
        let value = self.catalog.input(oid, text::checked_text(input)?.as_str(), session_snapshot)?;
        opaque::check_domain(oid, &value, session_snapshot)?;
        values::datum(value, of)
    }
}
