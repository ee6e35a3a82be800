//! The subcommand `ctl region`.

use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use platform::admin_api::{
    Epoch, GetRegionRequest, Hold, Key, ListRegionsRequest, Load, MergeRegionRequest, MoveReplicaRequest, Region,
    ReleaseRegionRequest, ReplicaRole, SplitRegionRequest, TransferLeaderRequest, ms_of,
};
use proto::keyspace;
use serde_json::{Value, json};

use super::{
    Client, EndpointOptions, WaitOptions, id_value, message, operation::Change, operator, parse_timeout, verify,
};
use crate::output::{Column, Output, Table, render_fields};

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
        /// Splits this SQL table, at --value or else at its start.
        #[arg(long, value_name = "[SCHEMA.]NAME", conflicts_with_all = ["key", "at_half"])]
        table: Option<String>,
        /// The table's database [default: postgres]
        #[arg(long, value_name = "NAME", requires = "table")]
        database: Option<String>,
        /// Splits this index of the table instead of its rows.
        #[arg(long, value_name = "NAME", requires = "table")]
        index: Option<String>,
        /// The value of the first key column at which the new region begins. Repeat the flag for the next columns.
        #[arg(long, value_name = "TEXT", requires = "table", allow_hyphen_values = true)]
        value: Vec<String>,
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
        hold: HoldOptions,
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
        hold: HoldOptions,
        #[command(flatten)]
        change: ChangeOptions,
    },
    /// Lets PD move a region again that was moved by hand.
    Release {
        /// The region's id.
        id: u64,
    },
}

