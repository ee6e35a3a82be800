//! Walks a statement, and hands each operation to `lower` with the collation that it runs under.
//!
//! The analyser has derived the collations of texts. A node without one takes that of its operands, as do the nodes
//! that lowering adds. Rows and `jsonb` have no collation, so the order of the texts in them is found here.

use std::{cell::OnceCell, collections::BTreeMap};

use rupg_common::Result;
use rupg_types::{Value, oid};

use super::{COLLATION_FOR, builtin_name, lower::CollatedOperation, nondeterministic_collator, runtime};
use crate::{
    catalog::{Catalog, builtin, types},
    collation::{Collation, Collator, DEFAULT},
    extensions::base_type,
    functions::collations::values::{is_row, scalar_type},
    node::{Aggref, CastForm, Expr, ExprKind, Query, Relation, SetOp, SetTree, SortGroup, SubLinkKind, Var},
    oids::{FIRST_USER, is_user_defined},
    parse::parsed::not_yet,
};

/// What is known about the order of an expression's values.
#[derive(Clone, Copy, Debug, Default)]
pub enum ExprCollation {
    /// The values have no texts.
    #[default]
    None,
    /// The values are texts, or arrays of them, with this collation.
    Of(Collation),
    /// The inputs have two different implicit collations. This is an error only where a collation is needed.
    Conflict,
    /// The values are `jsonb`, rows, or arrays of these. Their texts have this collator, or else byte order.
    Container(Option<Collator>),
}

impl ExprCollation {
    fn for_row(fields: &[ExprCollation]) -> Self {
        ExprCollation::Container(Collator::for_row_fields(&Vec::from_iter(fields.iter().map(|field| field.collator()))))
    }

    /// Returns true if no operation on the value depends on a collation.
    pub(super) fn is_irrelevant(self) -> bool {
        matches!(self, ExprCollation::None | ExprCollation::Container(None))
    }

    /// Returns the collation, or `None` if there is none or a conflict.
    pub fn collation(self) -> Option<Collation> {
        if let ExprCollation::Of(collation) = self { Some(collation) } else { None }
    }

    /// Returns true if the inputs have two different implicit collations.
    pub fn is_conflict(self) -> bool {
        matches!(self, ExprCollation::Conflict)
    }

    /// Returns the order of the texts in the value, unless it is that of their bytes.
    pub fn collator(self) -> Option<Collator> {
        if let ExprCollation::Container(collator) = self { collator } else { self.collation()?.collator }
    }

    /// Combines the collations of two inputs, as if both were implicit.
    fn merge(self, other: Self) -> Self {
        use ExprCollation::{Conflict, Container, Of};
        match (self, other) {
            (ExprCollation::None, _) | (Container(_), Of(_) | Conflict) | (Of(_), Conflict) => other,
            (Of(a), Of(b)) if a.oid != b.oid && b.oid != DEFAULT => {
                if a.oid == DEFAULT {
                    other
                } else {
                    Conflict
                }
            }
            _ => self,
        }
    }

    fn merge_all(all: &[Self]) -> Self {
        all.iter().copied().fold(ExprCollation::None, ExprCollation::merge)
    }
}

/// The state of the walk over one statement.
pub(super) struct CollationPass<'a> {
    catalog: &'a dyn Catalog,
    /// The collation of the database, once it has been looked up.
    default: OnceCell<Collation>,
    /// The columns in scope, by query level (innermost last), relation and position.
    levels: Vec<Vec<Vec<ExprCollation>>>,
    /// The columns of the working table of each recursive query, by its number.
    work_tables: BTreeMap<usize, Vec<ExprCollation>>,
    /// The value of [`ExprKind::CaseTest`].
    placeholder: ExprCollation,
    /// The columns of the subquery of the innermost ANY, ALL or row comparison.
    sublink_columns: Vec<ExprCollation>,
}

impl<'a> CollationPass<'a> {
    pub(super) fn new(catalog: &'a dyn Catalog) -> Self {
        let (levels, work_tables, placeholder, sublink_columns) = Default::default();
        CollationPass { catalog, default: OnceCell::new(), levels, work_tables, placeholder, sublink_columns }
    }

    fn lookup(&self, collation: u32) -> Option<ExprCollation> {
        if collation == DEFAULT {
            return Some(ExprCollation::Of(*self.default.get_or_init(|| self.catalog.default_collation().rules)));
        }
        let row = Some(collation).filter(|oid| *oid != 0).and_then(|oid| self.catalog.collation(oid));
        row.map(|row| ExprCollation::Of(row.rules))
    }

