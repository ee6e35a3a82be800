//! Shows the analyser and the deparser only those columns of a wide table that an expression reads.
//!
//! Both set up all columns of the table for each expression. A table may have an expression for each column, so its
//! definition would take quadratic time.

use std::sync::Arc;

use pg::{
    ast::Node,
    catalog::Relation,
    tree::{Expr, ExprKind},
};

/// Up to this number of columns, setting them all up costs less than finding those that are read.
const WIDE_COLUMNS: usize = 32;

/// Some columns of a table, as a table of their own.
pub(crate) struct NarrowTable {
    pub table: Arc<Relation>,
    /// The position of each of its columns in the whole table, from 1.
    positions: Vec<i16>,
}

impl NarrowTable {
    /// Returns the columns that `node` reads, with the column `assigned`. Returns `None` if the table is not wide, or
    /// if `node` names anything but its columns, such as its whole row.
    pub(crate) fn new(table: &Relation, node: &Node, assigned: Option<&str>) -> Option<Self> {
        if table.columns.len() <= WIDE_COLUMNS {
            return None;
        }

        let mut positions = Vec::new();
        for name in pg::binding::bare_column_names(node)? {
            positions.push(table.column_named(&name)?.0);
        }
        positions.extend(assigned.and_then(|name| table.column_named(name)).map(|(position, _)| position));
        positions.sort_unstable();
        positions.dedup();

        let columns = positions.iter().filter_map(|position| table.column(*position)).cloned().collect();
        let Relation { oid, namespace, kind, row_type, .. } = *table;
        let name = table.name.clone();
        let table = Arc::new(Relation { oid, name, namespace, kind, row_type, columns, ..Relation::default() });
        Some(NarrowTable { table, positions })
    }

    /// Makes an expression over these columns one over the whole table.
    pub(crate) fn widen(&self, mut expr: Expr) -> Expr {
        expr.each_mut(0, &mut |part, _| {
            if let ExprKind::Var(var) = &mut part.kind
                && var.attnum > 0
            {
                var.attnum = self.positions[var.attnum as usize - 1];
            }
            false
        });
        expr
    }
}

/// Rewrites an expression over the table `old` to one over a list of the columns that it reads, and returns it with
/// their names in `new`, a version of the same table. Returns `None` where [`NarrowTable::new`] would.
pub(crate) fn over_read_columns(expr: &Expr, old: &Relation, new: &Relation) -> Option<(Expr, Vec<String>)> {
    if old.columns.len() <= WIDE_COLUMNS {
        return None;
    }

    let new_name = |position: i16| {
        let number = old.column(position)?.number;
        let at = new.columns.binary_search_by_key(&number, |column| column.number).ok()?;
        Some(&new.columns[at].name)
    };

    let mut narrowed = expr.clone();
    let mut names: Vec<String> = Vec::new();
    let mut is_plain = true;
    narrowed.each_mut(0, &mut |part, _| {
        match &mut part.kind {
            ExprKind::Var(var) if let Some(name) = new_name(var.attnum) => {
                let at = names.iter().position(|known| known == name).unwrap_or(names.len());
                if at == names.len() {
                    names.push(name.clone());
                }
                var.attnum = at as i16 + 1;
            }
            ExprKind::Var(_) | ExprKind::JoinRow(_) | ExprKind::SubLink(_) => is_plain = false,
            _ => {}
        }
        !is_plain
    });
    is_plain.then_some((narrowed, names))
}
