//! COPY FROM as one INSERT, to which no rules apply. It reads the copied rows as a transition table.

use std::sync::Arc;

use pg::{
    Error, Result, Value,
    ast::Node,
    catalog::Relation as Table,
    oid, pg_error,
    tree::{
        self, Assignment, Case, Column, CteRef, Expr, ExprKind, FromItem, FuncForm, Modify, Overriding, Permissions,
        Query, Relation, Var, WriteKind,
    },
};

use crate::{
    Analysis, Analyzer, Coercion, ExpressionScope, Place,
    rewrite::renumber,
    scope::{subquery_relation, table_relation},
};

/// What COPY FROM inserts.
#[derive(Clone, Copy, Debug)]
pub struct CopyFrom<'a> {
    /// The oid of the table or view.
    pub table: u32,
    /// The numbers of the copied columns, from 1 among the visible ones.
    pub columns: &'a [i16],
    /// The WHERE clause.
    pub condition: Option<&'a Node>,
    /// With the option DEFAULT, each row has a boolean for each copied column after its values. True asks for the
    /// column's default.
    pub has_default_flags: bool,
    /// With ON_ERROR, each row ends with a boolean. It is true if the row only uses up the defaults of the other columns.
    pub has_skip_flag: bool,
    /// False before the rows have arrived, when only the privileges of the statement itself are checked.
    pub has_rows: bool,
}

/// Adds a column to the copied rows, which are relation 0. Returns a reference to it.
fn add_column(rows: &mut Relation, column: Column) -> Expr {
    let reference = column.reference(Var { relation: 0, attnum: rows.columns.len() as i16 + 1, levels_up: 0 });
    rows.columns.push(column);
    reference
}

/// Adds a flag to the copied rows, and builds `CASE WHEN flag THEN then ELSE otherwise END`.
fn flagged(rows: &mut Relation, then: Expr, otherwise: Expr) -> Expr {
    let flag = add_column(rows, tree::column("", oid::BOOL, -1));
    let ty = otherwise.ty;
    let typmod = otherwise.typmod;
    let collation = otherwise.collation;
    let case = Case { arg: None, whens: vec![(flag, then)], default: Box::new(otherwise) };
    Expr::new(ExprKind::Case(case), ty).with_typmod(typmod).with_collation(collation)
}

fn is_null(operand: Expr) -> Expr {
    Expr::new(ExprKind::NullTest(Box::new(operand), true), oid::BOOL)
}

