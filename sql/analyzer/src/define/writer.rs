//! `Writer`: collects the statements and the dependencies of one definition.

use std::{collections::BTreeSet, sync::Arc};

use pg::{
    Address, Dependency, DependencyKind, Error, Object, ObjectKind, Result, SessionSnapshot,
    catalog::{Catalog, Definition, PG_CONSTRAINT, PG_NAMESPACE, StoredSql, aliases},
    oids::{self, is_user_defined},
    tree::Expr,
};

use crate::{
    Analyzer, ExpressionScope, Place,
    deparse::{Deparser, Rows, identifier},
    references,
};

/// A definition in the form that is stored.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The object's kind and name, and the ids of the tables and objects that it refers to.
    pub object: Object,
    /// The statements that create the object again. They depend on no search path or setting.
    pub statements: Vec<String>,
    /// The rows of `pg_depend` of the object and its parts. A table's column is given by its visible position.
    pub dependencies: Vec<Dependency>,
}

/// Collects the stored form of a definition.
pub(crate) struct Writer<'a> {
    /// The catalog in which the definition's expressions are analysed.
    pub old: &'a Arc<dyn Catalog>,
    /// The catalog whose names are written.
    pub new: &'a Arc<dyn Catalog>,
    /// The result. Its `tables` and `objects` follow from the dependencies, after any that are already there.
    pub stored: Stored,
}

impl<'a> Writer<'a> {
    pub(super) fn new(old: &'a Arc<dyn Catalog>, new: &'a Arc<dyn Catalog>) -> Self {
        let (schema, name, others, tables, objects, parts) = Default::default();
        let object = Object { kind: ObjectKind::Cast, schema, name, others, rule_of: None, tables, objects, parts };
        Writer { old, new, stored: Stored { object, statements: Vec::new(), dependencies: Vec::new() } }
    }

