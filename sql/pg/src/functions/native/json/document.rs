//! A JSON text with the positions of its values.
//!
//! All positions are in one vector, in which the children of a container are neighbours. So a document of any depth is
//! built, walked and dropped without recursion, an element is found by its index, and a key of `jsonb` by bisection.

use std::{borrow::Cow, cmp::Ordering, ops::Range};

use rupg_common::Result;

use super::{
    memory,
    scanner::{Escapes, Token, scan},
};
use crate::{interrupt, text_buffer::MAX_VALUE_BYTES};

/// The kinds of values, in the order in which `jsonb` sorts them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Null,
    String,
    Number,
    Bool,
    Array,
    Object,
}

/// Where a value or a key is in its document.
#[derive(Clone, Copy, Default)]
pub(crate) struct Span {
    start: u32,
    end: u32,
    /// Indexes into [`Document::spans`]. The children of an object are its keys and values in turn.
    first_child: u32,
    child_count: u32,
}

impl Span {
    fn children(self) -> Range<usize> {
        self.first_child as usize..(self.first_child + self.child_count) as usize
    }
}

pub(crate) struct Document<'a> {
    text: Cow<'a, str>,
    /// Each container comes after its children. The last one is the root.
    spans: Cow<'a, [Span]>,
}

impl<'a> Document<'a> {
    /// Parses the text of a `jsonb` value, or of a `json` value whose strings will not be decoded.
    pub fn parse(text: impl Into<Cow<'a, str>>) -> Result<Self> {
        Document::with_escapes(text.into(), Escapes::Any)
    }

    /// Parses a text whose strings may be decoded. Fails with 22P05 or 22P02 for an escape that `text` cannot hold.
    pub fn decoded(text: &'a str) -> Result<Self> {
        Document::with_escapes(text.into(), Escapes::Text)
    }

    fn with_escapes(text: Cow<'a, str>, escapes: Escapes) -> Result<Self> {
        if text.len() > MAX_VALUE_BYTES {
            return Err(memory::too_long_error());
        }

        let mut spans = Vec::new();
        // The open containers, each followed by its children so far; and their positions in that list.
        let mut pending: Vec<Span> = Vec::new();
        let mut open: Vec<u32> = Vec::new();
        scan(&text, escapes, |token| match token {
            Token::Scalar(start, end) => memory::push(
                &mut pending,
                Span { start: start as u32, end: end as u32, first_child: 0, child_count: 0 },
            ),
            Token::Open(start) => {
                memory::push(&mut open, pending.len() as u32)?;
                memory::push(&mut pending, Span { start: start as u32, ..Span::default() })
            }
            Token::Close(end) => {
                let at = open.pop().unwrap_or_default() as usize;
                let child_count = pending.len() - at - 1;
                pending[at].end = end as u32;
                pending[at].first_child = spans.len() as u32;
                pending[at].child_count = child_count as u32;

                // One more leaves room for the root.
                memory::reserve(&mut spans, child_count + 1)?;
                spans.extend_from_slice(&pending[at + 1..]);
                pending.truncate(at + 1);
                Ok(())
            }
        })?;

        spans.append(&mut pending);
        Ok(Document { text, spans: Cow::Owned(spans) })
    }

    /// Returns what parsing has found, for [`Self::reopen`].
    pub fn into_spans(self) -> Vec<Span> {
        self.spans.into_owned()
    }

    /// Returns the document of a text that has been parsed before.
    pub fn reopen(text: &'a str, spans: &'a [Span]) -> Self {
        Document { text: Cow::Borrowed(text), spans: Cow::Borrowed(spans) }
    }

    pub fn root(&self) -> Node<'_> {
        self.node(self.spans[self.spans.len() - 1])
    }

    pub(super) fn node(&self, span: Span) -> Node<'_> {
        Node { text: &self.text, spans: &self.spans, span }
    }

    /// Puts the fields of each object into the order of `jsonb`, and keeps only the last one of a key. Returns whether
    /// all keys were unique.
    pub(super) fn sort_keys(&mut self) -> Result<bool> {
        let mut are_unique = true;
        // A container is sorted before its own span moves with its parent's.
        for at in 0..self.spans.len() {
            let span = self.spans[at];
            if span.child_count <= 2 || self.node(span).kind() != Kind::Object {
                continue;
            }

            let children = sorted_children(self.node(span))?;
            are_unique &= children.len() == span.child_count as usize;
            let spans = self.spans.to_mut();
            spans[span.children()][..children.len()].copy_from_slice(&children);
            spans[at].child_count = children.len() as u32;
        }
        Ok(are_unique)
    }
}

