//! Parses the body of a PL/pgSQL function or of DO: supplies the crate `plpgsql` with tokens, types and SQL's grammar.

use std::{cell::RefCell, collections::BTreeMap};

use plpgsql::{
    ExtraCheck, Item, Options, Parameter, Program, Report, Resolver, Returns, Signature, Token, TokenKind, Type,
    TypeClass, TypeName,
};
use rupg_analyze::{Env, types};
use rupg_catalog::{FIRST_NORMAL_OID, Function};
use rupg_common::{Category, Error, Object, Result, SqlState};
use rupg_sql::{
    Lexer,
    nodes::{DoStmt, Node},
    token,
};
use rupg_types::oid;

use super::parsed::parse;

/// The name under which the code of DO appears in messages.
pub(crate) const INLINE_NAME: &str = "inline_code_block";

/// The variables of a trigger function (manual, 43.10.1). They are the first ones of its program, in this order.
pub(crate) const TRIGGER_VARIABLES: [(&str, u32); 12] = [
    ("new", oid::RECORD),
    ("old", oid::RECORD),
    ("tg_name", oid::NAME),
    ("tg_when", oid::TEXT),
    ("tg_level", oid::TEXT),
    ("tg_op", oid::TEXT),
    ("tg_relid", oid::OID),
    ("tg_relname", oid::NAME),
    ("tg_table_name", oid::NAME),
    ("tg_table_schema", oid::NAME),
    ("tg_nargs", oid::INT4),
    ("tg_argv", oid::TEXT_ARRAY),
];
const EVENT_TRIGGER_VARIABLES: [(&str, u32); 2] = [("tg_event", oid::TEXT), ("tg_tag", oid::TEXT)];

/// The items of a report that name an object.
const OBJECTS: [(Item, Object); 5] = [
    (Item::Schema, Object::Schema),
    (Item::Table, Object::Table),
    (Item::Column, Object::Column),
    (Item::DataType, Object::Datatype),
    (Item::Constraint, Object::Constraint),
];

/// What the parser asks about the catalog and the session, besides the questions of rupg's analyser.
pub(crate) trait BodyEnv: Env {
    /// Resolves the name in a COLLATE clause for the type `type_oid`. Fails with 42704 for an unknown collation, and
    /// with 42804 if the type has none.
    fn named_collation(&self, name: &[String], type_oid: u32) -> Result<u32>;
    /// Returns the oid of the collation of a table's column, unless it has none or the default one.
    fn column_collation(&self, table: u32, column: &str) -> Option<u32>;
    /// Returns the position of a table of `pg_catalog` among PostgreSQL 18's system relations.
    fn system_table(&self, name: &str) -> Option<usize>;
    /// Returns the session's settings that have a dot in their names.
    fn custom_settings(&self) -> &BTreeMap<String, String>;
}

/// The types that a body declares, each with what its name meant when the body was parsed.
pub(crate) type DeclaredTypes = Vec<(TypeName, Option<Type>)>;

/// Converts a report of the crate `plpgsql` to an error.
pub(crate) fn report_to_error(report: Report) -> Error {
    let state = report.get(Item::SqlState).and_then(SqlState::parse).unwrap_or(SqlState::INTERNAL_ERROR);
    let mut error = Error::new(state, report.get(Item::Message).unwrap_or_default()).with_position(report.position);
    if let Some(detail) = report.get(Item::Detail) {
        error = error.with_detail(detail);
    }
    if let Some(hint) = report.get(Item::Hint) {
        error = error.with_hint(hint);
    }
    if let Some(stack) = report.get(Item::Stack) {
        error = error.with_context(stack);
    }
    let names = OBJECTS.into_iter().filter_map(|(item, object)| Some((object, report.get(item)?)));
    names.fold(error, |error, (object, name)| error.with_object(object, name))
}

/// The inverse of [`report_to_error`].
pub(crate) fn error_to_report(error: &Error) -> Report {
    let texts = [(Item::Detail, error.detail()), (Item::Hint, error.hint()), (Item::Stack, error.context())];
    let mut report = Report::new(error.state().as_str(), error.message());
    for (item, text) in texts.into_iter().chain(OBJECTS.map(|(item, object)| (item, error.object(object)))) {
        if let Some(text) = text {
            report = report.with(item, text);
        }
    }
    report.position = error.position();
    report
}

/// Returns the SQLSTATEs of the errors with this condition name. Warnings have no conditions.
pub(crate) fn condition_states(name: &str) -> Vec<String> {
    let states = SqlState::for_condition(name).filter(|state| state.category() == Category::Error);
    states.map(|state| state.as_str().to_owned()).collect()
}

