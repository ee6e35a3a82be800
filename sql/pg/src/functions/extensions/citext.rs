//! The extension `citext`: case-insensitive text. Its comparisons, LIKE and `~` are implemented in the module
//! `base_type`.

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use super::{
    Extension,
    base_type::{self, BaseType},
    int_argument, invalid_parameter_error, make_array, text_argument,
};
use crate::{
    collation::{C, LetterRules},
    functions::native::patterns,
    interrupt,
};

pub(super) const EXTENSION: Extension = Extension {
    name: "citext",
    version: "1.8",
    comment: "data type for case-insensitive character strings",
    script: include_str!("citext.sql"),
    types: &[BaseType {
        name: "citext",
        is_text: true,
        input: |text| Ok(text.to_owned()),
        receive: |bytes| Ok(bytes.text()?.to_owned()),
        send: |text| Ok(text.into()),
        sort_key: |text| Ok(LetterRules::Unicode.fold(text)),
        canonical: |text| Ok(LetterRules::Unicode.fold(text)),
        modifier: None,
        casts_from: &[],
        casts_to: &[],
    }],
    functions: &[
        ("citext_smaller", |call, arguments| Ok(pick_by_comparison(call, arguments, String::lt))),
        ("citext_larger", |call, arguments| Ok(pick_by_comparison(call, arguments, String::gt))),
        ("citext_strpos", |call, arguments| {
            let [whole, part] = [0, 1].map(|at| rules_of(call).fold(text_argument(arguments, at)));
            Ok(Value::Int4(whole.find(&part).map_or(0, |at| whole[..at].chars().count() as i32 + 1)))
        }),
        ("citext_replace", replace),
        ("citext_split_part", split_part),
        ("citext_translate", translate),
        ("citext_regexp_match", |call, arguments| call_regexp("regexp_match", 2, call, arguments)),
        ("citext_regexp_matches", |call, arguments| call_regexp("regexp_matches", 2, call, arguments)),
        ("citext_regexp_replace", |call, arguments| call_regexp("regexp_replace", 3, call, arguments)),
        ("citext_regexp_split", |call, arguments| call_regexp("regexp_split_to_array", 2, call, arguments)),
    ],
    ..Extension::EMPTY
};

/// Lower-cases a letter as the locale C.UTF-8 does: always to one letter, regardless of context.
pub(super) fn fold_letter(letter: char) -> char {
    LetterRules::Unicode.lower(letter)
}

static ASCII_TYPE: BaseType = BaseType {
    sort_key: |text| Ok(LetterRules::Ascii.fold(text)),
    canonical: |text| Ok(LetterRules::Ascii.fold(text)),
    modifier: None,
    ..EXTENSION.types[0]
};

static TURKIC_TYPE: BaseType = BaseType {
    sort_key: |text| Ok(LetterRules::Turkic.fold(text)),
    canonical: |text| Ok(LetterRules::Turkic.fold(text)),
    modifier: None,
    ..EXTENSION.types[0]
};

/// Returns the type to install for `base` in a database whose collation has these rules. Only `citext` has variants.
pub(super) fn variant_for_rules(base: &'static BaseType, rules: LetterRules) -> &'static BaseType {
    match rules {
        LetterRules::Ascii if base.is_text => &ASCII_TYPE,
        LetterRules::Turkic if base.is_text => &TURKIC_TYPE,
        _ => base,
    }
}

/// Returns the rules of the [`variant_for_rules`] that a function's first argument has.
fn rules_of(call: &Call<'_>) -> LetterRules {
    match call.args.first().and_then(|argument_type| base_type::find_through_arrays(*argument_type)) {
        Some((_, base)) if std::ptr::eq(base, &ASCII_TYPE) => LetterRules::Ascii,
        Some((_, base)) if std::ptr::eq(base, &TURKIC_TYPE) => LetterRules::Turkic,
        _ => LetterRules::Unicode,
    }
}

/// Compares two `citext` arguments in lower case with `holds`. Returns the first argument if that is true, and
/// otherwise the second.
fn pick_by_comparison(call: &Call<'_>, arguments: &[Value], holds: fn(&String, &String) -> bool) -> Value {
    let [first, second] = [0, 1].map(|at| text_argument(arguments, at));
    let rules = rules_of(call);
    Value::text(if holds(&rules.fold(first), &rules.fold(second)) { first } else { second })
}

/// Calls the built-in function `name` with these text arguments. A set result is returned as an array.
fn call_builtin(name: &str, call: &Call<'_>, texts: &[&str]) -> Result<Value> {
    let types = vec![oid::TEXT; texts.len()];
    let missing = || Error::internal(format!("the function {name} has no body"));
    let row = builtin::procs_named(name).find(|row| row.argtypes == types).ok_or_else(missing)?;

    interrupt::allocate(texts.iter().map(|text| text.len()).sum())?;
    let mut arguments: Vec<Value> = texts.iter().map(|text| Value::text(*text)).collect();
    if patterns::takes_regex(row.oid) && rules_of(call) == LetterRules::Ascii {
        arguments.push(Value::Oid(C));
    }

    let call = Call { session: call.session, args: &types, ret: row.rettype, variadic: false, want: None };
    let body = crate::functions::native::body(row.oid);
    if row.retset {
        return Ok(make_array(body.call_set(&call, &arguments)?.into_iter().flatten()));
    }
    body.call(&call, &arguments)
}

/// Calls a regular expression function case-insensitively, unless the argument at `flags_at` has the flag `c`.
fn call_regexp(name: &str, flags_at: usize, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut flags = text_argument(arguments, flags_at).to_owned();
    if !flags.contains('c') {
        flags.push('i');
    }
    let texts: Vec<&str> = (0..flags_at).map(|at| text_argument(arguments, at)).chain([flags.as_str()]).collect();
    call_builtin(name, call, &texts)
}

/// A regular expression that matches exactly this text.
fn escape_regex(text: &str) -> String {
    format!("***={text}")
}

fn replace(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    call_builtin(
        "regexp_replace",
        call,
        &[text_argument(arguments, 0), &escape_regex(text_argument(arguments, 1)), text_argument(arguments, 2), "gi"],
    )
}

/// `split_part` for `citext`. Unlike the `text` version, it returns NULL for a missing part.
fn split_part(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let parts = call_builtin(
        "regexp_split_to_array",
        call,
        &[text_argument(arguments, 0), &escape_regex(text_argument(arguments, 1)), "i"],
    )?;
    let Value::Array(parts) = parts else { return Err(invalid_parameter_error("the text has no parts")) };
    let at = usize::try_from(int_argument(arguments, 2).saturating_sub(1)).ok();
    Ok(at.and_then(|at| parts.values.into_iter().nth(at)).flatten().unwrap_or(Value::Null))
}

/// `translate` for `citext`: translates the lower-case forms of the letters, then the upper-case forms.
fn translate(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [whole, from, to] = [0, 1, 2].map(|at| text_argument(arguments, at));
    let half = call_builtin("translate", call, &[whole, &rules_of(call).fold(from), to])?;
    let upper: String = from.chars().map(|letter| rules_of(call).upper(letter)).collect();
    call_builtin("translate", call, &[half.as_str().unwrap_or_default(), &upper, to])
}
