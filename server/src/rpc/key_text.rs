//! Formats region boundaries for `flaredb ctl`. Its caller is an administrator, who may see all keys.

use std::collections::HashMap;

use bytes::Bytes;
use catalog::{CatalogSnapshot, TableDescriptor};
use console_api::table_names;
use proto::keyspace::{FIRST_USER_TABLE, PREFIX_LEN, SQL_KEYSPACE, table_range};
use table::codec::key_text::{index_name, shown_border};

/// Returns a text for each key, such as `account (1000)` or `start of account@account_owner_idx`. A key outside of the
/// SQL keyspace is given in hexadecimal. `catalog` is that of all databases.
pub(super) fn describe_keys(catalog: &CatalogSnapshot, keys: &[Bytes]) -> Vec<String> {
    let names = table_names(catalog);
    let tables: HashMap<u32, &TableDescriptor> = catalog.tables().map(|table| (table.storage_id, &**table)).collect();
    let describe = |key: &Bytes| {
        let Some(sql_key) = key.strip_prefix(&SQL_KEYSPACE.to_be_bytes()) else { return hex::encode(key) };
        let Some((id, rest)) = sql_key.split_first_chunk::<4>() else { return "start of system tables".to_owned() };
        let id = u32::from_be_bytes(*id);
        let range = table_range(SQL_KEYSPACE, id);
        let name = names.within(&range).next();
        match tables.get(&id).zip(name) {
            Some((table, name)) => describe_table_key(table, name, key),
            None => describe_unnamed_key(id, rest),
        }
    };
    keys.iter().map(describe).collect()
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
fn describe_unnamed_key(id: u32, rest: &[u8]) -> String {
    let kind = if id < FIRST_USER_TABLE { "system table" } else { "table id" };
    if rest.is_empty() { format!("start of {kind} {id}") } else { format!("{kind} {id} (0x{})", hex::encode(rest)) }
}
