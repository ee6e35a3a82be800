//! The set-returning function behind XMLTABLE (see [`crate::compat::xml_table`]).

use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::ProcRow;
use rupg_types::{Array, Value, oid};

use super::{
    document::XmlDocument,
    library::{XPathContext, XPathValue},
    read_namespaces, syntax,
};
use crate::compat::xml_table::NAME;

/// The function's made-up `pg_proc.oid`.
pub(crate) const OID: u32 = 9980;

/// Returns the function's row of `pg_proc`. `template` is that of another internal function.
pub(crate) fn proc_row(offset: u32, template: ProcRow) -> ProcRow {
    const ARGUMENTS: &[u32] =
        &[oid::TEXT, oid::XML, oid::TEXT_ARRAY, oid::TEXT_ARRAY, oid::BOOL_ARRAY, oid::TEXT_ARRAY];
    ProcRow {
        oid: offset + OID,
        name: NAME,
        retset: true,
        nargs: 6,
        argtypes: ARGUMENTS,
        rettype: oid::TEXT_ARRAY,
        ..template
    }
}

/// Returns one `text[]` for each node that the row path selects, with a cell for each column.
///
/// The arguments are the row path, the document and the namespaces; and then for each column its path, whether its type
/// is `xml`, and its name if it is NOT NULL.
pub(crate) fn rows(arguments: &[Value]) -> Result<Vec<Value>> {
    let [
        path,
        Value::Text(text),
        Value::Array(pairs),
        Value::Array(paths),
        Value::Array(is_xml),
        Value::Array(required),
    ] = arguments
    else {
        return Ok(Vec::new());
    };
    let (tree, namespaces) = (XmlDocument::parse(text)?, read_namespaces(pairs)?);
    let parse = |path: Option<&Value>, kind: &str| match path.and_then(Value::as_str) {
        None => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("{kind} filter expression must not be null"))),
        Some("") => Err(Error::new(SqlState::DATA_EXCEPTION, format!("{kind} path filter must not be empty string"))),
        Some(path) => syntax::parse(path, &namespaces),
    };
    let focus = |node| XPathContext { tree: &tree, node, position: 1, size: 1 };
    let XPathValue::Nodes(nodes) = focus(XmlDocument::ROOT).evaluate(&parse(Some(path), "row")?)? else {
        return Ok(Vec::new());
    };
    let columns = paths.values.iter().map(|path| parse(path.as_ref(), "column")).collect::<Result<Vec<_>>>()?;
    let row = |node: usize| -> Result<Value> {
        let mut cells = Vec::new();
        for ((path, is_xml), required) in columns.iter().zip(&is_xml.values).zip(&required.values) {
            let text = column_text(&tree, focus(node).evaluate(path)?, *is_xml == Some(Value::Bool(true)))?;
            if let (None, Some(Value::Text(name))) = (&text, required) {
                let message = format!("null is not allowed in column \"{name}\"");
                return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
            }
            cells.push(text.map(Value::Text));
        }
        Ok(Value::Array(Box::new(Array::one(cells))))
    };
    nodes.into_iter().map(row).collect()
}

/// Returns the text of a column. Fails with 21000 for several nodes, unless the column's type is `xml`.
fn column_text(tree: &XmlDocument, result: XPathValue, is_xml: bool) -> Result<Option<String>> {
    Ok(Some(match result {
        XPathValue::Nodes(nodes) if nodes.is_empty() => return Ok(None),
        XPathValue::Nodes(nodes) if is_xml => nodes.into_iter().map(|node| tree.markup(node)).collect::<Result<_>>()?,
        XPathValue::Nodes(nodes) if nodes.len() > 1 => {
            let message = "more than one value returned by column XPath expression";
            return Err(Error::new(SqlState::CARDINALITY_VIOLATION, message));
        }
        other if is_xml => rupg_types::escape_xml(&other.string(tree)),
        other => other.string(tree),
    }))
}
