//! The text forms of the object identifier types (manual, 8.19), from the current catalog. Roles are the kernels' own.

use std::sync::Arc;

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Session, quote_identifier};
use rupg_types::{RegInput, RegKind, Value, oid};

use super::modifiers::format_type;
use crate::{
    SessionSnapshot,
    catalog::{self, Catalog},
};

/// The maximum number of arguments of a function (`FUNC_MAX_ARGS`).
const MAX_ARGUMENTS: usize = 100;

/// Returns the kind of object that values of a type name. It is `None` for a domain.
pub(crate) fn kind_of(type_oid: u32) -> Option<RegKind> {
    RegKind::from_oid(type_oid).filter(|kind| !matches!(kind, RegKind::Role | RegKind::Database))
}

/// An object that has a given name: its oid, and the types by which it differs from its overloads.
type Candidate = (u32, Vec<u32>);

/// Returns the objects of one kind with a name in a schema.
fn in_schema(catalog: &dyn Catalog, kind: RegKind, namespace: u32, name: &str) -> Vec<Candidate> {
    let object_oid = match kind {
        RegKind::Proc | RegKind::Procedure => {
            let functions = catalog.functions_named(namespace, name);
            return functions.iter().map(|row| (row.oid, row.input_types.clone())).collect();
        }
        RegKind::Oper | RegKind::Operator => {
            let operators = catalog.operators_named(namespace, name);
            return operators.iter().map(|row| (row.oid, vec![row.left, row.right])).collect();
        }
        RegKind::Class => catalog.relation_named(namespace, name).map(|row| row.oid),
        RegKind::Type => catalog.type_named(namespace, name).map(|row| row.oid),
        RegKind::Collation => catalog.collation_named(namespace, name).map(|row| row.oid),
        RegKind::Config => catalog.text_search_configuration_named(namespace, name).map(|row| row.oid),
        RegKind::Dictionary => catalog.text_search_dictionary_named(namespace, name).map(|row| row.oid),
        RegKind::Namespace | RegKind::Role | RegKind::Database => None,
    };
    Vec::from_iter(object_oid.map(|object| (object, Vec::new())))
}

/// Returns the objects that an unqualified name finds. Only relations and types are found in the temporary schema.
fn on_path(catalog: &dyn Catalog, schemas: &[String], kind: RegKind, name: &str) -> Vec<Candidate> {
    let finds_temporary = matches!(kind, RegKind::Class | RegKind::Type);
    let schemas = schemas.iter().filter(|schema| finds_temporary || !schema.starts_with("pg_temp_"));
    let mut schemas = Vec::from_iter(schemas.cloned());
    if !schemas.iter().any(|schema| schema == "pg_catalog") {
        let temporary = schemas.iter().take_while(|schema| schema.starts_with("pg_temp_")).count();
        schemas.insert(temporary, "pg_catalog".to_owned());
    }

    let mut candidates = Vec::<Candidate>::new();
    for candidate in catalog.search_path(&schemas).into_iter().flat_map(|at| in_schema(catalog, kind, at, name)) {
        if candidates.iter().all(|earlier| earlier.1 != candidate.1) {
            candidates.push(candidate);
        }
    }
    candidates
}

/// Returns the schema, the name and the argument types of an object.
fn identity(catalog: &dyn Catalog, kind: RegKind, object: u32) -> Option<(u32, String, Vec<u32>)> {
    let plain = |namespace: u32, name: &String| (namespace, name.clone(), Vec::new());
    match kind {
        RegKind::Proc | RegKind::Procedure => {
            catalog.function(object).map(|row| (row.namespace, row.name.clone(), row.input_types.clone()))
        }
        RegKind::Oper | RegKind::Operator => {
            catalog.operator(object).map(|row| (row.namespace, row.name.clone(), vec![row.left, row.right]))
        }
        RegKind::Class => catalog.relation(object).map(|row| plain(row.namespace, &row.name)),
        RegKind::Type => catalog.type_of(object).map(|row| plain(row.namespace, &row.name)),
        RegKind::Collation => catalog.collation(object).map(|row| plain(row.namespace, &row.name)),
        RegKind::Config => catalog.text_search_configuration(object).map(|row| plain(row.namespace, &row.name)),
        RegKind::Dictionary => catalog.text_search_dictionary(object).map(|row| plain(row.namespace, &row.name)),
        RegKind::Namespace | RegKind::Role | RegKind::Database => None,
    }
}

