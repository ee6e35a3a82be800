//! Measures the load of the regions that this store leads: requests and bytes per second, and a sample of their keys.
//!
//! Requests are counted as they are served, and the counts are read for each heartbeat. The sampled keys let a busy
//! region be split where its load divides. Short requests also count for the region's [`affinity`].

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::{
    PD_REGION, RegionId, StoreId, Term,
    wire::{
        Affinity, KvRequest, KvResponse, RegionLoad, kv_request::Body as RequestBody, kv_response::Body as ResponseBody,
    },
};
use raftstore::Instant;

use crate::{
    affinity::{self, AffinityCounter},
    split_keys::Sample,
};

/// The minimum time over which a region's requests are counted before they enter its moving average load. It is several
/// seconds, so that a one-second burst does not make PD split the region.
const WINDOW: Duration = Duration::from_secs(5);
/// The number of request keys sampled per region, spread over about one [`WINDOW`]. That is enough to find the median
/// key, for a split by load, within a few percent.
const SAMPLES: usize = 64;
/// The idle time after which a region's request counters are dropped.
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// The maximum number of regions whose requests are counted. Any further regions are reported as idle.
const REGIONS_MAX: usize = 100_000;
/// The number of shards of the per-region counters, so that requests to different regions rarely contend for a mutex.
const SHARDS: usize = 16;
/// The request rate that a region needs for its main SQL gateway to be determined within one counting window. A region
/// with fewer requests per second is observed for longer, or gets no main gateway.
const LEAST_REQUESTS_PER_S: u64 = 20;
/// The minimum rate of timestamp requests at which PD's leader may move to the node that sends most of them. It is
/// higher than `LEAST_REQUESTS_PER_S`, because moving PD costs more than moving an ordinary leader.
const LEAST_TIMESTAMPS_PER_S: u64 = 200;

#[derive(Default)]
struct Meter {
    window_start: Option<Instant>,
    last_request_at: Option<Instant>,
    window_load: RegionLoad,
    /// The load of the last window that has ended.
    latest: RegionLoad,
    average: RegionLoad,
    /// The sampled keys of recent requests, oldest first.
    samples: VecDeque<Sample>,
    /// The number of requests so far that named a key. A hash of this count decides whether a request's key is sampled.
    keyed_requests: u64,
    affinity: AffinityCounter,
    /// On a follower: the reads of this node's gateway that the leader has not been told of yet.
    follower_reads: u32,
}

impl Meter {
    /// Samples a fraction of the keys, chosen by a hash so that periodic request patterns do not bias the sample.
    fn sample(&mut self, sample: Sample) {
        let rate = self.average.reads_per_s + self.average.writes_per_s;
        let one_of = (rate * WINDOW.as_secs() / SAMPLES as u64).max(1);
        self.keyed_requests = self.keyed_requests.wrapping_add(1);
        // Fibonacci hashing: multiplying by 2^64 / the golden ratio scatters consecutive numbers evenly.
        if !(self.keyed_requests.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32).is_multiple_of(one_of) {
            return;
        }

        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }
}

/// The request counters of a store's regions.
#[derive(Default)]
pub struct LoadMeter {
    shards: [Mutex<BTreeMap<RegionId, Meter>>; SHARDS],
    /// The regions whose main user (the SQL gateway that sends most requests) has changed since the last report to PD.
    affinity_changes: Mutex<BTreeSet<RegionId>>,
}

/// The facts about a kv request that the load meter needs. They are extracted before the kv service consumes the
/// request.
#[derive(Default)]
pub struct RequestSample {
    region: RegionId,
    write: bool,
    sample: Option<Sample>,
    bytes: u64,
    /// The store on the node whose SQL gateway sent the request. Set only for short requests, such as point reads and
    /// prewrites, and for those that report follower reads.
    gateway: Option<StoreId>,
    is_prewrite: bool,
    /// The reads that the sender's own follower replica has served since its last request.
    follower_reads: u32,
}

impl RequestSample {
    /// Describes a short read that begins at `key`, by the gateway on the node of the store `gateway`.
    pub fn of_short_read(region: RegionId, key: &Bytes, gateway: StoreId) -> RequestSample {
        let sample = Some(Sample { first: key.clone(), last: None });
        RequestSample { region, sample, gateway: Some(gateway), ..RequestSample::default() }
    }

