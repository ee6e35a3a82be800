//! The functions that take a regular expression (manual, 9.7.3). One kernel serves all forms of a function, since they
//! differ only in how many of its arguments they leave out.

use regexp::{Locale, Occurrence, Options, Pattern};
use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{Array, Value};

use super::{check, locale_of, operands, sql_error};
use crate::{
    functions::{collations::CharacterRules, native},
    interrupt,
};

/// The `pg_proc.oid` of `similar_to_escape(text, text)`.
const SIMILAR_TO_ESCAPE: u32 = 1986;

/// The arguments of a call.
struct Arguments<'a> {
    text: &'a str,
    source: &'a str,
    /// Those after the text and the pattern.
    rest: &'a [Value],
    locale: Locale,
}

impl<'a> Arguments<'a> {
    fn new(arguments: &'a [Value]) -> Result<Self> {
        let (written, rules) = CharacterRules::split_off(arguments);
        let (text, source) = operands(written)?;
        Ok(Arguments { text, source, rest: &written[2..], locale: locale_of(rules) })
    }

    /// Returns the integer with this index in `rest`, or `least` if there is none. Fails with 22023 if it is less.
    fn integer(&self, index: usize, name: &str, least: i32) -> Result<usize> {
        match self.rest.get(index) {
            Some(Value::Int4(number)) if *number < least => Err(invalid_parameter(name, *number)),
            Some(Value::Int4(number)) => Ok(*number as usize),
            _ => Ok(least as usize),
        }
    }

    /// Reads the parameters `start` and `N`, which come first in `rest`.
    fn occurrence(&self) -> Result<Occurrence> {
        let skipped_characters = self.integer(0, "start", 1)? - 1;
        Ok(Occurrence { skipped_characters, skipped_matches: self.integer(1, "n", 1)? - 1 })
    }

    fn text_at(&self, index: usize) -> &'a str {
        self.rest.get(index).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns the pattern with these flags, and whether `g` is among them.
    fn pattern(&self, flags: &str) -> Result<(Pattern<'a>, bool)> {
        let mut options = Options::new(self.locale);
        let mut is_global = false;
        for letter in flags.chars() {
            interrupt::step(1)?;
            match letter {
                'g' => is_global = true,
                _ => options = options.with_flag(letter).ok_or_else(|| invalid_flag(letter))?,
            }
        }
        Ok((Pattern { source: self.source, options, check }, is_global))
    }

    /// Returns the pattern with the flags at this index in `rest`, for a function that refuses `g`.
    fn local_pattern(&self, index: usize, function: &str) -> Result<Pattern<'a>> {
        let (pattern, is_global) = self.pattern(self.text_at(index))?;
        if is_global { Err(no_global_flag(function)) } else { Ok(pattern) }
    }

    fn group_text(&self, pattern: Pattern<'_>, occurrence: Occurrence, group: usize) -> Result<Value> {
        let Some(found) = pattern.find(self.text, occurrence, group).map_err(sql_error)? else {
            return Ok(Value::Null);
        };
        interrupt::allocate(found.len())?;
        Ok(Value::text(&self.text[found]))
    }
}

fn invalid_parameter(name: &str, number: i32) -> Error {
    pg_error!(INVALID_PARAMETER_VALUE, "invalid value for parameter \"{name}\": {number}")
}

fn invalid_flag(letter: char) -> Error {
    pg_error!(INVALID_PARAMETER_VALUE, "invalid regular expression option: \"{letter}\"")
}

fn no_global_flag(function: &str) -> Error {
    pg_error!(INVALID_PARAMETER_VALUE, "{function}() does not support the \"global\" option")
}

/// `substring(text FROM pattern)`.
pub(super) fn substring(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let arguments = Arguments::new(arguments)?;
    arguments.group_text(arguments.pattern("")?.0, Occurrence::FIRST, 1)
}

/// `substring(text SIMILAR pattern ESCAPE escape)`.
pub(super) fn substring_similar(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [text, similar @ ..] = arguments else { return Ok(Value::Null) };
    substring(call, &[text.clone(), native::body(SIMILAR_TO_ESCAPE).call(call, similar)?])
}

/// `regexp_like(text, pattern, flags)`.
pub(super) fn like(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let arguments = Arguments::new(arguments)?;
    arguments.local_pattern(0, "regexp_like")?.is_match(arguments.text).map(Value::Bool).map_err(sql_error)
}

/// `regexp_count(text, pattern, start, flags)`.
pub(super) fn count(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let arguments = Arguments::new(arguments)?;
    let skipped_characters = arguments.integer(0, "start", 1)? - 1;
    let pattern = arguments.local_pattern(1, "regexp_count")?;
    Ok(Value::Int4(pattern.count(arguments.text, skipped_characters).map_err(sql_error)? as i32))
}

