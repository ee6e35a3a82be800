//! `pg_table_size` and related functions (manual, 9.27.7). They return the bytes of one replica, as the stores report
//! them, in whole pages.

use catalog::{
    CatalogSnapshot, LeasedCatalog, Table,
    access::Securable,
    error::{SqlError, SqlResult, SqlState, sql_error},
    oids,
    role::{READ_ALL_STATS, acl},
    types::Datum,
};
use futures::{StreamExt, TryStreamExt, stream};
use gateway::Gateway;
use kv::{Client, ScanOptions, Txn};
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, index_range},
};
use system::reader::PAGE_BYTES;

/// Maximum number of key ranges whose size is requested from the stores at the same time.
const MAX_PARALLEL_SIZE_REQUESTS: usize = 8;
/// The oids and names of the built-in tablespaces. All tables count as stored in `pg_default`.
const BUILTIN_TABLESPACES: [(u32, &str); 2] = [(1663, "pg_default"), (1664, "pg_global")];

fn matches_name_or_oid(name_or_oid: &Datum, oid: u32, name: &str) -> bool {
    match name_or_oid {
        Datum::Text(text) => text.as_str() == name,
        number => number.as_i64() == Some(oid.into()),
    }
}

/// Handles an unknown object in a size function such as `pg_database_size`. Fails if it was given by name, and returns
/// `None` if it was given by oid.
fn null_or_undefined_object_error(
    name_or_oid: &Datum,
    kind: &str,
    state: SqlState,
) -> SqlResult<Option<Vec<KeyRange>>> {
    match name_or_oid {
        Datum::Text(name) => Err(SqlError::new(state, format!("{kind} \"{}\" does not exist", name.as_str()))),
        _ => Ok(None),
    }
}

fn table_key_ranges(table: &Table) -> Vec<KeyRange> {
    let indexes = table.stored_indexes().map(|(id, _)| index_range(SQL_KEYSPACE, table.storage_id, id));
    indexes.chain([table.rows(), long_values(table)]).collect()
}

fn long_values(table: &Table) -> KeyRange {
    index_range(SQL_KEYSPACE, table.storage_id, proto::keyspace::TOAST_INDEX)
}

/// Returns the key ranges that the size function `function` measures for a relation; `None` for an unknown oid.
fn relation_key_ranges(
    catalog: &CatalogSnapshot,
    function: &str,
    arguments: &[Datum],
) -> SqlResult<Option<Vec<KeyRange>>> {
    let oid = arguments[0].as_i64().unwrap_or(0) as u32;
    let fork = if let Some(Datum::Text(fork)) = arguments.get(1) { fork.as_str() } else { "main" };
    if !["main", "fsm", "vm", "init"].contains(&fork) {
        let error = sql_error!(INVALID_PARAMETER_VALUE, "invalid fork name");
        return Err(error.with_hint("Valid fork names are \"main\", \"fsm\", \"vm\", and \"init\"."));
    }

    let entries = |table: &Table, index: u32| index_range(SQL_KEYSPACE, table.storage_id, index);
    let of_index = |table: &Table| {
        let mut ids =
            table.indexes.iter().map(|index| index.id).chain(table.expression_indexes.iter().map(|index| index.id));
        ids.find(|id| *id == oid).map(|id| entries(table, id))
    };

    let (main_ranges, indexes) = match catalog.by_id(oid) {
        Some(table) => (vec![table.rows()], table.stored_indexes().map(|(id, _)| entries(table, id)).collect()),
        None => (Vec::from_iter(catalog.table_with(oid).and_then(of_index)), Vec::new()),
    };
    if main_ranges.is_empty() && !is_relation_without_storage(catalog, oid) {
        return Ok(None);
    }

    let toast_ranges = Vec::from_iter(catalog.by_id(oid).map(long_values));

    // FlareDB has none of PostgreSQL's other forks (such as the free space map), so their size is 0.
    Ok(Some(match function {
        _ if fork != "main" => Vec::new(),
        "pg_indexes_size" => indexes,
        "pg_total_relation_size" => [main_ranges, toast_ranges, indexes].concat(),
        "pg_table_size" => [main_ranges, toast_ranges].concat(),
        _ => main_ranges,
    }))
}

