//! The extension `hstore`: a type that maps text keys to values, each of which is a text or NULL.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::Peekable,
    str::Chars,
};

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_types::{Array, ArrayDim, Record, Recv, Value, oid};

use super::{
    Extension,
    base_type::{BaseType, forms},
    make_array, push_hex, text_argument,
};
use crate::{functions::value::value_bytes, interrupt};

pub(super) const EXTENSION: Extension = Extension {
    name: "hstore",
    version: "1.8",
    comment: "data type for storing sets of (key, value) pairs",
    script: include_str!("hstore.sql"),
    types: &[BaseType {
        name: "hstore",
        is_text: false,
        input: |text| Ok(Hstore::parse(text)?.output()),
        receive,
        send,
        sort_key,
        canonical: |text| Ok(text.to_owned()),
        modifier: None,
        casts_from: &[(oid::TEXT_ARRAY, |value| from_array(std::slice::from_ref(value)))],
        casts_to: &[
            (oid::JSON, |value| to_json(std::slice::from_ref(value), oid::JSON, false)),
            (oid::JSONB, |value| to_json(std::slice::from_ref(value), oid::JSONB, false)),
        ],
    }],
    functions: &[
        ("hstore_fetch", |_, given| {
            Ok(text_or_null(hstore_argument(given, 0)?.get(text_argument(given, 1)).flatten()))
        }),
        ("hstore_fetch_many", fetch_many),
        ("hstore_exists", |_, given| {
            Ok(Value::Bool(hstore_argument(given, 0)?.get(text_argument(given, 1)).is_some()))
        }),
        ("hstore_defined", |_, given| {
            Ok(Value::Bool(hstore_argument(given, 0)?.get(text_argument(given, 1)).flatten().is_some()))
        }),
        ("hstore_exists_any", |_, given| Ok(Value::Bool(keys_present(given)?.contains(&true)))),
        ("hstore_exists_all", |_, given| Ok(Value::Bool(!keys_present(given)?.contains(&false)))),
        ("hstore_slice", |_, given| {
            let named = key_set(given)?;
            filter_pairs(given, |key, _| named.contains(key))
        }),
        ("hstore_delete", |_, given| filter_pairs(given, |key, _| key != text_argument(given, 1))),
        ("hstore_delete_keys", |_, given| {
            let named = key_set(given)?;
            filter_pairs(given, |key, _| !named.contains(key))
        }),
        ("hstore_delete_pairs", |_, given| {
            let gone = hstore_argument(given, 1)?;
            filter_pairs(given, |key, value| gone.get(key) != Some(value))
        }),
        ("hstore_concat", |_, given| {
            Hstore::from_pairs(hstore_argument(given, 1)?.iter().chain(hstore_argument(given, 0)?.iter()))?.to_value()
        }),
        ("hstore_contains", |_, given| {
            Ok(Value::Bool(hstore_argument(given, 0)?.contains(&hstore_argument(given, 1)?)))
        }),
        ("hstore_contained", |_, given| {
            Ok(Value::Bool(hstore_argument(given, 1)?.contains(&hstore_argument(given, 0)?)))
        }),
        ("hstore_from_text", |_, given| {
            let [key, value] = [0, 1].map(|at| given.get(at).and_then(Value::as_str));
            key.map_or(Ok(Value::Null), |key| Hstore::from_pairs([(key, value)])?.to_value())
        }),
        ("hstore_from_array", |_, given| from_array(given)),
        ("hstore_from_arrays", from_arrays),
        ("hstore_from_record", from_record),
        ("hstore_populate_record", populate_record),
        ("hstore_json", |call, given| to_json(given, call.ret, false)),
        ("hstore_json_loose", |call, given| to_json(given, call.ret, true)),
        ("hstore_to_array", |_, given| to_array_or_matrix(given, false)),
        ("hstore_to_matrix", |_, given| to_array_or_matrix(given, true)),
        ("hstore_keys", |_, given| Ok(make_array(hstore_argument(given, 0)?.iter().map(|(key, _)| Value::text(key))))),
        ("hstore_values", |_, given| {
            Ok(make_array(hstore_argument(given, 0)?.iter().map(|(_, value)| text_or_null(value))))
        }),
        ("hstore_each", |_, given| {
            let row = |values| Value::Record(Box::new(Record::new(vec![oid::TEXT; 2], values)));
            Ok(make_array(
                hstore_argument(given, 0)?.iter().map(|(key, value)| row(vec![Value::text(key), text_or_null(value)])),
            ))
        }),
    ],
    ..Extension::EMPTY
};

