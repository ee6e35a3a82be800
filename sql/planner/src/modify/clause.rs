//! The clauses that read a written row: ON CONFLICT, policies, check options and RETURNING.

use std::collections::BTreeMap;

use catalog::error::SqlResult;
use pg::{
    Value, eval, oid,
    tree::{Expr, ExprKind, MERGE_ACTION_ATTNUM, Query, RowCheck, Var},
};

use super::WritePlanner;
use crate::{
    expression::attributes_read,
    plan::{OnConflict, Returning, RowColumn, RowConditions, RowRegisters, Scalar},
    source::PRESENCE,
};

/// `pg_attribute.attnum` of system columns.
pub(super) const CTID: i16 = -1;
pub(super) const XMIN: i16 = -2;
const XMAX: i16 = -4;
pub(super) const TABLE_OID: i16 = -6;

/// Returns the position and new value of each column that an UPDATE changes. `values` has the planned select list of
/// `query`, whose first `width` entries are the new row.
pub(super) fn assignments(query: &Query, values: Vec<Expr>, width: usize) -> Vec<(usize, Scalar)> {
    let is_kept = |at: usize| {
        query.targets[at].expr.kind == ExprKind::Var(Var { relation: 0, attnum: at as i16 + 1, levels_up: 0 })
    };
    let changed = values.into_iter().take(width).enumerate().filter(|(at, _)| !is_kept(*at));
    changed.map(|(at, value)| (at, Scalar::new(value))).collect()
}

impl WritePlanner<'_, '_> {
    /// Allocates registers (value slots) for the columns that `clause` reads from its relation number `relation`.
    /// Returns the registers, and an expression that reads each one, keyed by attribute number.
    fn allocate_row_registers(&mut self, clause: &Query, relation: usize) -> (RowRegisters, BTreeMap<i16, Expr>) {
        let read_attnums = attributes_read(clause, relation);
        let columns = &clause.relations[relation].columns;
        let user_columns = (1..).zip(columns).map(|(attnum, column)| {
            (attnum, RowColumn::Column(attnum as usize - 1), column.name.as_str(), column.ty, column.typmod)
        });
        let system = [
            (TABLE_OID, RowColumn::TableOid, "tableoid", oid::OID, -1),
            (CTID, RowColumn::Ctid, "ctid", oid::TID, -1),
            (XMIN, RowColumn::Xmin, "xmin", oid::XID, -1),
            (XMAX, RowColumn::Xmax, "xmax", oid::XID, -1),
        ];

        let alias = if relation == 0 { &self.relation.alias } else { &clause.relations[relation].name };
        let reads_virtual = self.planner.state().reads_virtual_column(clause, relation);
        let mut registers = Vec::new();
        let mut exprs = BTreeMap::new();
        for (attnum, column, name, type_oid, typmod) in user_columns.chain(system) {
            let is_input = match column {
                RowColumn::Column(_) => reads_virtual || read_attnums.contains(&0),
                other => reads_virtual && other == RowColumn::TableOid,
            };
            if is_input || read_attnums.contains(&attnum) {
                let register = self.planner.state().named_column(type_oid, alias, name.to_owned());
                registers.push((register, column));
                exprs.insert(attnum, eval::column(register, type_oid, typmod));
            }
        }
        (registers, exprs)
    }

    /// Like `allocate_row_registers`, for the row OLD or NEW of RETURNING, which may be missing.
    fn allocate_optional_row(&mut self, clause: &Query, relation: usize) -> (RowRegisters, BTreeMap<i16, Expr>) {
        if attributes_read(clause, relation).is_empty() {
            return Default::default();
        }
        let (mut registers, mut exprs) = self.allocate_row_registers(clause, relation);
        let presence = self.planner.state().named_column(oid::BOOL, &clause.relations[relation].name, "exists");
        registers.push((presence, RowColumn::Presence));
        exprs.insert(PRESENCE, eval::column(presence, oid::BOOL, -1));
        (registers, exprs)
    }

    /// Plans the RETURNING clause. `carried` are the values that it reads from other tables, as in `UPDATE … FROM`.
    pub(super) fn plan_returning(&mut self, carried: Vec<Expr>) -> SqlResult<Option<Returning>> {
        let Some(clause) = self.write.returning.as_deref() else { return Ok(None) };

        let (row, mut exprs) = self.allocate_row_registers(clause, 0);
        let mut action = None;
        if attributes_read(clause, 0).contains(&MERGE_ACTION_ATTNUM) {
            let register = self.planner.state().named_column(oid::TEXT, &self.relation.alias, "merge_action");
            exprs.insert(MERGE_ACTION_ATTNUM, eval::column(register, oid::TEXT, -1));
            action = Some(register);
        }

        let [(old, old_exprs), (new, new_exprs)] = [1, 2].map(|relation| self.allocate_optional_row(clause, relation));
        let rows = vec![exprs, old_exprs, new_exprs, (1..).zip(carried).collect()];
        let targets = self.planner.plan_clause(clause, rows)?.targets.into_iter();
        let columns = targets.map(|value| (self.planner.state().new_column(value.ty), Scalar::new(value))).collect();
        Ok(Some(Returning { row, old, new, action, columns }))
    }

    pub(super) fn plan_on_conflict(&mut self) -> SqlResult<Option<OnConflict>> {
        let Some(conflict) = &self.write.on_conflict else { return Ok(None) };
        let Some(update) = &conflict.update else { return Ok(Some(OnConflict::Nothing)) };
        let mut query = Query::clone(update);
        // For the columns that SET does not assign, replace the new value by NULL, so that their old values need not be
        // loaded.
        let values = query.targets.iter().map(|target| target.expr.clone()).collect();
        let assigned = Vec::from_iter(assignments(&query, values, self.write.width).into_iter().map(|(at, _)| at));
        for (_, target) in query.targets.iter_mut().enumerate().filter(|(at, _)| !assigned.contains(at)) {
            target.expr.kind = ExprKind::Const(Value::Null);
        }

        let [(existing, existing_exprs), (excluded, excluded_exprs)] =
            [0, 1].map(|relation| self.allocate_row_registers(&query, relation));
        let clause = self.planner.plan_clause(&query, vec![existing_exprs, excluded_exprs])?;
        let assignments = assigned.into_iter().map(|at| (at, Scalar::new(clause.targets[at].clone()))).collect();
        Ok(Some(OnConflict::Update { existing, excluded, condition: clause.filter.map(Scalar::new), assignments }))
    }

    pub(super) fn plan_policies(&mut self) -> SqlResult<Vec<(RowCheck, RowConditions)>> {
        let write = self.write;
        write.policies.iter().map(|(check, clause)| Ok((*check, self.plan_row_conditions(clause)?))).collect()
    }

    pub(super) fn plan_view_checks(&mut self) -> SqlResult<Option<RowConditions>> {
        let write = self.write;
        write.view_check.as_deref().map(|clause| self.plan_row_conditions(clause)).transpose()
    }

    fn plan_row_conditions(&mut self, clause: &Query) -> SqlResult<RowConditions> {
        let (row, exprs) = self.allocate_row_registers(clause, 0);
        let names = clause.targets.iter().map(|target| &target.name);
        let conditions = self.planner.plan_clause(clause, vec![exprs])?.targets.into_iter().map(Scalar::new);
        Ok(RowConditions { row, conditions: names.cloned().zip(conditions).collect() })
    }
}
