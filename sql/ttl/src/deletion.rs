//! Deletes one batch of rows in a transaction. Each batch has a session of its own, so nothing that a trigger sets
//! outlasts it, and a job holds neither a session nor a thread while it pauses.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, TableDescriptor,
    error::{SqlError, SqlResult},
    name::quoted,
    types::{ColumnType, Datum, FormatSettings, PgType, text, values},
};
use futures::FutureExt;
use gateway::{Gateway, config::Startup, thread};
use session::{Session, SqlNode, Step};
use table::codec::{TableCodec, locator::Locator};

use crate::{policy::TtlPolicy, search_path};

/// The session's settings, whatever the defaults of its role and database are. The formats are those of
/// [`FormatSettings::default`], with which the scan evaluates the expression and writes keys.
const SETTINGS: [(&str, &str); 14] = [
    ("role", "none"),
    ("session_replication_role", "origin"),
    ("search_path", "pg_catalog, pg_temp"),
    ("client_encoding", "UTF8"),
    ("standard_conforming_strings", "on"),
    ("timezone", "UTC"),
    ("datestyle", "ISO, MDY"),
    ("intervalstyle", "postgres"),
    ("row_security", "on"),
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_read_only", "off"),
    ("statement_timeout", "5min"),
    ("transaction_timeout", "0"),
    ("lock_timeout", "250ms"),
];

/// The values that identify a row, as text: its primary key, or else its `ctid`.
pub(crate) type RowKey = Vec<Bytes>;

/// How the deletion of a batch has ended.
pub(crate) enum DeletionOutcome {
    /// This many rows were still expired, and are deleted.
    Deleted(u32),
    /// Nothing was tried, because DDL has changed the table or its policy since the scan.
    PolicyChanged,
    /// The statement or its commit has failed, perhaps because of a single row.
    Failed(SqlError),
}

/// Returns the time by which rows expire, in microseconds since 1970: confirmed time, which no node's clock and no
/// jump of all clocks can advance. It holds for the rows that were committed before the call.
pub(crate) async fn expiry_time_us(gateway: &Gateway) -> SqlResult<i64> {
    let (now, history) = gateway.config().pd.cluster_time().await?;
    Ok(history.confirmed_unix_ms(now).cast_signed() * 1000)
}

fn has_hidden_key(table: &TableDescriptor) -> bool {
    table.key.iter().any(|at| table.columns[*at].hidden)
}

/// Returns the values that identify `row`, which is stored under this key and value.
pub(crate) fn row_key(
    table: &TableDescriptor,
    codec: &TableCodec,
    (key, value): (&Bytes, &Bytes),
    row: &[Datum],
    settings: &FormatSettings,
) -> SqlResult<RowKey> {
    let format = |datum: &Datum, column_type: ColumnType| {
        let mut out = String::new();
        text::format(datum, column_type, settings, &mut out);
        Bytes::from(out)
    };

    if !has_hidden_key(table) {
        return Ok(table.key.iter().map(|at| format(&row[*at], table.columns[*at].column_type)).collect());
    }
    let tid = PgType::from_oid(pg::oid::TID).ok_or_else(|| SqlError::internal("the type tid is unknown"))?.plain();
    Ok(vec![format(&values::datum(Locator::of(table, codec, key, value)?.value(), tid)?, tid)])
}

/// Returns a condition that selects `rows` rows, and the type oids of its parameters: each row's [`RowKey`] in turn.
fn key_condition(catalog: &CatalogSnapshot, table: &TableDescriptor, rows: usize) -> (String, Vec<u32>) {
    if has_hidden_key(table) {
        let comparisons = (1..=rows).map(|number| format!("ctid = ${number}"));
        return (Vec::from_iter(comparisons).join(" OR "), vec![pg::oid::TID; rows]);
    }

    let columns = Vec::from_iter(table.key.iter().map(|at| &table.columns[*at]));
    let types = Vec::from_iter(columns.iter().map(|column| column.column_type.pg_type.below_domains().oid()));
    let of_row = |row: usize| {
        let parts = columns.iter().zip(row * columns.len() + 1..).map(|(column, number)| {
            catalog.equality_sql(&quoted(&column.name), column.column_type.pg_type, &format!("${number}"))
        });
        Vec::from_iter(parts).join(" AND ")
    };
    (Vec::from_iter((0..rows).map(of_row)).join(" OR "), types.repeat(rows))
}

