//! What the crate `plpgsql` needs of SQL's grammar: tokens, errors and the names of conditions.

use std::collections::BTreeMap;

use pg::{
    Error, ErrorCategory, ErrorObject as Object, Lexer, Result, SqlState, TokenValue,
    ast::{DoStmt, Node},
    pg_error, token,
};
use plpgsql::{ExtraCheck, Item, Report, Token, TokenKind};

/// The items of a report that name an object.
const OBJECT_NAME_DIAGNOSTIC_ITEMS: [(Item, Object); 5] = [
    (Item::Schema, Object::Schema),
    (Item::Table, Object::Table),
    (Item::Column, Object::Column),
    (Item::DataType, Object::Datatype),
    (Item::Constraint, Object::Constraint),
];

/// Converts a report of the crate `plpgsql` to an error.
pub(in crate::routine) fn plpgsql_report_to_error(report: Report) -> Error {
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
    for (item, object) in OBJECT_NAME_DIAGNOSTIC_ITEMS {
        if let Some(name) = report.get(item) {
            error = error.with_object(object, name);
        }
    }
    error
}

/// The inverse of [`plpgsql_report_to_error`].
pub(in crate::routine) fn error_to_plpgsql_report(error: &Error) -> Report {
    let texts = [(Item::Detail, error.detail()), (Item::Hint, error.hint()), (Item::Stack, error.context())];
    let names = OBJECT_NAME_DIAGNOSTIC_ITEMS.map(|(item, object)| (item, pg::error_object_name(error, object)));
    let mut report = Report::new(error.state().as_str(), error.message());
    for (item, text) in texts.into_iter().chain(names) {
        if let Some(text) = text {
            report = report.with(item, text);
        }
    }
    report.position = error.position();
    report
}

/// Returns the SQLSTATEs of the errors with this condition name. Warnings have no conditions.
pub(in crate::routine) fn sqlstates_for_condition(name: &str) -> Vec<String> {
    let states = SqlState::for_condition(name).filter(|state| state.category() == ErrorCategory::Error);
    states.map(|state| state.as_str().to_owned()).collect()
}

/// Returns what the extra check `name` does under these custom settings; `None` if it is off.
pub(in crate::routine) fn extra_check_level(name: &str, settings: &BTreeMap<String, String>) -> Option<ExtraCheck> {
    let is_listed = |setting: &str| {
        let mut items = settings.get(setting).into_iter().flat_map(|list| list.split(',')).map(str::trim);
        items.any(|item| item.eq_ignore_ascii_case(name) || item.eq_ignore_ascii_case("all"))
    };
    let levels = [("plpgsql.extra_errors", ExtraCheck::Error), ("plpgsql.extra_warnings", ExtraCheck::Warning)];
    levels.into_iter().find(|(setting, _)| is_listed(setting)).map(|(_, level)| level)
}

/// Splits a body into tokens. Fails with 42601, whose position refers to `source`.
pub(in crate::routine) fn tokenize(source: &str) -> Result<Vec<Token>> {
    let mut lexer = Lexer::new(source);
    let mut tokens = Vec::new();
    loop {
        let lexeme = lexer.next_token().map_err(|error| {
            let position = error.location;
            Error::from(error).with_position(position)
        })?;

        let source_text = source.get(lexeme.start..lexeme.end).unwrap_or_default();
        let (kind, text) = match (lexeme.kind, &lexeme.value) {
            // Token 0 is the end of the input.
            (0, _) => return Ok(tokens),
            (token::IDENT | token::UIDENT, _) if source_text.ends_with('"') => (TokenKind::QuotedName, lexeme.text()),
            (token::IDENT | token::PARAM, _) | (_, TokenValue::Keyword(_)) => (TokenKind::Word, lexeme.text()),
            (token::SCONST | token::USCONST, _) => (TokenKind::String, lexeme.text()),
            _ => (TokenKind::Symbol, None),
        };
        let text = text.map_or_else(|| source_text.to_ascii_lowercase(), str::to_owned);
        tokens.push(Token { kind, text, span: lexeme.start..lexeme.end });
    }
}

/// Returns the code of DO. Fails with 0A000 or 42704 for a language other than PL/pgSQL.
pub(in crate::routine) fn do_block_code(statement: &DoStmt) -> Result<&str> {
    let mut code = None;
    let mut language = None;
    for option in statement.args.iter().flatten() {
        let Node::DefElem(option) = option else { continue };
        let Some(Node::String(value)) = &option.arg else { continue };
        let slot = if option.defname.as_deref() == Some("as") { &mut code } else { &mut language };
        if slot.replace(&**value).is_some() {
            let error = pg_error!(SYNTAX_ERROR, "conflicting or redundant options");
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
pub(in crate::routine) fn with_internal_query(error: Error, source: &str) -> Error {
    match error.position() {
        Some(position) => error.with_position(None).with_internal(source, Some(position)),
        None => error,
    }
}
