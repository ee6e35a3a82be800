//! The wire format of FlareDB's own operators and functions. `datafusion-proto` encodes the rest of a plan. No I/O.

use std::{fmt, sync::Arc};

use arrow::datatypes::Schema;
use bytes::Bytes;
use catalog::types::{ColumnType, PgType};
use datafusion::{
    common::{DataFusionError, Result, internal_datafusion_err, not_impl_datafusion_err, not_impl_err},
    execution::TaskContext,
    logical_expr::{AggregateUDF, ScalarUDF},
    physical_plan::ExecutionPlan,
};
use datafusion_distributed::DistributedCodec;
use datafusion_proto::{
    bytes::physical_plan_to_bytes_with_extension_codec,
    physical_plan::{
        ComposedPhysicalExtensionCodec, PhysicalExtensionCodec, PhysicalProtoConverterExtension,
        from_proto::parse_physical_expr, to_proto::serialize_physical_expr,
    },
    protobuf::PhysicalExprNode,
};
use prost::Message;
use proto::{Timestamp, wire};
use table::read::rows::RowShape;

use crate::{
    binder::wire as functions,
    export::ParquetExport,
    join_runner::JoinRunner,
    physical::PropertyBarrier,
    probe_slicer::ProbeSlicer,
    query_lease::QueryLease,
    repeat_check::RepeatCheck,
    scan::{
        exec::{KeyPart, RegionScan, ScanShape, decode_spec},
        join_filter::JoinFilter,
        predicate::{Condition, Predicate},
    },
    subplan::SubplanScan,
};

/// One of FlareDB's operators. An operator that never leaves the gateway has no field set.
#[derive(Message)]
struct OperatorMessage {
    #[prost(message, optional, tag = "1")]
    scan: Option<ScanMessage>,
    #[prost(message, optional, tag = "2")]
    export: Option<ExportMessage>,
    /// Set for a [`JoinRunner`].
    #[prost(bool, optional, tag = "3")]
    join_can_spill: Option<bool>,
    #[prost(bool, tag = "4")]
    is_probe_slicer: bool,
    #[prost(message, optional, tag = "5")]
    barrier: Option<BarrierMessage>,
    #[prost(bool, tag = "6")]
    is_repeat_check: bool,
}

/// A [`PropertyBarrier`].
#[derive(Message)]
struct BarrierMessage {
    #[prost(uint32, repeated, tag = "1")]
    order: Vec<u32>,
}

/// A [`RegionScan`], with the fields of its [`ScanShape`].
#[derive(Message)]
struct ScanMessage {
    #[prost(bytes = "bytes", tag = "1")]
    spec: Bytes,
    #[prost(string, repeated, tag = "2")]
    column_names: Vec<String>,
    #[prost(uint32, tag = "3")]
    width: u32,
    #[prost(message, repeated, tag = "4")]
    tests: Vec<TestMessage>,
    #[prost(uint32, repeated, tag = "5")]
    order: Vec<u32>,
    #[prost(uint64, optional, tag = "6")]
    limit: Option<u64>,
    #[prost(uint32, optional, tag = "7")]
    counted_table: Option<u32>,
    #[prost(uint64, tag = "8")]
    read_ts: u64,
    #[prost(message, repeated, tag = "9")]
    ranges: Vec<wire::KeyRange>,
    #[prost(sint64, repeated, tag = "10")]
    part_numbers: Vec<i64>,
    #[prost(bool, tag = "11")]
    numbers_parts: bool,
    #[prost(uint32, tag = "12")]
    partitions: u32,
}

/// A condition or a join filter of a scan.
#[derive(Message)]
struct TestMessage {
    #[prost(uint32, repeated, tag = "1")]
    columns: Vec<u32>,
    #[prost(message, optional, tag = "2")]
    condition: Option<PhysicalExprNode>,
    #[prost(message, optional, tag = "3")]
    join_filter: Option<JoinFilter>,
}

/// A [`ParquetExport`].
#[derive(Message)]
struct ExportMessage {
    #[prost(bytes = "bytes", tag = "1")]
    spec: Bytes,
    #[prost(uint32, repeated, tag = "2")]
    type_oids: Vec<u32>,
    #[prost(sint32, repeated, tag = "3")]
    type_mods: Vec<i32>,
}

/// Encodes and decodes FlareDB's operators and functions. A decoded scan reads through the client.
#[derive(Clone)]
pub struct PlanCodec {
    pub client: kv::Client,
    /// The lease of the query whose tasks a worker decodes.
    pub lease: Option<Arc<QueryLease>>,
}

impl fmt::Debug for PlanCodec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PlanCodec")
    }
}

fn malformed_error() -> DataFusionError {
    internal_datafusion_err!("a plan is malformed")
}

