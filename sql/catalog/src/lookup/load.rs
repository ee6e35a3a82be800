//! Loads the [`Definition`] of a descriptor on first use, and keeps it for as long as the descriptor.
//!
//! Loading an object looks up the
//! objects that it refers to, and so may load them. An object that is being loaded is invisible to those look-ups.

use std::{cell::RefCell, collections::BTreeSet, sync::Arc};

use analyzer::{
    Analyzer,
    define::{self, StoredObject},
};
use pg::{
    Dependency, ObjectKind, SessionSnapshot,
    catalog::{Catalog, Definition, PG_CLASS, Relation},
};

use super::relation;
use crate::{
    CatalogSnapshot, Object,
    error::{SqlError, SqlResult},
    snapshot::slots::ColumnOrigin,
};

thread_local! {
    /// The objects that this thread is loading, the innermost last.
    static LOADING: RefCell<Vec<Object>> = const { RefCell::new(Vec::new()) };
}

/// Marks an object as being loaded until it is dropped.
struct LoadingGuard;

impl LoadingGuard {
    fn new(object: &Object) -> Self {
        LOADING.with_borrow_mut(|loading| loading.push(Arc::clone(object)));
        LoadingGuard
    }
}

impl Drop for LoadingGuard {
    fn drop(&mut self) {
        LOADING.with_borrow_mut(Vec::pop);
    }
}

fn is_loading(id: u32) -> bool {
    LOADING.with_borrow(|loading| loading.iter().any(|object| object.id == id))
}

impl CatalogSnapshot {
    /// Returns the typed form of the table, sequence or object with this id. Fails if there is none, or if its
    /// statements cannot be read.
    pub fn definition_of(&self, id: u32) -> SqlResult<Arc<Definition>> {
        let slot = self.definitions.slot(id)?;
        if let Some(definition) = slot.definition.get() {
            return Ok(Arc::clone(definition));
        }

        let definition = match (self.by_id(id), self.sequence(id), self.object(id)) {
            (Some(table), ..) => relation::of_table(self, table),
            (_, Some(sequence), _) => relation::of_sequence(self, sequence),
            (.., Some(object)) if !is_loading(id) => {
                self.load_views_below(object);
                self.load(object)?
            }
            _ => return Err(SqlError::internal(format!("the definition of object {id} refers to itself"))),
        };

        // While a schema is being renamed, its members may still have its former name, and so no valid schema oid.
        if definition.first::<Relation>().is_some_and(|relation| Catalog::schema(self, relation.namespace).is_none()) {
            return Ok(Arc::new(definition));
        }
        Ok(Arc::clone(slot.definition.get_or_init(|| Arc::new(definition))))
    }

    /// Like [`Self::definition_or_outline`], for a look-up. An unreadable object without an outline does not exist.
    pub(super) fn visible_definition(&self, id: u32) -> Option<Arc<Definition>> {
        if let Some(definition) = self.definitions.slot(id).ok()?.definition.get() {
            return Some(Arc::clone(definition));
        }
        if is_loading(id) {
            return self.view_outline(id);
        }

        // Nothing may be built on an outline: neither another definition, which is kept, nor the decoding of a value.
        let is_type = self.object(id).is_some_and(|object| object.kind == ObjectKind::Type);
        let hides_outline = is_type || LOADING.with_borrow(|loading| !loading.is_empty());
        let definition = if hides_outline { self.definition_of(id) } else { self.definition_or_outline(id) };
        match definition {
            Ok(definition) => Some(definition),
            Err(error) => {
                tracing::warn!(id, %error, "a definition cannot be read");
                None
            }
        }
    }

    /// Fails if the definition of an object cannot be loaded. One that is being loaded passes.
    pub(super) fn check_readable(&self, id: u32) -> pg::Result<()> {
        if is_loading(id) || self.is_hidden_by_loading(id) {
            return Ok(());
        }
        self.definition_of(id).map(drop).map_err(crate::error::outside)
    }

    /// If the object is a view, returns its rows without its columns and its query.
    pub(super) fn view_outline(&self, id: u32) -> Option<Arc<Definition>> {
        let view = self.object(id).filter(|object| object.kind == ObjectKind::View)?;
        let outline = &self.definitions.slot(id).ok()?.outline;
        Some(Arc::clone(outline.get_or_init(|| Arc::new(relation::view_outline(self, view)))))
    }

