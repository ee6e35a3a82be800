//! Derives the collation of each expression from those of its inputs (manual, 24.2.2), and hands each operation to
//! `lower` with the collation that it runs under.

use std::collections::BTreeMap;

use rupg_analyze::{Aggref, Case, Env, Expr, ExprKind, Query, Relation, SetOp, SetTree, SortGroup, SubLinkKind, Var};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use super::{COLLATION_FOR, builtin_name, lower::CollatedOperation, nondeterministic_collator, runtime};
use crate::{
    AnalyzerCatalog,
    catalog::collations::not_collatable_error,
    collation::{Collation, Collator, DEFAULT, is_row, scalar_type},
    extensions::base_type,
    oids::object_of,
    parse::{collate, parsed::not_yet, walk::clauses_mut},
};

/// The collation of an expression, and how strongly the expression has it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum CollationState {
    /// The expression's type has no collations.
    #[default]
    None,
    Implicit(Collation),
    /// The inputs have two different implicit collations. This is an error only where a collation is needed.
    Conflict(Collation, Collation),
    /// A COLLATE clause.
    Explicit(Collation),
}

/// What is known about the order of an expression's values.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExprCollation {
    pub(super) strength: CollationState,
    /// For `jsonb`, a row, or an array of these: the collator of the texts within, or `Some(None)` for byte order.
    inner_collator: Option<Option<Collator>>,
    /// The position in the text of the column or the clause that decided `strength`.
    location: Option<usize>,
    /// The type modifier of the operand of a COLLATE clause. The analyser has lost it, because it saw a call.
    type_mod: Option<i32>,
}

impl ExprCollation {
    fn implicit(collation: Option<Collation>) -> Self {
        ExprCollation {
            strength: collation.map_or(CollationState::None, CollationState::Implicit),
            ..ExprCollation::default()
        }
    }

    /// Returns the `pg_collation.oid` of the expression's collation, if it has exactly one.
    pub(crate) fn collation_oid(&self) -> Option<u32> {
        match self.strength {
            CollationState::Implicit(collation) | CollationState::Explicit(collation) => Some(collation.oid),
            CollationState::None | CollationState::Conflict(..) => None,
        }
    }

    fn for_container(inner: Option<Collator>) -> Self {
        ExprCollation { inner_collator: Some(inner), ..ExprCollation::default() }
    }

    fn for_row(fields: &[ExprCollation]) -> Self {
        ExprCollation::for_container(Collator::for_row_fields(&Vec::from_iter(
            fields.iter().map(|field| field.collator()),
        )))
    }

    /// Returns true if no operation on the value depends on a collation.
    pub(super) fn is_irrelevant(self) -> bool {
        matches!(self.strength, CollationState::None) && self.collator().is_none()
    }

    /// Returns the collation, or `None` if there is none or a conflict.
    pub(crate) fn collation(self) -> Option<Collation> {
        match self.strength {
            CollationState::Implicit(collation) | CollationState::Explicit(collation) => Some(collation),
            CollationState::None | CollationState::Conflict(..) => None,
        }
    }

    /// Returns true if the inputs have two different implicit collations.
    pub(crate) fn is_conflict(self) -> bool {
        matches!(self.strength, CollationState::Conflict(..))
    }

    /// Returns the order of the texts in the value, unless it is that of their bytes.
    pub(crate) fn collator(self) -> Option<Collator> {
        self.collation().map_or(self.inner_collator.flatten(), |collation| collation.collator)
    }

    /// Returns what a reference to this value has, such as the column of a subquery.
    fn for_reference(self) -> Self {
        if let CollationState::Explicit(collation) = self.strength {
            ExprCollation { strength: CollationState::Implicit(collation), ..self }
        } else {
            self
        }
    }
}

