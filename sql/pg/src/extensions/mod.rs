//! Extensions: the objects that CREATE EXTENSION adds to a database. Names, signatures and results match PostgreSQL
//! 18's contrib modules.
//!
//! ```text
//!   NAME.sql   CREATE FUNCTION f(text) … LANGUAGE c AS '$libdir/NAME';      run like a user's statements
//!   NAME.rs    FUNCTIONS: ("f", f)                                          the implementation of `f`
//!   NAME.sql   CREATE TYPE t;
//!   NAME.rs    types: BaseType { name: "t", … }                             forms, order and casts of `t`
//! ```
//!
//! To add an extension, write these two files and add a line to [`ALL`]. A function that the script declares but that
//! has no implementation here fails with 0A000.

pub(crate) mod base_type;
mod btree_gin;
mod btree_gist;
mod citext;
pub(crate) mod cube;
mod earthdistance;
mod fuzzystrmatch;
mod hstore;
pub(crate) mod ltree;
pub(crate) mod object_names;
pub mod pg_cron;
mod pg_stat_statements;
pub(crate) mod pg_trgm;
mod pgcrypto;
pub(crate) mod postgis;
pub(crate) mod unaccent;
mod uuid_ossp;
pub(crate) mod vector;
pub mod vector_index;

use std::{collections::HashMap, sync::LazyLock};

use rupg_catalog::{Catalog, TsDictionary, TsTemplate};
use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::{AlterExtensionStmt, CommentStmt, DefElem, DropBehavior, Node, ObjectType};
use rupg_types::{Array, Record, Value, oid};

use self::base_type::BaseType;
use crate::{
    oids::{C, object_of},
    parse::parsed::{ParsedStatement, not_yet, parse},
};

/// The implementation of a function. A STRICT function never gets NULL arguments. A set-returning function returns its
/// set as an array.
type NativeFunction = fn(&Call<'_>, &[Value]) -> Result<Value>;

/// A vector distance function that takes both values in their binary format. The columnar engine calls it directly on
/// the stored bytes, without decoding them first.
pub type Distance = fn(&[u8], &[u8]) -> Result<f64>;

/// An installable extension.
pub struct Extension {
    /// The extension's name.
    pub name: &'static str,
    /// The extension's version (`pg_extension.extversion`), as shipped for PostgreSQL 18.
    pub version: &'static str,
    /// The description that `\dx` shows.
    pub comment: &'static str,
    /// The extension that must be installed first.
    pub requires: Option<&'static str>,
    script: &'static str,
    /// The rest of the script, which is left out until the cluster has version 4. ALTER EXTENSION … UPDATE adds it.
    additions: &'static str,
    functions: &'static [(&'static str, NativeFunction)],
    distances: &'static [(&'static str, Distance)],
    types: &'static [BaseType],
    /// The extension's index access methods, each with its `pg_am.oid`. These oids are among those of built-in objects,
    /// so that pg_dump leaves the methods out.
    pub methods: &'static [(&'static str, u32)],
    /// The extension's settings and their defaults. All are numbers from 0 to 1, except those that
    /// [`vector_index::checked_setting`] knows.
    settings: &'static [(&'static str, &'static str)],
}

/// All available extensions, sorted by name.
pub static ALL: [Extension; 16] = [
    btree_gin::EXTENSION,
    btree_gist::EXTENSION,
    citext::EXTENSION,
    cube::EXTENSION,
    earthdistance::EXTENSION,
    fuzzystrmatch::EXTENSION,
    hstore::EXTENSION,
    ltree::EXTENSION,
    pg_cron::EXTENSION,
    pg_stat_statements::EXTENSION,
    pg_trgm::EXTENSION,
    pgcrypto::EXTENSION,
    postgis::EXTENSION,
    unaccent::EXTENSION,
    uuid_ossp::EXTENSION,
    vector::EXTENSION,
];

/// Returns the extension with this name.
pub fn named(name: &str) -> Option<&'static Extension> {
    ALL.iter().find(|extension| extension.name == name)
}

/// Returns whether an extension has a base type of this name. Its other types are domains.
pub fn is_base_type(name: &str) -> bool {
    ALL.iter().flat_map(|extension| extension.types).any(|base| base.name == name)
}