    /// Returns what a value has from its type alone.
    pub(super) fn type_collation(&self, type_oid: u32) -> ExprCollation {
        let common = builtin::common_type(type_oid);
        let other = if common.is_none() { self.catalog.type_of(type_oid) } else { None };
        let Some(row) = common.or(other.as_ref()) else { return ExprCollation::None };
        if row.collation != 0 || !matches!(row.category, b'A' | b'C' | b'P' | b'U') {
            return self.lookup(row.collation).unwrap_or_default();
        }

        let scalar = scalar_type(type_oid);
        if let Some(relation) = self.catalog.fields(scalar) {
            let fields = relation.columns.iter().map(|field| self.declared(field.collation, field.ty));
            return ExprCollation::for_row(&Vec::from_iter(fields));
        }
        match scalar {
            // The strings within `jsonb` always have the collation of the database.
            oid::JSONB | oid::RECORD => ExprCollation::Container(self.catalog.default_collation().rules.collator),
            _ => ExprCollation::None,
        }
    }

    fn declared(&self, collation: u32, type_oid: u32) -> ExprCollation {
        self.lookup(collation).unwrap_or_else(|| self.type_collation(type_oid))
    }

    /// Returns what a value has whose node is marked with `collation`, and which is computed from `inputs`.
    fn result(&self, collation: u32, type_oid: u32, inputs: ExprCollation) -> ExprCollation {
        match (self.type_collation(type_oid), inputs) {
            (ExprCollation::Of(_), _) if let Some(marked) = self.lookup(collation) => marked,
            (ExprCollation::Of(_), ExprCollation::Of(_) | ExprCollation::Conflict) => inputs,
            (ExprCollation::Container(_), ExprCollation::Container(_)) if scalar_type(type_oid) == oid::RECORD => {
                inputs
            }
            (of_type, _) => of_type,
        }
    }

    /// Applies the collations of a query. Returns those of its targets, or of RETURNING.
    pub(super) fn visit_query(&mut self, query: &mut Query) -> Result<Vec<ExprCollation>> {
        let level = self.levels.len();
        self.levels.push(Vec::new());
        query.ctes.iter_mut().try_for_each(|cte| self.visit_query(&mut cte.query).map(drop))?;

        for relation in &mut query.relations {
            let columns = self.visit_relation(relation)?;
            if let Some(work) = query.set_op.as_ref().and_then(|operation| operation.work) {
                self.work_tables.entry(work).or_insert_with(|| columns.clone());
            }
            self.levels[level].push(columns);
        }

        if let Some(operation) = &mut query.set_op {
            let leftmost = operation.leaves()[0];
            self.levels[level][leftmost] = self.visit_set_operation(operation, &self.levels[level])?;
        }

        // The expressions of the relations are done, but for their policies.
        let mut relations = std::mem::take(&mut query.relations);
        let policies = relations.iter_mut().flat_map(|relation| &mut relation.policies);
        let values = query.exprs_mut().into_iter().chain(policies).map(|expr| self.visit_expr(expr));
        let values = values.collect::<Result<Vec<_>>>();
        query.relations = relations;
        let mut values = values?;

        let windows = query.windows.iter_mut().flat_map(|window| window.partition.iter_mut().chain(&mut window.order));
        let keys =
            query.sort.iter_mut().chain(&mut query.grouping.keys).chain(&mut query.distinct_clause.keys).chain(windows);
        assign_sort_collators(keys, &values)?;
        self.levels.pop();
        values.truncate(query.targets.len());

        let Some(write) = &mut query.write else { return Ok(values) };
        let has_returning = write.returning.is_some();
        let clauses = write.clauses_mut().map(|clause| self.visit_query(clause)).collect::<Result<Vec<_>>>()?;
        Ok(clauses.into_iter().next().filter(|_| has_returning).unwrap_or(values))
    }

    /// Applies the collations within an item of FROM, and returns those of its columns.
    fn visit_relation(&mut self, relation: &mut Relation) -> Result<Vec<ExprCollation>> {
        let mut computed = match (&mut relation.subquery, relation.cte.as_ref().and_then(|cte| cte.work)) {
            (Some(inner), _) => self.visit_query(inner)?,
            (None, work) => work.and_then(|number| self.work_tables.get(&number)).cloned().unwrap_or_default(),
        };

        for (call, count) in relation.function.iter_mut().flat_map(|function| &mut function.calls) {
            let result = self.visit_expr(call)?;
            computed.extend(std::iter::repeat_n(if is_row(call.ty) { ExprCollation::None } else { result }, *count));
        }

        for row in relation.values.iter_mut().flatten() {
            computed.resize(row.len(), ExprCollation::None);
            for (column, expr) in computed.iter_mut().zip(row) {
                *column = column.merge(self.visit_expr(expr)?);
            }
        }

        for expr in relation.tablesample.iter_mut().flat_map(|by| by.args.iter_mut().chain(&mut by.repeatable)) {
            self.visit_expr(expr)?;
        }

        computed.resize(relation.columns.len(), ExprCollation::None);
        let columns = relation.columns.iter().zip(computed);
        Ok(columns.map(|(column, source)| self.result(column.collation, column.ty, source)).collect())
    }

