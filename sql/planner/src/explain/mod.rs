//! EXPLAIN (manual, 14.1), with PostgreSQL's node names and keys where they apply. A cost is a time in microseconds.
//!
//! ```text
//!   Plan ─► tree, nodes, scans ─► ExplainNode ─► text ─────────► lines
//!                                             └► structured ───► JSON, YAML, XML
//! ```

mod columnar;
mod expression;
mod nodes;
mod outline;
mod required_keys;
mod scans;
mod structured;
mod text;
mod tree;

pub(crate) use expression::function_name;
pub use outline::outline;
pub use pg::explain::{Format, Options};
pub use tree::PlanExplainer;

use crate::plan::{Estimate, Instrumentation};
pub use crate::plan::{Properties, Property};

/// One node as EXPLAIN shows it.
#[derive(Clone, Debug, Default)]
pub struct ExplainNode {
    /// The node's first line in FORMAT TEXT.
    pub title: String,
    /// The information in the title, as properties for the structured formats. "Node Type" comes first.
    pub identity: Properties,
    /// The name of the subplan or WITH query that this node is the root of, if any.
    pub subplan_name: Option<String>,
    /// The planner's estimate; `None` for a node that was not costed.
    pub estimate: Option<Estimate>,
    /// The run-time metrics; `None` for a node that was not measured.
    pub actual: Option<Instrumentation>,
    /// The properties that every format shows.
    pub properties: Properties,
    /// The properties that only JSON, YAML and XML show.
    pub structured_properties: Properties,
    /// The child nodes, each with its "Parent Relationship".
    pub children: Vec<(&'static str, ExplainNode)>,
}

/// The EXPLAIN output of one query: its plan and its summary.
#[derive(Clone, Debug)]
pub struct ExplainQuery {
    /// The root of the query's plan tree.
    pub plan: ExplainNode,
    /// The properties of the whole query, such as its execution time.
    pub summary: Properties,
}

impl ExplainNode {
    /// Creates a node whose title is its node type.
    pub fn new(node_type: &str) -> Self {
        ExplainNode { title: node_type.to_owned(), identity: vec![("Node Type", node_type.into())], ..Self::default() }
    }

    /// Sets the node's title for FORMAT TEXT. The JSON, YAML and XML formats get the property `key` with `value`
    /// instead.
    pub fn titled(mut self, title: String, key: &'static str, value: &str) -> Self {
        self.identity.push((key, value.into()));
        ExplainNode { title, ..self }
    }

    /// Adds the counts of requests to stores, if there were any.
    pub fn add_round_trips(&mut self, trips: &kv::RoundTrips) {
        if trips.requests() > 0 {
            self.properties.extend([("Round Trips", trips.requests().into()), ("Regions", trips.regions().into())]);
        }
    }

    /// Adds a property, unless its value is empty.
    fn with_property(mut self, key: &'static str, value: Property) -> Self {
        let is_empty = match &value {
            Property::Text(text) => text.is_empty(),
            other => other.to_plain_text().is_empty(),
        };
        if !is_empty {
            self.properties.push((key, value));
        }
        self
    }

    /// Returns the node's estimates and metrics. The metrics are averaged over its loops.
    fn estimates_and_metrics(&self, options: Options) -> Properties {
        let mut properties = Vec::new();
        if let Some(Estimate { rows, width, startup, total }) = self.estimate.filter(|_| options.costs) {
            properties
                .extend([("Startup Cost", Property::Number(startup, 2)), ("Total Cost", Property::Number(total, 2))]);
            properties.extend([("Plan Rows", Property::Number(rows, 0)), ("Plan Width", Property::Number(width, 0))]);
        }

        if let Some(actual) = self.actual.as_ref().filter(|_| options.analyze) {
            let loops = actual.loops.max(1) as f64;
            if options.timing {
                properties.push(("Actual Startup Time", Property::Time(actual.startup.div_f64(loops))));
                properties.push(("Actual Total Time", Property::Time(actual.total.div_f64(loops))));
            }
            properties.push(("Actual Rows", Property::Number(actual.rows as f64 / loops, 0)));
            properties.push(("Actual Loops", Property::Number(actual.loops as f64, 0)));
        }
        properties
    }
}

/// Returns the rows of EXPLAIN's result. Rewrite rules may have turned the statement into any number of queries.
pub fn render(queries: &[ExplainQuery], options: Options) -> Vec<String> {
    match options.format {
        Format::Text => text::format_lines(queries, options),
        _ => vec![structured::format_document(queries, options)],
    }
}
