//! Column references (manual, 4.2.1): `a`, `t.a`, `s.t.a`, and the whole rows `t` and `t.*`.
//!
//! The innermost query that knows a name decides. A bare name is a column before it is a relation.

use pg::{
    Result, SqlState,
    ast::{ColumnRef, Node},
    oid,
    tree::{Expr, ExprKind, JoinRow, Relation, Var},
};

use super::{Item, relation_columns};
use crate::{
    Analyzer, Place,
    syntax::{error_at, names, position},
};

/// The names and types of the system columns, from the attribute number −1 downwards.
const SYSTEM_COLUMNS: [(&str, u32); 6] = [
    ("ctid", oid::TID),
    ("xmin", oid::XID),
    ("cmin", oid::CID),
    ("xmax", oid::XID),
    ("cmax", oid::CID),
    ("tableoid", oid::OID),
];

/// The columns of `pg_database` and `pg_collation` that psql 15 and 16 read under the names that they had before
/// PostgreSQL 17: the table's oid, the former name, and the current one.
const FORMER_COLUMNS: [(u32, &str, &str); 2] =
    [(1262, "daticulocale", "datlocale"), (3456, "colliculocale", "colllocale")];

/// Returns the attribute number and the type of a system column.
pub(super) fn system_column(name: &str) -> Option<(i16, u32)> {
    (1..).zip(SYSTEM_COLUMNS).find_map(|(number, (column, ty))| (column == name).then_some((-number, ty)))
}

/// Returns true if the last part of a reference is `*`.
pub(super) fn ends_with_star(parts: &[Option<Node>]) -> bool {
    matches!(parts.last(), Some(Some(Node::A_Star(_))))
}

/// Returns the column of a join, for an expression that stands `levels_up` queries further in.
fn join_column(value: &Expr, levels_up: usize, at: Option<usize>) -> Expr {
    let mut value = value.clone();
    value.each_mut(0, &mut |part, _| {
        part.location = at;
        if let ExprKind::Var(var) = &mut part.kind {
            var.levels_up += levels_up;
        }
        false
    });
    value
}

