//! The table that a statement writes to, with the checks on its rows and their errors. Every new row passes
//! [`Target::check_row`] before it enters a transaction or a bulk load.

use std::sync::{Arc, LazyLock, OnceLock};

use bytes::Bytes;
use catalog::{
    Table, TableDescriptor,
    descriptor::{CheckDescriptor, PRIMARY_INDEX},
    error::{Redaction, SqlError, SqlResult, SqlState, sql_error},
    name::quoted,
    types::{Datum, FormatSettings, text},
};
use kv::{RowLockMode, Txn};

use super::{expression_indexes, locking::unique_values_differ, recorder::TableRecorder};
use crate::{
    codec::{IndexCodec, KeyForm, Pointers, TableCodec},
    descriptor_cache::DescriptorCache,
    expression::{Check, Evaluator, Expression},
};

/// The most bytes of each value that an error shows of a failing row.
const MAX_SHOWN_BYTES: usize = 64;

/// A table that rows are written to, with its compiled row and index codecs and its checks.
#[derive(Clone, Debug)]
pub struct Target {
    /// The table's descriptor.
    pub table: Table,
    /// The codec of the table's rows.
    pub codec: TableCodec,
    /// The table's secondary indexes, including those that are not public yet.
    pub indexes: Vec<IndexCodec>,
    /// The table's enforced CHECK constraints.
    pub checks: Vec<Check>,
    /// The positions of the columns whose NOT NULL constraint is NOT VALID.
    pub not_valid_not_nulls: Vec<usize>,
    /// The NOT NULL constraints of the virtual columns, with the positions of those.
    virtual_not_null: Arc<Vec<(usize, Check)>>,
    /// The partition constraint, if the table is a partition.
    partition_check: Option<Check>,
    /// Whether the rows are existing rows that a table rewrite copies. Errors are then worded as for ALTER TABLE.
    is_rewrite: bool,
    /// The positions of the columns that stored generated columns are computed from.
    generation_inputs: OnceLock<Vec<usize>>,
}

/// A row-level constraint that a row violates.
#[derive(Clone, Copy, Debug)]
pub enum Violation<'a> {
    /// The NOT NULL constraint of the column at this position.
    NotNull(usize),
    /// The CHECK constraint with this name.
    Check(&'a str),
    /// The partition constraint: the row lies outside the partition's bound.
    Partition,
}

/// A row that UPDATE changes.
#[derive(Clone, Debug)]
pub struct Change {
    /// The row's key before the update.
    pub old_key: Bytes,
    /// The old row. May be empty if nothing needs it; see [`Target::kept`].
    pub old: Vec<Datum>,
    /// The pointers in the old row's stored value. The write keeps or deletes their chunks.
    pub old_pointers: Pointers,
    /// The row after the update.
    pub row: Vec<Datum>,
}

impl Target {
    /// Compiles the codecs and checks of a table.
    pub fn new(table: Table) -> Self {
        let on_expressions = expression_indexes::of(&table).into_iter().map(Arc::unwrap_or_clone);
        let indexes = table.indexes.iter().map(|index| IndexCodec::new(&table, index)).chain(on_expressions).collect();
        let (checks, partition) = compile_checks(&table);
        let not_valid_not_nulls = table.not_valid_not_nulls();
        let virtual_not_null = crate::virtual_columns::not_null_checks(&table);

        Target {
            codec: TableCodec::new(&table),
            indexes,
            checks,
            not_valid_not_nulls,
            virtual_not_null,
            partition_check: partition,
            is_rewrite: false,
            generation_inputs: OnceLock::new(),
            table,
        }
    }

    /// Like [`Target::new`], but cached for each descriptor.
    pub fn of(table: &Table) -> Arc<Self> {
        static TARGETS: LazyLock<DescriptorCache<Target>> = LazyLock::new(DescriptorCache::default);
        TARGETS.get(table, || Target::new(Arc::clone(table)))
    }

