//! An XML document as a list of its nodes in document order. An element's attributes directly follow it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use roxmltree::{Document, Node, NodeType, ParsingOptions};
use rupg_common::Result;

use crate::{functions::native, interrupt, parse::parsed::not_yet};

/// The type of a node (XPath 1.0, section 5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum NodeKind {
    #[default]
    Root,
    Element,
    Attribute,
    Text,
    Comment,
    Instruction,
}

/// One node. Nodes refer to each other by their positions in [`XmlDocument::nodes`].
#[derive(Default)]
pub(super) struct XmlNode {
    pub kind: NodeKind,
    pub parent: Option<usize>,
    /// The position after the node's last descendant.
    pub end: usize,
    /// The name as written, with its prefix; or the target of a processing instruction.
    pub name: String,
    /// The namespace URI; empty if there is none.
    pub namespace: String,
    /// The content of any node but an element or the root.
    pub value: String,
    /// The node is a text that was written as one or more adjacent CDATA sections.
    pub is_cdata: bool,
    /// The node is a text that was written as white space alone, without character references.
    pub is_blank: bool,
    /// The prefixes and URIs that an element declares. The prefix of the default namespace is empty.
    namespaces: Vec<(String, String)>,
}

impl XmlNode {
    /// Returns the name's prefix, which may be empty, and its local part.
    pub fn name_parts(&self) -> (&str, &str) {
        self.name.split_once(':').unwrap_or(("", &self.name))
    }
}

/// A parsed document.
pub(super) struct XmlDocument {
    pub nodes: Vec<XmlNode>,
    /// The warnings about relative namespace URIs, in the words of libxml2.
    pub warnings: Vec<String>,
    pub has_doctype: bool,
}

/// A document's text with a processing instruction in place of each run of CDATA sections. The parser would merge the
/// sections with the text around them, while PostgreSQL keeps them as nodes.
struct CdataMaskedSource {
    text: String,
    /// The content of each run, by the byte offset of its processing instruction in `text`.
    cdata_sections: BTreeMap<usize, String>,
}

impl CdataMaskedSource {
    /// Marks the sections of a well-formed document whose root element begins at the byte offset `root`. Fails with
    /// 0A000 for a reference to an entity of the DTD, which PostgreSQL does not expand into nodes.
    fn new(document: &str, root: usize) -> Result<Self> {
        let (prolog, mut rest) = document.split_at(root);
        let mut source = CdataMaskedSource { text: prolog.to_owned(), cdata_sections: BTreeMap::new() };
        while let Some(at) = rest.find(['<', '&']) {
            interrupt::step(1 + at)?;
            source.text.push_str(&rest[..at]);
            rest = &rest[at..];

            let mut content = None::<String>;
            while let Some((section, after)) = rest.strip_prefix("<![CDATA[").and_then(|open| open.split_once("]]>")) {
                interrupt::step(16)?;
                content.get_or_insert_default().push_str(&section.replace("\r\n", "\n").replace('\r', "\n"));
                rest = after;
            }
            if let Some(content) = content {
                source.cdata_sections.insert(source.text.len(), content);
                source.text.push_str("<?cdata?>");
                continue;
            }

            let predefined = ["&#", "&amp;", "&lt;", "&gt;", "&quot;", "&apos;"];
            if rest.starts_with('&') && !predefined.iter().any(|entity| rest.starts_with(entity)) {
                return Err(not_yet("XPath on a document that uses an entity of its DTD"));
            }

            let verbatim = [("<!--", "-->"), ("<?", "?>")].into_iter().find(|(start, _)| rest.starts_with(start));
            let length =
                verbatim.and_then(|(start, end)| Some(start.len() + rest[start.len()..].find(end)?)).unwrap_or(1);
            source.text.push_str(&rest[..length]);
            rest = &rest[length..];
        }

        source.text.push_str(rest);
        Ok(source)
    }
}

/// Returns whether a namespace name has only the characters of a URI (RFC 3986, section 2).
fn is_uri(name: &str) -> bool {
    let is_escape = |digits: &str| digits.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    name.bytes().all(|byte| byte.is_ascii_graphic() && !b"<>\"{}|\\^`".contains(&byte))
        && name.split('%').skip(1).all(is_escape)
}

