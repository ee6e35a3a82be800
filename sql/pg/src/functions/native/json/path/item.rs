//! The items that the steps of a path pass on.

use std::{borrow::Cow, cell::OnceCell, rc::Rc};

use rupg_common::Result;
use rupg_func::SqlJsonItem;
use rupg_types::{Numeric, PathItem, Value};

use crate::{
    functions::native::json::{
        document::{Document, Event, Kind, Node, Span},
        memory::{self, Output},
        print::{number_text, parse_number},
    },
    interrupt,
};

/// A `jsonb` value that a path reads: its target, a variable, or an object that `.keyvalue()` has made.
pub(super) struct Source<'a> {
    document: Document<'a>,
    /// Tells the sources of one run apart. The target has zero.
    number: i64,
    /// The offset of each object in the text and in PostgreSQL's binary form, in ascending order.
    object_offsets: OnceCell<Vec<(usize, usize)>>,
}

impl Source<'_> {
    /// Returns the `id` that `.keyvalue()` gives an object. PostgreSQL derives it from where the object is stored.
    pub fn object_id(&self, object: Node<'_>) -> Result<i64> {
        const IDS_PER_SOURCE: i64 = 10_000_000_000;

        if self.object_offsets.get().is_none() {
            let offsets = object_offsets(self.document.root())?;
            self.object_offsets.get_or_init(|| offsets);
        }
        let offsets = self.object_offsets.get().map_or(&[][..], Vec::as_slice);
        let at = offsets.partition_point(|(in_text, _)| *in_text < object.range().start);
        let offset = offsets.get(at).map_or(0, |(_, in_binary)| *in_binary as i64);
        Ok(self.number.wrapping_mul(IDS_PER_SOURCE).wrapping_add(offset))
    }
}

/// In the binary form, a container has a word for itself and one for each key and member. The keys follow, and then
/// the members. Containers and numbers start at a whole word.
fn object_offsets(root: Node<'_>) -> Result<Vec<(usize, usize)>> {
    const WORD_BYTES: usize = 4;

    let mut offsets = Vec::new();
    let mut offset = 0_usize;
    for event in root.events() {
        let Event::Value(node) = event? else { continue };
        let aligned = offset.next_multiple_of(WORD_BYTES);
        offset = match node.kind() {
            Kind::Null | Kind::Bool => offset,
            Kind::String => offset + node.string().len(),
            Kind::Number => {
                let number = parse_number(node.text())?;
                let has_short_header = number.dscale() < 64 && (-64..64).contains(&number.weight());
                aligned + WORD_BYTES + (if has_short_header { 2 } else { 4 }) + size_of_val(number.digits())
            }
            Kind::Array => aligned + WORD_BYTES * (1 + node.len()),
            Kind::Object => {
                memory::push(&mut offsets, (node.range().start, aligned))?;
                let key_bytes: usize = node.fields().map(|(key, _)| key.string().len()).sum();
                aligned + WORD_BYTES * (1 + 2 * node.len()) + key_bytes
            }
        };
    }
    Ok(offsets)
}

