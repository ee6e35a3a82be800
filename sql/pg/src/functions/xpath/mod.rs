//! `xpath`, `xpath_exists` and `XMLEXISTS`: XPath 1.0 (W3C Recommendation of 16 November 1999) over an XML document.
//!
//! ```text
//!   path ── syntax ──► Expr ─────────┐
//!                                    ├── evaluate ──► nodes, a string, a number or a boolean
//!   xml ── document ──► XmlDocument ─┘
//! ```

mod document;
mod evaluate;
pub(crate) mod indent;
mod library;
mod syntax;
pub(crate) mod table;

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_types::{Array, Value};

use document::{XmlDocument, escape};
use library::{XPathContext, XPathValue};

use crate::{functions::native, interrupt};

/// Returns whether a text is a well-formed document. Fails if that is too costly to find out.
pub(crate) fn is_document(text: &str) -> Result<bool> {
    native::xml::admit_check(text)?;
    Ok(rupg_types::xml_in(text.as_bytes(), true, &mut |_| {}).is_ok())
}

/// Implements `xpath(path, xml [, namespaces])`, which returns `xml[]`.
pub(crate) fn xpath(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let Some((tree, result)) = evaluate_path(call, arguments)? else { return Ok(Value::Null) };
    let texts = match result {
        XPathValue::Nodes(nodes) => nodes.into_iter().map(|node| tree.markup(node)).collect::<Result<_>>()?,
        XPathValue::Number(number) => {
            let mut digits = Vec::new();
            rupg_types::float8_out(number, 1, &mut digits);
            vec![String::from_utf8_lossy(&digits).into_owned()]
        }
        other => vec![escape(&other.string(&tree)?)?],
    };
    interrupt::allocate(texts.len() * size_of::<Value>())?;
    Ok(Value::Array(Box::new(Array::one(texts.into_iter().map(|text| Some(Value::Text(text))).collect()))))
}

/// Implements `xpath_exists` and `XMLEXISTS`. As in PostgreSQL, any result but an empty node-set counts as true.
pub(crate) fn exists(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let is_found = |(_, result): (XmlDocument, XPathValue)| {
        Value::Bool(!matches!(result, XPathValue::Nodes(all) if all.is_empty()))
    };
    Ok(evaluate_path(call, arguments)?.map_or(Value::Null, is_found))
}

/// Evaluates a path at the root of a document. Returns `None` if an argument is NULL.
fn evaluate_path(call: &Call<'_>, arguments: &[Value]) -> Result<Option<(XmlDocument, XPathValue)>> {
    let (path, text, namespaces) = match arguments {
        [Value::Text(path), Value::Text(text)] => (path, text, Vec::new()),
        [Value::Text(path), Value::Text(text), Value::Array(pairs)] => (path, text, read_namespaces(pairs)?),
        _ => return Ok(None),
    };
    if path.is_empty() {
        pg_bail!(DATA_EXCEPTION, "empty XPath expression");
    }

    let tree = XmlDocument::parse(text)?;
    for warning in &tree.warnings {
        call.session.warn(Error::new(SqlState::WARNING, warning.as_str()));
    }

    let result = XPathContext { tree: &tree, node: XmlDocument::ROOT, position: 1, size: 1 }
        .evaluate(&syntax::parse(path, &namespaces)?)?;
    Ok(Some((tree, result)))
}

/// Reads a two-dimensional array as pairs of a prefix and a namespace URI.
fn read_namespaces(pairs: &Array<Value>) -> Result<Vec<(&str, &str)>> {
    if !pairs.values.is_empty() && !matches!(&pairs.dims[..], [_, second] if second.len == 2) {
        return Err(pg_error!(DATA_EXCEPTION, "invalid array for XML namespace mapping")
            .with_detail("The array must be two-dimensional with length of the second axis equal to 2.".to_owned()));
    }

    let mut namespaces = Vec::new();
    for pair in pairs.values.chunks(2) {
        let [Some(Value::Text(prefix)), Some(Value::Text(uri))] = pair else {
            pg_bail!(NULL_VALUE_NOT_ALLOWED, "neither namespace name nor URI may be null");
        };
        namespaces.push((prefix.as_str(), uri.as_str()));
    }
    Ok(namespaces)
}
