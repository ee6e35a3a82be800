//! Fetches the long values that a key plan reads ([`table::toast`]). The others stay pointers, which an UPDATE writes
//! back as they are.

use bytes::Bytes;
use catalog::{
    error::{SqlResult, SqlState},
    types::{Datum, FormatSettings},
};
use kv::Txn;
use scalar::Env;
use table::{
    codec::Pointers,
    read::long_values::Detoaster,
    toast::{has_pointers, needs_detoast},
    write::{Target, target::Change},
};

use super::{ModifyPlan, ReadPlan, Selection, returning::mark, run::passes_filter};

/// A row that a statement has found by its key.
#[derive(Clone)]
pub(super) struct DecodedRow {
    pub key: Bytes,
    /// The row's columns. A long value that the statement does not read is a [`Datum::Toasted`].
    pub datums: Vec<Datum>,
    pub pointers: Pointers,
}

/// Which rows a statement selects, and which of their columns it reads.
#[derive(Clone, Copy)]
pub(super) struct RowSelector<'a> {
    pub target: &'a Target,
    pub selection: &'a Selection,
    needed_columns: &'a [bool],
}

impl ReadPlan {
    pub(super) fn selector(&self) -> RowSelector<'_> {
        RowSelector { target: &self.target, selection: &self.selection, needed_columns: &self.needed_columns }
    }

    /// Returns whether the statement reads a long value of the stored row `value`.
    pub(crate) fn needs_detoast(&self, value: &[u8]) -> SqlResult<bool> {
        self.selector().needs_detoast(value)
    }
}

impl ModifyPlan {
    pub(super) fn selector(&self) -> RowSelector<'_> {
        RowSelector { target: &self.target, selection: &self.selection, needed_columns: &self.needed_columns }
    }
}

impl<'a> RowSelector<'a> {
    pub fn detoaster(self, txn: &'a Txn) -> Detoaster<'a> {
        Detoaster { txn, table: &self.target.table, wanted_columns: Some(self.needed_columns) }
    }

    /// Returns whether the statement reads a long value of the stored row `value`.
    pub fn needs_detoast(self, value: &[u8]) -> SqlResult<bool> {
        needs_detoast(&self.target.table, value, Some(self.needed_columns))
    }

    /// Decodes a row that has the long values that the statement reads.
    pub fn decode(self, key: Bytes, value: &Bytes) -> SqlResult<DecodedRow> {
        let datums = self.target.codec.decode_keeping_pointers(&key, value)?;
        Ok(DecodedRow { key, datums, pointers: Pointers::of_row(value)? })
    }

    /// Decodes a row that `txn` has read or locked, and fetches the long values that the statement reads.
    pub async fn fetch(self, txn: &Txn, key: Bytes, mut value: Bytes) -> SqlResult<DecodedRow> {
        if has_pointers(&value) {
            value = Box::pin(self.detoaster(txn).row(value)).await?;
        }
        self.decode(key, &value)
    }

    /// Removes the first stored rows from `pending_rows`, and returns them with the long values that the statement
    /// reads; see [`Detoaster::batch`].
    pub async fn next_batch(self, txn: &Txn, pending_rows: &mut Vec<(Bytes, Bytes)>) -> SqlResult<Vec<(Bytes, Bytes)>> {
        if !pending_rows.iter().any(|(_, value)| has_pointers(value)) {
            return Ok(std::mem::take(pending_rows));
        }
        Box::pin(self.detoaster(txn).batch(pending_rows)).await
    }

    /// Removes the stored rows with long values that the filter rejects without reading one of those.
    pub fn discard_rejected_rows(self, rows: &mut Vec<(Bytes, Bytes)>, env: &Env<'_>) {
        if self.selection.filter.is_some() {
            rows.retain(|(key, value)| !(has_pointers(value) && self.rejects_stored_row(key, value, env)));
        }
    }

    /// An error rejects nothing, so that it is raised in the row's turn.
    fn rejects_stored_row(self, key: &[u8], value: &Bytes, env: &Env<'_>) -> bool {
        let Some(filter) = &self.selection.filter else { return false };
        let Ok(row) = self.target.codec.decode_keeping_pointers(key, value) else { return false };

        let mut tested_columns = vec![false; row.len()];
        mark(filter, &mut tested_columns);
        if row.iter().zip(tested_columns).any(|(datum, is_tested)| is_tested && matches!(datum, Datum::Toasted(_))) {
            return false;
        }
        matches!(passes_filter(self.selection, &Env { row: &row, ..*env }), Ok(false))
    }
}

/// Fetches the long values that the updated rows keep, if a row violates NOT NULL or CHECK. The error's detail shows the
/// start of each value.
pub(super) async fn fetch_values_of_failing_rows(
    target: &Target,
    txn: &Txn,
    changes: &mut [Change],
    settings: &FormatSettings,
) -> SqlResult<()> {
    for change in changes {
        let Err(error) = target.check_row(&change.row, settings) else { continue };
        if ![SqlState::NOT_NULL_VIOLATION, SqlState::CHECK_VIOLATION].contains(&error.sqlstate) {
            continue;
        }

        let detoaster = Detoaster { txn, table: &target.table, wanted_columns: None };
        let value = detoaster.row(target.codec.value(&change.row)?).await?;
        let whole_row = target.codec.decode(&change.old_key, &value)?;
        for (datum, whole_datum) in change.row.iter_mut().zip(whole_row) {
            if matches!(datum, Datum::Toasted(_)) {
                *datum = whole_datum;
            }
        }
    }
    Ok(())
}