/// Returns whether the oid is a relation without stored keys of its own: a view, a sequence, a system relation, a
/// TOAST table, or a primary key index (which is the table itself).
fn is_relation_without_storage(catalog: &CatalogSnapshot, oid: u32) -> bool {
    pg::relations::all().iter().any(|relation| relation.oid == oid)
        || catalog::cluster::is_own_view(oid)
        || system::table_of_internal_relation(catalog, oid).is_some()
        || catalog.table_with(oid).is_some_and(|table| table.primary_key.is_some() && oids::primary_index(table) == oid)
        || catalog.sequence(oid).is_some()
        || catalog.object(oid).is_some_and(|object| {
            matches!(object.kind, pg::ObjectKind::View | pg::ObjectKind::Query)
                || pg::Catalog::relation(catalog, oid).is_some()
        })
}

/// Returns the key ranges of all tables of a database; `None` for an unknown oid. Fails with 42501 without CONNECT.
async fn database_key_ranges(
    catalog: &CatalogSnapshot,
    leased: &LeasedCatalog,
    name_or_oid: &Datum,
) -> SqlResult<Option<Vec<KeyRange>>> {
    let database = match name_or_oid {
        Datum::Text(name) => catalog.database(name.as_str()).ok(),
        oid => oid.as_i64().and_then(|oid| catalog.database_by_id(u32::try_from(oid).ok()?)).cloned(),
    };
    let Some(database) = database else {
        return null_or_undefined_object_error(name_or_oid, "database", SqlState::INVALID_CATALOG_NAME);
    };

    if !catalog.acts_as(catalog.user(), READ_ALL_STATS) {
        catalog.check(&Securable::database(&database), acl::CONNECT)?;
    }
    Ok(Some(leased.load(database.id).await?.tables().flat_map(table_key_ranges).collect()))
}

async fn tablespace_key_ranges(client: &Client, name_or_oid: &Datum) -> SqlResult<Option<Vec<KeyRange>>> {
    let Some(at) = BUILTIN_TABLESPACES.iter().position(|(oid, name)| matches_name_or_oid(name_or_oid, *oid, name))
    else {
        return null_or_undefined_object_error(name_or_oid, "tablespace", SqlState::UNDEFINED_OBJECT);
    };

    let mut ranges = Vec::new();
    if at == 0 {
        let mut collect = |_: u32, table: Table| ranges.extend(table_key_ranges(&table));
        catalog::store::visit_tables(&client.begin().await?, &mut collect).await?;
    }
    Ok(Some(ranges))
}

/// Returns the bytes of `range` in the stores. If they have none, returns those that `txn` has buffered for it.
async fn range_bytes(client: &Client, txn: Option<&Txn>, range: KeyRange) -> SqlResult<u64> {
    let mut bytes = client.size(range.clone()).await?;
    let Some(txn) = txn.filter(|txn| bytes == 0 && txn.has_writes_in(&range)) else { return Ok(bytes) };

    let mut scan = txn.at_fresh_snapshot().scan(ScanOptions { range, ..ScanOptions::default() });
    while let Some(page) = scan.next_page().await? {
        bytes += page.rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
    }
    Ok(bytes)
}

/// Evaluates the size function `function` in the transaction `txn`. Returns NULL for an unknown oid.
pub(crate) async fn eval_size_function(
    gateway: &Gateway,
    catalog: &CatalogSnapshot,
    leased: &LeasedCatalog,
    txn: Option<&Txn>,
    function: &str,
    arguments: &[Datum],
) -> SqlResult<Datum> {
    let ranges = match function {
        "pg_database_size" => database_key_ranges(catalog, leased, &arguments[0]).await?,
        "pg_tablespace_size" => tablespace_key_ranges(gateway.client(), &arguments[0]).await?,
        _ => relation_key_ranges(catalog, function, arguments)?,
    };
    let Some(ranges) = ranges else { return Ok(Datum::Null) };

    let client = gateway.client();
    let sizes = Vec::from_iter(ranges.into_iter().map(|range| range_bytes(client, txn, range)));
    let sizes: Vec<u64> = stream::iter(sizes).buffered(MAX_PARALLEL_SIZE_REQUESTS).try_collect().await?;
    // Tools divide a size by `block_size`, and do not copy a table of zero pages.
    Ok(Datum::Int8(sizes.iter().map(|bytes| bytes.next_multiple_of(PAGE_BYTES)).sum::<u64>() as i64))
}
