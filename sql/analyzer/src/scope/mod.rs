//! What the names in an expression can refer to (manual, 7.2.1).
//!
//! Each query is a [`Level`]. It has a range table, which holds every source of rows, and a name space, which says under
//! which names the current clause sees them. A join is only in the name space: its columns are expressions over the
//! range table. The root level holds what surrounds a statement, such as OLD and NEW of a rule.

mod column;
mod column_index;
mod row;
mod suggestion;

use std::sync::Arc;

use pg::{
    Error, Result, SqlState, ast,
    catalog::{self, RelationKind},
    pg_bail,
    tree::{Column, Expr, JoinRow, Query, Relation, Var},
};

use crate::{
    Analyzer, Place,
    syntax::{error_at, names, position},
};

/// The queries around the expression that is being analysed.
pub(crate) struct Scopes {
    /// The outermost comes first. The root level is always there.
    pub levels: Vec<Level>,
    /// How many recursive queries have been given a work table.
    pub work_tables: usize,
}

impl Default for Scopes {
    fn default() -> Self {
        Scopes { levels: vec![Level::default()], work_tables: 0 }
    }
}

/// One query under construction.
#[derive(Default)]
pub(crate) struct Level {
    /// The parts of the query that are finished.
    pub query: Query,
    /// The name space.
    pub names: Vec<Item>,
    column_indexes: column_index::ColumnIndexes,
    /// The aliases of all joins so far, also those that are hidden.
    pub join_aliases: Vec<String>,
    /// The clause that is being analysed.
    pub place: Place,
    /// True within an item of FROM that may read the items before it.
    pub is_lateral: bool,
    /// How many set-returning calls have been seen.
    pub set_calls: usize,
    /// The position of the last set-returning call.
    pub last_set_call: Option<usize>,
    /// True if an aggregate or GROUPING belongs to this query.
    pub has_aggregates: bool,
    /// The definitions of WINDOW, then the distinct ones after OVER.
    pub windows: Vec<ast::WindowDef>,
    /// The items of WITH that are not in scope yet.
    pub later_items: Vec<String>,
    /// The recursive item of WITH whose body is being analysed.
    pub recursion: Option<Recursion>,
}

/// What the recursive term of a WITH query knows of that query.
pub(crate) struct Recursion {
    pub name: String,
    pub aliases: Vec<String>,
    /// The position of the item in the statement's text.
    pub at: Option<usize>,
    /// The number of the work table.
    pub work: usize,
    /// The columns of the non-recursive term, once that is analysed.
    pub columns: Vec<Column>,
    /// The columns that SEARCH and CYCLE add.
    pub added_columns: Vec<Column>,
}

/// A name for a relation or a join.
#[derive(Clone)]
pub(crate) struct Item {
    pub name: String,
    /// The position in the range table. A join has none.
    pub relation: Option<usize>,
    /// The columns of a join.
    pub join_columns: Arc<[(String, Expr)]>,
    /// True for the alias after USING.
    pub is_using_alias: bool,
    pub visibility: Visibility,
    pub lateral: Lateral,
    pub has_system_columns: bool,
    /// How many of the last columns `*` leaves out.
    pub unexpanded: usize,
}

/// The ways in which an item's columns can be named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visibility {
    /// With and without the item's name.
    All,
    /// Only with the item's name.
    Qualified,
    /// Only without the item's name.
    Columns,
    /// Not at all.
    Hidden,
}

/// Whether an item is finished, or only within reach of LATERAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lateral {
    /// Every expression sees the item.
    No,
    /// Only LATERAL items see it.
    Only,
    /// LATERAL items see it but must not read it, because it is the target of the write.
    Forbidden,
    /// LATERAL items see it but must not read it, because it is the left side of their RIGHT or FULL join.
    OuterJoined,
}

impl Visibility {
    pub(crate) fn has_name(self) -> bool {
        matches!(self, Visibility::All | Visibility::Qualified)
    }

    pub(crate) fn has_columns(self) -> bool {
        matches!(self, Visibility::All | Visibility::Columns)
    }
}

impl Item {
    /// Returns an item whose columns are these expressions. Without a name, only its columns are visible.
    pub(crate) fn join(name: Option<&str>, columns: impl Into<Arc<[(String, Expr)]>>) -> Item {
        Item {
            name: name.unwrap_or("unnamed_join").to_owned(),
            relation: None,
            join_columns: columns.into(),
            is_using_alias: false,
            visibility: if name.is_some() { Visibility::All } else { Visibility::Columns },
            lateral: Lateral::No,
            has_system_columns: false,
            unexpanded: 0,
        }
    }

