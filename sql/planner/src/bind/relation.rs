//! Binds the individual relations in FROM: tables, subqueries, WITH references, VALUES and functions.

use std::rc::Rc;

use catalog::{
    Table,
    error::{SqlError, SqlResult, sql_bail},
};
use pg::{
    Value, oid,
    tree::{self, Expr, ExprKind, FromFunction, Query, Relation},
};

use super::{
    Binder,
    from::OuterJoinContext,
    scope::{CTID, ROW_KEY, RelationScope, TABLE_OID, XMIN, column_name},
};
use crate::{
    access::{AccessCatalog, TableRelation},
    expression::boolean,
    join::{DerivedRelation, DerivedSource, JoinTree},
    logical::{DerivedTable, FunctionCalls, QueryBlock, RowMark, derived_unique_keys, one_row, with_placeholders},
    plan::{ColumnId, Scalar, ScanColumn, SystemRelation, SystemScan, TableSample},
};

/// `xmin` of the rows of system tables (PostgreSQL's `FrozenTransactionId`).
const FROZEN_TRANSACTION: u32 = 2;

/// A bound FROM item that is not a table.
#[allow(clippy::large_enum_variant)]
pub(super) enum NonTableSource {
    /// A subquery, which may be pulled up.
    Block(QueryBlock),
    /// A relation that is never pulled up, such as a function call, with the registers (value slots) of its columns.
    Leaf(JoinTree, Vec<ColumnId>),
}

impl Binder<'_, '_> {
    /// Binds the FROM item with the index `at` in `query.relations`, and brings its columns into scope.
    pub(super) fn bind_relation(
        &mut self,
        query: &Query,
        at: usize,
        position: OuterJoinContext,
    ) -> SqlResult<JoinTree> {
        let relation = &query.relations[at];
        let mark = query.row_marks.iter().find(|mark| mark.relation == at);
        let source = self.bind_source(relation)?;
        let origin = if let Some(NonTableSource::Block(block)) = &source { block.origin.clone() } else { None };
        let (mut tree, values) = match source {
            Some(NonTableSource::Block(block)) => self.bind_subquery(block, &relation.name, position, mark.is_some()),
            Some(NonTableSource::Leaf(tree, columns)) => {
                (self.with_target(tree, &relation.name), self.column_exprs(&columns))
            }
            None => {
                let (mut tree, mut scope) = match self.state.readable_table(relation.oid) {
                    Some(table) if !pg::oids::is_system(relation.oid) => self.bind_stored_table(relation, table)?,
                    _ => self.bind_system_table(relation)?,
                };

                if let (Some(&tree::RowMark { strength, wait, .. }), Some(table)) = (mark, &scope.table) {
                    self.level.row_marks.push(RowMark { table: table.clone(), strength, wait });
                }
                if let (Some(_), JoinTree::System(SystemScan { relation: SystemRelation::Sequence(sequence), .. })) =
                    (mark, &tree)
                {
                    sql_bail!(WRONG_OBJECT_TYPE, "cannot lock rows in sequence \"{}\"", sequence.name);
                }

                scope.virtual_columns = self.state.virtual_columns(relation.oid)?;
                scope.presence = scope.column(TABLE_OID).filter(|_| position.is_nullable).cloned();
                self.level.relations[at] = scope;
                match &mut tree {
                    JoinTree::Table(table) => table.security = self.bind_exprs(&relation.policies)?,
                    _ if relation.policies.is_empty() => {}
                    _ => return Err(SqlError::internal("policies of no stored table")),
                }
                return Ok(tree);
            }
        };

        let mut scope = RelationScope::new(relation, (1..=i16::MAX).zip(values));
        scope.origin = origin;
        scope.virtual_columns = self.state.virtual_columns(tree::row_table(relation))?;
        if position.is_nullable {
            let presence = self.state.new_column(oid::BOOL);
            scope.presence = Some(self.state.column_expr(presence));
            tree = with_placeholders(tree, vec![(presence, boolean(true))]);
        }
        self.level.relations[at] = scope;
        Ok(tree)
    }