/// The steps that it takes to find the place of a key.
const STEPS_PER_PAIR: usize = 16;

/// The pairs in PostgreSQL's order: by the length of the key, then by its bytes.
#[derive(Default)]
struct Hstore(BTreeMap<(usize, String), Option<String>>);

impl Hstore {
    fn from_pairs<'a>(all: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Result<Self> {
        let mut pairs = Hstore::default();
        all.into_iter().try_for_each(|(key, value)| pairs.add(key.to_owned(), value.map(str::to_owned)))?;
        Ok(pairs)
    }

    /// Adds a pair, unless the key is there already.
    fn add(&mut self, key: String, value: Option<String>) -> Result<()> {
        interrupt::step(STEPS_PER_PAIR)?;
        self.0.entry((key.len(), key)).or_insert(value);
        Ok(())
    }

    fn iter(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0.iter().map(|((_, key), value)| (key.as_str(), value.as_deref()))
    }

    fn get(&self, key: &str) -> Option<Option<&str>> {
        self.0.get(&(key.len(), key.to_owned())).map(Option::as_deref)
    }

    fn contains(&self, other: &Hstore) -> bool {
        other.iter().all(|(key, value)| self.get(key) == Some(value))
    }

    fn output(&self) -> String {
        output_pairs(&Vec::from_iter(self.iter()))
    }

    fn to_value(&self) -> Result<Value> {
        interrupt::allocate(self.0.len() * size_of::<(&str, Option<&str>)>())?;
        Ok(Value::Text(self.output()))
    }

    /// Parses `key => value, …`. Fails with 42601 for a syntax error.
    fn parse(text: &str) -> Result<Self> {
        let mut reader = HstoreParser { rest: text.chars().peekable(), length: text.len() };
        let mut pairs = Hstore::default();
        while let Some(first) = reader.skip_blanks() {
            if first == '=' {
                return Err(reader.syntax_error());
            }

            let key = reader.read_key_or_value('=')?;
            reader.skip_blanks();
            reader.expect('=')?;
            reader.expect('>')?;

            let is_quoted = reader.skip_blanks() == Some('"');
            let value = reader.read_key_or_value(',')?;
            let is_null = !is_quoted && value.eq_ignore_ascii_case("null");
            pairs.add(key, (!is_null).then_some(value))?;

            if reader.skip_blanks().is_some() {
                reader.expect(',')?;
            }
        }
        Ok(pairs)
    }
}

/// Returns the text form of pairs that are in the order of [`Hstore`].
fn output_pairs(pairs: &[(&str, Option<&str>)]) -> String {
    const PUNCTUATION: &str = r#"""=>NULL, "#;
    let length = pairs.iter().map(|(key, value)| key.len() + value.map_or(0, str::len) + PUNCTUATION.len()).sum();

    let mut out = String::with_capacity(length);
    for (key, value) in pairs {
        if !out.is_empty() {
            out.push_str(", ");
        }
        push_quoted(key, &mut out);
        out.push_str("=>");
        match value {
            Some(value) => push_quoted(value, &mut out),
            None => out.push_str("NULL"),
        }
    }
    out
}

fn push_quoted(text: &str, out: &mut String) {
    out.push('"');
    if text.contains('"') || text.contains('\\') {
        out.push_str(&text.replace('\\', "\\\\").replace('"', "\\\""));
    } else {
        out.push_str(text);
    }
    out.push('"');
}

struct HstoreParser<'a> {
    rest: Peekable<Chars<'a>>,
    /// The length of the whole input, in bytes.
    length: usize,
}

