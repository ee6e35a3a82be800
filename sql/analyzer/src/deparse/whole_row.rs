//! Whole rows of the type `record`: those of joins, subqueries, WITH queries, VALUES and functions.
//!
//! Such a row keeps the fields that it had when it was defined, under the names of that time, as in PostgreSQL. But
//! `x.*` in a text has the present columns of `x`, under the names that the text has chosen for them. Where the two
//! differ, a stored text gives each column its name in the row, or NULL if it is no field:
//!
//! ```text
//!   pg_catalog.pg_named_row(x.*, 'id', 'name', NULL, 'id')
//! ```
//!
//! Release 0.2 cannot read that form, so it is written nowhere else.

use pg::{
    oid,
    tree::{Expr, ExprKind, Join, JoinRow, Var},
};

use super::{
    names::{identifier, literal},
    namespace::{Namespace, Slot},
    printer::Printer,
};
use crate::{expr::NAMED_ROW, scope::relation_columns};

/// Returns whether a stored text names the fields of a whole row, which needs cluster version 9.
pub fn has_named_row(text: &str) -> bool {
    text.contains(&format!("pg_catalog.{NAMED_ROW}("))
}

/// The whole row of an item of FROM.
pub(super) struct WholeRow<'p> {
    /// The item's name in the text.
    qualifier: &'p str,
    /// The item's columns in the text.
    columns: &'p [Slot],
    /// For each of the item's columns in the tree, the name of the field that it fills.
    fields: Vec<Option<&'p str>>,
}

impl WholeRow<'_> {
    /// Returns the text of the row. Only one that `is_stored` is sure to keep the fields.
    pub(super) fn text(&self, is_stored: bool) -> String {
        let all_columns = format!("{}.*", identifier(self.qualifier));
        let field = |column: &Slot| *self.fields.get(column.position?)?;
        if !is_stored || self.columns.iter().all(|column| field(column) == Some(column.name.as_str())) {
            return all_columns;
        }

        let names = self.columns.iter().map(|column| field(column).map_or_else(|| "NULL".to_owned(), literal));
        format!("pg_catalog.{NAMED_ROW}({all_columns}, {})", Vec::from_iter(names).join(", "))
    }
}

/// Returns the name that each of `columns` has in `row`, whose fields are some of them in the same order. The row
/// stands `levels_up` queries further in.
fn field_names(row: &JoinRow, levels_up: usize, columns: impl Iterator<Item = Expr>) -> Vec<Option<&str>> {
    let mut fields = row.names.iter().zip(&row.fields).peekable();
    let name_of = |mut column: Expr| {
        column.raise(levels_up);
        fields.next_if(|(_, value)| **value == column).map(|(name, _)| name.as_str())
    };
    columns.map(name_of).collect()
}

/// Looks for the source of `row` in the query that is `levels_up` further out. `read` is a column that the row reads.
fn source_in<'p>(
    level: &'p Namespace<'_>,
    levels_up: usize,
    row: &'p JoinRow,
    read: Option<Var>,
) -> Option<WholeRow<'p>> {
    let names_in = |join: &Join, width: usize| {
        field_names(row, levels_up, join.columns.iter().take(width).map(|(_, value)| value.clone()))
    };
    let has_all_fields = |names: &[Option<&str>]| names.iter().flatten().count() == row.fields.len();

    // An alias hides those within its join, so the outermost join comes first.
    for (join, item) in level.joins.iter().rev().filter(|(join, _)| level.is_closed(join)) {
        let (qualifier, columns, fields) = match (&row.alias, &join.using_alias) {
            (Some(_), _) if join.alias == row.alias => (&item.name, &item.columns[..], names_in(join, usize::MAX)),
            (None, Some(alias)) => (alias, item.columns.get(..join.using.len())?, names_in(join, join.using.len())),
            _ => continue,
        };
        if has_all_fields(&fields) {
            return Some(WholeRow { qualifier, columns, fields });
        }
    }

    let at = read?.relation;
    let relation = level.query.relations.get(at).filter(|relation| row.alias.as_ref() == Some(&relation.name))?;
    let item = level.relations.get(at)?;
    let fields = field_names(row, levels_up, relation_columns(relation, at, 0).map(|(_, value)| value));
    Some(WholeRow { qualifier: &item.name, columns: &item.columns, fields })
}

impl Printer<'_> {
    /// Recognizes a whole row of the type `record`. The row of an alias of USING is one only in a stored text.
    pub(super) fn whole_row<'p>(&'p self, expr: &'p Expr) -> Option<WholeRow<'p>> {
        match &expr.kind {
            ExprKind::Var(var) if var.attnum == 0 && expr.ty == oid::RECORD && self.reference.is_none() => {
                let level = self.level(var.levels_up).ok()?;
                let relation = level.query.relations.get(var.relation)?;
                let item = level.relations.get(var.relation)?;
                let fields = (0..relation.columns.len()).map(|at| relation.column_name(at)).collect();
                Some(WholeRow { qualifier: &item.name, columns: &item.columns, fields })
            }
            ExprKind::JoinRow(row) if row.alias.is_some() || self.names.is_stored() => {
                let read = expr.find(0, &mut |part, _| part.as_var());
                let mut levels = self.levels.iter().rev().enumerate();
                levels.find_map(|(levels_up, level)| {
                    let is_elsewhere = read.is_some_and(|var| var.levels_up != levels_up);
                    if is_elsewhere { None } else { source_in(level, levels_up, row, read) }
                })
            }
            _ => None,
        }
    }
}