    /// Binds a FROM item that is a subquery, WITH reference, VALUES list or function. Returns `None` for a table or
    /// sequence.
    fn bind_source(&mut self, relation: &Relation) -> SqlResult<Option<NonTableSource>> {
        Ok(Some(if let Some(reference) = &relation.cte {
            self.bind_cte_reference(relation, reference)?
        } else if let Some(query) = &relation.subquery {
            NonTableSource::Block(QueryBlock { is_barrier: relation.is_barrier, ..self.bind_query(query)? })
        } else if let Some(rows) = &relation.values {
            self.bind_values(relation, rows)?
        } else if let Some(function) = &relation.function {
            self.bind_functions(relation, function)?
        } else {
            return Ok(None);
        }))
    }

    fn bind_values(&mut self, relation: &Relation, rows: &[Vec<Expr>]) -> SqlResult<NonTableSource> {
        let mut rows = rows.iter().map(|row| self.bind_exprs(row)).collect::<SqlResult<Vec<_>>>()?;
        let columns = self.new_columns(relation);
        if rows.len() != 1 {
            let tree = self.add_derived_relation(DerivedTable::Values(columns.clone(), rows));
            return Ok(NonTableSource::Leaf(tree, columns));
        }

        let projection = columns.iter().copied().zip(rows.remove(0)).collect();
        Ok(NonTableSource::Block(QueryBlock { projection, ..QueryBlock::new(one_row(), columns) }))
    }

    fn bind_functions(&mut self, relation: &Relation, function: &FromFunction) -> SqlResult<NonTableSource> {
        if let Some(body) = pg::fold::inline_set_function(relation, self.state.request.runtime)? {
            self.state.inlined_mentions.extend(pg::tree::RelationMention::all_in(&body));
            return self.bind_query(&body).map(NonTableSource::Block);
        }

        let mut calls = Vec::new();
        let mut definitions = relation.columns.iter();
        for (call, width) in &function.calls {
            calls.push((self.bind_expr(call)?, definitions.by_ref().take(*width).cloned().collect()));
        }

        let columns = self.new_columns(relation);
        let functions = FunctionCalls {
            alias: relation.name.clone(),
            calls,
            columns: columns.clone(),
            is_nested: self.outer_levels.len() > 1,
        };
        Ok(NonTableSource::Leaf(self.add_derived_relation(DerivedTable::Functions(functions)), columns))
    }

    fn bind_stored_table(&mut self, relation: &Relation, table: Table) -> SqlResult<(JoinTree, RelationScope)> {
        let sample = relation.tablesample.as_ref().map(|sample| self.bind_table_sample(sample)).transpose()?;

        let registers = self.new_columns(relation);
        let mut scope = RelationScope::new(relation, (1..=i16::MAX).zip(self.column_exprs(&registers)));
        let mut columns: Vec<_> =
            registers.into_iter().zip(table.visible().map(|(at, _)| ScanColumn::Column(at))).collect();

        for (column, number, name, type_oid) in [
            (ScanColumn::Ctid, Some(CTID), "ctid", oid::TID),
            (ScanColumn::Xmin, Some(XMIN), "xmin", oid::XID),
            (ScanColumn::TableOid, Some(TABLE_OID), "tableoid", oid::OID),
            (ScanColumn::RowKey, Some(ROW_KEY), "row_key", oid::BYTEA),
            (ScanColumn::RowValue, None, "row_value", oid::BYTEA),
        ] {
            let register = self.state.named_column(type_oid, &relation.name, name);
            if let Some(number) = number {
                scope.set_column(number, self.state.column_expr(register));
            }
            columns.push((register, column));
        }

        let alias = self.state.unique_alias(&relation.name, columns.iter().map(|(register, _)| *register));
        let target = self.state.new_target(&relation.name);
        let table = TableRelation { table, alias, target, only: relation.only, columns, security: Vec::new(), sample };
        scope.table = Some(table.clone());
        Ok((JoinTree::Table(table), scope))
    }

