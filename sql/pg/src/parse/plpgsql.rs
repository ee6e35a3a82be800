//! Parses the body of a PL/pgSQL function or of DO: supplies the crate `plpgsql` with tokens, types and SQL's grammar.

use std::cell::RefCell;

use plpgsql::{
    Item, Options, Parameter, Program, Report, Resolver, Returns, Signature, Token, TokenKind, Type, TypeClass,
    TypeName,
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

/// The types that a body declares, each with what its name meant when the body was parsed.
pub(crate) type DeclaredTypes = Vec<(TypeName, Option<Type>)>;

/// Converts a report of the crate `plpgsql` to an error.
pub(crate) fn error_of(report: Report) -> Error {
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

/// The inverse of [`error_of`].
pub(crate) fn report_of(error: &Error) -> Report {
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
fn variable_type(of: u32, modifier: i32) -> Type {
    let class = match of {
        oid::RECORD => TypeClass::Record,
        _ if types::is_complex(types::base(of)) => TypeClass::Composite,
        _ => TypeClass::Scalar,
    };
    Type { oid: of, modifier, class }
}

/// Looks up the type of a declaration; see [`Resolver::data_type`].
pub(crate) fn declared_type(name: &TypeName, env: &dyn Env) -> Result<Option<Type>> {
    let found = match name {
        TypeName::Written(text) => Some(rupg_analyze::parse_type(text, env)??),
        TypeName::Column(parts) => match Vec::from_iter(parts.iter().map(String::as_str)).split_last() {
            Some((column, table)) => rupg_analyze::column_type(env, table, column)?,
            None => None,
        },
        TypeName::Row(parts) => {
            let row = rupg_analyze::relation_row_type(env, &Vec::from_iter(parts.iter().map(String::as_str)))?;
            let message = || format!("relation \"{}\" does not exist", parts.join("."));
            Some((row.ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, message()))?, -1))
        }
    };
    Ok(found.map(|(of, modifier)| match variable_type(of, modifier) {
        // The row types of system tables have the columns of a later PostgreSQL than the tables themselves. So such a
        // variable takes the fields of the row that it is given.
        Type { class: TypeClass::Composite, .. } if of < FIRST_NORMAL_OID => Type::RECORD,
        other => other,
    }))
}

struct CatalogResolver<'a> {
    env: &'a dyn Env,
    checks_syntax: bool,
    declared: RefCell<DeclaredTypes>,
}

impl Resolver for CatalogResolver<'_> {
    fn data_type(&self, name: &TypeName) -> Result<Option<Type>, Report> {
        let found = declared_type(name, self.env).map_err(|error| report_of(&error))?;
        self.declared.borrow_mut().push((name.clone(), found));
        Ok(found)
    }

    fn check_variable(&self, name: &str, of: Type, collation: Option<&str>) -> Result<(), Report> {
        let error = if of.oid != oid::RECORD && types::row(of.oid).is_some_and(|row| row.kind == b'p') {
            let message = format!("variable \"{name}\" has pseudo-type {}", types::name(of.oid));
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        } else if collation.is_some() && !types::collatable(of.oid) {
            let message = format!("collations are not supported by type {}", types::name(of.oid));
            Error::new(SqlState::DATATYPE_MISMATCH, message)
        } else {
            return Ok(());
        };
        Err(report_of(&error))
    }

    fn check_syntax(&self, statement: &str) -> Result<(), Report> {
        if self.checks_syntax { parse(statement).map(drop).map_err(|error| report_of(&error)) } else { Ok(()) }
    }

    fn condition(&self, name: &str) -> Vec<String> {
        condition_states(name)
    }
}

