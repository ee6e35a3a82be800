//! The samples of all nodes for the last hour, and the time series that are computed from them.

use std::collections::{BTreeMap, VecDeque};

use serde::Serialize;

use crate::{RETENTION_MS, wire::Sample};

/// The interval between metric samples, in milliseconds. Nodes take a sample at each multiple of it on their wall
/// clocks, so that the samples of all nodes line up.
pub const SAMPLE_MS: u64 = 5_000;
/// The maximum number of samples of one store.
const SAMPLES_MAX: usize = (RETENTION_MS / SAMPLE_MS) as usize;
/// The maximum number of points of a series. Longer windows combine several samples into a point.
const POINTS_MAX: u64 = 180;
/// The upper bound of the first latency bucket, in seconds. Each further bound is twice the previous one.
const FIRST_LATENCY_BOUND: f64 = 0.000_05;
/// The number of latency buckets with a bound. The last bound is 26 s, and one more bucket counts all slower statements.
const LATENCY_BOUNDS: usize = 20;
/// The maximum number of certificates in a sample: the node's, the SQL port's and the CA's.
const CERTIFICATES_MAX: usize = 3;

/// The upper bounds of the latency buckets, in seconds.
pub fn latency_bounds() -> Vec<f64> {
    (0..LATENCY_BOUNDS).map(latency_bound).collect()
}

fn latency_bound(bucket: usize) -> f64 {
    FIRST_LATENCY_BOUND * 2_f64.powi(bucket as i32)
}

/// Returns a quantile (such as 0.99) of the statement latency in seconds, interpolated within its histogram bucket.
fn latency_quantile(samples: &[&Sample], quantile: f64) -> Option<f64> {
    let count = |bucket| samples.iter().filter_map(|s| s.latency_counts.get(bucket)).map(|n| f64::from(*n)).sum();
    let counts: Vec<f64> = (0..=LATENCY_BOUNDS).map(count).collect();

    let mut rank = counts.iter().sum::<f64>() * quantile;
    for (bucket, count) in counts.into_iter().enumerate().filter(|(_, count)| *count > 0.0) {
        if rank <= count {
            let lower = bucket.checked_sub(1).map_or(0.0, latency_bound);
            return Some(lower + (latency_bound(bucket) - lower) * rank / count);
        }
        rank -= count;
    }
    None
}

/// The time range of a chart, as a number of evenly spaced data points.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Window {
    /// The time of the last point, in milliseconds since 1970.
    pub end_ms: u64,
    /// The time between two data points, in milliseconds.
    pub step_ms: u64,
    /// The number of data points in the time window, at least 2.
    pub points: usize,
}

impl Window {
    /// Creates a window that ends at `end_ms`, rounded down to a whole step. `length_ms` is clamped to between a minute
    /// and an hour.
    pub fn new(end_ms: u64, length_ms: u64) -> Window {
        let length_ms = length_ms.clamp(60_000, RETENTION_MS);
        let step_ms = length_ms.div_ceil(POINTS_MAX * SAMPLE_MS) * SAMPLE_MS;
        Window { end_ms: end_ms / step_ms * step_ms, step_ms, points: (length_ms / step_ms) as usize + 1 }
    }

    /// Groups `samples` by the data point that their time falls into. Samples outside the window are dropped.
    fn group_by_point<'a>(&self, samples: impl Iterator<Item = &'a Sample>) -> Vec<Vec<&'a Sample>> {
        let mut points = vec![Vec::new(); self.points];
        for sample in samples {
            let steps_back = self.end_ms.checked_sub(sample.at_ms).map(|age_ms| (age_ms / self.step_ms) as usize);
            if let Some(point) = steps_back.and_then(|steps| (self.points - 1).checked_sub(steps)) {
                points[point].push(sample);
            }
        }
        points
    }
}

/// A line of a chart.
#[derive(Debug, Serialize)]
pub struct Series {
    /// The name of the series, as shown in the chart's legend.
    pub name: String,
    /// The store that was measured, or 0 for the whole cluster.
    pub store: u64,
    /// One value for each data point of the chart's time window; `None` where nothing was measured.
    pub values: Vec<Option<f64>>,
}

