//! Collation keys of whole values: texts, `jsonb`, and the arrays and rows that contain them.

use rupg_common::Result;
use rupg_types::{Record, Value, oid};

use crate::{
    collation::{Collator, KEY_FUNCTION},
    functions::native::json::unescape,
    interrupt,
    node::Expr,
};

/// How a [`Value::Text`] of some type is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TextComparison {
    Plain,
    /// `character`: trailing blanks do not count.
    Padded,
    /// `citext`: the case of letters does not count.
    Caseless,
    /// `jsonb`: the collation applies to the strings and the keys within the value.
    Jsonb,
}

impl TextComparison {
    /// Returns the form of the texts in a built-in type, or in a domain or an array over one.
    pub(crate) fn for_type(type_oid: u32) -> Self {
        match scalar_type(type_oid) {
            oid::BPCHAR => TextComparison::Padded,
            oid::JSONB => TextComparison::Jsonb,
            _ => TextComparison::Plain,
        }
    }
}

/// Computes the replacement of a text from its collator and its form.
type TextMapping<'a> = &'a dyn Fn(Collator, &str, TextComparison) -> Result<Value>;

impl Collator {
    /// Builds the expression that replaces each text in the value of `operand` with its [`Collator::key`].
    pub fn key_of(self, operand: Expr) -> Expr {
        let result_type = key_type(operand.ty);
        self.make_call(KEY_FUNCTION, vec![operand], result_type)
    }

    /// Replaces each text within a value with its [`Collator::key`]. The result has the type [`key_type`], and compares
    /// bytewise as the value does under the collation. Fails like [`interrupt::allocate`].
    pub(crate) fn to_sort_key_value(self, value: &Value, form: TextComparison) -> Result<Value> {
        let key = |collator: Collator, text: &str, form| match form {
            TextComparison::Jsonb => collator.with_prefix(text, form).map(Value::Text),
            TextComparison::Padded => collator.checked_key(text.trim_end_matches(' ')).map(Value::Bytea),
            TextComparison::Caseless => collator.checked_key(&fold_case(text)).map(Value::Bytea),
            TextComparison::Plain => collator.checked_key(text).map(Value::Bytea),
        };
        self.map_collated_texts(value, form, &key, key_type)
    }

    /// Puts the sort key in hexadecimal digits and a blank before each text within a value. The results keep their
    /// type, and their bytes have the order of the collation. [`Collator::strip_key_prefixes`] restores the value.
    pub(crate) fn add_key_prefixes(self, value: &Value, form: TextComparison) -> Result<Value> {
        self.map_collated_texts(
            value,
            form,
            &|collator, text, form| collator.with_prefix(text, form).map(Value::Text),
            |type_oid| type_oid,
        )
    }

    /// Undoes [`Collator::add_key_prefixes`].
    pub(crate) fn strip_key_prefixes(self, value: &Value, form: TextComparison) -> Result<Value> {
        let rest = |text: &str| text.split_once(' ').map_or(text, |(_, rest)| rest).to_owned();
        let change = |_: Collator, text: &str, form| match form {
            TextComparison::Jsonb => {
                map_json_strings(text, |literal| Ok(format!("\"{}", rest(literal)))).map(Value::Text)
            }
            _ => Ok(Value::Text(rest(text))),
        };
        self.map_collated_texts(value, form, &change, |type_oid| type_oid)
    }

    fn with_prefix(self, text: &str, form: TextComparison) -> Result<String> {
        let key = match form {
            TextComparison::Plain => self.sort_key(text),
            TextComparison::Padded => self.sort_key(text.trim_end_matches(' ')),
            TextComparison::Caseless => self.sort_key(&fold_case(text)),
            TextComparison::Jsonb => {
                let prefixed = |literal: &str| {
                    with_hex_key(&self.sort_key(&unescape(&literal[1..literal.len() - 1]))?, &literal[1..])
                };
                return map_json_strings(text, |literal| Ok(format!("\"{}", prefixed(literal)?)));
            }
        };
        with_hex_key(&key?, text)
    }

