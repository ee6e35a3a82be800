//! Rewrites stored definitions, such as views and CHECKs, when an object that they [refer to](pg::binding) is renamed
//! or changes its type.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor, Sequence, TableDescriptor, analyzer_catalog, dependency,
    error::{SqlError, SqlResult},
};
use pg::{
    AnalyzerCatalog, SessionSnapshot,
    binding::{RenameMode, TextKind},
};

use super::PendingDdl;

/// A prefix that marks an expression's text as having its names already resolved. Users cannot forge it, because the
/// text taken from their statements never starts with an SQL comment.
const COPIED: &str = "/*bound*/";

/// Marks an expression that is copied from another table as already resolved, so that [`PendingDdl::bind`] does not
/// resolve its names again by the session's search path.
pub fn copied(text: &str) -> String {
    format!("{COPIED}{text}")
}

/// Returns whether an expression has the mark of [`copied`].
pub fn is_copied(text: &str) -> bool {
    text.starts_with(COPIED)
}

impl PendingDdl {
    /// Resolves the names in a table's new expression (such as a default or a CHECK), and returns the text to store.
    /// Fails with 42501 if it names a type, or an object in a schema, that the user may not use.
    pub fn bind(&self, table: &TableDescriptor, kind: TextKind, text: &str) -> SqlResult<String> {
        if let Some(text) = text.strip_prefix(COPIED) {
            return self.catalog.bind(table, (kind, text), &SessionSnapshot::without_path());
        }
        let bound = self.catalog.bind(table, (kind, text), &self.session_snapshot)?;
        crate::access::authorize::expression(&self.catalog, table, kind, &bound).map(|()| bound)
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
        let mut found = Dependents::default();
        for id in ids {
            found.objects.extend(catalog.users_of(id).filter(|user| user.is_bindable()).map(|user| user.id));
            found.tables.extend(dependency::tables_using(catalog, id).map(|table| table.id));
        }
        found
    }

    /// After a rename, rewrites the dependent objects' definitions to use the new names, and adds them to `pending`
    /// along with the objects in `changed`. `names` are the analyser's catalogs before and after the rename.
    ///
    /// Fails with 0A000 for a definition that cannot be written in SQL with the new names.
    pub fn follow(
        &self,
        pending: &mut PendingDdl,
        changed: Vec<Object>,
        names: [&AnalyzerCatalog; 2],
    ) -> SqlResult<()> {
        let (catalog, mut rewritten, mut objects) = (Arc::clone(&pending.catalog), changed, Vec::new());
        for old in self.objects.iter().filter_map(|id| catalog.object(*id)) {
            let bound = old.bind(None, names)?;
            let new = ObjectDescriptor { version: old.version + 1, ..old.with_bound(&bound) };
            rewritten.extend((new.statements != old.statements).then(|| Arc::new(new.clone())));
            objects.push((old, new, bound));
        }
        pending.put_objects(rewritten);
        for old in self.tables.iter().filter_map(|id| catalog.by_id(*id)) {
            let new = rebind_expressions(old, names)?;
            if new != **old {
                pending.put(Arc::new(TableDescriptor { version: old.version + 1, ..new }));
            }
        }
        // Substituting the new names can break a definition, for example one with JOIN … USING or colliding names. In
        // that case regenerate its SQL with aliases, as PostgreSQL does. DML statements cannot be regenerated.
        let mut doubtful = Vec::new();
        for (old, new, bound) in objects {
            if pending.catalog.check_bound(new.id, &bound).is_ok() {
                continue;
            }
            if let Ok(statements) = names[0].restated(new.id, &new.statements, names[1]) {
                pending.put_object(Arc::new(ObjectDescriptor { statements, ..new.clone() }));
            }
            if pending.catalog.check_bound(new.id, &bound).is_err() {
                let statements = old.bind_with(RenameMode::Aliases, None, names)?.statements;
                doubtful.push((new.id, new.name.clone(), bound));
                pending.put_object(Arc::new(ObjectDescriptor { statements, ..new }));
            }
        }
        match doubtful.iter().find(|(id, _, bound)| pending.catalog.check_bound(*id, bound).is_err()) {
            Some((_, name, _)) => Err(SqlError::unsupported(format!("such a change of what {name} is made of"))
                .with_hint("Drop the object, and create it again afterwards.")),
            None => Ok(()),
        }
    }
}

fn rebind_expressions(table: &TableDescriptor, [old, new]: [&AnalyzerCatalog; 2]) -> SqlResult<TableDescriptor> {
    let mut followed = table.clone();
    for (kind, text) in followed.texts_mut() {
        *text = old.bind_text(Some(table.id), (kind, text), &SessionSnapshot::without_path(), new)?;
    }
    if let Some(partition) = &mut followed.family.partition {
        partition.bound = new.partition_bound(table.id)?;
    }
    Ok(followed)
}

/// After a sequence was renamed or moved to another schema, updates the stored definitions that refer to it.
pub fn follow_sequence(pending: &mut PendingDdl, before: &CatalogSnapshot, old: &Sequence) -> SqlResult<()> {
    let Some(now) = pending.catalog.sequence(old.id) else { return Ok(()) };
    let name = (now.schema.clone(), now.name.clone());
    let was = analyzer_catalog::with_dependents(old.id, before)?;
    let is = was.altered(&pg::AlteredNames { table: old.id, name, ..Default::default() })?;
    Dependents::of(before, [old.id]).follow(pending, Vec::new(), [&was, &is])
}

/// Makes the types of the literals in a column's default, checks and indexes explicit, so that they keep their meaning.
/// Call it before the column changes to the type with oid `to`.
pub fn keep_constants(catalog: &CatalogSnapshot, table: &mut TableDescriptor, at: usize, to: u32) -> SqlResult<()> {
    let (id, column) = (table.id, table.columns[at].clone());
    let keep = |(kind, text): (TextKind, &mut String)| -> SqlResult<()> {
        *text = analyzer_catalog::for_expression(text, id, catalog)?.with_literal_types(id, kind, text.as_str(), to)?;
        Ok(())
    };
    if let (Some(default), None) = (&mut table.columns[at].default, column.sequence) {
        let old = column.column_type.pg_type.row();
        if pg::oids::definer_of_type(old.oid).is_none() && pg::binding::same_expression(default, "NULL") {
            *default = format!("NULL::pg_catalog.{}", pg::quoted(old.name));
        }
        keep((column.assignment(), default))?;
    }
    table.texts_mut().into_iter().filter(|(kind, text)| kind.columns(text).contains(&column.name)).try_for_each(keep)
}

/// After ALTER COLUMN TYPE, resolves the CHECK constraints and index expressions over the column again. As in
/// PostgreSQL, their functions and operators may then resolve to other overloads.
pub fn follow_type(pending: &PendingDdl, table: &mut TableDescriptor, at: usize) -> SqlResult<()> {
    let (retyped, catalog) = (table.clone(), &pending.catalog);
    let session_snapshot = SessionSnapshot { schemas: Vec::new(), ..SessionSnapshot::clone(&pending.session_snapshot) };
    for (kind, text) in table.texts_mut() {
        if kind.columns(text).contains(&retyped.columns[at].name) {
            let anew = |_| pending.bind(&retyped, kind, &catalog.without_aliases(text));
            *text = catalog.bind(&retyped, (kind, text), &session_snapshot).or_else(anew)?;
        }
    }
    table.family.callable = catalog::ReferencedRoutines::of_table(table, catalog);
    crate::index::expression_index::update_key_types(catalog, table)?;
    crate::index::index_classes::recheck_after_type_change(catalog, table, at)
}
