//! Chooses the names by which the text of one query refers to its relations, joins and columns.
//!
//! The names of the tree may have become ambiguous or wrong since it was written: a table was renamed to the alias of
//! another, or a column of USING was renamed on one side only. Such a relation gets an alias, or a list of column
//! aliases. A name that is taken gets a suffix, as in `t_1`.
//!
//! An alias in a stored text outlasts its reason. So columns that such a text never names keep even equal names.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use pg::{
    Result,
    tree::{self, Expr, ExprKind, FromItem, Join, Query, Relation, Var},
};

use super::{Deparser, Rows, names::require_row};

/// The greatest length of a name, in bytes.
const NAME_LENGTH: usize = 63;

/// A column that a relation, a join or a composite type has in the catalog whose names are written.
#[derive(Clone)]
pub(super) struct Slot {
    /// The column's position in the tree, from 0. A column that was added later has none.
    pub position: Option<usize>,
    pub name: String,
}

/// The names of a relation or a join.
#[derive(Default)]
pub(super) struct Item {
    /// The qualifier of the columns. It is empty for a join without an alias.
    pub name: String,
    /// Whether FROM must state `name`.
    pub has_alias: bool,
    pub columns: Vec<Slot>,
    /// Whether FROM must state the names of the columns.
    pub has_column_aliases: bool,
    /// How many of the first columns have an alias or need one.
    pub aliased_width: usize,
    /// The names that USING demands, by position.
    demanded: BTreeMap<usize, String>,
    /// The names that the USING clauses of enclosing joins and queries have taken.
    reserved: Vec<String>,
}

impl Item {
    pub fn column(&self, position: usize) -> Option<&String> {
        self.columns.iter().find(|slot| slot.position == Some(position)).map(|slot| &slot.name)
    }
}

/// The names of one query.
pub(super) struct Namespace<'t> {
    pub query: &'t Query,
    pub relations: Vec<Item>,
    /// The joins, each after those within it.
    pub joins: Vec<(&'t Join, Item)>,
    /// The joins whose text is being written. Their aliases do not hide their relations yet.
    pub open_joins: Vec<&'t Join>,
    /// If a merged column can be written only without a qualifier, the names of all merged columns.
    merged_names: Option<Vec<String>>,
}

fn unique_name(preferred: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let mut name = preferred.to_owned();
    let mut number = 0;
    while is_taken(&name) {
        number += 1;
        let suffix = format!("_{number}");
        name = format!("{}{suffix}", &preferred[..preferred.floor_char_boundary(NAME_LENGTH - suffix.len())]);
    }
    name
}

/// Returns whether a join without an alias merges two columns into an expression, such as that of a full join.
fn has_computed_column(item: &FromItem) -> bool {
    let FromItem::Join(join) = item else { return false };
    let mut merged = join.columns.iter().take(join.using.len());
    (join.alias.is_none() && merged.any(|(_, value)| value.as_var().is_none()))
        || has_computed_column(&join.left)
        || has_computed_column(&join.right)
}

/// Returns whether a query reads a relation of the query that is `levels_up` further out.
fn reads_relation(query: &Query, levels_up: usize, relation: usize) -> bool {
    let mut reads = |expr: &Expr, depth| expr.as_var().filter(|var| (var.levels_up, var.relation) == (depth, relation));
    query.all_exprs(levels_up).into_iter().any(|(expr, depth)| expr.find(depth, &mut reads).is_some())
}

/// Returns whether a query has an expression of the query that is `levels_up` further out.
fn reads_value(query: &Query, levels_up: usize, value: &Expr) -> bool {
    let mut reads = |expr: &Expr, depth| {
        let mut raised = (expr.ty == value.ty).then(|| value.clone())?;
        raised.raise(depth);
        (raised == *expr).then_some(())
    };
    query.all_exprs(levels_up).into_iter().any(|(expr, depth)| expr.find(depth, &mut reads).is_some())
}