    /// Returns the collations of the columns of a UNION, INTERSECT or EXCEPT, whose queries have those in `leaves`.
    fn visit_set_operation(&self, operation: &mut SetOp, leaves: &[Vec<ExprCollation>]) -> Result<Vec<ExprCollation>> {
        let side = |part: &mut SetTree| match part {
            SetTree::Leaf(at) => Ok(leaves.get(*at).cloned().unwrap_or_default()),
            SetTree::Op(inner) => self.visit_set_operation(inner, leaves),
        };
        let left = side(&mut operation.left)?;
        let right = side(&mut operation.right)?;

        let marked = |at: usize| self.lookup(*operation.collations.get(at)?);
        let columns = left.iter().zip(right).enumerate().map(|(at, (a, b))| marked(at).unwrap_or_else(|| a.merge(b)));
        let columns = Vec::from_iter(columns);

        for item in &mut operation.groups {
            let collator = sort_collator(columns.get(item.target).copied().unwrap_or_default())?;
            if let Some(collator) = nondeterministic_collator(collator) {
                collator.apply_to(item);
            }
        }
        Ok(columns)
    }

    /// Applies the collations within an expression, and returns that of its value.
    pub(super) fn visit_expr(&mut self, expr: &mut Expr) -> Result<ExprCollation> {
        let type_oid = expr.ty;
        let marked = expr.collation;
        let inputs = match &mut expr.kind {
            ExprKind::Collate(operand, collation) => {
                let collation = *collation;
                self.visit_expr(operand)?;
                *expr = operand.take().with_collation(collation);
                return Ok(self.declared(collation, type_oid));
            }
            ExprKind::Var(var) => self.var_collation(*var).unwrap_or_default(),
            ExprKind::CaseTest => self.placeholder,
            ExprKind::SubColumn(at) => self.sublink_columns.get(*at).copied().unwrap_or_default(),
            ExprKind::SubLink(link) => {
                let columns = self.visit_query(&mut link.query)?;
                let at = if let SubLinkKind::Multi { column, .. } = link.kind { column } else { 0 };
                let outer = std::mem::replace(&mut self.sublink_columns, columns);
                link.test.iter_mut().try_for_each(|test| self.visit_expr(test).map(drop))?;
                std::mem::replace(&mut self.sublink_columns, outer).get(at).copied().unwrap_or_default()
            }
            ExprKind::Case(case) => {
                let operand = case.arg.as_deref_mut().map(|operand| self.visit_expr(operand)).transpose()?;
                let mut results = ExprCollation::None;
                for (condition, result) in &mut case.whens {
                    self.with_placeholder(operand.unwrap_or(self.placeholder), condition)?;
                    results = results.merge(self.visit_expr(result)?);
                }
                results.merge(self.visit_expr(&mut case.default)?)
            }
            ExprKind::ArrayCoerce { arg, element, .. } => {
                let array = self.visit_expr(arg)?;
                self.with_placeholder(array, element).map(|_| array)?
            }
            ExprKind::Row(..) | ExprKind::JoinRow(_) => ExprCollation::for_row(&self.visit_children(expr)?),
            ExprKind::FieldSelect(..) | ExprKind::FieldStore(_) | ExprKind::Grouping(_) => {
                self.visit_children(expr).map(|_| ExprCollation::None)?
            }
            _ => self.visit_operation(expr)?,
        };

        if base_type::sort_key_operand(expr).is_some() {
            return match inputs {
                ExprCollation::Of(_) if nondeterministic_collator(inputs.collator()).is_some() => {
                    Err(not_yet("citext with a nondeterministic collation"))
                }
                // The sort key of a type of an extension, such as `vector`, is a text in byte order.
                ExprCollation::None => Ok(self.result(0, type_oid, ExprCollation::Of(Collation::BYTEWISE))),
                _ => Ok(self.result(0, type_oid, inputs)),
            };
        }

        let is_routine = matches!(&expr.kind, ExprKind::Func(call) if is_user_defined(call.oid));
        let is_opaque = is_routine && matches!(inputs, ExprCollation::Container(_));
        Ok(self.result(marked, type_oid, if is_opaque { ExprCollation::None } else { inputs }))
    }

