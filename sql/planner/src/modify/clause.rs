//! The clauses that read a written row: ON CONFLICT, policies, check options and RETURNING.

use std::collections::BTreeMap;

use catalog::error::{SqlError, SqlResult};
use pg::{
    RowCheck, Value, eval, oid,
    tree::{Expr, ExprKind, FromItem, MERGE_ACTION_ATTNUM, Query, Var},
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
    /// Returns the registers, and an expression that reads each one, keyed by attribute number. `table_oid` is the
    /// attribute number by which the clause refers to `tableoid`.
    fn allocate_row_registers(
        &mut self,
        clause: &Query,
        relation: usize,
        table_oid: i16,
    ) -> (RowRegisters, BTreeMap<i16, Expr>) {
        let (read, columns) = (attributes_read(clause, relation), &clause.relations[relation].columns);
        let user_columns = (1..).zip(columns).map(|(attnum, column)| {
            (attnum, RowColumn::Column(attnum as usize - 1), column.name.as_str(), column.ty, column.typmod)
        });
        let system = [
            (table_oid, RowColumn::TableOid, "tableoid", oid::OID, -1),
            (CTID, RowColumn::Ctid, "ctid", oid::TID, -1),
            (XMIN, RowColumn::Xmin, "xmin", oid::XID, -1),
            (XMAX, RowColumn::Xmax, "xmax", oid::XID, -1),
        ];
        let alias = if relation == 0 { &self.relation.alias } else { &clause.relations[relation].name };
        let reads_virtual = self.planner.state().reads_virtual_column(clause, relation);
        let (mut registers, mut exprs) = (Vec::new(), BTreeMap::new());
        for (attnum, column, name, type_oid, typmod) in user_columns.chain(system) {
            let is_input = match column {
                RowColumn::Column(_) => reads_virtual || read.contains(&0),
                other => reads_virtual && other == RowColumn::TableOid,
            };
            if is_input || read.contains(&attnum) {
                let register = self.planner.state().named_column(type_oid, alias, name);
                registers.push((register, column));
                exprs.insert(attnum, eval::column(register, type_oid, typmod));
            }
        }
        if let Some(value) = exprs.get(&table_oid).cloned() {
            exprs.insert(TABLE_OID, value);
        }
        (registers, exprs)
    }

    /// Like `allocate_row_registers`, for the row OLD or NEW of RETURNING, which may be missing.
    fn allocate_optional_row(&mut self, clause: &Query, relation: usize) -> (RowRegisters, BTreeMap<i16, Expr>) {
        if relation >= clause.relations.len() {
            return Default::default();
        }
        let (mut registers, mut exprs) = self.allocate_row_registers(clause, relation, TABLE_OID);
        let presence = self.planner.state().named_column(oid::BOOL, &clause.relations[relation].name, "exists");
        registers.push((presence, RowColumn::Presence));
        exprs.insert(PRESENCE, eval::column(presence, oid::BOOL, -1));
        (registers, exprs)
    }

    /// Plans the RETURNING clause. `carried` are the values that it reads from other tables, as in `UPDATE … FROM`. The
    /// SQL analyser numbers `tableoid` and these values as extra columns after the written row's last column.
    /// The clause's second and third relation, if it has them, are OLD and NEW.
    pub(super) fn plan_returning(&mut self, carried: Vec<Expr>) -> SqlResult<Option<Returning>> {
        let Some(clause) = self.write.returning.as_deref() else { return Ok(None) };
        let next = clause.relations[0].columns.len() as i16 + 1;
        let (table_oid, first_carried) =
            match self.has_table_oid() || (carried.is_empty() && attributes_read(clause, 0).contains(&next)) {
                true => (next, next + 1),
                false => (TABLE_OID, next),
            };
        let (row, mut exprs) = self.allocate_row_registers(clause, 0, table_oid);
        exprs.extend((first_carried..).zip(carried));
        let reads_action = attributes_read(clause, 0).contains(&MERGE_ACTION_ATTNUM);
        let action =
            reads_action.then(|| self.planner.state().named_column(oid::TEXT, &self.relation.alias, "merge_action"));
        exprs.extend(action.map(|register| (MERGE_ACTION_ATTNUM, eval::column(register, oid::TEXT, -1))));
        let [(old, old_exprs), (new, new_exprs)] = [1, 2].map(|relation| self.allocate_optional_row(clause, relation));
        let targets = self.planner.plan_clause(clause, vec![exprs, old_exprs, new_exprs])?.targets.into_iter();
        let columns = targets.map(|value| (self.planner.state().new_column(value.ty), Scalar::new(value))).collect();
        Ok(Some(Returning { row, old, new, action, columns }))
    }

    pub(super) fn plan_on_conflict(&mut self) -> SqlResult<Option<OnConflict>> {
        let Some(conflict) = &self.write.on_conflict else { return Ok(None) };
        let Some(update) = &conflict.update else { return Ok(Some(OnConflict::Nothing)) };
        let mut query = self.source_query(update).clone();
        let (&[_, FromItem::Relation(proposed)], None) = (&query.from[..], conflict.select) else {
            return Err(SqlError::unsupported("ON CONFLICT DO SELECT"));
        };
        // For the columns that SET does not assign, replace the new value by NULL, so that their old values need not be
        // loaded.
        let values = query.targets.iter().map(|target| target.expr.clone()).collect();
        let assigned = Vec::from_iter(assignments(&query, values, self.write.width).into_iter().map(|(at, _)| at));
        for (_, target) in query.targets.iter_mut().enumerate().filter(|(at, _)| !assigned.contains(at)) {
            target.expr.kind = ExprKind::Const(Value::Null);
        }
        let mut rows = vec![BTreeMap::new(); query.relations.len()];
        let (existing, excluded);
        (existing, rows[0]) = self.allocate_row_registers(&query, 0, TABLE_OID);
        (excluded, rows[proposed]) = self.allocate_row_registers(&query, proposed, TABLE_OID);
        let clause = self.planner.plan_clause(&query, rows)?;
        let assignments = assigned.into_iter().map(|at| (at, Scalar::new(clause.targets[at].clone()))).collect();
        Ok(Some(OnConflict::Update { existing, excluded, condition: clause.filter.map(Scalar::new), assignments }))
    }

    pub(super) fn plan_policies(&mut self, query: &Query) -> SqlResult<Vec<(RowCheck, RowConditions)>> {
        let mut policies = Vec::new();
        for check in [RowCheck::Inserted, RowCheck::Updated, RowCheck::BeforeUpdate, RowCheck::BeforeDelete] {
            let Some(clause) = check.of(query) else { continue };
            policies.push((check, self.plan_row_conditions(clause, clause.targets.iter().map(|target| &target.name))?));
        }
        Ok(policies)
    }

    pub(super) fn plan_view_checks(&mut self) -> SqlResult<Option<RowConditions>> {
        let write = self.write;
        let Some(check) = &write.view_check else { return Ok(None) };
        // The SQL analyser does not say of which table the row is.
        let mut query = Query::clone(&check.query);
        query.relations[0].oid = write.table;
        self.plan_row_conditions(&query, check.views.iter()).map(Some)
    }

    fn plan_row_conditions<'n>(
        &mut self,
        clause: &Query,
        names: impl Iterator<Item = &'n String>,
    ) -> SqlResult<RowConditions> {
        let (row, exprs) = self.allocate_row_registers(clause, 0, TABLE_OID);
        let conditions = self.planner.plan_clause(clause, vec![exprs])?.targets.into_iter().map(Scalar::new);
        Ok(RowConditions { row, conditions: names.cloned().zip(conditions).collect() })
    }
}
