//! The partial aggregation that is pushed down to the stores. It uses DataFusion's accumulators, so the plan's final
//! aggregate can merge the resulting states.

use std::{fmt, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch},
    compute::filter_record_batch,
    datatypes::{Field, Schema, SchemaRef},
};
use datafusion::{
    common::{Result, ScalarValue, cast::as_boolean_array},
    functions_aggregate::{
        average::avg_udaf,
        bool_and_or::{bool_and_udaf, bool_or_udaf},
        count::count_udaf,
        min_max::{max_udaf, min_udaf},
        sum::sum_udaf,
    },
    logical_expr::{Accumulator, EmitTo, GroupsAccumulator},
    physical_expr::{
        PhysicalExpr,
        aggregate::{AggregateExprBuilder, AggregateFunctionExpr},
    },
    physical_plan::aggregates::{
        group_values::{GroupValues, new_group_values},
        order::GroupClustering,
    },
};
use futures::{Stream, TryStreamExt, stream};
use prost::Message;

use super::{
    Fragment, evaluate_all,
    expr::{Decoder, Node},
};

/// The schema metadata key that marks a batch as holding partial aggregate states instead of rows.
const STATES: &str = "flaredb.states";
/// A scan partition emits its partial aggregate states once they exceed this many bytes. The limit is needed because
/// the query's memory pool does not count them.
const GROUP_BYTES: usize = 1 << 20;

/// The wire format of GROUP BY and its aggregates.
#[derive(Clone, PartialEq, Message)]
pub(super) struct GroupingSpec {
    #[prost(message, repeated, tag = "1")]
    pub(super) keys: Vec<Node>,
    #[prost(message, repeated, tag = "2")]
    pub(super) calls: Vec<AggregateCallSpec>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct AggregateCallSpec {
    /// DataFusion's name of the aggregate function.
    #[prost(string, tag = "1")]
    pub(super) function: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) arguments: Vec<Node>,
    /// The condition of the aggregate's FILTER clause, if any.
    #[prost(message, optional, tag = "3")]
    pub(super) filter: Option<Node>,
}

struct CompiledAggregate {
    function: AggregateFunctionExpr,
    filter: Option<Arc<dyn PhysicalExpr>>,
    /// The number of columns that this aggregate's partial state occupies in a batch.
    width: usize,
}

/// A compiled [`GroupingSpec`].
pub(super) struct Grouping {
    keys: Vec<Arc<dyn PhysicalExpr>>,
    calls: Vec<CompiledAggregate>,
    /// The schema of a batch of partial aggregate states: the group keys, then the state columns of each call.
    pub(super) state_schema: SchemaRef,
}

impl Grouping {
    pub(super) fn decode(spec: &GroupingSpec, decoder: &Decoder) -> Option<Self> {
        let keys = decoder.decode_exprs(&spec.keys)?;
        let mut types = keys.iter().map(|key| key.data_type(&decoder.schema).ok()).collect::<Option<Vec<_>>>()?;
        let mut calls = Vec::with_capacity(spec.calls.len());
        for call in &spec.calls {
            let functions = [count_udaf, sum_udaf, min_udaf, max_udaf, avg_udaf, bool_and_udaf, bool_or_udaf];
            let function =
                functions.into_iter().map(|function| function()).find(|candidate| candidate.name() == call.function)?;
            let builder = AggregateExprBuilder::new(function, decoder.decode_exprs(&call.arguments)?);
            let function = builder.schema(Arc::clone(&decoder.schema)).alias(&call.function).build().ok()?;
            let state =
                function.state_fields().ok().filter(|_| keys.is_empty() || function.groups_accumulator_supported())?;
            types.extend(state.iter().map(|field| field.data_type().clone()));
            let filter = decoder.decode_exprs(call.filter.as_slice())?.pop();
            calls.push(CompiledAggregate { function, filter, width: state.len() });
        }
        let fields = Vec::from_iter(types.into_iter().map(|data_type| Field::new("", data_type, true)));
        let mark = std::collections::HashMap::from([(STATES.to_owned(), String::new())]);
        Some(Grouping { keys, calls, state_schema: Arc::new(Schema::new(fields).with_metadata(mark)) })
    }

    /// Splits a batch of partial aggregate states by aggregate call: yields the columns that hold each call's state.
    fn split_states<'a>(&self, page: &'a RecordBatch) -> impl Iterator<Item = &'a [ArrayRef]> {
        self.calls.iter().scan(self.keys.len(), |at, call| {
            *at += call.width;
            Some(&page.columns()[*at - call.width..*at])
        })
    }
}

impl fmt::Display for Grouping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.calls.iter().map(|call| call.function.name()));
        let keys = Vec::from_iter(self.keys.iter().map(ToString::to_string));
        write!(f, "aggregate [{}]", names.join(", "))?;
        if keys.is_empty() { Ok(()) } else { write!(f, " by [{}]", keys.join(", ")) }
    }
}

/// The partial aggregate states of a [`Grouping`], for the rows added so far.
pub(super) enum GroupStates {
    /// The single group of an aggregate without GROUP BY.
    One(Vec<Box<dyn Accumulator>>),
    Many {
        keys: Box<dyn GroupValues>,
        states: Vec<Box<dyn GroupsAccumulator>>,
        places: Vec<usize>,
    },
}

