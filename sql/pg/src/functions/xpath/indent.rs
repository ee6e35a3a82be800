//! `XMLSERIALIZE … INDENT` (manual, 8.13.1).
//!
//! White space between elements is dropped, and each child gets a line of its own. An element that contains text stays
//! on one line with all its descendants, because more white space would change that text.

use rupg_common::Result;

use super::document::{NodeKind, XmlDocument, make_room, write_text};
use crate::parse::parsed::not_yet;

/// The depth from which on the indentation stops growing.
const MAX_DEPTH: usize = 30;

/// Writes the nodes of one value.
struct IndentWriter<'a> {
    tree: &'a XmlDocument,
    /// Whether characters outside ASCII become references, as in PostgreSQL's output of content.
    is_ascii: bool,
    out: String,
}

impl IndentWriter<'_> {
    /// Returns the children of an element without the white space that only separates markup. White space counts as
    /// text if it is the only child, or once the element has shown that it has mixed content.
    fn significant_children(&self, element: usize, keeps_space: bool) -> Vec<usize> {
        let children = self.tree.children(element);
        let mut kept = Vec::new();
        let mut is_mixed = keeps_space || children.len() == 1;
        for child in children {
            let node = &self.tree.nodes[child];
            if node.is_blank && !is_mixed {
                continue;
            }
            if node.kind == NodeKind::Text && !node.is_cdata {
                is_mixed |= kept.is_empty() || !node.value.is_ascii() || node.value.starts_with([' ', '\t', '\n']);
            }
            kept.push(child);
        }
        kept
    }

    fn break_line(&mut self, depth: Option<usize>) {
        if let Some(depth) = depth {
            self.out.push('\n');
            self.out.push_str(&"  ".repeat(depth.min(MAX_DEPTH)));
        }
    }

    /// Writes a node. `depth` is `None` within mixed content. `keeps_space` is the inherited `xml:space`.
    fn write(&mut self, at: usize, depth: Option<usize>, keeps_space: bool) -> Result<()> {
        let tree = self.tree;
        let node = &tree.nodes[at];
        make_room(&mut self.out, 2 * (node.name.len() + 2 * MAX_DEPTH))?;
        if node.kind == NodeKind::Text && !node.is_cdata {
            return write_text(&node.value, self.is_ascii, false, &mut self.out);
        }
        if node.kind != NodeKind::Element {
            return tree.write(at, &[], &mut self.out);
        }

        let space = tree.attributes(at).map(|at| &tree.nodes[at]).find(|attribute| attribute.name == "xml:space");
        let keeps_space = space.map_or(keeps_space, |space| space.value == "preserve");
        let children = self.significant_children(at, keeps_space);

        tree.open_tag(at, &[], self.is_ascii, &mut self.out)?;
        if children.is_empty() {
            self.out.push_str("/>");
            return Ok(());
        }

        self.out.push('>');
        let depth = depth.filter(|_| children.iter().all(|child| tree.nodes[*child].kind != NodeKind::Text));
        let inner_depth = depth.map(|depth| depth + 1);
        for child in children {
            self.break_line(inner_depth);
            self.write(child, inner_depth, keeps_space)?;
        }

        self.break_line(depth);
        self.out.extend(["</", node.name.as_str(), ">"]);
        Ok(())
    }

    /// Writes the nodes of the top level. Each one but a text begins a line.
    fn write_all(mut self, nodes: &[usize]) -> Result<String> {
        for (place, at) in nodes.iter().copied().enumerate() {
            let node = &self.tree.nodes[at];
            if place > 0 && (node.kind != NodeKind::Text || node.is_cdata) {
                self.out.push('\n');
            }
            self.write(at, Some(0), false)?;
        }
        Ok(self.out)
    }
}

/// Splits a value into the pseudo-attributes of its XML declaration, if it has one, and the rest.
fn split_declaration(text: &str) -> (Option<&str>, &str) {
    let inside = text.strip_prefix("<?xml").filter(|rest| rest.starts_with([' ', '\t', '\r', '\n']));
    inside.and_then(|rest| rest.split_once("?>")).map_or((None, text), |(attributes, body)| (Some(attributes), body))
}

/// Returns the line of an XML declaration with the version and the `standalone` of these pseudo-attributes.
fn declaration_line(attributes: &str) -> String {
    let value = |name: &str| attributes.split_once(name).and_then(|(_, rest)| rest.split(['"', '\'']).nth(1));
    let standalone = value("standalone").map(|answer| format!(" standalone=\"{answer}\"")).unwrap_or_default();
    format!("<?xml version=\"{}\" encoding=\"UTF-8\"{standalone}?>\n", value("version").unwrap_or("1.0"))
}

fn indent_content(content: &str) -> Result<String> {
    const WRAPPER: usize = XmlDocument::ROOT + 1;
    let tree = XmlDocument::parse(&format!("<content>{content}</content>"))?;
    let writer = IndentWriter { tree: &tree, is_ascii: true, out: String::new() };
    let mut nodes = writer.significant_children(WRAPPER, false);
    // White space at the very end separates no markup.
    let last = tree.children(WRAPPER).pop().filter(|last| nodes.last() != Some(last));
    nodes.extend(last);
    writer.write_all(&nodes)
}

/// Returns the indented text of an `xml` value. Fails with 2200L if `is_document` is set and the value is none, and
/// with 0A000 for a document type declaration that has more than a name or follows a comment.
pub(crate) fn indent(text: &str, is_document: bool) -> Result<String> {
    if is_document && !super::is_document(text)? {
        pg_bail!(NOT_AN_XML_DOCUMENT, "not an XML document");
    }

    let (declaration, body) = split_declaration(text);
    let doctype = body.trim_start().strip_prefix("<!DOCTYPE").and_then(|rest| rest.split_once('>'));
    let doctype = doctype.map(|(name, _)| name.trim());
    if !is_document && doctype.is_none() {
        return indent_content(body);
    }

    let refusal = || not_yet("XMLSERIALIZE with INDENT of a document with a DTD");
    if doctype.is_some_and(|name| name.contains(['[', '"', '\''])) {
        return Err(refusal());
    }
    let tree = XmlDocument::parse(body)?;
    if tree.has_doctype && doctype.is_none() {
        return Err(refusal());
    }

    let mut out = declaration.map(declaration_line).unwrap_or_default();
    out.extend(doctype.map(|name| format!("<!DOCTYPE {name}>\n")));
    let lines = IndentWriter { tree: &tree, is_ascii: false, out }.write_all(&tree.children(XmlDocument::ROOT))?;
    Ok(if is_document { lines } else { lines + "\n" })
}
