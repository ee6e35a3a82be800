//! The commands that describe the server and its tables. They are queries on `pg_catalog` in the client's session.
//!
//! Flight's catalog is the session's database.

use std::sync::Arc;

use arrow::{
    array::{AsArray, RecordBatch},
    compute::{cast, concat_batches},
    datatypes::{DataType, Field, Int32Type, Schema, UInt32Type},
};
use arrow_flight::sql::{
    Command, CommandGetTables, Nullable, Searchable, SqlInfo, SqlSupportedTransaction, XdbcDataType,
    metadata::{SqlInfoData, SqlInfoDataBuilder, XdbcTypeInfo, XdbcTypeInfoDataBuilder},
};
use catalog::{
    error::{SqlError, SqlResult},
    types::{ColumnType, PgType},
};
use interchange::Encoder;

use super::{session::FlightSession, status::internal};

/// The values that [`TABLES`] has as a table's type.
const TABLE_TYPES: [&str; 5] = ["MATERIALIZED VIEW", "SYSTEM TABLE", "SYSTEM VIEW", "TABLE", "VIEW"];

const SCHEMAS: &str = "SELECT nspname FROM pg_catalog.pg_namespace
    WHERE nspname !~ '^pg_(toast|temp_)' OR oid = pg_catalog.pg_my_temp_schema()";

/// The tables whose schema and name are like `$1` and `$2`. With `$3`, each has one row for each column.
const TABLES: &str = "
    SELECT nspname, relname,
           CASE WHEN nspname IN ('pg_catalog', 'information_schema') THEN 'SYSTEM ' ELSE '' END
           || CASE relkind WHEN 'v' THEN 'VIEW' WHEN 'm' THEN 'MATERIALIZED VIEW' ELSE 'TABLE' END,
           c.oid, attname, atttypid, atttypmod, attnotnull
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
    LEFT JOIN pg_catalog.pg_attribute ON $3 AND attrelid = c.oid AND attnum > 0 AND NOT attisdropped
    WHERE relkind IN ('r', 'p', 'v', 'm') AND (relpersistence <> 't' OR n.oid = pg_catalog.pg_my_temp_schema())
      AND nspname LIKE coalesce($1, '%') AND relname LIKE coalesce($2, '%')
    ORDER BY c.oid, attnum";

/// The primary key of the table with the catalog, schema and name `$1` to `$3`. NULL matches everything.
const PRIMARY_KEYS: &str = "
    SELECT current_catalog, nspname, relname, attname, conname, k.position
    FROM pg_catalog.pg_constraint
    JOIN pg_catalog.pg_class c ON c.oid = conrelid JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
    CROSS JOIN pg_catalog.unnest(conkey) WITH ORDINALITY k (number, position)
    JOIN pg_catalog.pg_attribute ON attrelid = conrelid AND attnum = k.number
    WHERE contype = 'p' AND (current_catalog = $1 AND nspname = $2 AND relname = $3) IS NOT FALSE
    ORDER BY 2, 3, 6";

/// The foreign keys that reference the table `$1` to `$3` from the table `$4` to `$6`, as in [`PRIMARY_KEYS`]. A rule is
/// the position in Flight's list CASCADE, RESTRICT, SET NULL, NO ACTION, SET DEFAULT.
const FOREIGN_KEYS: &str = "
    SELECT current_catalog, pn.nspname, p.relname, pa.attname, current_catalog, fn.nspname, f.relname, fa.attname,
           k.position, conname, i.relname,
           pg_catalog.strpos('crnad', confupdtype::text) - 1, pg_catalog.strpos('crnad', confdeltype::text) - 1
    FROM pg_catalog.pg_constraint
    JOIN pg_catalog.pg_class p ON p.oid = confrelid JOIN pg_catalog.pg_namespace pn ON pn.oid = p.relnamespace
    JOIN pg_catalog.pg_class f ON f.oid = conrelid JOIN pg_catalog.pg_namespace fn ON fn.oid = f.relnamespace
    LEFT JOIN pg_catalog.pg_class i ON i.oid = conindid
    CROSS JOIN pg_catalog.unnest(conkey) WITH ORDINALITY k (number, position)
    JOIN pg_catalog.pg_attribute pa ON pa.attrelid = confrelid AND pa.attnum = confkey[k.position]
    JOIN pg_catalog.pg_attribute fa ON fa.attrelid = conrelid AND fa.attnum = k.number
    WHERE contype = 'f' AND (current_catalog = $1 AND pn.nspname = $2 AND p.relname = $3) IS NOT FALSE
      AND (current_catalog = $4 AND fn.nspname = $5 AND f.relname = $6) IS NOT FALSE
    ORDER BY 2, 3, 6, 7, 10, 9";

