//! An XML document as a list of its nodes in document order. An element's attributes directly follow it.

use std::fmt::Write;

use roxmltree::{Document, Node, NodeType, ParsingOptions};
use rupg_common::{Error, Result, SqlState};

use crate::functions::interrupt;

/// The type of a node (XPath 1.0, section 5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    #[default]
    Root,
    Element,
    Attribute,
    Text,
    Comment,
    Instruction,
}

/// One node. Nodes refer to each other by their positions in [`Tree::nodes`].
#[derive(Default)]
pub(super) struct Item {
    pub kind: Kind,
    pub parent: Option<usize>,
    /// The position after the node's last descendant.
    pub end: usize,
    /// The name as written, with its prefix; or the target of a processing instruction.
    pub name: String,
    /// The namespace URI; empty if there is none.
    pub namespace: String,
    /// The content of any node but an element or the root.
    pub value: String,
    /// The prefixes and URIs that an element declares. The prefix of the default namespace is empty.
    declarations: Vec<(String, String)>,
}

impl Item {
    /// Returns the name's prefix, which may be empty, and its local part.
    pub fn name_parts(&self) -> (&str, &str) {
        self.name.split_once(':').unwrap_or(("", &self.name))
    }
}

/// A parsed document.
pub(super) struct Tree {
    pub nodes: Vec<Item>,
}

impl Tree {
    /// The position of the root node.
    pub const ROOT: usize = 0;
    /// An estimate of the bytes of memory that one byte of a document takes while it is parsed.
    const MEMORY_FACTOR: usize = 32;

    /// Fails with 2200M unless `text` is a well-formed document. That check also limits the depth of its elements.
    pub fn parse(text: &str) -> Result<Tree> {
        let invalid = || Error::new(SqlState::INVALID_XML_DOCUMENT, "could not parse XML document");
        interrupt::reserve(text.len().saturating_mul(Self::MEMORY_FACTOR))?;
        rupg_types::xml_in(text.as_bytes(), true, &mut |_| {}).map_err(|_| invalid())?;
        let options = ParsingOptions { allow_dtd: true, ..ParsingOptions::default() };
        let document =
            Document::parse_with_options(text, options).map_err(|error| invalid().with_detail(error.to_string()))?;
        let mut tree = Tree { nodes: Vec::new() };
        tree.push(document.root(), None, text);
        Ok(tree)
    }

