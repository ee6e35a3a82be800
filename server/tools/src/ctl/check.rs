//! `ctl check`: runs `flaredb.check_table` on one table, one database or all databases.

use anyhow::bail;
use clap::Args;
use platform::admin_api::{CheckTablesRequest, TableFault};
use serde_json::json;

use super::{connect, message};
use crate::{
    output::{Output, Table},
    remote::EndpointOptions,
};

#[derive(Args, Debug)]
pub(super) struct CheckOptions {
    /// Checks only this database [default: all databases, or postgres with --table]
    #[arg(long, value_name = "NAME")]
    database: Option<String>,
    /// Checks only this table and its partitions. The name is written as in SQL.
    #[arg(long, value_name = "[SCHEMA.]NAME")]
    table: Option<String>,
}

/// Runs `ctl check`. Prints a row for each inconsistency that the integrity check finds, and fails if there is any.
pub(super) async fn run(remote: &EndpointOptions, options: &CheckOptions, output: Output) -> anyhow::Result<String> {
    // The call has no time limit, because it reads whole tables.
    let mut client = connect(remote, None)?;

    let database = options.database.clone().unwrap_or_default();
    let table = options.table.clone().unwrap_or_default();
    let progress = crate::progress::spinner("checking tables");
    let response = message(client.check_tables(CheckTablesRequest { database, table }).await)?;
    drop(progress);

    let mut rows = Table::new(&["database", "table", "kind", "object", "detail"]);
    for TableFault { database, table, kind, object, detail } in &response.faults {
        rows.row([database, table, kind, object, detail].map(|text| json!(text)).to_vec());
    }

    let summary = format!("tables checked: {}, faults: {}", response.table_count, response.faults.len());
    if !response.faults.is_empty() {
        print!("{}", rows.render(output));
        bail!(summary);
    }
    Ok(if output == Output::Json { rows.render(output) } else { summary + "\n" })
}
