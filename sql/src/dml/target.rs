//! A table that rows are written to. Every new row passes [`Target::check_row`] on its way into a transaction or a bulk load.

use std::{borrow::Cow, sync::Arc};

use bytes::Bytes;
use catalog::{
    Table, TableDescriptor,
    descriptor::PRIMARY_INDEX,
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
    planted::Plant,
    types::{Datum, FormatSettings, text},
};
use kv::{RowLockMode, Txn};

use super::{Certainty, locking::unique_values_differ, special_indexes};
use crate::{
    codec::{IndexCodec, TableCodec},
    ddl::check::Check,
};

/// Writes after which room is made for more.
const ROOM_EVERY: usize = 256;
/// Longest values a message shows, in characters.
const SHOWN_ROW: usize = 64;

/// A table and how its rows are stored.
#[derive(Clone, Debug)]
pub struct Target {
    /// The table.
    pub table: Table,
    /// Its rows' form.
    pub codec: TableCodec,
    /// Its secondary indexes, those that are not public yet too.
    pub indexes: Vec<IndexCodec>,
    /// Its CHECK constraints.
    pub checks: Vec<Check>,
    /// What all rows of a partition are.
    partition: Option<Check>,
    /// The rows are stored rows in a new form. Errors are worded as those of ALTER TABLE.
    is_rewrite: bool,
}

/// A constraint on single rows that a row does not meet.
#[derive(Clone, Copy, Debug)]
pub enum Violation<'a> {
    /// NOT NULL of the column at this position.
    NotNull(usize),
    /// The CHECK constraint of this name.
    Check(&'a str),
    /// The bound of the partition.
    Partition,
}

/// A row that UPDATE changes.
#[derive(Clone, Debug)]
pub struct Change {
    /// The key it had.
    pub old_key: Bytes,
    /// What it was; empty where the table has no secondary index and no part in a foreign key.
    pub old: Vec<Datum>,
    /// What it becomes.
    pub row: Vec<Datum>,
}

impl Target {
    /// For a table.
    pub fn new(table: Table) -> Self {
        let special = special_indexes::of(&table).into_iter().map(Arc::unwrap_or_clone);
        let indexes = table.indexes.iter().map(|index| IndexCodec::new(&table, index)).chain(special).collect();
        let (checks, partition) = Check::of(&table);
        Target { codec: TableCodec::new(&table), indexes, checks, partition, is_rewrite: false, table }
    }

    /// The same for the rows of a session, whose user, time and settings its CHECK constraints see.
    pub fn in_session(self, settings: &FormatSettings) -> Self {
        Target { checks: self.checks.into_iter().map(|check| check.in_session(settings)).collect(), ..self }
    }