impl HstoreParser<'_> {
    /// Skips whitespace and peeks at the next character.
    fn skip_blanks(&mut self) -> Option<char> {
        while self.rest.next_if(char::is_ascii_whitespace).is_some() {}
        self.rest.peek().copied()
    }

    /// Builds a syntax error (42601).
    fn syntax_error(&mut self) -> Error {
        let at = self.length - self.rest.clone().map(char::len_utf8).sum::<usize>();
        let near = self.rest.peek().map(|next| format!("syntax error in hstore, near \"{next}\" at position {at}"));
        Error::new(
            SqlState::SYNTAX_ERROR,
            near.unwrap_or_else(|| "syntax error in hstore: unexpected end of string".to_owned()),
        )
    }

    fn expect(&mut self, expected: char) -> Result<()> {
        self.rest.next_if_eq(&expected).map(drop).ok_or_else(|| self.syntax_error())
    }

    /// Reads a key or a value. It is either double-quoted, or ends before whitespace or the character `end`.
    fn read_key_or_value(&mut self, end: char) -> Result<String> {
        let is_quoted = self.rest.next_if_eq(&'"').is_some();
        let mut word = String::new();
        loop {
            interrupt::step(1)?;
            let ends = self.rest.peek().is_none_or(|next| *next == end || next.is_ascii_whitespace());
            if ends && !is_quoted && !word.is_empty() {
                return Ok(word);
            }

            let letter = match self.rest.next() {
                Some('"') if is_quoted => return Ok(word),
                Some('\\') => self.rest.next(),
                other => other,
            };
            word.push(letter.ok_or_else(|| self.syntax_error())?);
        }
    }
}

fn null_key_error() -> Error {
    pg_error!(NULL_VALUE_NOT_ALLOWED, "null value not allowed for hstore key")
}

/// Decodes the binary format: the number of pairs, then each key and value prefixed with its length. NULL has the
/// length -1.
fn receive(bytes: &mut Recv<'_>) -> Result<String> {
    let count = bytes.u32()?;
    let mut pairs = Vec::new();
    for _ in 0..count {
        pairs.push((receive_text(bytes)?.ok_or_else(null_key_error)?, receive_text(bytes)?));
    }

    pairs.sort_by_key(|(key, _)| (key.len(), *key));
    pairs.dedup_by_key(|(key, _)| *key);
    Ok(output_pairs(&pairs))
}

fn receive_text<'a>(bytes: &mut Recv<'a>) -> Result<Option<&'a str>> {
    let Ok(length) = usize::try_from(bytes.i32()?) else { return Ok(None) };
    Ok(Some(Recv::new(bytes.bytes(length)?).text()?))
}

fn send(text: &str) -> Result<Vec<u8>> {
    let pairs = Hstore::parse(text)?;
    let mut out = (pairs.0.len() as u32).to_be_bytes().to_vec();
    for part in pairs.iter().flat_map(|(key, value)| [Some(key), value]) {
        out.extend(part.map_or(-1, |part| part.len() as i32).to_be_bytes());
        out.extend(part.unwrap_or_default().bytes());
    }
    Ok(out)
}

/// Returns a text that sorts as PostgreSQL sorts the hstore: by all keys and values concatenated, then by the number of
/// pairs, then by the length of each key and value.
fn sort_key(text: &str) -> Result<String> {
    let pairs = Hstore::parse(text)?;
    let parts = || pairs.iter().flat_map(|(key, value)| [Some(key), value]);

    let mut key = String::with_capacity(text.len() + 20 * pairs.0.len() + 9);
    key.extend(parts().flatten());
    key.push('\0');
    push_hex(pairs.0.len() as u32, &mut key);
    for part in parts() {
        push_hex(part.map_or(0, str::len) as u32, &mut key);
        key.push(if part.is_none() { '1' } else { '0' });
    }
    Ok(key)
}

/// Evaluates `container[key]`, or with `assigned` the container after an assignment to it.
pub(crate) fn subscript(container: &Value, key: &Value, assigned: Option<&Value>) -> Result<Value> {
    let old = Hstore::parse(container.as_str().unwrap_or_default())?;
    match (key.as_str(), assigned) {
        (key, None) => Ok(text_or_null(key.and_then(|key| old.get(key).flatten()))),
        (Some(key), Some(new)) => {
            interrupt::allocate(4 * [container, new].map(value_bytes).iter().sum::<usize>())?;
            Hstore::from_pairs([(key, new.as_str())].into_iter().chain(old.iter()))?.to_value()
        }
        (None, Some(_)) => Err(pg_error!(NULL_VALUE_NOT_ALLOWED, "hstore subscript in assignment must not be null")),
    }
}

