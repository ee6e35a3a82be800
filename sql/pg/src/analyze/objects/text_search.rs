//! DDL for text search configurations and dictionaries (manual, 12.6 and 12.7) where the rupg library lacks it: RENAME,
//! SET SCHEMA, ALTER TEXT SEARCH DICTIONARY, and dictionaries of the template `unaccent`.
//!
//! rupg cannot alter such an object. So the object is removed, and created again under the same oid.

use std::collections::BTreeMap;

use rupg_analyze::tsdict;
use rupg_catalog::{Catalog, ObjRef, PG_TS_CONFIG, PG_TS_DICT, Target, TsDictionary};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::{self, Named};
use rupg_sql::nodes::{DefElem, DefineStmt, List, Node, ObjectType};
use rupg_types::oid;

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    analyze::binding::full_name,
    extensions::unaccent,
    oids::{OWNER, object_of, oid_of_relation},
    parse::parsed::{name_of, not_yet, parse, qualified_name, quoted},
    runtime::Runtime,
};

/// Returns the oid of the system table that lists text search objects of this type; `None` for any other type.
pub(crate) fn system_table_oid(object_type: ObjectType) -> Option<u32> {
    match object_type {
        ObjectType::OBJECT_TSCONFIGURATION => Some(PG_TS_CONFIG),
        ObjectType::OBJECT_TSDICTIONARY => Some(PG_TS_DICT),
        _ => None,
    }
}

fn options(list: &List) -> impl Iterator<Item = (&str, &DefElem)> {
    list.iter().flatten().filter_map(|option| match option {
        Node::DefElem(option) => Some((option.defname.as_deref().unwrap_or_default(), &**option)),
        _ => None,
    })
}

/// Returns the value of an option as text, without the schema if it is a name.
fn option_text(option: &DefElem) -> Option<String> {
    Some(match option.arg.as_ref()? {
        Node::Integer(number) => number.to_string(),
        Node::Boolean(truth) => truth.to_string(),
        Node::Float(text) | Node::String(text) => text.to_string(),
        Node::TypeName(name) => name_of(&name.names).1,
        _ => String::new(),
    })
}

fn qualified_text(catalog: &Catalog, namespace: u32, name: &str) -> String {
    full_name(catalog, namespace, name).unwrap_or_else(|| qualified_name("pg_catalog", name))
}

fn builtin_name(kind: Named, oid: u32) -> Option<String> {
    builtin::named_by_oid(kind, oid).map(|row| qualified_name("pg_catalog", row.name))
}

/// Returns the statements that create a configuration under the qualified `name`.
fn configuration_statements(catalog: &Catalog, oid: u32, name: &str) -> Option<Vec<String>> {
    let dictionary = |oid: u32| match catalog.ts_dictionary(oid) {
        Some(row) => Some(qualified_text(catalog, row.namespace, &row.name)),
        None => builtin_name(Named::Dictionary, oid),
    };
    let mut tokens = BTreeMap::<String, Vec<String>>::new();
    for rows in tsdict::mappings(Some(catalog), oid).chunk_by(|one, other| one.token == other.token) {
        let (alias, _) = rupg_pgcatalog::TOKEN_TYPES.get(usize::try_from(rows.first()?.token - 1).ok()?)?;
        let dictionaries = rows.iter().map(|row| dictionary(row.dict)).collect::<Option<Vec<_>>>()?;
        tokens.entry(dictionaries.join(", ")).or_default().push(format!("\"{alias}\""));
    }
    let create = format!("CREATE TEXT SEARCH CONFIGURATION {name} (PARSER = pg_catalog.\"default\")");
    let mappings = tokens.into_iter().map(|(dictionaries, tokens)| {
        format!("ALTER TEXT SEARCH CONFIGURATION {name} ADD MAPPING FOR {} WITH {dictionaries}", tokens.join(", "))
    });
    Some(std::iter::once(create).chain(mappings).collect())
}

/// Returns the statement that creates a dictionary under the qualified `name`.
fn dictionary_statement(catalog: &Catalog, row: &TsDictionary, name: &str) -> Option<String> {
    let template = match catalog.ts_template(row.template) {
        Some(template) => qualified_text(catalog, template.namespace, &template.name),
        None => builtin_name(Named::Template, row.template)?,
    };
    let options = row.options.as_ref().map_or_else(String::new, |options| format!(", {options}"));
    Some(format!("CREATE TEXT SEARCH DICTIONARY {name} (TEMPLATE = {template}{options})"))
}

