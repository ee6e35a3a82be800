//! Clauses about PostgreSQL's storage. FlareDB has one tablespace and one table access method, and compresses all rows.

use pg::{
    Result,
    ast::{List, Node},
    pg_bail, pg_error,
};

use crate::ddl::policy::name_parts;

/// The name of a storage parameter, and its value. RESET has no value.
pub type Parameter = (String, Option<String>);

/// Converts the parameter list of WITH or SET. A parameter without a value gets `true`.
pub(super) fn read_parameters(list: &List) -> Vec<Parameter> {
    let parameter = |node: &Node| {
        let Node::DefElem(option) = node else { return None };
        let value = match &option.arg {
            Some(Node::Integer(number)) => number.to_string(),
            Some(Node::Boolean(truth)) => truth.to_string(),
            Some(Node::Float(text) | Node::String(text)) => text.to_string(),
            // The grammar reads an unreserved word such as `off` as a type.
            Some(Node::TypeName(word)) => name_parts(&word.names).join("."),
            Some(Node::List(operator)) => name_parts(operator).join("."),
            _ => "true".to_owned(),
        };
        let name = Vec::from_iter(option.defnamespace.as_deref().into_iter().chain(option.defname.as_deref()));
        Some((name.join("."), Some(value)))
    };
    list.iter().flatten().filter_map(parameter).collect()
}

/// Converts the parameter list of RESET. Fails with 42601 if it has values.
pub(super) fn read_reset_parameters(list: &List) -> Result<Vec<Parameter>> {
    if list.iter().any(|node| matches!(node, Some(Node::DefElem(option)) if option.arg.is_some())) {
        pg_bail!(SYNTAX_ERROR, "RESET must not include values for parameters");
    }
    Ok(read_parameters(list).into_iter().map(|(name, _)| (name, None)).collect())
}

/// Accepts only the default tablespace. Fails with 42704 for an unknown one, and with 22023 for `pg_global`.
pub(super) fn check_tablespace(name: Option<&str>) -> Result<()> {
    match name {
        None | Some("pg_default") => Ok(()),
        Some("pg_global") => {
            Err(pg_error!(INVALID_PARAMETER_VALUE, "only shared relations can be placed in pg_global tablespace"))
        }
        Some(name) => Err(pg_error!(UNDEFINED_OBJECT, "tablespace \"{name}\" does not exist")),
    }
}

/// Accepts only the table access method `heap`. Fails with 42704 for any other.
pub(super) fn check_access_method(name: Option<&str>) -> Result<()> {
    match name {
        None | Some("heap") => Ok(()),
        Some(name) => Err(pg_error!(UNDEFINED_OBJECT, "access method \"{name}\" does not exist")),
    }
}

/// Returns the `attstorage` of a storage mode, or `None` for the default. Fails with 22023 for an unknown mode.
pub(super) fn storage_code(name: Option<&str>) -> Result<Option<String>> {
    let Some(name) = name else { return Ok(None) };
    let code = match name.to_ascii_lowercase().as_str() {
        "default" => return Ok(None),
        "plain" => "p",
        "main" => "m",
        "external" => "e",
        "extended" => "x",
        _ => pg_bail!(INVALID_PARAMETER_VALUE, "invalid storage type \"{name}\""),
    };
    Ok(Some(code.to_owned()))
}

/// Returns the `attcompression` of a compression method, or `None` for the default. Fails with 22023 for an unknown
/// method.
pub(super) fn compression_code(name: Option<&str>) -> Result<Option<String>> {
    match name {
        None | Some("default") => Ok(None),
        Some("pglz") => Ok(Some("p".to_owned())),
        Some("lz4") => Ok(Some("l".to_owned())),
        Some(name) => Err(pg_error!(INVALID_PARAMETER_VALUE, "invalid compression method \"{name}\"")),
    }
}