fn tokens(source: &str) -> Result<Vec<Token>> {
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
pub(crate) fn program(
    source: &str,
    signature: &Signature,
    env: &dyn Env,
    checks_syntax: bool,
) -> Result<(Program, DeclaredTypes)> {
    let resolver = CatalogResolver { env, checks_syntax, declared: RefCell::default() };
    let program = plpgsql::parse(source, tokens(source)?, signature, &resolver).map_err(error_of)?;
    Ok((program, resolver.declared.into_inner()))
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
pub(crate) fn signature(function: &Function, parameters: &[u32], gives: u32, options: Options) -> Signature {
    let variable = |names: Vec<String>, of: u32| Parameter { names, data_type: variable_type(of, -1) };
    let mut variables = Vec::from_iter(parameters.iter().enumerate().map(|(at, of)| {
        let name = function.argnames.get(at).filter(|name| !name.is_empty()).cloned();
        variable(std::iter::once(format!("${}", at + 1)).chain(name).collect(), *of)
    }));
    let (returns, special): (Returns, &[(&str, u32)]) = match function.rettype {
        oid::TRIGGER => (Returns::Trigger, &TRIGGER_VARIABLES),
        oid::EVENT_TRIGGER => (Returns::Void, &EVENT_TRIGGER_VARIABLES),
        _ if function.argmodes.iter().any(|mode| is_output(*mode)) => (Returns::Outputs, &[]),
        oid::VOID if function.kind == b'p' => (Returns::Nothing, &[]),
        oid::VOID => (Returns::Void, &[]),
        _ => (Returns::Value, &[]),
    };
    variables.extend(special.iter().map(|(name, of)| variable(vec![(*name).to_owned()], *of)));
    if returns == Returns::Value && types::is_polymorphic(function.rettype) {
        variables.push(variable(vec!["$0".to_owned()], gives));
    }
    Signature { name: function.name.clone(), parameters: variables, returns, is_set: function.retset, options }
}

/// Returns the signature of the code of DO.
pub(crate) fn inline_signature(options: Options) -> Signature {
    Signature { name: INLINE_NAME.to_owned(), parameters: Vec::new(), returns: Returns::Void, is_set: false, options }
}

/// Checks the body of a new function: its syntax, that of its SQL, and the types that it declares. Integers stand in
/// for polymorphic types.
pub(crate) fn validate(function: &Function, env: &dyn Env) -> Result<()> {
    const INT4_RANGE: u32 = 3904;
    const INT4_MULTIRANGE: u32 = 4451;
    if function.rettype == oid::TRIGGER && !function.argtypes.is_empty() {
        let hint = "The arguments of the trigger can be accessed through TG_NARGS and TG_ARGV instead.";
        let line = format!("compilation of PL/pgSQL function \"{}\" near line 1", function.name);
        let error =
            Error::new(SqlState::INVALID_FUNCTION_DEFINITION, "trigger functions cannot have declared arguments");
        return Err(error.with_hint(hint).with_context(line));
    }
    let example = |of: u32| match of {
        oid::ANYARRAY | oid::ANYCOMPATIBLEARRAY => oid::INT4_ARRAY,
        oid::ANYRANGE | oid::ANYCOMPATIBLERANGE => INT4_RANGE,
        oid::ANYMULTIRANGE | oid::ANYCOMPATIBLEMULTIRANGE => INT4_MULTIRANGE,
        _ if types::is_polymorphic(of) => oid::INT4,
        _ => of,
    };
    let parameters = Vec::from_iter(declared_parameters(function).iter().copied().map(example));
    let signature = signature(function, &parameters, example(function.rettype), Options::default());
    program(&function.src, &signature, env, true).map(drop)
}

/// Checks the code of DO like the body of a new function. The position of an error refers to `statement`, unless the
/// code is quoted there with escapes.
pub(crate) fn validate_inline(code: &str, statement: &str, env: &dyn Env) -> Result<()> {
    program(code, &inline_signature(Options::default()), env, true).map(drop).map_err(|error| {
        match error.position().zip(statement.find(code)) {
            Some((inner, start)) => error.with_position(Some(start + inner)),
            None => in_source(error, code),
        }
    })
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
pub(crate) fn in_source(error: Error, source: &str) -> Error {
    match error.position() {
        Some(at) => error.with_position(None).with_internal(source, Some(at)),
        None => error,
    }
}