/// Returns the statements that create the configuration or dictionary with this oid under the qualified `name`.
pub(crate) fn create_statements(catalog: &Catalog, oid: u32, name: &str) -> Option<Vec<String>> {
    match catalog.ts_dictionary(oid) {
        Some(row) => dictionary_statement(catalog, row, name).map(|text| vec![text]),
        None => configuration_statements(catalog, oid, name),
    }
}

fn missing_object_error() -> Error {
    Error::internal("a text search object has gone")
}

impl AnalyzerCatalog {
    /// Resolves the name of a configuration or dictionary that is to be changed. Fails with 42704 if there is none, and
    /// with 0A000 for one that is built in or belongs to an extension.
    pub(crate) fn find_text_search(
        &self,
        class: u32,
        name: Option<&Node>,
        session_snapshot: &SessionSnapshot,
    ) -> Result<u32> {
        let Some(Node::List(parts)) = name else { return Err(missing_object_error()) };
        let name = match name_of(parts) {
            (Some(schema), name) => qualified_name(&schema, &name),
            (None, name) => quoted(&name),
        };
        let alias = if class == PG_TS_CONFIG { oid::REGCONFIG } else { oid::REGDICTIONARY };
        let found = rupg_func::input(alias, &name, -1, &Runtime::for_analysis(session_snapshot, self))?.as_oid();
        let user_oids = found.filter(|oid| object_of(*oid).is_some_and(|id| oid_of_relation(id) == *oid));
        user_oids.ok_or_else(|| not_yet("a change of a built-in text search configuration or dictionary"))
    }

