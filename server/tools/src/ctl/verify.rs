//! The subcommand `ctl region verify`.

use anyhow::{bail, ensure};
use kv::Clock;
use platform::clock::SystemClock;
use proto::{
    keyspace,
    wire::{KeyRange, Region, ReplicaDifference, VerifyOutcome, VerifyRegionRequest, VerifyRegionResponse},
};
use raftstore::MonotonicClock;
use serde_json::{Value, json};

use super::{Client, LOOK_AGAIN_AFTER, WaitOptions, describe_status, hex, region};
use crate::output::{Output, Table};

/// The maximum time that the server waits for the comparison before it answers one call.
const WAIT_MS: u64 = 2_000;

/// Compares the replicas of one region or of all regions. Fails if any differ or have not answered.
pub(super) async fn run(
    client: &mut Client,
    id: Option<u64>,
    trusted_store: Option<u64>,
    patience: WaitOptions,
    output: Output,
) -> anyhow::Result<String> {
    let regions = match id {
        Some(id) => vec![Region { id, ..Region::default() }],
        None => list_regions(client, KeyRange::default()).await?,
    };

    let mut table = Table::new(&["region", "outcome", "epoch", "index", "records", "stores", "silent", "differences"]);
    let mut unequal_regions = 0;
    for region in crate::progress::bar("comparing replicas", regions.len(), "regions").wrap_iter(regions.iter()) {
        let (id, answer) = verify_across_merges(client, region, trusted_store, patience).await?;
        unequal_regions += usize::from(answer.outcome() != VerifyOutcome::Equal);
        table.row(result_row(id, &answer));
    }

    let text = table.render(output);
    // Print the report first, then fail so that the exit status is non-zero.
    if unequal_regions > 0 {
        print!("{text}");
        bail!("{unequal_regions} of {} regions are not known to be equal on all their stores", regions.len());
    }
    Ok(text)
}

async fn list_regions(client: &mut Client, range: KeyRange) -> anyhow::Result<Vec<Region>> {
    Ok(region::scan(client, range).await?.into_iter().filter_map(|status| status.region).collect())
}

/// Compares the replicas of `region`. If it has a range, and was merged away since it was listed, compares those of the
/// region that has its keys now. Returns the id of the compared region, and the outcome.
async fn verify_across_merges(
    client: &mut Client,
    region: &Region,
    trusted_store: Option<u64>,
    patience: WaitOptions,
) -> anyhow::Result<(u64, VerifyRegionResponse)> {
    let mut id = region.id;
    loop {
        let error = match await_verification(client, id, trusted_store, patience).await {
            Ok(answer) => return Ok((id, answer)),
            Err(error) => error,
        };

        let Some(range) = region.range.clone() else { return Err(error) };
        let owners = list_regions(client, range).await?;
        if owners.is_empty() || owners.iter().any(|owner| owner.id == id) {
            return Err(error);
        }
        id = owners[0].id;
    }
}

async fn await_verification(
    client: &mut Client,
    region_id: u64,
    trusted_store: Option<u64>,
    patience: WaitOptions,
) -> anyhow::Result<VerifyRegionResponse> {
    ensure!(!patience.no_wait, "a comparison has no outcome before it is waited for");

    let started = SystemClock.now();
    let trusted_store_id = trusted_store.unwrap_or(0);
    let mut request = VerifyRegionRequest { region_id, mark: 0, wait_ms: WAIT_MS, trusted_store_id };
    loop {
        let answer = client.verify_region(request).await.map_err(describe_status)?.into_inner();
        if answer.ended || SystemClock.now().since(started) >= patience.timeout {
            return Ok(answer);
        }

        request.mark = answer.mark;
        SystemClock.sleep(LOOK_AGAIN_AFTER).await;
    }
}

fn result_row(id: u64, answer: &VerifyRegionResponse) -> Vec<Value> {
    let Region { epoch, .. } = answer.region.clone().unwrap_or_default();
    let epoch = epoch.unwrap_or_default();
    let outcome = answer.outcome().as_str_name().trim_start_matches("VERIFY_OUTCOME_").to_lowercase();
    let (answered, silent): (Vec<_>, Vec<_>) = answer.replicas.iter().partition(|r| r.answered);
    vec![
        json!(id),
        json!(outcome),
        json!(format!("{}/{}", epoch.conf_ver, epoch.version)),
        json!(answer.index),
        json!(answered.iter().map(|r| r.records).max()),
        json!(answered.iter().map(|r| format!("s{}", r.store_id)).collect::<Vec<_>>()),
        json!(silent.iter().map(|r| format!("s{}: {}", r.store_id, r.trouble)).collect::<Vec<_>>()),
        json!(answer.differences.iter().flat_map(describe_difference).collect::<Vec<_>>()),
    ]
}

fn describe_difference(difference: &ReplicaDifference) -> Vec<String> {
    let who = format!("s{} differs from s{}", difference.store_id, difference.than_store_id);
    let of_region = (!difference.region.is_empty()).then(|| format!("{who}: the region is {}", difference.region));
    let ranges = difference
        .ranges
        .iter()
        .map(|r| format!("{who} in {} .. {}", format_boundary(&r.start_key), format_boundary(&r.end_key)));
    of_region.into_iter().chain(ranges).collect()
}

/// Formats a range boundary in hex. For a key of a SQL table, also shows its table id and index id (0 for table rows).
fn format_boundary(key: &[u8]) -> String {
    match keyspace::split_prefix(key) {
        Some((keyspace::SQL_KEYSPACE, table, index, rest)) => {
            format!("{} (table {table} index {index} key {})", hex(key), hex(rest))
        }
        _ if key.is_empty() => "the end".into(),
        _ => hex(key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_named_by_table_and_index() {
        let mut key = keyspace::index_prefix(keyspace::SQL_KEYSPACE, 103, 2).to_vec();
        key.push(0x80);
        let ranges = vec![KeyRange { start_key: key.into(), end_key: Default::default() }];
        let found = ReplicaDifference { store_id: 3, than_store_id: 1, ranges, ..Default::default() };
        let expected = "s3 differs from s1 in 00010000000000670000000280 (table 103 index 2 key 80) .. the end";
        assert_eq!(describe_difference(&found), [expected]);
    }
}
