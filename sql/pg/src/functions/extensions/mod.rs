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

pub mod available;
pub mod base_type;
mod btree_gin;
mod btree_gist;
mod citext;
pub(crate) mod cube;
mod earthdistance;
mod fuzzystrmatch;
pub(crate) mod hstore;
pub(crate) mod ltree;
pub mod pg_cron;
mod pg_stash_advice;
mod pg_stat_statements;
pub(crate) mod pg_trgm;
mod pgaudit;
mod pgcrypto;
pub mod postgis;
pub mod unaccent;
mod uuid_ossp;
pub(crate) mod vector;
pub mod vector_index;

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, LazyLock},
};

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_sql::nodes::{AlterExtensionStmt, CommentStmt, DefElem, DropBehavior, Node, ObjectType};
use rupg_types::{Array, Value};

use self::base_type::BaseType;
use crate::{
    catalog::{self, Function, Volatility},
    oids::{C, is_user_defined},
    parse::parsed::{ParsedStatement, not_yet, parse, quoted},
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
    /// The functions that the extension's other functions call in PostgreSQL. Here those have their logic built in, so
    /// they cannot be replaced.
    pub inlined: &'static [&'static str],
    script: &'static str,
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
pub static ALL: [Extension; 18] = [
    btree_gin::EXTENSION,
    btree_gist::EXTENSION,
    citext::EXTENSION,
    cube::EXTENSION,
    earthdistance::EXTENSION,
    fuzzystrmatch::EXTENSION,
    hstore::EXTENSION,
    ltree::EXTENSION,
    pg_cron::EXTENSION,
    pg_stash_advice::EXTENSION,
    pg_stat_statements::EXTENSION,
    pg_trgm::EXTENSION,
    pgaudit::EXTENSION,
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
        inlined: &[],
        script: "",
        functions: &[],
        distances: &[],
        types: &[],
        methods: &[],
        settings: &[],
    };

    /// Returns true if ALTER EXTENSION … SET SCHEMA may move the extension (`pg_extension.extrelocatable`).
    pub fn is_relocatable(&self) -> bool {
        ![pg_cron::EXTENSION.name, postgis::EXTENSION.name].contains(&self.name)
    }

    /// Returns the parsed statements of the extension's installation script.
    pub fn statements(&self) -> Result<Vec<ParsedStatement>> {
        parse(self.script)
    }

    /// Like [`Extension::statements`], for an installation in `schema`. Fails like [`with_schema`].
    pub fn statements_in(&self, schema: &str) -> Result<Vec<ParsedStatement>> {
        parse(&with_schema(self.script, schema)?)
    }
}

/// Replaces `@extschema@` in a script by the quoted name of the extension's schema. Fails like [`with_name`].
pub fn with_schema(script: &str, schema: &str) -> Result<String> {
    with_name(script, "@extschema@", schema)
}

/// Replaces a placeholder in a script by a quoted name. Fails with 22P02 if the name has a quote, `$` or a backslash.
pub fn with_name(script: &str, placeholder: &str, name: &str) -> Result<String> {
    // No quoting makes such a name safe both within a string and outside of one.
    if name.contains(['"', '$', '\'', '\\']) && script.contains(placeholder) {
        let message = format!("the name \"{name}\" cannot replace {placeholder}: it has one of the signs \"$'\\");
        return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
    }
    Ok(script.replace(placeholder, &quoted(name)))
}

/// Returns the default of an extension's setting, or `None` if no extension has this setting.
pub fn default_setting(name: &str) -> Option<&'static str> {
    settings().find(|(candidate, _)| *candidate == name).map(|(_, default)| default)
}

/// Returns the name and the default of each setting of the extensions.
pub fn settings() -> impl Iterator<Item = (&'static str, &'static str)> {
    ALL.iter().flat_map(|extension| extension.settings).copied()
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
    /// ALTER EXTENSION … SET SCHEMA.
    SetSchema {
        /// The extension's name.
        name: String,
        /// The schema to move the extension's objects to.
        schema: String,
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

fn check_distinct_options(options: &[Option<Node>]) -> Result<()> {
    let mut names = HashSet::new();
    for option in options.iter().flatten() {
        if let Node::DefElem(option) = option
            && !names.insert(option.defname.as_deref())
        {
            pg_bail!(SYNTAX_ERROR, "conflicting or redundant options");
        }
    }
    Ok(())
}

impl Statement {
    /// Converts a parsed statement, or returns `None` if it is not about an extension as a whole. Fails with 42601 if
    /// it has an option twice.
    pub fn of(parsed: &ParsedStatement) -> Result<Option<Self>> {
        let text_of = |name: &Option<rupg_sql::nodes::Str>| name.as_deref().unwrap_or_default().to_owned();
        if let Node::CreateExtensionStmt(create) = &parsed.node {
            check_distinct_options(&create.options)?;
        }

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
            Node::AlterObjectSchemaStmt(alter) if alter.objectType == ObjectType::OBJECT_EXTENSION => {
                let name = if let Some(Node::String(name)) = &alter.object { name.to_string() } else { String::new() };
                Statement::SetSchema { name, schema: text_of(&alter.newschema) }
            }
            _ => return Ok(None),
        }))
    }
}

/// Returns whether the function is an extension's C function, implemented in Rust here.
pub fn is_native(function: u32) -> bool {
    native_function(function).is_some()
}