    pub(crate) fn with(self, visibility: Visibility) -> Item {
        Item { visibility, ..self }
    }

    pub(crate) fn without_system_columns(self) -> Item {
        Item { has_system_columns: false, ..self }
    }

    /// Fails with 42P10 if a LATERAL item sees this one but must not read it.
    fn check_reachable(&self, at: Option<usize>) -> Result<()> {
        let error = || invalid_reference(SqlState::INVALID_COLUMN_REFERENCE, &self.name, at);
        match self.lateral {
            Lateral::No | Lateral::Only => Ok(()),
            Lateral::Forbidden => Err(error().with_hint(out_of_reach(&self.name))),
            Lateral::OuterJoined => {
                Err(error().with_detail("The combining JOIN type must be INNER or LEFT for a LATERAL reference."))
            }
        }
    }
}

fn invalid_reference(state: SqlState, name: &str, at: Option<usize>) -> Error {
    error_at(state, format!("invalid reference to FROM-clause entry for table \"{name}\""), at)
}

fn out_of_reach(name: &str) -> String {
    format!("There is an entry for table \"{name}\", but it cannot be referenced from this part of the query.")
}

impl Level {
    /// Returns the items that the current clause sees.
    fn reachable(&self) -> impl Iterator<Item = &Item> {
        self.names.iter().filter(|item| item.lateral == Lateral::No || self.is_lateral)
    }

    fn relation_of(&self, item: &Item) -> Option<&Relation> {
        self.query.relations.get(item.relation?)
    }
}

/// Returns the range table entry of a table, view or sequence.
pub(crate) fn table_relation(table: &catalog::Relation) -> Relation {
    Relation { oid: table.oid, columns: table_columns(table), name: table.name.clone(), ..Relation::default() }
}

pub(crate) fn table_columns(table: &catalog::Relation) -> Vec<Column> {
    let column = |column: &catalog::Attribute| Column {
        name: column.name.clone(),
        ty: column.ty,
        typmod: column.typmod,
        collation: column.collation,
        not_null: column.is_not_null,
    };
    table.columns.iter().map(column).collect()
}

/// Returns the columns of a query's result.
pub(crate) fn result_columns(query: &Query) -> Vec<Column> {
    query.outputs().map(|target| Column::of(&target.name, &target.expr)).collect()
}

/// Returns the range table entry of a subquery.
pub(crate) fn subquery_relation(name: &str, query: Query) -> Relation {
    let columns = result_columns(&query);
    Relation { columns, subquery: Some(Box::new(query)), name: name.to_owned(), ..Relation::default() }
}

/// Returns the name of each column of a relation, after aliases, and a reference to it. The relation has the position
/// `index` in the range table that is `levels_up` queries out.
pub(crate) fn relation_columns(
    relation: &Relation,
    index: usize,
    levels_up: usize,
) -> impl Iterator<Item = (&str, Expr)> {
    relation.columns.iter().enumerate().map(move |(at, column)| {
        let var = Var { relation: index, attnum: at as i16 + 1, levels_up };
        (relation.column_name(at).unwrap_or_default(), column.reference(var))
    })
}

/// Returns the whole row of a relation, field by field. The arguments are those of [`relation_columns`].
pub(crate) fn relation_row(relation: &Relation, index: usize, levels_up: usize) -> JoinRow {
    let columns = relation_columns(relation, index, levels_up);
    let (names, fields) = columns.map(|(name, value)| (name.to_owned(), value)).unzip();
    JoinRow { alias: Some(relation.name.clone()), names, fields }
}

/// Gives a relation its alias, if there is one. Fails with 42P10 if that names too many columns.
pub(crate) fn aliased(relation: Relation, alias: Option<&ast::Alias>) -> Result<Relation> {
    let Some(alias) = alias else { return Ok(relation) };
    let name = alias.aliasname.as_deref().unwrap_or_default();
    let aliases = column_aliases(&alias.colnames, relation.columns.len(), || format!("table \"{name}\""))?;
    Ok(Relation { name: name.to_owned(), alias: Some(aliases), ..relation })
}

/// Returns the column names of an alias. Fails with 42P10, which names the `subject`, if they are more than `width`.
pub(crate) fn column_aliases(list: &ast::List, width: usize, subject: impl Fn() -> String) -> Result<Vec<String>> {
    check_alias_count(list.len(), width, subject)?;
    Ok(names(list).into_iter().map(str::to_owned).collect())
}

/// Fails with 42P10, which names the `subject`, if an alias names more than its `width` columns.
pub(crate) fn check_alias_count(count: usize, width: usize, subject: impl Fn() -> String) -> Result<()> {
    if count <= width {
        return Ok(());
    }
    let message = format!("{} has {width} columns available but {count} columns specified", subject());
    Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message))
}

