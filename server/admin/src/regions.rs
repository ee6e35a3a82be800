//! Lists and verifies regions, and turns the requests for their changes into PD's goals.

use std::time::Duration;

use bytes::Bytes;
use catalog::store::storage_ids;
use kv::{Clock, Pd};
use pd::admin::holds::PINNED;
use platform::{
    admin_api::{self as api, Key, ProtoDuration},
    clock::SystemClock,
};
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, table_prefix},
    wire::{
        self, FindRegionRequest, FindRegionResponse, PlanRequest, RegionEpoch, RegionStatus, SplitRegionRequest,
        VerifyRegionRequest, operation::Goal, plan_request::Kind,
    },
};
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::{AdminService, key_text::describe_keys, keys::from_hex, messages, operations::duration, status::pd_status};

/// The maximum number of regions in one response, and of keys in one split.
const REGIONS_MAX: usize = 1000;
/// The most bytes of the keys of one split together, which PD stores in one record.
const SPLIT_BYTES_MAX: usize = 256 << 10;
const DEFAULT_HOLD: Duration = Duration::from_secs(3600);
/// A replica that has passed the comparison's log entry by a snapshot never answers.
const DEFAULT_VERIFY_WAIT: Duration = Duration::from_secs(300);
/// How long a move waits for the catalog, which may be in trouble itself.
const CATALOG_PATIENCE: Duration = Duration::from_secs(3);
/// The longest round of a comparison of replicas, and the pause after it.
const VERIFY_ROUND: Duration = Duration::from_secs(2);
const VERIFY_PAUSE: Duration = Duration::from_millis(100);

/// Returns the length of the hold that a request asks for.
pub(crate) fn hold_ms(hold: Option<ProtoDuration>, pins: bool) -> Result<u64, Status> {
    match (duration("hold", hold)?, pins) {
        (Some(_), true) => Err(Status::invalid_argument("hold and pin exclude each other")),
        (None, true) => Ok(PINNED),
        (hold, false) => Ok(hold.unwrap_or(DEFAULT_HOLD).as_millis() as u64),
    }
}

/// Checks that the id in the field `name` is set.
pub(crate) fn required(name: &str, id: u64) -> Result<u64, Status> {
    if id == 0 { Err(Status::invalid_argument(format!("{name} is missing"))) } else { Ok(id) }
}

pub(crate) fn region_change(kind: Kind, epoch: Option<api::Epoch>) -> Goal {
    let epoch = epoch.map(|epoch| RegionEpoch { conf_ver: epoch.conf_version, version: epoch.version });
    Goal::RegionChange(PlanRequest { kind: Some(kind), epoch })
}

fn range_of(status: &RegionStatus) -> KeyRange {
    status.region.as_ref().and_then(|region| region.range.clone()).unwrap_or_default().into()
}

impl AdminService {
    async fn look_up(&self, region_id: u64, key: Option<&Key>) -> Result<FindRegionResponse, Status> {
        let key = match (region_id, key) {
            (0, Some(key)) if *key != Key::default() => self.resolve_key(key).await?,
            (1.., None) => Bytes::new(),
            _ => return Err(Status::invalid_argument("name the region by either region_id or key")),
        };

        let found = self.pd()?.find_region(FindRegionRequest { region_id, key }).await.map_err(pd_status)?;
        match (&found.region, region_id) {
            (Some(_), _) => Ok(found),
            (None, 0) => Err(Status::unavailable("no leader has reported the region of this key yet")),
            (None, id) => Err(Status::not_found(format!("no region {id}"))),
        }
    }

    /// Returns the keys from the first table on that does not exist yet, if the catalog can be read.
    pub(crate) async fn unused_keys(&self) -> Option<wire::KeyRange> {
        let client = self.gateway().ok()?.client();
        let read = async { storage_ids::next(&client.begin().await.ok()?).await.ok() };
        let first_unused = timeout(CATALOG_PATIENCE, read).await.ok()??;
        Some((&KeyRange::new(table_prefix(SQL_KEYSPACE, first_unused), Bytes::new())).into())
    }

    /// Returns the id of the region that a request names.
    pub(crate) async fn region_id(&self, region_id: u64, key: Option<&Key>) -> Result<u64, Status> {
        let found = self.look_up(region_id, key).await?;
        Ok(found.region.and_then(|status| status.region).map_or(region_id, |region| region.id))
    }

    pub(crate) async fn region(&self, region_id: u64, key: Option<&Key>) -> Result<api::Region, Status> {
        let found = self.look_up(region_id, key).await?;
        let region = self.describe(Vec::from_iter(found.region)).await.remove(0);
        Ok(api::Region { operator: found.operator.map(messages::operator), ..region })
    }