    /// Creates the target for the entries of one new index. It compiles no other index and no check, so it can take no
    /// rows.
    pub fn for_index_build(table: Table, index: IndexCodec) -> Self {
        Target {
            codec: TableCodec::new(&table),
            indexes: vec![index],
            checks: Vec::new(),
            not_valid_not_nulls: Vec::new(),
            virtual_not_null: Arc::default(),
            partition_check: None,
            is_rewrite: false,
            generation_inputs: OnceLock::new(),
            table,
        }
    }

    /// Creates the target into which a table rewrite copies the existing rows. Of the row constraints, it checks only
    /// valid NOT NULL and the given `checks`, because the rewrite cannot violate the others.
    pub fn for_rewrite(table: Table, checks: Vec<Check>) -> Self {
        tracing::trace!(write_path = "rewrite");
        Target {
            checks,
            not_valid_not_nulls: Vec::new(),
            partition_check: None,
            is_rewrite: true,
            ..Target::new(table)
        }
    }

    /// Flushes the transaction's write buffer to the stores if it is full. Fails with 23505 if the flush finds that a
    /// newly inserted key already exists.
    pub async fn make_room(&self, txn: &Txn) -> SqlResult<()> {
        match txn.make_room().await {
            Err(kv::Error::AlreadyExists { key }) => Err(self.duplicate_key(&key)),
            other => Ok(other?),
        }
    }

    /// Returns the value for [`Change::old`]: a copy of the row before the update, or an empty row if no index or
    /// foreign key needs it, nor the recorder of `txn`.
    pub fn kept(&self, txn: &Txn, row: &[Datum]) -> Vec<Datum> {
        if self.indexes.is_empty() && !self.table.is_linked() && !self.is_recorded(txn) {
            Vec::new()
        } else {
            row.to_vec()
        }
    }

    /// Returns for each column whether its old value must be fetched for a write, because an index, a constraint or a
    /// generated column reads it. `assigned` has the positions in an UPDATE's SET list, and is `None` for a DELETE.
    pub fn columns_read_by_write(&self, assigned: Option<&[usize]>) -> Vec<bool> {
        let table = &self.table;
        let may_change = |at: &usize| {
            assigned.is_none_or(|assigned| assigned.contains(at) || table.columns[*at].generated.is_some())
        };
        let may_move = table.key.iter().any(may_change);

        let mut positions = Vec::from_iter(table.foreign_keys.iter().flat_map(|key| key.columns.iter().copied()));
        for index in &self.indexes {
            let inputs = index.input_columns();
            if may_move || inputs.iter().any(may_change) {
                positions.extend(inputs);
            } else if index.descriptor.unique || index.exclusion().is_some() {
                positions.extend(index.key_input_columns());
            }
        }

        if assigned.is_some() {
            let not_null_checks = self.virtual_not_null.iter().map(|(_, check)| check);
            let checks = self.checks.iter().chain(&self.partition_check).chain(not_null_checks);
            positions.extend(checks.flat_map(Check::columns));
            positions.extend(self.generation_inputs.get_or_init(|| generation_inputs(table)));
        }

        let mut is_read = vec![false; table.columns.len()];
        for at in positions {
            is_read[at] = true;
        }
        is_read
    }

    /// Returns whether `txn` records its changes of the table for logical decoding.
    pub fn is_recorded(&self, txn: &Txn) -> bool {
        TableRecorder::new(txn, self.table.id).is_some()
    }

    /// If the table is published, makes an update store anew the long values at the `assigned` positions. Logical
    /// decoding sends only those with a new pointer, and a consumer must get each value that a statement assigns.
    #[inline]
    pub fn renew_assigned_values(&self, txn: &Txn, old_pointers: &mut Pointers, assigned: impl Iterator<Item = usize>) {
        if !old_pointers.is_empty() && self.is_recorded(txn) {
            assigned.for_each(|at| old_pointers.forbid_reuse(self.table.columns[at].id));
        }
    }