/// The columns that the protocol prescribes for a primary key. A question mark follows those that may be NULL.
const PRIMARY_KEY_COLUMNS: &str = "catalog_name? db_schema_name? table_name column_name key_name? key_sequence";
/// Like [`PRIMARY_KEY_COLUMNS`], for a foreign key.
const FOREIGN_KEY_COLUMNS: &str = "pk_catalog_name? pk_db_schema_name? pk_table_name pk_column_name fk_catalog_name? \
    fk_db_schema_name? fk_table_name fk_column_name key_sequence fk_key_name? pk_key_name? update_rule delete_rule";

fn server_properties() -> SqlResult<SqlInfoData> {
    let mut properties = SqlInfoDataBuilder::new();
    properties.append(SqlInfo::FlightSqlServerName, "FlareDB");
    properties.append(SqlInfo::FlightSqlServerVersion, env!("CARGO_PKG_VERSION"));
    properties.append(SqlInfo::FlightSqlServerArrowVersion, arrow::ARROW_VERSION);
    properties.append(SqlInfo::FlightSqlServerTransaction, SqlSupportedTransaction::Transaction as i32);
    properties.append(SqlInfo::SqlIdentifierQuoteChar, "\"");

    for (property, value) in [
        (SqlInfo::FlightSqlServerReadOnly, false),
        (SqlInfo::FlightSqlServerSql, true),
        (SqlInfo::FlightSqlServerSubstrait, false),
        (SqlInfo::FlightSqlServerCancel, false),
        (SqlInfo::FlightSqlServerBulkIngestion, true),
        (SqlInfo::FlightSqlServerIngestTransactionsSupported, true),
        (SqlInfo::SqlDdlSchema, true),
        (SqlInfo::SqlDdlTable, true),
        (SqlInfo::SqlTransactionsSupported, true),
    ] {
        properties.append(property, value);
    }

    properties.build().map_err(internal)
}

/// Describes the types that ODBC and JDBC have a code for: all, or those with the code `only`.
fn standard_types(only: Option<i32>) -> SqlResult<RecordBatch> {
    let mut types = XdbcTypeInfoDataBuilder::new();
    for (name, data_type, quote) in [
        ("bool", XdbcDataType::XdbcBit, None),
        ("int2", XdbcDataType::XdbcSmallint, None),
        ("int4", XdbcDataType::XdbcInteger, None),
        ("int8", XdbcDataType::XdbcBigint, None),
        ("float4", XdbcDataType::XdbcReal, None),
        ("float8", XdbcDataType::XdbcDouble, None),
        ("numeric", XdbcDataType::XdbcNumeric, None),
        ("text", XdbcDataType::XdbcVarchar, Some("'")),
        ("bytea", XdbcDataType::XdbcVarbinary, Some("'")),
        ("date", XdbcDataType::XdbcDate, Some("'")),
        ("time", XdbcDataType::XdbcTime, Some("'")),
        ("timestamp", XdbcDataType::XdbcTimestamp, Some("'")),
    ] {
        types.append(XdbcTypeInfo {
            type_name: name.to_owned(),
            data_type,
            sql_data_type: data_type,
            literal_prefix: quote.map(str::to_owned),
            literal_suffix: quote.map(str::to_owned),
            nullable: Nullable::NullabilityNullable,
            case_sensitive: data_type == XdbcDataType::XdbcVarchar,
            searchable: Searchable::Full,
            ..XdbcTypeInfo::default()
        });
    }

    types.build().map_err(internal)?.record_batch(only).map_err(internal)
}

/// Returns the parameters that name a table.
fn table<'a>(catalog: &'a Option<String>, schema: &'a Option<String>, name: &'a str) -> [Option<&'a str>; 3] {
    [catalog.as_deref(), schema.as_deref(), Some(name)]
}