    /// Extracts the facts to count from a request. Returns `None` for kinds of requests that are not counted.
    pub fn of(request: &KvRequest) -> Option<RequestSample> {
        let (header, body) = request.header.as_ref().zip(request.body.as_ref())?;
        let (write, first, is_short) = match body {
            RequestBody::Get(r) => (false, r.keys.first(), true),
            RequestBody::Sequence(r) => (false, Some(&r.key), true),
            RequestBody::LockRows(r) => (false, r.keys.first(), true),
            // Only short requests count towards a region's main gateway. A scan is short unless it has pushed-down
            // operators or sets `max_bytes`, as ANALYZE and backups do.
            RequestBody::Scan(r) => {
                (false, r.range.as_ref().map(|r| &r.start_key), r.pushdown.is_empty() && r.max_bytes == 0)
            }
            RequestBody::ScanSpans(r) => {
                (false, r.spans.first().map(|span| &span.start_key), r.limit <= kv::SHORT_SCAN_ROWS)
            }
            // Spills do not count, like bulk loads: they move on, so a split by their load only cuts off slivers.
            RequestBody::Prewrite(r) if r.spill == 0 => (true, r.mutations.first().map(|m| &m.key), true),
            RequestBody::Commit(r) => (true, r.keys.first(), false),
            _ => return None,
        };

        let prewrite = if let RequestBody::Prewrite(prewrite) = body { Some(prewrite) } else { None };
        let last = prewrite.and_then(|r| r.mutations.last()).map(|m| m.key.clone());
        Some(RequestSample {
            region: RegionId(header.region_id),
            write,
            // Do not sample the empty start key of an unbounded range, which says nothing about where the load is.
            sample: first.filter(|key| !key.is_empty()).map(|first| Sample { first: first.clone(), last }),
            bytes: if write { request.encoded_len() as u64 } else { 0 },
            gateway: (is_short || header.follower_reads > 0).then_some(StoreId(header.caller_store)),
            is_prewrite: prewrite.is_some(),
            follower_reads: header.follower_reads,
        })
    }
}

impl LoadMeter {
    fn shard(&self, region: RegionId) -> &Mutex<BTreeMap<RegionId, Meter>> {
        &self.shards[(region.0 % SHARDS as u64) as usize]
    }

    /// Adds a served request to its region's load. `chunk_bytes` is the size of the data that was returned
    /// beside `response`, such as the columns of a pushed-down scan.
    pub fn count(&self, now: Instant, request: RequestSample, response: &KvResponse, chunk_bytes: usize) {
        if response.region_error.is_some() {
            return;
        }

        let mut shard = self.shard(request.region).lock();
        if shard.len() >= REGIONS_MAX / SHARDS && !shard.contains_key(&request.region) {
            return;
        }
        let meter = shard.entry(request.region).or_default();
        meter.window_start.get_or_insert(now);
        meter.last_request_at = Some(now);

        let window_load = &mut meter.window_load;
        if request.write {
            window_load.writes_per_s += 1;
            window_load.write_bytes_per_s += request.bytes;
        } else {
            window_load.reads_per_s += 1;
            window_load.read_bytes_per_s += read_bytes(response) + chunk_bytes as u64;
        }

        if let Some(sample) = request.sample {
            meter.sample(sample);
        }

        if let Some(gateway) = request.gateway {
            let gateway_request = affinity::Request {
                gateway,
                count: 1,
                follower_reads: request.follower_reads,
                is_commit: request.is_prewrite,
            };
            let has_changed = meter.affinity.count(now, &gateway_request, LEAST_REQUESTS_PER_S);
            if has_changed {
                self.affinity_changes.lock().insert(request.region);
            }
        }
    }

    /// Counts the rows that came with the index entries of `request` as one read in each of their regions, as if the
    /// gateway had asked for them.
    pub fn count_looked_up_rows(&self, now: Instant, request: &RequestSample, response: &KvResponse) {
        for rows in &response.looked_up_rows {
            let read = RequestSample {
                region: RegionId(rows.region_id),
                sample: rows.pairs.first().map(|pair| Sample { first: pair.key.clone(), last: None }),
                follower_reads: 0,
                ..*request
            };
            let bytes = rows.pairs.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
            self.count(now, read, &KvResponse::default(), bytes);
        }
    }

    /// Counts a read barrier as one short read in each region that `gateway` has read since its last request. A barrier
    /// also names regions that nobody reads, and their leaders should stay where they are.
    pub fn count_follower_reads(&self, now: Instant, gateway: StoreId, follower: &proto::wire::FollowerProgress) {
        if follower.reads > 0 {
            let read = RequestSample::of_short_read(RegionId(follower.region_id), &Bytes::new(), gateway);
            let read = RequestSample { sample: None, follower_reads: follower.reads - 1, ..read };
            self.count(now, read, &KvResponse::default(), 0);
        }
    }

