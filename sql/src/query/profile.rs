//! What EXPLAIN ANALYZE measures, and the two forms of EXPLAIN's result.

use std::{sync::Arc, time::Duration};

use catalog::error::SqlResult;
use datafusion::physical_plan::{ExecutionPlan, displayable};
use kv::RoundTrips;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::{expected::Estimates, explain, scan::exec::RegionScan};

/// The first line of a plan of the row engine.
pub const ROW_ENGINE: &str = "Row engine: over rows in memory";

/// A node of a plan. Its indentation says which node it belongs to.
#[derive(Clone, Debug, Default)]
pub struct Line {
    /// What the node does.
    pub text: String,
    /// The rows that it has given, over all its runs.
    pub rows: Option<usize>,
    /// The time that it has taken itself, over all its runs.
    pub time: Option<Duration>,
    /// How often a table was read in this way.
    pub loops: Option<usize>,
    /// The bytes of the batches that it has given.
    pub bytes: Option<usize>,
    /// Its requests to stores.
    pub trips: Option<RoundTrips>,
    /// The rows that the planner expects.
    pub estimate: Option<u64>,
}

impl Line {
    /// A line without figures.
    pub fn new(text: String) -> Self {
        Line { text, ..Line::default() }
    }

    fn depth(&self) -> usize {
        self.text.len() - self.text.trim_start().len()
    }

    /// Each figure with its names in text and in JSON.
    fn figures(&self) -> impl Iterator<Item = (&'static str, &'static str, Value)> {
        let all = [
            ("time", "Actual Total Time", self.time.map(milliseconds)),
            ("rows", "Actual Rows", self.rows.map(Value::from)),
            ("loops", "Actual Loops", self.loops.map(Value::from)),
            ("bytes", "Actual Bytes", self.bytes.map(Value::from)),
            ("regions", "Regions", self.trips.as_ref().map(|trips| trips.regions().into())),
            ("round_trips", "Round Trips", self.trips.as_ref().map(|trips| trips.requests().into())),
        ];
        all.into_iter().filter_map(|(short, long, value)| Some((short, long, value?)))
    }
}

fn milliseconds(time: Duration) -> Value {
    (time.as_micros() as f64 / 1000.0).into()
}

/// Collects what one statement and its functions read.
pub struct Profile {
    clock: Arc<dyn kv::Clock>,
    reads: Mutex<Vec<Line>>,
    plans: Mutex<Vec<(Arc<dyn ExecutionPlan>, Estimates)>>,
    trips: RoundTrips,
}

/// A read of the row engine that has begun.
pub struct Read {
    began: kv::Instant,
    /// Where the read counts its requests.
    pub trips: RoundTrips,
}

impl Profile {
    /// An empty profile.
    pub fn new(clock: Arc<dyn kv::Clock>) -> Self {
        Profile { clock, reads: Mutex::default(), plans: Mutex::default(), trips: RoundTrips::default() }
    }

    /// The clock's time.
    pub fn now(&self) -> kv::Instant {
        self.clock.now()
    }

    /// All requests of the statement, without those of its commit.
    pub fn trips(&self) -> &RoundTrips {
        &self.trips
    }

    /// The row engine begins to read a table.
    pub fn begin(&self) -> Read {
        Read { began: self.now(), trips: RoundTrips::default() }
    }

    /// The row engine has read rows in the way that `text` describes.
    pub fn read(&self, text: String, rows: usize, Read { began, trips }: Read) {
        self.trips.include(&trips);
        let mut reads = self.reads.lock();
        let at = reads.iter().position(|known| known.text == text).unwrap_or_else(|| {
            reads.push(Line::new(text));
            reads.len() - 1
        });
        *reads[at].rows.get_or_insert_default() += rows;
        reads[at].trips.get_or_insert_default().include(&trips);
        *reads[at].loops.get_or_insert_default() += 1;
        *reads[at].time.get_or_insert_default() += self.now().since(began);
    }

    /// A plan over columns runs.
    pub fn runs(&self, plan: &Arc<dyn ExecutionPlan>, estimates: Estimates) {
        self.plans.lock().push((Arc::clone(plan), estimates));
    }

