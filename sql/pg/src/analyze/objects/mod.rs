//! User-defined objects other than tables: schemas, views, types, functions, operators and triggers. Each is stored as
//! its defining statements, which are replayed when a statement needs the object.
//!
//! An object's oids are derived from its id, so every replay on any node produces the same oids.

mod collations;
pub mod dependencies;
mod domain_constraints;
pub(crate) mod generated_definitions;
pub mod operator_classes;
mod partition_keys;
pub mod qualifiers;
mod rule_statements;
pub mod securables;
mod text_search;
pub(super) mod trial;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use rupg_catalog::{
    Catalog, Function, Operator, PG_CONSTRAINT, RangePart, RelKind, Relation, Rule, Schema, Trigger, Type,
};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::SessionType;
use rupg_sql::{
    Lexer,
    nodes::{ConstrType, CreateFunctionStmt, Node},
    token,
};
use rupg_types::oid;

use self::generated_definitions::object_identity;
use super::sql_body::{is_sort_column_cast_error, validated_source};
use crate::{
    AnalyzerCatalog, SessionSnapshot,
    compat::{
        rules::late_arbiters,
        version::errors,
        views::view_writes::{with_writable_views, without_rules},
    },
    extensions,
    oids::{self, MAX_OBJECTS, OWNER, VIEWS, object_of, table_of},
    parse::parsed::{ParsedStatement, parse, quoted},
    runtime::Runtime,
};

/// The kind of a user-defined object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ObjectKind {
    /// A schema.
    Schema,
    /// A collation.
    Collation,
    /// A view.
    View,
    /// A user-defined type: an enum, a domain, a composite type or a range.
    Type,
    /// A function, a procedure or an aggregate.
    Function,
    /// An operator, together with any placeholder commutator or negator that its definition creates.
    Operator,
    /// A trigger.
    Trigger,
    /// A cast. It has neither a schema nor a name.
    Cast,
    /// An object of CREATE STATISTICS.
    Statistics,
    /// A text search configuration.
    TextSearchConfiguration,
    /// A text search dictionary.
    TextSearchDictionary,
    /// A rewrite rule on INSERT, UPDATE or DELETE.
    Rule,
    /// A database. Databases are cluster-wide, so each one is listed in the catalog of every database.
    Database,
    /// The query of a materialized view, stored as an internal view that users do not see.
    Query,
    /// A condition of a row security policy, stored as an internal view that users do not see.
    Condition,
    /// An operator class. That of an extension includes its family.
    OperatorClass,
    /// A user-defined operator family.
    OperatorFamily,
    /// An extension. Its members are separate objects.
    Extension,
    /// A COMMENT ON something that has no `ObjectKind`, such as a table or a column. FlareDB stores such a comment as
    /// an object of its own.
    Note,
    /// A publication. Its tables and schemas are separate objects.
    Publication,
    /// The membership of a table in a publication.
    PublishedTable,
    /// The membership of a schema's tables in a publication.
    PublishedSchema,
    /// An event trigger.
    EventTrigger,
    /// A subscription.
    Subscription,
}

impl ObjectKind {
    /// Returns false for the kinds that are stored as fields instead of SQL, and are unknown to the analyser.
    pub fn has_sql_definition(self) -> bool {
        use ObjectKind::{EventTrigger, Publication, PublishedSchema, PublishedTable, Subscription};
        !matches!(self, Publication | PublishedTable | PublishedSchema | EventTrigger | Subscription)
    }
}

/// The name and the dependencies of an object in the analyser catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The kind of object.
    pub kind: ObjectKind,
    /// The name of the object's schema. A trigger has the schema of its table. For a schema, this is its own name.
    pub schema: String,
    /// The object's name within its schema.
    pub name: String,
    /// The names of objects created along with this one, such as a range's multirange or an operator's commutator.
    pub others: Vec<String>,
    /// For a rule or a trigger on a table, the id of that table. `None` for one on a view.
    pub rule_of: Option<u32>,
    /// The ids of the tables that the object depends on.
    pub tables: Vec<u32>,
    /// The ids of the other objects that the object depends on.
    pub objects: Vec<u32>,
}

/// The outcome of a DDL statement: its notices, and the objects that it created, altered or dropped.
#[derive(Debug, Default)]
pub struct DefinitionOutcome {
    /// The notices and warnings to send to the client.
    pub notices: Vec<Error>,
    /// The object that the statement created, if any. It has the id that was passed to `AnalyzerCatalog::define`.
    pub made: Option<Object>,
    /// The ids of the altered objects.
    pub changed: Vec<u32>,
    /// The ids of the dropped objects.
    pub dropped: Vec<u32>,
    /// The ids of the tables whose definition or comments changed.
    pub noted_tables: Vec<u32>,
}

