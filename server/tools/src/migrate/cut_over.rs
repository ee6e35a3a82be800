//! The cut-over: copies what the subscription does not carry, and compares all tables.
//!
//! The [fence](super::fence) is up by now. It cannot keep a client that asks for `READ WRITE` from sequences and large
//! objects, so those are read once more at the end. A change of a published table would stay in the slot, because the
//! subscription is disabled.

use std::pin::pin;

use anyhow::{Context, bail};
use futures::{SinkExt, TryStreamExt};
use postgres_protocol::escape::escape_literal;
use tokio_postgres::error::SqlState;

use super::{
    comparison::{self, Checksum, ChecksumBuilder},
    large_objects::LargeObjects,
    servers::{SourceDatabase, TargetDatabase, query_texts},
    subscription::Subscription,
    tables::{self, Table},
};

/// Selects the last value of each permanent sequence.
const SEQUENCE_VALUES: &str = "SELECT format('%I.%I %s', schemaname, sequencename, last_value)
                               FROM pg_sequences WHERE schemaname !~ '^pg_' ORDER BY 1";

/// Returns whether a transaction of the source's database has written something and not ended yet.
pub(super) async fn has_open_writers(source: &SourceDatabase) -> anyhow::Result<bool> {
    let query = "SELECT '' FROM pg_stat_activity
                 WHERE datname = current_database() AND backend_xid IS NOT NULL AND usesysid IS NOT NULL
                 UNION ALL SELECT '' FROM pg_prepared_xacts WHERE database = current_database()";
    Ok(!query_texts(&source.client, query).await?.is_empty())
}

async fn has_source_writes(source: &SourceDatabase, subscription: &Subscription<'_>) -> anyhow::Result<bool> {
    Ok(has_open_writers(source).await? || subscription.has_unapplied_changes().await?)
}

/// Disables the subscription, and makes the target equal to the source. Returns `false` if the source was written
/// meanwhile, and fails if the tables differ for another reason. It can be repeated.
pub(super) async fn run(
    source: &SourceDatabase,
    target: &TargetDatabase,
    subscription: &Subscription<'_>,
    tables: &[Table],
) -> anyhow::Result<bool> {
    subscription.disable().await?;
    if has_source_writes(source, subscription).await? {
        return Ok(false);
    }

    println!("Cutting over: copying the rest, and comparing {} tables.", tables.len());
    let (published, others): (Vec<&Table>, Vec<&Table>) = tables.iter().partition(|table| table.obstacle.is_none());
    let sequences = query_texts(&source.client, SEQUENCE_VALUES).await?;

    let mut copies = Vec::new();
    for table in &others {
        copies.push(copy_table(source, target, table).await.with_context(|| format!("copying {}", table.name))?);
    }

    target.client.batch_execute("SELECT count(lo_unlink(oid)) FROM pg_largeobject_metadata").await?;
    let large_objects = LargeObjects::of_source(source).await?;
    let copied_objects = large_objects.hash(Some(&target.client)).await.context("copying the large objects")?;
    refresh_materialized_views(source, target).await?;

    let mut rows = 0;
    let mut differences = Vec::new();
    for table in published.into_iter().chain(others.iter().copied()) {
        let (source_sum, target_sum) = comparison::checksums(source, target, table).await?;
        rows += source_sum.rows;
        if source_sum != target_sum {
            differences.push(format!(
                "{}: {} rows at the source, {} in the cluster",
                table.name, source_sum.rows, target_sum.rows
            ));
        }
    }

    for (table, copy) in others.into_iter().zip(copies) {
        if comparison::checksum(&source.client, table, &table.written_columns).await? != copy {
            return Ok(false);
        }
    }

    copy_sequences(source, target).await?;
    if large_objects.hash(None).await? != copied_objects
        || query_texts(&source.client, SEQUENCE_VALUES).await? != sequences
        || has_source_writes(source, subscription).await?
    {
        return Ok(false);
    }

    // A write at the source also makes tables differ, so differences count only once writes are ruled out.
    if !differences.is_empty() {
        bail!(
            "these tables differ, so the migration is not complete:\n  {}\n\
             Mend them and run the command again, or start again with --restart",
            differences.join("\n  ")
        );
    }

    println!("All {} tables are equal, with {rows} rows.", tables.len());
    Ok(true)
}

