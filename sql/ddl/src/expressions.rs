//! Binds the new expressions of tables, and rewrites stored definitions, such as views and CHECKs, when an object that
//! they [refer to](catalog::binding) is renamed or changes its type.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor, Table, TableDescriptor,
    binding::Clause,
    dependency,
    error::{SqlError, SqlResult},
};
use pg::SessionSnapshot;

use super::PendingDdl;

/// A prefix that marks an expression's text as having its names already resolved. Users cannot forge it, because the
/// text taken from their statements never starts with an SQL comment.
const COPIED: &str = "/*bound*/";

/// Marks an expression that is copied from another table as already resolved, so that [`PendingDdl::bind`] does not
/// resolve its names again by the session's search path.
pub fn copied(text: &str) -> String {
    format!("{COPIED}{text}")
}

/// Binds any number of new expressions of one table. It has a catalog with that table, which costs as much to make as
/// the table is large.
pub(crate) struct TableBinder {
    catalog: CatalogSnapshot,
    table: Table,
    session: Arc<SessionSnapshot>,
}

impl PendingDdl {
    /// Returns the binder for the expressions of `table`, which need not be in the catalog.
    pub(crate) fn binder(&self, table: &TableDescriptor) -> TableBinder {
        let mut catalog = CatalogSnapshot::clone(&self.catalog);
        if !catalog.by_id(table.id).is_some_and(|stored| std::ptr::eq(&**stored, table)) {
            catalog.put(Arc::new(table.clone()));
        }
        let table = Arc::clone(catalog.by_id(table.id).expect("the catalog has the table"));
        TableBinder { catalog, table, session: Arc::clone(&self.session_snapshot) }
    }

    /// Checks a table's new expression (such as a default or a CHECK), and returns the text to store. Fails with 42501 if
    /// it names a type, or an object in a schema, that the user may not use, and with 0A000 if it could never be
    /// evaluated.
    pub fn bind(&self, table: &TableDescriptor, clause: Clause<'_>, text: &str) -> SqlResult<String> {
        self.binder(table).bind(clause, text)
    }
}

impl TableBinder {
    /// Like [`PendingDdl::bind`].
    pub(crate) fn bind(&self, clause: Clause<'_>, text: &str) -> SqlResult<String> {
        let TableBinder { catalog, table, session } = self;
        if let Some(text) = text.strip_prefix(COPIED) {
            let clause = Clause { column: clause.column, ..Clause::of_kind(clause.kind) };
            return catalog.bind_clause(table, clause, text, &SessionSnapshot::without_path());
        }

        let bound = catalog.bind_clause(table, clause, text, session)?;
        crate::access::authorize::expression(catalog, table, clause.kind, &bound)?;
        let (shared, exprs) =
            catalog.analyze_clause(table, Clause::of_kind(clause.kind), &bound, &SessionSnapshot::without_path())?;
        for expr in exprs {
            crate::object::support::check_expression(&shared, expr)?;
        }
        Ok(bound)
    }
}

/// The objects and tables whose definitions may refer to a changed entity.
#[derive(Default)]
pub struct Dependents {
    /// Ids of the dependent objects.
    pub objects: BTreeSet<u32>,
    /// Ids of the dependent tables.
    pub tables: BTreeSet<u32>,
}

impl Dependents {
    /// Collects the direct dependents of the tables, sequences or objects with these ids.
    pub fn of(catalog: &CatalogSnapshot, ids: impl IntoIterator<Item = u32>) -> Self {
        let ids = Vec::from_iter(ids);
        let tables = ids.iter().flat_map(|id| dependency::tables_using(catalog, *id)).map(|table| table.id).collect();
        Dependents { tables, ..Dependents::objects_of(catalog, ids) }
    }

    /// Like [`Dependents::of`] without the tables.
    pub fn objects_of(catalog: &CatalogSnapshot, ids: impl IntoIterator<Item = u32>) -> Self {
        let users = ids.into_iter().flat_map(|id| catalog.users_of(id)).filter(|user| user.is_bindable());
        Dependents { objects: users.map(|user| user.id).collect(), tables: BTreeSet::new() }
    }