    /// [`Target::in_session`] for a target that sessions share. It is copied only if some constraint depends on the session.
    pub fn shared_in_session(&self, settings: &FormatSettings) -> Cow<'_, Self> {
        match self.checks.iter().any(|check| check.is_mutable) {
            true => Cow::Owned(self.clone().in_session(settings)),
            false => Cow::Borrowed(self),
        }
    }

    /// For the copy of a table's rows that a schema change makes. Of the conditions on rows, only `checks` may have become false.
    pub fn for_rewrite(table: Table, checks: Vec<Check>) -> Self {
        tracing::trace!(write_path = "rewrite");
        Target { checks, partition: None, is_rewrite: true, ..Target::new(table) }
    }

    /// Makes room in the transaction's memory, if that is needed; 23505 for a new key that turns out to exist.
    pub async fn make_room(&self, txn: &Txn) -> SqlResult<()> {
        match txn.make_room().await {
            Err(kv::Error::AlreadyExists { key }) => Err(self.duplicate_key(&key)),
            other => Ok(other?),
        }
    }

    /// The same after the `at`-th of many writes, now and then.
    pub(super) async fn make_room_at(&self, txn: &Txn, at: usize) -> SqlResult<()> {
        match at % ROOM_EVERY == ROOM_EVERY - 1 {
            true => self.make_room(txn).await,
            false => Ok(()),
        }
    }

    /// Puts new rows into the transaction. A key that exists is 23505, found at once or, if `certainty` leaves it to that, by the
    /// commit that follows.
    pub async fn insert(&self, txn: &Txn, rows: &[Vec<Datum>], certainty: Certainty<'_>) -> SqlResult<()> {
        let mut keys = Vec::with_capacity(rows.len());
        for row in rows {
            self.check_row(row)?;
            keys.push(self.codec.key(row)?);
        }
        self.check_new(txn, &keys, rows, certainty).await?;
        if !self.indexes.is_empty() {
            Box::pin(self.insert_entries(txn, keys.iter().zip(rows), certainty, &[])).await?;
        }
        for (at, (key, row)) in keys.into_iter().zip(rows).enumerate() {
            let value = self.codec.value(row)?;
            self.put_new(txn, key, value, row)?;
            self.make_room_at(txn, at).await?;
        }
        self.make_room(txn).await
    }

    /// The row as it was, for [`Change::old`].
    pub fn kept(&self, row: &[Datum]) -> Vec<Datum> {
        if self.indexes.is_empty() && !self.table.is_linked() { Vec::new() } else { row.to_vec() }
    }

    /// Changes rows. Moves to another key are deletes first, then inserts, so that rows may trade places.
    pub async fn update(&self, txn: &Txn, changes: &[Change], certainty: Certainty<'_>, plant: Plant) -> SqlResult<()> {
        self.lock_changed_keys(txn, changes, certainty).await?;
        let mut moved = Vec::new();
        for (at, change) in changes.iter().enumerate() {
            self.make_room_at(txn, at).await?;
            self.check_row(&change.row)?;
            let key = self.codec.key(&change.row)?;
            if key == change.old_key {
                txn.put(key, self.codec.value(&change.row)?)?;
            } else {
                txn.delete(change.old_key.clone())?;
                moved.push((key, &change.row));
            }
        }
        if !moved.is_empty() {
            let keys: Vec<Bytes> = moved.iter().map(|(key, _)| key.clone()).collect();
            if let Some(at) = existing(txn, &keys, certainty).await? {
                return Err(self.duplicate(moved[at].1));
            }
        }
        for (at, (key, row)) in moved.into_iter().enumerate() {
            let value = self.codec.value(row)?;
            self.put_new(txn, key, value, row)?;
            self.make_room_at(txn, at).await?;
        }
        if !self.indexes.is_empty() {
            Box::pin(self.move_entries(txn, changes, certainty, plant)).await?;
        }
        self.make_room(txn).await
    }

    /// Removes rows; each change's row is the one that goes.
    pub async fn delete(&self, txn: &Txn, gone: &[Change], certainty: Certainty<'_>) -> SqlResult<()> {
        for (at, change) in gone.iter().enumerate() {
            txn.delete(change.old_key.clone())?;
            self.make_room_at(txn, at).await?;
        }
        self.delete_entries(txn, gone, certainty).await?;
        self.make_room(txn).await
    }

    pub(super) async fn check_new(
        &self,
        txn: &Txn,
        keys: &[Bytes],
        rows: &[Vec<Datum>],
        certainty: Certainty<'_>,
    ) -> SqlResult<()> {
        // A row id is nobody else's.
        if self.table.primary_key.is_none() {
            return Ok(());
        }
        match existing(txn, keys, certainty).await? {
            Some(at) => Err(self.duplicate(&rows[at])),
            None => Ok(()),
        }
    }

    /// The lock that an UPDATE takes: as in PostgreSQL a weaker one when the value of no key changes (manual, 13.3.2).
    pub fn update_lock(&self, changes: &[Change]) -> RowLockMode {
        match changes.iter().any(|change| self.changes_key(change)) {
            true => RowLockMode::KeyWrite,
            false => RowLockMode::NoKeyWrite,
        }
    }

    /// Checks the new rows that PostgreSQL has checked when it begins to wait for the row with the key `blocked`.
    pub fn check_before_wait(&self, changes: &[Change], blocked: &Bytes) -> SqlResult<()> {
        changes.iter().filter(|change| change.old_key <= *blocked).try_for_each(|change| self.check_row(&change.row))
    }

    fn changes_key(&self, change: &Change) -> bool {
        unique_values_differ(&self.table, &change.old, &change.row)
            || self.table.key.iter().any(|at| change.row[*at].is_null())
            || !self.codec.key(&change.row).is_ok_and(|key| key == change.old_key)
    }

    /// Strengthens the locks of rows whose keys change. Triggers, ON CONFLICT and MERGE decide that after the rows are locked.
    async fn lock_changed_keys(&self, txn: &Txn, changes: &[Change], certainty: Certainty<'_>) -> SqlResult<()> {
        let Certainty::Locked(locking) = certainty else { return Ok(()) };
        let is_weak =
            |change: &&Change| self.changes_key(change) && !txn.holds_row(&change.old_key, RowLockMode::KeyWrite);
        let keys = Vec::from_iter(changes.iter().filter(is_weak).map(|change| change.old_key.clone()));
        if !keys.is_empty() {
            Box::pin(locking.lock(txn, &keys, RowLockMode::KeyWrite, false)).await?;
        }
        Ok(())
    }

    pub(super) fn put_new(&self, txn: &Txn, key: Bytes, value: Bytes, row: &[Datum]) -> SqlResult<()> {
        match txn.insert(key, value) {
            Err(kv::Error::AlreadyExists { .. }) => Err(self.duplicate(row)),
            other => Ok(other?),
        }
    }

    /// The constraints that a row does not meet, in PostgreSQL's order. The error is that of a condition whose evaluation has failed.
    pub fn violations<'a>(&'a self, row: &'a [Datum]) -> impl Iterator<Item = (Violation<'a>, Option<SqlError>)> {
        let columns = self.table.columns.iter().zip(row).enumerate();
        let nulls = columns.filter(|(_, (column, value))| !column.nullable && value.is_null());
        let checks = self.checks.iter().map(|check| (Violation::Check(&check.name), check));
        let conditions = checks.chain(self.partition.iter().map(|bound| (Violation::Partition, bound)));
        let failed = conditions.filter_map(move |(violation, check)| match check.holds(row) {
            Ok(true) => None,
            other => Some((violation, other.err())),
        });
        nulls.map(|(at, _)| (Violation::NotNull(at), None)).chain(failed)
    }

    /// 23502 for a NULL where none may be, 23514 for a CHECK that is false and for a row outside of its partition.
    pub fn check_row(&self, row: &[Datum]) -> SqlResult<()> {
        let (table, Some((violation, error))) = (&self.table, self.violations(row).next()) else { return Ok(()) };
        Err(error.unwrap_or_else(|| match violation {
            Violation::NotNull(at) if self.is_rewrite => contains_null(table, at),
            Violation::Check(name) if self.is_rewrite => violated_by_some_row(table, name),
            Violation::NotNull(at) => not_null(table, &table.columns[at].name).with_detail(failing_row(table, row)),
            Violation::Check(name) => {
                let message = format!("new row for relation \"{}\" violates check constraint \"{name}\"", table.name);
                SqlError::new(SqlState::CHECK_VIOLATION, message)
                    .with_detail(failing_row(table, row))
                    .with_table(&table.schema, &table.name)
                    .with_constraint(name)
            }
            Violation::Partition => outside(table, row),
        }))
    }

    /// 23505 for a row whose key exists.
    pub fn duplicate(&self, row: &[Datum]) -> SqlError {
        duplicate(&self.table, row)
    }

    /// 23505 for a row whose values an index has.
    pub fn duplicate_in(&self, index: &IndexCodec, row: &[Datum]) -> SqlError {
        if index.labels().is_some() {
            let key = index.entry(row, &[]).ok().flatten();
            return key.map_or_else(|| self.duplicate(row), |entry| self.duplicate_key(&entry.key));
        }
        let positions = index.form().columns().iter().map(|(at, _)| *at);
        let values: Vec<(usize, &Datum)> = positions.map(|at| (at, &row[at])).collect();
        violated(&self.table, &index.descriptor.name, &values)
    }

    /// What a commit says about a key of this table that exists.
    pub fn duplicate_key(&self, key: &Bytes) -> SqlError {
        let id = proto::keyspace::split_prefix(key).map_or(PRIMARY_INDEX, |(_, _, index, _)| index);
        if let Some(index) = self.indexes.iter().find(|index| index.descriptor.id == id) {
            return match index.values(key) {
                Ok(values) if let Some(labels) = index.labels() => {
                    let shown = |(value, (_, column)): (&Datum, &(usize, crate::codec::key::KeyColumn))| {
                        let mut out = String::new();
                        text::format(value, column.pg_type.plain(), &FormatSettings::default(), &mut out);
                        if value.is_null() { "null".to_owned() } else { out }
                    };
                    let values: Vec<String> = values.iter().zip(index.form().columns()).map(shown).collect();
                    let detail = format!("Key ({})=({}) already exists.", labels.join(", "), values.join(", "));
                    violated(&self.table, &index.descriptor.name, &[]).with_detail(detail)
                }
                Ok(values) => {
                    let positions = index.form().columns().iter().map(|(at, _)| *at);
                    violated(&self.table, &index.descriptor.name, &positions.zip(&values).collect::<Vec<_>>())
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

/// The first of `keys` that has a row, as far as that is to be known now.
async fn existing(txn: &Txn, keys: &[Bytes], certainty: Certainty<'_>) -> SqlResult<Option<usize>> {
    Ok(match (certainty, keys) {
        (Certainty::AtCommit, _) => None,
        (Certainty::Read, [one]) => txn.get(one).await?.map(|_| 0),
        (Certainty::Read, many) => txn.get_many(many).await?.iter().position(Option::is_some),
        (Certainty::Locked(locking), keys) => {
            let rows = locking.lock_new(txn, keys, keys.len()).await?;
            rows.iter().position(|row| row.value.is_some())
        }
    })
}

/// 23502.
pub fn not_null(table: &TableDescriptor, column: &str) -> SqlError {
    SqlError::new(
        SqlState::NOT_NULL_VIOLATION,
        format!("null value in column \"{column}\" of relation \"{}\" violates not-null constraint", table.name),
    )
    .with_table(&table.schema, &table.name)
    .with_column(column)
}

/// 23514 for a row that belongs to another partition.
fn outside(table: &TableDescriptor, row: &[Datum]) -> SqlError {
    let message = format!("new row for relation \"{}\" violates partition constraint", table.name);
    SqlError::new(SqlState::CHECK_VIOLATION, message)
        .with_detail(failing_row(table, row))
        .with_table(&table.schema, &table.name)
}

/// 23502 for rows that have a NULL in a column that is to have none.
pub fn contains_null(table: &TableDescriptor, at: usize) -> SqlError {
    let column = &table.columns[at].name;
    let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
    SqlError::new(SqlState::NOT_NULL_VIOLATION, message).with_table(&table.schema, &table.name).with_column(column)
}

/// 23514 for a stored row that violates a CHECK constraint.
pub fn violated_by_some_row(table: &TableDescriptor, name: &str) -> SqlError {
    let message = format!("check constraint \"{name}\" of relation \"{}\" is violated by some row", table.name);
    SqlError::new(SqlState::CHECK_VIOLATION, message).with_table(&table.schema, &table.name).with_constraint(name)
}

/// A value as messages show it.
pub(super) fn shown(datum: &Datum, column: &catalog::ColumnDescriptor) -> String {
    if datum.is_null() {
        return "null".into();
    }
    let mut out = String::new();
    text::format(datum, column.column_type, &FormatSettings::default(), &mut out);
    if out.chars().count() > SHOWN_ROW {
        out = out.chars().take(SHOWN_ROW).collect::<String>() + "...";
    }
    out
}

/// The detail of an error about a row.
pub fn failing_row(table: &TableDescriptor, row: &[Datum]) -> String {
    let values: Vec<String> = table.visible().map(|(at, column)| shown(&row[at], column)).collect();
    format!("Failing row contains ({}).", values.join(", "))
}

/// 23505 for a row of `table` whose key exists.
pub fn duplicate(table: &TableDescriptor, row: &[Datum]) -> SqlError {
    let values: Vec<(usize, &Datum)> = table.key.iter().map(|at| (*at, &row[*at])).collect();
    violated(table, table.primary_key.as_deref().unwrap_or_default(), &values)
}

fn violated(table: &TableDescriptor, constraint: &str, values: &[(usize, &Datum)]) -> SqlError {
    let names: Vec<_> = values.iter().map(|(at, _)| quoted(&table.columns[*at].name)).collect();
    let values: Vec<String> = values.iter().map(|(at, value)| shown(value, &table.columns[*at])).collect();
    SqlError::new(
        SqlState::UNIQUE_VIOLATION,
        format!("duplicate key value violates unique constraint \"{constraint}\""),
    )
    .with_detail(format!("Key ({})=({}) already exists.", names.join(", "), values.join(", ")))
    .with_table(&table.schema, &table.name)
    .with_constraint(constraint)
}