/// Returns the merged columns of outer queries that `query` names without a qualifier. A column of its own with such a
/// name would hide them.
fn outer_merged_names(query: &Query, outer: &[Namespace<'_>]) -> Vec<String> {
    let mut names = Vec::new();
    for (levels_up, level) in (1..).zip(outer.iter().rev()) {
        for (join, item) in level.joins.iter().filter(|(join, _)| join.alias.is_none() && join.using_alias.is_none()) {
            for (position, (_, value)) in join.columns.iter().enumerate().take(join.using.len()) {
                if value.as_var().is_none() && reads_value(query, levels_up, value) {
                    names.extend(item.column(position).cloned());
                }
            }
        }
    }
    names
}

/// Returns whether a query, or one within it, has this alias after USING.
fn has_using_alias(query: &Query, name: &str) -> bool {
    fn is_in(item: &FromItem, name: &str) -> bool {
        let FromItem::Join(join) = item else { return false };
        join.using_alias.as_deref() == Some(name) || is_in(&join.left, name) || is_in(&join.right, name)
    }

    let mut has_alias = false;
    tree::visit_queries(query, &mut |query| has_alias |= query.from.iter().any(|item| is_in(item, name)));
    has_alias
}

/// Returns how often the text of some expressions, each with its depth, names a column of the query at depth 0.
fn count_mentions<'e>(exprs: impl IntoIterator<Item = (&'e Expr, usize)>, column: Var) -> usize {
    let is_column = |part: &Expr, levels_up: usize| part.as_var() == Some(Var { levels_up, ..column });
    let mut reads = 0;
    let mut reads_by_whole_rows = 0;
    for (expr, depth) in exprs {
        expr.each(depth, &mut |part, depth| {
            reads += usize::from(is_column(part, depth));
            if let ExprKind::JoinRow(row) = &part.kind
                && row.alias.is_some()
            {
                reads_by_whole_rows += row.fields.iter().filter(|field| is_column(field, depth)).count();
            }
        });
    }
    reads - reads_by_whole_rows
}

/// Returns how often the conditions of a join, and of those within it, name a column.
fn count_mentions_within(join: &Join, column: Var) -> usize {
    let of_side = |side: &FromItem| match side {
        FromItem::Join(inner) => count_mentions_within(inner, column),
        FromItem::Relation(_) => 0,
    };
    count_mentions(join.on.iter().map(|condition| (condition, 0)), column) + of_side(&join.left) + of_side(&join.right)
}

impl<'t> Namespace<'t> {
    /// Chooses the names of a query within the queries `outer`.
    pub fn new(names: &Deparser<'_>, query: &'t Query, outer: &[Namespace<'_>]) -> Result<Self> {
        let relations = query.relations.iter().map(|_| Item::default()).collect();
        let merged_names = query.from.iter().any(has_computed_column).then(Vec::new);
        let mut namespace = Namespace { query, relations, joins: Vec::new(), open_joins: Vec::new(), merged_names };
        let reserved = if names.is_stored() { outer_merged_names(query, outer) } else { Vec::new() };
        for item in &query.from {
            namespace.name_merged_columns(item, BTreeMap::new(), reserved.clone());
        }
        namespace.name_items(names, outer)?;

        for (at, relation) in query.relations.iter().enumerate() {
            let columns = names.relation_columns(relation)?;
            let aliases = relation.alias.as_deref().unwrap_or_default();
            // The target of a write takes no column aliases, and neither do its copies such as EXCLUDED.
            let is_target =
                query.modify.is_some() && (at == 0 || !query.from.iter().any(|item| item.relations().contains(&at)));
            let merged = namespace.merged_names.as_deref().filter(|_| !is_target).unwrap_or_default();
            let is_mentioned = |position: usize| {
                let column = Var { relation: at, attnum: position as i16 + 1, levels_up: 0 };
                count_mentions(query.all_exprs(0), column) > 0
            };
            names.name_columns(&mut namespace.relations[at], columns, aliases, merged, &is_mentioned);
            let is_call = relation.function.is_some() && !is_table_function(relation);
            namespace.relations[at].has_column_aliases |= is_call || (relation.oid == 0 && !aliases.is_empty());
        }

        for at in 0..namespace.joins.len() {
            let join = namespace.joins[at].0;
            let columns = namespace.join_columns(namespace.joins[at].0);
            let is_mentioned = |position: usize| {
                let column = join.columns.get(position).and_then(|(_, value)| value.as_var());
                column.is_none_or(|var| count_mentions(query.all_exprs(0), var) > count_mentions_within(join, var))
            };
            match join.alias {
                Some(_) => names.name_columns(
                    &mut namespace.joins[at].1,
                    columns,
                    &join.aliases,
                    namespace.merged_names.as_deref().unwrap_or_default(),
                    &is_mentioned,
                ),
                None => namespace.joins[at].1.columns = columns,
            }
        }
        Ok(namespace)
    }

    pub fn item(&self, item: &FromItem) -> Option<&Item> {
        match item {
            FromItem::Relation(at) => self.relations.get(*at),
            FromItem::Join(join) => {
                self.joins.iter().find(|(other, _)| std::ptr::eq(*other, &**join)).map(|(_, item)| item)
            }
        }
    }

    /// Returns whether the text of a join has ended.
    pub fn is_closed(&self, join: &Join) -> bool {
        !self.open_joins.iter().any(|open| std::ptr::eq(*open, join))
    }

    /// Gives each relation and each alias of a join a name that hides no other. A stored text renames only what
    /// would hide a relation that the query reads, since its aliases outlast the conflict.
    fn name_items(&mut self, names: &Deparser<'_>, outer: &[Namespace<'_>]) -> Result<()> {
        let query = self.query;
        let is_outer = |name: &str| {
            (1..).zip(outer.iter().rev()).any(|(levels_up, level)| {
                let is_needed = |at: usize| !names.is_stored() || reads_relation(query, levels_up, at);
                level.relations.iter().enumerate().any(|(at, item)| item.name == name && is_needed(at))
                    || level.joins.iter().any(|(_, item)| item.name == name)
            })
        };

        let mut used_names = HashSet::new();
        let mut choose = |preferred: &str| {
            let name = unique_name(preferred, |name| used_names.contains(name) || is_outer(name));
            used_names.insert(name.clone());
            name
        };

        let is_row = |at: usize| {
            query.modify.as_ref().is_some_and(|modify| [modify.old_row, modify.new_row].contains(&Some(at)))
        };
        for (at, (relation, item)) in query.relations.iter().zip(&mut self.relations).enumerate() {
            let own_name = match relation.oid {
                oid if oid != 0 && relation.alias.is_none() => {
                    require_row(names.catalog.relation(oid), "relation", oid)?.name.clone()
                }
                _ => relation.name.clone(),
            };
            // An alias after USING is never changed, so a table that is renamed to it keeps its former name.
            let mut queries = outer.iter().map(|level| level.query).chain([query]);
            let keeps_name = names.is_stored()
                && own_name != relation.name
                && queries.any(|query| has_using_alias(query, &own_name));
            let preferred = if keeps_name { &relation.name } else { &own_name };
            item.name = if is_row(at) { own_name.clone() } else { choose(preferred) };
            let is_named = relation.oid != 0 || relation.cte.is_some() || is_table_function(relation);
            item.has_alias = relation.alias.is_some() || item.name != own_name || !is_named;
        }

        for (join, item) in &mut self.joins {
            item.name = join.alias.as_deref().map(&mut choose).unwrap_or_default();
            item.has_alias = join.alias.is_some();
        }
        Ok(())
    }

