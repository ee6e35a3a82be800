//! The user-defined operator classes in the stored text of a partition key. Like a function, such a class is named
//! through its [alias schema](crate::catalog::aliases): `HASH (a pg_object_17.my_ops)`.

use rupg_catalog::{PG_OPCLASS, PartitionKey};
use rupg_common::Result;
use rupg_sql::nodes::{Node, PartitionStrategy};

use crate::{
    Address, AnalyzerCatalog, SessionSnapshot,
    catalog::{aliases, thread_types},
    functions::partition_classes::{self, user_class},
    oids::{object_of, oid_of_relation},
    parse::{
        parsed::{name_of, not_yet, parse, quoted},
        tokens::{Edits, Tokens},
    },
    values::index_classes::{BTREE, HASH},
};

/// The text that makes a statement of a partition key.
const PREFIX: &str = "CREATE TABLE t () PARTITION BY ";

impl AnalyzerCatalog {
    /// Rewrites the names of the user-defined operator classes in the partition key `key`, so that they depend on no
    /// search path. They are resolved in this catalog and written as in `new`. Also returns their addresses.
    ///
    /// Fails with 0A000 for a class that is the default of its type, because the stored key could not name it.
    pub(crate) fn with_pinned_classes(
        &self,
        key: &str,
        session_snapshot: &SessionSnapshot,
        new: &AnalyzerCatalog,
    ) -> Result<(String, Vec<Address>)> {
        let statement = format!("{PREFIX}{key}");
        let spec = match parse(&statement)?.pop().map(|parsed| parsed.node) {
            Some(Node::CreateStmt(create)) => create.partspec,
            _ => None,
        };
        let Some(spec) = spec else { return Ok((key.to_owned(), Vec::new())) };
        let method = if spec.strategy == PartitionStrategy::PARTITION_STRATEGY_HASH { HASH } else { BTREE };
        let (tokens, mut edits, mut classes) = (Tokens::new(key), Edits::default(), Vec::new());
        // The strategy and a parenthesis precede the first element.
        let mut end = 1;
        for element in spec.partParams.iter().flatten() {
            end = tokens.scan_until(end + 1, &[","]);
            let Node::PartitionElem(element) = element else { continue };
            let alias = name_of(&element.opclass).0.and_then(|schema| aliases::ids(&format!("{schema}.c")).pop_first());
            let found = alias.map(oid_of_relation);
            let found =
                found.or_else(|| self.find_class_or_family(PG_OPCLASS, method, &element.opclass[..], session_snapshot));
            let Some(class) = found.and_then(|oid| user_class(new.catalog(), oid)) else { continue };
            if class.default {
                return Err(not_yet("a user-defined default operator class in a partition key"));
            }
            let schema = aliases::schema_name(object_of(class.oid).unwrap_or_default());
            let start = (end + 1).saturating_sub(2 * element.opclass.len());
            edits.replace(tokens.span(start..end), format!("{schema}.{}", quoted(&class.name)));
            classes.push(Address::new(PG_OPCLASS, class.oid));
        }
        Ok((edits.apply(key).unwrap_or_else(|| key.to_owned()), classes))
    }

    /// Returns a stored partition key in which the operator classes have their real schemas.
    pub(crate) fn with_schemas_of_classes(&self, key: &str) -> String {
        aliases::resolve(key, |id| self.class_or_family(id).map(|class| class.schema))
    }

    /// Replaces each user-defined operator class in the partition key of the table with this oid by the built-in class
    /// that has the same operators, for the parts of the rupg library that know only built-in classes. Returns the
    /// previous key if it has a user-defined class.
    pub(crate) fn use_builtin_classes(&mut self, table: u32) -> Result<Option<PartitionKey>> {
        let catalog = self.catalog();
        let key = catalog.relation(table).and_then(|relation| relation.partition_key.as_ref());
        let key = key.filter(|key| key.classes.iter().any(|class| user_class(catalog, *class).is_some()));
        let Some(key) = key.cloned() else { return Ok(None) };
        thread_types::include(self.types());
        let classes =
            key.classes.iter().map(|class| partition_classes::builtin_equivalent(catalog, *class).unwrap_or(*class));
        let builtin = PartitionKey { classes: classes.collect(), ..key.clone() };
        self.catalog_mut().set_partition_key(table, builtin)?;
        Ok(Some(key))
    }
}
