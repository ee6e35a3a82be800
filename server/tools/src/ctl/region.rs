//! The subcommand `ctl region`.

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use clap::{Args, Subcommand};
use platform::clock::SystemClock;
use proto::{
    keyspace,
    wire::{
        DescribeKeysRequest, FindRegionRequest, FindRegionResponse, FindTableRequest, KeyRange, MergeRegionRequest,
        MoveLeaderRequest, MovePeerRequest, OperatorStatus, PlanRequest, RegionEpoch, RegionStatus, ScanRegionsRequest,
        SplitRegionRequest, plan_request::Kind,
    },
};
use raftstore::MonotonicClock;
use serde_json::{Value, json};

use super::{Client, WaitOptions, describe_status, hex, leader_value, operator, verify, wait_for_operators};
use crate::output::{Output, Table};

/// The page size for fetching the list of regions.
const REGIONS_PAGE: u32 = 1000;
/// The number of regions whose boundaries are described by one call. It keeps a request with long keys below the limit
/// of a message.
const DESCRIBE_REGIONS_MAX: usize = 100;

#[derive(Debug, Subcommand)]
pub(super) enum RegionCommand {
    /// Lists regions in key order. `region show` and `--output json` print their keys in hexadecimal.
    List(ListOptions),
    /// Shows one region: its replicas, their progress, its load, and the change that PD is making to it, if any.
    Show {
        /// The region's id.
        id: Option<u64>,
        /// Shows the region that contains this key (hex), instead of a region by id.
        #[arg(long, value_name = "HEX", conflicts_with = "id", required_unless_present = "id")]
        key: Option<String>,
    },
    /// Splits a region at the given keys, or into two halves of equal size.
    Split {
        /// The region's id; optional with --key.
        id: Option<u64>,
        /// A split key (hex): the start of a table, an index or a stored key. Repeat the flag for several regions.
        #[arg(long, value_name = "HEX", conflicts_with = "at_half")]
        key: Vec<String>,
        /// Splits at the middle of the region's data.
        #[arg(long, requires = "id")]
        at_half: bool,
        #[command(flatten)]
        change: ChangeOptions,
    },
    /// Merges a region into an adjacent region, which keeps its id.
    Merge {
        /// The source region, which ceases to exist.
        id: u64,
        /// The target region, which takes over the source's range.
        into: u64,
        #[command(flatten)]
        change: ChangeOptions,
    },
    /// Moves a replica from one store to another.
    Move {
        /// The region's id.
        id: u64,
        /// The store that the replica is moved away from.
        #[arg(long, value_name = "STORE")]
        from: u64,
        /// The store that receives the replica.
        #[arg(long, value_name = "STORE")]
        to: u64,
        #[command(flatten)]
        change: ChangeOptions,
    },
    /// Compares the data of a region's replicas at the same Raft log index; fails if they differ.
    Verify {
        /// The region's id.
        id: Option<u64>,
        /// Verifies every region, one after another.
        #[arg(long, conflicts_with = "id", required_unless_present = "id")]
        all: bool,
        /// Takes this store's replica for the right one. Those that differ from it stop answering, instead of the
        /// minority.
        #[arg(long, value_name = "STORE", conflicts_with = "all")]
        trust: Option<u64>,
        #[command(flatten)]
        patience: WaitOptions,
    },
    /// Moves a region's leadership.
    TransferLeader {
        /// The region's id.
        id: u64,
        /// The store that becomes the leader.
        store: u64,
        #[command(flatten)]
        change: ChangeOptions,
    },
}