impl FlightSession {
    /// Answers a command that asks for metadata. Fails with 0A000 for any other command.
    pub async fn metadata(&mut self, command: Command) -> SqlResult<RecordBatch> {
        let database = self.sql.backend().database.name.clone();
        let (referenced, referencing) = match &command {
            Command::CommandGetSqlInfo(request) => {
                return request.clone().into_builder(&server_properties()?).build().map_err(internal);
            }
            Command::CommandGetXdbcTypeInfo(request) => return standard_types(request.data_type),
            Command::CommandGetCatalogs(request) => {
                let mut builder = request.into_builder();
                builder.append(database);
                return builder.build().map_err(internal);
            }
            Command::CommandGetTableTypes(request) => {
                let mut builder = request.into_builder();
                for name in TABLE_TYPES.iter() {
                    builder.append(name);
                }
                return builder.build().map_err(internal);
            }
            Command::CommandGetDbSchemas(request) => {
                let mut builder = request.clone().into_builder();
                let schemas = self.fetch(SCHEMAS, &[]).await?;
                for name in schemas.column(0).as_string::<i32>().iter().flatten() {
                    builder.append(&database, name);
                }
                return builder.build().map_err(internal);
            }
            Command::CommandGetTables(request) => return self.tables(request, &database).await,
            Command::CommandGetPrimaryKeys(request) => {
                let values = table(&request.catalog, &request.db_schema, &request.table);
                return self.keys(PRIMARY_KEYS, &values, PRIMARY_KEY_COLUMNS).await;
            }
            Command::CommandGetExportedKeys(request) => {
                (table(&request.catalog, &request.db_schema, &request.table), [None; 3])
            }
            Command::CommandGetImportedKeys(request) => {
                ([None; 3], table(&request.catalog, &request.db_schema, &request.table))
            }
            Command::CommandGetCrossReference(request) => (
                table(&request.pk_catalog, &request.pk_db_schema, &request.pk_table),
                table(&request.fk_catalog, &request.fk_db_schema, &request.fk_table),
            ),
            other => return Err(SqlError::unsupported(other.type_url())),
        };
        self.keys(FOREIGN_KEYS, &[referenced, referencing].concat(), FOREIGN_KEY_COLUMNS).await
    }

    /// Returns the whole result of a query.
    async fn fetch(&mut self, query: &str, values: &[Option<&str>]) -> SqlResult<RecordBatch> {
        // Not as the last statement, so that its portal outlives it.
        let rows = self.run(query, values, false).await?;
        let encoder = self.encoder().await?;
        let batches = rows.iter().map(|rows| rows.to_arrow(&encoder)).collect::<SqlResult<Vec<_>>>()?;
        concat_batches(encoder.schema(), &batches).map_err(internal)
    }

    async fn keys(&mut self, query: &str, values: &[Option<&str>], names: &str) -> SqlResult<RecordBatch> {
        let rows = self.fetch(query, values).await?;
        let mut columns = Vec::new();
        for (name, column) in names.split(' ').zip(rows.columns()) {
            let data_type = match name {
                "key_sequence" => DataType::Int32,
                "update_rule" | "delete_rule" => DataType::UInt8,
                _ => DataType::Utf8,
            };
            columns.push((
                name.trim_end_matches('?'),
                cast(column, &data_type).map_err(internal)?,
                name.ends_with('?'),
            ));
        }
        RecordBatch::try_from_iter_with_nullable(columns).map_err(internal)
    }

    async fn tables(&mut self, request: &CommandGetTables, database: &str) -> SqlResult<RecordBatch> {
        let schemas = &request.db_schema_filter_pattern;
        let names = &request.table_name_filter_pattern;
        let values = [schemas.as_deref(), names.as_deref(), Some(if request.include_schema { "t" } else { "f" })];
        let rows = self.fetch(TABLES, &values).await?;

        let mut builder = request.clone().into_builder();
        let text = |column: usize, row| rows.column(column).as_string::<i32>().value(row);
        let oid = |column: usize, row| rows.column(column).as_primitive::<UInt32Type>().value(row);
        let field = |row: &usize| {
            let pg_type = PgType::from_oid(oid(5, *row)).unwrap_or(PgType::Text);
            let type_mod = rows.column(6).as_primitive::<Int32Type>().value(*row);
            let encoder = Encoder::new([(text(4, *row), ColumnType { pg_type, type_mod })]);
            Arc::new(Field::clone(encoder.schema().field(0)).with_nullable(!rows.column(7).as_boolean().value(*row)))
        };

        for table in Vec::from_iter(0..rows.num_rows()).chunk_by(|a, b| oid(3, *a) == oid(3, *b)) {
            let columns = table.iter().filter(|row| rows.column(4).is_valid(**row));
            let schema = Schema::new(Vec::from_iter(columns.map(field)));
            let row = table[0];
            builder.append(database, text(0, row), text(1, row), text(2, row), &schema).map_err(internal)?;
        }
        builder.build().map_err(internal)
    }
}
