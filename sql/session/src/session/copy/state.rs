//! The state of a running COPY FROM.

use std::sync::Arc;

use catalog::{
    Sequence, Table,
    error::SqlError,
    types::{Datum, FormatSettings},
};
use copy_format::Input;
use gateway::Gateway;
use interchange::ReceivedFile;
use pg::ast::Node;
use scalar::Scalar;
use table::{constraint::EventQueue, expression::Expression, load::LoadWriter, spill::RowStore, write::Target};

use super::skipped_rows::SkippedRows;

/// The state of a running COPY … FROM STDIN.
pub(crate) struct CopyIn {
    pub(super) target: Target,
    pub(super) input: Input,
    pub(super) sink: CopyInSink,
    /// The columns filled from a sequence: position, sequence, and the cast to the column's type.
    pub(super) sequence_columns: Vec<(usize, Sequence, Scalar)>,
    /// The rows that have been parsed but not stored yet.
    pub(super) unstored_rows: Vec<Vec<Datum>>,
    /// The input line of each of `unstored_rows`.
    pub(super) line_numbers: Vec<u64>,
    pub(super) skipped_rows: SkippedRows,
    /// The number of input bytes received since rows were last stored.
    pub(super) input_bytes_since_flush: usize,
    pub(super) has_sent_copy_response: bool,
    pub(super) row_count: u64,
    pub(super) is_autocommit: bool,
    /// The checks of foreign keys and deferrable constraints, which run when all rows have come.
    pub(super) pending_constraint_checks: EventQueue,
    /// The session's format settings, with the transaction's start time.
    pub(super) format_settings: FormatSettings,
    pub(super) parquet_input: Option<ParquetInput>,
}

pub(super) enum CopyInSink {
    /// Rows are sorted, and written as files or runs.
    Bulk(LoadWriter),
    /// No destination is chosen yet: rows are collected until there are enough for a bulk load.
    Undecided,
    /// Rows go into the transaction's write buffer, which is written to the stores when it is full.
    Buffer,
    /// Rows go through an INSERT in the executor, e.g. for triggers or partitions.
    Insert(Box<CopyInsert>),
    /// The COPY fails with this error as soon as the client has sent something.
    Refusal(SqlError),
}

/// A COPY FROM that runs as one INSERT in the executor, with the rows that it has received so far.
pub(crate) struct CopyInsert {
    pub(super) table: Table,
    /// The positions of the copied columns.
    pub(super) column_positions: Vec<usize>,
    /// The condition of COPY's WHERE clause, and the text of the statement.
    pub(super) where_clause: Option<(Node, String)>,
    pub(super) rows: RowStore,
    /// The condition, if `compile_condition` can compile it.
    pub(super) compiled_condition: Option<Expression>,
    /// The number of received rows that are known to pass the condition.
    pub accepted_rows: u64,
    /// The number of received rows that are known to fail the condition.
    pub excluded_rows: u64,
    /// With the option DEFAULT, whether each copied column has a default.
    pub(super) has_default_by_column: Option<Vec<bool>>,
    /// With ON_ERROR ignore, the number of skipped lines. They are among `rows`, because they use up sequence values.
    pub(super) on_error_skipped_count: Option<u64>,
}

/// The state of a COPY FROM that reads Parquet.
pub(super) struct ParquetInput {
    /// The positions of the copied columns in the table.
    pub(super) column_positions: Vec<usize>,
    /// Whether COPY has a list of columns. The file may then have others too.
    pub(super) has_column_list: bool,
    /// What the client has sent so far; `None` for a URL.
    pub received: Option<ReceivedFile>,
}

/// A bulk load into an existing empty table. The rows go into `staging_table`, its copy under a new key prefix.
/// Dropping this value deletes them, unless the transaction has switched the table to that copy.
pub struct StagedTable {
    pub(super) gateway: Arc<Gateway>,
    pub(super) target_table: Table,
    pub(super) staging_table: Table,
    pub(super) is_handed_to_transaction: bool,
}

impl Drop for StagedTable {
    fn drop(&mut self) {
        if !self.is_handed_to_transaction {
            self.gateway.collect(vec![self.staging_table.storage_id]);
        }
    }
}