fn to_positions(numbers: &[u32]) -> Vec<usize> {
    numbers.iter().map(|number| *number as usize).collect()
}

fn to_numbers(positions: &[usize]) -> Vec<u32> {
    positions.iter().map(|position| *position as u32).collect()
}

impl PlanCodec {
    /// Encodes a task's plan. Fails if it has an operator or a function that other nodes cannot run.
    pub fn encode_plan(&self, plan: Arc<dyn ExecutionPlan>) -> Result<Vec<u8>> {
        let codec = ComposedPhysicalExtensionCodec::new(vec![Arc::new(ExchangeCodec), Arc::new(self.clone())]);
        physical_plan_to_bytes_with_extension_codec(plan, &codec).map(Vec::from)
    }

    fn encode_scan(&self, scan: &RegionScan) -> Result<ScanMessage> {
        let ScanShape { spec, schema, width, predicate, order, limit, counted_table } = &*scan.shape;
        let conditions = predicate.conditions.iter().map(|condition| {
            let columns = to_numbers(&condition.columns);
            let condition = serialize_physical_expr(&condition.expr, self)?;
            Ok(TestMessage { columns, condition: Some(condition), join_filter: None })
        });
        let join_filters = predicate.join_filters.iter().map(|(column, filter)| {
            Ok(TestMessage {
                columns: to_numbers(&[*column]),
                condition: None,
                join_filter: Some(JoinFilter::clone(filter)),
            })
        });

        Ok(ScanMessage {
            spec: spec.clone(),
            column_names: schema.fields().iter().map(|field| field.name().clone()).collect(),
            width: *width as u32,
            tests: conditions.chain(join_filters).collect::<Result<_>>()?,
            order: to_numbers(order),
            limit: limit.map(|limit| limit as u64),
            counted_table: *counted_table,
            read_ts: scan.txn.read_ts_taken().unwrap_or_default().0,
            ranges: scan.parts.iter().map(|part| (&part.range).into()).collect(),
            part_numbers: scan.parts.iter().map(|part| part.number).collect(),
            numbers_parts: scan.numbers_parts,
            partitions: scan.partition_count() as u32,
        })
    }

    fn decode_scan(&self, message: ScanMessage, task: &TaskContext) -> Result<RegionScan> {
        let (table, positions) = decode_spec(&message.spec)?;
        let rows = RowShape::new(&table, positions);
        let fields = rows.schema().fields().iter().zip(message.column_names);
        let schema =
            Arc::new(Schema::new(Vec::from_iter(fields.map(|(field, name)| (**field).clone().with_name(name)))));

        let mut conditions = Vec::new();
        let mut join_filters = Vec::new();
        for TestMessage { columns, condition, join_filter } in message.tests {
            match (to_positions(&columns), condition, join_filter) {
                (columns, Some(expr), _) => conditions
                    .push(Condition::new(&schema, columns, |schema| parse_physical_expr(&expr, task, schema, self))?),
                (columns, _, Some(filter))
                    if let [column] = columns[..]
                        && column < schema.fields().len() =>
                {
                    join_filters.push((column, Arc::new(filter)));
                }
                _ => return Err(malformed_error()),
            }
        }

        if message.read_ts == 0 || message.partitions == 0 || message.ranges.len() != message.part_numbers.len() {
            return Err(malformed_error());
        }
        let shape = ScanShape {
            spec: message.spec,
            schema,
            width: message.width as usize,
            predicate: Predicate::new(conditions, join_filters),
            order: to_positions(&message.order),
            limit: message.limit.map(|limit| limit as usize),
            counted_table: message.counted_table,
        };

        let parts = message.ranges.into_iter().zip(message.part_numbers);
        let parts = parts.map(|(range, number)| KeyPart::new(range.into(), number)).collect();
        let scan = RegionScan::new(
            shape,
            self.client.begin_at(Timestamp(message.read_ts)),
            parts,
            message.partitions as usize,
            None,
        )?;
        Ok(if message.numbers_parts { scan.with_part_numbers() } else { scan })
    }
}