/// One catalog row of an object or table. Rows are compared before and after a DDL statement to find what changed.
#[derive(PartialEq)]
enum CatalogRow {
    Schema(Schema),
    Relation(Box<Relation>),
    Type(Type),
    Function(Function),
    Operator(Operator),
    Trigger(Trigger),
    Rule(Rule),
    Other(String),
}

/// Returns the catalog rows of all tables and other objects, grouped by `(is_table, id)`. Comparing two such maps shows
/// what a DDL statement has changed.
fn rows_by_object(catalog: &Catalog) -> BTreeMap<(bool, u32), Vec<CatalogRow>> {
    let mut found: BTreeMap<(bool, u32), Vec<CatalogRow>> = BTreeMap::new();
    let mut add = |oid: u32, entry: CatalogRow| {
        let table = table_of(oid).map(|id| (true, id));
        if let Some(owner_key) = object_of(oid).map(|id| (false, id)).or(table) {
            found.entry(owner_key).or_default().push(entry);
        }
    };
    catalog.schemas().for_each(|schema| add(schema.oid, CatalogRow::Schema(schema.clone())));
    catalog.relations().for_each(|relation| add(relation.oid, CatalogRow::Relation(Box::new(relation.clone()))));
    catalog.types().for_each(|row| add(row.oid, CatalogRow::Type(row.clone())));
    catalog.functions().for_each(|function| add(function.oid, CatalogRow::Function(function.clone())));
    catalog.operators().for_each(|operator| add(operator.oid, CatalogRow::Operator(operator.clone())));
    catalog.triggers().filter(|trigger| !trigger.internal).for_each(|trigger| {
        add(trigger.oid, CatalogRow::Trigger(trigger.clone()));
    });
    catalog.rules().filter(|rule| rule.event != VIEWS).for_each(|rule| add(rule.oid, CatalogRow::Rule(rule.clone())));
    catalog.opclasses().for_each(|class| add(class.oid, CatalogRow::Other(format!("{class:?}"))));
    catalog.opfamilies().for_each(|family| add(family.oid, CatalogRow::Other(format!("{family:?}"))));
    catalog.aggregates().for_each(|aggregate| add(aggregate.function, CatalogRow::Other(format!("{aggregate:?}"))));
    let of_domains = catalog.constraints().filter(|constraint| constraint.domain != 0);
    of_domains.for_each(|constraint| add(constraint.domain, CatalogRow::Other(constraint.name.clone())));
    for (subject, text) in catalog.descriptions() {
        let owner = match subject.class {
            // Attribute a constraint's comment to the constraint's table or domain. Check that the constraint still
            // exists, because the rupg library keeps comments of dropped constraints.
            PG_CONSTRAINT => {
                let owner =
                    catalog.constraint(subject.oid).map(|constraint| constraint.relation.max(constraint.domain));
                owner.filter(|owner| catalog.relation(*owner).is_some() || catalog.type_by_oid(*owner).is_some())
            }
            _ => Some(subject.oid),
        };
        owner.into_iter().for_each(|owner| add(owner, CatalogRow::Other(format!("{subject:?}: {text}"))));
    }
    found
}

fn is_multirange(row: &Type) -> bool {
    matches!(row.range, Some(RangePart::Multirange(_)))
}

/// The families of polymorphic types, narrowest first. A function that returns one of these types must have an argument
/// from the narrowest family containing it. For example, returning `anyrange` requires an `anyrange` or `anymultirange`
/// argument.
const POLYMORPHIC: [&[u32]; 4] = [
    &[oid::ANYRANGE, oid::ANYMULTIRANGE],
    &[oid::ANYCOMPATIBLERANGE, oid::ANYCOMPATIBLEMULTIRANGE],
    &[oid::ANYELEMENT, oid::ANYARRAY, oid::ANYNONARRAY, oid::ANYENUM, oid::ANYRANGE, oid::ANYMULTIRANGE],
    &[
        oid::ANYCOMPATIBLE,
        oid::ANYCOMPATIBLEARRAY,
        oid::ANYCOMPATIBLENONARRAY,
        oid::ANYCOMPATIBLERANGE,
        oid::ANYCOMPATIBLEMULTIRANGE,
    ],
];

