//! The fields of row values, and the expansion of `*` (manual, 8.16.5).
//!
//! A value of a composite type has that type's fields. The fields of a `record` are known only if the value can be
//! traced to a row constructor, to a relation or to a function with output parameters.

use pg::{
    Error, Result, SqlState,
    ast::{ColumnRef, List, Node},
    oid,
    tree::{Column, Expr, ExprKind, Query, Var},
};

use super::{
    Lateral,
    column::{ends_with_star, only_column},
    relation_columns, table_columns,
};
use crate::{
    Analyzer, Place,
    syntax::{error_at, names, nodes, position, required, start_of},
};

/// Returns the expression that computes a column of a subquery or WITH query. `queries` are the levels around the
/// column, outermost first, and become those around the expression.
fn column_source<'q>(var: Var, queries: &mut Vec<&'q Query>) -> Option<&'q Expr> {
    queries.truncate(queries.len().checked_sub(var.levels_up)?);
    let relation = queries.last()?.relations.get(var.relation)?;
    let source = match &relation.cte {
        Some(reference) if reference.work.is_none() => {
            queries.truncate(queries.len().checked_sub(reference.levels_up)?);
            &*queries.last()?.ctes.iter().find(|cte| cte.name == reference.name)?.query
        }
        _ => relation.subquery.as_deref()?,
    };
    queries.push(source);
    Some(&source.outputs().nth(usize::try_from(var.attnum - 1).ok()?)?.expr)
}

fn select(row: &Expr, at: usize, field: &Column) -> Expr {
    let kind = ExprKind::FieldSelect(Box::new(row.clone()), at);
    Expr::new(kind, field.ty).with_typmod(field.typmod).with_collation(field.collation)
}