/// Deletes those of the rows that are still expired. An error concerns the whole table, such as a missing privilege.
pub(crate) async fn run(node: Arc<SqlNode>, policy: Arc<TtlPolicy>, keys: Vec<RowKey>) -> SqlResult<DeletionOutcome> {
    thread::enter().await?;

    let startup = Startup {
        user: node.gateway().known_catalog().roles().name_of(policy.owner),
        database: policy.database.name.clone(),
        parameters: vec![("application_name".to_owned(), "row-level TTL".to_owned())],
        ..Startup::default()
    };
    let catalog = Arc::clone(node.gateway().leased_catalog()?);
    let mut session = Session::new(node, catalog, &startup, policy.owner, policy.database.clone())?;

    let outcome = run_transaction(&mut session, &policy, keys).boxed().await;
    session.close().await;
    outcome
}

async fn run_transaction(session: &mut Session, policy: &TtlPolicy, keys: Vec<RowKey>) -> SqlResult<DeletionOutcome> {
    for (name, value) in SETTINGS {
        session.settings_editor().apply_setting(name, Some(value), false)?;
    }

    let name = format!("{}.{}", quoted(&policy.table.schema), quoted(&policy.table.name));
    run_command(session, "BEGIN").await?;
    let lock_result = run_command(session, &format!("LOCK TABLE ONLY {name} IN ROW EXCLUSIVE MODE")).await;
    // Under the lock, the names of the table and its columns keep the meaning that is checked here.
    let catalog = session.gateway().known_database(policy.database.id);
    if !policy.is_current(&catalog) {
        return Ok(DeletionOutcome::PolicyChanged);
    }
    lock_result?;

    let gateway = Arc::clone(session.gateway());
    session.set_clock(expiry_time_us(&gateway).await?);

    let (has_key, types) = key_condition(&catalog, &policy.table, keys.len());
    session.parse("", &format!("DELETE FROM ONLY {name} WHERE ({has_key}) AND {}", policy.condition), &types).await?;
    Ok(delete_and_commit(session, keys).await.map_or_else(DeletionOutcome::Failed, DeletionOutcome::Deleted))
}

async fn delete_and_commit(session: &mut Session, keys: Vec<RowKey>) -> SqlResult<u32> {
    let parameters = keys.into_iter().flatten().map(Some).collect();
    session.bind("", "", &[], parameters, &[]).await?;
    // Triggers get the owner's usual search path. The portal keeps that of its Bind, on which no user's overload can
    // replace a built-in function or operator of the expression.
    session.settings_editor().apply_setting("search_path", None, false)?;
    let trusted_path = search_path::trusted(&session.snapshot());
    session.settings_editor().apply_setting("search_path", Some(&trusted_path), false)?;
    session.execute("", 0, true).await?;
    let rows = finish_statement(session).await?;
    session.sync().boxed().await?;
    run_command(session, "COMMIT").await.map(|()| rows)
}

async fn run_command(session: &mut Session, sql: &str) -> SqlResult<()> {
    session.simple(sql).await?;
    finish_statement(session).await.map(drop)
}

/// Runs the current statement to its end, and returns the row count of its command tag.
async fn finish_statement(session: &mut Session) -> SqlResult<u32> {
    let mut rows = 0;
    while let Some(step) = session.next().await? {
        if let Step::Done(tag) = step {
            rows = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
        }
    }
    Ok(rows)
}