    async fn describe(&self, statuses: Vec<RegionStatus>) -> Vec<api::Region> {
        let borders = Vec::from_iter(statuses.iter().map(range_of).flat_map(|range| [range.start, range.end]));
        let texts = match self.gateway() {
            Ok(gateway) => describe_keys(gateway, &borders).await,
            Err(_) => Vec::new(),
        };

        let mut texts = texts.into_iter();
        let mut next_text = || texts.next().unwrap_or_default();
        statuses
            .into_iter()
            .map(|status| api::Region { start: next_text(), end: next_text(), ..messages::region(status) })
            .collect()
    }

    pub(crate) async fn regions(&self, request: api::ListRegionsRequest) -> Result<api::ListRegionsResponse, Status> {
        let has_keys = !request.start_key.is_empty() || !request.end_key.is_empty();
        let ranges = match (request.table.as_str(), request.database.as_str()) {
            ("", "") => vec![KeyRange::new(from_hex(&request.start_key)?, from_hex(&request.end_key)?)],
            ("", _) => return Err(Status::invalid_argument("database needs a table")),
            _ if has_keys => return Err(Status::invalid_argument("table and keys exclude each other")),
            (table, database) => self.table_ranges(database, table).await?,
        };
        let token =
            hex::decode(&request.page_token).map_err(|_| Status::invalid_argument("page_token is malformed"))?;
        let limit = if request.page_size == 0 { REGIONS_MAX } else { REGIONS_MAX.min(request.page_size as usize) };

        // Several partitions may lie in one region, so each range is cut at the end of the last region that was listed.
        let mut page: Vec<RegionStatus> = Vec::new();
        let mut unlisted = Some(KeyRange::new(token, Bytes::new()));
        for range in &ranges {
            let Some(rest) = unlisted.as_ref().and_then(|unlisted| unlisted.intersect(range)) else { continue };
            if page.len() < limit {
                page.extend(self.pd()?.regions(&rest, (limit - page.len()) as u32).await.map_err(pd_status)?);
            }
            if let Some(end) = page.last().map(|last| range_of(last).end) {
                unlisted = (!end.is_empty()).then(|| KeyRange::new(end, Bytes::new()));
            }
        }

        let has_more =
            |unlisted: &KeyRange| page.len() == limit && ranges.iter().any(|range| unlisted.intersect(range).is_some());
        let next_page_token = unlisted.filter(has_more).map(|unlisted| hex::encode(unlisted.start)).unwrap_or_default();
        Ok(api::ListRegionsResponse { regions: self.describe(page).await, next_page_token })
    }

    pub(crate) async fn split_goal(&self, request: &api::SplitRegionRequest) -> Result<Goal, Status> {
        if request.keys.is_empty() && request.region_id == 0 {
            return Err(Status::invalid_argument("name keys, or the region_id of a region to split in half"));
        }
        if request.keys.len() > REGIONS_MAX {
            return Err(Status::invalid_argument(format!("a split has at most {REGIONS_MAX} keys")));
        }

        let mut keys = Vec::new();
        for key in &request.keys {
            keys.push(self.resolve_key(key).await?);
        }
        keys.sort_unstable();
        keys.dedup();
        if keys.iter().map(Bytes::len).sum::<usize>() > SPLIT_BYTES_MAX {
            return Err(Status::invalid_argument(format!("the keys of a split have at most {SPLIT_BYTES_MAX} bytes")));
        }

        // Only a key that was computed here is known not to part a row from its versions. The store checks the others.
        let are_keys_checked = request.keys.iter().all(|key| !key.table.is_empty());
        if !are_keys_checked && request.keys.iter().any(|key| key.hex.is_empty()) {
            return Err(Status::invalid_argument("either all keys of a split have a table, or all have hex"));
        }

        let split = SplitRegionRequest { region_id: request.region_id, keys, are_keys_checked };
        Ok(region_change(Kind::Split(split), request.epoch))
    }

    pub(crate) async fn verify(&self, request: api::VerifyRegionRequest) -> Result<api::Verification, Status> {
        let deadline = Instant::now() + duration("wait", request.wait)?.unwrap_or(DEFAULT_VERIFY_WAIT);
        let region_id = self.region_id(request.region_id, request.key.as_ref()).await?;

        let mut mark = 0;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let wait_ms = left.min(VERIFY_ROUND).as_millis() as u64;
            let round = VerifyRegionRequest { region_id, mark, wait_ms, trusted_store_id: request.trusted_store_id };
            let response = self.node.verifier().verify(&round).await.map_err(pd_status)?;
            if response.ended || left.is_zero() || *self.stopping.borrow() {
                return Ok(messages::verification(region_id, response));
            }

            mark = response.mark;
            SystemClock.sleep(VERIFY_PAUSE).await;
        }
    }
}
