//! Finds the rows and cells of XMLTABLE (manual, 9.15.3.3).

use rupg_common::Result;
use rupg_types::oid;

use super::{
    document::{XmlDocument, escape},
    library::{XPathContext, XPathValue},
    syntax,
};
use crate::interrupt;

/// Returns the texts of the columns for each node that the row path selects. `namespaces` has prefixes with their URIs,
/// and `columns` has the path and the base type of each column.
pub(crate) fn rows(
    document: &str,
    namespaces: &[(&str, &str)],
    row_path: &str,
    columns: &[(&str, u32)],
) -> Result<Vec<Vec<Option<String>>>> {
    let tree = XmlDocument::parse(document)?;

    let parse = |path: &str, kind: &str| match path {
        "" => Err(pg_error!(DATA_EXCEPTION, "{kind} path filter must not be empty string")),
        _ => syntax::parse(path, namespaces),
    };
    let row_path = parse(row_path, "row")?;
    let paths = columns.iter().map(|(path, _)| parse(path, "column")).collect::<Result<Vec<_>>>()?;

    let focus = |node| XPathContext { tree: &tree, node, position: 1, size: 1 };
    let XPathValue::Nodes(nodes) = focus(XmlDocument::ROOT).evaluate(&row_path)? else { return Ok(Vec::new()) };
    let row = |node: usize| {
        interrupt::allocate((2 + paths.len()) * size_of::<String>())?;
        let cell = |(path, (_, ty)): (_, &(&str, u32))| column_text(&tree, focus(node).evaluate(path)?, *ty);
        paths.iter().zip(columns).map(cell).collect()
    };
    nodes.into_iter().map(row).collect()
}

/// Returns the text of a column. Fails with 21000 for several nodes, unless the column's type is `xml`.
fn column_text(tree: &XmlDocument, result: XPathValue, ty: u32) -> Result<Option<String>> {
    let is_xml = ty == oid::XML;
    Ok(Some(match result {
        XPathValue::Nodes(nodes) if nodes.is_empty() => return Ok(None),
        XPathValue::Nodes(nodes) if is_xml => {
            let parts = nodes.into_iter().map(|node| tree.markup(node)).collect::<Result<Vec<_>>>()?;
            interrupt::allocate(parts.iter().map(String::len).sum())?;
            parts.concat()
        }
        XPathValue::Nodes(nodes) if nodes.len() > 1 => {
            pg_bail!(CARDINALITY_VIOLATION, "more than one value returned by column XPath expression");
        }
        XPathValue::Boolean(truth) if crate::catalog::type_of(ty).is_some_and(|row| row.category == b'N') => {
            u8::from(truth).to_string()
        }
        other if is_xml => escape(&other.string(tree)?)?,
        other => other.string(tree)?,
    }))
}
