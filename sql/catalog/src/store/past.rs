//! Follows one database's catalog through its past versions.

use kv::Txn;
use proto::KeyRange;

use crate::{
    CatalogSnapshot,
    descriptor::TEMPORARY,
    error::SqlResult,
    snapshot::Record,
    store::{
        self,
        journal::{Delta, Update},
    },
};

/// Returns a key range that every commit of a schema change writes, and no other transaction.
pub fn version_range() -> KeyRange {
    KeyRange::new(store::version_key(), store::id_key(store::COUNTERS, store::CATALOG_VERSION + 1))
}

/// Brings `catalog`, an older catalog of one database, to the version that `txn` sees. Returns false if none of the
/// database's permanent tables and objects has changed.
pub async fn advance(txn: &Txn, catalog: &mut CatalogSnapshot) -> SqlResult<bool> {
    let update = Update::read(txn, catalog.version).await?;
    let deltas = update.deltas_of(catalog.database_id());
    let has_changed = deltas.iter().any(|delta| match delta {
        Delta::Records(records) => records.iter().any(|record| is_permanent(catalog, record)),
        Delta::Keys(_) | Delta::Reload => true,
    });

    // A failed read must leave the catalog as it was.
    let mut advanced = catalog.clone();
    update.apply_to_cluster_part(&mut advanced);
    store::apply_deltas(txn, &mut advanced, &deltas).await?;
    *catalog = advanced;
    Ok(has_changed)
}

/// Returns true if the record changes a permanent table or object of `catalog`.
fn is_permanent(catalog: &CatalogSnapshot, record: &Record) -> bool {
    let schema = match record {
        Record::Table(table) => Some(&table.schema),
        Record::Object(object) => Some(&object.schema),
        Record::Dropped(id) => {
            catalog.by_id(*id).map(|table| &table.schema).or_else(|| catalog.object(*id).map(|object| &object.schema))
        }
        _ => None,
    };
    schema.is_some_and(|schema| !schema.starts_with(TEMPORARY))
}