    fn push(&mut self, node: Node<'_, '_>, parent: Option<usize>, source: &str) {
        let (at, text) = (self.nodes.len(), node.text().unwrap_or_default());
        let (kind, name, value) = match (node.node_type(), node.pi()) {
            (_, Some(instruction)) => (Kind::Instruction, instruction.target, instruction.value.unwrap_or_default()),
            (NodeType::Element, _) => {
                let tag = source.get(node.range().start + 1..).unwrap_or_default();
                (Kind::Element, tag.split([' ', '\t', '\r', '\n', '/', '>']).next().unwrap_or_default(), "")
            }
            (NodeType::Text, _) => (Kind::Text, "", text),
            (NodeType::Comment, _) => (Kind::Comment, "", text),
            _ => (Kind::Root, "", ""),
        };
        let is_new = |own: &&roxmltree::Namespace<'_>| {
            node.parent().and_then(|parent| parent.lookup_namespace_uri(own.name())) != Some(own.uri())
        };
        let declared = node.namespaces().filter(is_new);
        let declarations = declared.map(|own| (own.name().unwrap_or_default().into(), own.uri().into())).collect();
        let namespace = node.tag_name().namespace().unwrap_or_default().into();
        self.nodes.push(Item { kind, parent, end: 0, name: name.into(), namespace, value: value.into(), declarations });
        for attribute in node.attributes() {
            self.nodes.push(Item {
                kind: Kind::Attribute,
                parent: Some(at),
                end: self.nodes.len() + 1,
                name: source.get(attribute.range_qname()).unwrap_or(attribute.name()).into(),
                namespace: attribute.namespace().unwrap_or_default().into(),
                value: attribute.value().into(),
                declarations: Vec::new(),
            });
        }
        node.children().for_each(|child| self.push(child, Some(at), source));
        self.nodes[at].end = self.nodes.len();
    }

    /// Returns the attributes of a node, followed by its children.
    pub fn members(&self, node: usize) -> impl Iterator<Item = usize> {
        let inside = move |at: usize| (at < self.nodes[node].end).then_some(at);
        std::iter::successors(inside(node + 1), move |at| inside(self.nodes[*at].end))
    }

    /// Returns a node and its ancestors, nearest first.
    pub fn upwards(&self, node: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(node), |at| self.nodes[*at].parent)
    }

    /// Returns a node's string-value.
    pub fn string(&self, node: usize) -> String {
        let item = &self.nodes[node];
        let texts = self.nodes[node + 1..item.end].iter().filter(|inner| inner.kind == Kind::Text);
        std::iter::once(item).chain(texts).map(|own| own.value.as_str()).collect()
    }

    /// Returns a node as an `xml` value. An element also declares the namespaces that it takes from its ancestors.
    pub fn markup(&self, node: usize) -> Result<String> {
        if matches!(self.nodes[node].kind, Kind::Attribute | Kind::Text) {
            return Ok(rupg_types::escape_xml(&self.nodes[node].value));
        }
        let mut inherited = Vec::new();
        for at in node..self.nodes[node].end {
            let used = (self.nodes[at].name_parts().0, self.nodes[at].namespace.as_str());
            let mut declared =
                self.upwards(at).take_while(|up| *up >= node).flat_map(|up| &self.nodes[up].declarations);
            if !used.1.is_empty()
                && used.0 != "xml"
                && !inherited.contains(&used)
                && !declared.any(|own| own.0 == used.0)
            {
                inherited.push(used);
            }
        }
        let mut out = String::new();
        self.write(node, &inherited, &mut out);
        interrupt::reserve(out.len())?;
        Ok(out)
    }

    fn write(&self, node: usize, inherited: &[(&str, &str)], out: &mut String) {
        let Item { kind, name, value, declarations, .. } = &self.nodes[node];
        let escaped = |text: &str| rupg_types::escape_xml(text).replace("&#x0d;", "&#13;");
        let attribute = |name: &str, value: &str| {
            let value = escaped(value).replace('"', "&quot;").replace('\n', "&#10;").replace('\t', "&#9;");
            format!(" {name}=\"{value}\"")
        };
        match kind {
            Kind::Root => self.members(node).for_each(|child| {
                self.write(child, &[], out);
                out.push('\n');
            }),
            Kind::Attribute => out.push_str(&attribute(name, value)),
            Kind::Text => out.push_str(&escaped(value)),
            Kind::Comment => _ = write!(out, "<!--{value}-->"),
            Kind::Instruction => _ = write!(out, "<?{name}{}{value}?>", if value.is_empty() { "" } else { " " }),
            Kind::Element => {
                _ = write!(out, "<{name}");
                let own = declarations.iter().map(|(prefix, uri)| (prefix.as_str(), uri.as_str()));
                for (prefix, uri) in own.chain(inherited.iter().copied()) {
                    out.push_str(&attribute(format!("xmlns:{prefix}").trim_end_matches(':'), uri));
                }
                let (attributes, children): (Vec<_>, Vec<_>) =
                    self.members(node).partition(|at| self.nodes[*at].kind == Kind::Attribute);
                attributes.iter().for_each(|at| self.write(*at, &[], out));
                if children.is_empty() {
                    return out.push_str("/>");
                }
                out.push('>');
                children.iter().for_each(|at| self.write(*at, &[], out));
                _ = write!(out, "</{name}>");
            }
        }
    }
}
