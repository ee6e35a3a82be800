//! The columns of a query's FROM items: their origins, and the names by which the query can refer to them. Pure logic,
//! without I/O.

use rupg_analyze::{Expr, ExprKind, FromItem, Join, Query, Relation, Var};
use rupg_catalog::Catalog;

/// A column of a table, a view or a composite type: `pg_class.oid` and `attnum`. The oid is 0 for a computed column.
pub(super) type ColumnOrigin = (u32, i16);

/// An entry in the column list of a FROM item: a column, or a marker for where a table's columns end.
pub(super) enum ColumnSlot {
    Column(String, ColumnOrigin),
    /// Marks the end of the columns of the relation with this oid. ADD COLUMN inserts new columns at this point.
    End(u32),
}

/// One qualified name by which a query can refer to a column.
#[derive(Clone, Default)]
pub(super) struct ColumnName {
    /// The table name or alias. Empty for a subquery without an alias, and for a merged column of such a join.
    pub qualifier: String,
    pub column: String,
    /// The qualifier is the table's real name, not an alias.
    pub is_table_name: bool,
    /// The column name comes from a column alias list.
    pub is_alias: bool,
}

/// A table, a function or a join in FROM.
pub(super) struct RangeItem {
    /// The alias, or the name of the table or the function.
    pub name: String,
    /// The column aliases, such as `a` and `b` in `t AS x (a, b)`. `None` if the FROM item has no alias at all.
    pub aliases: Option<Vec<String>>,
    pub slots: Vec<ColumnSlot>,
}

/// Returns the table, view or composite type whose row type has the oid `row_type`.
pub(super) fn relation_of_type(catalog: &Catalog, row_type: u32) -> Option<&rupg_catalog::Relation> {
    catalog.relation(catalog.type_by_oid(row_type)?.relation)
}

/// Returns the relation oid and `attnum` of column `number` of a FROM item. For a function in FROM, they identify an
/// attribute of the function's composite result type.
pub(super) fn column_origin(catalog: &Catalog, relation: &Relation, number: i16) -> ColumnOrigin {
    let of_function = || {
        let (calls, index) = (&relation.function.as_ref()?.calls, usize::try_from(number - 1).ok()?);
        let mut types = calls.iter().flat_map(|(call, width)| std::iter::repeat_n(call.ty, *width));
        let row = relation_of_type(catalog, types.nth(index)?)?;
        Some((row.oid, row.column_number(&relation.columns.get(index)?.name)?))
    };
    of_function().unwrap_or((relation.oid, number))
}

/// Returns the qualified name of column `number` of a FROM item, such as `t.a`. Aliases of enclosing joins are ignored.
/// The column part is empty for a whole-row reference or a system column.
pub(super) fn qualified_column_name(relation: &Relation, number: i16) -> ColumnName {
    let index = usize::try_from(number - 1).unwrap_or(usize::MAX);
    let alias = relation.alias.as_ref().and_then(|aliases| aliases.get(index));
    let is_unnamed = relation.oid == 0 && relation.alias.is_none() && relation.name == "unnamed_subquery";
    ColumnName {
        qualifier: if is_unnamed { String::new() } else { relation.name.clone() },
        column: alias.or(relation.columns.get(index).map(|column| &column.name)).cloned().unwrap_or_default(),
        is_table_name: relation.oid != 0 && relation.alias.is_none(),
        is_alias: alias.is_some(),
    }
}

/// Returns all joins in a query's FROM clause, inner (nested) ones before those that contain them.
pub(super) fn joins(query: &Query) -> Vec<&Join> {
    let (mut next, mut found) = (Vec::from_iter(&query.from), Vec::new());
    while let Some(item) = next.pop() {
        if let FromItem::Join(join) = item {
            next.extend([&join.left, &join.right]);
            found.push(&**join);
        }
    }
    found.reverse();
    found
}

/// Appends to `names` the other names by which the column `expr` can be referenced through joins, innermost join first.
/// An example is `j.a` in `(t JOIN u …) AS j`.
pub(super) fn add_join_names(query: &Query, expr: &Expr, names: &mut Vec<ColumnName>) {
    let is_same = |value: &Expr| match &expr.kind {
        ExprKind::Var(var) => value.kind == ExprKind::Var(Var { levels_up: 0, ..*var }),
        merged => value.kind == *merged,
    };
    for join in joins(query) {
        if (join.alias.is_some() || names.is_empty())
            && let Some(at) = join.columns.iter().position(|(_, value)| is_same(value))
        {
            let is_alias = at < join.aliases.len() || names.last().is_some_and(|inner| inner.is_alias);
            let qualifier = join.alias.clone().or_else(|| join.using_alias.clone()).unwrap_or_default();
            names.push(ColumnName { qualifier, column: join.columns[at].0.clone(), is_table_name: false, is_alias });
        }
    }
}

pub(super) fn relation_slots(catalog: &Catalog, relation: &Relation) -> Vec<ColumnSlot> {
    let mut slots = Vec::new();
    for number in (1..i16::MAX).take(relation.columns.len()) {
        let [column, next] = [number, number + 1].map(|number| column_origin(catalog, relation, number));
        slots.push(ColumnSlot::Column(qualified_column_name(relation, number).column, column));
        if usize::try_from(number) == Ok(relation.columns.len()) || next.0 != column.0 || next.1 <= column.1 {
            slots.push(ColumnSlot::End(column.0));
        }
    }
    slots
}

/// Returns the column list of a join: the USING columns first, then the other columns of each side.
pub(super) fn join_slots(catalog: &Catalog, query: &Query, join: &Join) -> Vec<ColumnSlot> {
    let mut names = join.columns.iter().map(|(name, _)| name.clone());
    let mut slots = Vec::from_iter(names.by_ref().take(join.using.len()).map(|name| ColumnSlot::Column(name, (0, 0))));
    let (left, right): (Vec<usize>, Vec<usize>) = join.sources.iter().take(join.using.len()).copied().unzip();
    for (side, merged) in [(&join.left, left), (&join.right, right)] {
        let inner = match side {
            FromItem::Relation(at) => relation_slots(catalog, &query.relations[*at]),
            FromItem::Join(inner) => join_slots(catalog, query, inner),
        };
        let mut number = 0_usize;
        for slot in inner {
            number += usize::from(matches!(slot, ColumnSlot::Column(..)));
            match slot {
                ColumnSlot::Column(..) if merged.contains(&number) => {}
                ColumnSlot::Column(_, origin) => {
                    slots.push(ColumnSlot::Column(names.next().unwrap_or_default(), origin))
                }
                end => slots.push(end),
            }
        }
    }
    slots
}