    /// Returns the row lock mode of an UPDATE. As in PostgreSQL, it is weaker if no key value changes (manual, 13.3.2).
    pub fn update_lock(&self, changes: &[Change]) -> RowLockMode {
        if changes.iter().any(|change| self.changes_key(change)) {
            RowLockMode::KeyWrite
        } else {
            RowLockMode::NoKeyWrite
        }
    }

    /// Whether an update changes the row's key, or a value that a foreign key could reference.
    pub fn changes_key(&self, change: &Change) -> bool {
        unique_values_differ(&self.table, &change.old, &change.row)
            || self.table.key.iter().any(|at| change.row[*at].is_null())
            || !self.codec.key(&change.row).is_ok_and(|key| key == change.old_key)
    }

    /// Whether the row satisfies the table's partition constraint. Always true if the table is not a partition.
    pub fn is_within_bound(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<bool> {
        self.partition_check.as_ref().map_or(Ok(true), |bound| bound.holds(row, evaluator))
    }

    /// Returns the constraints that a row violates, in the order in which PostgreSQL checks them. A condition whose
    /// evaluation fails counts as violated, and is returned with that error.
    pub fn violations<'a>(
        &'a self,
        row: &'a [Datum],
        evaluator: &'a dyn Evaluator,
    ) -> impl Iterator<Item = (Violation<'a>, Option<SqlError>)> {
        let columns = self.table.columns.iter().zip(row).enumerate();
        let rejects_null = move |at: usize| !self.table.columns[at].nullable || self.not_valid_not_nulls.contains(&at);
        let nulls =
            columns.filter(move |(at, (column, value))| value.is_null() && !column.is_virtual && rejects_null(*at));

        let computed = self
            .virtual_not_null
            .iter()
            .filter(move |(at, _)| rejects_null(*at))
            .map(|(at, check)| (Violation::NotNull(*at), check));
        let checks = self.checks.iter().map(|check| (Violation::Check(&check.name), check));
        let conditions =
            computed.chain(checks).chain(self.partition_check.iter().map(|bound| (Violation::Partition, bound)));
        let failed = conditions.filter_map(move |(violation, check)| match check.holds(row, evaluator) {
            Ok(true) => None,
            other => Some((violation, other.err())),
        });
        nulls.map(|(at, _)| (Violation::NotNull(at), None)).chain(failed)
    }