/// Returns whether the tables and large objects of both sides are equal, and if so copies the sequences again.
pub(super) async fn verify_again(source: &SourceDatabase, target: &TargetDatabase) -> anyhow::Result<bool> {
    for table in tables::tables_to_migrate(source, target, true).await? {
        let (source_sum, target_sum) = comparison::checksums(source, target, &table).await?;
        if source_sum != target_sum {
            return Ok(false);
        }
    }

    let source_hash = LargeObjects::of_source(source).await?.hash(None).await?;
    if source_hash != LargeObjects::of_target(target).hash(None).await? {
        return Ok(false);
    }
    copy_sequences(source, target).await.map(|()| true)
}

/// Replaces the rows of a table in the target, in one transaction. Returns the checksum of what the source has sent.
async fn copy_table(source: &SourceDatabase, target: &TargetDatabase, table: &Table) -> anyhow::Result<Checksum> {
    let name = table.name.quoted();
    let from = table.reference();
    let columns = &table.written_columns;
    let list = if columns.is_empty() { String::new() } else { format!("({columns})") };

    target.client.batch_execute("BEGIN").await?;
    let mut checksum = ChecksumBuilder::default();
    let copy = async {
        // TRUNCATE is refused for a table that a foreign key references.
        target.client.batch_execute(&format!("DELETE FROM {from}")).await?;
        let mut input = pin!(source.client.copy_out(&format!("COPY (SELECT {columns} FROM {from}) TO STDOUT")).await?);
        let mut output = pin!(target.client.copy_in(&format!("COPY {name} {list} FROM STDIN")).await?);
        while let Some(data) = input.try_next().await? {
            checksum.update(&data);
            output.feed(data).await?;
        }
        output.finish().await
    };

    let outcome = copy.await;
    let end = target.client.batch_execute(if outcome.is_ok() { "COMMIT" } else { "ROLLBACK" }).await;
    outcome?;
    end?;
    Ok(checksum.finish())
}

/// Fills the materialized views that have rows at the source.
async fn refresh_materialized_views(source: &SourceDatabase, target: &TargetDatabase) -> anyhow::Result<()> {
    /// A view's query runs with the settings that a new session of the source has.
    const SETTINGS: &str = "
        SELECT format('SELECT pg_catalog.set_config(%L, %L, true);', name, reset_val) FROM pg_settings
        WHERE name IN ('search_path', 'TimeZone', 'DateStyle', 'IntervalStyle', 'extra_float_digits', 'bytea_output',
                       'default_text_search_config')";

    let settings = query_texts(&source.client, SETTINGS).await?.concat();
    let refresh = format!("{settings} SET LOCAL row_security = on; REFRESH MATERIALIZED VIEW");
    let mut waiting = tables::common_relations(source, target, "c.relkind = 'm' AND c.relispopulated").await?;
    for view in &waiting {
        target.client.batch_execute(&format!("{refresh} {} WITH NO DATA", view.quoted())).await?;
    }

    // A view that reads an empty one fails, and waits for the next round. That finds the order even where a function
    // hides the dependency.
    while !waiting.is_empty() {
        let count = waiting.len();
        for view in std::mem::take(&mut waiting) {
            match target.client.batch_execute(&format!("{refresh} {}", view.quoted())).await {
                Err(error) if error.code() == Some(&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE) => waiting.push(view),
                outcome => outcome.with_context(|| format!("refreshing {view}"))?,
            }
        }

        if waiting.len() == count {
            for view in std::mem::take(&mut waiting) {
                println!("The materialized view {view} stays without data, because it reads one that has none.");
            }
        }
    }
    Ok(())
}

async fn copy_sequences(source: &SourceDatabase, target: &TargetDatabase) -> anyhow::Result<()> {
    for sequence in tables::common_relations(source, target, "c.relkind = 'S'").await? {
        let name = sequence.quoted();
        let row = source.client.query_one(&format!("SELECT last_value, is_called FROM {name}"), &[]).await?;
        let value: i64 = row.try_get(0)?;
        let is_called: bool = row.try_get(1)?;
        let statement = format!("SELECT setval({}, '{value}', {is_called})", escape_literal(&name));
        target.client.batch_execute(&statement).await.with_context(|| format!("setting the sequence {sequence}"))?;
    }
    Ok(())
}