/// Returns the only candidate. Fails with 42702 if there are two.
pub(super) fn only_column<T>(
    mut candidates: impl Iterator<Item = T>,
    name: &str,
    at: Option<usize>,
) -> Result<Option<T>> {
    match (candidates.next(), candidates.next()) {
        (first, None) => Ok(first),
        _ => Err(error_at(SqlState::AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"), at)),
    }
}

impl Analyzer<'_> {
    /// Returns the name of an attribute number, after aliases.
    pub(crate) fn attribute_name(relation: &Relation, attnum: i16) -> &str {
        let at = usize::from(attnum.unsigned_abs()).wrapping_sub(1);
        let name = if attnum > 0 { relation.column_name(at) } else { SYSTEM_COLUMNS.get(at).map(|(name, _)| *name) };
        name.unwrap_or("*")
    }

    /// Resolves a column reference, or a variable of the routine.
    pub(crate) fn column_ref(&mut self, reference: &ColumnRef) -> Result<Expr> {
        if let Some(variable) = self.variable_before(reference)? {
            return Ok(variable);
        }

        let parts = names(&reference.fields);
        let at = position(reference.location);
        let (qualifier, column) = match parts.split_last() {
            Some((column, qualifier)) if !ends_with_star(&reference.fields) => (qualifier, Some(*column)),
            _ => (&parts[..], None),
        };

        let item = self.qualified_item(qualifier, at)?.map(|(levels_up, item)| (levels_up, item.clone()));
        let value = match (&item, column) {
            (Some((levels_up, item)), None) => Some(self.whole_row(item, *levels_up, at)?),
            (Some((levels_up, item)), Some(name)) => self.column_or_call(item, *levels_up, name, at)?,
            (None, Some(name)) if qualifier.is_empty() => self.column_or_row(name, at)?,
            (None, _) => None,
        };

        match (self.variable_after(reference, value.as_ref())?.or(value), column) {
            (Some(value), _) => Ok(value),
            (None, Some(name)) if item.is_some() || qualifier.is_empty() => {
                Err(self.missing_column(qualifier.last().copied(), name, at))
            }
            (None, _) => Err(self.missing_item(qualifier, column.unwrap_or("*"), at)),
        }
    }

    fn column_or_call(&mut self, item: &Item, levels_up: usize, name: &str, at: Option<usize>) -> Result<Option<Expr>> {
        match self.item_column(item, levels_up, name, at)? {
            None if system_column(name).is_some() => Ok(None),
            None => self.whole_row(item, levels_up, at).and_then(|row| self.field_or_call(row, name, at)),
            column => Ok(column),
        }
    }

    fn column_or_row(&self, name: &str, at: Option<usize>) -> Result<Option<Expr>> {
        if let Some(column) = self.find_column(name, at)? {
            return Ok(Some(column));
        }
        self.qualified_item(&[name], at)?.map(|(levels_up, item)| self.whole_row(item, levels_up, at)).transpose()
    }

    /// Looks up an unqualified column in all levels. Variables do not count.
    pub(crate) fn find_column(&self, name: &str, at: Option<usize>) -> Result<Option<Expr>> {
        (0..=self.depth()).find_map(|levels_up| self.level_column(levels_up, name, at).transpose()).transpose()
    }

    /// Looks up an unqualified column in one level.
    pub(crate) fn level_column(&self, levels_up: usize, name: &str, at: Option<usize>) -> Result<Option<Expr>> {
        let mut resolved = None;
        for item in self.outer_level(levels_up).reachable().filter(|item| item.visibility.has_columns()) {
            if let Some(column) = self.item_column(item, levels_up, name, at)? {
                resolved = only_column(resolved.into_iter().chain([column]), name, at)?;
                item.check_reachable(at)?;
            }
        }
        Ok(resolved)
    }

    /// Looks up the item that a name of one to three parts stands for, and returns it with how many queries out it is.
    pub(super) fn qualified_item(&self, name: &[&str], at: Option<usize>) -> Result<Option<(usize, &Item)>> {
        let (schema, name) = match *name {
            [name] => (None, name),
            [ref database @ .., schema, name] if database.is_empty() || database == [&*self.session.database] => {
                (Some(schema), name)
            }
            _ => return Ok(None),
        };

        // A table of the past has no oid, and today its name may be another table's or none's.
        let table = schema.and_then(|schema| self.find_relation(Some(schema), name)).map(|table| table.oid);
        let is_table = |relation: &Relation| match relation.past() {
            Some(past) => schema == Some(past.schema.as_str()) && past.name == name,
            None => table == Some(relation.oid),
        };

        for (levels_up, level) in self.levels() {
            let is_named = |item: &&Item| match schema {
                None => item.name == name,
                Some(_) => {
                    level.relation_of(item).is_some_and(|relation| is_table(relation) && relation.alias.is_none())
                }
            };
            let mut items = level.reachable().filter(|item| item.visibility.has_name()).filter(is_named);
            let Some(item) = items.next() else { continue };
            item.check_reachable(at)?;
            if items.next().is_some() {
                let name = table.map_or_else(|| format!("\"{name}\""), |oid| oid.to_string());
                return Err(error_at(SqlState::AMBIGUOUS_ALIAS, format!("table reference {name} is ambiguous"), at));
            }
            return Ok(Some((levels_up, item)));
        }
        Ok(None)
    }

    fn item_column(&self, item: &Item, levels_up: usize, name: &str, at: Option<usize>) -> Result<Option<Expr>> {
        let Some(relation) = item.relation else {
            let joined = only_column(item.join_columns.iter().filter(|(column, _)| column == name), name, at)?;
            return Ok(joined.map(|(_, value)| join_column(value, levels_up, at)));
        };
        self.relation_column(Var { relation, attnum: 0, levels_up }, item.has_system_columns, name, at)
    }

    /// Returns the range table entry that a column belongs to.
    pub(crate) fn relation_of(&self, var: Var) -> Option<&Relation> {
        self.outer_level(var.levels_up).query.relations.get(var.relation)
    }

    /// Looks up a column of the relation whose whole row is `row`.
    pub(super) fn relation_column(
        &self,
        row: Var,
        has_system_columns: bool,
        name: &str,
        at: Option<usize>,
    ) -> Result<Option<Expr>> {
        let Some(relation) = self.relation_of(row) else { return Ok(None) };
        let former = FORMER_COLUMNS.iter().find(|(table, former, _)| (*table, *former) == (relation.oid, name));
        let name = former.map_or(name, |(.., current)| current);
        let positions = self.outer_level(row.levels_up).column_indexes.positions(row.relation, relation, name);
        if let Some(column) = only_column(positions.into_iter(), name, at)? {
            return Ok(Some(relation.columns[column].reference(Var { attnum: column as i16 + 1, ..row }).at(at)));
        }

        let Some((attnum, ty)) = system_column(name).filter(|_| has_system_columns) else { return Ok(None) };
        let message = match self.level().place {
            Place::Check if ty != oid::OID => {
                format!("system column \"{name}\" reference in check constraint is invalid")
            }
            Place::GeneratedColumn if ty != oid::OID => {
                format!("cannot use system column \"{name}\" in column generation expression")
            }
            Place::MergeWhen if ty != oid::OID => {
                format!("cannot use system column \"{name}\" in MERGE WHEN condition")
            }
            _ => return Ok(Some(Expr::new(ExprKind::Var(Var { attnum, ..row }), ty).at(at))),
        };
        Err(error_at(SqlState::INVALID_COLUMN_REFERENCE, message, at))
    }

    /// Returns the columns that `item.*` stands for, with their names.
    pub(crate) fn item_columns(&self, item: &Item, levels_up: usize, at: Option<usize>) -> Vec<(String, Expr)> {
        let Some((index, relation)) = item.relation.zip(self.outer_level(levels_up).relation_of(item)) else {
            let column = |(name, value): &(String, Expr)| (name.clone(), join_column(value, levels_up, at));
            return item.join_columns.iter().map(column).collect();
        };
        let columns = relation_columns(relation, index, levels_up).take(relation.columns.len() - item.unexpanded);
        columns.map(|(name, value)| (name.to_owned(), value.at(at))).collect()
    }

    /// Returns an item's row as one value. For a function that returns no row, this is the function's result.
    fn whole_row(&self, item: &Item, levels_up: usize, at: Option<usize>) -> Result<Expr> {
        let Some((index, relation)) = item.relation.zip(self.outer_level(levels_up).relation_of(item)) else {
            let (names, fields) = self.item_columns(item, levels_up, at).into_iter().unzip();
            let row = JoinRow { alias: (!item.is_using_alias).then(|| item.name.clone()), names, fields };
            return Ok(Expr::new(ExprKind::JoinRow(Box::new(row)), oid::RECORD).at(at));
        };

        let row = Var { relation: index, attnum: 0, levels_up };
        let only_function = relation.function.as_ref().filter(|function| !function.ordinality);
        let ty = match (only_function.map(|function| &function.calls[..]), &relation.columns[..]) {
            (Some([(call, _)]), _) if self.is_row_type(self.base_type(call.ty)) => self.base_type(call.ty),
            (Some([_]), [column]) => return Ok(column.reference(Var { attnum: 1, ..row }).at(at)),
            _ if relation.oid == 0 => oid::RECORD,
            _ => {
                let table = self.relation_by_oid(relation.oid)?;
                if table.row_type == 0 {
                    let message = format!("relation \"{}\" does not have a composite type", table.name);
                    return Err(error_at(SqlState::WRONG_OBJECT_TYPE, message, None));
                }
                table.row_type
            }
        };
        Ok(Expr::new(ExprKind::Var(row), ty).at(at))
    }
}