    pub(crate) fn deparser(&self) -> Deparser<'a> {
        Deparser::stored(self.new).analysed_under(self.old)
    }

    fn schema_name(&self, namespace: u32) -> Result<String> {
        Ok(require_row(self.new.schema(namespace))?.name.clone())
    }

    /// Returns the name of a schema as SQL.
    pub(crate) fn schema(&self, namespace: u32) -> Result<String> {
        Ok(identifier(&self.schema_name(namespace)?))
    }

    /// Returns a name with its schema as SQL.
    pub(crate) fn qualified(&self, namespace: u32, name: &str) -> Result<String> {
        Ok(format!("{}.{}", self.schema(namespace)?, identifier(name)))
    }

    /// Sets the object's kind, schema and name, and returns its qualified name.
    pub(crate) fn identify(&mut self, kind: ObjectKind, namespace: u32, name: &str) -> Result<String> {
        let schema = self.schema_name(namespace)?;
        self.stored.object.kind = kind;
        self.stored.object.schema = schema;
        self.stored.object.name = name.to_owned();
        self.qualified(namespace, name)
    }

    pub(crate) fn type_name(&self, oid: u32) -> Result<String> {
        self.deparser().type_name(oid, -1)
    }

    /// Returns the names of some types, separated by commas.
    pub(crate) fn type_list(&self, types: &[u32]) -> Result<String> {
        Ok(types.iter().map(|oid| self.type_name(*oid)).collect::<Result<Vec<_>>>()?.join(", "))
    }

    /// Returns a function's name with its real schema.
    pub(crate) fn function_name(&self, oid: u32) -> Result<String> {
        let function = require_row(self.new.function(oid))?;
        self.qualified(function.namespace, &function.name)
    }

    /// Returns a function's qualified name and its argument types.
    pub(crate) fn function_signature(&self, oid: u32) -> Result<String> {
        Ok(format!(
            "{}({})",
            self.function_name(oid)?,
            self.type_list(&require_row(self.new.function(oid))?.input_types)?
        ))
    }

    /// Returns an operator's symbol with its real schema.
    pub(crate) fn operator_name(&self, oid: u32) -> Result<String> {
        let operator = require_row(self.new.operator(oid))?;
        Ok(format!("{}.{}", self.schema(operator.namespace)?, operator.name))
    }

    /// Returns the id of the table that has this oid, itself or as a part. `None` for a view or a system relation.
    pub(crate) fn table_id(&self, oid: u32) -> Option<u32> {
        self.new.owner_of(oid).filter(|id| !self.new.is_object(*id))
    }

    /// Records that the statements name these rows, so that they follow when one is renamed.
    pub(super) fn mention(&mut self, oids: impl IntoIterator<Item = u32>) {
        let catalog = self.new;
        for id in oids.into_iter().filter_map(|oid| catalog.owner_of(oid)).filter(|id| catalog.is_object(*id)) {
            if !self.stored.object.objects.contains(&id) {
                self.stored.object.objects.push(id);
            }
        }
    }

    /// Adds a statement.
    pub(crate) fn push(&mut self, statement: String) {
        self.stored.statements.push(statement);
    }

    /// Records dependencies. Those on built-in objects are left out, as these cannot be dropped.
    pub(crate) fn depend(
        &mut self,
        dependent: Address,
        kind: DependencyKind,
        referenced: impl IntoIterator<Item = Address>,
    ) {
        for referenced in referenced {
            let is_schema = referenced.class == PG_NAMESPACE && referenced.oid != oids::PG_CATALOG;
            if referenced == dependent || !is_schema && !is_user_defined(referenced.oid) {
                continue;
            }
            let dependency = Dependency { dependent, referenced, kind };
            if !self.stored.dependencies.contains(&dependency) {
                self.stored.dependencies.push(dependency);
            }
        }
    }

    /// Records normal dependencies on rows of one class.
    pub(crate) fn uses(&mut self, dependent: Address, class: u32, referenced: impl IntoIterator<Item = u32>) {
        let addresses = referenced.into_iter().filter(|oid| *oid != 0).map(|oid| Address::new(class, oid));
        self.depend(dependent, DependencyKind::Normal, addresses);
    }

    /// Returns the text of a stored expression that reads no table, and records what `dependent` uses through it.
    pub(super) fn expression(
        &mut self,
        dependent: Address,
        sql: &StoredSql,
        (place, scope): (Place, ExpressionScope<'_>),
        target: Option<(u32, i32)>,
    ) -> Result<String> {
        let expr = analyse(self.old, sql, place, scope, target)?;
        self.depend(dependent, DependencyKind::Normal, references::of_expression(&**self.old, &expr, None));
        self.deparser().expression(&expr, Rows::None)
    }

    /// Lists the tables and objects that `definition` refers to, and returns the result.
    pub(super) fn finish(mut self, definition: &Definition) -> Stored {
        let catalog = self.new;
        self.stored.object.parts = definition.current_parts();

        let Stored { object, statements, dependencies } = &mut self.stored;
        // As in PostgreSQL, a dependency on a column stands for one on its relation.
        let of_columns = dependencies.iter().filter(|row| row.referenced.column != 0);
        let implied =
            BTreeSet::from_iter(of_columns.map(|row| Dependency { referenced: row.referenced.whole(), ..*row }));
        dependencies.retain(|row| !implied.contains(row));

        let referenced = dependencies.iter().map(|row| row.referenced);
        let tables = referenced.clone().filter(|address| address.class != PG_CONSTRAINT);
        for table in
            tables.filter_map(|address| catalog.id_for_reference(address.oid)).filter(|id| !catalog.is_object(*id))
        {
            if !object.tables.contains(&table) {
                object.tables.push(table);
            }
        }

        let pinned = statements.iter().flat_map(|text| aliases::ids(text));
        for used in referenced.filter_map(|address| catalog.owner_of(address.oid)).chain(pinned) {
            if catalog.is_object(used) && used != definition.id && !object.objects.contains(&used) {
                object.objects.push(used);
            }
        }
        self.stored
    }
}

/// Analyses a stored expression.
pub(super) fn analyse(
    catalog: &Arc<dyn Catalog>,
    sql: &StoredSql,
    place: Place,
    scope: ExpressionScope<'_>,
    target: Option<(u32, i32)>,
) -> Result<Expr> {
    let session = SessionSnapshot::without_path();
    Analyzer::new(catalog, &session).stored(sql, |analyzer| analyzer.standalone(sql.node()?, place, scope, target))
}

/// Returns a row that a definition refers to, and that must therefore exist.
pub(super) fn require_row<T>(row: Option<T>) -> Result<T> {
    row.ok_or_else(|| Error::internal("a definition refers to an object that does not exist"))
}
