//! The subcommand `ctl region verify`.

use anyhow::{bail, ensure};
use platform::admin_api::{
    Difference, GetRegionRequest, Key, ListRegionsRequest, Region, Verification, VerificationOutcome,
    VerifyRegionRequest,
};
use proto::keyspace;
use serde_json::{Value, json};

use super::{CALL_TIMEOUT, Client, EndpointOptions, WaitOptions, connect, message, region, state_name};
use crate::output::{Output, Table};

/// Compares the replicas of one region or of all regions. Fails if any differ or have not answered.
pub(super) async fn run(
    remote: &EndpointOptions,
    id: Option<u64>,
    trusted_store: Option<u64>,
    patience: WaitOptions,
    output: Output,
) -> anyhow::Result<String> {
    ensure!(!patience.no_wait, "a comparison has no outcome before it is waited for");
    let client = &mut connect(remote, Some(patience.timeout + 2 * CALL_TIMEOUT))?;
    let regions = match id {
        Some(id) => vec![Region { id, ..Region::default() }],
        None => region::scan(client, ListRegionsRequest::default()).await?,
    };
    let trusted_store_id = trusted_store.unwrap_or(0);
    let request =
        VerifyRegionRequest { trusted_store_id, wait: patience.timeout.try_into().ok(), ..Default::default() };

    let mut table = Table::new(&["region", "outcome", "epoch", "index", "records", "stores", "silent", "differences"]);
    let mut unequal_regions = 0;
    for region in crate::progress::bar("comparing replicas", regions.len(), "regions").wrap_iter(regions.iter()) {
        let answer = verify_across_merges(client, region, &request).await?;
        unequal_regions += usize::from(answer.outcome() != VerificationOutcome::Equal);
        table.row(result_row(&answer));
    }

    let text = table.render(output);
    // Print the report first, then fail so that the exit status is non-zero.
    if unequal_regions > 0 {
        print!("{text}");
        bail!("{unequal_regions} of {} regions are not known to be equal on all their stores", regions.len());
    }
    Ok(text)
}

/// Compares the replicas of `region`. If it was listed, and was merged away since, compares those of the region that has
/// its keys now.
async fn verify_across_merges(
    client: &mut Client,
    region: &Region,
    request: &VerifyRegionRequest,
) -> anyhow::Result<Verification> {
    let mut region_id = region.id;
    loop {
        let error = match message(client.verify_region(VerifyRegionRequest { region_id, ..request.clone() }).await) {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        if region.start_key.is_empty() {
            return Err(error);
        }

        let key = Some(Key { hex: region.start_key.clone(), ..Key::default() });
        match client.get_region(GetRegionRequest { region_id: 0, key }).await.map(|owner| owner.get_ref().id) {
            Ok(owner) if owner != region_id => region_id = owner,
            _ => return Err(error),
        }
    }
}

fn result_row(answer: &Verification) -> Vec<Value> {
    let (answered, silent): (Vec<_>, Vec<_>) = answer.replicas.iter().partition(|r| r.answered);
    vec![
        json!(answer.region_id),
        json!(state_name(answer.outcome().as_str_name(), "VERIFICATION_OUTCOME_")),
        json!(region::epoch_text(answer.epoch)),
        json!(answer.index),
        json!(answered.iter().map(|r| r.records).max()),
        json!(answered.iter().map(|r| format!("s{}", r.store_id)).collect::<Vec<_>>()),
        json!(silent.iter().map(|r| format!("s{}: {}", r.store_id, r.trouble)).collect::<Vec<_>>()),
        json!(answer.differences.iter().flat_map(describe_difference).collect::<Vec<_>>()),
    ]
}

fn describe_difference(difference: &Difference) -> Vec<String> {
    let who = format!("s{} differs from s{}", difference.store_id, difference.reference_store_id);
    let of_region = (!difference.region.is_empty()).then(|| format!("{who}: the region is {}", difference.region));
    let ranges = difference
        .ranges
        .iter()
        .map(|r| format!("{who} in {} .. {}", format_boundary(&r.start_key), format_boundary(&r.end_key)));
    of_region.into_iter().chain(ranges).collect()
}

/// Adds the table id and the index id (0 for table rows) to the hexadecimal key of a SQL table.
fn format_boundary(key: &str) -> String {
    match keyspace::split_prefix(&hex::decode(key).unwrap_or_default()) {
        Some((keyspace::SQL_KEYSPACE, table, index, rest)) => {
            format!("{key} (table {table} index {index} key {})", hex::encode(rest))
        }
        _ if key.is_empty() => "the end".into(),
        _ => key.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use platform::admin_api::KeyRange;

    use super::*;

    #[test]
    fn ranges_are_named_by_table_and_index() {
        let mut key = keyspace::index_prefix(keyspace::SQL_KEYSPACE, 103, 2).to_vec();
        key.push(0x80);
        let ranges = vec![KeyRange { start_key: hex::encode(key), end_key: String::new() }];
        let found = Difference { store_id: 3, reference_store_id: 1, ranges, ..Default::default() };
        let expected = "s3 differs from s1 in 00010000000000670000000280 (table 103 index 2 key 80) .. the end";
        assert_eq!(describe_difference(&found), [expected]);
    }
}