impl Analyzer<'_> {
    /// Builds the INSERT of COPY FROM, which reads the rows of [`pg::CallScope::of_copy`]. Also returns whether each
    /// copied column has a default.
    pub fn copy_from(&mut self, copy: &CopyFrom<'_>) -> Result<(Analysis, Vec<bool>)> {
        let table = self.relation_by_oid(copy.table)?;
        let filter = copy.condition.map(|condition| self.copy_condition(condition, &table)).transpose()?;
        let (mut rows, has_defaults) = self.copied_rows(copy, &table)?;
        // The defaults are evaluated even for the rows that WHERE rejects. OFFSET keeps the condition out of the subquery.
        rows.limit_clause.offset = filter.as_ref().map(|_| Expr::constant(Value::Int8(0), oid::INT8, -1, None));

        let source = subquery_relation(&table.name, rows);
        let assign = |(column, described): (i16, &Column)| Assignment {
            column,
            value: described.reference(Var { relation: 1, attnum: column, levels_up: 0 }),
        };
        let modify =
            Modify { assignments: (1..).zip(&source.columns).map(assign).collect(), ..Modify::new(WriteKind::Insert) };

        let inserted = copy.columns.iter().copied().collect();
        let mut permissions = Permissions { required: Permissions::INSERT, inserted, ..Permissions::default() };
        if let Some(condition) = &filter {
            condition.each(0, &mut |part, _| permissions.selected.extend(part.as_var().map(|var| var.attnum)));
            permissions.required |= if permissions.selected.is_empty() { 0 } else { Permissions::SELECT };
        }

        let relations = vec![Relation { permissions, ..table_relation(&table) }, source];
        let from = vec![FromItem::Relation(1)];
        let modify = Some(Box::new(modify));
        let statements =
            vec![self.finish(Query { relations, from, filter, modify, ..Query::default() }, &[], copy.has_rows)?];

        let notices = self.take_notices();
        let lookups = self.take_lookups();
        Ok((
            Analysis { statements, main: Some(0), parameter_types: Vec::new(), copy_error: None, notices, lookups },
            has_defaults,
        ))
    }

    /// Builds the query that makes a row of the table from each copied row.
    fn copied_rows(&mut self, copy: &CopyFrom<'_>, table: &Table) -> Result<(Query, Vec<bool>)> {
        let cte = Some(CteRef { name: pg::COPY_ROWS.to_owned(), transition: true, ..CteRef::default() });
        let mut rows = Relation { name: "copied".to_owned(), cte, ..Relation::default() };
        let mut assignments = Vec::new();
        let mut has_defaults = Vec::new();
        let mut filter = None;
        for number in copy.columns {
            let column = table.column(*number).ok_or_else(|| Error::internal("COPY names a column that has gone"))?;
            // A value arrives in the base type of a domain, so that the cast checks the constraints, also for NULL.
            let (ty, typmod) = self.base_type_and_typmod(column.ty, column.typmod);
            let value =
                add_column(&mut rows, Column { collation: column.collation, ..tree::column(&column.name, ty, typmod) });
            // The input functions have checked the domains within it, but without the session.
            let mut value = pg::domains::with_part_checks(value);
            if let ExprKind::Func(check) = &mut value.kind {
                // A plain call would get the other arguments of the function whose oid the check borrows.
                check.form = FuncForm::ImplicitCast;
            }
            let value = self.coerce(value, column.ty, column.typmod, Coercion::Assignment, None)?;
            assignments.extend(value.map(|value| Assignment { column: *number, value }));
        }

        for item in assignments.iter_mut().filter(|_| copy.has_default_flags) {
            let default = self.column_default(table, item.column)?;
            has_defaults.push(default.is_some());
            item.value = flagged(&mut rows, default.unwrap_or_else(|| Expr::null(item.value.ty)), item.value.take());
        }

        self.complete_insert(&mut assignments, table, Overriding::SystemValue, &mut [])?;
        if copy.has_skip_flag {
            // An array is never NULL, so this evaluates the defaults and rejects the row.
            let defaults = assignments.iter().filter(|item| !copy.columns.contains(&item.column));
            let elements =
                defaults.filter(|item| tree::is_volatile(&item.value)).map(|item| is_null(item.value.clone()));
            let array = ExprKind::Array { element: oid::BOOL, multidims: false, elements: elements.collect() };
            filter = Some(flagged(&mut rows, is_null(Expr::new(array, oid::BOOL_ARRAY)), Expr::boolean(true)));
        }

        let values = self.inserted_row(table, assignments)?.into_iter().zip(&table.columns);
        let targets =
            values.map(|(value, column)| tree::Target { name: column.name.clone(), ..tree::target(value) }).collect();
        Ok((
            Query { relations: vec![rows], from: vec![FromItem::Relation(0)], targets, filter, ..Query::default() },
            has_defaults,
        ))
    }

    /// Analyses WHERE over relation 1. Fails with 42P10 if it reads a column that has no value yet.
    fn copy_condition(&mut self, condition: &Node, table: &Arc<Table>) -> Result<Expr> {
        let condition = self.standalone(condition, Place::CopyWhere, ExpressionScope::Table(table), None)?;
        let refusal = condition.find(0, &mut |part, _| {
            let attnum = part.as_var()?.attnum;
            let system = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"].into_iter().zip((-6..0).rev());
            let system = system.map(|(name, number)| ("system", name, number == attnum));
            let generated = (1..).zip(&table.columns).filter(|(_, column)| column.generated.is_some());
            let generated =
                generated.map(|(number, column)| ("generated", &*column.name, [0, number].contains(&attnum)));
            system.chain(generated).find(|(.., is_read)| *is_read)
        });

        let Some((kind, name, _)) = refusal else { return Ok(renumber(condition, 1)) };
        Err(pg_error!(INVALID_COLUMN_REFERENCE, "{kind} columns are not supported in COPY FROM WHERE conditions")
            .with_detail(format!("Column \"{name}\" is a {kind} column.")))
    }
}