impl Analyzer<'_> {
    /// Returns the fields of a row value, or `None` if it is no row or they are unknown.
    pub(crate) fn row_columns(&self, row: &Expr) -> Result<Option<Vec<Column>>> {
        let mut queries = Vec::from_iter(self.scopes.levels.iter().map(|level| &level.query));
        let mut row = row;
        while row.ty == oid::RECORD
            && let Some(var) = row.as_var().filter(|var| var.attnum != 0)
        {
            let Some(source) = column_source(var, &mut queries) else { return Ok(None) };
            row = source;
        }

        Ok(match &row.kind {
            _ if row.ty != oid::RECORD => self.composite_columns(row.ty)?,
            ExprKind::Var(var) => {
                let relation = queries.iter().rev().nth(var.levels_up).and_then(|at| at.relations.get(var.relation));
                relation.map(|relation| {
                    relation_columns(relation, 0, 0).map(|(name, value)| Column::of(name, &value)).collect()
                })
            }
            ExprKind::Row(fields, _) => {
                Some(fields.iter().zip(1..).map(|(field, number)| Column::of(&format!("f{number}"), field)).collect())
            }
            ExprKind::JoinRow(row) => {
                Some(row.names.iter().zip(&row.fields).map(|(name, field)| Column::of(name, field)).collect())
            }
            ExprKind::Func(_) => self.output_columns(row)?.map(|outputs| {
                let column =
                    |(name, ty)| Column { name, ty, typmod: -1, collation: self.type_collation(ty), not_null: false };
                outputs.into_iter().map(column).collect()
            }),
            _ => None,
        })
    }

    fn composite_columns(&self, ty: u32) -> Result<Option<Vec<Column>>> {
        let Some(relation) = self.type_row(self.base_type(ty))?.relation() else { return Ok(None) };
        let columns = table_columns(&*self.relation_by_oid(relation)?);
        Ok(Some(columns.into_iter().map(|column| Column { not_null: false, ..column }).collect()))
    }

    /// Selects a field of a row value. Returns `None` if the value has no such field.
    pub(crate) fn select_field(&self, row: &Expr, name: &str, at: Option<usize>) -> Result<Option<Expr>> {
        match &row.kind {
            ExprKind::Var(var) if var.attnum == 0 => {
                let is_stored = self.relation_of(*var).is_some_and(|relation| self.has_system_columns(relation));
                self.relation_column(*var, is_stored, name, at)
            }
            ExprKind::JoinRow(row) => {
                let namesakes = row.names.iter().zip(&row.fields).filter(|(field, _)| *field == name);
                Ok(only_column(namesakes, name, at)?.map(|(_, field)| field.clone()))
            }
            _ => {
                let fields = self.row_columns(row)?.unwrap_or_default();
                Ok(fields.iter().position(|field| field.name == name).map(|at| select(row, at, &fields[at])))
            }
        }
    }

    /// Analyses a list of expressions in which `*` stands for several, as in ROW and VALUES.
    pub(crate) fn expression_list(&mut self, list: &List, place: Place) -> Result<Vec<Expr>> {
        self.expand_list(list, place, Self::expr)
    }

    /// Like [`Self::expression_list`], but `analyze` reads the items without `*`.
    pub(crate) fn expand_list(
        &mut self,
        list: &List,
        place: Place,
        analyze: fn(&mut Self, &Node, Place) -> Result<Expr>,
    ) -> Result<Vec<Expr>> {
        let mut values = Vec::with_capacity(list.len());
        for node in nodes(list) {
            match self.expand_star(node, place)? {
                Some(columns) => values.extend(columns.into_iter().map(|(_, value)| value)),
                None => values.push(analyze(self, node, place)?),
            }
        }
        Ok(values)
    }

    /// If `node` is `*`, `t.*` or `(row).*`, returns the columns that it stands for, with their names.
    pub(crate) fn expand_star(&mut self, node: &Node, place: Place) -> Result<Option<Vec<(String, Expr)>>> {
        match node {
            Node::ColumnRef(reference) if ends_with_star(&reference.fields) => {
                self.expand_reference(reference).map(Some)
            }
            Node::A_Indirection(selection) if ends_with_star(&selection.indirection) => self.in_place(place, |this| {
                let base = this.subexpr(required(selection.arg.as_ref())?)?;
                let steps = &selection.indirection[..selection.indirection.len() - 1];
                let row = if steps.is_empty() { base } else { this.indirection(base, steps, start_of(node))? };
                this.expand_row(row).map(Some)
            }),
            _ => Ok(None),
        }
    }

    fn expand_reference(&mut self, reference: &ColumnRef) -> Result<Vec<(String, Expr)>> {
        let qualifier = names(&reference.fields);
        let at = position(reference.location);
        if qualifier.is_empty() {
            let is_expanded = |item: &&super::Item| item.visibility.has_columns() && item.lateral == Lateral::No;
            let mut items = self.level().names.iter().filter(is_expanded).peekable();
            if items.peek().is_none() {
                return Err(error_at(SqlState::SYNTAX_ERROR, "SELECT * with no tables specified is not valid", at));
            }
            return Ok(items.flat_map(|item| self.item_columns(item, 0, at)).collect());
        }

        if let Some(variable) = self.variable_before(reference)? {
            return self.expand_row(variable);
        }
        let columns =
            self.qualified_item(&qualifier, at)?.map(|(levels_up, item)| self.item_columns(item, levels_up, at));
        let row = columns.as_ref().map(|_| Expr::null(oid::RECORD));
        match self.variable_after(reference, row.as_ref())? {
            Some(variable) => self.expand_row(variable),
            None => columns.ok_or_else(|| self.missing_item(&qualifier, "*", at)),
        }
    }

    fn expand_row(&self, row: Expr) -> Result<Vec<(String, Expr)>> {
        if let ExprKind::JoinRow(row) = row.kind {
            return Ok(row.names.into_iter().zip(row.fields).collect());
        }
        if let Some(var) = row.as_var().filter(|var| var.attnum == 0)
            && let Some(relation) = self.relation_of(var)
        {
            let columns = relation_columns(relation, var.relation, var.levels_up);
            return Ok(columns.map(|(name, value)| (name.to_owned(), value.at(row.location))).collect());
        }

        let fields = self.row_columns(&row)?.ok_or_else(|| {
            let message = match row.ty {
                oid::RECORD => "record type has not been registered".to_owned(),
                other => format!("type {} is not composite", self.type_text(other)),
            };
            Error::new(SqlState::WRONG_OBJECT_TYPE, message)
        })?;
        Ok(fields.iter().enumerate().map(|(at, field)| (field.name.clone(), select(&row, at, field))).collect())
    }
}