    /// Checks a row. Fails with 23502 for a NOT NULL violation, and with 23514 for a false CHECK or a row outside its
    /// partition.
    pub fn check_row(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<()> {
        let (table, Some((violation, error))) = (&self.table, self.violations(row, evaluator).next()) else {
            return Ok(());
        };
        Err(error.unwrap_or_else(|| match violation {
            Violation::NotNull(at) if self.is_rewrite => contains_null(table, at),
            Violation::Check(name) if self.is_rewrite => violated_by_some_row(table, name),
            Violation::NotNull(at) => not_null(table, &table.columns[at].name)
                .with_row_detail(failing_row(table, row), Redaction::for_table(table.id)),
            Violation::Check(name) => {
                let message = format!("new row for relation \"{}\" violates check constraint \"{name}\"", table.name);
                SqlError::new(SqlState::CHECK_VIOLATION, message)
                    .with_row_detail(failing_row(table, row), Redaction::for_table(table.id))
                    .with_table(&table.schema, &table.name)
                    .with_constraint(name)
            }
            Violation::Partition => outside(table, row),
        }))
    }

    /// Returns error 23505 for a row whose primary key already exists.
    pub fn duplicate(&self, row: &[Datum]) -> SqlError {
        duplicate(&self.table, row)
    }

    /// Returns error 23505 for a row whose entry `key` already exists in a unique index.
    pub fn duplicate_in(&self, index: &IndexCodec, key: &Bytes, row: &[Datum]) -> SqlError {
        if index.labels().is_some() {
            return self.duplicate_key(key);
        }
        let positions = index.form().columns().iter().map(|(at, _)| *at);
        let values: Vec<(usize, &Datum)> = positions.map(|at| (at, &row[at])).collect();
        unique_violation_with_key(&self.table, &index.descriptor.name, &values)
    }

    /// The secondary index that a key of this table belongs to.
    pub(crate) fn index_of(&self, key: &[u8]) -> Option<&IndexCodec> {
        let id = proto::keyspace::split_prefix(key).map_or(PRIMARY_INDEX, |(_, _, index, _)| index);
        self.indexes.iter().find(|index| index.descriptor.id == id)
    }

    /// Returns error 23505 for an existing row key or index key of this table, with the values decoded from the key.
    pub fn duplicate_key(&self, key: &Bytes) -> SqlError {
        let primary = KeyForm::primary(&self.table);
        let (form, name) = match self.index_of(key) {
            Some(index) => (index.form(), Some(&index.descriptor.name)),
            None => (&primary, self.table.primary_key.as_ref()),
        };
        // The sort key of a nondeterministic collation does not contain its text, so the error cannot show it.
        if let Some(name) = name.filter(|_| form.columns().iter().any(|(_, column)| column.merges_texts())) {
            return unique_violation(&self.table, name);
        }
        if let Some(index) = self.index_of(key) {
            return match index.values(key) {
                Ok(values) if let Some(labels) = index.labels() => {
                    let format_value = |(value, (_, column)): (&Datum, &(usize, crate::codec::key::KeyColumn))| {
                        let mut out = String::new();
                        text::format(value, column.pg_type.plain(), &FormatSettings::default(), &mut out);
                        if value.is_null() { "null".to_owned() } else { out }
                    };
                    let values: Vec<String> = values.iter().zip(index.form().columns()).map(format_value).collect();
                    let detail = format!("Key ({})=({}) already exists.", labels.join(", "), values.join(", "));
                    unique_violation(&self.table, &index.descriptor.name)
                        .with_row_detail(detail, Redaction::for_table(self.table.id))
                }
                Ok(values) => {
                    let positions = index.form().columns().iter().map(|(at, _)| *at);
                    unique_violation_with_key(
                        &self.table,
                        &index.descriptor.name,
                        &positions.zip(&values).collect::<Vec<_>>(),
                    )
                }
                Err(error) => error,
            };
        }
        let row = match self.codec.decode_key(key) {
            Ok(row) => row,
            Err(error) => return error,
        };
        self.duplicate(&row)
    }
}

/// Returns the positions of the columns that stored generated columns read; all if an expression does not compile.
fn generation_inputs(table: &TableDescriptor) -> Vec<usize> {
    let mut inputs = Vec::new();
    for (_, column) in table.visible().filter(|(_, column)| !column.is_virtual) {
        let Some(text) = &column.generated else { continue };
        match Expression::assigned(text, table, column) {
            Ok(expression) => inputs.extend(expression.columns()),
            Err(_) => return (0..table.columns.len()).collect(),
        }
    }
    inputs
}

/// A table's CHECK constraints, and the condition of its partition bound. Compiled once for each descriptor.
fn compile_checks(table: &Table) -> (Vec<Check>, Option<Check>) {
    static COMPILED: LazyLock<DescriptorCache<(Vec<Check>, Option<Check>)>> = LazyLock::new(DescriptorCache::default);
    if table.checks.is_empty() && table.family.partition.is_none() {
        return (Vec::new(), None);
    }

    let compile = || {
        let bound = table.family.partition.as_ref().map(|member| CheckDescriptor::unnamed(member.constraint.clone()));
        (
            table.checks.iter().filter(|check| check.enforced).map(|check| Check::new(table, check)).collect(),
            bound.map(|expression| Check::new(table, &expression)),
        )
    };
    Arc::unwrap_or_clone(COMPILED.get(table, || catalog::user_types::with_table(table, compile)))
}

/// Returns error 23502 for a new row with a NULL in a NOT NULL column.
pub fn not_null(table: &TableDescriptor, column: &str) -> SqlError {
    SqlError::new(
        SqlState::NOT_NULL_VIOLATION,
        format!("null value in column \"{column}\" of relation \"{}\" violates not-null constraint", table.name),
    )
    .with_table(&table.schema, &table.name)
    .with_column(column)
}

/// Returns error 23514 for a row that violates the partition constraint.
pub fn outside(table: &TableDescriptor, row: &[Datum]) -> SqlError {
    sql_error!(CHECK_VIOLATION, "new row for relation \"{}\" violates partition constraint", table.name)
        .with_row_detail(failing_row(table, row), Redaction::for_table(table.id))
        .with_table(&table.schema, &table.name)
}

/// Returns error 23502 for existing rows with a NULL in a column that is being made NOT NULL.
pub fn contains_null(table: &TableDescriptor, at: usize) -> SqlError {
    let column = &table.columns[at].name;
    let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
    SqlError::new(SqlState::NOT_NULL_VIOLATION, message).with_table(&table.schema, &table.name).with_column(column)
}

/// Returns error 23514 for an existing row that violates a CHECK constraint.
pub fn violated_by_some_row(table: &TableDescriptor, name: &str) -> SqlError {
    let message = format!("check constraint \"{name}\" of relation \"{}\" is violated by some row", table.name);
    SqlError::new(SqlState::CHECK_VIOLATION, message).with_table(&table.schema, &table.name).with_constraint(name)
}

/// Formats a value for an error message.
pub(crate) fn format_value(datum: &Datum, column: &catalog::ColumnDescriptor) -> String {
    if datum.is_null() {
        return if column.is_virtual { "virtual" } else { "null" }.into();
    }
    let mut out = String::new();
    text::format(datum, column.column_type, &FormatSettings::default(), &mut out);
    out
}

/// Like [`format_value`], and truncates a long value. PostgreSQL does that for a failing row, but not for a key.
fn format_truncated(datum: &Datum, column: &catalog::ColumnDescriptor) -> String {
    let mut out = format_value(datum, column);
    if out.len() > MAX_SHOWN_BYTES {
        out.replace_range(out.floor_char_boundary(MAX_SHOWN_BYTES).., "...");
    }
    out
}

/// Returns the DETAIL text "Failing row contains (…)" for a row.
pub fn failing_row(table: &TableDescriptor, row: &[Datum]) -> String {
    failing_columns(table, row, table.visible().map(|(at, _)| at))
}

/// Like [`failing_row`], with only the columns at these positions.
pub fn failing_columns(table: &TableDescriptor, row: &[Datum], positions: impl Iterator<Item = usize>) -> String {
    let values: Vec<String> = positions.map(|at| format_truncated(&row[at], &table.columns[at])).collect();
    format!("Failing row contains ({}).", values.join(", "))
}

/// Returns error 23505 for a row of `table` whose primary key already exists.
pub fn duplicate(table: &TableDescriptor, row: &[Datum]) -> SqlError {
    let values: Vec<(usize, &Datum)> = table.key.iter().map(|at| (*at, &row[*at])).collect();
    unique_violation_with_key(table, table.primary_key.as_deref().unwrap_or_default(), &values)
}

fn unique_violation_with_key(table: &TableDescriptor, constraint: &str, values: &[(usize, &Datum)]) -> SqlError {
    let names: Vec<_> = values.iter().map(|(at, _)| quoted(&table.columns[*at].name)).collect();
    let values: Vec<String> = values.iter().map(|(at, value)| format_value(value, &table.columns[*at])).collect();
    let detail = format!("Key ({})=({}) already exists.", names.join(", "), values.join(", "));
    unique_violation(table, constraint).with_row_detail(detail, Redaction::for_table(table.id))
}

fn unique_violation(table: &TableDescriptor, constraint: &str) -> SqlError {
    sql_error!(UNIQUE_VIOLATION, "duplicate key value violates unique constraint \"{constraint}\"")
        .with_table(&table.schema, &table.name)
        .with_constraint(constraint)
}