    fn bind_table_sample(&mut self, sample: &tree::TableSample) -> SqlResult<TableSample> {
        let [percentage] = &sample.args[..] else {
            return Err(SqlError::unsupported("a method of TABLESAMPLE other than SYSTEM and BERNOULLI"));
        };
        let percentage = Scalar::new(self.bind_expr(percentage)?);
        let seed = self.bind_optional(&sample.repeatable)?.map(Scalar::new);
        Ok(TableSample { handler: sample.handler, percentage, seed })
    }

    fn bind_system_table(&mut self, relation: &Relation) -> SqlResult<(JoinTree, RelationScope)> {
        let system = if pg::oids::is_system(relation.oid) {
            self.state.names().relation(relation.oid).and_then(|row| {
                let schema = self.state.names().schema(row.namespace)?.name.clone();
                Some(SystemRelation::Table { oid: relation.oid, schema, name: row.name.clone() })
            })
        } else {
            self.state.request.catalog.sequence(relation.oid).cloned().map(SystemRelation::Sequence)
        };
        let system = system.ok_or_else(|| SqlError::unsupported(format_args!("reading \"{}\"", relation.name)))?;
        if relation.tablesample.is_some() {
            return Err(SqlError::unsupported("TABLESAMPLE of a system table"));
        }

        let mut registers = self.new_columns(relation);
        let mut scope = RelationScope::new(relation, (1..=i16::MAX).zip(self.column_exprs(&registers)));
        for number in TABLE_OID + 1..=XMIN {
            let value = Value::Oid(if number == XMIN { FROZEN_TRANSACTION } else { 0 });
            let type_oid = if number % 2 == 0 { oid::XID } else { oid::CID };
            scope.set_column(number, Expr::new(ExprKind::Const(value), type_oid));
        }

        let mut names = Vec::from_iter(relation.columns.iter().map(|column| column.name.clone()));
        for (number, name, type_oid) in [(TABLE_OID, "tableoid", oid::OID), (CTID, "ctid", oid::TID)] {
            let register = self.state.named_column(type_oid, &relation.name, name);
            scope.set_column(number, self.state.column_expr(register));
            registers.push(register);
            names.push(name.to_owned());
        }

        let alias = relation.name.clone();
        let target = self.state.new_target(&alias);
        let columns = registers.into_iter().zip(names).collect();
        let is_through_view = relation.permissions.check_as.is_some();
        let scan = SystemScan {
            relation: system,
            is_through_view,
            alias,
            target,
            columns,
            keys: Vec::new(),
            is_visible_only: false,
            filter: Vec::new(),
        };
        Ok((JoinTree::System(scan), scope))
    }

    /// Allocates a register (a value slot of the executor) for each column of a relation.
    pub(super) fn new_columns(&mut self, relation: &Relation) -> Vec<ColumnId> {
        let columns = relation.columns.iter().enumerate();
        columns
            .map(|(at, column)| {
                self.state.named_column(column.ty, &relation.name, column_name(relation, at).to_owned())
            })
            .collect()
    }

    pub(super) fn column_exprs(&self, columns: &[ColumnId]) -> Vec<Expr> {
        columns.iter().map(|column| self.state.column_expr(*column)).collect()
    }

    /// Lets advice refer to `tree` by `alias`, if it is a derived relation that has no such name yet.
    pub(super) fn with_target(&mut self, mut tree: JoinTree, alias: &str) -> JoinTree {
        if let JoinTree::Derived(relation) = &mut tree
            && relation.target.is_none()
        {
            relation.target = Some(self.state.new_target(alias));
        }
        tree
    }

    /// Registers a relation that is planned separately, and returns its leaf for the join tree.
    pub(super) fn add_derived_relation(&mut self, derived: DerivedTable) -> JoinTree {
        let mut usage = self.usage();
        usage.derived(&derived);

        let relation = DerivedRelation {
            source: DerivedSource::Subquery { id: self.state.derived.len(), pushable: Vec::new() },
            target: None,
            columns: derived.columns().to_vec(),
            outer_columns: usage.outer_columns(),
            is_volatile: usage.is_volatile,
            unique_keys: derived_unique_keys(&derived),
        };
        self.state.derived.push(Rc::new(derived));
        JoinTree::Derived(relation)
    }
}