impl PhysicalExtensionCodec for PlanCodec {
    fn try_encode(
        &self,
        node: Arc<dyn ExecutionPlan>,
        bytes: &mut Vec<u8>,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        let scan = node.downcast_ref::<RegionScan>();
        let export = node.downcast_ref::<ParquetExport>().map(|export| ExportMessage {
            spec: export.spec().clone(),
            type_oids: export.column_types().iter().map(|column| column.pg_type.oid()).collect(),
            type_mods: export.column_types().iter().map(|column| column.type_mod).collect(),
        });
        let join_can_spill = node.downcast_ref::<JoinRunner>().map(|runner| runner.can_spill);
        let is_probe_slicer = node.is::<ProbeSlicer>();
        let is_repeat_check = node.is::<RepeatCheck>();
        let barrier =
            node.downcast_ref::<PropertyBarrier>().map(|barrier| BarrierMessage { order: to_numbers(&barrier.order) });

        if scan.is_none()
            && export.is_none()
            && join_can_spill.is_none()
            && !is_probe_slicer
            && !is_repeat_check
            && barrier.is_none()
            && !node.is::<SubplanScan>()
        {
            return not_impl_err!("the operator {} on other nodes", node.name());
        }

        // Another node does not know the session's user-defined types.
        if export.iter().flat_map(|export| &export.type_oids).any(|oid| pg::oids::is_user_defined(*oid)) {
            return not_impl_err!("the export of a user-defined type on other nodes");
        }

        let scan = scan.filter(|scan| scan.points().is_none()).map(|scan| self.encode_scan(scan)).transpose()?;
        bytes.extend(
            OperatorMessage { scan, export, join_can_spill, is_probe_slicer, barrier, is_repeat_check }.encode_to_vec(),
        );
        Ok(())
    }

    fn try_decode(
        &self,
        bytes: &[u8],
        inputs: &[Arc<dyn ExecutionPlan>],
        task: &TaskContext,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        match (OperatorMessage::decode(bytes).map_err(|_| malformed_error())?, inputs) {
            (OperatorMessage { scan: Some(scan), .. }, []) => Ok(Arc::new(self.decode_scan(scan, task)?)),
            (OperatorMessage { export: Some(ExportMessage { spec, type_oids, type_mods }), .. }, [input]) => {
                let column = |(oid, type_mod)| Some(ColumnType { pg_type: PgType::from_oid(oid)?, type_mod });
                let types = type_oids.into_iter().zip(type_mods).map(column).collect::<Option<_>>();
                Ok(Arc::new(ParquetExport::new(Arc::clone(input), spec, types.ok_or_else(malformed_error)?)?))
            }
            (OperatorMessage { join_can_spill: Some(can_spill), .. }, [input]) => {
                Ok(Arc::new(JoinRunner::new(Arc::clone(input), can_spill)))
            }
            (OperatorMessage { is_probe_slicer: true, .. }, [input]) => Ok(Arc::new(ProbeSlicer(Arc::clone(input)))),
            (OperatorMessage { is_repeat_check: true, .. }, [input]) => Ok(Arc::new(RepeatCheck(Arc::clone(input)))),
            (OperatorMessage { barrier: Some(BarrierMessage { order }), .. }, [input]) => {
                Ok(Arc::new(PropertyBarrier::try_new(Arc::clone(input), to_positions(&order))?))
            }
            _ => Err(malformed_error()),
        }
    }

    fn try_encode_udf(&self, function: &ScalarUDF, bytes: &mut Vec<u8>) -> Result<()> {
        let encoded = functions::encode_scalar(function);
        bytes.extend(encoded.ok_or_else(|| not_impl_datafusion_err!("{} on other nodes", function.name()))?);
        Ok(())
    }

    fn try_decode_udf(&self, _name: &str, bytes: &[u8]) -> Result<Arc<ScalarUDF>> {
        let function = functions::decode_scalar(bytes).ok_or_else(malformed_error)?;
        Ok(crate::binder::with_lease(function, self.lease.as_ref()))
    }

    fn try_encode_udaf(&self, function: &AggregateUDF, bytes: &mut Vec<u8>) -> Result<()> {
        let encoded = functions::encode_aggregate(function);
        bytes.extend(encoded.ok_or_else(|| not_impl_datafusion_err!("{} on other nodes", function.name()))?);
        Ok(())
    }

    fn try_decode_udaf(&self, name: &str, bytes: &[u8]) -> Result<Arc<AggregateUDF>> {
        functions::decode_aggregate(name, bytes).ok_or_else(malformed_error)
    }
}

/// The library's codec for its exchanges, but refusing functions. In version 4.0.0 it claims each function and writes
/// nothing for it, so that no later codec is asked.
#[derive(Debug)]
struct ExchangeCodec;

impl PhysicalExtensionCodec for ExchangeCodec {
    fn try_encode(
        &self,
        node: Arc<dyn ExecutionPlan>,
        bytes: &mut Vec<u8>,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        DistributedCodec.try_encode(node, bytes, converter)
    }

    fn try_decode(
        &self,
        bytes: &[u8],
        inputs: &[Arc<dyn ExecutionPlan>],
        task: &TaskContext,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        DistributedCodec.try_decode(bytes, inputs, task, converter)
    }

    fn try_encode_udf(&self, _function: &ScalarUDF, _bytes: &mut Vec<u8>) -> Result<()> {
        not_impl_err!("functions")
    }

    fn try_encode_udaf(&self, _function: &AggregateUDF, _bytes: &mut Vec<u8>) -> Result<()> {
        not_impl_err!("aggregates")
    }
}