/// Fails with 42P13 if a new function has a polymorphic result without a matching argument, like PostgreSQL's
/// `check_valid_polymorphic_signature`.
fn check_polymorphic_result(catalog: &Catalog, id: u32) -> Result<()> {
    let room = oids::object_oid_range(id);
    let Some(function) = catalog.functions().find(|function| room.contains(&function.oid)) else { return Ok(()) };
    let output_types = function.allargtypes.iter().zip(&function.argmodes);
    let output_types =
        output_types.filter(|(_, mode)| matches!(mode, b'o' | b'b' | b't')).map(|(type_oid, _)| *type_oid);
    for result in output_types.chain([function.rettype]) {
        let Some(family) = POLYMORPHIC.into_iter().find(|family| family.contains(&result)) else { continue };
        if function.argtypes.iter().any(|argument| family.contains(argument)) {
            continue;
        }
        let names: Vec<String> = family.iter().map(|oid| rupg_types::format_type(*oid).into_owned()).collect();
        let (last, others) = names.split_last().expect("no list is empty");
        let comma = if others.len() > 1 { "," } else { "" };
        let (type_name, others) = (rupg_types::format_type(result), others.join(", "));
        let detail =
            format!("A result of type {type_name} requires at least one input of type {others}{comma} or {last}.");
        let state = SqlState::INVALID_FUNCTION_DEFINITION;
        return Err(Error::new(state, "cannot determine result data type").with_detail(detail));
    }
    Ok(())
}

/// Checks that replaying a stored statement of object `id` has changed no other function or view. Such a change means
/// that a name in the statement resolved to the wrong object, and fails with 42725.
fn check_others_unchanged(id: u32, before: &Catalog, after: &Catalog) -> Result<()> {
    let is_other = |oid: u32| object_of(oid) != Some(id);
    let function = before.functions().find(|old| is_other(old.oid) && after.function(old.oid) != Some(old));
    let is_same = |old: &Relation, new: &Relation| {
        (&old.name, old.namespace, &old.view, &old.options) == (&new.name, new.namespace, &new.view, &new.options)
    };
    let relation = before
        .relations()
        .find(|old| is_other(old.oid) && !after.relation(old.oid).is_some_and(|new| is_same(old, new)));
    match function.map(|function| &function.name).or(relation.map(|relation| &relation.name)) {
        Some(name) => Err(Error::new(
            SqlState::AMBIGUOUS_FUNCTION,
            format!("the name {name} is ambiguous in the definition of an object"),
        )
        .with_hint("Name the object with its schema.")),
        None => Ok(()),
    }
}

/// Reconstructs the kind, name and dependencies of object `id` from its catalog rows.
fn reconstruct_object(catalog: &Catalog, id: u32) -> Option<Object> {
    let room = oids::object_oid_range(id);
    let schema = |oid: u32| match oid {
        2200 => "public".to_owned(),
        11 => "pg_catalog".to_owned(),
        _ => catalog.schema(oid).map_or_else(String::new, |schema| schema.name.clone()),
    };
    let of_schema = || {
        let found = catalog.schemas().find(|schema| room.contains(&schema.oid))?;
        Some((ObjectKind::Schema, found.name.clone(), found.name.clone()))
    };
    let view = || {
        let found =
            catalog.relations().find(|relation| room.contains(&relation.oid) && relation.kind == RelKind::View)?;
        Some((ObjectKind::View, schema(found.namespace), found.name.clone()))
    };
    let of_type = || {
        // Find the declared type, not the array type or multirange type that was created along with it.
        let is_own = |row: &&Type| row.element == 0 && !is_multirange(row);
        let found = catalog.types().filter(|row| room.contains(&row.oid)).find(is_own)?;
        Some((ObjectKind::Type, schema(found.namespace), found.name.clone()))
    };
    let function = || {
        let found = catalog.functions().find(|function| room.contains(&function.oid))?;
        Some((ObjectKind::Function, schema(found.namespace), found.name.clone()))
    };
    let operators = || catalog.operators().filter(|operator| room.contains(&operator.oid));
    let operator = || {
        // Skip a placeholder commutator, which has no function and may have been created first.
        let found = operators().find(|operator| operator.code != 0)?;
        Some((ObjectKind::Operator, schema(found.namespace), found.name.clone()))
    };
    let trigger = || {
        let found = catalog.triggers().find(|trigger| room.contains(&trigger.oid))?;
        let table = catalog.relation(found.relation)?;
        Some((ObjectKind::Trigger, schema(table.namespace), found.name.clone()))
    };
    let class = || {
        let found = catalog.opclasses().find(|class| room.contains(&class.oid))?;
        Some((ObjectKind::OperatorClass, schema(found.namespace), found.name.clone()))
    };
    let rule = catalog.rules().find(|rule| room.contains(&rule.oid) && rule.event != VIEWS);
    let of_rule = || {
        let relation = catalog.relation(rule?.relation)?;
        Some((ObjectKind::Rule, schema(relation.namespace), rule?.name.clone()))
    };
    let (kind, schema, name) = of_schema()
        .or_else(view)
        .or_else(trigger)
        .or_else(of_rule)
        .or_else(of_type)
        .or_else(function)
        .or_else(|| {
            object_identity(catalog, id).map(|(kind, namespace, name)| (kind, schema(namespace), name.to_owned()))
        })
        .or_else(operator)
        .or_else(class)?;
    let made_of = catalog.depends().iter().filter(|row| room.contains(&row.object.oid)).map(|row| row.referenced);
    let (mut tables, mut objects) = (Vec::new(), Vec::new());
    for oid in rule.map(|rule| rule.relation).into_iter().chain(made_of.map(|used| holder_oid(catalog, used))) {
        match (table_of(oid), object_of(oid)) {
            (Some(table), _) if !tables.contains(&table) => tables.push(table),
            (_, Some(object)) if object != id && !objects.contains(&object) => objects.push(object),
            _ => {}
        }
    }
    let others = catalog.types().filter(|row| room.contains(&row.oid) && is_multirange(row));
    let operators = operators().filter(|operator| operator.name != name).map(|operator| operator.name.clone());
    let others = others.map(|row| row.name.clone()).chain(operators).collect();
    let fired = || catalog.triggers().find(|trigger| room.contains(&trigger.oid)).map(|trigger| trigger.relation);
    let rule_of = rule.map(|rule| rule.relation).or_else(fired).and_then(table_of);
    Some(Object { kind, schema, name, others, rule_of, tables, objects })
}