    /// Returns true for an operator, class, family or cast while another one is being loaded that does not depend on
    /// it. A search finds many of these at once, and they may need the one that is being loaded.
    pub(super) fn is_hidden_by_loading(&self, id: u32) -> bool {
        let is_found_in_bulk =
            |kind: ObjectKind| matches!(kind, ObjectKind::Operator | ObjectKind::Cast) || kind.is_class_or_family();
        LOADING.with_borrow(|loading| {
            loading.last().is_some_and(|current| is_found_in_bulk(current.kind) && !current.objects.contains(&id))
                && self.object(id).is_some_and(|object| is_found_in_bulk(object.kind))
        })
    }

    fn load(&self, object: &Object) -> SqlResult<Definition> {
        use ObjectKind::{Extension, Note};
        if matches!(object.kind, Extension | Note) || !object.kind.has_sql_definition() || object.is_initial_schema() {
            return Ok(Definition::new(object.id));
        }

        let _guard = LoadingGuard::new(object);
        let stored = StoredObject {
            id: object.id,
            kind: object.kind,
            schema: &object.schema,
            statements: &object.statements,
            path: object.statement_path(),
            creation_path: &object.path,
            parts: &object.parts,
        };
        // A look-up takes an object that cannot be read for a missing one.
        Ok(pg::interrupt::shielded(|| self.with_shared(|catalog| define::load(catalog, &stored)))?)
    }

    /// Calls `work` with this catalog as the thread's current one, and then restores the previous one.
    pub(super) fn with_shared<T>(&self, work: impl FnOnce(&Arc<dyn Catalog>) -> T) -> T {
        let catalog = self.shared();
        pg::catalog::with_current(&catalog, || work(&catalog))
    }

    /// Loads the views that an object reads, the innermost first, so that a long chain of views needs no deep stack.
    fn load_views_below(&self, object: &Object) {
        let is_missing = |id: &u32| self.definitions.slot(*id).is_ok_and(|slot| slot.definition.get().is_none());
        let below = |object: &Object| {
            let needed = object.objects.iter().filter(|_| object.kind == ObjectKind::View).filter(|id| is_missing(id));
            Vec::from_iter(needed.filter_map(|id| self.object(*id)).filter(|view| view.kind == ObjectKind::View))
        };

        let mut seen = BTreeSet::from([object.id]);
        let mut pending = Vec::from_iter(below(object).into_iter().map(|view| (view, false)));
        while let Some((view, is_ready)) = pending.pop() {
            if is_ready && let (Ok(slot), Ok(definition)) = (self.definitions.slot(view.id), self.load(view)) {
                _ = slot.definition.set(Arc::new(definition));
            } else if !is_loading(view.id) && seen.insert(view.id) {
                pending.push((view, true));
                pending.extend(below(view).into_iter().map(|view| (view, false)));
            }
        }
    }

    /// Returns the origin of each column of the view, or the materialized view's query, with this id.
    pub fn origins_of(&self, id: u32) -> SqlResult<Arc<[ColumnOrigin]>> {
        let slot = self.definitions.slot(id)?;
        let definition = self.definition_of(id)?;
        let analyze = |catalog: &Arc<dyn Catalog>| {
            let view = definition.first::<Relation>()?.view.as_ref()?;
            let session = SessionSnapshot::without_path();
            let query =
                Analyzer::new(catalog, &session).stored(&view.query, |analyzer| analyzer.statement(view.query.node()?));
            let origin = |(oid, position): (u32, i16)| Some((oid, catalog.relation(oid)?.column(position)?.number));
            Some(
                query.ok()?.targets.iter().filter(|target| !target.junk).map(|target| origin(target.origin?)).collect(),
            )
        };

        Ok(Arc::clone(slot.origins.get_or_init(|| self.with_shared(analyze).unwrap_or_default())))
    }

    /// Returns the rows of `pg_depend` that follow from the definition of the object with this id.
    pub(crate) fn dependencies_of(&self, id: u32) -> SqlResult<Arc<[Dependency]>> {
        let slot = self.definitions.slot(id)?;
        if let Some(rows) = slot.dependencies.get() {
            return Ok(Arc::clone(rows));
        }

        let definition = self.definition_of(id)?;
        let mut rows = self.with_shared(|catalog| define::dependencies(catalog, &definition))?;
        // The analyser counts the visible columns, but `attnum` also counts the dropped ones.
        for referenced in rows.iter_mut().map(|row| &mut row.referenced) {
            if referenced.class == PG_CLASS
                && referenced.column != 0
                && referenced.oid != id
                && let Some(relation) = Catalog::relation(self, referenced.oid)
            {
                referenced.column = relation.column(referenced.column as i16).map_or(0, |column| column.number as u32);
            }
        }

        Ok(Arc::clone(slot.dependencies.get_or_init(|| rows.into())))
    }
}