/// Describes a type as the type of a variable.
fn variable_type(type_oid: u32, modifier: i32) -> Type {
    let class = match type_oid {
        oid::RECORD => TypeClass::Record,
        _ if types::is_complex(types::base(type_oid)) => TypeClass::Composite,
        _ => TypeClass::Scalar,
    };
    Type { oid: type_oid, modifier, class, collation: 0 }
}

/// Returns the type of a variable with the row type of a system table. rupg's type has the columns of a later
/// PostgreSQL, so this is a `record` whose modifier is the result of [`BodyEnv::system_table`].
fn system_row_type(type_oid: u32, env: &dyn BodyEnv) -> Type {
    let place = types::row(type_oid).and_then(|row| env.system_table(row.name));
    place.map_or(Type::RECORD, |place| Type { modifier: place as i32, class: TypeClass::Composite, ..Type::RECORD })
}

/// Looks up `table.column%TYPE`, which has the column's collation.
fn column_type(parts: &[&str], env: &dyn BodyEnv) -> Result<Option<Type>> {
    let Some((column, table)) = parts.split_last() else { return Ok(None) };
    let Some((type_oid, modifier)) = rupg_analyze::column_type(env, table, column)? else { return Ok(None) };
    let collation = rupg_analyze::relation_by_names(env, table)?.and_then(|table| env.column_collation(table, column));
    Ok(Some(Type { collation: collation.unwrap_or(0), ..variable_type(type_oid, modifier) }))
}

/// Looks up the type of a declaration; see [`Resolver::data_type`].
pub(crate) fn declared_type(name: &TypeName, env: &dyn BodyEnv) -> Result<Option<Type>> {
    let found = match name {
        TypeName::Written(text) => {
            let (type_oid, modifier) = rupg_analyze::parse_type(text, env)??;
            Some(variable_type(type_oid, modifier))
        }
        TypeName::Column(parts) => column_type(&Vec::from_iter(parts.iter().map(String::as_str)), env)?,
        TypeName::Row(parts) => {
            let row = rupg_analyze::relation_row_type(env, &Vec::from_iter(parts.iter().map(String::as_str)))?;
            let message = || format!("relation \"{}\" does not exist", parts.join("."));
            Some(variable_type(row.ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, message()))?, -1))
        }
    };
    let is_system = |data_type: &Type| data_type.class == TypeClass::Composite && data_type.oid < FIRST_NORMAL_OID;
    Ok(found.map(|relation| if is_system(&relation) { system_row_type(relation.oid, env) } else { relation }))
}

/// Returns what the extra check `name` does under these custom settings; `None` if it is off.
pub(crate) fn extra_check_level(name: &str, settings: &BTreeMap<String, String>) -> Option<ExtraCheck> {
    let is_listed = |setting: &str| {
        let mut items = settings.get(setting).into_iter().flat_map(|list| list.split(',')).map(str::trim);
        items.any(|item| item.eq_ignore_ascii_case(name) || item.eq_ignore_ascii_case("all"))
    };
    let levels = [("plpgsql.extra_errors", ExtraCheck::Error), ("plpgsql.extra_warnings", ExtraCheck::Warning)];
    levels.into_iter().find(|(setting, _)| is_listed(setting)).map(|(_, level)| level)
}

struct CatalogResolver<'a> {
    env: &'a dyn BodyEnv,
    checks_syntax: bool,
    declared_types: RefCell<DeclaredTypes>,
}

impl Resolver for CatalogResolver<'_> {
    fn data_type(&self, name: &TypeName) -> Result<Option<Type>, Report> {
        let found = declared_type(name, self.env).map_err(|error| error_to_report(&error))?;
        self.declared_types.borrow_mut().push((name.clone(), found));
        Ok(found)
    }

    fn array_type(&self, element: Type) -> Result<Type, Report> {
        let base = types::row(types::base(element.oid));
        if base.is_some_and(|row| row.category == b'A' && row.array == 0) {
            return Ok(element);
        }
        match types::array_of(element.oid) {
            0 => {
                let message = format!("could not find array type for data type {}", types::name(element.oid));
                Err(error_to_report(&Error::new(SqlState::UNDEFINED_OBJECT, message)))
            }
            array => Ok(Type { oid: array, class: TypeClass::Scalar, ..element }),
        }
    }

    fn check_newer_syntax(&self, feature: &str) -> Result<(), Report> {
        if !crate::dialect::is_postgres15() {
            return Ok(());
        }
        let message = format!("{feature} is not available until the upgrade is finalized");
        Err(error_to_report(&Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)))
    }

    fn check_variable(&self, name: &str, data_type: Type) -> Result<(), Report> {
        if data_type.oid == oid::RECORD || types::row(data_type.oid).is_none_or(|row| row.kind != b'p') {
            return Ok(());
        }
        let message = format!("variable \"{name}\" has pseudo-type {}", types::name(data_type.oid));
        Err(error_to_report(&Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)))
    }

    fn collation(&self, name: &[&str], data_type: Type) -> Result<u32, Report> {
        let name = Vec::from_iter(name.iter().map(|part| (*part).to_owned()));
        self.env.named_collation(&name, data_type.oid).map_err(|error| error_to_report(&error))
    }

    fn check_syntax(&self, statement: &str) -> Result<(), Report> {
        if self.checks_syntax { parse(statement).map(drop).map_err(|error| error_to_report(&error)) } else { Ok(()) }
    }

    fn condition(&self, name: &str) -> Vec<String> {
        condition_states(name)
    }
}