/// The samples of each store, oldest first.
#[derive(Debug, Default)]
pub struct History {
    by_store: BTreeMap<u64, VecDeque<Sample>>,
    /// When this node began to collect, in milliseconds since 1970. Of earlier times it lacks the stores that have
    /// restarted since, itself included.
    pub complete_from_ms: u64,
}

impl History {
    /// Adds a sample of `store`. Any of the store's samples with the same or a later time are dropped first. Such
    /// samples exist after its clock was set back.
    pub fn push(&mut self, store: u64, mut sample: Sample) {
        sample.latency_counts.truncate(LATENCY_BOUNDS + 1);
        sample.certificates.truncate(CERTIFICATES_MAX);
        let samples = self.by_store.entry(store).or_default();
        samples.truncate(samples.partition_point(|stored_sample| stored_sample.at_ms < sample.at_ms));
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    /// Forgets the stores that have no sample of the last hour.
    pub fn expire(&mut self, now_ms: u64) {
        self.by_store
            .retain(|_, samples| samples.back().is_some_and(|last| now_ms.saturating_sub(last.at_ms) < RETENTION_MS));
    }

    /// The samples of a store that are newer than `after_ms`.
    pub fn after(&self, store: u64, after_ms: u64) -> Vec<Sample> {
        self.by_store.get(&store).into_iter().flatten().filter(|sample| sample.at_ms > after_ms).cloned().collect()
    }

    /// Returns the newest metric sample of `store`, if there is one.
    pub fn latest(&self, store: u64) -> Option<&Sample> {
        self.by_store.get(&store)?.back()
    }

    /// A series for each store, with the mean of `value` over the samples of each point.
    pub fn by_store(&self, window: Window, value: fn(&Sample) -> f64) -> Vec<Series> {
        let mean = |samples: Vec<&Sample>| {
            (!samples.is_empty()).then(|| samples.iter().copied().map(value).sum::<f64>() / samples.len() as f64)
        };
        let series = |(store, samples): (&u64, &VecDeque<Sample>)| Series {
            name: format!("store {store}"),
            store: *store,
            values: window.group_by_point(samples.iter()).into_iter().map(mean).collect(),
        };
        self.by_store.iter().map(series).collect()
    }

    /// The median and the 99th percentile of the latency of all stores' statements, in seconds.
    pub fn latency(&self, window: Window) -> Vec<Series> {
        let points = window.group_by_point(self.by_store.values().flatten());
        let series = |(name, quantile): (&str, f64)| Series {
            name: name.to_owned(),
            store: 0,
            values: points.iter().map(|samples| latency_quantile(samples, quantile)).collect(),
        };
        [("p50", 0.5), ("p99", 0.99)].map(series).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_store_leaves_a_gap_and_is_forgotten_after_an_hour() {
        let mut history = History::default();
        for (at_ms, sessions) in [(100_000, 1), (110_000, 3), (120_000, 9)] {
            history.push(1, Sample { at_ms, sessions, ..Sample::default() });
        }
        let series = history.by_store(Window::new(114_000, 60_000), |sample| sample.sessions as f64);
        assert_eq!(series[0].values[9..], [None, Some(1.0), None, Some(3.0)]);
        assert_eq!(history.after(1, 110_000).len(), 1);
        history.expire(120_000 + RETENTION_MS);
        assert!(history.latest(1).is_none());
    }

    #[test]
    fn percentiles_combine_the_stores() {
        let mut history = History::default();
        history.push(1, Sample { at_ms: 60_000, latency_counts: vec![0, 100], ..Sample::default() });
        history.push(2, Sample { at_ms: 60_000, latency_counts: vec![0, 0, 0, 100], ..Sample::default() });
        let latency = history.latency(Window::new(60_000, 60_000));
        let micros = |series: &Series| series.values[12].map(|seconds| (seconds * 1e6).round());
        assert_eq!((micros(&latency[0]), micros(&latency[1]), latency[0].values[0]), (Some(100.0), Some(396.0), None));
    }

    #[test]
    fn samples_and_points_are_bounded() {
        let mut history = History::default();
        (0..2_000).for_each(|n| history.push(1, Sample { at_ms: n * SAMPLE_MS, ..Sample::default() }));
        assert_eq!(history.after(1, 0).len(), SAMPLES_MAX);
        assert_eq!([0, u64::MAX].map(|length_ms| Window::new(0, length_ms).points), [13, 181]);
    }
}
