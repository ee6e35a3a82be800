//! The collations of databases, columns and indexes (PostgreSQL manual, 24.2). Pure logic, without I/O.
//!
//! An index on collated text stores sort keys, which may differ between versions of the collator. So the record of a
//! table has the version for each such index. In memory, only a version other than this build's is kept.

use pg::{
    ObjectKind,
    collation::{Collation, DatabaseLocale, KEY_VERSION, names_locale},
    oids::is_user_defined,
};

use crate::{
    CatalogSnapshot, ColumnDescriptor, TableDescriptor,
    descriptor::{ExpressionIndex, PRIMARY_INDEX, annotation::AnnotationKind},
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
    oids,
    types::{ColumnType, PgType},
};

impl ColumnType {
    /// Returns true if keys of this type can be stored in the order of a collation. Other types that have collations,
    /// such as arrays of text, are stored in byte order.
    pub fn has_collated_keys(self) -> bool {
        let type_oid = self.pg_type.oid();
        let is_text_domain = || {
            matches!(self.pg_type.below_domains(), PgType::Text | PgType::Varchar | PgType::Name)
                && !pg::types::is_of_extension(type_oid)
                && !pg::operators::ignores_case(type_oid)
        };
        self.pg_type.is_text() || is_text_domain()
    }
}

impl CatalogSnapshot {
    /// Returns the locale of the database with this id.
    pub fn database_locale(&self, database: u32) -> DatabaseLocale {
        DatabaseLocale::of_stored(self.stored_locale(database))
    }

    fn stored_locale(&self, database: u32) -> &[String] {
        self.database_by_id(database).map_or(&[], |database| &database.locale)
    }

    /// Returns the collation "default" of this catalog's database.
    pub fn default_collation_rules(&self) -> Collation {
        match self.stored_locale(self.searched().database) {
            [] => Collation::default(),
            // CREATE DATABASE has checked the locale.
            stored => DatabaseLocale::of_stored(stored).collation().unwrap_or_default(),
        }
    }

    /// Returns the ids of the user-defined collations that a stored definition names.
    pub fn collations_in(&self, text: &str) -> Vec<u32> {
        let is_collation = |id: &u32| self.object(*id).is_some_and(|object| object.kind == ObjectKind::Collation);
        pg::aliases::ids(text).into_iter().filter(is_collation).collect()
    }
}

impl TableDescriptor {
    /// Returns the oid of a column's collation, if it is not that of its built-in type.
    pub fn declared_collation(&self, column: &ColumnDescriptor) -> Option<u32> {
        self.annotation(AnnotationKind::Collation, column.id)?.parse().ok()
    }

    /// Returns `pg_attribute.attcollation` of a column.
    pub fn collation_of(&self, column: &ColumnDescriptor) -> u32 {
        self.declared_collation(column).unwrap_or_else(|| oids::collation_of(column.column_type.pg_type))
    }

    /// Returns the ids of the user-defined collations of the columns.
    pub fn collation_ids(&self) -> impl Iterator<Item = u32> {
        self.columns.iter().filter_map(|column| self.declared_collation(column)).filter(|oid| is_user_defined(*oid))
    }

    /// Returns true if a unique key may have a nondeterministic collation. A stored key then lacks its texts, so a
    /// duplicate must be reported while its row is at hand, rather than at the commit.
    pub fn has_opaque_unique_keys(&self) -> bool {
        let merges = |at: usize| self.columns[at].collator.is_some_and(|collator| !collator.is_deterministic());
        let unique = self.indexes.iter().filter(|index| index.unique).flat_map(|index| index.positions());
        unique.chain(self.key.iter().copied()).any(merges)
    }

    /// Returns the id and the name of each index whose entries may depend on a collator.
    fn collated_indexes(&self) -> Vec<(u32, &str)> {
        let is_collated = |at: &usize| self.columns[*at].collator.is_some();
        let primary = self.primary_key.as_deref().filter(|_| self.key.iter().any(is_collated));
        let plain = self.indexes.iter().filter(|index| index.columns.iter().any(|key| is_collated(&key.at)));
        let may_be_collated = |index: &&ExpressionIndex| {
            let mut texts = index.keys.iter().map(|key| &key.expr).chain(&index.predicate);
            self.family.callable.default_collation.collator.is_some()
                || texts.any(|text| names_locale(text) || self.read_by(text).iter().any(is_collated))
        };
        let on_expressions = self.expression_indexes.iter().filter(may_be_collated);

        (primary.map(|name| (PRIMARY_INDEX, name)).into_iter())
            .chain(plain.map(|index| (index.id, index.name.as_str())))
            .chain(on_expressions.map(|index| (index.id, index.name.as_str())))
            .collect()
    }

    /// Returns a copy that has the collator's version for each index with sort keys, or `None` if none lacks it.
    pub(crate) fn with_collator_versions(&self) -> Option<TableDescriptor> {
        let mut unmarked = self.collated_indexes();
        unmarked.retain(|(id, _)| self.annotation(AnnotationKind::CollatorVersion, *id).is_none());
        if unmarked.is_empty() {
            return None;
        }

        let mut table = self.clone();
        for (id, _) in unmarked {
            table.annotate(AnnotationKind::CollatorVersion, id, Some(KEY_VERSION.to_owned()));
        }
        Some(table)
    }

    /// Fails with 55000 if an index was built by another version of the collator. Lookups in it could miss rows.
    pub fn check_collator_versions(&self) -> SqlResult<()> {
        if !self.family.has_annotation(AnnotationKind::CollatorVersion) {
            return Ok(());
        }
        let version = |(id, name)| Some((name, self.annotation(AnnotationKind::CollatorVersion, id)?));
        let Some((name, version)) = self.collated_indexes().into_iter().find_map(version) else { return Ok(()) };
        let message = format!("index \"{name}\" was built with another version of its collation");
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail(format!("The index has version {version}, and this server has version {KEY_VERSION}."))
            .with_hint(format!("Run REINDEX TABLE {}.{}.", quoted(&self.schema), quoted(&self.name))))
    }
}

#[cfg(test)]
mod tests {
    use pg::collation::Collator;

    use super::*;
    use crate::descriptor::record::{decode, encode};

    #[test]
    fn an_index_of_another_collator_version_is_refused_until_it_is_rebuilt() {
        let collator = Collator::of_stored("icu:deterministic:de").ok();
        let column = ColumnDescriptor { collator, ..ColumnDescriptor::new(1, "k", PgType::Text.plain()) };
        let mut table = TableDescriptor::new(100, "t", vec![column], vec![0]);
        table.primary_key = Some("t_pkey".into());
        let stored = encode(&table);
        assert!(stored.windows(KEY_VERSION.len()).any(|bytes| bytes == KEY_VERSION.as_bytes()));
        assert_eq!(*decode(&stored).unwrap(), table);

        table.annotate(AnnotationKind::CollatorVersion, PRIMARY_INDEX, Some("icu4x-1.0.0".into()));
        let mut older = TableDescriptor::clone(&decode(&encode(&table)).unwrap());
        let error = older.check_collator_versions().unwrap_err();
        assert_eq!(error.message, "index \"t_pkey\" was built with another version of its collation");
        older.reset_storage(101);
        assert!(older.check_collator_versions().is_ok());
    }
}