fn hstore_argument(arguments: &[Value], at: usize) -> Result<Hstore> {
    Hstore::parse(text_argument(arguments, at))
}

fn text_or_null(text: Option<&str>) -> Value {
    text.map_or(Value::Null, Value::text)
}

fn array_at(arguments: &[Value], at: usize) -> Option<&Array<Value>> {
    if let Some(Value::Array(array)) = arguments.get(at) { Some(array) } else { None }
}

/// The elements of an argument of type `text[]`.
fn text_array_argument(arguments: &[Value], at: usize) -> impl Iterator<Item = Option<&str>> {
    array_at(arguments, at).into_iter().flat_map(|array| &array.values).map(|value| value.as_ref()?.as_str())
}

/// Takes an hstore and an array of keys as `arguments`, and returns for each key whether the hstore contains it.
fn keys_present(arguments: &[Value]) -> Result<Vec<bool>> {
    let pairs = hstore_argument(arguments, 0)?;
    let is_present = |key| interrupt::step(STEPS_PER_PAIR).map(|()| pairs.get(key).is_some());
    text_array_argument(arguments, 1).flatten().map(is_present).collect()
}

/// Returns the keys in the second argument, which is an array.
fn key_set(arguments: &[Value]) -> Result<BTreeSet<&str>> {
    let mut keys = BTreeSet::new();
    for key in text_array_argument(arguments, 1).flatten() {
        interrupt::step(STEPS_PER_PAIR)?;
        keys.insert(key);
    }
    Ok(keys)
}

fn filter_pairs(arguments: &[Value], keep: impl Fn(&str, Option<&str>) -> bool) -> Result<Value> {
    Hstore::from_pairs(hstore_argument(arguments, 0)?.iter().filter(|(key, value)| keep(key, *value)))?.to_value()
}

fn fetch_many(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let pairs = hstore_argument(arguments, 0)?;
    let dims = array_at(arguments, 1).map(|keys| keys.dims.clone()).unwrap_or_default();
    let fetch = |key: Option<&str>| interrupt::step(STEPS_PER_PAIR).map(|()| pairs.get(key?).flatten());
    let found = text_array_argument(arguments, 1).map(fetch).collect::<Result<Vec<_>>>()?;

    // A key may be asked for many times.
    interrupt::allocate(found.iter().flatten().map(|value| value.len()).sum())?;
    let values = found.into_iter().map(|value| value.map(Value::text)).collect();
    Ok(Value::Array(Box::new(Array { dims, values })))
}

fn to_array_or_matrix(arguments: &[Value], in_rows: bool) -> Result<Value> {
    let mut result = make_array(
        hstore_argument(arguments, 0)?.iter().flat_map(|(key, value)| [Value::text(key), text_or_null(value)]),
    );
    if in_rows
        && let Value::Array(array) = &mut result
        && let [only] = array.dims[..]
    {
        array.dims = vec![ArrayDim { len: only.len / 2, ..only }, ArrayDim { len: 2, ..only }];
    }
    Ok(result)
}

fn array_shape_error(message: &str) -> Result<Value> {
    Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message))
}

fn pairs_to_value<'a>(all: impl Iterator<Item = (Option<&'a str>, Option<&'a str>)>) -> Result<Value> {
    let all = all.map(|(key, value)| Ok((key.ok_or_else(null_key_error)?, value)));
    Hstore::from_pairs(all.collect::<Result<Vec<_>>>()?)?.to_value()
}

fn from_array(arguments: &[Value]) -> Result<Value> {
    match array_at(arguments, 0).map_or(&[][..], |array| &array.dims) {
        [only] if only.len % 2 != 0 => array_shape_error("array must have even number of elements"),
        [_, columns] if columns.len != 2 => array_shape_error("array must have two columns"),
        [_, _, _, ..] => array_shape_error("wrong number of array subscripts"),
        _ => pairs_to_value(
            text_array_argument(arguments, 0).step_by(2).zip(text_array_argument(arguments, 0).skip(1).step_by(2)),
        ),
    }
}

