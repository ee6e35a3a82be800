//! Formats region boundaries for an administrator, who may see all keys.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use catalog::{CatalogSnapshot, Table, TableDescriptor, database::FIRST, error::SqlResult, store, user_types};
use gateway::Gateway;
use proto::keyspace::{FIRST_USER_TABLE, PREFIX_LEN, SQL_KEYSPACE, split_table_prefix};
use table::codec::key_text::{index_name, shown_border};
use tokio::time::timeout;

/// How long the names of tables are waited for. An administrator needs the keys most while the cluster is unavailable.
const NAMES_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a text for each key, such as `account (1000)` or `start of account@account_owner_idx`. A key outside of the
/// SQL keyspace is given in hexadecimal.
pub(crate) async fn describe_keys(gateway: &Gateway, keys: &[Bytes]) -> Vec<String> {
    let cluster = gateway.known_catalog();
    let tables = timeout(NAMES_TIMEOUT, find_tables(gateway, keys)).await.ok().and_then(Result::ok).unwrap_or_default();

    let mut texts = Vec::new();
    for key in keys {
        let text = match split_table_prefix(key) {
            _ if !key.starts_with(&SQL_KEYSPACE.to_be_bytes()) => hex::encode(key),
            None => "start of system tables".to_owned(),
            Some((_, id, rest)) => match tables.get(&id) {
                Some((database, table)) => {
                    let name = table_name(&cluster, *database, table);
                    user_types::in_session(*database, async { describe_table_key(table, &name, key) }).await
                }
                None => describe_unnamed_key(id, rest),
            },
        };
        texts.push(text);
    }
    texts
}

/// Returns the tables that the keys belong to, by storage id. Loads the databases whose types the keys may have.
async fn find_tables(gateway: &Gateway, keys: &[Bytes]) -> SqlResult<BTreeMap<u64, (u32, Table)>> {
    let storage_ids = Vec::from_iter(keys.iter().filter_map(|key| Some(split_table_prefix(key)?.1)));
    let mut tables = BTreeMap::new();
    for catalog in gateway.leased_catalog()?.loaded_databases() {
        let found = storage_ids.iter().filter_map(|id| Some((*id, catalog.table_with_storage(*id)?)));
        tables.extend(found.map(|(id, table)| (id, (catalog.database_id(), Table::clone(table)))));
    }

    let missing =
        Vec::from_iter(storage_ids.into_iter().filter(|id| *id >= FIRST_USER_TABLE && !tables.contains_key(id)));
    if missing.is_empty() {
        return Ok(tables);
    }
    for (id, (database, table)) in store::tables_by_storage(&gateway.client().begin().await?, &missing).await? {
        if table.user_defined_types().next().is_some() {
            gateway.database_catalog(database).await?;
        }
        tables.insert(id, (database, table));
    }
    Ok(tables)
}

fn describe_table_key(table: &TableDescriptor, name: &str, key: &[u8]) -> String {
    let index = index_name(table, key).map(|index| format!("@{index}")).unwrap_or_default();
    if key.len() <= PREFIX_LEN {
        format!("start of {name}{index}")
    } else {
        format!("{name}{index} {}", shown_border(table, key))
    }
}

/// Formats a key whose storage id is that of a system table, of a dropped table, or of none. `rest` follows the id.
fn describe_unnamed_key(id: u64, rest: &[u8]) -> String {
    let kind = if id < FIRST_USER_TABLE { "system table" } else { "table id" };
    if rest.is_empty() { format!("start of {kind} {id}") } else { format!("{kind} {id} (0x{})", hex::encode(rest)) }
}

/// Returns a table's name for an administrator. It includes the name of any database but `postgres`.
pub fn table_name(cluster: &CatalogSnapshot, database: u32, table: &TableDescriptor) -> String {
    if database == FIRST {
        return table.shown_name();
    }
    let database = cluster.database_by_id(database).map_or_else(|| database.to_string(), |found| found.name.clone());
    format!("{database}.{}.{}", table.schema, table.name)
}
