//! The nodes of SQL/XML (manual, 9.15).

use super::Expr;

/// The XML functions that have a syntax of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum XmlOp {
    /// XMLCONCAT.
    Concat,
    /// XMLELEMENT.
    Element,
    /// XMLFOREST.
    Forest,
    /// XMLPARSE. The operands are the text and a boolean for PRESERVE WHITESPACE.
    Parse,
    /// XMLPI.
    Pi,
    /// XMLROOT. The operands are the value, the version, and the grammar's number for STANDALONE.
    Root,
    /// XMLSERIALIZE. The node has type `text`, and is cast to the type that was asked for.
    Serialize,
    /// IS DOCUMENT.
    Document,
}

/// A call of an XML function.
#[derive(Clone, Debug, PartialEq)]
pub struct XmlExpr {
    /// Which function is called.
    pub op: XmlOp,
    /// NAME, escaped for XML.
    pub name: Option<String>,
    /// XMLATTRIBUTES or the items of XMLFOREST, with names escaped for XML.
    pub named: Vec<(String, Expr)>,
    /// The operands without names.
    pub args: Vec<Expr>,
    /// True for DOCUMENT, false for CONTENT.
    pub document: bool,
    /// INDENT.
    pub indent: bool,
    /// The type and modifier that XMLSERIALIZE asks for.
    pub target: (u32, i32),
}

/// A call of XMLTABLE.
#[derive(Clone, Debug, PartialEq)]
pub struct XmlTable {
    /// XMLNAMESPACES: each prefix, or `None` for DEFAULT, with its URI as `text`.
    pub namespaces: Vec<(Option<String>, Expr)>,
    /// The XPath that selects the rows, as `text`.
    pub row_path: Expr,
    /// The document, as `xml`.
    pub document: Expr,
    /// COLUMNS.
    pub columns: Vec<XmlTableColumn>,
}

/// A column of XMLTABLE.
#[derive(Clone, Debug, PartialEq)]
pub struct XmlTableColumn {
    /// The column's name.
    pub name: String,
    /// The column's type.
    pub ty: u32,
    /// The column's type modifier.
    pub typmod: i32,
    /// FOR ORDINALITY.
    pub is_ordinality: bool,
    /// PATH, as `text`. Without it, the name is the path.
    pub path: Option<Expr>,
    /// DEFAULT, cast to the column's type.
    pub default: Option<Expr>,
    /// NOT NULL.
    pub not_null: bool,
}