/// Returns the `pg_am.oid` of an extension's index access method.
pub fn access_method(name: &str) -> Option<u32> {
    ALL.iter().flat_map(|extension| extension.methods).find(|(candidate, _)| *candidate == name).map(|(_, oid)| *oid)
}

impl Extension {
    const EMPTY: Extension = Extension {
        name: "",
        version: "",
        comment: "",
        requires: None,
        script: "",
        additions: "",
        functions: &[],
        distances: &[],
        types: &[],
        methods: &[],
        settings: &[],
    };

    /// Returns the parsed statements of the extension's installation script.
    pub fn statements(&self) -> Result<Vec<ParsedStatement>> {
        parse(&[self.script, self.additions].concat())
    }

    /// Returns those of the [`Extension::statements`] that a cluster below version 4 can run.
    pub fn statements_before_version_4(&self) -> Result<Vec<ParsedStatement>> {
        parse(self.script)
    }
}

/// Returns the default of an extension's setting, or `None` if no extension has this setting.
pub fn default_setting(name: &str) -> Option<&'static str> {
    settings().find(|(candidate, _)| *candidate == name).map(|(_, default)| default)
}

/// Returns the name and the default of each setting of the extensions.
pub fn settings() -> impl Iterator<Item = (&'static str, &'static str)> {
    ALL.iter().flat_map(|extension| extension.settings).copied()
}

/// Rows of `pg_available_extensions()`: name, version, location, comment.
pub(crate) fn available_extension_rows() -> Vec<Value> {
    let types = vec![oid::NAME, oid::TEXT, oid::TEXT, oid::TEXT];
    let extensions = ALL.iter().map(|extension| (extension.name, extension.version, extension.comment));
    let rows = extensions.chain([("plpgsql", "1.0", "PL/pgSQL procedural language")]);
    let row = |(name, version, comment)| {
        let values = [name, version, "$system", comment].map(Value::text);
        Value::Record(Box::new(Record::new(types.clone(), values.to_vec())))
    };
    rows.map(row).collect()
}

/// A statement about an extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Statement {
    /// A CREATE EXTENSION statement.
    Create(CreateExtension),
    /// A DROP EXTENSION statement.
    Drop {
        /// The names of the extensions.
        names: Vec<String>,
        /// True if IF EXISTS was given.
        if_exists: bool,
        /// True if CASCADE was given.
        cascade: bool,
    },
    /// ALTER EXTENSION … UPDATE.
    Update {
        /// The extension's name.
        name: String,
        /// The version after TO.
        version: Option<String>,
    },
    /// COMMENT ON EXTENSION.
    Comment {
        /// The extension's name.
        name: String,
        /// The comment text; `None` for IS NULL.
        text: Option<String>,
    },
}

/// A CREATE EXTENSION statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateExtension {
    /// The extension's name.
    pub name: String,
    /// True if IF NOT EXISTS was given.
    pub if_not_exists: bool,
    /// The schema to install the extension's objects into, if the statement names one.
    pub schema: Option<String>,
    /// The requested version, if the statement names one.
    pub version: Option<String>,
    /// True if CASCADE was given, which installs a required extension too.
    pub cascade: bool,
}

fn option_text(option: &DefElem) -> Option<String> {
    match &option.arg {
        Some(Node::String(text)) => Some(text.to_string()),
        _ => None,
    }
}

fn find_option_text(options: &[Option<Node>], option_name: &str) -> Option<String> {
    options.iter().flatten().find_map(|option| match option {
        Node::DefElem(option) if option.defname.as_deref() == Some(option_name) => option_text(option),
        _ => None,
    })
}

