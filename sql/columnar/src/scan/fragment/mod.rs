//! Fragments: filters, top-N sorts and partial aggregates that are pushed down to the stores. A store runs them on each
//! page (batch) of scanned rows before sending it to the gateway, the node that runs the query.
//!
//! ```text
//!   gateway   plan ── extract::push_down ──► FragmentSpec ──► ScanRequest.fragment
//!   store     page of rows ── conditions ── top-n or partial aggregate ──► a smaller page
//!   gateway   RegionScan merges the aggregates' states. The plan's filter and sort stay above the scan.
//! ```
//!
//! A store may always return the page's plain rows instead. The gateway's own store does that, and so does a store on
//! which the fragment fails. The gateway then runs the operators itself, so errors never need to cross the network.
//!
//! Only vectorised expressions can be pushed down (see `expr`). Those that are evaluated row by row stay on the
//! gateway.

mod expr;
mod extract;
mod groups;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, UInt32Array},
    compute::{SortColumn, SortOptions, lexsort_to_indices, take_record_batch},
    datatypes::{Schema, SchemaRef},
};
use bytes::Bytes;
use datafusion::{
    common::Result,
    physical_expr::{PhysicalExpr, PhysicalSortExpr},
    physical_plan::filter::batch_filter,
};
use prost::Message;

use self::{
    expr::{Decoder, Node},
    groups::{GroupStates, Grouping, GroupingSpec},
};
pub use self::{
    extract::push_down,
    groups::{aggregated, has_states},
};

/// The wire format of a fragment: the filter, top-N sort or partial aggregate that is pushed down to the stores.
#[derive(Clone, PartialEq, Message)]
struct FragmentSpec {
    /// An Arrow IPC stream of one row: the constants of all expressions.
    #[prost(bytes = "bytes", tag = "1")]
    constants: Bytes,
    /// The filter conditions. Each is evaluated only on the rows that passed the earlier ones.
    #[prost(message, repeated, tag = "2")]
    conditions: Vec<Node>,
    #[prost(message, optional, tag = "3")]
    grouping: Option<GroupingSpec>,
    /// The sort keys of a pushed-down ORDER BY … LIMIT; empty if there is none. A store sends only the first `fetch`
    /// rows in this order.
    #[prost(message, repeated, tag = "4")]
    order: Vec<SortSpec>,
    #[prost(uint64, tag = "5")]
    fetch: u64,
}

#[derive(Clone, PartialEq, Message)]
struct SortSpec {
    #[prost(message, required, tag = "1")]
    value: Node,
    #[prost(bool, tag = "2")]
    descending: bool,
    #[prost(bool, tag = "3")]
    nulls_first: bool,
}

/// A compiled fragment: the filter, top-N sort or partial aggregate that a store runs on each batch of scanned rows.
pub struct Fragment {
    /// The pushed-down operators in their wire format, as sent to the stores in `ScanRequest.fragment`.
    pub encoded: Bytes,
    /// The schema of the scanned batches that the fragment was compiled for.
    pub schema: SchemaRef,
    conditions: Vec<Arc<dyn PhysicalExpr>>,
    grouping: Option<Grouping>,
    order: Vec<PhysicalSortExpr>,
    fetch: usize,
}

impl Fragment {
    /// Compiles an encoded fragment for batches of `schema`; `None` if the bytes are not a valid fragment for that
    /// schema.
    pub fn decode(encoded: Bytes, schema: SchemaRef) -> Option<Self> {
        let spec = FragmentSpec::decode(encoded.clone()).ok()?;
        let decoder = Decoder::new(Arc::clone(&schema), &spec.constants)?;
        let sort = |sort: &SortSpec| {
            let options = SortOptions { descending: sort.descending, nulls_first: sort.nulls_first };
            Some(PhysicalSortExpr::new(decoder.decode_expr(&sort.value)?, options))
        };
        let grouping = match &spec.grouping {
            Some(grouping) => Some(Grouping::decode(grouping, &decoder)?),
            None => None,
        };
        Some(Fragment {
            conditions: decoder.decode_exprs(&spec.conditions)?,
            order: spec.order.iter().map(sort).collect::<Option<_>>()?,
            fetch: spec.fetch.try_into().ok()?,
            grouping,
            encoded,
            schema,
        })
    }

    /// Returns whether the fragment outputs partial aggregate states instead of rows.
    pub fn aggregates(&self) -> bool {
        self.grouping.is_some()
    }

    /// Returns whether the fragment's partial aggregate states have the column types of `schema`.
    fn matches_schema(&self, schema: &Schema) -> bool {
        let types = |schema: &Schema| Vec::from_iter(schema.fields().iter().map(|field| field.data_type().clone()));
        self.grouping.as_ref().is_some_and(|grouping| types(&grouping.state_schema) == types(schema))
    }

    /// Runs the pushed-down operators on one batch of scanned rows. Returns the rows that the query may need, in their
    /// original order, or their partial aggregate states.
    pub fn run(&self, page: &RecordBatch) -> Result<RecordBatch> {
        let rows = self.apply_conditions(page)?;
        let Some(grouping) = &self.grouping else { return self.top_n(rows) };
        let mut groups = GroupStates::new(grouping)?;
        groups.add(grouping, &rows)?;
        groups.finish(&grouping.state_schema)
    }

    fn apply_conditions(&self, page: &RecordBatch) -> Result<RecordBatch> {
        self.conditions.iter().try_fold(page.clone(), |rows, condition| batch_filter(&rows, condition))
    }

    fn top_n(&self, rows: RecordBatch) -> Result<RecordBatch> {
        if self.order.is_empty() || rows.num_rows() <= self.fetch {
            return Ok(rows);
        }
        let keys = self.order.iter().map(|key| key.evaluate_to_sort_column(&rows));
        let first = lexsort_to_indices(&keys.collect::<Result<Vec<SortColumn>>>()?, Some(self.fetch))?;
        let mut first = first.values().to_vec();
        // Restore the rows' original order, because the plan relies on rows arriving in key order.
        first.sort_unstable();
        Ok(take_record_batch(&rows, &UInt32Array::from(first))?)
    }
}

/// Formats the fragment for EXPLAIN.
impl std::fmt::Display for Fragment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut parts = Vec::from_iter(self.conditions.iter().map(|condition| format!("filter {condition}")));
        parts.extend(self.grouping.iter().map(Grouping::to_string));
        parts.extend((!self.order.is_empty()).then(|| format!("top {}", self.fetch)));
        f.write_str(&parts.join(", "))
    }
}

fn evaluate_all(exprs: &[Arc<dyn PhysicalExpr>], rows: &RecordBatch) -> Result<Vec<ArrayRef>> {
    exprs.iter().map(|expr| expr.evaluate(rows)?.into_array(rows.num_rows())).collect()
}