/// The state of the walk over one statement.
pub(super) struct CollationPass<'a> {
    names: &'a AnalyzerCatalog,
    env: Option<&'a dyn Env>,
    schemas: &'a [String],
    /// The columns in scope, by query level (innermost last), relation and position.
    levels: Vec<Vec<Vec<ExprCollation>>>,
    /// The table that the innermost data-modifying statement writes: its oid and its name.
    target: Option<(u32, String)>,
    /// The values that the rows of that statement carry for RETURNING or for the clauses of MERGE.
    carried_columns: Vec<ExprCollation>,
    /// The values that RETURNING reads as further columns of the written row: perhaps `tableoid`, then carried ones.
    returning_tail: Vec<ExprCollation>,
    /// The columns of the work table of each recursive query, by its number.
    work_tables: BTreeMap<usize, Vec<ExprCollation>>,
    /// The name of each recursive query, by the number of its work table.
    recursive_names: BTreeMap<usize, String>,
    /// The RETURNING list of each data-modifying WITH query, by its number.
    cte_returning: BTreeMap<usize, Vec<ExprCollation>>,
    /// The operand of the innermost CASE, or the VALUE of a domain.
    placeholder: ExprCollation,
    /// The columns of the subquery of the innermost ANY, ALL or row comparison.
    sublink_columns: Vec<ExprCollation>,
}

fn is_row_or_row_array(type_oid: u32) -> bool {
    is_row(scalar_type(type_oid))
}

impl<'a> CollationPass<'a> {
    pub(super) fn new(names: &'a AnalyzerCatalog, env: Option<&'a dyn Env>, schemas: &'a [String]) -> Self {
        CollationPass {
            names,
            env,
            schemas,
            levels: Vec::new(),
            target: None,
            carried_columns: Vec::new(),
            returning_tail: Vec::new(),
            work_tables: BTreeMap::new(),
            recursive_names: BTreeMap::new(),
            cte_returning: BTreeMap::new(),
            placeholder: ExprCollation::default(),
            sublink_columns: Vec::new(),
        }
    }

    pub(super) fn derive_for_table(mut self, expr: &mut Expr, table: u32) -> Result<ExprCollation> {
        self.levels.push(vec![self.table_columns(table); 2]);
        self.visit_expr(expr)
    }

    pub(super) fn derive_for_domain(mut self, expr: &mut Expr, collation: Option<Collation>) -> Result<()> {
        self.placeholder = ExprCollation::implicit(collation);
        self.visit_expr(expr).map(drop)
    }

    /// Returns what a value has from its type alone.
    pub(super) fn type_collation(&self, type_oid: u32) -> ExprCollation {
        // The strings within `jsonb` always have the collation of the database.
        if !is_row_or_row_array(type_oid) && scalar_type(type_oid) != oid::JSONB {
            return ExprCollation::implicit(self.names.type_collation(type_oid));
        }
        match self.relation_of(type_oid) {
            Some(relation) => ExprCollation::for_row(&self.table_columns(relation)),
            None => ExprCollation::for_container(self.names.collations.default.collator),
        }
    }

    /// Returns the oid of the table or composite type whose rows a type, or its elements, have.
    fn relation_of(&self, type_oid: u32) -> Option<u32> {
        let row = rupg_analyze::types::row(scalar_type(type_oid))?;
        self.names.catalog().relation(row.relid).map(|relation| relation.oid)
    }

    fn column_collation(&self, relation: u32, (at, type_oid): (usize, u32)) -> ExprCollation {
        let collation = self.names.column_collation((relation, at), type_oid);
        if collation.is_some() { ExprCollation::implicit(collation) } else { self.type_collation(type_oid) }
    }

    fn table_columns(&self, table: u32) -> Vec<ExprCollation> {
        let columns = self.names.catalog().relation(table).into_iter().flat_map(|relation| &relation.columns);
        columns
            .filter(|column| !column.dropped)
            .map(|column| column.ty)
            .enumerate()
            .map(|column| self.column_collation(table, column))
            .collect()
    }

    /// Combines the collations of two inputs. Fails with 42P21 for two different COLLATE clauses.
    fn merge(&self, one: ExprCollation, other: ExprCollation) -> Result<ExprCollation> {
        use CollationState::{Conflict, Explicit, Implicit};
        let decisive = match (one.strength, other.strength) {
            (Explicit(a), Explicit(b)) if a.oid != b.oid => {
                return Err(self.mismatch_error("explicit", [a, b]).with_position(other.location));
            }
            (Explicit(_), _) => one,
            (_, Explicit(_)) | (CollationState::None, _) => other,
            (Conflict(..), _) | (_, CollationState::None) => one,
            (_, Conflict(..)) => other,
            (Implicit(a), Implicit(b)) if a.oid == b.oid || b.oid == DEFAULT => one,
            (Implicit(a), Implicit(_)) if a.oid == DEFAULT => other,
            (Implicit(a), Implicit(b)) => ExprCollation { strength: Conflict(a, b), ..other },
        };
        let type_mod = one.type_mod.filter(|_| one.type_mod == other.type_mod);
        Ok(ExprCollation { inner_collator: one.inner_collator.or(other.inner_collator), type_mod, ..decisive })
    }