/// Returns libxml2's warning for an element whose default namespace is the relative `uri`. `start` is the byte offset
/// of the element. The warning shows up to 80 bytes of the line, and points behind the declaration.
fn relative_uri_warning(source: &str, start: usize, uri: &str) -> Option<String> {
    const SHOWN_BYTES: usize = 80;

    let declaration = start + source[start..].find("xmlns=")?;
    let end = declaration + source[declaration..].find(uri)? + uri.len() + 1;
    let before = source.get(..end)?;

    let first = before.rfind('\n').map_or(0, |at| at + 1).max(end.saturating_sub(SHOWN_BYTES));
    let line = source.get(first..)?.lines().next()?;
    let number = before.matches('\n').count() + 1;
    let line = &line[..line.floor_char_boundary(SHOWN_BYTES)];
    Some(format!(
        "line {number}: xmlns: URI {uri} is not absolute\n{line}\n{}^",
        " ".repeat((end - first).min(SHOWN_BYTES))
    ))
}

/// Escapes a text as PostgreSQL does.
pub(super) fn escape(text: &str) -> Result<String> {
    // A character becomes up to six bytes.
    interrupt::allocate(6 * text.len())?;
    Ok(rupg_types::escape_xml(text))
}

/// Appends a text as libxml2 escapes it. With `is_ascii`, all other characters become references too.
pub(super) fn write_text(text: &str, is_ascii: bool, is_quoted: bool, out: &mut String) -> Result<()> {
    for sign in text.chars() {
        make_room(out, "&#x10FFFF;".len())?;
        match sign {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '\r' => out.push_str("&#13;"),
            '"' if is_quoted => out.push_str("&quot;"),
            '\n' if is_quoted => out.push_str("&#10;"),
            '\t' if is_quoted => out.push_str("&#9;"),
            _ if is_ascii && !sign.is_ascii() => _ = write!(out, "&#x{:X};", u32::from(sign)),
            _ => out.push(sign),
        }
    }
    Ok(())
}

/// Counts a step, and makes sure that `bytes` more fit into `out`.
pub(super) fn make_room(out: &mut String, bytes: usize) -> Result<()> {
    if out.len() + bytes > out.capacity() {
        interrupt::allocate(2 * (out.len() + bytes))?;
        out.reserve(bytes);
    }
    interrupt::step(1)
}

fn write_attribute(name: &str, value: &str, is_ascii: bool, out: &mut String) -> Result<()> {
    make_room(out, name.len())?;
    out.extend([" ", name, "=\""]);
    write_text(value, is_ascii, true, out)?;
    out.push('"');
    Ok(())
}

/// Returns the prefixes and URIs that an element has, but its parent lacks. `tag` begins with its start tag.
fn declared_namespaces(node: Node<'_, '_>, tag: &str) -> Result<Vec<(String, String)>> {
    if !node.is_element() || !tag.split('<').nth(1).is_some_and(|tag| tag.contains("xmlns")) {
        return Ok(Vec::new());
    }

    interrupt::step(16 * node.namespaces().len())?;
    let inherited = node.parent().into_iter().flat_map(|parent| parent.namespaces());
    let inherited = BTreeSet::from_iter(inherited.map(|namespace| (namespace.name(), namespace.uri())));
    let declared = node.namespaces().filter(|namespace| !inherited.contains(&(namespace.name(), namespace.uri())));
    Ok(declared.map(|namespace| (namespace.name().unwrap_or_default().into(), namespace.uri().into())).collect())
}

impl XmlDocument {
    /// The position of the root node.
    pub const ROOT: usize = 0;

    /// Fails with 2200M unless `text` is a well-formed document. That check also limits the depth of its elements.
    pub fn parse(text: &str) -> Result<XmlDocument> {
        let invalid = || pg_error!(INVALID_XML_DOCUMENT, "could not parse XML document");
        native::xml::admit_tree(text)?;
        rupg_types::xml_in(text.as_bytes(), true, &mut |_| {}).map_err(|_| invalid())?;

        let options = || ParsingOptions { allow_dtd: true, ..ParsingOptions::default() };
        let malformed = |error: roxmltree::Error| invalid().with_detail(error.to_string());
        let root = if text.contains("<!") {
            Document::parse_with_options(text, options()).map_err(malformed)?.root_element().range().start
        } else {
            text.len()
        };
        let source = CdataMaskedSource::new(text, root)?;
        let document = Document::parse_with_options(&source.text, options()).map_err(malformed)?;

        let count: usize = document.descendants().map(|node| 1 + node.attributes().len()).sum();
        interrupt::allocate(count * size_of::<XmlNode>())?;
        let mut tree = XmlDocument {
            nodes: Vec::with_capacity(count),
            warnings: Vec::new(),
            has_doctype: text[..root].contains("<!DOCTYPE"),
        };
        tree.push(document.root(), None, &source)?;
        match tree.nodes.iter().flat_map(|item| &item.namespaces).find(|(_, uri)| !is_uri(uri)).cloned() {
            Some((_, uri)) => Err(invalid().with_detail(format!("The namespace '{uri}' is not a valid URI."))),
            None => Ok(tree),
        }
    }