    /// Returns the dependent objects, each after those that it needs.
    fn in_order<'a>(&self, catalog: &'a CatalogSnapshot) -> Vec<&'a Object> {
        let mut ordered = Vec::new();
        let mut seen = BTreeSet::new();
        let mut stack = Vec::from_iter(self.objects.iter().rev().map(|id| (*id, false)));
        while let Some((id, is_ready)) = stack.pop() {
            let Some(object) = catalog.object(id) else { continue };
            if is_ready {
                ordered.extend(self.objects.contains(&id).then_some(object));
            } else if seen.insert(id) {
                stack.push((id, true));
                stack.extend(object.objects.iter().map(|needed| (*needed, false)));
            }
        }
        ordered
    }

    /// After a rename or a change of columns in `pending`, rewrites the dependents: they are analysed in the catalog
    /// `before`, and written with the new names. Fails with 0A000 for a definition that then has no SQL.
    pub fn follow(&self, pending: &mut PendingDdl, before: &CatalogSnapshot) -> SqlResult<()> {
        let mut now = CatalogSnapshot::clone(&pending.catalog);
        let mut rewritten = Vec::new();
        for old in self.in_order(before) {
            // An object that the statement has changed or dropped is already up to date.
            if now.object(old.id).is_none_or(|current| current.statements != old.statements) {
                continue;
            }

            let new = before.rebound_object(old, &now).map_err(|error| unwritable(&old.name, &error))?;
            if (&new.statements, &new.schema) != (&old.statements, &old.schema) {
                let new = Arc::new(ObjectDescriptor { version: old.version + 1, ..new });
                now.put_object(Arc::clone(&new));
                now.definition_of(old.id).map_err(|error| unwritable(&old.name, &error))?;
                rewritten.push(new);
            }
        }

        if !rewritten.is_empty() {
            pending.put_objects(rewritten);
        }

        for id in &self.tables {
            if let Some(new) = before.rebound_table(*id, &now)?
                && now.by_id(*id).is_some_and(|current| new != **current)
            {
                pending.put(Arc::new(TableDescriptor { version: new.version + 1, ..new }));
            }
        }
        Ok(())
    }
}

/// Returns the error for a change after which the definition of the object `name` fails with `cause`.
pub(crate) fn unwritable(name: &str, cause: &SqlError) -> SqlError {
    SqlError::unsupported(format!("such a change of what {name} is made of"))
        .with_detail(cause.message.clone())
        .with_hint("Drop the object, and create it again afterwards.")
}

/// Makes the types of the constants in a column's default, checks and indexes explicit, so that they keep their meaning.
/// Call it before the column at position `at` changes its type.
pub fn keep_constants(catalog: &CatalogSnapshot, table: &mut TableDescriptor, at: usize) -> SqlResult<()> {
    let old = table.clone();
    let session = SessionSnapshot::without_path();
    let column = &old.columns[at];
    if let (Some(default), None) = (&mut table.columns[at].default, column.sequence) {
        *default = catalog.bind(&old, (column.assignment(), default), &session)?;
    }

    for (kind, text) in table.texts_mut().into_iter().filter(|(kind, text)| kind.columns(text).contains(&column.name)) {
        *text = catalog.bind(&old, (kind, text), &session)?;
    }
    Ok(())
}

/// After ALTER COLUMN TYPE, resolves the CHECK constraints and index expressions over the column again. As in
/// PostgreSQL, their functions and operators may then resolve to other overloads. `old` has the former type.
pub fn follow_type(
    pending: &PendingDdl,
    old: &TableDescriptor,
    table: &mut TableDescriptor,
    at: usize,
) -> SqlResult<()> {
    let retyped = table.clone();
    let catalog = &pending.catalog;
    for (kind, text) in table.texts_mut() {
        if kind.columns(text).contains(&retyped.columns[at].name) {
            let rebind = |_| {
                let shown = catalog.shown_expression(old, (kind, text), &pending.session_snapshot.schemas, false)?;
                pending.bind(&retyped, Clause::of_kind(kind), &shown)
            };
            *text = catalog.bind(&retyped, (kind, text), &SessionSnapshot::without_path()).or_else(rebind)?;
        }
    }

    table.family.callable = catalog::ReferencedRoutines::of_table(table, catalog);
    crate::index::expression_index::update_key_types(catalog, table)?;
    crate::index::index_classes::recheck_after_type_change(catalog, table, at)
}