impl Analyzer<'_> {
    /// Returns how many queries are open.
    pub(crate) fn depth(&self) -> usize {
        self.scopes.levels.len() - 1
    }

    pub(crate) fn level(&self) -> &Level {
        self.outer_level(0)
    }

    pub(crate) fn level_mut(&mut self) -> &mut Level {
        self.outer_level_mut(0)
    }

    pub(crate) fn outer_level(&self, levels_up: usize) -> &Level {
        &self.scopes.levels[self.depth().saturating_sub(levels_up)]
    }

    pub(crate) fn outer_level_mut(&mut self, levels_up: usize) -> &mut Level {
        let at = self.depth().saturating_sub(levels_up);
        &mut self.scopes.levels[at]
    }

    /// Returns the levels from the innermost on, each with how many queries out it is.
    pub(crate) fn levels(&self) -> impl Iterator<Item = (usize, &Level)> {
        self.scopes.levels.iter().rev().enumerate()
    }

    /// Runs `work` in a new query level. Returns its result and the query that it has built there.
    pub(crate) fn with_level<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<(T, Query)> {
        self.scopes.levels.push(Level::default());
        let result = self.nested_relation(work);
        let query = self.scopes.levels.pop().map(|level| level.query).unwrap_or_default();
        Ok((result?, query))
    }

    /// Looks up a relation that has rows. The items of WITH do not count.
    pub(crate) fn open_table(&mut self, name: &ast::RangeVar) -> Result<Arc<catalog::Relation>> {
        let at = position(name.location);
        let table = self.relation(name).map_err(|error| self.explain_later_item(error, name))?;
        let kinds = match table.kind {
            RelationKind::Index => "indexes",
            RelationKind::PartitionedIndex => "partitioned indexes",
            RelationKind::Composite => "composite types",
            RelationKind::Toast => {
                return Err(error_at(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "a statement on a TOAST table is not supported yet",
                    at,
                ));
            }
            _ => return Ok(table),
        };
        Err(error_at(SqlState::WRONG_OBJECT_TYPE, format!("cannot open relation \"{}\"", table.name), at)
            .with_detail(format!("This operation is not supported for {kinds}.")))
    }

    /// Adds a table to the range table, and returns an item for it that is not visible yet.
    pub(crate) fn add_table(
        &mut self,
        table: &catalog::Relation,
        alias: Option<&ast::Alias>,
        only: bool,
    ) -> Result<Item> {
        let relation = aliased(Relation { only, ..table_relation(table) }, alias)?;
        Ok(Item { has_system_columns: table.kind != RelationKind::View, ..self.add_entry(relation) })
    }

    /// Adds any relation to the range table, and returns an item for it that is not visible yet.
    pub(crate) fn add_relation(&mut self, relation: Relation) -> Item {
        Item { has_system_columns: self.has_system_columns(&relation), ..self.add_entry(relation) }
    }

    fn add_entry(&mut self, relation: Relation) -> Item {
        let relations = &mut self.level_mut().query.relations;
        let item = Item { relation: Some(relations.len()), ..Item::join(Some(&relation.name), []) };
        relations.push(relation);
        item
    }

    fn has_system_columns(&self, relation: &Relation) -> bool {
        relation.oid != 0 && self.catalog.relation(relation.oid).is_some_and(|table| table.kind != RelationKind::View)
    }

    /// Puts an item into the name space.
    pub(crate) fn expose(&mut self, item: Item) {
        self.level_mut().names.push(item);
    }

    /// Fails with 42712 if an item of `one` has the name of an item of `other`. Tables of different schemas may share a
    /// name if neither has an alias.
    pub(crate) fn check_name_conflicts(&self, one: &[Item], other: &[Item]) -> Result<()> {
        let schema = |item: &Item| {
            let relation = self.level().relation_of(item).filter(|relation| relation.alias.is_none())?;
            if let Some(past) = relation.past() {
                return Some(past.schema.clone());
            }
            let table = self.catalog.relation(relation.oid)?;
            Some(self.catalog.schema(table.namespace)?.name.clone())
        };

        for a in one.iter().filter(|item| item.visibility.has_name()) {
            let mut namesakes = other.iter().filter(|b| b.visibility.has_name() && a.name == b.name);
            if namesakes.any(|b| schema(a).zip(schema(b)).is_none_or(|(a, b)| a == b)) {
                pg_bail!(DUPLICATE_ALIAS, "table name \"{}\" specified more than once", a.name);
            }
        }
        Ok(())
    }
}