    fn push(&mut self, node: Node<'_, '_>, parent: Option<usize>, marked: &CdataMaskedSource) -> Result<()> {
        let at = self.nodes.len();
        let text = node.text().unwrap_or_default();
        let source = marked.text.as_str();
        let section = marked.cdata_sections.get(&node.range().start).filter(|_| node.is_pi());
        let (kind, name, value) = match (node.node_type(), node.pi()) {
            _ if let Some(content) = section => (NodeKind::Text, "", content.as_str()),
            (_, Some(instruction)) => {
                (NodeKind::Instruction, instruction.target, instruction.value.unwrap_or_default())
            }
            (NodeType::Element, _) => {
                let tag = source.get(node.range().start + 1..).unwrap_or_default();
                (NodeKind::Element, tag.split([' ', '\t', '\r', '\n', '/', '>']).next().unwrap_or_default(), "")
            }
            (NodeType::Text, _) => (NodeKind::Text, "", text),
            (NodeType::Comment, _) => (NodeKind::Comment, "", text),
            _ => (NodeKind::Root, "", ""),
        };

        let namespaces = declared_namespaces(node, source.get(node.range().start..).unwrap_or_default())?;
        let namespace = node.tag_name().namespace().unwrap_or_default().to_owned();
        interrupt::allocate(size_of::<XmlNode>() + namespace.len() + value.len())?;
        let relative =
            namespaces.iter().find(|(prefix, uri)| prefix.is_empty() && !uri.is_empty() && !uri.contains(':'));
        if let Some((_, uri)) = relative {
            interrupt::step(source.len())?;
            self.warnings.extend(relative_uri_warning(source, node.range().start, uri));
        }

        let name = name.to_owned();
        let value = value.to_owned();
        let is_cdata = section.is_some();
        let is_blank = node.is_text() && source.get(node.range()).is_some_and(|text| text.trim_ascii().is_empty());
        self.nodes.push(XmlNode { kind, parent, end: 0, name, namespace, value, is_cdata, is_blank, namespaces });

        for attribute in node.attributes() {
            interrupt::allocate(size_of::<XmlNode>() + attribute.namespace().map_or(0, str::len))?;
            self.nodes.push(XmlNode {
                kind: NodeKind::Attribute,
                parent: Some(at),
                end: self.nodes.len() + 1,
                name: source.get(attribute.range_qname()).unwrap_or(attribute.name()).into(),
                namespace: attribute.namespace().unwrap_or_default().into(),
                value: attribute.value().into(),
                is_cdata: false,
                is_blank: false,
                namespaces: Vec::new(),
            });
        }

        for child in node.children() {
            self.push(child, Some(at), marked)?;
        }
        self.nodes[at].end = self.nodes.len();
        Ok(())
    }

    /// Returns the attributes of a node, followed by its children.
    pub fn members(&self, node: usize) -> impl Iterator<Item = usize> {
        let inside = move |at: usize| (at < self.nodes[node].end).then_some(at);
        std::iter::successors(inside(node + 1), move |at| inside(self.nodes[*at].end))
    }

    pub fn attributes(&self, node: usize) -> impl Iterator<Item = usize> {
        self.members(node).take_while(|at| self.nodes[*at].kind == NodeKind::Attribute)
    }

