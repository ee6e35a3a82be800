//! The options of EXPLAIN.

/// The output format of EXPLAIN (its FORMAT option).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// FORMAT TEXT: one result row for each line of the plan.
    Text,
    /// FORMAT JSON: a single result row of type `json`.
    Json,
    /// FORMAT YAML: a single result row of type `text`.
    Yaml,
    /// FORMAT XML: a single result row of type `xml`.
    Xml,
}

/// The options of EXPLAIN.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// ANALYZE: run the statement, and show each node's actual rows and loops.
    pub analyze: bool,
    /// VERBOSE: show each node's output, and qualify names.
    pub verbose: bool,
    /// COSTS: show each node's estimates, and the regions of scans.
    pub costs: bool,
    /// BUFFERS: show the counts of blocks, in the formats other than text.
    pub buffers: bool,
    /// TIMING: show each node's actual times.
    pub timing: bool,
    /// SUMMARY: append the planning and execution times.
    pub summary: bool,
    /// SETTINGS: list the settings of the planner that do not have their defaults.
    pub settings: bool,
    /// PLAN_ADVICE: show the advice that reproduces the plan.
    pub plan_advice: bool,
    /// FORMAT: whether the output is text, JSON, YAML or XML.
    pub format: Format,
}