/// Returns the keys and values of an object in the order of `jsonb`.
fn sorted_children(object: Node<'_>) -> Result<Vec<Span>> {
    /// So many fields are sorted between two checks for interrupts. Merging the sorted runs takes far less time.
    const RUN_FIELDS: usize = 4096;
    /// The memory of a field: in the list, in the sort's buffer and in the result.
    const FIELD_BYTES: usize = 160;

    interrupt::allocate(object.len() * FIELD_BYTES)?;
    let mut fields = Vec::from_iter(object.fields().rev().map(|(key, value)| (key.string(), [key.span, value.span])));
    for run in fields.chunks_mut(RUN_FIELDS) {
        interrupt::step(run.len() * 8)?;
        run.sort_by(|a, b| compare_keys(&a.0, &b.0));
    }
    if fields.len() > RUN_FIELDS {
        fields.sort_by(|a, b| compare_keys(&a.0, &b.0));
    }

    // The sorts are stable and the list is reversed, so the field that stays is the last one of the text.
    fields.dedup_by(|a, b| a.0 == b.0);
    Ok(fields.into_iter().flat_map(|(_, spans)| spans).collect())
}

/// The order of the keys of `jsonb`: by length, then by bytes.
pub(super) fn compare_keys(left: &str, right: &str) -> Ordering {
    if left.len() == right.len() { left.cmp(right) } else { left.len().cmp(&right.len()) }
}

/// A value or a key of a document.
#[derive(Clone, Copy)]
pub(crate) struct Node<'d> {
    text: &'d str,
    spans: &'d [Span],
    pub(super) span: Span,
}

impl<'d> Node<'d> {
    pub fn kind(self) -> Kind {
        match self.text.as_bytes()[self.span.start as usize] {
            b'{' => Kind::Object,
            b'[' => Kind::Array,
            b'"' => Kind::String,
            b't' | b'f' => Kind::Bool,
            b'n' => Kind::Null,
            _ => Kind::Number,
        }
    }

    pub fn is_container(self) -> bool {
        matches!(self.kind(), Kind::Array | Kind::Object)
    }

    /// Returns the byte range of the node in the document.
    pub fn range(self) -> Range<usize> {
        self.span.start as usize..self.span.end as usize
    }

    /// Returns the JSON text of the node.
    pub fn text(self) -> &'d str {
        &self.text[self.range()]
    }

    /// Returns the characters of a string or a key, and the JSON text of any other node.
    pub fn string(self) -> Cow<'d, str> {
        let text = self.text();
        if self.kind() == Kind::String { unescape(&text[1..text.len() - 1]) } else { Cow::Borrowed(text) }
    }

    /// Returns the number of elements or fields, which is zero for a scalar.
    pub fn len(self) -> usize {
        let children = self.span.child_count as usize;
        if self.kind() == Kind::Object { children / 2 } else { children }
    }

    fn child(self, at: usize) -> Node<'d> {
        Node { span: self.spans[self.span.first_child as usize + at], ..self }
    }

    /// Returns an element, or the value of a field. `at` must be less than [`Self::len`].
    pub fn member(self, at: usize) -> Node<'d> {
        self.child(if self.kind() == Kind::Object { 2 * at + 1 } else { at })
    }

    /// Returns the key of a field. `at` must be less than [`Self::len`].
    pub fn key(self, at: usize) -> Node<'d> {
        self.child(2 * at)
    }

    /// Returns the elements of an array, or the values of an object.
    pub fn members(self) -> impl Iterator<Item = Node<'d>> {
        (0..self.len()).map(move |at| self.member(at))
    }

    /// Returns the keys and values of an object, and nothing for any other node.
    pub fn fields(self) -> impl DoubleEndedIterator<Item = (Node<'d>, Node<'d>)> {
        let count = if self.kind() == Kind::Object { self.len() } else { 0 };
        (0..count).map(move |at| (self.child(2 * at), self.child(2 * at + 1)))
    }

    /// Returns the element of an array. A negative `index` counts from the end.
    pub fn element(self, index: i64) -> Option<Node<'d>> {
        let at = usize::try_from(if index < 0 { index + self.len() as i64 } else { index }).ok()?;
        (self.kind() == Kind::Array && at < self.len()).then(|| self.child(at))
    }

    /// Returns the position of a key in an object of `jsonb`, or as `Err` the position where it would be inserted.
    pub fn search(self, key: &str) -> Result<usize, usize> {
        // A key whose text is longer is greater whatever its escapes are, so a search never reads all of a huge one.
        let longest_text = key.len() * r"\u0001".len() + 2;

        let mut candidates = 0..self.len();
        while candidates.start < candidates.end {
            let middle = candidates.start.midpoint(candidates.end);
            let probed = self.key(middle);
            if probed.text().len() > longest_text {
                candidates.end = middle;
                continue;
            }

            match compare_keys(&probed.string(), key) {
                Ordering::Less => candidates.start = middle + 1,
                Ordering::Greater => candidates.end = middle,
                Ordering::Equal => return Ok(middle),
            }
        }
        Err(candidates.start)
    }

    /// Returns the value of a field, if this is an object of `jsonb`.
    pub fn field(self, key: &str) -> Option<Node<'d>> {
        if self.kind() != Kind::Object {
            return None;
        }
        self.search(key).ok().map(|at| self.member(at))
    }

    /// Walks the node and all below it, in the order of the text.
    pub fn events(self) -> Events<'d> {
        Events { root: self, is_started: false, open: Vec::new() }
    }
}