    fn var_collation(&self, var: Var) -> Option<ExprCollation> {
        let columns = self.levels.iter().rev().nth(var.levels_up)?.get(var.relation)?;
        match var.attnum {
            0 => Some(ExprCollation::for_row(columns)),
            number => columns.get(usize::try_from(number - 1).ok()?).copied(),
        }
    }

    fn visit_children(&mut self, expr: &mut Expr) -> Result<Vec<ExprCollation>> {
        expr.children_mut().into_iter().map(|child| self.visit_expr(child)).collect()
    }

    fn with_placeholder(&mut self, value: ExprCollation, expr: &mut Expr) -> Result<ExprCollation> {
        let outer = std::mem::replace(&mut self.placeholder, value);
        let result = self.visit_expr(expr);
        self.placeholder = outer;
        result
    }

    /// Lowers a call or another operation. Returns the common collation of its inputs.
    fn visit_operation(&mut self, expr: &mut Expr) -> Result<ExprCollation> {
        let children = self.visit_children(expr)?;
        let marked = self.lookup(expr.input_collation);
        let inputs = match &mut expr.kind {
            ExprKind::Agg(call) => visit_aggregate(call, &children, marked)?,
            ExprKind::Func(call) if call.oid == COLLATION_FOR => {
                let operand = ExprCollation::merge_all(&children);
                expr.kind = self.collation_for(call.args.first().map_or(0, |only| only.ty), operand)?.kind;
                return Ok(operand);
            }
            _ => marked.unwrap_or_else(|| ExprCollation::merge_all(&children)),
        };

        CollatedOperation { catalog: self.catalog, inputs }.apply(expr);
        Ok(inputs)
    }

    /// Lowers COLLATION FOR. Fails with 42804 for a type without collations.
    fn collation_for(&self, type_oid: u32, operand: ExprCollation) -> Result<Expr> {
        if type_oid != oid::UNKNOWN && self.type_collation(type_oid).collation().is_none() {
            pg_bail!(DATATYPE_MISMATCH, "collations are not supported by type {}", types::shown(type_oid));
        }
        let collation = operand.collation().map_or(Value::Null, |collation| Value::Oid(collation.oid));
        let collation = Expr::new(ExprKind::Const(collation), oid::REGCOLLATION);
        Ok(Expr::new(ExprKind::CoerceViaIo(Box::new(collation), CastForm::Explicit), oid::TEXT))
    }
}

/// Returns the collator to sort or group a value by. Fails with 42P22 if its collations conflict.
fn sort_collator(value: ExprCollation) -> Result<Option<Collator>> {
    if value.is_conflict() {
        return Err(runtime::indeterminate_error("could not determine which collation to use for string comparison"));
    }
    Ok(value.collator())
}

/// Gives each item of ORDER BY, GROUP BY, DISTINCT or a window the collator of the value that it refers to.
fn assign_sort_collators<'i>(items: impl Iterator<Item = &'i mut SortGroup>, values: &[ExprCollation]) -> Result<()> {
    for item in items {
        let Some(collator) = sort_collator(values.get(item.target).copied().unwrap_or_default())? else { continue };
        let operator = crate::catalog::operator(item.operator);
        if item.sort < FIRST_USER && operator.is_some_and(|row| row.name == "<" || row.name == ">") {
            collator.apply_to(item);
        }
    }
    Ok(())
}

/// Gives the ORDER BY and DISTINCT of an aggregate their collators, and returns the common collation of its inputs.
fn visit_aggregate(
    call: &mut Aggref,
    children: &[ExprCollation],
    marked: Option<ExprCollation>,
) -> Result<ExprCollation> {
    let (direct, arguments) = children.split_at(call.direct.len().min(children.len()));
    let mut values = arguments.to_vec();
    // A hypothetical-set aggregate compares each direct argument with a sorted column.
    if call.kind == b'h' {
        for (sorted, hypothetical) in values.iter_mut().zip(direct) {
            let merged = hypothetical.merge(*sorted);
            if !merged.is_conflict() {
                *sorted = merged;
            }
        }
    }

    // A count does not depend on the order of its inputs.
    let is_exact =
        |value: &ExprCollation| !value.is_conflict() && nondeterministic_collator(value.collator()).is_none();
    if builtin_name(call.oid) != "count" || !values.iter().all(is_exact) {
        assign_sort_collators(call.order.iter_mut().chain(&mut call.distinct), &values)?;
    }

    if call.kind == b'h' {
        return Ok(ExprCollation::None);
    }
    let inputs = children.get(..direct.len() + call.nargs).unwrap_or(children);
    Ok(marked.unwrap_or_else(|| ExprCollation::merge_all(inputs)))
}