    fn merge_all(&self, all: &[ExprCollation]) -> Result<ExprCollation> {
        all.iter().try_fold(ExprCollation::default(), |merged, collation| self.merge(merged, *collation))
    }

    fn mismatch_error(&self, kind: &str, pair: [Collation; 2]) -> Error {
        let [one, other] = pair.map(|collation| self.names.collation_name(collation.oid));
        let message = format!("collation mismatch between {kind} collations \"{one}\" and \"{other}\"");
        Error::new(SqlState::COLLATION_MISMATCH, message)
    }

    /// Returns the collator to sort or group a value by. Fails with 42P21 or 42P22 if its collations conflict.
    fn sort_collator(&self, value: ExprCollation) -> Result<Option<Collator>> {
        let CollationState::Conflict(one, other) = value.strength else { return Ok(value.collator()) };
        if value.location.is_none() {
            return Err(runtime::indeterminate_error(
                "could not determine which collation to use for string comparison",
            ));
        }
        let hint = "You can choose the collation by applying the COLLATE clause to one or both expressions.";
        Err(self.mismatch_error("implicit", [one, other]).with_hint(hint).with_position(value.location))
    }

    /// Gives each item of ORDER BY, GROUP BY, DISTINCT or a window the collator of the value that it refers to.
    fn assign_sort_collators<'i>(
        &self,
        items: impl Iterator<Item = &'i mut SortGroup>,
        values: &[ExprCollation],
    ) -> Result<()> {
        for item in items {
            let Some(value) = values.get(item.target) else { continue };
            let is_default_order = item.sort < rupg_catalog::FIRST_NORMAL_OID
                && builtin::operator_by_oid(item.operator).is_some_and(|row| matches!(row.name, "<" | ">"));
            if let Some(collator) = self.sort_collator(*value)?.filter(|_| is_default_order) {
                collator.apply_to(item);
            }
        }
        Ok(())
    }

    /// Applies the collations of a query. Returns those of its targets, or of RETURNING.
    pub(super) fn visit_query(&mut self, query: &mut Query) -> Result<Vec<ExprCollation>> {
        let written = query.write.as_ref().map(|write| (write.table, write.name.clone()));
        let outer_target = written.map(|target| self.target.replace(target));
        let level = self.levels.len();
        self.levels.push(Vec::new());
        for cte in &mut query.ctes {
            let columns = self.visit_query(&mut cte.query)?;
            self.cte_returning.extend(cte.write.map(|number| (number, columns)));
        }
        let mut outputs = Vec::new();
        for relation in &mut query.relations {
            let columns = self.visit_relation(relation)?;
            if let Some(work) =
                query.set_op.as_ref().and_then(|operation| operation.work).filter(|_| outputs.is_empty())
            {
                self.work_tables.insert(work, columns.clone());
            }
            self.levels[level].push(columns.iter().map(|column| column.for_reference()).collect());
            outputs.push(columns);
        }
        if let Some(operation) = &mut query.set_op {
            let leftmost = operation.left.leftmost();
            self.levels[level][leftmost] = self.visit_set_operation(operation, &outputs)?;
        }
        // The expressions of the relations come last, and are done.
        let count = query.exprs().len() - query.relations.iter().map(own_expression_count).sum::<usize>();
        let values = query.exprs_mut().into_iter().take(count).map(|expr| self.visit_expr(expr));
        let mut values = values.collect::<Result<Vec<_>>>()?;
        let windows = query.windows.iter_mut().flat_map(|window| window.partition.iter_mut().chain(&mut window.order));
        self.assign_sort_collators(
            query.sort.iter_mut().chain(&mut query.group).chain(&mut query.distinct).chain(windows),
            &values,
        )?;
        self.levels.pop();
        values.truncate(query.targets.len());
        if let Some(outer_target) = outer_target {
            values = self.visit_write_clauses(query, values)?;
            self.target = outer_target;
        }
        Ok(values)
    }

    /// Applies the collations of the clauses of a data-modifying statement, whose rows have the columns `rows`. Returns
    /// those of RETURNING if there is one, or else `rows`.
    fn visit_write_clauses(&mut self, query: &mut Query, rows: Vec<ExprCollation>) -> Result<Vec<ExprCollation>> {
        let Some(write) = &mut query.write else { return Ok(rows) };
        let table = self.names.catalog().relation(write.table);
        let first = match &write.merge {
            Some(merge) => rows.len().saturating_sub(merge.carried),
            None if write.kind == rupg_analyze::WriteKind::Delete => table.map_or(0, |table| table.columns.len()),
            None => write.width + write.checks.len(),
        };
        let outer = std::mem::replace(&mut self.carried_columns, rows.get(first..).unwrap_or_default().to_vec());
        let has_table_oid =
            write.inherit || table.is_some_and(|table| table.kind == rupg_catalog::RelKind::Partitioned);
        self.returning_tail = Vec::from_iter(has_table_oid.then(ExprCollation::default));
        self.returning_tail.extend_from_slice(&self.carried_columns);
        let has_returning = write.returning.is_some();
        let all = clauses_mut(write).map(|clause| self.visit_query(clause)).collect::<Result<Vec<_>>>()?;
        self.carried_columns = outer;
        Ok(all.into_iter().next().filter(|_| has_returning).unwrap_or(rows))
    }

    /// Applies the collations within an item of FROM, and returns those of its columns.
    fn visit_relation(&mut self, relation: &mut Relation) -> Result<Vec<ExprCollation>> {
        let transition = relation.cte.as_ref().filter(|cte| cte.transition);
        let table = transition.and_then(|cte| self.env?.transition_table(&cte.name)).unwrap_or(relation.oid);
        let types = Vec::from_iter(relation.columns.iter().map(|column| column.ty));
        let mut columns =
            Vec::from_iter(types.iter().copied().enumerate().map(|column| self.column_collation(table, column)));
        let mut computed = self.visit_relation_source(relation, &types)?;
        if let Some(cte) = &relation.cte {
            self.recursive_names.extend(cte.work.map(|number| (number, cte.name.clone())));
            let work_table = cte.work.and_then(|number| self.work_tables.get(&number));
            computed.extend(
                work_table.or(cte.write.and_then(|number| self.cte_returning.get(&number))).into_iter().flatten(),
            );
        } else if let Some((target, name)) = &self.target {
            let is_given = relation.subquery.is_none() && relation.function.is_none() && relation.values.is_none();
            let of_target = self.names.catalog().relation(*target).map_or(&[][..], |relation| &relation.columns[..]);
            let has_target_row = of_target.len() <= types.len()
                && of_target.iter().zip(&relation.columns).all(|(a, b)| (&a.name, a.ty) == (&b.name, b.ty));
            // To compute generated columns and checks, the analyser wraps the new row in a subquery with the table's
            // name. EXCLUDED and the values that a row carries are relations without a source.
            let is_new_row = relation.oid == 0 && relation.alias.is_none() && relation.name == *name;
            if has_target_row && ((is_given && [0, *target].contains(&relation.oid)) || is_new_row) {
                let rest = if is_given {
                    &self.carried_columns[..]
                } else {
                    computed.get(of_target.len()..).unwrap_or_default()
                };
                computed = [&self.table_columns(*target)[..], rest].concat();
            } else if is_given && relation.oid == 0 {
                computed.clone_from(&self.carried_columns);
            }
        }
        for ((column, computed_collation), column_type) in columns.iter_mut().zip(computed).zip(types) {
            if matches!(column.strength, CollationState::None)
                == matches!(computed_collation.strength, CollationState::None)
            {
                *column = if is_row_or_row_array(column_type) || column.collation().is_some() {
                    computed_collation
                } else {
                    *column
                };
            }
        }
        Ok(columns)
    }

    /// Applies the collations of the subquery, the VALUES or the calls of an item of FROM. Returns those of the first
    /// columns, as far as they follow from these expressions.
    fn visit_relation_source(&mut self, relation: &mut Relation, types: &[u32]) -> Result<Vec<ExprCollation>> {
        let mut columns = match &mut relation.subquery {
            Some(inner) => self.visit_query(inner)?,
            None => Vec::new(),
        };
        for (call, count) in relation.function.iter_mut().flat_map(|function| &mut function.calls) {
            let (result, first) = (self.visit_expr(call)?, columns.len());
            let table = self.relation_of(call.ty).unwrap_or_default();
            match is_row_or_row_array(call.ty) {
                true => columns.extend(
                    types
                        .iter()
                        .copied()
                        .skip(first)
                        .take(*count)
                        .enumerate()
                        .map(|column| self.column_collation(table, column)),
                ),
                false => columns.push(result),
            }
        }
        for row in relation.values.iter_mut().flatten() {
            columns.resize(row.len(), ExprCollation::default());
            for (column, expr) in columns.iter_mut().zip(row) {
                let collation = self.visit_expr(expr)?;
                *column = self.merge(*column, collation.for_reference())?;
            }
        }
        if let Some(sample) = &mut relation.tablesample {
            sample
                .args
                .iter_mut()
                .chain(&mut sample.repeatable)
                .try_for_each(|expr| self.visit_expr(expr).map(drop))?;
        }
        Ok(columns)
    }

    /// Returns the collations of the columns of a UNION, INTERSECT or EXCEPT, whose queries have those in `leaves`.
    fn visit_set_operation(&self, operation: &mut SetOp, leaves: &[Vec<ExprCollation>]) -> Result<Vec<ExprCollation>> {
        let side = |part: &mut SetTree| match part {
            SetTree::Leaf(at) => Ok(leaves.get(*at).cloned().unwrap_or_default()),
            SetTree::Op(inner) => self.visit_set_operation(inner, leaves),
        };
        let (left, right) = (side(&mut operation.left)?, side(&mut operation.right)?);
        let columns = left.iter().zip(right).map(|(one, other)| Ok(self.merge(*one, other)?.for_reference()));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        if let Some(name) = operation.work.and_then(|number| self.recursive_names.get(&number)) {
            self.check_recursion(name, &left, &columns)?;
        }
        for item in &mut operation.groups {
            let column = columns.get(item.target).copied().unwrap_or_default();
            nondeterministic_collator(self.sort_collator(column)?)
                .into_iter()
                .for_each(|collator| collator.apply_to(item));
        }
        Ok(columns)
    }

    /// Fails with 42P21 unless the columns of a recursive query have the collations of its non-recursive term.
    fn check_recursion(&self, name: &str, first: &[ExprCollation], overall: &[ExprCollation]) -> Result<()> {
        let name_of = |collation: &ExprCollation| {
            collation.collation().map_or("(null)", |collation| self.names.collation_name(collation.oid))
        };
        let differs = |(_, (one, other)): &(usize, (&ExprCollation, &ExprCollation))| {
            one.collation().is_some() && one.collation() != other.collation()
        };
        let Some((number, (one, other))) = (1..).zip(first.iter().zip(overall)).find(differs) else { return Ok(()) };
        let (at, one, other) = (one.location, name_of(one), name_of(other));
        let message = format!(
            "recursive query \"{name}\" column {number} has collation \"{one}\" in non-recursive term but collation \
             \"{other}\" overall"
        );
        Err(Error::new(SqlState::COLLATION_MISMATCH, message)
            .with_hint("Use the COLLATE clause to set the collation of the non-recursive term.")
            .with_position(at))
    }

    /// Applies the collations within an expression, and returns that of its value.
    fn visit_expr(&mut self, expr: &mut Expr) -> Result<ExprCollation> {
        let type_oid = expr.ty;
        let inputs = match &mut expr.kind {
            ExprKind::Func(call) if runtime::is_marker(call.oid) => return self.visit_collate_marker(expr),
            ExprKind::Var(var) => {
                let collation = self.var_collation(*var).unwrap_or_else(|| self.type_collation(type_oid));
                expr.typmod = collation.type_mod.unwrap_or(expr.typmod);
                return Ok(ExprCollation { location: expr.location.filter(|_| !collation.is_conflict()), ..collation });
            }
            ExprKind::CaseTest | ExprKind::DomainValue => self.placeholder,
            ExprKind::SubColumn(at) => self.sublink_columns.get(*at).copied().unwrap_or_default(),
            ExprKind::SubLink(link) => {
                let columns =
                    Vec::from_iter(self.visit_query(&mut link.query)?.into_iter().map(ExprCollation::for_reference));
                let at = if let SubLinkKind::Multi { column, .. } = link.kind { column } else { 0 };
                let outer = std::mem::replace(&mut self.sublink_columns, columns);
                link.test.iter_mut().try_for_each(|test| self.visit_expr(test).map(drop))?;
                link.alternative = None;
                std::mem::replace(&mut self.sublink_columns, outer).get(at).copied().unwrap_or_default()
            }
            ExprKind::Case(case) => self.visit_case(case)?,
            ExprKind::ArrayCoerce { arg, element, .. } => {
                let array = self.visit_expr(arg)?;
                self.with_placeholder(array, element).map(|_| array)?
            }
            ExprKind::Row(..) | ExprKind::JoinRow(_) => {
                let fields = self.visit_children(expr)?;
                return Ok(if self.relation_of(type_oid).is_none() {
                    ExprCollation::for_row(&fields)
                } else {
                    self.type_collation(type_oid)
                });
            }
            ExprKind::FieldSelect(row, at) => {
                self.visit_expr(row)?;
                return Ok(self.column_collation(self.relation_of(row.ty).unwrap_or_default(), (*at, type_oid)));
            }
            _ => self.visit_operation(expr)?,
        };
        let collation = self.type_collation(type_oid);
        let is_routine = matches!(&expr.kind, ExprKind::Func(call) if object_of(call.oid).is_some());
        let is_key = base_type::sort_key_operand(expr).is_some();
        Ok(match collation.collation() {
            None if is_row_or_row_array(type_oid)
                && self.relation_of(type_oid).is_none()
                && (is_key || !is_routine) =>
            {
                ExprCollation { inner_collator: inputs.inner_collator.or(collation.inner_collator), ..collation }
            }
            None => collation,
            Some(domain) if matches!(expr.kind, ExprKind::CoerceToDomain(..)) && domain.oid != DEFAULT => collation,
            Some(_) if is_key && nondeterministic_collator(inputs.collator()).is_some() => {
                return Err(not_yet("citext with a nondeterministic collation"));
            }
            Some(_) if !matches!(inputs.strength, CollationState::None) => {
                ExprCollation { inner_collator: None, type_mod: None, ..inputs }
            }
            // The sort key of a type of an extension, such as `vector`, is a text in byte order.
            Some(_) if is_key => ExprCollation::implicit(Some(Collation::BYTEWISE)),
            Some(_) => collation,
        })
    }

    fn var_collation(&self, var: Var) -> Option<ExprCollation> {
        let columns = self.levels.iter().rev().nth(var.levels_up)?.get(var.relation)?;
        match var.attnum {
            0 => Some(ExprCollation::for_row(columns)),
            number => {
                let at = usize::try_from(number - 1).ok()?;
                columns.get(at).or_else(|| self.returning_tail.get(at - columns.len())).copied()
            }
        }
    }

    fn visit_children(&mut self, expr: &mut Expr) -> Result<Vec<ExprCollation>> {
        let (mut children, mut is_child) = (Vec::new(), false);
        expr.each_mut(0, &mut |child, _| {
            if is_child {
                children.push(self.visit_expr(child));
            }
            std::mem::replace(&mut is_child, true)
        });
        children.into_iter().collect()
    }

    fn with_placeholder(&mut self, value: ExprCollation, expr: &mut Expr) -> Result<ExprCollation> {
        let outer = std::mem::replace(&mut self.placeholder, value.for_reference());
        let result = self.visit_expr(expr);
        self.placeholder = outer;
        result
    }

    /// Returns the common collation of the results of a CASE.
    fn visit_case(&mut self, case: &mut Case) -> Result<ExprCollation> {
        let operand = case.arg.as_deref_mut().map(|operand| self.visit_expr(operand)).transpose()?;
        let mut results = Vec::new();
        for (condition, result) in &mut case.whens {
            self.with_placeholder(operand.unwrap_or(self.placeholder), condition)?;
            results.push(self.visit_expr(result)?);
        }
        results.push(self.visit_expr(&mut case.default)?);
        self.merge_all(&results)
    }

    /// Replaces a marker with its operand. A marker with a name is a COLLATE clause, and one with an oid gives the
    /// parameter or the variable of a function its implicit collation.
    fn visit_collate_marker(&mut self, expr: &mut Expr) -> Result<ExprCollation> {
        let ExprKind::Func(call) = &mut expr.kind else { return Ok(ExprCollation::default()) };
        call.args.truncate(2);
        let (Some(name), Some(mut operand)) = (call.args.pop(), call.args.pop()) else {
            return Err(Error::internal("a COLLATE clause without an operand"));
        };
        let (inner, at) = (self.visit_expr(&mut operand)?, name.location);
        let strength = match name.as_const() {
            Some(Value::Oid(oid)) => self.names.collation(*oid).map_or(inner.strength, CollationState::Implicit),
            Some(Value::Text(text)) if let Ok(oid) = text.parse() => {
                self.names.collation(oid).map_or(inner.strength, CollationState::Implicit)
            }
            _ if operand.ty != oid::UNKNOWN && self.names.type_collation(operand.ty).is_none() => {
                return Err(not_collatable_error(operand.ty).with_position(at));
            }
            name => {
                let name = collate::name_parts(name.and_then(Value::as_str).unwrap_or_default());
                let found = self.names.find_collation(&name, self.schemas);
                CollationState::Explicit(found.map_err(|error| error.with_position(at))?)
            }
        };
        *expr = operand;
        Ok(ExprCollation {
            strength,
            inner_collator: None,
            location: at,
            type_mod: Some(expr.typmod).filter(|type_mod| *type_mod >= 0),
        })
    }

    /// Lowers a call or another operation. Returns the common collation of its inputs.
    fn visit_operation(&mut self, expr: &mut Expr) -> Result<ExprCollation> {
        let children = self.visit_children(expr)?;
        let inputs = match &mut expr.kind {
            ExprKind::Agg(call) => self.visit_aggregate(call, &children)?,
            ExprKind::Func(call) if call.oid == COLLATION_FOR => {
                let (argument_type, collation) =
                    (call.args.first().map_or(oid::UNKNOWN, |argument| argument.ty), self.merge_all(&children)?);
                if argument_type != oid::UNKNOWN && self.names.type_collation(argument_type).is_none() {
                    return Err(not_collatable_error(argument_type));
                }
                let name = collation
                    .collation()
                    .map(|collation| self.names.collation_display_name(collation.oid, self.schemas));
                expr.kind = ExprKind::Const(name.map_or(Value::Null, Value::Text));
                return Ok(collation);
            }
            ExprKind::FieldStore(_) | ExprKind::Grouping(_) => ExprCollation::default(),
            _ => self.merge_all(&children)?,
        };
        CollatedOperation { names: self.names, inputs }.apply(expr);
        Ok(inputs)
    }

    /// Gives the ORDER BY and DISTINCT of an aggregate their collators, and returns the common collation of its inputs.
    fn visit_aggregate(&self, call: &mut Aggref, children: &[ExprCollation]) -> Result<ExprCollation> {
        let (direct, arguments) = children.split_at(call.direct.len().min(children.len()));
        let mut values = arguments.to_vec();
        // A hypothetical-set aggregate compares each direct argument with a sorted column.
        for (sorted, hypothetical) in values.iter_mut().zip(direct).filter(|_| call.kind == b'h') {
            *sorted = self.merge(*hypothetical, *sorted)?;
        }
        // A count does not depend on the order of its inputs.
        let is_exact = |collation: &ExprCollation| {
            !collation.is_conflict() && nondeterministic_collator(collation.collator()).is_none()
        };
        if builtin_name(call.oid) != "count" || !values.iter().all(is_exact) {
            self.assign_sort_collators(call.order.iter_mut().chain(&mut call.distinct), &values)?;
        }
        match call.kind {
            b'h' => Ok(ExprCollation::default()),
            _ => self.merge_all(children.get(..direct.len() + call.nargs).unwrap_or(children)),
        }
    }
}

/// Returns how many of a query's expressions belong to this item of its FROM.
fn own_expression_count(relation: &Relation) -> usize {
    let calls = relation.function.as_ref().map_or(0, |function| function.calls.len());
    let sample =
        relation.tablesample.as_ref().map_or(0, |sample| sample.args.len() + usize::from(sample.repeatable.is_some()));
    calls + sample + relation.values.iter().flatten().map(Vec::len).sum::<usize>()
}
