//! Finds the members of the arrays and objects in a `jsonb` value's normalised text: `{"a": 1, "b": [2, 3]}`.
//!
//! A search scans the container up to the member. If a large value is searched again and again, the positions of each
//! searched container's members are stored instead. So is the whole parse, for containment and paths.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
};

use rupg_common::Result;
use rupg_types::Value;

use crate::{
    functions::native::json::{Document, Span},
    interrupt,
};

/// A container with a shorter text is always scanned.
const MIN_INDEXED_BYTES: usize = 256;
/// The number of searches of large containers before the first is indexed. A row's few fields need no index.
const SCANS_BEFORE_INDEXING: u32 = 8;
/// The length of `, ` between members, and of `: ` after a key.
const SEPARATOR_BYTES: usize = 2;

/// A borrowed value, with the index that its owner keeps for it.
#[derive(Clone, Copy)]
pub struct Operand<'a> {
    /// The value.
    pub value: &'a Value,
    /// The index of the `jsonb` texts in the value; `None` if the value is gone after this evaluation.
    pub index: Option<&'a JsonbIndex>,
}

/// The member positions of the `jsonb` containers in values that do not change meanwhile. It is filled as they are read.
#[derive(Default)]
pub struct JsonbIndex {
    scan_count: AtomicU32,
    /// The members of each container, by the address of its text. Those of an object are sorted by key.
    containers: Mutex<BTreeMap<usize, Vec<Member>>>,
    /// The parse of each whole value, by the address of its text.
    documents: Mutex<BTreeMap<usize, Arc<Vec<Span>>>>,
}

impl JsonbIndex {
    #[inline]
    pub(crate) fn clear(&mut self) {
        if *self.scan_count.get_mut() > 0 {
            *self = JsonbIndex::default();
        }
    }
}

/// An element of an array or a field of an object, by its byte offsets in the container's text.
struct Member {
    /// The key without its quotes. Empty in an array.
    key: Range<usize>,
    value: Range<usize>,
}

/// The text of a `jsonb` value, or of a part of one.
#[derive(Clone, Copy)]
pub(crate) struct JsonbText<'a> {
    pub text: &'a str,
    pub index: Option<&'a JsonbIndex>,
}

impl<'a> JsonbText<'a> {
    pub fn is_array(self) -> bool {
        self.text.starts_with('[')
    }

    pub fn is_object(self) -> bool {
        self.text.starts_with('{')
    }

    /// Returns the number of members of a container.
    pub fn member_count(self) -> usize {
        self.with_indexed_members(<[Member]>::len).unwrap_or_else(|| self.scan().count())
    }

    /// Returns the byte range of an array's element. A negative `position` counts from the end.
    pub fn element(self, position: i64) -> Option<Range<usize>> {
        let distance = usize::try_from(position.unsigned_abs()).ok()?;
        let position = if position < 0 { self.member_count().checked_sub(distance)? } else { distance };
        self.with_indexed_members(|members| Some(members.get(position)?.value.clone()))
            .unwrap_or_else(|| Some(self.scan().nth(position)?.value))
    }

    /// Returns the byte range of the value of an object's field. `key` has JSON's escapes, but no quotes.
    pub fn field(self, key: &str) -> Option<Range<usize>> {
        let search = |members: &[Member]| {
            let position = members.binary_search_by(|member| self.text[member.key.clone()].cmp(key)).ok()?;
            Some(members[position].value.clone())
        };
        self.with_indexed_members(search)
            .unwrap_or_else(|| Some(self.scan().find(|member| self.text[member.key.clone()] == *key)?.value))
    }