/// Decodes the inside of a valid string. Half of a surrogate pair becomes U+FFFD.
pub(crate) fn unescape(mut escaped: &str) -> Cow<'_, str> {
    if !escaped.contains('\\') {
        return Cow::Borrowed(escaped);
    }

    let code_unit = |text: &str| u16::from_str_radix(text.strip_prefix(r"\u")?.get(..4)?, 16).ok();
    let mut text = String::with_capacity(escaped.len());
    while let Some(at) = escaped.find('\\') {
        text.push_str(&escaped[..at]);
        escaped = &escaped[at..];

        let (character, length) = match escaped.as_bytes().get(1) {
            Some(b'b') => ('\u{8}', 2),
            Some(b'f') => ('\u{c}', 2),
            Some(b'n') => ('\n', 2),
            Some(b'r') => ('\r', 2),
            Some(b't') => ('\t', 2),
            Some(b'u') => {
                let units = [0, 6].into_iter().map_while(|at| code_unit(escaped.get(at..)?));
                let character = char::decode_utf16(units).next().and_then(Result::ok);
                let character = character.unwrap_or(char::REPLACEMENT_CHARACTER);
                (character, 6 * character.len_utf16())
            }
            other => (other.map_or('\\', |byte| char::from(*byte)), 2),
        };
        text.push(character);
        escaped = escaped.get(length..).unwrap_or_default();
    }
    Cow::Owned(text + escaped)
}

/// A step of a walk over a document.
#[derive(Clone, Copy)]
pub(crate) enum Event<'d> {
    /// A key, and the value that the next event has.
    Key(Node<'d>, Node<'d>),
    /// A scalar, or the start of a container.
    Value(Node<'d>),
    /// The end of a container.
    End(Node<'d>),
}

/// An iterator over the events of a walk. An item fails like [`interrupt::step`].
pub(crate) struct Events<'d> {
    root: Node<'d>,
    is_started: bool,
    /// The open containers, each with the number of its children that have been visited.
    open: Vec<(Span, u32)>,
}

impl<'d> Events<'d> {
    fn enter(&mut self, node: Node<'d>) -> Result<Event<'d>> {
        interrupt::step(1)?;
        if node.is_container() {
            memory::push(&mut self.open, (node.span, 0))?;
        }
        Ok(Event::Value(node))
    }
}

impl<'d> Iterator for Events<'d> {
    type Item = Result<Event<'d>>;

    fn next(&mut self) -> Option<Self::Item> {
        let Some((span, visited)) = self.open.last_mut() else {
            let is_finished = std::mem::replace(&mut self.is_started, true);
            return if is_finished { None } else { Some(self.enter(self.root)) };
        };

        let container = Node { span: *span, ..self.root };
        if *visited == span.child_count {
            self.open.pop();
            return Some(interrupt::step(1).map(|()| Event::End(container)));
        }

        let at = *visited as usize;
        *visited += 1;
        if at.is_multiple_of(2) && container.kind() == Kind::Object {
            return Some(Ok(Event::Key(container.child(at), container.child(at + 1))));
        }
        Some(self.enter(container.child(at)))
    }
}