    /// Records a read that this node's gateway has directed to this store's follower replica.
    pub fn note_follower_read(&self, region: RegionId) {
        let mut shard = self.shard(region).lock();
        if shard.len() < REGIONS_MAX / SHARDS {
            let meter = shard.entry(region).or_default();
            meter.follower_reads = meter.follower_reads.saturating_add(1);
        }
    }

    /// Returns the number of a region's follower reads since the last call, to be reported to its leader.
    pub fn take_follower_reads(&self, region: RegionId) -> u32 {
        self.shard(region).lock().get_mut(&region).map_or(0, |meter| std::mem::take(&mut meter.follower_reads))
    }

    /// Records that PD has issued `count` timestamps to `gateway`. These counts let the PD role move to the node that
    /// requests the most timestamps.
    pub fn count_timestamps(&self, now: Instant, gateway: StoreId, count: u32) {
        let request = affinity::Request { gateway, count: count.into(), follower_reads: 0, is_commit: false };
        let mut shard = self.shard(PD_REGION).lock();
        let tally = &mut shard.entry(PD_REGION).or_default().affinity;
        tally.majority = affinity::Majority::Relative;
        let is_news = tally.count(now, &request, LEAST_TIMESTAMPS_PER_S);
        drop(shard);
        if is_news {
            self.affinity_changes.lock().insert(PD_REGION);
        }
    }

    /// Returns the regions whose affinity (the gateway that uses them most) has changed since the last call.
    pub fn take_news(&self) -> BTreeSet<RegionId> {
        std::mem::take(&mut self.affinity_changes.lock())
    }

    /// Returns the affinity of a region that this store, `leader`, leads in `term`: which SQL gateway uses the region
    /// most. PD places the region's leader accordingly.
    pub fn affinity(&self, now: Instant, region: RegionId, leader: StoreId, term: Term) -> Option<Affinity> {
        self.shard(region).lock().get_mut(&region)?.affinity.affinity(now, leader, term)
    }

    /// Returns the regions whose window is over, and whose load would change. Reads alone cause no other report.
    pub fn ended_windows(&self, now: Instant) -> Vec<RegionId> {
        let has_news = |meter: &Meter| {
            meter.window_start.is_some_and(|start| now.since(start) >= WINDOW)
                && [meter.window_load, meter.latest] != [RegionLoad::default(); 2]
        };
        let of_shard = |shard: &Mutex<BTreeMap<RegionId, Meter>>| {
            Vec::from_iter(shard.lock().iter().filter(|(_, meter)| has_news(meter)).map(|(region, _)| *region))
        };
        self.shards.iter().flat_map(of_shard).collect()
    }

    /// A region's load, per second.
    pub fn load(&self, now: Instant, region: RegionId) -> Option<RegionLoad> {
        let mut shard = self.shard(region).lock();
        let meter = shard.get_mut(&region)?;
        if meter.last_request_at.is_some_and(|request_time| now.since(request_time) > FORGET_AFTER) {
            shard.remove(&region);
            return None;
        }

        let since = meter.window_start?;
        let elapsed = now.since(since);
        if elapsed >= WINDOW {
            let window_load = std::mem::take(&mut meter.window_load);
            let old = meter.average;
            let rate = |count: u64| count as f64 / elapsed.as_secs_f64();
            meter.latest = combine(window_load, old, |new, _| rate(new));
            meter.average = combine(window_load, old, |new, old| rate(new) / 2.0 + old as f64 / 2.0);
            meter.window_start = Some(now);
        }
        (meter.average != RegionLoad::default()).then_some(meter.average)
    }

    /// Returns the load of the last window that [`LoadMeter::load`] has ended.
    pub fn latest_load(&self, region: RegionId) -> Option<RegionLoad> {
        self.shard(region).lock().get(&region).map(|meter| meter.latest)
    }

    /// Returns the region's sampled recent requests, oldest first.
    pub fn samples(&self, region: RegionId) -> Vec<Sample> {
        self.shard(region).lock().get(&region).map(|m| m.samples.iter().cloned().collect()).unwrap_or_default()
    }
}