fn tokenize(source: &str) -> Result<Vec<Token>> {
    let (mut lexer, mut tokens) = (Lexer::new(source), Vec::new());
    loop {
        let next = lexer.next_token().map_err(|error| {
            let at = error.location;
            Error::from(error).with_position(at)
        })?;
        let written = source.get(next.start..next.end).unwrap_or_default();
        let (kind, text) = match (next.kind, &next.value) {
            (0, _) => return Ok(tokens),
            (token::IDENT | token::UIDENT, _) if written.ends_with('"') => (TokenKind::QuotedName, next.text()),
            (token::IDENT | token::PARAM, _) | (_, rupg_sql::Value::Keyword(_)) => (TokenKind::Word, next.text()),
            (token::SCONST | token::USCONST, _) => (TokenKind::String, next.text()),
            _ => (TokenKind::Symbol, None),
        };
        let text = text.map_or_else(|| written.to_ascii_lowercase(), str::to_owned);
        tokens.push(Token { kind, text, span: next.start..next.end });
    }
}

/// Parses a body. With `checks_syntax`, its SQL is parsed too. The position of an error refers to `source`.
pub(crate) fn parse_body(
    source: &str,
    signature: &Signature,
    env: &dyn BodyEnv,
    checks_syntax: bool,
) -> Result<(Program, DeclaredTypes)> {
    let resolver = CatalogResolver { env, checks_syntax, declared_types: RefCell::default() };
    let program = plpgsql::parse(source, tokenize(source)?, signature, &resolver).map_err(report_to_error)?;
    Ok((program, resolver.declared_types.into_inner()))
}

/// Returns whether an entry of `pg_proc.proargmodes` is that of an output parameter.
pub(crate) fn is_output(mode: u8) -> bool {
    matches!(mode, b'o' | b'b' | b't')
}

/// Returns the types of all parameters of a function, as declared.
pub(crate) fn declared_parameters(function: &Function) -> &[u32] {
    if function.allargtypes.is_empty() { &function.argtypes } else { &function.allargtypes }
}

/// Returns the signature of a function for these types of all its parameters, and this type of its result.
pub(crate) fn signature(function: &Function, parameters: &[u32], result_type: u32, options: Options) -> Signature {
    let variable = |names: Vec<String>, type_oid: u32| Parameter { names, data_type: variable_type(type_oid, -1) };
    let mut variables = Vec::from_iter(parameters.iter().enumerate().map(|(at, type_oid)| {
        let name = function.argnames.get(at).filter(|name| !name.is_empty()).cloned();
        variable(std::iter::once(format!("${}", at + 1)).chain(name).collect(), *type_oid)
    }));
    let (returns, special): (Returns, &[(&str, u32)]) = match function.rettype {
        oid::TRIGGER => (Returns::Trigger, &TRIGGER_VARIABLES),
        oid::EVENT_TRIGGER => (Returns::Void, &EVENT_TRIGGER_VARIABLES),
        _ if function.argmodes.iter().any(|mode| is_output(*mode)) => (Returns::Outputs, &[]),
        oid::VOID if function.kind == b'p' => (Returns::Nothing, &[]),
        oid::VOID => (Returns::Void, &[]),
        _ => (Returns::Value, &[]),
    };
    variables.extend(special.iter().map(|(name, type_oid)| variable(vec![(*name).to_owned()], *type_oid)));
    if returns == Returns::Value && types::is_polymorphic(function.rettype) {
        variables.push(variable(vec!["$0".to_owned()], result_type));
    }
    let (name, is_set) = (function.name.clone(), function.retset);
    Signature { name, parameters: variables, returns, is_set, is_validated: false, options }
}

/// Returns the signature of the code of DO.
pub(crate) fn inline_signature(options: Options) -> Signature {
    let (name, returns) = (INLINE_NAME.to_owned(), Returns::Void);
    Signature { name, parameters: Vec::new(), returns, is_set: false, is_validated: true, options }
}