    /// Returns whether `key` is a key of this object, a string in this array, or this string. `key` is as for
    /// [`Self::field`].
    pub fn has_key(self, key: &str) -> bool {
        let is_key = |text: &str| text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) == Some(key);
        if self.is_object() {
            self.field(key).is_some()
        } else if self.is_array() {
            self.with_indexed_members(|members| members.iter().any(|member| is_key(&self.text[member.value.clone()])))
                .unwrap_or_else(|| self.scan().any(|member| is_key(&self.text[member.value])))
        } else {
            is_key(self.text)
        }
    }

    /// Counts a search. Returns the index, if the text is large and there have been enough searches to pay for it.
    fn index_in_use(self) -> Option<&'a JsonbIndex> {
        let index = self.index.filter(|_| self.text.len() >= MIN_INDEXED_BYTES)?;
        if index.scan_count.load(Ordering::Relaxed) < SCANS_BEFORE_INDEXING {
            index.scan_count.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(index)
    }

    /// Returns the stored parse of a whole value, or `None` if that is not worth storing.
    pub fn stored_parse(self) -> Result<Option<Arc<Vec<Span>>>> {
        let Some(index) = self.index_in_use() else { return Ok(None) };
        let address = self.text.as_ptr().addr();
        let documents = || index.documents.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(spans) = documents().get(&address) {
            return Ok(Some(Arc::clone(spans)));
        }

        let spans = Arc::new(Document::parse(self.text)?.into_spans());
        documents().insert(address, Arc::clone(&spans));
        Ok(Some(spans))
    }

    /// Parses a whole value, unless that has been stored, and lends the document to `read`.
    pub fn with_document<T>(self, read: impl FnOnce(Document<'_>) -> Result<T>) -> Result<T> {
        match self.stored_parse()? {
            Some(spans) => read(Document::reopen(self.text, &spans)),
            None => read(Document::parse(self.text)?),
        }
    }

    /// Lends the members of a container to `search`. Returns `None` if the container is to be scanned instead.
    fn with_indexed_members<T>(self, search: impl FnOnce(&[Member]) -> T) -> Option<T> {
        let index = self.index_in_use()?;
        let address = self.text.as_ptr().addr();
        let containers = || index.containers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(members) = containers().get(&address) {
            return Some(search(members));
        }

        // Asking for memory may wait, so no lock is held meanwhile. Without the memory, a scan gives the same answer.
        let count = self.scan().count();
        interrupt::allocate(count * size_of::<Member>()).ok()?;
        let mut members = Vec::with_capacity(count);
        members.extend(self.scan());
        if self.is_object() {
            members.sort_unstable_by_key(|member| &self.text[member.key.clone()]);
        }
        Some(search(containers().entry(address).or_insert(members)))
    }

    /// Returns the members of a container in the order of its text.
    fn scan(self) -> impl Iterator<Item = Member> {
        let mut start = 1;
        std::iter::from_fn(move || {
            let mut key = start..start;
            if self.is_object() {
                let quoted_key = self.token_at(start)?;
                key = quoted_key.start + 1..quoted_key.end - 1;
                start = quoted_key.end + SEPARATOR_BYTES;
            }

            let value = self.token_at(start)?;
            start = value.end + SEPARATOR_BYTES;
            Some(Member { key, value })
        })
    }

    /// Returns the byte range of the key or value at `start`; `None` at the container's end.
    fn token_at(self, start: usize) -> Option<Range<usize>> {
        let (token, _) = split_value(self.text.get(start..)?)?;
        (!token.is_empty()).then_some(start..start + token.len())
    }
}

/// Splits off the first key or value from `text`, which is the inside of an object or array. Returns it and the rest.
pub(crate) fn split_value(text: &str) -> Option<(&str, &str)> {
    let mut bytes = text.bytes().enumerate();
    let mut depth = 0_isize;
    let mut in_string = false;
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => in_string = !in_string,
            b'\\' => _ = bytes.next(),
            _ if in_string => {}
            b',' | b':' | b'}' | b']' if depth == 0 => return Some(text.split_at(at)),
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Returns true if the text needs JSON escapes. The loop has no early exit, so that it can be vectorised.
pub(crate) fn needs_escapes(text: &str) -> bool {
    text.bytes().fold(false, |found, byte| found | (byte < b' ') | (byte == b'"') | (byte == b'\\'))
}

/// The fast path of `jsonb @> jsonb` for two objects. Returns `None` if the general implementation must handle the case.
pub(crate) fn contains(document: &str, pattern: &str) -> Option<bool> {
    /// The document is scanned for each field of the pattern.
    const MAX_FIELDS: usize = 8;

    let mut rest = pattern.strip_prefix('{').filter(|_| document.starts_with('{'))?;
    for _ in 0..=MAX_FIELDS {
        if rest == "}" {
            return Some(true);
        }

        let (name, after_name) = split_value(rest)?;
        let (pattern_value, after_value) = split_value(after_name.strip_prefix(": ")?)?;
        let Some(field_value) = find_field(document, name.strip_prefix('"')?.strip_suffix('"')?)? else {
            return Some(false);
        };
        if field_value != pattern_value {
            // Different texts may still match: a container may hold the wanted one, and 1.0 equals 1.
            let has_fraction = |value: &str| !value.starts_with('"') && value.contains('.');
            return (!pattern_value.starts_with(['{', '['])
                && !has_fraction(field_value)
                && !has_fraction(pattern_value))
            .then_some(false);
        }
        rest = after_value.strip_prefix(", ").unwrap_or(after_value);
    }
    None
}

/// The text of a field's value; `Some(None)` if the object has no such field.
fn find_field<'a>(document: &'a str, key: &str) -> Option<Option<&'a str>> {
    if needs_escapes(key) {
        return None;
    }

    let mut rest = document.strip_prefix('{')?;
    while rest != "}" {
        let (name, after_name) = split_value(rest)?;
        let (value, after_value) = split_value(after_name.strip_prefix(": ")?)?;
        if name.strip_prefix('"')?.strip_suffix('"')? == key {
            return Some(Some(value));
        }
        rest = after_value.strip_prefix(", ").unwrap_or(after_value);
    }
    Some(None)
}