/// Returns the oid of a referenced object, or for a constraint that of its table or domain. The constraint's own oid
/// may lie among those of its index.
fn holder_oid(catalog: &Catalog, used: rupg_catalog::ObjRef) -> u32 {
    match catalog.constraint(used.oid) {
        Some(constraint) if used.class == PG_CONSTRAINT => constraint.relation.max(constraint.domain),
        _ => used.oid,
    }
}

/// Rewrites the CREATE of a temporary view or composite type to omit TEMP and qualify the name with `schema`. Returns
/// `None` for any other statement.
pub fn temporary_relation(text: &str, schema: &str) -> Result<Option<String>> {
    let relation = match parse(text)?.pop().map(|parsed| parsed.node) {
        Some(Node::ViewStmt(create)) => create.view,
        Some(Node::CompositeTypeStmt(create)) => create.typevar,
        _ => None,
    };
    let Some(view) = relation else { return Ok(None) };
    if view.relpersistence != b't' && view.schemaname.as_deref() != Some("pg_temp") {
        return Ok(None);
    }
    if view
        .schemaname
        .as_deref()
        .is_some_and(|explicit_schema| explicit_schema != "pg_temp" && explicit_schema != schema)
    {
        let message = "cannot create temporary relation in non-temporary schema";
        return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }
    let at = usize::try_from(view.location).unwrap_or(0);
    let mut lexer = Lexer::new(text);
    let word = loop {
        let token = lexer.next_token()?;
        if token.kind == 0 || token.start >= at {
            break at..at;
        } else if matches!(token.kind, token::TEMP | token::TEMPORARY) {
            break token.start..token.end;
        }
    };
    let (Some(before), Some(between), Some(rest)) = (text.get(..word.start), text.get(word.end..at), text.get(at..))
    else {
        return Err(Error::internal("a view without a name"));
    };
    // If the name is already qualified, remove the qualifier. It can only be `pg_temp` or the temporary schema's real
    // name.
    let rest = if view.schemaname.is_some() { rest.split_once('.').map_or(rest, |(_, name)| name) } else { rest };
    Ok(Some(format!("{before}{between}{}.{rest}", quoted(schema))))
}

/// Rewrites `CREATE VIEW v` to create the view in the temporary `schema`. Returns the new text, and PostgreSQL's notice
/// that the view will be temporary. Returns `None` for a qualified name or any other statement.
pub fn view_of_temporary(text: &str, schema: &str) -> Result<Option<(String, String)>> {
    let Some(ParsedStatement { node: Node::ViewStmt(create), .. }) = parse(text)?.pop() else { return Ok(None) };
    let Some(view) = create.view.as_ref().filter(|view| view.schemaname.is_none()) else { return Ok(None) };
    let at = usize::try_from(view.location).unwrap_or(0);
    let (Some(before), Some(rest)) = (text.get(..at), text.get(at..)) else { return Ok(None) };
    let notice = format!("view \"{}\" will be a temporary view", view.relname.as_deref().unwrap_or_default());
    Ok(Some((format!("{before}{}.{rest}", quoted(schema)), notice)))
}

