//! Follows one database's catalog through its past versions.

use kv::Txn;
use proto::KeyRange;

use crate::{
    CatalogSnapshot, database,
    descriptor::TEMPORARY,
    error::SqlResult,
    snapshot::Record,
    store::{self, journal::Update},
};

/// Returns a key range that every commit of a schema change writes, and no other transaction.
pub fn version_range() -> KeyRange {
    KeyRange::new(store::version_key(), store::id_key(store::COUNTERS, store::CATALOG_VERSION + 1))
}

/// Brings `catalog`, an older catalog of one database, to the version that `txn` sees. Returns false if none of the
/// database's permanent tables and objects has changed. Roles and privileges are not kept up to date.
pub async fn advance(txn: &Txn, catalog: &mut CatalogSnapshot) -> SqlResult<bool> {
    let update = Update::read(txn, catalog.version).await?;
    let id = catalog.searched().database;
    if update.is_whole {
        *catalog = update.apply_to(catalog).of_database(id);
        return Ok(true);
    }

    let is_permanent = |record: &Record| {
        let schema = match record {
            Record::Table(table) => database::own(id, &table.schema),
            Record::Object(object) => database::own(id, &object.schema),
            Record::Dropped(dropped) => (catalog.by_id(*dropped).map(|table| table.schema.as_str()))
                .or_else(|| catalog.object(*dropped).map(|object| object.schema.as_str())),
            Record::Sequence(_) | Record::Roles(_) | Record::Protection(..) => None,
        };
        schema.is_some_and(|schema| !schema.starts_with(TEMPORARY))
    };
    let has_changed = update.records.iter().any(is_permanent);

    *catalog = catalog.update_database_catalog(catalog.clone(), &update.records);
    catalog.version = update.version;
    Ok(has_changed)
}