impl Statement {
    /// Converts a parsed statement, or returns `None` if it is not about an extension. Fails with 0A000 for unsupported
    /// forms.
    pub fn of(parsed: &ParsedStatement) -> Result<Option<Self>> {
        let text_of = |name: &Option<rupg_sql::nodes::Str>| name.as_deref().unwrap_or_default().to_owned();
        Ok(Some(match &parsed.node {
            Node::CreateExtensionStmt(create) => Statement::Create(CreateExtension {
                name: text_of(&create.extname),
                if_not_exists: create.if_not_exists,
                schema: find_option_text(&create.options, "schema"),
                version: find_option_text(&create.options, "new_version"),
                cascade: create.options.iter().flatten().any(
                    |option| matches!(option, Node::DefElem(option) if option.defname.as_deref() == Some("cascade")),
                ),
            }),
            Node::AlterExtensionStmt(alter) => {
                let AlterExtensionStmt { extname, options } = &**alter;
                Statement::Update { name: text_of(extname), version: find_option_text(options, "new_version") }
            }
            Node::DropStmt(drop) if drop.removeType == ObjectType::OBJECT_EXTENSION => {
                let name = |node: &Node| if let Node::String(name) = node { Some(name.to_string()) } else { None };
                Statement::Drop {
                    names: drop.objects.iter().flatten().filter_map(name).collect(),
                    if_exists: drop.missing_ok,
                    cascade: drop.behavior == DropBehavior::DROP_CASCADE,
                }
            }
            Node::CommentStmt(comment) if comment.objtype == ObjectType::OBJECT_EXTENSION => {
                let CommentStmt { object, comment, .. } = &**comment;
                let name = if let Some(Node::String(name)) = object { name.to_string() } else { String::new() };
                Statement::Comment { name, text: comment.as_deref().map(str::to_owned) }
            }
            Node::AlterExtensionContentsStmt(_) => return Err(not_yet("ALTER EXTENSION … ADD or DROP")),
            Node::AlterObjectSchemaStmt(alter) if alter.objectType == ObjectType::OBJECT_EXTENSION => {
                return Err(not_yet("ALTER EXTENSION … SET SCHEMA"));
            }
            _ => return Ok(None),
        }))
    }
}

/// A statement in an extension's script that creates a C function, a base type, or an operator class of its own access
/// method. The rupg library supports none of them, so the statement is rewritten to create an `internal` function, a
/// domain or a class of GiST. After it has run, [`NativeObjectStatement::mend`] corrects the catalog entry.
pub(crate) struct NativeObjectStatement {
    /// The statement that the rupg library runs in place of the original.
    pub node: Node,
    native_object: NativeObject,
}

enum NativeObject {
    Function { library: String, symbol: String },
    Type(&'static BaseType),
    OperatorClass { method: u32 },
}

/// The placeholder `prosrc` with which an extension's C function is first created. [`NativeObjectStatement::mend`] finds the new
/// function by this value, and sets the real one. No user would define a function as `shell_in`.
const STAND_IN: &str = "shell_in";

/// Recognises `CREATE FUNCTION … LANGUAGE c AS '$libdir/NAME' [, 'function']`, CREATE TYPE and CREATE OPERATOR CLASS of
/// a known extension. Returns `None` for any other statement.
pub(crate) fn recognize_native_object(node: &Node) -> Option<NativeObjectStatement> {
    if let Some((base, node)) = base_type::catalog::declared_base_type(node) {
        return Some(NativeObjectStatement { node, native_object: NativeObject::Type(base) });
    }
    if let Node::CreateOpClassStmt(create) = node {
        let (method, mut create) = (access_method(create.amname.as_deref()?)?, create.clone());
        create.amname = Some("gist".into());
        return Some(NativeObjectStatement {
            node: Node::CreateOpClassStmt(create),
            native_object: NativeObject::OperatorClass { method },
        });
    }
    let Node::CreateFunctionStmt(create) = node else { return None };
    let mut create = create.clone();
    let (mut found, mut is_c) = (None, false);
    let last_name = create.funcname.iter().flatten().next_back();
    let name = if let Some(Node::String(name)) = last_name { name.to_string() } else { return None };
    for option in create.options.iter_mut().flatten() {
        let Node::DefElem(option) = option else { continue };
        match (option.defname.as_deref(), &mut option.arg) {
            (Some("language"), Some(language @ Node::String(_))) => {
                is_c = matches!(&*language, Node::String(language_name) if language_name.eq_ignore_ascii_case("c"));
                *language = Node::String("internal".into());
            }
            (Some("as"), Some(Node::List(definition))) => {
                let text = |at: usize| match definition.get(at) {
                    Some(Some(Node::String(text))) => Some(text.to_string()),
                    _ => None,
                };
                found = text(0).map(|library| (library, text(1).unwrap_or_else(|| name.clone())));
                *definition = vec![Some(Node::String(STAND_IN.into()))];
            }
            _ => {}
        }
    }
    let (library, symbol) = found.filter(|_| is_c)?;
    extension_by_library(&library)?;
    Some(NativeObjectStatement {
        node: Node::CreateFunctionStmt(create),
        native_object: NativeObject::Function { library, symbol },
    })
}

fn extension_by_library(library: &str) -> Option<&'static Extension> {
    named(library.strip_prefix("$libdir/")?)
}

