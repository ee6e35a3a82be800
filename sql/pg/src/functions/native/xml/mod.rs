//! XML. rupg decides whether a text is well-formed, with the messages of libxml2.
//!
//! That check is linear for ordinary documents. But it compares each pair of an element's attributes, searches a list
//! for each namespace, expands entities, and goes on after an error to collect all messages. [`survey`] finds out
//! beforehand how much of that a text can cause. It never decides an answer.

mod entities;
mod survey;

use rupg_common::Result;
use rupg_func::{Call, Session};
use rupg_types::{Value, oid};

use self::survey::Survey;
use super::{Cost, Entry, Estimate};
use crate::{catalog::types, functions::value::value_bytes, interrupt, kernel};

pub(super) const ENTRIES: &[Entry] = &[
    Entry::cost(Cost::Constant, "xmlvalidate"),
    Entry::cost(Cost::Linear(2), "xml_out xml_send xmltotext xmlcomment"),
    Entry::cost(Cost::Linear(4), "xmlconcat2"),
    Entry::cost(Cost::Estimated(escaping), "xmltext"),
    Entry::cost(
        Cost::Estimated(checking),
        "xml_in xml_recv texttoxml xml_is_well_formed xml_is_well_formed_content xml_is_well_formed_document",
    ),
    Entry::cost(Cost::Checked, "xpath xpath_exists xmlexists"),
    Entry::cost(
        Cost::Checked,
        "cursor_to_xml cursor_to_xmlschema database_to_xml database_to_xml_and_xmlschema database_to_xmlschema
         query_to_xml query_to_xml_and_xmlschema query_to_xmlschema schema_to_xml schema_to_xml_and_xmlschema
         schema_to_xmlschema table_to_xml table_to_xml_and_xmlschema table_to_xmlschema",
    ),
];

fn checking(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    match arguments.first() {
        Some(Value::Text(text)) => Survey::of(text).estimate(),
        Some(Value::Bytea(bytes)) => {
            // Each stray byte becomes a control character, which is as malformed.
            let pieces = bytes.utf8_chunks();
            let text = String::from_iter(pieces.flat_map(|piece| {
                std::iter::once(piece.valid()).chain(std::iter::repeat_n("\u{1}", piece.invalid().len()))
            }));
            Survey::of(&text).estimate()
        }
        _ => Estimate::default(),
    }
}

/// Call it before rupg checks whether a text is well-formed. Fails like [`Cost::admit`].
pub(crate) fn admit_check(text: &str) -> Result<()> {
    Survey::of(text).estimate().admit()
}

/// Like [`admit_check`], if roxmltree then builds the text's tree. That has the same weaknesses, and is slower.
pub(crate) fn admit_tree(text: &str) -> Result<()> {
    const SLOWNESS: f64 = 4.0;
    /// A node is in a list that doubles.
    const NODE_BYTES: usize = 200;

    let Estimate { steps, bytes } = Survey::of(text).estimate();
    let nodes = text.matches('<').count() + text.matches('=').count();
    Estimate { steps: SLOWNESS * steps, bytes: bytes + (nodes * NODE_BYTES) as f64 }.admit()
}

/// Returns the memory that escaping a value takes, with the texts in it.
pub(crate) fn escaped_bytes(value: &Value) -> usize {
    /// A character becomes at most `&#x10FFFF;`, or `&quot;` if it has one byte.
    const GROWTH: usize = 5;
    /// The text of a value of a fixed size, with the tags of an element around it.
    const SMALL_BYTES: usize = 64;

    let length = match value {
        Value::Text(text) => {
            let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'<' | b'>' | b'&' | b'"');
            text.len() + GROWTH * text.bytes().filter(|byte| !is_plain(byte)).count()
        }
        Value::Array(array) => return array.values.iter().flatten().map(escaped_bytes).sum(),
        other => SMALL_BYTES + GROWTH * value_bytes(other),
    };
    // The buffer doubles, and is copied.
    3 * length
}

fn escaping(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    Estimate::of_bytes(arguments.iter().map(escaped_bytes).sum::<usize>() as f64)
}

/// Returns the text of a non-NULL value in XML. That of an attribute, for which `is_content` is false, is not yet escaped.
pub(crate) fn xml_text(type_oid: u32, value: &Value, is_content: bool, session: &dyn Session) -> Result<String> {
    // Each level of these doubles the quotes within it, which only our own output bounds.
    let has_quotes = |value: &Value| matches!(value, Value::Record(_) | Value::Range(_) | Value::Multirange(_));

    let (type_oid, value) = kernel::to_printable(type_oid, value, session);
    match &*value {
        Value::Array(array) if array.values.iter().flatten().next().is_some_and(has_quotes) => {
            let element_type = types::element_type(types::base_type(type_oid));
            let elements = array.values.iter().flatten().map(|element| xml_text(element_type, element, true, session));
            let elements = elements.collect::<Result<Vec<_>>>()?;
            interrupt::allocate(2 * elements.iter().map(String::len).sum::<usize>())?;
            Ok(elements.iter().flat_map(|text| ["<element>", text, "</element>"]).collect())
        }
        value if has_quotes(value) => {
            let mut text = Vec::new();
            kernel::output(type_oid, value, session, &mut text)?;
            interrupt::allocate(text.len())?;
            xml_text(oid::TEXT, &Value::text(String::from_utf8_lossy(&text)), is_content, session)
        }
        value => {
            interrupt::allocate(if type_oid == oid::XML { 2 * value_bytes(value) } else { escaped_bytes(value) })?;
            rupg_func::xml_value(type_oid, value, is_content, session)
        }
    }
}