    /// Returns a value with `change` applied to each of its texts that has a collator. `changed_type` gives the new
    /// types of the fields of rows.
    fn map_collated_texts(
        self,
        value: &Value,
        form: TextComparison,
        change: TextMapping<'_>,
        changed_type: fn(u32) -> u32,
    ) -> Result<Value> {
        interrupt::step(16)?;
        Ok(match value {
            Value::Text(text) => change(self, text, form)?,
            Value::Array(array) => {
                interrupt::allocate(crate::functions::value::value_bytes(value))?;
                let mut array = array.clone();
                for element in array.values.iter_mut().flatten() {
                    *element = self.map_collated_texts(element, form, change, changed_type)?;
                }
                Value::Array(array)
            }
            Value::Record(row) => {
                let mut row = Record::clone(row);
                for (at, (field_type, field)) in row.types.iter_mut().zip(&mut row.values).enumerate() {
                    let collator = match self.field_collators() {
                        Some(fields) => fields.get(at).copied().flatten(),
                        None => has_database_collation(*field_type).then_some(self),
                    };
                    if let Some(collator) = collator {
                        *field = collator.map_collated_texts(
                            field,
                            TextComparison::for_type(*field_type),
                            change,
                            changed_type,
                        )?;
                        *field_type = changed_type(*field_type);
                    }
                }
                Value::Record(Box::new(row))
            }
            other => other.clone(),
        })
    }
}

/// Returns a text in lower case, as `citext` compares it.
fn fold_case(text: &str) -> String {
    text.chars().map(|letter| letter.to_lowercase().next().unwrap_or(letter)).collect()
}

/// Returns `key` in hexadecimal digits, a blank, and `text`.
fn with_hex_key(key: &[u8], text: &str) -> Result<String> {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let length = 2 * key.len() + 1 + text.len();
    interrupt::allocate(length)?;
    let mut all = String::with_capacity(length);
    for byte in key {
        interrupt::step(1)?;
        all.extend([byte >> 4, byte & 15].map(|digit| char::from(DIGITS[usize::from(digit)])));
    }
    Ok(all + " " + text)
}

/// Returns a JSON text with `change` applied to each of its string literals, quotes included.
fn map_json_strings(json: &str, change: impl Fn(&str) -> Result<String>) -> Result<String> {
    let mut changed = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(start) = rest.find('"') {
        // The opening quote counts as escaped, so that it does not close the string.
        let mut is_escaped = true;
        let is_closing = |byte: u8| {
            let was_escaped = is_escaped;
            is_escaped = !was_escaped && byte == b'\\';
            !was_escaped && byte == b'"'
        };
        let Some(length) = rest[start..].bytes().position(is_closing) else { break };

        changed.extend([&rest[..start], &change(&rest[start..=start + length])?]);
        rest = &rest[start + length + 1..];
    }
    Ok(changed + rest)
}

/// Returns the base type of a type, or of its elements if it is an array.
pub(crate) fn scalar_type(type_oid: u32) -> u32 {
    let base = crate::catalog::types::base_type(type_oid);
    Some(crate::catalog::types::element_type(base))
        .filter(|element| *element != 0)
        .map_or(base, crate::catalog::types::base_type)
}

/// Returns true for `record` and composite types.
pub(crate) fn is_row(type_oid: u32) -> bool {
    crate::catalog::types::is_row_type(type_oid)
}

/// Returns true if a field of this type, in a row of which nothing else is known, has the database's collation.
fn has_database_collation(type_oid: u32) -> bool {
    let scalar = scalar_type(type_oid);
    matches!(scalar, oid::TEXT | oid::VARCHAR | oid::BPCHAR | oid::JSONB) || is_row(scalar)
}

/// Returns the type of the results of [`Collator::to_sort_key_value`] for values of the type `type_oid`.
pub(crate) fn key_type(type_oid: u32) -> u32 {
    let scalar = scalar_type(type_oid);
    match (scalar != crate::catalog::types::base_type(type_oid), is_row(scalar)) {
        _ if scalar == oid::JSONB => crate::catalog::types::base_type(type_oid),
        (false, false) => oid::BYTEA,
        (false, true) => oid::RECORD,
        (true, false) => oid::BYTEA_ARRAY,
        (true, true) => oid::RECORD_ARRAY,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_can_be_removed_from_each_string_of_a_document() {
        let collator = Collator::of_stored("icu:deterministic:en").unwrap();
        let document = Value::text(r#"{"": ["a b", "\\", "\"ä\" ", 1], "k": null}"#);
        let prefixed = collator.add_key_prefixes(&document, TextComparison::Jsonb).unwrap();
        assert!(
            prefixed != document && crate::functions::native::json::check_syntax(prefixed.as_str().unwrap()).is_ok()
        );
        assert_eq!(collator.strip_key_prefixes(&prefixed, TextComparison::Jsonb).unwrap(), document);
    }
}