/// Returns the row of an extension's C function.
fn native_function(function: u32) -> Option<Arc<Function>> {
    if !is_user_defined(function) {
        return None;
    }
    catalog::function(function).filter(|row| row.language == C)
}

/// Returns the symbol (`pg_proc.prosrc`) of an extension's function.
pub fn symbol(function: u32) -> Option<&'static str> {
    /// The symbols of the scripts are few, so each is kept for good. A superuser can name others, which get none.
    static SYMBOLS: LazyLock<HashSet<&str>> = LazyLock::new(|| {
        let scripts = ALL.iter().map(|extension| extension.script).chain([pg_cron::SCRIPT]);
        let words = scripts.flat_map(|script| script.split(|sign: char| !sign.is_ascii_alphanumeric() && sign != '_'));
        words.chain(base_type::runtime::FUNCTIONS.map(|(symbol, _)| symbol)).collect()
    });
    SYMBOLS.get(native_function(function)?.source.as_str()).copied()
}

/// Calls the extension function with this `pg_proc.oid`. Returns `None` if it is not an extension function.
pub fn call(function: u32, call: &Call<'_>, arguments: &[Value]) -> Option<Result<Vec<Value>>> {
    let row = native_function(function)?;
    Some(call_by_symbol(&row.source, call, arguments).map(|value| match value {
        Value::Array(set) if row.returns_set => {
            set.values.into_iter().map(|value| value.unwrap_or(Value::Null)).collect()
        }
        value => vec![value],
    }))
}

/// Returns the body of an extension's immutable function that returns one value, so that a caller can look it up once.
/// Returns `None` for any other function.
pub(crate) fn immutable_kernel(function: u32) -> Option<rupg_func::Kernel> {
    let row = native_function(function)?;
    body_of(&row.source).filter(|_| row.volatility == Volatility::Immutable && !row.returns_set)
}

/// Returns the symbols of all functions that extensions implement in this crate.
#[cfg(test)]
pub(crate) fn native_symbols() -> impl Iterator<Item = &'static str> {
    let functions = ALL.iter().flat_map(|extension| extension.functions).chain(&base_type::runtime::FUNCTIONS);
    let distances = ALL.iter().flat_map(|extension| extension.distances);
    functions.map(|(symbol, _)| *symbol).chain(distances.map(|(symbol, _)| *symbol))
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

/// Long values are hashed, encrypted or converted in pieces of so many bytes, between which that can be interrupted.
const PIECE_BYTES: usize = 4096;

/// Hands the pieces of `data` to `take`, which needs up to a step for each byte.
fn each_piece(data: &[u8], mut take: impl FnMut(&[u8])) -> Result<()> {
    for piece in data.chunks(PIECE_BYTES) {
        crate::interrupt::step(piece.len())?;
        take(piece);
    }
    Ok(())
}

/// Returns the hash of the concatenated parts.
fn digest_of<D: md5::Digest>(parts: &[&[u8]]) -> Result<Vec<u8>> {
    let mut digest = D::new();
    parts.iter().try_for_each(|part| each_piece(part, |piece| digest.update(piece)))?;
    Ok(digest.finalize().to_vec())
}

/// Builds a one-dimensional array.
fn make_array(values: impl Iterator<Item = Value>) -> Value {
    Value::Array(Box::new(Array::one(values.map(|value| Some(value).filter(|value| !value.is_null())).collect())))
}

/// Appends all hexadecimal digits of an unsigned integer to a sort key. `format!` takes several times as long.
fn push_hex<N: Into<u64>>(number: N, key: &mut String) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let number: u64 = number.into();
    for place in (0..2 * size_of::<N>()).rev() {
        key.push(DIGITS[(number >> (4 * place)) as usize % 16].into());
    }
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

/// Parses the modifier of a vector type: its number of dimensions, from 1 to `most`.
fn dimensions_modifier(type_name: &str, words: &[String], most: i32) -> Result<i32> {
    let [word] = words else { return Err(invalid_parameter_error("invalid type modifier")) };
    match rupg_types::int4_in(word).map_err(rupg_func::type_error)? {
        ..=0 => Err(invalid_parameter_error(format!("dimensions for type {type_name} must be at least 1"))),
        count if count > most => {
            Err(invalid_parameter_error(format!("dimensions for type {type_name} cannot exceed {most}")))
        }
        count => Ok(count),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_name_the_functions_that_there_are() {
        for extension in &ALL {
            extension.statements().unwrap();
            let script = extension.script;
            for (symbol, _) in extension.functions {
                let is_declared =
                    [format!("'{symbol}'"), format!("FUNCTION {symbol}(")].iter().any(|use_| script.contains(use_));
                let is_stored_only = extension.name == "pg_cron" || unaccent::Rules::of_symbol(symbol).is_outdated();
                assert!(is_declared || is_stored_only, "{} has no function {symbol}", extension.name);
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

        let names = vec!["a".into(), "b".into()];
        let if_exists = true;
        let cascade = true;
        assert_eq!(read("drop extension if exists a, b cascade"), Some(Statement::Drop { names, if_exists, cascade }));

        assert_eq!(read("comment on extension a is null"), Some(Statement::Comment { name: "a".into(), text: None }));
        assert_eq!(read("alter extension a update"), Some(Statement::Update { name: "a".into(), version: None }));
        assert_eq!(read("drop table a"), None);
    }
}