impl GroupStates {
    pub(super) fn new(grouping: &Grouping) -> Result<Self> {
        let functions = grouping.calls.iter().map(|call| &call.function);
        if grouping.keys.is_empty() {
            return functions
                .map(AggregateFunctionExpr::create_accumulator)
                .collect::<Result<_>>()
                .map(GroupStates::One);
        }
        let schema = grouping.state_schema.project(&Vec::from_iter(0..grouping.keys.len()))?;
        let states = functions.map(AggregateFunctionExpr::create_groups_accumulator).collect::<Result<_>>()?;
        Ok(GroupStates::Many {
            keys: new_group_values(Arc::new(schema), &GroupClustering::None)?,
            states,
            places: Vec::new(),
        })
    }

    pub(super) fn add(&mut self, grouping: &Grouping, rows: &RecordBatch) -> Result<()> {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        if let GroupStates::Many { keys, places, .. } = self {
            keys.intern(&evaluate_all(&grouping.keys, rows)?, places)?;
        }
        for (at, CompiledAggregate { function, filter, .. }) in grouping.calls.iter().enumerate() {
            // Apply FILTER before evaluating the arguments, which may fail for the rows that it excludes.
            let holds = evaluate_all(filter.as_slice(), rows)?.pop();
            let holds = holds.as_deref().map(as_boolean_array).transpose()?;
            let filtered_rows = holds.map_or_else(|| Ok(rows.clone()), |holds| filter_record_batch(rows, holds))?;
            let arguments = evaluate_all(&function.expressions(), &filtered_rows)?;
            match (&mut *self, holds) {
                (GroupStates::One(states), _) => states[at].update_batch(&arguments)?,
                (GroupStates::Many { keys, states, places }, None) => {
                    states[at].update_batch(&arguments, places, None, keys.len())?;
                }
                (GroupStates::Many { keys, states, places }, Some(holds)) => {
                    let kept_places = places.iter().zip(holds).filter(|(_, holds)| *holds == Some(true));
                    let places = Vec::from_iter(kept_places.map(|(place, _)| *place));
                    states[at].update_batch(&arguments, &places, None, keys.len())?;
                }
            }
        }
        Ok(())
    }

    fn merge(&mut self, grouping: &Grouping, page: &RecordBatch) -> Result<()> {
        let columns = grouping.split_states(page);
        match self {
            GroupStates::One(states) => {
                states.iter_mut().zip(columns).try_for_each(|(state, more)| state.merge_batch(more))
            }
            GroupStates::Many { keys, states, places } => {
                keys.intern(&page.columns()[..grouping.keys.len()], places)?;
                states.iter_mut().zip(columns).try_for_each(|(state, more)| state.merge_batch(more, places, keys.len()))
            }
        }
    }

    fn is_full(&self) -> bool {
        let GroupStates::Many { keys, states, .. } = self else { return false };
        keys.size() + states.iter().map(|state| state.size()).sum::<usize>() > GROUP_BYTES
    }

    /// Returns one row of keys and states for each group.
    pub(super) fn finish(self, schema: &SchemaRef) -> Result<RecordBatch> {
        let mut columns = Vec::new();
        match self {
            GroupStates::One(states) => {
                for mut state in states {
                    columns.extend(state.state()?.iter().map(ScalarValue::to_array).collect::<Result<Vec<_>>>()?);
                }
            }
            GroupStates::Many { keys, .. } if keys.is_empty() => return Ok(RecordBatch::new_empty(Arc::clone(schema))),
            GroupStates::Many { mut keys, states, .. } => {
                columns.extend(keys.emit(EmitTo::All)?);
                for mut state in states {
                    columns.extend(state.state(EmitTo::All)?);
                }
            }
        }
        Ok(RecordBatch::try_new(Arc::clone(schema), columns)?)
    }
}

/// Returns whether a store's response holds partial aggregate states instead of plain rows.
pub fn has_states(page: &RecordBatch) -> bool {
    page.schema_ref().metadata().contains_key(STATES)
}

/// Combines the stores' responses (`pages`) into batches of partial aggregate states. A response holds either states,
/// which are merged, or plain rows, which are filtered and aggregated here.
pub fn aggregated(
    fragment: Arc<Fragment>,
    pages: impl Stream<Item = Result<RecordBatch>> + Send + Unpin,
    schema: SchemaRef,
) -> impl Stream<Item = Result<RecordBatch>> + Send {
    stream::try_unfold(Some(pages), move |pages| {
        let (fragment, schema) = (Arc::clone(&fragment), Arc::clone(&schema));
        async move {
            let (Some(mut pages), Some(grouping)) = (pages, &fragment.grouping) else { return Ok(None) };
            let mut groups = GroupStates::new(grouping)?;
            while let Some(page) = pages.try_next().await? {
                match has_states(&page) {
                    true => groups.merge(grouping, &page.with_schema(Arc::clone(&grouping.state_schema))?)?,
                    false => groups.add(grouping, &fragment.apply_conditions(&page)?)?,
                }
                if groups.is_full() {
                    return Ok(Some((groups.finish(&schema)?, Some(pages))));
                }
            }
            Ok(Some((groups.finish(&schema)?, None)))
        }
    })
}
