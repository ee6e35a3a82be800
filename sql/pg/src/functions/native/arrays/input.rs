//! The input functions of arrays, rows, ranges and multiranges (manual, 8.15.6, 8.16.6 and 8.17.5).
//!
//! They only split the text. Each part goes back to [`kernel::input`], which knows all types and their costs.

use rupg_common::{Error, Result};
use rupg_func::{Call, Session};
use rupg_types::{RANGE_EMPTY, RANGE_LB_INC, RANGE_UB_INC, Range, Record, TypeError, Value, oid};

use super::{ELEMENT_BYTES, multirange_of};
use crate::{
    catalog,
    functions::native::{self, Cost},
    interrupt, kernel,
};

/// The `pg_proc.oid` of `int4range(integer, integer, text)`, whose kernel makes a range of any type.
const RANGE_CONSTRUCTOR: u32 = 3841;

/// Parses the text form of a value that has parts. Returns `None` for any other type, and for a domain.
pub(crate) fn input(type_oid: u32, text: &str, type_mod: i32, session: &dyn Session) -> Result<Option<Value>> {
    let Some(row) = catalog::type_of(type_oid) else { return Ok(None) };
    let value = if row.is_array() && !matches!(type_oid, oid::INT2VECTOR | oid::OIDVECTOR) {
        array(row.element, text, type_mod, session)?
    } else if let Some(relation) = row.relation().and_then(|_| catalog::fields(type_oid)) {
        record(&relation, text, session)?
    } else if let Some(definition) = row.range() {
        range(type_oid, definition.subtype, text, session)?
    } else if let Some(range_type) = row.multirange_of() {
        multirange(type_oid, range_type, text, session)?
    } else {
        return Ok(None);
    };
    Ok(Some(value))
}

fn part(type_oid: u32, text: &str, type_mod: i32, session: &dyn Session) -> Result<Value> {
    interrupt::allocate(4 * ELEMENT_BYTES + text.len())?;
    match type_oid {
        // These make the longest arrays, and need no lookups.
        oid::TEXT => Ok(Value::text(text)),
        oid::INT2 | oid::INT4 | oid::INT8 | oid::FLOAT4 | oid::FLOAT8 | oid::UUID
            if let Some(value) = kernel::plain_input(type_oid, text) =>
        {
            value
        }
        _ => kernel::input(type_oid, text, type_mod, session),
    }
}

fn array(element_type: u32, text: &str, type_mod: i32, session: &dyn Session) -> Result<Value> {
    let delimiter = kernel::type_row(element_type).map_or(b',', |row| row.delim);
    interrupt::allocate(2 * (element_count(text, delimiter)? * ELEMENT_BYTES + text.len()))?;

    // The parser passes on only errors of its own type.
    let mut failure = None;
    let array = rupg_types::array_in(text, delimiter, session.array_nulls(), |item| {
        part(element_type, item, type_mod, session).map_err(|error| {
            let sqlstate = failure.insert(error).state();
            TypeError { sqlstate, message: String::new(), detail: None, hint: None, context: None }
        })
    });
    match failure {
        Some(error) => Err(error),
        None => Ok(Value::Array(Box::new(array?))),
    }
}

/// Returns how many elements an array literal has at most.
fn element_count(text: &str, delimiter: u8) -> Result<usize> {
    let mut count = 1;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for piece in text.as_bytes().chunks(crate::text_buffer::PIECE_BYTES) {
        interrupt::step(piece.len())?;
        for &byte in piece {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = true,
                b'"' => is_quoted = !is_quoted,
                _ => count += usize::from(byte == delimiter && !is_quoted),
            }
        }
    }
    Ok(count)
}

fn record(relation: &catalog::Relation, text: &str, session: &dyn Session) -> Result<Value> {
    let malformed = |detail: &str| {
        pg_error!(INVALID_TEXT_REPRESENTATION, "malformed record literal: \"{text}\"").with_detail(detail)
    };
    let is_space = |letter: char| letter.is_ascii_whitespace() || letter == '\x0b';
    interrupt::allocate(2 * text.len())?;
    let mut rest =
        text.trim_start_matches(is_space).strip_prefix('(').ok_or_else(|| malformed("Missing left parenthesis."))?;

    let mut values = Vec::with_capacity(relation.columns.len());
    for column in &relation.columns {
        if !values.is_empty() {
            rest = rest.strip_prefix(',').ok_or_else(|| malformed("Too few columns."))?;
        }
        if rest.starts_with([',', ')']) {
            values.push(Value::Null);
            continue;
        }
        let field = take_field(&mut rest).ok_or_else(|| malformed("Unexpected end of input."))?;
        values.push(part(column.ty, &field, column.typmod, session)?);
    }

    let rest = rest.strip_prefix(')').ok_or_else(|| malformed("Too many columns."))?;
    if !rest.chars().all(is_space) {
        return Err(malformed("Junk after right parenthesis."));
    }
    let types = relation.columns.iter().map(|column| column.ty).collect();
    Ok(Value::Record(Box::new(Record::new(types, values))))
}

/// Takes a field of a row literal from the start of `rest`, and removes its quoting. Returns `None` if it has no end.
fn take_field(rest: &mut &str) -> Option<String> {
    let mut field = String::new();
    let mut is_quoted = false;
    loop {
        let is_special = |byte: u8| matches!(byte, b'"' | b'\\') || (!is_quoted && matches!(byte, b',' | b')'));
        let (plain, special) = rest.split_at(rest.bytes().position(is_special)?);
        field.push_str(plain);

        let mut letters = special.chars();
        match letters.next()? {
            '\\' => field.push(letters.next()?),
            '"' if is_quoted && letters.as_str().starts_with('"') => field.push(letters.next()?),
            '"' => is_quoted = !is_quoted,
            _ => {
                *rest = special;
                return Some(field);
            }
        }
        *rest = letters.as_str();
    }
}

fn range(type_oid: u32, subtype: u32, text: &str, session: &dyn Session) -> Result<Value> {
    interrupt::allocate(2 * text.len())?;
    let parsed = rupg_types::range_parse(text)?;
    if parsed.flags & RANGE_EMPTY != 0 {
        return Ok(Value::Range(Box::new(Range::empty())));
    }

    let bound = |text: Option<String>| text.map_or(Ok(Value::Null), |text| part(subtype, &text, -1, session));
    let opening = if parsed.flags & RANGE_LB_INC == 0 { '(' } else { '[' };
    let closing = if parsed.flags & RANGE_UB_INC == 0 { ')' } else { ']' };
    let arguments = [bound(parsed.lower)?, bound(parsed.upper)?, Value::Text(String::from_iter([opening, closing]))];

    kernel::register_type(type_oid);
    let call = Call { session, args: &[subtype, subtype, oid::TEXT], ret: type_oid, variadic: false, want: None };
    native::borrowed(RANGE_CONSTRUCTOR).costing(Cost::Linear(1)).call(&call, &arguments)
}

fn multirange(type_oid: u32, range_type: u32, text: &str, session: &dyn Session) -> Result<Value> {
    let mut ranges = Vec::new();
    rupg_types::multirange_parse(text, |text| {
        if ranges.len() == ranges.capacity() {
            interrupt::allocate(2 * size_of_val(&ranges[..]))?;
        }
        if let Value::Range(range) = part(range_type, text, -1, session)? {
            ranges.push(*range);
        }
        Ok::<(), Error>(())
    })?;
    multirange_of(type_oid, ranges)
}