/// Filter and sort flags of `region list`.
#[derive(Args, Debug)]
pub(super) struct ListOptions {
    /// Only regions of this SQL table: its name as in SQL, or the table id used in keys.
    #[arg(long, value_name = "[SCHEMA.]NAME", conflicts_with = "key")]
    table: Option<String>,
    /// Only the region that contains this key (hex).
    #[arg(long, value_name = "HEX")]
    key: Option<String>,
    /// Only regions with a replica on this store.
    #[arg(long, value_name = "ID")]
    store: Option<u64>,
    /// Sorts by load, the busiest first.
    #[arg(long, conflicts_with = "size")]
    hot: bool,
    /// Sorts by size, the largest first.
    #[arg(long)]
    size: bool,
    /// The maximum number of regions to list.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

/// Flags of all subcommands that change a region.
#[derive(Args, Clone, Debug)]
pub(super) struct ChangeOptions {
    /// Makes the change only if the region has this epoch (as `region show` prints it).
    #[arg(long, value_name = "CONF/VERSION")]
    epoch: Option<String>,
    #[command(flatten)]
    patience: WaitOptions,
}

pub(super) async fn run(client: &mut Client, verb: &RegionCommand, output: Output) -> anyhow::Result<String> {
    let (region, kind, change) = match verb {
        RegionCommand::List(filter) => return list(client, filter, output).await,
        RegionCommand::Show { id, key } => {
            let response = find(client, id.unwrap_or(0), key.as_deref()).await?;
            return show(&response, output);
        }
        RegionCommand::Verify { id, trust, patience, .. } => {
            return verify::run(client, *id, *trust, *patience, output).await;
        }
        RegionCommand::Split { id, key, at_half, change } => {
            ensure!(*at_half || !key.is_empty(), "where? --key HEX or --at-half");
            let keys = key.iter().map(|text| unhex(text)).collect::<anyhow::Result<Vec<_>>>()?;
            let region_id = id.unwrap_or(0);
            (*id, Kind::Split(SplitRegionRequest { region_id, keys, are_keys_checked: false }), change)
        }
        RegionCommand::Merge { id, into, change } => {
            (Some(*into), Kind::Merge(MergeRegionRequest { region_id: *id, into_region_id: *into }), change)
        }
        RegionCommand::Move { id, from, to, change } => {
            let request = MovePeerRequest { region_id: *id, from_store: *from, to_store: *to };
            (Some(*id), Kind::Move(request), change)
        }
        RegionCommand::TransferLeader { id, store, change } => {
            let request = MoveLeaderRequest { region_id: *id, to_store: *store };
            (Some(*id), Kind::TransferLeader(request), change)
        }
    };

    let epoch = change.epoch.as_deref().map(parse_epoch).transpose()?;
    if change.patience.no_wait {
        let planned = client.plan(PlanRequest { kind: Some(kind), epoch }).await.map_err(describe_status)?.into_inner();
        return operator::show_operators(client, &planned.operator_ids, output).await;
    }

    let done = request_and_wait(client, kind, epoch, change.patience).await?;
    match region {
        Some(id) => show(&find(client, id, None).await?, output),
        None => Ok(operator::operators_table(&done).render(output)),
    }
}

/// Asks PD for a region change and waits until it has finished. A change in progress is lost when the PD leader
/// changes. The request is then sent again, if repeating it is safe.
async fn request_and_wait(
    client: &mut Client,
    kind: Kind,
    mut epoch: Option<RegionEpoch>,
    patience: WaitOptions,
) -> anyhow::Result<Vec<OperatorStatus>> {
    // Two kinds of request are unsafe to repeat. A split without a key would halve the region a second time, and a
    // merge may already have removed its source region.
    let is_unsafe_to_repeat = match &kind {
        Kind::Split(split) => split.keys.is_empty(),
        Kind::Merge(_) => true,
        Kind::Move(_) | Kind::TransferLeader(_) => false,
    };

    let started = SystemClock.now();
    loop {
        let request = PlanRequest { kind: Some(kind.clone()), epoch };
        let planned = client.plan(request).await.map_err(describe_status)?.into_inner();
        if let Some(done) = wait_for_operators(client, &planned.operator_ids, patience).await? {
            return Ok(done);
        }

        if is_unsafe_to_repeat || SystemClock.now().since(started) >= patience.timeout {
            bail!("PD has changed, and the new one does not know the operator: look at the region");
        }
        // Retry without the expected epoch, because steps of the first attempt may already have changed the region's
        // epoch.
        epoch = None;
    }
}

async fn list(client: &mut Client, filter: &ListOptions, output: Output) -> anyhow::Result<String> {
    let mut range = KeyRange::default();
    if let Some(table) = &filter.table {
        range = match table.parse() {
            Ok(number) => (&keyspace::table_range(keyspace::SQL_KEYSPACE, number)).into(),
            Err(_) => {
                let request = FindTableRequest { name: table.clone() };
                client.find_table(request).await.map_err(describe_status)?.into_inner().range.unwrap_or_default()
            }
        };
    }

    let mut regions = match &filter.key {
        Some(key) => vec![find(client, 0, Some(key)).await?.region.unwrap_or_default()],
        None => scan(client, range).await?,
    };
    let has_peer_on = |r: &RegionStatus, store| r.region.iter().flat_map(|r| &r.peers).any(|p| p.store_id == store);
    regions.retain(|r| filter.store.is_none_or(|store| has_peer_on(r, store)));

    if filter.hot {
        regions.sort_by_key(|r| std::cmp::Reverse(requests_per_second(r)));
    }
    if filter.size {
        regions.sort_by_key(|r| std::cmp::Reverse(r.approximate_bytes));
    }
    regions.truncate(filter.limit.unwrap_or(usize::MAX));

    let mut table = regions_table();
    for page in regions.chunks(DESCRIBE_REGIONS_MAX) {
        let bounds = if output == Output::Table { readable_bounds(client, page).await } else { Vec::new() };
        let mut bounds = bounds.into_iter();
        for region in page {
            let mut row = region_row(region);
            // The second and third columns are the start and the end.
            for (cell, text) in row[1..3].iter_mut().zip(&mut bounds) {
                *cell = Value::String(text);
            }
            table.row(row);
        }
    }
    Ok(table.render(output))
}

/// Returns the start and then the end of each region, as a table's name and the values of a key. Returns nothing if the
/// node cannot tell, because it does not serve SQL yet.
async fn readable_bounds(client: &mut Client, regions: &[RegionStatus]) -> Vec<String> {
    let mut keys = Vec::new();
    for status in regions {
        let range = status.region.as_ref().and_then(|region| region.range.clone()).unwrap_or_default();
        keys.extend([range.start_key, range.end_key]);
    }

    let Ok(response) = client.describe_keys(DescribeKeysRequest { keys }).await else { return Vec::new() };
    let printable = |(text, unbounded): (String, &str)| {
        if text.is_empty() {
            unbounded.to_owned()
        } else {
            // Users choose names and keys, which must not control the administrator's terminal.
            text.replace(char::is_control, "?")
        }
    };
    response.into_inner().texts.into_iter().zip(["first key", "last key"].into_iter().cycle()).map(printable).collect()
}

pub(crate) async fn scan(client: &mut Client, mut range: KeyRange) -> anyhow::Result<Vec<RegionStatus>> {
    let mut regions = Vec::new();
    loop {
        let request = ScanRegionsRequest { range: Some(range.clone()), limit: REGIONS_PAGE };
        let page = client.list_regions(request).await.map_err(describe_status)?.into_inner().regions;
        let full = page.len() == REGIONS_PAGE as usize;
        let end = page.last().and_then(end_key);
        regions.extend(page);

        match end {
            Some(end) if full && !end.is_empty() => range.start_key = end,
            _ => return Ok(regions),
        }
    }
}

fn end_key(status: &RegionStatus) -> Option<Bytes> {
    Some(status.region.as_ref()?.range.as_ref()?.end_key.clone())
}

async fn find(client: &mut Client, region_id: u64, key: Option<&str>) -> anyhow::Result<FindRegionResponse> {
    let key = key.map(unhex).transpose()?.unwrap_or_default();
    let found = client.find_region(FindRegionRequest { region_id, key }).await.map_err(describe_status)?.into_inner();
    match (&found.region, region_id) {
        (Some(_), _) => Ok(found),
        (None, 0) => bail!("no leader has reported the region of this key yet"),
        (None, id) => bail!("no region {id}"),
    }
}

fn regions_table() -> Table {
    Table::new(&[
        "id",
        "start",
        "end",
        "epoch",
        "leader_store",
        "term",
        "peers",
        "applied",
        "committed",
        "bytes",
        "requests_per_s",
    ])
}

fn peers(status: &RegionStatus) -> Value {
    let peers = status.region.iter().flat_map(|r| &r.peers);
    let role = |role: i32| match role {
        0 => "",
        1 => " learner",
        2 => " incoming",
        _ => " outgoing",
    };
    json!(peers.map(|p| format!("{}@s{}{}", p.id, p.store_id, role(p.role))).collect::<Vec<_>>())
}

fn requests_per_second(status: &RegionStatus) -> u64 {
    status.load.as_ref().map_or(0, |l| l.reads_per_s + l.writes_per_s)
}

fn region_row(status: &RegionStatus) -> Vec<Value> {
    let region = status.region.clone().unwrap_or_default();
    let range = region.range.unwrap_or_default();
    let epoch = region.epoch.unwrap_or_default();
    vec![
        json!(region.id),
        json!(hex(&range.start_key)),
        json!(hex(&range.end_key)),
        json!(format!("{}/{}", epoch.conf_ver, epoch.version)),
        leader_value(status.leader.as_ref()),
        json!(status.term),
        peers(status),
        json!(status.applied_index),
        json!(status.committed_index),
        json!(status.approximate_bytes),
        json!(requests_per_second(status)),
    ]
}

fn show(response: &FindRegionResponse, output: Output) -> anyhow::Result<String> {
    let status = response.region.as_ref().context("no such region")?;
    let mut table = Table::new(&[
        "id",
        "start",
        "end",
        "epoch",
        "leader_store",
        "term",
        "peers",
        "applied",
        "committed",
        "bytes",
        "keys",
        "reads_per_s",
        "writes_per_s",
        "read_bytes_per_s",
        "write_bytes_per_s",
        "gateway_store",
        "behind",
        "down",
        "operator",
    ]);

    let load = status.load.unwrap_or_default();
    let mut row = region_row(status);
    row.pop();
    let behind = status.progress.iter().filter(|p| p.matched < status.committed_index).map(|p| {
        let snapshot = if p.needs_snapshot { ", needs a snapshot" } else { "" };
        format!("{}: {} entries{snapshot}", p.peer_id, status.committed_index - p.matched)
    });
    let down = status.progress.iter().filter(|p| !p.active).map(|p| p.peer_id);

    row.extend([
        json!(status.approximate_keys),
        json!(load.reads_per_s),
        json!(load.writes_per_s),
        json!(load.read_bytes_per_s),
        json!(load.write_bytes_per_s),
        json!(status.affinity.as_ref().map(|affinity| affinity.gateway_store).filter(|store| *store != 0)),
        json!(behind.collect::<Vec<_>>()),
        json!(down.collect::<Vec<_>>()),
        response.operator.as_ref().map_or(Value::Null, |op| json!(format!("{} {}: {}", op.id, op.rule, op.reason))),
    ]);

    table.row(row);
    Ok(table.render_one(output))
}

fn parse_epoch(text: &str) -> anyhow::Result<RegionEpoch> {
    let parsed = text.split_once('/').and_then(|(c, v)| Some((c.parse().ok()?, v.parse().ok()?)));
    let (conf_ver, version) = parsed.with_context(|| format!("--epoch {text:?} is not CONF/VERSION"))?;
    Ok(RegionEpoch { conf_ver, version })
}

fn unhex(text: &str) -> anyhow::Result<Bytes> {
    let digits = text.as_bytes();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    // `from_str_radix` alone would also accept a leading sign.
    let is_byte = |pair: &[u8]| pair.len() == 2 && pair.iter().all(u8::is_ascii_hexdigit);
    let bytes: Option<Vec<u8>> = digits.chunks(2).map(|pair| byte(pair).filter(|_| is_byte(pair))).collect();
    Ok(bytes.with_context(|| format!("key {text:?} is not hexadecimal, two digits a byte"))?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_hexadecimal() {
        assert_eq!(unhex("00ff10").expect("hex"), Bytes::from_static(&[0, 255, 16]));
        for bad in ["0", "zz", "+1", "0x10", "ä"] {
            assert!(unhex(bad).is_err(), "{bad}");
        }
        assert!(parse_epoch("3").is_err() && parse_epoch("3/x").is_err());
    }
}
