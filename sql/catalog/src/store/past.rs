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

/// What [`advance`] has changed among a database's permanent tables and objects.
pub enum CatalogDiff {
    /// The tables and objects with these ids were created, altered or dropped.
    Ids(Vec<u32>),
    /// Any of them may have changed.
    Unknown,
}

/// Brings `catalog`, an older catalog of one database, to the version that `txn` sees. Returns `None` if none of the
/// database's permanent tables and objects has changed.
pub async fn advance(txn: &Txn, catalog: &mut CatalogSnapshot) -> SqlResult<Option<CatalogDiff>> {
    let update = Update::read(txn, catalog.version).await?;
    let deltas = update.deltas_of(catalog.database_id());
    let diff = catalog_diff(catalog, &deltas);

    // A failed read must leave the catalog as it was.
    let mut advanced = catalog.clone();
    update.apply_to_cluster_part(&mut advanced);
    store::apply_deltas(txn, &mut advanced, &deltas).await?;
    *catalog = advanced;
    Ok(diff)
}

fn catalog_diff(catalog: &CatalogSnapshot, deltas: &[Delta]) -> Option<CatalogDiff> {
    let mut ids = Vec::new();
    for delta in deltas {
        let Delta::Records(records) = delta else { return Some(CatalogDiff::Unknown) };
        ids.extend(records.iter().filter_map(|record| permanent_id(catalog, record)));
    }
    (!ids.is_empty()).then_some(CatalogDiff::Ids(ids))
}

/// Returns the id of the permanent table or object of `catalog` that the record changes, if any.
fn permanent_id(catalog: &CatalogSnapshot, record: &Record) -> Option<u32> {
    let (id, schema) = match record {
        Record::Table(table) => (table.id, &table.schema),
        Record::Object(object) => (object.id, &object.schema),
        Record::Dropped(id) if let Some(table) = catalog.by_id(*id) => (*id, &table.schema),
        Record::Dropped(id) => (*id, &catalog.object(*id)?.schema),
        _ => return None,
    };
    (!schema.starts_with(TEMPORARY)).then_some(id)
}