/// `regexp_instr(text, pattern, start, N, endoption, flags, subexpr)`.
pub(super) fn instr(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let arguments = Arguments::new(arguments)?;
    let occurrence = arguments.occurrence()?;
    let wants_end = match arguments.integer(2, "endoption", 0)? {
        option @ 0..=1 => option == 1,
        other => return Err(invalid_parameter("endoption", other as i32)),
    };
    let group = arguments.integer(4, "subexpr", 0)?;

    let pattern = arguments.local_pattern(3, "regexp_instr")?;
    let found = pattern.find(arguments.text, occurrence, group).map_err(sql_error)?;
    let offset = found.map(|found| if wants_end { found.end } else { found.start });
    Ok(Value::Int4(offset.map_or(0, |offset| arguments.text[..offset].chars().count() as i32 + 1)))
}

/// `regexp_substr(text, pattern, start, N, flags, subexpr)`.
pub(super) fn substr(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let arguments = Arguments::new(arguments)?;
    let occurrence = arguments.occurrence()?;
    let group = arguments.integer(3, "subexpr", 0)?;
    arguments.group_text(arguments.local_pattern(2, "regexp_substr")?, occurrence, group)
}

/// `regexp_replace(text, pattern, replacement, flags)`, and the forms with `start` and `N` before the flags.
pub(super) fn replace(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let arguments = Arguments::new(arguments)?;
    if let Some(digit) = arguments.text_at(1).chars().next().filter(char::is_ascii_digit) {
        return Err(invalid_flag(digit).with_hint(
            "If you meant to use regexp_replace() with a start parameter, cast the fourth argument to integer explicitly.",
        ));
    }

    let skipped_characters = arguments.integer(1, "start", 1)? - 1;
    let number = arguments.integer(2, "n", 0)?;
    let has_number = arguments.rest.len() > 2;
    let (pattern, has_global_flag) = arguments.pattern(arguments.text_at(if has_number { 3 } else { 1 }))?;

    let first = Occurrence { skipped_characters, skipped_matches: number.saturating_sub(1) };
    let is_global = if has_number { number == 0 } else { has_global_flag };
    pattern.replace(arguments.text, arguments.text_at(0), first, is_global).map(Value::Text).map_err(sql_error)
}

/// `regexp_match(text, pattern, flags)`.
pub(super) fn first_match(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let arguments = Arguments::new(arguments)?;
    let (pattern, is_global) = arguments.pattern(arguments.text_at(0))?;
    if is_global {
        return Err(no_global_flag("regexp_match").with_hint("Use the regexp_matches function instead."));
    }
    pattern.captures(arguments.text, 1).map_err(sql_error)?.pop().map_or(Ok(Value::Null), text_array)
}

/// `regexp_matches(text, pattern, flags)`.
pub(super) fn matches(call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Vec<Value>>> {
    let arguments = Arguments::new(arguments)?;
    let (pattern, is_global) = arguments.pattern(arguments.text_at(0))?;
    let limit = if is_global { call.want.unwrap_or(usize::MAX) } else { 1 };
    let matches = pattern.captures(arguments.text, limit).map_err(sql_error)?;

    interrupt::allocate(matches.len() * size_of::<Vec<Value>>())?;
    let mut rows = Vec::with_capacity(matches.len());
    for groups in matches {
        rows.push(vec![text_array(groups)?]);
    }
    Ok(rows)
}

/// `regexp_split_to_array(text, pattern, flags)`.
pub(super) fn split_to_array(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    text_array(split(arguments, "regexp_split_to_array")?)
}

/// `regexp_split_to_table(text, pattern, flags)`.
pub(super) fn split_to_table(_: &Call<'_>, arguments: &[Value]) -> Result<Vec<Vec<Value>>> {
    let parts = split(arguments, "regexp_split_to_table")?;
    interrupt::allocate(parts.len() * (size_of::<Vec<Value>>() + size_of::<Value>()))?;
    let mut rows = Vec::with_capacity(parts.len());
    for part in parts {
        interrupt::step(1)?;
        rows.push(vec![Value::Text(part)]);
    }
    Ok(rows)
}

fn split(arguments: &[Value], function: &str) -> Result<Vec<String>> {
    let arguments = Arguments::new(arguments)?;
    arguments.local_pattern(0, function)?.split(arguments.text).map_err(sql_error)
}

fn text_array(texts: Vec<impl Into<Option<String>>>) -> Result<Value> {
    interrupt::allocate(size_of::<Array<Value>>() + texts.len() * size_of::<Option<Value>>())?;
    let elements = texts.into_iter().map(|text| text.into().map(Value::Text));
    Ok(Value::Array(Box::new(Array::one(elements.collect()))))
}
