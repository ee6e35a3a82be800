//! Turns the keys of requests into bytes. A table's key is computed as by `SPLIT AT VALUES`.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, SqlState},
    oids::split_name,
    types::FormatSettings,
    user_types,
};
use ddl::table::split_keys;
use platform::admin_api::Key;
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, table_range},
};
use scalar::Env;
use syntax::split_points::SplitPoints;
use tonic::Status;

use super::{AdminService, status::sql_status};

const DEFAULT_DATABASE: &str = "postgres";
/// The most bytes of a name, of a key, and of all its values. PD stores the keys of a split.
const KEY_BYTES_MAX: usize = 4096;

/// Decodes a key in hexadecimal.
pub(crate) fn from_hex(text: &str) -> Result<Bytes, Status> {
    if text.len() > 2 * KEY_BYTES_MAX {
        return Err(Status::invalid_argument(format!("a key has at most {KEY_BYTES_MAX} bytes")));
    }
    let malformed = |_| Status::invalid_argument(format!("key {text:?} is not hexadecimal, two digits a byte"));
    hex::decode(text).map(Bytes::from).map_err(malformed)
}

/// Returns the key that begins with `values` in the table's `index`, or in its primary key.
fn key_of(table: &Table, index: Option<&str>, values: &[String], now_us: i64) -> SqlResult<Bytes> {
    if table.family.partitioned_by.is_some() {
        let message = format!("table \"{}\" is partitioned, and has no keys itself: name a partition", table.name);
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    if let Some(name) = index.filter(|name| !table.has_index(name)) {
        let message = format!("table \"{}\" has no index \"{name}\"", table.name);
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    }
    if index.is_none() && values.is_empty() {
        return Ok(table_range(SQL_KEYSPACE, table.storage_id).start);
    }

    let env = Env { row: &[], params: &[], now_us, settings: &FormatSettings::default() };
    Ok(split_keys::keys(table, index, &SplitPoints::at_texts(values), &env)?.keys.remove(0))
}

impl AdminService {
    /// Returns the table `name`, written as in SQL, and the catalog of its database.
    async fn find_table(&self, database: &str, name: &str) -> Result<(Arc<CatalogSnapshot>, Table), Status> {
        if database.len().max(name.len()) > KEY_BYTES_MAX {
            return Err(Status::invalid_argument(format!("a name has at most {KEY_BYTES_MAX} bytes")));
        }

        let parts = split_name(name.trim());
        let (database, schema, table) = match (&parts[..], database) {
            ([table], _) => (database, None, table),
            ([schema, table], _) => (database, Some(schema.as_str()), table),
            ([own, schema, table], _) if database.is_empty() || database == own => {
                (own.as_str(), Some(&**schema), table)
            }
            ([_, _, _], _) => {
                return Err(Status::invalid_argument(format!("{name} is not in the database {database}")));
            }
            _ => return Err(Status::invalid_argument(format!("{name} is not [[DATABASE.]SCHEMA.]NAME"))),
        };

        let gateway = self.gateway()?;
        let database = if database.is_empty() { DEFAULT_DATABASE } else { database };
        let id = gateway.known_catalog().database(database).map_err(sql_status)?.id;
        let catalog = gateway.database_catalog(id).await.map_err(sql_status)?;
        let missing =
            |error: SqlError| Status::not_found(format!("{} among the tables of \"{database}\"", error.message));
        let table = Table::clone(catalog.resolve(schema, table).map_err(missing)?);
        Ok((catalog, table))
    }

    /// Returns the keys of a table with its indexes, or those of all its partitions, in order.
    pub(crate) async fn table_ranges(&self, database: &str, name: &str) -> Result<Vec<KeyRange>, Status> {
        let (catalog, table) = self.find_table(database, name).await?;
        let leaves =
            catalog.with_partitions(table.id).into_iter().filter(|table| table.family.partitioned_by.is_none());
        let storage_ids = BTreeSet::from_iter(leaves.map(|table| table.storage_id));
        Ok(storage_ids.into_iter().map(|id| table_range(SQL_KEYSPACE, id)).collect())
    }

    /// Returns the bytes of `key`. Unless it is given in hexadecimal, they are a whole key or a prefix of one.
    pub(crate) async fn resolve_key(&self, key: &Key) -> Result<Bytes, Status> {
        if key.table.is_empty() {
            if !key.database.is_empty() || !key.index.is_empty() || !key.values.is_empty() {
                return Err(Status::invalid_argument("the key names no table"));
            }
            return from_hex(&key.hex);
        }
        if !key.hex.is_empty() {
            return Err(Status::invalid_argument("a key has either a table or hex"));
        }

        let too_long = || Status::invalid_argument(format!("a key has at most {KEY_BYTES_MAX} bytes"));
        if key.values.iter().chain([&key.index]).map(|text| text.len() + 1).sum::<usize>() > KEY_BYTES_MAX {
            return Err(too_long());
        }
        if key.values.iter().any(|value| value.contains('\0')) {
            return Err(Status::invalid_argument("a value cannot have a zero byte"));
        }

        let (catalog, table) = self.find_table(&key.database, &key.table).await?;
        let index = (!key.index.is_empty()).then(|| split_name(key.index.trim()).join("."));
        let now_us = self.gateway()?.now_us() as i64;
        let computed = user_types::in_session(catalog.database_id(), async {
            key_of(&table, index.as_deref(), &key.values, now_us)
        });
        Some(computed.await.map_err(sql_status)?).filter(|key| key.len() <= KEY_BYTES_MAX).ok_or_else(too_long)
    }
}