    /// Chooses the names for the USING clauses within an item, from the outside in, and demands them of both sides.
    fn name_merged_columns(
        &mut self,
        item: &'t FromItem,
        mut demanded: BTreeMap<usize, String>,
        reserved: Vec<String>,
    ) {
        let join = match item {
            FromItem::Join(join) => &**join,
            FromItem::Relation(at) => {
                self.relations[*at] = Item { demanded, reserved, ..Item::default() };
                return;
            }
        };

        let mut inner_reserved = reserved.clone();
        for (at, written) in join.using.iter().enumerate() {
            if !demanded.contains_key(&at) {
                let used_names =
                    Vec::from_iter(demanded.values().chain(&reserved).chain(self.merged_names.iter().flatten()));
                let name = unique_name(join.aliases.get(at).unwrap_or(written), |name| {
                    used_names.iter().any(|other| *other == name)
                });
                if let Some(all) = &mut self.merged_names {
                    all.push(name.clone());
                }
                demanded.insert(at, name);
            }
            inner_reserved.extend(demanded.get(&at).cloned());
        }

        let passed_down = |side: fn(&(usize, usize)) -> usize| {
            let passed = demanded.iter().filter(|(at, _)| join.alias.is_none() || **at < join.using.len());
            passed.filter_map(|(at, name)| Some((side(join.sources.get(*at)?).checked_sub(1)?, name.clone()))).collect()
        };
        self.name_merged_columns(&join.left, passed_down(|source| source.0), inner_reserved.clone());
        self.name_merged_columns(&join.right, passed_down(|source| source.1), inner_reserved);
        self.joins.push((join, Item { demanded, reserved, ..Item::default() }));
    }

    /// Returns the columns of a join under the names that its sides have given them.
    fn join_columns(&self, join: &Join) -> Vec<Slot> {
        let mut columns = Vec::new();
        for (is_left, side) in [(true, &join.left), (false, &join.right)] {
            let sources = join.sources.iter().map(|(left, right)| if is_left { *left } else { *right });
            let positions = BTreeMap::from_iter(sources.zip(0..));
            for slot in self.item(side).into_iter().flat_map(|item| &item.columns) {
                let position = slot.position.and_then(|at| positions.get(&(at + 1)).copied());
                if is_left || position.is_none_or(|at| at >= join.using.len()) {
                    columns.push(Slot { position, name: slot.name.clone() });
                }
            }
        }
        columns.sort_by_key(|slot| slot.position.unwrap_or(usize::MAX).min(join.using.len()));
        columns
    }
}

/// Returns whether a relation is JSON_TABLE or XMLTABLE, which name their columns themselves.
pub(super) fn is_table_function(relation: &Relation) -> bool {
    let mut calls = relation.function.iter().flat_map(|function| &function.calls);
    calls.any(|(call, _)| matches!(call.kind, ExprKind::JsonTable(_) | ExprKind::XmlTable(_)))
}

