//! What EXPLAIN ANALYZE measures, and the two forms of EXPLAIN's result.

use std::{sync::Arc, time::Duration};

use datafusion::physical_plan::{ExecutionPlan, displayable};
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::explain;
use crate::error::SqlResult;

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
    plans: Mutex<Vec<Arc<dyn ExecutionPlan>>>,
}

impl Profile {
    /// An empty profile.
    pub fn new(clock: Arc<dyn kv::Clock>) -> Self {
        Profile { clock, reads: Mutex::default(), plans: Mutex::default() }
    }

    /// The clock's time.
    pub fn now(&self) -> kv::Instant {
        self.clock.now()
    }

    /// The row engine has read rows in the way that `text` describes.
    pub fn read(&self, text: String, rows: usize, began: kv::Instant) {
        let mut reads = self.reads.lock();
        let at = reads.iter().position(|known| known.text == text).unwrap_or_else(|| {
            reads.push(Line::new(text));
            reads.len() - 1
        });
        *reads[at].rows.get_or_insert_default() += rows;
        *reads[at].loops.get_or_insert_default() += 1;
        *reads[at].time.get_or_insert_default() += self.now().since(began);
    }

    /// A plan over columns runs.
    pub fn runs(&self, plan: &Arc<dyn ExecutionPlan>) {
        self.plans.lock().push(Arc::clone(plan));
    }

    /// The plan as it has run.
    pub async fn lines(&self, client: &kv::Client) -> SqlResult<Vec<Line>> {
        let plans = self.plans.lock().clone();
        if plans.is_empty() {
            return Ok(std::iter::once(Line::new(ROW_ENGINE.to_owned())).chain(self.reads.lock().clone()).collect());
        }
        let mut lines = vec![Line::new("Over columns".to_owned())];
        plans.iter().for_each(|plan| measured(plan, 1, &mut lines));
        for plan in &plans {
            lines.extend(explain::access_paths(plan, client).await?.into_iter().map(Line::new));
        }
        Ok(lines)
    }
}

fn measured(node: &Arc<dyn ExecutionPlan>, depth: usize, lines: &mut Vec<Line>) {
    let metrics = node.metrics().unwrap_or_default();
    lines.push(Line {
        text: format!("{}{}", "  ".repeat(depth), displayable(node.as_ref()).one_line().to_string().trim()),
        rows: metrics.output_rows(),
        time: metrics.elapsed_compute().map(|nanos| Duration::from_nanos(nanos as u64)),
        loops: None,
        bytes: metrics.sum(|metric| metric.value().name() == "output_bytes").map(|sum| sum.as_usize()),
    });
    node.children().into_iter().for_each(|child| measured(child, depth + 1, lines));
}

/// FORMAT TEXT.
pub fn text(lines: &[Line], times: &[(&str, Duration)]) -> Vec<String> {
    let line = |line: &Line| match String::from_iter(line.figures().map(|(name, _, value)| format!(" {name}={value}")))
    {
        figures if figures.is_empty() => line.text.clone(),
        figures => format!("{} (actual{figures})", line.text),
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
        .chain(line.figures().map(|(_, name, value)| (name, value)))
        .chain((!plans.is_empty()).then(|| ("Plans", plans.into())));
    Value::Object(fields.map(|(name, value)| (name.to_owned(), value)).collect())
}