    /// Runs a text search statement that the rupg library lacks. Returns `false` for a statement that rupg runs.
    pub(crate) fn run_text_search_statement(
        &mut self,
        node: &Node,
        session_snapshot: &SessionSnapshot,
    ) -> Result<bool> {
        match node {
            Node::RenameStmt(rename) if let Some(class) = system_table_oid(rename.renameType) => {
                let found = ObjRef::new(class, self.find_text_search(class, rename.object.as_ref(), session_snapshot)?);
                self.move_text_search(found, None, rename.newname.as_deref())?;
            }
            Node::AlterObjectSchemaStmt(alter) if let Some(class) = system_table_oid(alter.objectType) => {
                let found = ObjRef::new(class, self.find_text_search(class, alter.object.as_ref(), session_snapshot)?);
                self.move_text_search(found, alter.newschema.as_deref(), None)?;
            }
            Node::AlterTSDictionaryStmt(alter) => {
                let found =
                    self.find_text_search(PG_TS_DICT, Some(&Node::List(alter.dictname.clone())), session_snapshot)?;
                self.alter_dictionary(found, &alter.options)?;
            }
            Node::DefineStmt(create) if create.kind == ObjectType::OBJECT_TSDICTIONARY => {
                return self.create_unaccent_dictionary(create, session_snapshot);
            }
            // The rupg library would also let these two statements change the configurations of the languages.
            Node::AlterTSConfigurationStmt(alter) => {
                let name = Node::List(alter.cfgname.clone());
                return self.find_text_search(PG_TS_CONFIG, Some(&name), session_snapshot).map(|_| false);
            }
            Node::CommentStmt(comment) if let Some(class) = system_table_oid(comment.objtype) => {
                return self.find_text_search(class, comment.object.as_ref(), session_snapshot).map(|_| false);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Gives a configuration or dictionary another schema or another name. Fails with 42710 if that name is taken.
    fn move_text_search(&mut self, object: ObjRef, schema: Option<&str>, name: Option<&str>) -> Result<()> {
        let old = object_of(object.oid).and_then(|id| self.object(id)).ok_or_else(missing_object_error)?;
        if schema == Some(old.schema.as_str()) {
            return Ok(());
        }
        let (schema, name) = (schema.unwrap_or(&old.schema), name.unwrap_or(&old.name));
        let parts = Node::List(vec![Some(Node::String(schema.into())), Some(Node::String(name.into()))]);
        match self.find_text_search(object.class, Some(&parts), &SessionSnapshot::without_path()) {
            Err(error) if error.state() != SqlState::FEATURE_NOT_SUPPORTED => {}
            _ => {
                let noun = if object.class == PG_TS_CONFIG { "configuration" } else { "dictionary" };
                let message = format!("text search {noun} \"{name}\" already exists in schema \"{schema}\"");
                return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
            }
        }
        let statements = create_statements(self.catalog(), object.oid, &qualified_name(schema, name))
            .ok_or_else(missing_object_error)?;
        self.recreate(object, &statements)
    }

    /// Sets the options of a dictionary, and removes those that are given without a value.
    fn alter_dictionary(&mut self, oid: u32, changes: &List) -> Result<()> {
        let row = self.catalog().ts_dictionary(oid).cloned().ok_or_else(missing_object_error)?;
        let mut all = tsdict::deserialize(row.options.as_deref().unwrap_or_default())?;
        for (name, option) in options(changes) {
            all.retain(|(candidate, _)| candidate != name);
            all.extend(option_text(option).map(|value| (name.to_owned(), value)));
        }
        let assignments = all.iter().map(|(name, value)| format!("{} = '{}'", quoted(name), value.replace('\'', "''")));
        let options = Some(Vec::from_iter(assignments).join(", ")).filter(|text| !text.is_empty());
        let name = qualified_text(self.catalog(), row.namespace, &row.name);
        let statement = dictionary_statement(self.catalog(), &TsDictionary { options, ..row }, &name)
            .ok_or_else(missing_object_error)?;
        self.recreate(ObjRef::new(PG_TS_DICT, oid), &[statement])
    }

    /// Replaces an object with the one that `statements` create. Its oid, its comment and its dependents stay.
    fn recreate(&mut self, object: ObjRef, statements: &[String]) -> Result<()> {
        let mut catalog = Catalog::clone(self.catalog());
        let (comment, others) = (catalog.description(object).map(str::to_owned), catalog.next_oid());
        catalog.remove(&[Target { object, flags: 0, dependee: None }])?;
        catalog.set_next_oid(object.oid);
        self.set_catalog(catalog);
        for parsed in parse(&statements.join(";"))? {
            self.run_ddl(&parsed, &SessionSnapshot::without_path()).map_err(|error| error.with_position(None))?;
        }
        self.catalog_mut().set_description(object, comment);
        self.catalog_mut().set_next_oid(others);
        Ok(())
    }

    /// Runs CREATE TEXT SEARCH DICTIONARY if its template is `unaccent`. Returns `false` for another template.
    fn create_unaccent_dictionary(&mut self, create: &DefineStmt, session_snapshot: &SessionSnapshot) -> Result<bool> {
        let (template, arguments): (Vec<_>, Vec<_>) =
            options(&create.definition).partition(|(name, _)| *name == "template");
        let Some((_, template)) =
            template.last().filter(|(_, option)| option_text(option).as_deref() == Some("unaccent"))
        else {
            return Ok(false);
        };
        // The rupg library cannot validate the options of this template, so it gets none.
        let definition = vec![Some(Node::DefElem(Box::new(DefElem::clone(template))))];
        let node = Node::DefineStmt(Box::new(DefineStmt { definition, ..create.clone() }));
        let mut catalog = Catalog::clone(self.catalog());
        let object = ObjRef::new(PG_TS_DICT, catalog.next_oid());
        rupg_analyze::define(&node, "", &Runtime::for_analysis(session_snapshot, self), &mut catalog, OWNER).result?;
        let arguments =
            Vec::from_iter(arguments.iter().map(|(name, option)| (*name, option_text(option).unwrap_or_default())));
        let options = Some(unaccent::check_options(&arguments)?.to_owned());
        let row = catalog.ts_dictionary(object.oid).cloned().ok_or_else(missing_object_error)?;
        catalog.remove(&[Target { object, flags: 0, dependee: None }])?;
        catalog.set_next_oid(object.oid);
        catalog.create_ts_dictionary(TsDictionary { options, ..row })?;
        self.set_catalog(catalog);
        Ok(true)
    }
}