impl NativeObjectStatement {
    /// Corrects the catalog after the rewritten statement has run: turns the new `internal` function into a C function,
    /// the new domain into the extension's base type, or the new operator class into one of the extension's method.
    /// `rules` are those of the database's collation.
    pub fn mend(self, catalog: &mut Catalog, rules: crate::collation::LetterRules) -> Result<()> {
        let (library, symbol) = match self.native_object {
            NativeObject::Function { library, symbol } => (library, symbol),
            NativeObject::Type(base) => {
                return base_type::catalog::install(citext::variant_for_rules(base, rules), catalog);
            }
            NativeObject::OperatorClass { method } => {
                let class = catalog.opclasses().find(|class| object_of(class.oid) == object_of(catalog.next_oid()));
                let class = class.map(|class| (class.oid, class.family));
                let (class, family) = class.ok_or_else(|| Error::internal("an operator class was not made"))?;
                catalog.alter_opclass(class, |class| class.method = method);
                catalog.alter_opfamily(family, |family| family.method = method);
                return Ok(());
            }
        };
        let function = catalog.functions().find(|function| function.src == STAND_IN).cloned();
        let function = function.ok_or_else(|| Error::internal(format!("the function {symbol} was not made")))?;
        // A function that takes a `regdictionary` first, such as `unaccent`, needs a dictionary to name. So also create
        // a text search dictionary and its template with the function's name.
        if function.argtypes.first() == Some(&oid::REGDICTIONARY) {
            let (name, namespace, owner) = (function.name, function.namespace, function.owner);
            let (template, options) = (catalog.next_oid() + 1, Some(unaccent::OPTIONS.to_owned()));
            catalog.create_ts_dictionary(TsDictionary {
                oid: 0,
                name: name.clone(),
                namespace,
                owner,
                template,
                options,
            })?;
            catalog.create_ts_template(TsTemplate { oid: 0, name, namespace, init: 0, lexize: function.oid })?;
        }
        catalog.alter_function(function.oid, |function| {
            (function.lang, function.src, function.bin) = (C, symbol, library);
        })
    }
}

/// Returns whether the function is an extension's C function, implemented in Rust here.
pub(crate) fn is_native(function: u32) -> bool {
    symbol(function).is_some()
}

/// Returns the symbol (`pg_proc.prosrc`) of an extension's function.
pub(crate) fn symbol(function: u32) -> Option<&'static str> {
    object_of(function).and_then(|_| builtin::proc_by_oid(function)).map(|row| row.src).filter(|src| !src.is_empty())
}

/// Calls the extension function with this `pg_proc.oid`. Returns `None` if it is not an extension function.
pub(crate) fn call(function: u32, call: &Call<'_>, arguments: &[Value]) -> Option<Result<Vec<Value>>> {
    let row = symbol(function).and_then(|_| builtin::proc_by_oid(function))?;
    Some(call_by_symbol(row.src, call, arguments).map(|value| match value {
        Value::Array(set) if row.retset => set.values.into_iter().map(|value| value.unwrap_or(Value::Null)).collect(),
        value => vec![value],
    }))
}

/// Returns the body of an extension's immutable function that returns one value, so that a caller can look it up once.
/// Returns `None` for any other function.
pub(crate) fn immutable_kernel(function: u32) -> Option<rupg_func::Kernel> {
    let row = object_of(function).and_then(|_| builtin::proc_by_oid(function))?;
    body_of(row.src).filter(|_| row.volatile == b'i' && !row.retset)
}

fn body_of(symbol: &str) -> Option<NativeFunction> {
    static BODIES: LazyLock<HashMap<&str, NativeFunction>> = LazyLock::new(|| {
        let of_extensions = ALL.iter().flat_map(|extension| extension.functions).copied();
        base_type::runtime::FUNCTIONS.into_iter().chain(of_extensions).rev().collect()
    });
    BODIES.get(symbol).copied()
}