fn from_arrays(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let Some(keys) = array_at(arguments, 0) else { return Ok(Value::Null) };
    let values = array_at(arguments, 1).unwrap_or(keys);
    if keys.dims.len().max(values.dims.len()) > 1 {
        return array_shape_error("wrong number of array subscripts");
    }
    if keys.dims != values.dims {
        return array_shape_error("arrays must have same bounds");
    }
    pairs_to_value(
        text_array_argument(arguments, 0).zip(text_array_argument(arguments, 1).chain(std::iter::repeat(None))),
    )
}

/// Converts an hstore to JSON. With `loose`, `t` and `f` become booleans, and valid JSON numbers become numbers.
fn to_json(arguments: &[Value], result_type: u32, loose: bool) -> Result<Value> {
    let quoted = |text: &str| {
        let mut out = String::new();
        rupg_types::json_escape(text, &mut out);
        out
    };
    let is_number = |text: &str| {
        text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte)) && rupg_types::json_in(text).is_ok()
    };

    let pair = |(key, value): (&str, Option<&str>)| {
        // A control character takes six bytes.
        interrupt::allocate(size_of::<String>() + 6 * (key.len() + value.map_or(0, str::len)))?;
        let value = match value {
            None => "null".to_owned(),
            Some(truth @ ("t" | "f")) if loose => (truth == "t").to_string(),
            Some(number) if loose && is_number(number) && result_type == oid::JSONB => rupg_types::jsonb_in(number)?,
            Some(number) if loose && is_number(number) => number.to_owned(),
            Some(other) => quoted(other),
        };
        interrupt::allocate(value.len())?;
        Ok(format!("{}: {value}", quoted(key)))
    };

    // The keys of `jsonb` have the same order.
    let members = hstore_argument(arguments, 0)?.iter().map(pair).collect::<Result<Vec<_>>>()?;
    interrupt::allocate(2 * members.iter().map(String::len).sum::<usize>())?;
    Ok(Value::Text(format!("{{{}}}", members.join(", "))))
}

/// Returns the first argument as a row, with the name and type modifier of each field. NULL yields a row of NULLs.
/// Fails with 42804 for a non-row.
fn record_argument(call: &Call<'_>, arguments: &[Value]) -> Result<(Record, Vec<(String, i32)>)> {
    let relation = call.args.first().and_then(|argument_type| crate::catalog::fields(*argument_type));
    let columns = Vec::from_iter(relation.iter().flat_map(|relation| &relation.columns));
    let record = match (arguments.first(), &relation) {
        (Some(Value::Record(record)), _) => Record::clone(record),
        (_, Some(_)) => Record::new(columns.iter().map(|column| column.ty).collect(), vec![Value::Null; columns.len()]),
        _ => pg_bail!(DATATYPE_MISMATCH, "first argument must be a rowtype"),
    };

    let field = |at: usize| match (columns.get(at), record.names.as_ref().and_then(|names| names.get(at))) {
        (Some(column), _) => (column.name.clone(), column.typmod),
        (None, name) => (name.cloned().unwrap_or_else(|| format!("f{}", at + 1)), -1),
    };
    let fields = (0..record.values.len()).map(field).collect();
    Ok((record, fields))
}

fn from_record(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (record, fields) = record_argument(call, arguments)?;
    let mut pairs = Hstore::default();
    for ((field_type, value), (name, _)) in record.types.iter().zip(&record.values).zip(fields) {
        let (field_type, value) = crate::kernel::to_printable(*field_type, value, call.session);
        if value.is_null() {
            pairs.add(name, None)?;
            continue;
        }

        let mut out = Vec::new();
        crate::kernel::output(field_type, &value, call.session, &mut out)?;
        pairs.add(name, Some(String::from_utf8_lossy(&out).into_owned()))?;
    }
    pairs.to_value()
}

fn populate_record(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (mut record, fields) = record_argument(call, arguments)?;
    let pairs = hstore_argument(arguments, 1)?;
    if arguments.iter().all(Value::is_null) {
        return Ok(Value::Null);
    }
    for ((field_type, value), (name, type_mod)) in record.types.iter().zip(&mut record.values).zip(fields) {
        let Some(new) = pairs.get(&name) else { continue };
        *value = new.map_or(Ok(Value::Null), |new| forms::input(*field_type, new, type_mod, call.session))?;
        call.session.input_checks(*field_type, value)?.map_or(Ok(()), Err)?;
    }
    Ok(Value::Record(Box::new(record)))
}
