//! The operator that writes a query's result as parts of a Parquet export, on the nodes that compute it.
//!
//! Each partition writes its own files, under temporary names, and returns one row for each. The gateway keeps the
//! files that the successful run has reported; see [`interchange::Export`].

use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
use catalog::types::ColumnType;
use datafusion::{
    common::{Result, internal_err},
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    physical_expr::EquivalenceProperties,
    physical_plan::{
        ExecutionPlan, ExecutionPlanProperties, Partitioning, PlanProperties, execution_plan::EmissionType,
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{TryStreamExt, stream};
use interchange::{Encoder, ExportSpec, PartFile, PartWriter};

use crate::{
    failure::external,
    operator::{display_as_name, operator_methods},
};

/// A part may take this many bytes of memory even if the pool refuses them. Above it, a refusal ends the part early.
const MIN_PART_BYTES: usize = 4 << 20;

/// Returns the types of the rows that [`ParquetExport`] returns: a file's name, its rows and its bytes.
pub fn result_types() -> Vec<ColumnType> {
    PartFile::TYPES.map(ColumnType::from).to_vec()
}

/// Writes each partition of its input to Parquet files. An empty partition writes none.
#[derive(Debug)]
pub struct ParquetExport {
    input: Arc<dyn ExecutionPlan>,
    spec: Bytes,
    column_types: Vec<ColumnType>,
    properties: Arc<PlanProperties>,
}

impl ParquetExport {
    /// Creates the operator. `spec` is a serialised [`ExportSpec`], and `column_types` are those of `input`.
    pub fn new(input: Arc<dyn ExecutionPlan>, spec: Bytes, column_types: Vec<ColumnType>) -> Result<Self> {
        ExportSpec::decode(&spec).map_err(external)?;
        let properties = PlanProperties::new(
            EquivalenceProperties::new(PartFile::schema()),
            Partitioning::UnknownPartitioning(input.output_partitioning().partition_count()),
            EmissionType::Incremental,
            input.boundedness(),
        );
        Ok(ParquetExport { input, spec, column_types, properties: Arc::new(properties) })
    }

    /// Returns the serialised [`ExportSpec`].
    pub fn spec(&self) -> &Bytes {
        &self.spec
    }

    /// Returns the types of the input's columns.
    pub fn column_types(&self) -> &[ColumnType] {
        &self.column_types
    }
}

display_as_name!(ParquetExport);

impl ExecutionPlan for ParquetExport {
    operator_methods!("ParquetExport", input = input);

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false]
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        let [input] = &children[..] else { return internal_err!("ParquetExport has one input") };
        Ok(Arc::new(ParquetExport::new(Arc::clone(input), self.spec.clone(), self.column_types.clone())?))
    }

    fn execute(&self, partition: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (encoder, writer) = ExportSpec::decode(&self.spec).and_then(|spec| spec.open()).map_err(external)?;
        let memory = MemoryConsumer::new(self.name()).with_can_spill(true).register(task.memory_pool());
        let input = Some(self.input.execute(partition, task)?);
        let column_types = self.column_types.clone();
        let state = PartitionExport { input, column_types, encoder, writer, memory };
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            stream::try_unfold(state, PartitionExport::next_part),
        )))
    }
}

/// The state of one partition of a [`ParquetExport`].
struct PartitionExport {
    /// The rows to write; `None` after their end.
    input: Option<SendableRecordBatchStream>,
    column_types: Vec<ColumnType>,
    encoder: Encoder,
    writer: PartWriter,
    memory: MemoryReservation,
}

impl PartitionExport {
    /// Writes one file, and returns its row; `None` if the input has no more rows.
    async fn next_part(mut self) -> Result<Option<(RecordBatch, Self)>> {
        while let Some(input) = &mut self.input {
            let Some(batch) = input.try_next().await? else {
                self.input = None;
                break;
            };

            let batch = self.encoder.encode_columns(&batch, &self.column_types).map_err(external)?;
            let is_full = self.writer.write(&batch).map_err(external)?;
            let bytes = self.writer.memory_bytes();
            if is_full {
                break;
            }
            let lacks_memory = self.memory.try_resize(bytes).is_err();
            if lacks_memory && bytes > MIN_PART_BYTES && !self.writer.is_empty() {
                break;
            }
        }

        if self.writer.is_empty() {
            return Ok(None);
        }
        let part = self.writer.store_part().await.map_err(external)?;
        self.memory.free();
        Ok(Some((part.to_batch(), self)))
    }
}