    /// The plan as it has run.
    pub async fn lines(&self, client: &kv::Client) -> SqlResult<Vec<Line>> {
        let plans = self.plans.lock().clone();
        if plans.is_empty() {
            return Ok(std::iter::once(Line::new(ROW_ENGINE.to_owned())).chain(self.reads.lock().clone()).collect());
        }
        let mut lines = vec![Line::new("Over columns".to_owned())];
        plans.iter().for_each(|(plan, estimates)| lines.extend(nodes(plan, estimates, 1, true)));
        lines.iter().filter_map(|line| line.trips.as_ref()).for_each(|trips| self.trips.include(trips));
        lines[0].estimate = lines[1].estimate;
        for (plan, _) in &plans {
            lines.extend(explain::access_paths(plan, client).await?.into_iter().map(Line::new));
        }
        Ok(lines)
    }
}

/// A line for each node of a plan, from this depth on. `measured`: the plan has run.
pub fn nodes(node: &Arc<dyn ExecutionPlan>, estimates: &Estimates, depth: usize, measured: bool) -> Vec<Line> {
    let text = displayable(node.as_ref()).one_line().to_string();
    let mut line = Line::new(format!("{}{}", "  ".repeat(depth), explain::without_holes(text.trim())));
    line.estimate = estimates.of(node).map(|rows| rows.round() as u64);
    if let Some(metrics) = node.metrics().filter(|_| measured) {
        line.rows = metrics.output_rows();
        line.time = metrics.elapsed_compute().map(|nanos| Duration::from_nanos(nanos as u64));
        line.bytes = metrics.sum(|metric| metric.value().name() == "output_bytes").map(|sum| sum.as_usize());
        line.trips = node.downcast_ref::<RegionScan>().map(|scan| scan.trips().clone());
    }
    let below = node.children().into_iter().flat_map(|child| nodes(child, estimates, depth + 1, measured));
    std::iter::once(line).chain(below).collect()
}

/// FORMAT TEXT.
pub fn text(lines: &[Line], times: &[(&str, Duration)]) -> Vec<String> {
    let line = |line: &Line| {
        let estimate = line.estimate.map_or_else(String::new, |rows| format!(" (estimated rows={rows})"));
        match String::from_iter(line.figures().map(|(name, _, value)| format!(" {name}={value}"))) {
            figures if figures.is_empty() => format!("{}{estimate}", line.text),
            figures => format!("{}{estimate} (actual{figures})", line.text),
        }
    };
    lines
        .iter()
        .map(line)
        .chain(times.iter().map(|(name, time)| format!("{name}: {} ms", milliseconds(*time))))
        .collect()
}

/// FORMAT JSON, with PostgreSQL's names where it has the same figure. All lines belong to the first.
pub fn json(lines: &[Line], times: &[(&str, Duration)]) -> String {
    let plan = lines.split_first().map(|(top, below)| ("Plan".to_owned(), node(top, below)));
    let all: Map<_, _> =
        plan.into_iter().chain(times.iter().map(|(name, time)| ((*name).to_owned(), milliseconds(*time)))).collect();
    format!("{:#}", Value::Array(vec![all.into()]))
}

fn node(line: &Line, mut below: &[Line]) -> Value {
    let mut plans = Vec::new();
    while let Some((child, rest)) = below.split_first() {
        let (own, others) = rest.split_at(rest.iter().take_while(|line| line.depth() > child.depth()).count());
        plans.push(node(child, own));
        below = others;
    }
    let words = ["Node Type", "Detail"].into_iter().zip(line.text.trim().splitn(2, ": ").map(Value::from));
    let fields = words
        .chain(line.estimate.map(|rows| ("Plan Rows", rows.into())))
        .chain(line.figures().map(|(_, name, value)| (name, value)))
        .chain((!plans.is_empty()).then(|| ("Plans", plans.into())));
    Value::Object(fields.map(|(name, value)| (name.to_owned(), value)).collect())
}