/// Filter and sort flags of `region list`.
#[derive(Args, Debug)]
pub(super) struct ListOptions {
    /// Only regions of this SQL table: its name as in SQL, or the table id used in keys.
    #[arg(long, value_name = "[SCHEMA.]NAME", conflicts_with = "key")]
    table: Option<String>,
    /// The table's database [default: postgres]
    #[arg(long, value_name = "NAME", requires = "table")]
    database: Option<String>,
    /// Only regions that are held after a move by hand.
    #[arg(long)]
    held: bool,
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

/// Flags of the subcommands that move a replica or a leader.
#[derive(Args, Clone, Copy, Debug)]
pub(super) struct HoldOptions {
    /// How long PD leaves the region where it is afterwards [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    hold: Option<Duration>,
    /// Holds the region until `region release`.
    #[arg(long, conflicts_with = "hold")]
    pin: bool,
}

impl ChangeOptions {
    fn epoch(&self) -> anyhow::Result<Option<Epoch>> {
        self.epoch.as_deref().map(parse_epoch).transpose()
    }
}

fn hex_key(text: &str) -> Key {
    Key { hex: text.to_owned(), ..Key::default() }
}

pub(super) async fn run(
    client: &mut Client,
    remote: &EndpointOptions,
    verb: &RegionCommand,
    output: Output,
) -> anyhow::Result<String> {
    let (request, shown, change) = match verb {
        RegionCommand::List(filter) => return list(client, filter, output).await,
        RegionCommand::Show { id, key } => {
            return Ok(show(&find(client, id.unwrap_or(0), key.as_deref()).await?, output));
        }
        RegionCommand::Verify { id, trust, patience, .. } => {
            return verify::run(remote, *id, *trust, *patience, output).await;
        }
        RegionCommand::Release { id } => {
            let region = message(client.release_region(ReleaseRegionRequest { region_id: *id, key: None }).await)?;
            return Ok(show(&region, output));
        }
        RegionCommand::Split { id, key, at_half, table, database, index, value, change } => {
            let in_table = table.clone().map(|table| Key {
                database: database.clone().unwrap_or_default(),
                table,
                index: index.clone().unwrap_or_default(),
                values: value.clone(),
                hex: String::new(),
            });
            let keys = Vec::from_iter(key.iter().map(|text| hex_key(text)).chain(in_table));
            ensure!(*at_half || !keys.is_empty(), "where? --table NAME --value TEXT, --key HEX or --at-half");

            let region_id = id.unwrap_or(0);
            let request = SplitRegionRequest { keys, region_id, epoch: change.epoch()?, ..Default::default() };
            (Change::Split(request), *id, change)
        }
        RegionCommand::Merge { id, into, change } => {
            let request = MergeRegionRequest {
                region_id: *id,
                into_region_id: *into,
                epoch: change.epoch()?,
                ..Default::default()
            };
            (Change::Merge(request), Some(*into), change)
        }
        RegionCommand::Move { id, from, to, hold, change } => {
            let request = MoveReplicaRequest {
                region_id: *id,
                from_store_id: *from,
                to_store_id: *to,
                hold: hold.hold.map(TryInto::try_into).transpose()?,
                pin: hold.pin,
                epoch: change.epoch()?,
                ..Default::default()
            };
            (Change::Move(request), Some(*id), change)
        }
        RegionCommand::TransferLeader { id, store, hold, change } => {
            let request = TransferLeaderRequest {
                region_id: *id,
                to_store_id: *store,
                hold: hold.hold.map(TryInto::try_into).transpose()?,
                pin: hold.pin,
                epoch: change.epoch()?,
                ..Default::default()
            };
            (Change::Transfer(request), Some(*id), change)
        }
    };

    let operation = request.make(client, change.patience, "the change still runs").await?;
    let is_at_value = matches!(verb, RegionCommand::Split { table: Some(_), .. });
    let new_region = operation.region_ids.first().copied().filter(|_| is_at_value);
    match new_region.or(shown).filter(|_| !change.patience.no_wait) {
        Some(id) => Ok(show(&find(client, id, None).await?, output)),
        None => operator::show_operators(client, &operation.operator_ids, output).await,
    }
}

async fn list(client: &mut Client, filter: &ListOptions, output: Output) -> anyhow::Result<String> {
    let mut request = ListRegionsRequest::default();
    if let Some(number) = filter.table.as_ref().and_then(|table| table.parse().ok()) {
        let range = keyspace::table_range(keyspace::SQL_KEYSPACE, number);
        request.start_key = hex::encode(range.start);
        request.end_key = hex::encode(range.end);
    } else {
        request.table = filter.table.clone().unwrap_or_default();
        request.database = filter.database.clone().unwrap_or_default();
    }

    let mut regions = match &filter.key {
        Some(key) => vec![find(client, 0, Some(key)).await?],
        None => scan(client, request).await?,
    };
    regions.retain(|r| filter.store.is_none_or(|store| r.replicas.iter().any(|replica| replica.store_id == store)));
    regions.retain(|r| !filter.held || r.hold.is_some());

    if filter.hot {
        regions.sort_by_key(|r| std::cmp::Reverse(requests_per_second(r.load)));
    }
    if filter.size {
        regions.sort_by_key(|r| std::cmp::Reverse(r.approximate_bytes));
    }
    regions.truncate(filter.limit.unwrap_or(usize::MAX));

    if output == Output::Table {
        for region in &mut regions {
            region.start_key = readable_border(&region.start, &region.start_key, "first key");
            region.end_key = readable_border(&region.end, &region.end_key, "last key");
        }
    }
    let mut columns = COLUMNS.to_vec();
    columns.push(("requests_per_s", |region: &Region| json!(requests_per_second(region.load))));
    Ok(Table::of(&regions, &columns).render(output))
}

/// Returns a border as a table's name and the values of a key, or as the hexadecimal `key` if the node cannot tell.
fn readable_border(text: &str, key: &str, unbounded: &str) -> String {
    match (text, key) {
        (_, "") => unbounded.to_owned(),
        ("", _) => key.to_owned(),
        // Users choose names and keys, which must not control the administrator's terminal.
        _ => text.replace(char::is_control, "?"),
    }
}

/// Returns the regions of all pages.
pub(crate) async fn scan(client: &mut Client, mut request: ListRegionsRequest) -> anyhow::Result<Vec<Region>> {
    let mut regions = Vec::new();
    loop {
        let page = message(client.list_regions(request.clone()).await)?;
        regions.extend(page.regions);
        if page.next_page_token.is_empty() {
            return Ok(regions);
        }
        request.page_token = page.next_page_token;
    }
}

async fn find(client: &mut Client, region_id: u64, key: Option<&str>) -> anyhow::Result<Region> {
    // The API takes no empty key, which is the first one of PD's region.
    let request = match key {
        Some("") => GetRegionRequest { region_id: proto::PD_REGION.0, key: None },
        _ => GetRegionRequest { region_id, key: key.map(hex_key) },
    };
    message(client.get_region(request).await)
}

fn peers(region: &Region) -> Value {
    let role = |role: ReplicaRole| match role {
        ReplicaRole::Voter | ReplicaRole::Unspecified => "",
        ReplicaRole::Learner => " learner",
        ReplicaRole::IncomingVoter => " incoming",
        ReplicaRole::OutgoingVoter => " outgoing",
    };
    Value::from_iter(region.replicas.iter().map(|p| format!("{}@s{}{}", p.id, p.store_id, role(p.role()))))
}

pub(crate) fn requests_per_second(load: Option<Load>) -> u64 {
    load.map_or(0, |load| load.reads_per_second + load.writes_per_second)
}

pub(crate) fn epoch_text(epoch: Option<Epoch>) -> String {
    let Epoch { conf_version, version } = epoch.unwrap_or_default();
    format!("{conf_version}/{version}")
}

fn hold_text(hold: Hold) -> String {
    let remaining = Duration::from_secs(ms_of(hold.remaining).div_ceil(1000));
    if hold.pinned { "pinned".to_owned() } else { humantime::format_duration(remaining).to_string() }
}

/// The first columns of both `list` and `show`.
const COLUMNS: &[Column<Region>] = &[
    ("id", |region| json!(region.id)),
    ("start", |region| json!(region.start_key)),
    ("end", |region| json!(region.end_key)),
    ("epoch", |region| json!(epoch_text(region.epoch))),
    ("leader_store", |region| id_value(region.leader_store_id)),
    ("term", |region| json!(region.term)),
    ("peers", peers),
    ("applied", |region| json!(region.applied_index)),
    ("committed", |region| json!(region.committed_index)),
    ("bytes", |region| json!(region.approximate_bytes)),
];

fn show(region: &Region, output: Output) -> String {
    let load = region.load.unwrap_or_default();
    let behind = region.replicas.iter().filter(|p| p.entries_behind > 0).map(|p| {
        let snapshot = if p.needs_snapshot { ", needs a snapshot" } else { "" };
        format!("{}: {} entries{snapshot}", p.id, p.entries_behind)
    });
    let down = region.replicas.iter().filter(|p| p.silent).map(|p| p.id);

    let details = [
        ("keys", json!(region.approximate_keys)),
        ("reads_per_s", json!(load.reads_per_second)),
        ("writes_per_s", json!(load.writes_per_second)),
        ("read_bytes_per_s", json!(load.read_bytes_per_second)),
        ("write_bytes_per_s", json!(load.write_bytes_per_second)),
        ("gateway_store", id_value(region.gateway_store_id)),
        ("behind", json!(behind.collect::<Vec<_>>())),
        ("down", json!(down.collect::<Vec<_>>())),
        ("operator", json!(region.operator.as_ref().map(|op| format!("{} {}: {}", op.id, op.rule, op.reason)))),
        ("held", json!(region.hold.map(hold_text))),
    ];
    render_fields(COLUMNS.iter().map(|(name, value)| (*name, value(region))).chain(details), output)
}

fn parse_epoch(text: &str) -> anyhow::Result<Epoch> {
    let parsed = text.split_once('/').and_then(|(c, v)| Some((c.parse().ok()?, v.parse().ok()?)));
    let (conf_version, version) = parsed.with_context(|| format!("--epoch {text:?} is not CONF/VERSION"))?;
    Ok(Epoch { conf_version, version })
}
