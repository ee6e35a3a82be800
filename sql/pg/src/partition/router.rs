//! Tuple routing: finds the partition in which a new row belongs. It uses the same bounds and comparisons as partition
//! pruning.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use rupg_common::{Error, Object, Result, SqlState};
use rupg_types::Value;

use super::PartitionBounds;
use crate::{
    Runtime,
    catalog::{Catalog, Relation, RelationKind},
    eval::{self, ColumnId, RowEnvironment, Scalar},
    oids,
    redaction::Redaction,
    tree::{Expr, ExprKind},
};

/// The maximum number of bytes of a value that an error message shows, as in PostgreSQL.
const MAX_SHOWN_BYTES: usize = 64;

/// Finds the partitions of one statement's new rows.
#[derive(Default)]
pub struct PartitionRouter {
    /// The cached routing data, by the oid of the partitioned table.
    levels: BTreeMap<u32, PartitionDispatch>,
}

/// A partitioned table with its direct partitions.
struct PartitionDispatch {
    bounds: Arc<PartitionBounds>,
    /// The [routing keys](PartitionBounds::routing_keys), evaluated over a row in the table's column order.
    keys: Vec<Scalar>,
}

/// Compiles an expression of a partition key, for a row in the column order of its table.
fn compile_key(mut key: Expr) -> Scalar {
    key.each_mut(0, &mut |part, _| {
        if let ExprKind::Var(var) = &part.kind {
            let position = u32::from(var.attnum.unsigned_abs()).saturating_sub(1);
            *part = eval::column(ColumnId(position), part.ty, part.typmod);
        }
        false
    });
    Scalar::new(key)
}

impl PartitionDispatch {
    fn new(table: u32, catalog: &dyn Catalog) -> Result<Self> {
        let bounds = catalog.partition_bounds(table)?.ok_or_else(|| Error::internal("a table has no partition key"))?;
        Ok(PartitionDispatch { keys: bounds.routing_keys().map(compile_key).collect(), bounds })
    }

    fn eval_key(&self, row: &[Value], runtime: &Runtime<'_>) -> Result<Vec<Value>> {
        self.keys.iter().map(|key| key.eval(&mut RowEnvironment::new(row, &[], runtime))).collect()
    }

    fn find_partition(&self, key: &[Value]) -> Result<Option<u32>> {
        Ok(self.bounds.find_partition(key)?.map(|at| self.bounds.partitions[at]))
    }
}

impl PartitionRouter {
    /// Returns the oid of the leaf partition for a row of `table`, and the row in that partition's column order. Fails
    /// with 23514 if no partition accepts the row.
    pub fn route(&mut self, table: u32, mut row: Vec<Value>, runtime: &Runtime<'_>) -> Result<(u32, Vec<Value>)> {
        runtime.activate();
        let mut table = relation(table, runtime)?;
        self.check_ancestors(&table, &row, runtime)?;

        while table.kind == RelationKind::Partitioned {
            let level = self.dispatch_for(table.oid, runtime)?;
            let key = level.eval_key(&row, runtime)?;
            let Some(partition) = level.find_partition(&key)? else {
                let columns = &level.bounds.label;
                let value = |key: &Expr| compile_key(key.clone()).eval(&mut RowEnvironment::new(&row, &[], runtime));
                let key = level.bounds.keys.iter().map(value).collect::<Result<Vec<_>>>()?;
                let values = format_key_values(level.bounds.keys.iter().map(|key| key.ty), &key, runtime)?;
                let message = format!("no partition of relation \"{}\" found for row", table.name);
                let detail = format!("Partition key of the failing row contains ({columns}) = ({values}).");
                return Err(check_violation_error(&table, message, detail, runtime));
            };

            let partition = relation(partition, runtime)?;
            row = reorder_columns(row, &table, &partition);
            table = partition;
        }
        Ok((table.oid, row))
    }

    /// Checks a row against the partition constraint of `table`. Fails with 23514 if routing the row from the root of
    /// the partition tree would not lead to `table`.
    fn check_ancestors(&mut self, table: &Arc<Relation>, row: &[Value], runtime: &Runtime<'_>) -> Result<()> {
        let mut child = Arc::clone(table);
        while let Some(parent_oid) = child.parents.first().copied().filter(|_| child.is_partition) {
            let parent = relation(parent_oid, runtime)?;
            let level = self.dispatch_for(parent_oid, runtime)?;
            let routed_to =
                level.find_partition(&level.eval_key(&reorder_columns(row.to_vec(), table, &parent), runtime)?)?;

            // The parent's bounds lack a partition that is being detached.
            if routed_to != Some(child.oid) && level.bounds.partitions.contains(&child.oid) {
                let values = format_key_values(table.columns.iter().map(|column| column.ty), row, runtime)?;
                let message = format!("new row for relation \"{}\" violates partition constraint", table.name);
                let detail = format!("Failing row contains ({values}).");
                return Err(check_violation_error(table, message, detail, runtime));
            }
            child = parent;
        }
        Ok(())
    }

    fn dispatch_for(&mut self, table: u32, runtime: &Runtime<'_>) -> Result<&PartitionDispatch> {
        Ok(match self.levels.entry(table) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(slot) => slot.insert(PartitionDispatch::new(table, &**runtime.catalog())?),
        })
    }
}

fn relation(oid: u32, runtime: &Runtime<'_>) -> Result<Arc<Relation>> {
    let found = runtime.catalog().relation(oid);
    found.ok_or_else(|| Error::internal(format!("cache lookup failed for relation {oid}")))
}

/// Reorders a row's columns for another table of the same partition tree.
fn reorder_columns(mut row: Vec<Value>, from: &Relation, to: &Relation) -> Vec<Value> {
    if from.columns.iter().map(|column| &column.name).eq(to.columns.iter().map(|column| &column.name)) {
        return row;
    }
    let positions =
        to.columns.iter().map(|column| from.columns.iter().position(|candidate| candidate.name == column.name));
    let mut take = |at: usize| Some(std::mem::replace(row.get_mut(at)?, Value::Null));
    positions.map(|at| at.and_then(&mut take).unwrap_or(Value::Null)).collect()
}

fn format_key_values(types: impl Iterator<Item = u32>, values: &[Value], runtime: &Runtime<'_>) -> Result<String> {
    let mut texts = Vec::new();
    for (key_type, value) in types.zip(values) {
        let mut text = if value.is_null() { "null".to_owned() } else { runtime.output(key_type, value)? };
        if text.len() > MAX_SHOWN_BYTES {
            text.replace_range(text.floor_char_boundary(MAX_SHOWN_BYTES).., "...");
        }
        texts.push(text);
    }
    Ok(texts.join(", "))
}

/// Returns error 23514, whose `detail` shows values of a row of `table`.
fn check_violation_error(table: &Relation, message: String, detail: String, runtime: &Runtime<'_>) -> Error {
    let schema = runtime.catalog().schema(table.namespace).map(|schema| schema.name.clone()).unwrap_or_default();
    let error = Error::new(SqlState::CHECK_VIOLATION, message).with_detail(detail);
    let error = error.with_object(Object::Schema, schema).with_object(Object::Table, table.name.clone());
    let redaction =
        if oids::is_user_defined(table.oid) { Redaction::for_table(table.oid) } else { Redaction::SUPERUSERS_ONLY };
    redaction.attach_to(error)
}