    /// Returns a node and its ancestors, nearest first.
    pub fn upwards(&self, node: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(node), |at| self.nodes[*at].parent)
    }

    /// Returns a node's string-value.
    pub fn string(&self, node: usize) -> Result<String> {
        let item = &self.nodes[node];
        interrupt::step(item.end - node)?;
        let texts = self.nodes[node + 1..item.end].iter().filter(|inner| inner.kind == NodeKind::Text);
        let parts = Vec::from_iter(std::iter::once(item).chain(texts).map(|node| node.value.as_str()));
        interrupt::allocate(parts.iter().map(|part| part.len()).sum())?;
        Ok(parts.concat())
    }

    /// Returns a node as an `xml` value. An element also declares the namespaces that it takes from its ancestors.
    pub fn markup(&self, node: usize) -> Result<String> {
        if node == Self::ROOT && self.has_doctype {
            return Err(not_yet("the root of a document with a DTD as the result of XPath"));
        }
        if matches!(self.nodes[node].kind, NodeKind::Attribute | NodeKind::Text) && !self.nodes[node].is_cdata {
            return escape(&self.nodes[node].value);
        }

        let mut out = String::new();
        self.write(node, &self.inherited_namespaces(node)?, &mut out)?;
        Ok(out)
    }

    /// Returns the prefixes and URIs that are used within a node, but declared outside of it.
    fn inherited_namespaces(&self, node: usize) -> Result<Vec<(&str, &str)>> {
        let mut inherited = Vec::new();
        // For each prefix, the position up to which it needs no declaration.
        let mut declared_until = BTreeMap::from([("xml", usize::MAX)]);
        for (at, item) in (node..).zip(&self.nodes[node..self.nodes[node].end]) {
            interrupt::step(4 * (1 + item.namespaces.len()))?;
            for (prefix, _) in &item.namespaces {
                let end = declared_until.entry(prefix).or_default();
                *end = item.end.max(*end);
            }

            let prefix = item.name_parts().0;
            if !item.namespace.is_empty() && declared_until.get(prefix).is_none_or(|end| *end <= at) {
                declared_until.insert(prefix, usize::MAX);
                inherited.push((prefix, item.namespace.as_str()));
            }
        }
        Ok(inherited)
    }

    /// Appends the start tag of an element without its closing `>`. With `is_ascii`, the values of attributes have
    /// references in place of other characters.
    pub fn open_tag(&self, node: usize, inherited: &[(&str, &str)], is_ascii: bool, out: &mut String) -> Result<()> {
        let element = &self.nodes[node];
        out.extend(["<", &element.name]);
        let declared = element.namespaces.iter().map(|(prefix, uri)| (prefix.as_str(), uri.as_str()));
        for (prefix, uri) in declared.chain(inherited.iter().copied()) {
            write_attribute(format!("xmlns:{prefix}").trim_end_matches(':'), uri, is_ascii, out)?;
        }
        let mut attributes = self.attributes(node).map(|at| &self.nodes[at]);
        attributes.try_for_each(|attribute| write_attribute(&attribute.name, &attribute.value, is_ascii, out))
    }

    /// Returns the children of a node.
    pub fn children(&self, node: usize) -> Vec<usize> {
        self.members(node).filter(|at| self.nodes[*at].kind != NodeKind::Attribute).collect()
    }

    /// Appends the markup of a node. An element also declares the prefixes and URIs in `inherited`.
    pub fn write(&self, node: usize, inherited: &[(&str, &str)], out: &mut String) -> Result<()> {
        let XmlNode { kind, name, value, is_cdata, .. } = &self.nodes[node];
        make_room(out, 2 * name.len() + value.len() + "<![CDATA[]]>".len())?;
        match kind {
            NodeKind::Root => {
                for child in self.members(node) {
                    self.write(child, &[], out)?;
                    out.push('\n');
                }
            }
            NodeKind::Attribute => write_attribute(name, value, true, out)?,
            NodeKind::Text if *is_cdata => _ = write!(out, "<![CDATA[{}]]>", value.replace("]]>", "]]]]><![CDATA[>")),
            NodeKind::Text => write_text(value, false, false, out)?,
            NodeKind::Comment => _ = write!(out, "<!--{value}-->"),
            NodeKind::Instruction => _ = write!(out, "<?{name}{}{value}?>", if value.is_empty() { "" } else { " " }),
            NodeKind::Element => {
                self.open_tag(node, inherited, true, out)?;
                let children = self.children(node);
                if children.is_empty() {
                    out.push_str("/>");
                    return Ok(());
                }

                out.push('>');
                for child in children {
                    self.write(child, &[], out)?;
                }
                _ = write!(out, "</{name}>");
            }
        }
        Ok(())
    }
}