impl Deparser<'_> {
    /// Gives the columns of an item distinct names. Those that the tree knows choose first. `is_mentioned` tells whether
    /// the text names the column at a position.
    fn name_columns(
        &self,
        item: &mut Item,
        mut columns: Vec<Slot>,
        aliases: &[String],
        merged_names: &[String],
        is_mentioned: &dyn Fn(usize) -> bool,
    ) {
        let mut used_names: HashSet<String> =
            item.demanded.values().chain(&item.reserved).chain(merged_names).cloned().collect();
        // For each name that was free, the index and the position of the column that has taken it.
        let mut holders = HashMap::<String, (usize, Option<usize>)>::new();
        let may_share = |position: Option<usize>| self.is_stored() && !position.is_some_and(is_mentioned);

        let (analysed, added): (Vec<_>, Vec<_>) =
            columns.iter_mut().enumerate().partition(|(_, slot)| slot.position.is_some());
        for (index, slot) in analysed.into_iter().chain(added) {
            let preferred = slot.position.and_then(|at| aliases.get(at)).unwrap_or(&slot.name);
            // A text for display leaves a name to the first of its columns, so that must be the holder.
            let holder = holders.get(preferred).filter(|(first, _)| *first < index);
            let name = if let Some(demanded) = slot.position.and_then(|at| item.demanded.get(&at)) {
                demanded.clone()
            } else if holder.is_some_and(|(_, position)| may_share(*position) && may_share(slot.position)) {
                preferred.clone()
            } else {
                let name = unique_name(preferred, |name| used_names.contains(name));
                holders.insert(name.clone(), (index, slot.position));
                name
            };

            item.has_column_aliases |= name != slot.name;
            if name != slot.name || slot.position.is_some_and(|at| at < aliases.len()) {
                item.aliased_width = item.aliased_width.max(index + 1);
            }
            used_names.insert(name.clone());
            slot.name = name;
        }
        item.columns = columns;
    }

    /// Builds the level around a stand-alone expression or a statement.
    pub(super) fn root_query(&self, rows: Rows<'_>) -> Result<Query> {
        let table = |oid| {
            Ok::<_, pg::Error>(crate::scope::table_relation(&*require_row(self.old.relation(oid), "relation", oid)?))
        };
        let aliased = |oid, name: &str| {
            table(oid).map(|relation| Relation { name: name.to_owned(), alias: Some(Vec::new()), ..relation })
        };
        let relations = match rows {
            Rows::None => Vec::new(),
            Rows::Table(oid) => vec![table(oid)?],
            Rows::Columns(names) => vec![tree::given(names.iter().map(|name| tree::column(name, 0, -1)).collect())],
            Rows::OldAndNew(oid) => vec![aliased(oid, "old")?, aliased(oid, "new")?],
        };
        Ok(Query { relations, ..Query::default() })
    }

    /// Returns the columns of a table, a view or a composite type.
    pub(super) fn table_columns(&self, oid: u32) -> Result<Vec<Slot>> {
        let old = require_row(self.old.relation(oid), "relation", oid)?;
        let new = require_row(self.catalog.relation(oid), "relation", oid)?;
        let slots = new.columns.iter().enumerate().map(|(at, column)| {
            let by_number = || old.columns.iter().position(|before| before.number == column.number);
            Slot { position: if Arc::ptr_eq(&old, &new) { Some(at) } else { by_number() }, name: column.name.clone() }
        });
        Ok(slots.collect())
    }

    /// Returns the fields of a composite type, or `None` for any other type.
    pub(super) fn type_columns(&self, ty: u32) -> Result<Option<Vec<Slot>>> {
        self.old.fields(ty).map(|row| self.table_columns(row.oid)).transpose()
    }

    /// Returns the columns of a relation, under the names that they have without an alias.
    fn relation_columns(&self, relation: &Relation) -> Result<Vec<Slot>> {
        if relation.oid != 0 {
            return self.table_columns(relation.oid);
        }
        let slot_at = |at: usize| Slot { position: Some(at), name: relation.columns[at].name.clone() };
        let mut slots = Vec::new();
        let mut next = 0;
        for (call, count) in relation.function.iter().flat_map(|function| &function.calls) {
            match self.type_columns(call.ty)? {
                Some(fields) => {
                    slots.extend(fields.into_iter().map(|field| field.position.map_or(field, |at| slot_at(next + at))))
                }
                None => slots.extend((next..next + count).map(slot_at)),
            }
            next += count;
        }
        Ok(slots.into_iter().chain((next..relation.columns.len()).map(slot_at)).collect())
    }
}