/// An item. It is cheap to clone.
#[derive(Clone)]
pub(super) enum Item<'a> {
    Part(Rc<Source<'a>>, Span),
    Literal(&'a PathItem),
    /// A scalar that a step has computed.
    Computed(Rc<SqlJsonItem>),
}

/// The decoded value of an item.
pub(super) enum Scalar<'i> {
    Null,
    Bool(bool),
    Number(Cow<'i, Numeric>),
    String(Cow<'i, str>),
    /// A date or a time, and its text.
    Datetime(&'i Value, &'i str),
    /// The item is an array or an object.
    Container,
}

impl<'a> Item<'a> {
    /// Returns the root of a `jsonb` value. `number` is that of its [`Source`].
    pub fn root(document: Document<'a>, number: i64) -> Self {
        let root = document.root().span;
        Item::Part(Rc::new(Source { document, number, object_offsets: OnceCell::new() }), root)
    }

    pub fn parse(text: impl Into<Cow<'a, str>>, number: i64) -> Result<Self> {
        Ok(Item::root(Document::parse(text)?, number))
    }

    pub fn computed(value: SqlJsonItem) -> Self {
        Item::Computed(Rc::new(value))
    }

    pub fn integer(number: i64) -> Self {
        Item::computed(SqlJsonItem::Numeric(Numeric::from_integer(number.into())))
    }

    fn node(&self) -> Option<Node<'_>> {
        if let Item::Part(source, span) = self { Some(source.document.node(*span)) } else { None }
    }

    /// Returns the item if it is a container of this kind.
    pub fn container(&self, kind: Kind) -> Option<Node<'_>> {
        self.node().filter(|node| node.kind() == kind)
    }

    pub fn is_container(&self) -> bool {
        self.node().is_some_and(Node::is_container)
    }

    /// Returns the item of a node that is in the same document as this one.
    pub fn at(&self, node: Node<'_>) -> Item<'a> {
        if let Item::Part(source, _) = self { Item::Part(Rc::clone(source), node.span) } else { self.clone() }
    }

    /// Returns an element of an array or a value of an object, by its position.
    pub fn member(&self, at: usize) -> Option<Item<'a>> {
        self.node().filter(|node| at < node.len()).map(|node| self.at(node.member(at)))
    }

    pub fn members(&self) -> impl Iterator<Item = Item<'a>> {
        (0..).map_while(|at| self.member(at))
    }

    /// Decodes the item, and counts the steps that reading all of it takes.
    pub fn scalar(&self) -> Result<Scalar<'_>> {
        let scalar = match self {
            Item::Part(source, span) => {
                let node = source.document.node(*span);
                match node.kind() {
                    Kind::Null => Scalar::Null,
                    Kind::Bool => Scalar::Bool(node.text() == "true"),
                    Kind::Number => Scalar::Number(Cow::Owned(parse_number(node.text())?)),
                    Kind::String => Scalar::String(node.string()),
                    Kind::Array | Kind::Object => Scalar::Container,
                }
            }
            Item::Literal(PathItem::Bool(truth)) => Scalar::Bool(*truth),
            Item::Literal(PathItem::Numeric(number)) => Scalar::Number(Cow::Borrowed(number)),
            Item::Literal(PathItem::String(text)) => Scalar::String(Cow::Borrowed(text)),
            Item::Literal(_) => Scalar::Null,
            Item::Computed(value) => match &**value {
                SqlJsonItem::Null => Scalar::Null,
                SqlJsonItem::Bool(truth) => Scalar::Bool(*truth),
                SqlJsonItem::Numeric(number) => Scalar::Number(Cow::Borrowed(number)),
                SqlJsonItem::String(text) => Scalar::String(Cow::Borrowed(text)),
                SqlJsonItem::Datetime(value, text) => Scalar::Datetime(value, text),
                SqlJsonItem::Container(_) => Scalar::Container,
            },
        };
        interrupt::allocate(scalar.bytes())?;
        Ok(scalar)
    }

    /// Appends the item's text as `jsonb`.
    pub fn write(&self, out: &mut Output) -> Result<()> {
        interrupt::step(1)?;
        if let Some(node) = self.node() {
            return out.push(node.text());
        }
        match self.scalar()? {
            Scalar::Null | Scalar::Container => out.push("null"),
            Scalar::Bool(truth) => out.push(if truth { "true" } else { "false" }),
            Scalar::Number(number) => out.push(&number_text(&number)?),
            Scalar::String(text) => out.push_string(&text),
            Scalar::Datetime(_, text) => out.push_string(text),
        }
    }

    pub fn to_jsonb(&self) -> Result<Value> {
        if let Some(node) = self.node() {
            return memory::text_value(node.text());
        }
        let mut out = Output::default();
        self.write(&mut out)?;
        Ok(Value::Text(out.finish()))
    }

    pub fn to_sql_json(&self) -> Result<SqlJsonItem> {
        Ok(match self.scalar()? {
            Scalar::Null => SqlJsonItem::Null,
            Scalar::Bool(truth) => SqlJsonItem::Bool(truth),
            Scalar::Number(number) => SqlJsonItem::Numeric(number.into_owned()),
            Scalar::String(text) => SqlJsonItem::String(text.into_owned()),
            Scalar::Datetime(value, text) => SqlJsonItem::Datetime(value.clone(), text.to_owned()),
            Scalar::Container => {
                let text = self.node().map_or("", Node::text);
                interrupt::allocate(text.len())?;
                SqlJsonItem::Container(text.to_owned())
            }
        })
    }
}

impl Scalar<'_> {
    /// Returns about how many bytes a copy of the value takes.
    pub fn bytes(&self) -> usize {
        /// What any value counts for: a step, to [`interrupt::allocate`].
        const HEADER_BYTES: usize = 32;

        HEADER_BYTES
            + match self {
                Scalar::Number(number) => size_of_val(number.digits()),
                Scalar::String(text) => text.len(),
                _ => 0,
            }
    }
}