/// Returns whether the search path `schemas` finds an object by its name and argument types, or `None` if there is no
/// such object. `reg_type` is the identifier type of its kind, such as `regprocedure`.
pub fn is_visible(catalog: &dyn Catalog, schemas: &[String], reg_type: u32, object: u32) -> Option<bool> {
    let kind = kind_of(reg_type)?;
    let (_, name, _) = identity(catalog, kind, object)?;
    Some(on_path(catalog, schemas, kind, &name).iter().any(|(found, _)| *found == object))
}

/// Returns the text form of the value `object` of the identifier type `reg_type`, or `None` if there is no such object.
/// The name has a schema unless the search path `schemas` finds it.
pub fn object_name(catalog: &dyn Catalog, schemas: &[String], reg_type: u32, object: u32) -> Option<String> {
    let kind = kind_of(reg_type)?;
    match kind {
        RegKind::Namespace => return catalog.schema(object).map(|schema| quote_identifier(&schema.name)),
        RegKind::Type => return catalog.type_of(object).map(|_| format_type(catalog, schemas, object, None)),
        _ => {}
    }

    let (namespace, name, arguments) = identity(catalog, kind, object)?;
    let candidates = on_path(catalog, schemas, kind, &name);
    let has_arguments = matches!(kind, RegKind::Procedure | RegKind::Operator);
    let is_visible = candidates.iter().any(|(other, _)| *other == object) && (has_arguments || candidates.len() == 1);

    let mut text = if is_visible { String::new() } else { quote_identifier(&catalog.schema(namespace)?.name) + "." };
    text += &if matches!(kind, RegKind::Oper | RegKind::Operator) { name } else { quote_identifier(&name) };
    if has_arguments {
        let type_name = |argument: &u32| match argument {
            0 => "NONE".to_owned(),
            _ => format_type(catalog, schemas, *argument, None),
        };
        text += &format!("({})", Vec::from_iter(arguments.iter().map(type_name)).join(","));
    }
    Some(text)
}

/// Returns the text form of a value of an identifier type: a name, or else a number.
pub(super) fn output(kind: RegKind, object: u32, catalog: &dyn Catalog, schemas: &[String]) -> String {
    match object {
        0 => kind.zero_text().to_owned(),
        _ => object_name(catalog, schemas, kind.oid(), object).unwrap_or_else(|| object.to_string()),
    }
}

/// Parses a value of an identifier type. Fails with 42P01, 42704, 42883 or 3F000 if no object has the name, with 42725
/// if several have it, and with 42602 or 22P02 for bad syntax.
pub(crate) fn input(kind: RegKind, text: &str, session: &dyn Session) -> Result<Value> {
    match rupg_types::reg_in(kind, text).map_err(rupg_func::type_error)? {
        RegInput::Oid(object) => Ok(Value::Oid(object)),
        RegInput::Name(name) => NameResolver::new(session).find(kind, name).map(Value::Oid),
    }
}

/// Resolves names that are given as text, under a session's search path.
pub(crate) struct NameResolver {
    catalog: Arc<dyn Catalog>,
    session: SessionSnapshot,
}

impl NameResolver {
    pub(crate) fn new(session: &dyn Session) -> Self {
        let schemas = session.schemas();
        let database = session.database().to_owned();
        NameResolver {
            catalog: catalog::current(),
            session: SessionSnapshot { schemas, database, ..Default::default() },
        }
    }

    /// Returns the oid and the modifier of a type.
    pub(crate) fn find_type(&self, text: &str) -> Result<(u32, i32)> {
        self.catalog.parse_type(text, &self.session).map_err(|error| error.with_position(None))
    }

    /// Returns the oid of the object that `text` names. It fails like [`input`].
    pub(crate) fn find(&self, kind: RegKind, text: &str) -> Result<u32> {
        let (name, arguments) = match kind {
            RegKind::Type => return self.find_type(text).map(|(type_oid, _)| type_oid),
            RegKind::Procedure | RegKind::Operator => {
                self.signature(kind, text).map(|(name, types)| (name, Some(types)))?
            }
            _ => (text, None),
        };

        let parts = rupg_types::qualified_name_list(name).map_err(rupg_func::type_error)?;
        let parts = Vec::from_iter(parts.iter().map(|part| &**part));
        let dotted = parts.join(".");
        let catalog = &*self.catalog;

        let mut candidates = match parts[..] {
            [name] if kind == RegKind::Namespace => return self.schema(name),
            _ if kind == RegKind::Namespace => pg_bail!(INVALID_NAME, "invalid name syntax"),
            [name] => on_path(catalog, &self.session.schemas, kind, name),
            [database, _, _] if database != self.session.database => {
                let shown = if kind == RegKind::Class { format!("\"{dotted}\"") } else { dotted };
                pg_bail!(FEATURE_NOT_SUPPORTED, "cross-database references are not implemented: {shown}");
            }
            [schema, name] | [_, schema, name] => {
                self.schema(schema).map_or_else(|_| Vec::new(), |namespace| in_schema(catalog, kind, namespace, name))
            }
            _ => {
                let subject = if kind == RegKind::Class { "relation" } else { "qualified" };
                pg_bail!(SYNTAX_ERROR, "improper {subject} name (too many dotted names): {dotted}");
            }
        };

        candidates.retain(|(_, types)| arguments.as_ref().is_none_or(|argument_types| argument_types == types));
        match candidates[..] {
            [(object, _)] => Ok(object),
            [] => Err(undefined_object(kind, text, &dotted)),
            _ if kind == RegKind::Oper => Err(pg_error!(AMBIGUOUS_FUNCTION, "more than one operator named {text}")),
            _ => Err(pg_error!(AMBIGUOUS_FUNCTION, "more than one function named \"{text}\"")),
        }
    }