impl AnalyzerCatalog {
    /// Adds object `id` to this catalog by replaying its stored DDL statements under the search path `path`. The path
    /// matters only for extension scripts, because other stored statements are
    /// [schema-qualified](crate::analyze::binding).
    pub fn add_object(&mut self, id: u32, statements: &[String], path: &[String]) -> Result<()> {
        let parsed = statements.iter().map(|text| parse(text)).collect::<Result<Vec<_>>>()?;
        // The stored statements may create the object in one schema and then move it with SET SCHEMA. If the first
        // schema has since been dropped, recreate it temporarily so that the statements can run.
        let former = qualifiers::former_schemas(statements)?
            .map(|former_names| former_names.into_iter().chain(path.iter().cloned()));
        let is_gone =
            |name: &String| name != "public" && name != "pg_catalog" && self.catalog().schema_by_name(name).is_none();
        let missing_schemas = BTreeSet::from_iter(former.into_iter().flatten().filter(is_gone));
        missing_schemas.iter().try_for_each(|schema| self.add_schema(schema))?;
        self.add_parsed(id, parsed.into_iter().flatten(), path)?;
        // Drop the temporarily recreated schemas again. Errors are ignored: a DROP fails if the object is still in that
        // schema, and the schema is then needed.
        missing_schemas
            .iter()
            .for_each(|schema| _ = self.run_ddl_text(&format!("DROP SCHEMA {}", crate::parse::parsed::quoted(schema))));
        Ok(())
    }

    /// Like [`AnalyzerCatalog::add_object`], but faster, because unrelated views and functions are hidden from the
    /// analyser while the object is added. `parts` holds the ids of the objects to keep visible.
    ///
    /// The analyser re-registers all visible types and functions after each change. Without hiding, adding n objects
    /// would take O(n³) time.
    pub fn add_object_of(
        &mut self,
        id: u32,
        statements: &[String],
        path: &[String],
        parts: &BTreeSet<u32>,
    ) -> Result<()> {
        statements.iter().try_for_each(|text| self.add_aliases(text))?;
        let before = Arc::clone(self.catalog());
        let is_unrelated = |oid: u32| object_of(oid).is_some_and(|id| !parts.contains(&id));
        self.hide_until_changed(|entry| match entry {
            SessionType::Row(row) => {
                is_unrelated(row.oid)
                    && before.relation(row.relation).is_some_and(|relation| relation.kind == RelKind::View)
            }
            SessionType::Function(function) => {
                is_unrelated(function.oid) && before.operators().all(|operator| operator.code != function.oid)
            }
            _ => false,
        });
        // On failure, retry with all views and functions visible to the analyser. A function body may need one that is
        // not listed in `parts`.
        self.add_object(id, statements, path).or_else(|_| {
            self.set_catalog(Arc::unwrap_or_clone(before));
            self.add_object(id, statements, path)
        })
    }

    fn add_parsed(
        &mut self,
        id: u32,
        statements: impl IntoIterator<Item = ParsedStatement>,
        path: &[String],
    ) -> Result<()> {
        let session_snapshot = SessionSnapshot { schemas: path.to_vec(), ..SessionSnapshot::default() };
        let others = self.catalog().next_oid();
        self.catalog_mut().set_next_oid(oids::object_oid_range(id).start);
        for parsed in statements {
            if self.define_collation(&parsed, id, &session_snapshot)?.is_some() {
                continue;
            }
            self.add_aliases(parsed.text())?;
            let before = Arc::clone(self.catalog());
            self.run_ddl(&parsed, &session_snapshot.clone().with_markers(parsed.text()))?;
            check_others_unchanged(id, &before, self.catalog())?;
        }
        // Record the view as its own owner. For each table read through a view, the analyser reports only the view's
        // owner (in `check_as`). With this trick, the privilege checks learn which view it was.
        let oid = oids::oid_of_relation(id);
        if self.catalog().relation(oid).is_some_and(|relation| relation.kind == RelKind::View) {
            self.catalog_mut().set_relation_owner(oid, oid, "", "")?;
        }
        self.catalog_mut().set_next_oid(others);
        Ok(())
    }

    /// Sets the search path that the body of function `id` uses when it runs without a session. Applies only to a body
    /// given as a string (`AS '…'`), and does nothing for other objects.
    pub fn set_body_path(&mut self, id: u32, schemas: &[String]) -> Result<()> {
        let catalog = self.catalog();
        let Some(oid) = catalog
            .function(oids::object_oid_range(id).start)
            .filter(|function| !function.src.is_empty())
            .map(|function| function.oid)
        else {
            return Ok(());
        };
        let mut path = Vec::from_iter(schemas.iter().filter_map(|name| match name.as_str() {
            "public" => Some(oids::PUBLIC),
            "pg_catalog" => Some(oids::PG_CATALOG),
            name => catalog.schema_by_name(name).map(|schema| schema.oid),
        }));
        if !path.contains(&oids::PG_CATALOG) {
            path.insert(0, oids::PG_CATALOG);
        }
        self.catalog_mut()
            .alter_function(oid, |function| function.body.iter_mut().for_each(|body| body.path.clone_from(&path)))
    }