/// Checks the body of a new function: its syntax, that of its SQL, and the types that it declares. Integers stand in
/// for polymorphic types. Returns the warnings.
pub(crate) fn validate(function: &Function, env: &dyn BodyEnv) -> Result<Vec<Error>> {
    const INT4_RANGE: u32 = 3904;
    const INT4_MULTIRANGE: u32 = 4451;
    if function.rettype == oid::TRIGGER && !function.argtypes.is_empty() {
        let hint = "The arguments of the trigger can be accessed through TG_NARGS and TG_ARGV instead.";
        let line = format!("compilation of PL/pgSQL function \"{}\" near line 1", function.name);
        let error =
            Error::new(SqlState::INVALID_FUNCTION_DEFINITION, "trigger functions cannot have declared arguments");
        return Err(error.with_hint(hint).with_context(line));
    }
    if function.rettype == oid::EVENT_TRIGGER && !function.argtypes.is_empty() {
        let line = format!("compilation of PL/pgSQL function \"{}\" near line 1", function.name);
        let message = "event trigger functions cannot have declared arguments";
        return Err(Error::new(SqlState::INVALID_FUNCTION_DEFINITION, message).with_context(line));
    }
    let example = |type_oid: u32| match type_oid {
        oid::ANYARRAY | oid::ANYCOMPATIBLEARRAY => oid::INT4_ARRAY,
        oid::ANYRANGE | oid::ANYCOMPATIBLERANGE => INT4_RANGE,
        oid::ANYMULTIRANGE | oid::ANYCOMPATIBLEMULTIRANGE => INT4_MULTIRANGE,
        _ if types::is_polymorphic(type_oid) => oid::INT4,
        _ => type_oid,
    };
    let parameters = Vec::from_iter(declared_parameters(function).iter().copied().map(example));
    let signature = signature(function, &parameters, example(function.rettype), Options::default());
    let (program, _) = parse_body(&function.src, &Signature { is_validated: true, ..signature }, env, true)?;
    let mut shadowing = program.shadowing.into_iter().map(report_to_error);
    match extra_check_level("shadowed_variables", env.custom_settings()) {
        Some(ExtraCheck::Error) => shadowing.next().map_or(Ok(Vec::new()), Err),
        Some(ExtraCheck::Warning) => {
            let statement = function.body.as_ref().map_or("", |body| body.text.as_str());
            Ok(shadowing.map(|warning| map_error_to_statement(warning, &function.src, statement)).collect())
        }
        None => Ok(Vec::new()),
    }
}

/// Moves an error's position from `code` to the statement that quotes it. If that has escapes, `code` becomes the
/// error's internal query instead.
fn map_error_to_statement(error: Error, code: &str, statement: &str) -> Error {
    match error.position().zip(statement.find(code)) {
        Some((inner, start)) => error.with_position(Some(start + inner)),
        None => with_internal_query(error, code),
    }
}

/// Checks the code of the DO `statement` like the body of a new function.
pub(crate) fn validate_inline(code: &str, statement: &str, env: &dyn BodyEnv) -> Result<()> {
    let parsed = parse_body(code, &inline_signature(Options::default()), env, true);
    parsed.map(drop).map_err(|error| map_error_to_statement(error, code, statement))
}

/// Returns the code of DO. Fails with 0A000 or 42704 for a language other than PL/pgSQL.
pub(crate) fn inline_code(statement: &DoStmt) -> Result<&str> {
    let (mut code, mut language) = (None, None);
    for option in statement.args.iter().flatten() {
        let Node::DefElem(option) = option else { continue };
        let Some(Node::String(value)) = &option.arg else { continue };
        let slot = if option.defname.as_deref() == Some("as") { &mut code } else { &mut language };
        if slot.replace(&**value).is_some() {
            let error = Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options");
            return Err(error.with_position(usize::try_from(option.location).ok()));
        }
    }
    let (state, message) = match (code, language) {
        (None, _) => (SqlState::SYNTAX_ERROR, "no inline code specified".to_owned()),
        (Some(code), None | Some("plpgsql")) => return Ok(code),
        (_, Some(name @ ("sql" | "c" | "internal"))) => {
            (SqlState::FEATURE_NOT_SUPPORTED, format!("language \"{name}\" does not support inline code execution"))
        }
        (_, Some(name)) => (SqlState::UNDEFINED_OBJECT, format!("language \"{name}\" does not exist")),
    };
    Err(Error::new(state, message))
}

/// Makes `source`, a text that the client did not send, the internal query of an error that has a position in it.
pub(crate) fn with_internal_query(error: Error, source: &str) -> Error {
    match error.position() {
        Some(at) => error.with_position(None).with_internal(source, Some(at)),
        None => error,
    }
}