    /// Returns the oid of a schema. Fails with 3F000 if there is none.
    pub(crate) fn schema(&self, name: &str) -> Result<u32> {
        let temporary = self.session.schemas.iter().find(|schema| name == "pg_temp" && schema.starts_with("pg_temp_"));
        let schema = self.catalog.schema_named(temporary.map_or(name, String::as_str));
        let missing = || pg_error!(UNDEFINED_SCHEMA, "schema \"{name}\" does not exist");
        schema.map(|schema| schema.oid).ok_or_else(missing)
    }

    /// Splits `name(type, …)`. The left operand of an operator may be NONE, which gives 0.
    fn signature<'t>(&self, kind: RegKind, text: &'t str) -> Result<(&'t str, Vec<u32>)> {
        let invalid = |message: &str| Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message);
        let mut is_quoted = false;
        let opens = |sign: char| {
            is_quoted ^= sign == '"';
            sign == '(' && !is_quoted
        };
        let (name, rest) = text.split_once(opens).ok_or_else(|| invalid("expected a left parenthesis"))?;
        let list = rest.trim_ascii_end().strip_suffix(')').ok_or_else(|| invalid("expected a right parenthesis"))?;

        let mut depth = 0;
        let mut is_quoted = false;
        let separates = |sign: char| {
            is_quoted ^= sign == '"';
            depth +=
                i32::from(!is_quoted && matches!(sign, '(' | '[')) - i32::from(!is_quoted && matches!(sign, ')' | ']'));
            sign == ',' && depth == 0 && !is_quoted
        };
        let items =
            Vec::from_iter(list.split(separates).map(str::trim_ascii).filter(|_| !list.trim_ascii().is_empty()));
        if is_quoted || depth != 0 {
            return Err(invalid("improper type name"));
        }

        let type_of = |item: &&str| match *item {
            "" => Err(invalid("expected a type name")),
            _ if kind == RegKind::Operator && item.eq_ignore_ascii_case("none") => Ok(0),
            _ => self.find_type(item).map(|(type_oid, _)| type_oid),
        };
        let types = items.iter().take(MAX_ARGUMENTS + 1).map(type_of).collect::<Result<Vec<_>>>()?;

        let too_many = pg_error!(TOO_MANY_ARGUMENTS, "too many arguments");
        match (kind, types.len()) {
            (RegKind::Operator, 1) => Err(pg_error!(UNDEFINED_PARAMETER, "missing argument")
                .with_hint("Use NONE to denote the missing argument of a unary operator.")),
            (RegKind::Operator, 0 | 3..) => Err(too_many.with_hint("Provide two argument types for operator.")),
            (_, count) if count > MAX_ARGUMENTS => Err(too_many),
            _ => Ok((name, types)),
        }
    }
}

fn undefined_object(kind: RegKind, text: &str, name: &str) -> Error {
    let (state, subject) = match kind.oid() {
        oid::REGOPER | oid::REGOPERATOR => {
            return pg_error!(UNDEFINED_FUNCTION, "operator does not exist: {text}");
        }
        oid::REGPROC | oid::REGPROCEDURE => (SqlState::UNDEFINED_FUNCTION, format!("function \"{text}\"")),
        oid::REGCLASS => (SqlState::UNDEFINED_TABLE, format!("relation \"{name}\"")),
        oid::REGCOLLATION => (SqlState::UNDEFINED_OBJECT, format!("collation \"{name}\" for encoding \"UTF8\"")),
        oid::REGCONFIG => (SqlState::UNDEFINED_OBJECT, format!("text search configuration \"{name}\"")),
        _ => (SqlState::UNDEFINED_OBJECT, format!("text search dictionary \"{name}\"")),
    };
    Error::new(state, format!("{subject} does not exist"))
}