    /// Adds a domain to this catalog, but omits its DEFAULT, which may reference a sequence that this catalog lacks.
    pub fn add_bare_domain(&mut self, id: u32, statements: &[String], path: &[String]) -> Result<()> {
        let mut parsed = parse(&statements.join("\n;"))?;
        if let Some(ParsedStatement { node: Node::CreateDomainStmt(create), .. }) = parsed.first_mut() {
            create.constraints.retain(|clause| !matches!(clause, Some(Node::Constraint(clause)) if clause.contype == ConstrType::CONSTR_DEFAULT));
        }
        self.add_parsed(id, parsed, path)
    }

    /// Runs a CREATE, ALTER or DROP statement against this catalog. A new object gets the id `id`. Fails with the same
    /// errors as PostgreSQL.
    pub fn define(
        &mut self,
        parsed: &ParsedStatement,
        id: u32,
        session_snapshot: &SessionSnapshot,
    ) -> Result<DefinitionOutcome> {
        if id >= MAX_OBJECTS {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "there are no oids left for another object"));
        }
        if let Some(outcome) = self.define_collation(parsed, id, session_snapshot)? {
            return Ok(outcome);
        }
        // The stored text of a statistics object is printed from its expressions, so these must name collations by id.
        if matches!(parsed.node, Node::CreateStatsStmt(_)) && parsed.has_collate {
            let text = self.with_pinned_collations(parsed.text(), &session_snapshot.schemas, self)?;
            if let Some(pinned) = parse(&text)?.pop().filter(|pinned| pinned.text() != parsed.text()) {
                return self.define(&pinned, id, session_snapshot);
            }
        }
        crate::compat::version::lenient_definitions::check(&parsed.node)?;
        let before = rows_by_object(self.catalog());
        self.catalog_mut().set_next_oid(oids::object_oid_range(id).start);
        let before = self.with_generated_rows(before);
        let notices = self.run_ddl(parsed, session_snapshot)?;
        check_polymorphic_result(self.catalog(), id)?;
        let after = self.with_generated_rows(rows_by_object(self.catalog()));
        let mut defined = DefinitionOutcome { notices, made: self.object(id), ..DefinitionOutcome::default() };
        for (of, rows) in &before {
            match (*of, after.get(of)) {
                ((false, object), None) => defined.dropped.push(object),
                ((true, table), Some(now)) if now != rows => defined.noted_tables.push(table),
                ((false, object), Some(now)) if now != rows => defined.changed.push(object),
                _ => {}
            }
        }
        if matches!(parsed.node, Node::RuleStmt(_)) {
            defined
                .changed
                .iter()
                .chain([&id])
                .try_for_each(|rule| self.check_rule_returning(*rule, session_snapshot))?;
        }
        let objects =
            defined.changed.clone().into_iter().chain([id]).filter_map(|id| reconstruct_object(self.catalog(), id));
        let mut schemas = objects.filter_map(|object| self.catalog().schema_by_name(&object.schema));
        match schemas.find(|schema| crate::catalog::aliases::object_of(schema.oid).is_some()) {
            Some(alias) => {
                Err(Error::new(SqlState::UNDEFINED_SCHEMA, format!("schema \"{}\" does not exist", alias.name)))
            }
            None => Ok(defined),
        }
    }

    /// Returns the error that PostgreSQL would raise for CREATE TABLE or ALTER TABLE, with a byte position. Does not modify this
    /// catalog.
    pub fn mistake_in_table(&self, text: &str, session_snapshot: &SessionSnapshot) -> Option<Error> {
        let mut parsed = parse(text).ok()?.pop()?;
        if let Node::CreateStmt(create) = &mut parsed.node {
            // The analyser catalog does not support temporary tables.
            create.relation.as_mut()?.relpersistence = b'p';
        }
        let mut names = self.clone();
        session_snapshot.schemas.iter().try_for_each(|schema| names.add_schema(schema).map(drop)).ok()?;
        names.run_ddl(&parsed, session_snapshot).err()
    }

    /// Adds a temporary function whose body is the code of a DO statement. Returns a SELECT that calls the function.
    /// Fails if the code cannot be parsed, with a position in the statement.
    pub fn add_code(&mut self, parsed: &ParsedStatement, session_snapshot: &SessionSnapshot) -> Result<String> {
        use crate::parse::plpgsql::{INLINE_NAME as NAME, inline_code, validate_inline};
        let Node::DoStmt(code) = &parsed.node else { return Err(Error::internal("no DO")) };
        let code = inline_code(code)?;
        validate_inline(code, parsed.source().0, &Runtime::for_analysis(session_snapshot, self))?;
        // Choose a dollar-quote tag that does not occur in the code.
        let tag = (0..).map(|number| format!("$do{number}$")).find(|tag| !code.contains(tag)).unwrap_or_default();
        let text = format!("CREATE FUNCTION public.{NAME}() RETURNS void LANGUAGE plpgsql AS {tag}{code}{tag}");
        self.add_object(oids::INLINE_CODE, &[text], &[])?;
        Ok(format!("SELECT public.{NAME}()"))
    }

    /// Returns the object with this id, if this catalog contains it.
    pub fn object(&self, id: u32) -> Option<Object> {
        if let Some(cast) = self.cast_object(id) {
            return Some(cast);
        }

        if let Some(collation) = self.collation_object(id) {
            return Some(collation);
        }
        self.class_or_family(id).or_else(|| reconstruct_object(self.catalog(), id))
    }

    /// Returns the schema of the multirange type that belongs to the range type `id`.
    pub fn multirange_schema(&self, id: u32) -> Option<&str> {
        let row = self.catalog().types().find(|row| object_of(row.oid) == Some(id) && is_multirange(row))?;
        let schema_name = self.catalog().schema(row.namespace).map(|schema| schema.name.as_str());
        schema_name.or((row.namespace == oids::PUBLIC).then_some("public"))
    }

    /// Adds the objects whose definitions are generated to the result of [`rows_by_object`].
    fn with_generated_rows(
        &self,
        mut found: BTreeMap<(bool, u32), Vec<CatalogRow>>,
    ) -> BTreeMap<(bool, u32), Vec<CatalogRow>> {
        for (id, text) in
            self.generated_fingerprints().into_iter().filter_map(|(oid, text)| Some((object_of(oid)?, text)))
        {
            found.entry((false, id)).or_default().push(CatalogRow::Other(text));
        }
        found
    }

    /// Applies one DDL statement to this catalog, and returns its notices.
    pub(crate) fn run_ddl(
        &mut self,
        parsed: &ParsedStatement,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Vec<Error>> {
        if let Some((corrected, edits)) =
            parsed.with_workarounds(&[], || Runtime::for_analysis(session_snapshot, self))?
        {
            return self.run_ddl(&corrected, session_snapshot).map_err(|error| edits.map_error_position(error));
        }
        if let Some((written, edits)) = self.with_casts(parsed, &rupg_analyze::Params::default(), session_snapshot)? {
            return self.run_ddl(&written, session_snapshot).map_err(|error| edits.map_error_position(error));
        }
        if let Some(notices) = self.run_non_rupg_ddl(parsed, session_snapshot)? {
            return Ok(notices);
        }
        let mut changed = Catalog::clone(self.catalog());
        let runtime = Runtime::for_analysis(session_snapshot, self);
        let detached = parsed.renames().then(|| crate::compat::renames::detach(&mut changed));
        let linked = extensions::recognize_native_object(&parsed.node);
        let with_default = self.with_base_default(&parsed.node, session_snapshot);
        let node = linked.as_ref().map(|linked| &linked.node).or(with_default.as_ref()).unwrap_or(&parsed.node);
        let mut node = node.clone();
        let collation = self.take_domain_collation(&mut node, parsed.text(), session_snapshot)?;
        let node = &node;
        let mut defined = rupg_analyze::define(node, parsed.text(), &runtime, &mut changed, OWNER);
        defined.messages.extend(runtime.warnings.take().into_iter().map(rupg_analyze::Message::Warning));
        drop(runtime);
        let is_unchecked_function = matches!(node, Node::CreateFunctionStmt(_)) && !session_snapshot.check_bodies;
        if defined.result.is_err() && (is_unchecked_function || matches!(node, Node::RuleStmt(_))) {
            let mut writable = self.clone();
            let mut catalog = with_writable_views(self.catalog())?;
            late_arbiters::add_placeholder_arbiters(
                &mut catalog,
                node,
                parsed.text(),
                &Runtime::for_analysis(session_snapshot, self),
            );
            writable.set_catalog(if is_unchecked_function { without_rules(&catalog)? } else { catalog });
            changed = Catalog::clone(self.catalog());
            defined = rupg_analyze::define(
                node,
                parsed.text(),
                &Runtime::for_analysis(session_snapshot, &writable),
                &mut changed,
                OWNER,
            );
        }
        // Validating a new function's body can fail wrongly, for example if the function calls itself. So create the
        // function first, and then validate the body again.
        if let (Node::CreateFunctionStmt(create), Err(_), true) =
            (&parsed.node, &defined.result, session_snapshot.check_bodies)
        {
            return self.create_then_validate(parsed, create, session_snapshot);
        }
        defined.result.map_err(errors::reword)?;
        if matches!(node, Node::CreateRangeStmt(_)) {
            self.check_range_collation(&changed)?;
            operator_classes::check_range_classes(&changed)?;
        }
        self.set_domain_collation(&changed, collation);
        detached.map_or(Ok(()), |detached| detached.restore(&mut changed))?;
        let rules = crate::collation::LetterRules::of_collation(self.collations.default);
        linked.map_or(Ok(()), |linked| linked.mend(&mut changed, rules))?;
        extensions::base_type::catalog::check_supported_use(&parsed.node, &changed)?;
        changed.commit_enums();
        self.set_catalog(changed);
        let extended: &AnalyzerCatalog = self;
        if let Some((oid, view)) = crate::compat::views::view_columns::renamed_view_definition(&parsed.node, || {
            Runtime::for_analysis(session_snapshot, extended)
        }) {
            self.catalog_mut().set_view_text(oid, view.text, view.path)?;
        }
        Ok(defined.messages.into_iter().map(to_notice).collect())
    }

    /// Creates a function first and validates its body afterwards, so that the body may call the function itself.
    fn create_then_validate(
        &mut self,
        parsed: &ParsedStatement,
        create: &CreateFunctionStmt,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Vec<Error>> {
        let mut extended = self.clone();
        let notices = extended.run_ddl(parsed, &SessionSnapshot { check_bodies: false, ..session_snapshot.clone() })?;
        let mut plain = extended.clone();
        plain.set_catalog(without_rules(extended.catalog())?);
        let runtime = Runtime::for_analysis(session_snapshot, &plain);
        let mut again = CreateFunctionStmt { replace: true, ..create.clone() };
        let is_made = |function: &&Function| function.body.as_ref().is_some_and(|body| body.text == parsed.text());
        let function = extended.catalog().functions().find(is_made).filter(|function| function.lang == oids::SQL);
        let corrected = function.map(|function| validated_source(function, &runtime)).transpose()?.flatten();
        for option in again.options.iter_mut().flatten() {
            if let (Node::DefElem(option), Some(body)) = (option, &corrected)
                && option.defname.as_deref() == Some("as")
            {
                option.arg = Some(Node::List(vec![Some(Node::String(body.as_str().into()))]));
            }
        }
        let (again, mut checked) = (Node::CreateFunctionStmt(Box::new(again)), Catalog::clone(extended.catalog()));
        let result = rupg_analyze::define(&again, parsed.text(), &runtime, &mut checked, OWNER).result;
        // Ignore two errors in the function's body, because a call may succeed despite them:
        // - a result column used by ORDER BY cannot be cast (a call wraps the body in a query that does the cast);
        // - no unique index matches ON CONFLICT (the index may be created before the call).
        let waits_for_call =
            |error: &Error| is_sort_column_cast_error(error) || error.message().ends_with("ON CONFLICT specification");
        result.err().filter(|error| !waits_for_call(error)).map_or(Ok(()), |error| Err(errors::reword(error)))?;
        drop(runtime);
        *self = extended;
        Ok(notices)
    }
}

/// Converts a message of rupg's DDL to the notice or warning that the client gets.
fn to_notice(message: rupg_analyze::Message) -> Error {
    match message {
        rupg_analyze::Message::Notice(error) => error.as_notice(),
        rupg_analyze::Message::Warning(error) => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn define(names: &mut AnalyzerCatalog, id: u32, text: &str) -> DefinitionOutcome {
        let session_snapshot = SessionSnapshot { schemas: vec!["public".into()], ..SessionSnapshot::default() };
        names.define(&parse(text).unwrap()[0], id, &session_snapshot).unwrap()
    }

    #[test]
    fn a_range_goes_by_its_own_name_and_is_made_of_its_subtype() {
        let mut names = AnalyzerCatalog::new();
        define(&mut names, 1, "CREATE TYPE pair AS (a int, b int)");
        let range = define(&mut names, 2, "CREATE TYPE pairs AS RANGE (subtype = pair)").made.unwrap();
        assert_eq!((range.kind, range.name.as_str(), range.objects), (ObjectKind::Type, "pairs", vec![1]));
        assert_eq!(range.others, ["pairs_multirange"]);
    }
}
