//! Spreads the generated tables over a cluster of three nodes, so that a distributed plan reads rows on each of them.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::{
    cluster::{Cluster, connect},
    wait,
};

/// The number of nodes in a cluster that runs distributed plans.
pub const NODES: usize = 3;
/// The connection options that make every possible block of a query run on all nodes.
pub const OPTIONS: &str = "-c flaredb.columnar=force -c flaredb.distribute=force";
/// PD's schedulers that would move leaders away from where [`spread`] has put them.
const SCHEDULERS: [&str; 3] = ["balance-leader", "colocate-leader", "hot-region"];
/// How long a split or a leader transfer may be refused.
const PATIENCE: Duration = Duration::from_secs(60);

/// Stops PD from moving leaders. Fails if a query with [`OPTIONS`] does not run in stages, because a comparison would
/// then say nothing about distributed plans.
pub async fn prepare(cluster: &Cluster) -> Result<()> {
    let gateway = &cluster.nodes()[0];
    for scheduler in SCHEDULERS {
        gateway.ctl(&["scheduler", "disable", scheduler])?;
    }
    let client = connect(&format!("{} options='{OPTIONS}'", gateway.connection())).await?;
    client.batch_execute("CREATE TABLE probe (id int PRIMARY KEY, a int)").await?;
    client.batch_execute("INSERT INTO probe SELECT i, i % 2 FROM generate_series(1, 7) i").await?;
    spread(cluster, &["probe"]).await?;
    let plan = first_column(&client, "EXPLAIN (ANALYZE) SELECT a, count(*) FROM probe GROUP BY a").await?.join("\n");
    ensure!(plan.contains("Stage"), "the plan is not distributed:\n{plan}");
    Ok(client.batch_execute("DROP TABLE probe").await?)
}

/// Cuts each of `tables` into three regions by its integer primary key, and has the stores lead them in turn.
pub async fn spread(cluster: &Cluster, tables: &[&str]) -> Result<()> {
    for table in tables {
        split(cluster, table, &[2, 4]).await?;
    }
    deal_out_leaders(cluster, tables).await
}

/// Returns the statement that cuts `table` into regions where the first column of its key has the values `borders`.
pub fn split_statement(table: &str, borders: &[u32]) -> String {
    let rows = Vec::from_iter(borders.iter().map(|border| format!("({border})")));
    format!("ALTER TABLE {table} SPLIT AT VALUES {}", rows.join(", "))
}

/// Runs the [`split_statement`].
pub async fn split(cluster: &Cluster, table: &str, borders: &[u32]) -> Result<()> {
    let client = cluster.nodes()[0].connect().await?;
    let statement = split_statement(table, borders);
    wait::until("the table is split", PATIENCE, || async { Ok(client.batch_execute(&statement).await?) }).await;
    Ok(())
}

/// Has the stores lead the regions of `tables` in turn.
pub async fn deal_out_leaders(cluster: &Cluster, tables: &[&str]) -> Result<()> {
    let gateway = &cluster.nodes()[0];
    let client = gateway.connect().await?;
    let stores = first_column(&client, "SELECT store_id FROM flaredb.stores ORDER BY 1").await?;

    let names = tables.join(",");
    let regions =
        format!("SELECT region_id FROM flaredb.regions WHERE string_to_array(table_names, ',') && '{{{names}}}'");
    for (region, store) in first_column(&client, &regions).await?.iter().zip(stores.iter().cycle()) {
        let transfer = || async { gateway.ctl(&["region", "transfer-leader", region, store]) };
        wait::until("the region's leader moves", PATIENCE, transfer).await;
    }
    Ok(())
}

async fn first_column(client: &Client, sql: &str) -> Result<Vec<String>> {
    let value = |message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    Ok(client.simple_query(sql).await?.into_iter().filter_map(value).collect())
}