fn call_by_symbol(symbol: &str, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if let Some(body) = body_of(symbol) {
        return body(call, arguments);
    }
    let distance = distance(symbol).ok_or_else(|| not_yet(&format!("the function {symbol}")))?;
    let sent = call
        .args
        .iter()
        .zip(arguments)
        .map(|(argument_type, value)| Ok(base_type::forms::to_binary_values(*argument_type, value)?.into_owned()));
    let sent = sent.collect::<Result<Vec<_>>>()?;
    distance(bytes_argument(&sent, 0), bytes_argument(&sent, 1)).map(Value::Float8)
}

/// Returns the distance function with this symbol (`pg_proc.prosrc`), or `None` for any other function.
pub fn distance(symbol: &str) -> Option<Distance> {
    ALL.iter()
        .flat_map(|extension| extension.distances)
        .find(|(candidate, _)| *candidate == symbol)
        .map(|(_, body)| *body)
}

/// Builds a one-dimensional array.
fn make_array(values: impl Iterator<Item = Value>) -> Value {
    Value::Array(Box::new(Array::one(values.map(|value| Some(value).filter(|value| !value.is_null())).collect())))
}

fn text_argument(arguments: &[Value], at: usize) -> &str {
    if let Some(Value::Text(text)) = arguments.get(at) { text } else { "" }
}

/// The bytes of an argument of type text or bytea.
fn bytes_argument(arguments: &[Value], at: usize) -> &[u8] {
    match arguments.get(at) {
        Some(Value::Text(text)) => text.as_bytes(),
        Some(Value::Bytea(bytes)) => bytes,
        _ => &[],
    }
}

fn int_argument(arguments: &[Value], at: usize) -> i32 {
    arguments.get(at).and_then(Value::as_i64).and_then(|number| i32::try_from(number).ok()).unwrap_or_default()
}

fn invalid_parameter_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AnalyzerCatalog, SessionSnapshot};

    #[test]
    fn scripts_name_the_functions_that_there_are() {
        // Give each extension its own range of object ids, because the oids of their types stay registered for the
        // whole process. Skip `pg_stat_statements`, `pg_cron` and `postgis`, whose views need a running cluster.
        for (first, extension) in (1000..)
            .step_by(200)
            .zip(ALL.iter().filter(|candidate| !["pg_stat_statements", "pg_cron", "postgis"].contains(&candidate.name)))
        {
            let (mut names, mut found) = (AnalyzerCatalog::new(), Vec::new());
            let scripts = extension.requires.and_then(named).into_iter().chain([extension]);
            for (id, parsed) in (first..).zip(scripts.flat_map(|script| script.statements().unwrap())) {
                let defined = names.define(&parsed, id, &SessionSnapshot::default());
                let defined = defined.unwrap_or_else(|error| panic!("{}: {error}", parsed.text()));
                assert!(defined.made.is_some(), "{}", parsed.text());
                if let Some(NativeObject::Function { symbol, .. }) =
                    recognize_native_object(&parsed.node).map(|linked| linked.native_object)
                {
                    found.push(symbol);
                }
            }
            for (function, _) in extension.functions {
                assert!(
                    found.iter().any(|candidate| candidate == function),
                    "{} has no function {function}",
                    extension.name
                );
            }
        }
    }

    #[test]
    fn statements_are_read() {
        let read = |text: &str| Statement::of(&parse(text).unwrap()[0]).unwrap();
        let create = CreateExtension {
            name: "uuid-ossp".into(),
            if_not_exists: true,
            schema: Some("s".into()),
            version: Some("1.1".into()),
            cascade: false,
        };
        let text = "create extension if not exists \"uuid-ossp\" with schema s version '1.1'";
        assert_eq!(read(text), Some(Statement::Create(create)));
        let (names, if_exists, cascade) = (vec!["a".into(), "b".into()], true, true);
        assert_eq!(read("drop extension if exists a, b cascade"), Some(Statement::Drop { names, if_exists, cascade }));
        assert_eq!(read("comment on extension a is null"), Some(Statement::Comment { name: "a".into(), text: None }));
        assert_eq!(read("alter extension a update"), Some(Statement::Update { name: "a".into(), version: None }));
        assert_eq!(read("drop table a"), None);
    }
}