fn combine(one: RegionLoad, other: RegionLoad, by: impl Fn(u64, u64) -> f64) -> RegionLoad {
    let field = |of: fn(&RegionLoad) -> u64| by(of(&one), of(&other)).round() as u64;
    RegionLoad {
        reads_per_s: field(|load| load.reads_per_s),
        writes_per_s: field(|load| load.writes_per_s),
        read_bytes_per_s: field(|load| load.read_bytes_per_s),
        write_bytes_per_s: field(|load| load.write_bytes_per_s),
    }
}

fn read_bytes(response: &KvResponse) -> u64 {
    let pairs = match &response.body {
        Some(ResponseBody::Get(r)) => &r.pairs,
        Some(ResponseBody::Scan(r)) => &r.pairs,
        Some(ResponseBody::ScanSpans(r)) => return r.rows.len() as u64,
        Some(ResponseBody::LockRows(r)) => return r.rows.iter().map(|row| row.value.len() as u64).sum(),
        _ => return 0,
    };
    pairs.iter().map(|p| (p.key.len() + p.value.len()) as u64).sum()
}

#[cfg(test)]
mod tests {
    use proto::wire::{GetRequest, RegionError, RequestHeader};

    use super::*;

    fn get(region: u64, key: &'static str) -> KvRequest {
        let header = RequestHeader { region_id: region, ..RequestHeader::default() };
        let body = RequestBody::Get(GetRequest { keys: vec![key.into()], read_ts: 1, ..GetRequest::default() });
        KvRequest { header: Some(header), body: Some(body) }
    }

    #[test]
    fn load_is_an_average_that_follows_slowly_and_is_forgotten() {
        let meter = LoadMeter::default();
        let at = |s: u64| Instant(Duration::from_secs(s));
        for n in 0..100 {
            let request = RequestSample::of(&get(7, if n % 2 == 0 { "a" } else { "b" })).expect("counts");
            meter.count(at(10), request, &KvResponse::default(), 0);
        }

        assert_eq!(meter.load(at(12), RegionId(7)), None, "a burst is no load yet");
        assert!(meter.ended_windows(at(12)).is_empty());
        for (second, average, latest) in [(15, 10, 20), (20, 5, 0)] {
            assert_eq!(meter.ended_windows(at(second)), [RegionId(7)]);
            assert_eq!(meter.load(at(second), RegionId(7)).map(|l| l.reads_per_s), Some(average));
            assert_eq!(meter.latest_load(RegionId(7)).map(|l| l.reads_per_s), Some(latest));
        }
        assert!(meter.ended_windows(at(25)).is_empty(), "an idle region causes no reports");
        assert_eq!(meter.samples(RegionId(7)).len(), SAMPLES);

        assert_eq!(meter.load(at(100), RegionId(7)), None);
        assert!(meter.samples(RegionId(7)).is_empty());
    }

    #[test]
    fn samples_are_spread_over_the_window() {
        let meter = LoadMeter::default();
        let at = |ms: u64| Instant(Duration::from_millis(ms));
        let names: Vec<String> = (0..40_000).map(|n| format!("{n:05}")).collect();
        for (n, name) in names.iter().enumerate() {
            // A thousand requests per second, which rotate through four key prefixes.
            let key = Bytes::from(format!("{}{name}", n % 4));
            let body = RequestBody::Get(GetRequest { keys: vec![key], read_ts: 1, ..GetRequest::default() });
            let request = KvRequest { body: Some(body), ..get(7, "") };
            meter.count(at(n as u64), RequestSample::of(&request).expect("counts"), &KvResponse::default(), 0);
            meter.load(at(n as u64), RegionId(7));
        }

        let samples = Vec::from_iter(meter.samples(RegionId(7)).into_iter().map(|sample| sample.first));
        let since = |key: &Bytes| std::str::from_utf8(&key[1..]).unwrap().parse::<u64>().unwrap();
        let span = since(&samples[SAMPLES - 1]) - since(&samples[0]);
        assert!((3_000..8_000).contains(&span), "{span} ms");

        for kind in b"0123" {
            let of_kind = samples.iter().filter(|key| key[0] == *kind).count();
            assert!((SAMPLES / 8..SAMPLES / 2).contains(&of_kind), "{of_kind} of kind {kind}");
        }
    }

    #[test]
    fn what_a_region_refused_is_no_load() {
        let meter = LoadMeter::default();
        let refused =
            KvResponse { region_error: Some(RegionError::region_not_found(RegionId(7))), ..KvResponse::default() };
        let request = RequestSample::of(&get(7, "a")).expect("counts");
        meter.count(Instant(Duration::ZERO), request, &refused, 0);
        assert!(meter.samples(RegionId(7)).is_empty());
    }
}
