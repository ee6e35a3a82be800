//! `ltree`: paths of labels such as `Top.Science.Astronomy`, and the two kinds of patterns that match them (PostgreSQL
//! manual, F.23).

mod lquery;
mod ltxtquery;
mod word;

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_types::{Recv, Value};

use self::{lquery::PathPattern, ltxtquery::TextQuery, word::MAX_LEVELS};
use super::{Extension, base_type::BaseType, int_argument, invalid_parameter_error, text_argument};
use crate::interrupt;

pub(super) const EXTENSION: Extension = Extension {
    name: "ltree",
    version: "1.3",
    comment: "data type for hierarchical tree-like structures",
    script: concat!(include_str!("ltree.sql"), include_str!("ltree/hash.sql")),
    types: &[
        base_type("ltree", input, |bytes| input(receive_text(bytes)?)),
        base_type("lquery", lquery::input, |bytes| lquery::input(receive_text(bytes)?)),
        base_type("ltxtquery", ltxtquery::input, |bytes| ltxtquery::input(receive_text(bytes)?)),
    ],
    functions: &[
        ("ltree_cmp", |_, arguments| Ok(Value::Int4(compare(arguments)))),
        ("ltree_eq", |_, arguments| Ok(Value::Bool(compare(arguments) == 0))),
        ("ltree_ne", |_, arguments| Ok(Value::Bool(compare(arguments) != 0))),
        ("ltree_lt", |_, arguments| Ok(Value::Bool(compare(arguments) < 0))),
        ("ltree_le", |_, arguments| Ok(Value::Bool(compare(arguments) <= 0))),
        ("ltree_gt", |_, arguments| Ok(Value::Bool(compare(arguments) > 0))),
        ("ltree_ge", |_, arguments| Ok(Value::Bool(compare(arguments) >= 0))),
        ("hash_ltree", |call, arguments| hash(call, arguments, "hashtext").map(|hash| Value::Int4(hash as i32))),
        ("hash_ltree_extended", |call, arguments| hash(call, arguments, "hashtextextended").map(Value::Int8)),
        ("ltree_nlevel", |_, arguments| Ok(Value::Int4(labels(text_argument(arguments, 0)).len() as i32))),
        ("ltree_subltree", |_, arguments| {
            slice(
                &labels(text_argument(arguments, 0)),
                int_argument(arguments, 1).into(),
                int_argument(arguments, 2).into(),
            )
        }),
        ("ltree_subpath", subpath),
        ("ltree_index", index),
        ("ltree_lca", common_ancestor),
        ("ltree_concat", concatenate),
        ("ltree_isparent", |_, arguments| any_match(arguments, 0, PathPredicate::IsAncestor)),
        ("ltree_risparent", |_, arguments| any_match(arguments, 0, PathPredicate::IsDescendant)),
        ("ltree_r_isparent", |_, arguments| any_match(arguments, 1, PathPredicate::IsAncestor)),
        ("ltree_r_risparent", |_, arguments| any_match(arguments, 1, PathPredicate::IsDescendant)),
        ("ltq_regex", |_, arguments| any_match(arguments, 0, PathPredicate::MatchesPattern)),
        ("ltq_rregex", |_, arguments| any_match(arguments, 1, PathPredicate::MatchesPattern)),
        ("ltxtq_exec", |_, arguments| any_match(arguments, 0, PathPredicate::MatchesText)),
        ("ltxtq_rexec", |_, arguments| any_match(arguments, 1, PathPredicate::MatchesText)),
        ("ltree_first_ancestor", |_, arguments| first_match(arguments, 0, PathPredicate::IsAncestor)),
        ("ltree_first_descendant", |_, arguments| first_match(arguments, 0, PathPredicate::IsDescendant)),
        ("ltq_first", |_, arguments| first_match(arguments, 0, PathPredicate::MatchesPattern)),
        ("ltxtq_first", |_, arguments| first_match(arguments, 0, PathPredicate::MatchesText)),
    ],
    ..Extension::EMPTY
};

/// The first byte of the binary format of all three types. The text follows it.
const FORMAT_VERSION: u8 = 1;

/// Describes a type whose values sort like their text, except that the dot sorts before every character of a label.
const fn base_type(
    name: &'static str,
    input: fn(&str) -> Result<String>,
    receive: fn(&mut Recv<'_>) -> Result<String>,
) -> BaseType {
    BaseType {
        name,
        is_text: false,
        input,
        receive,
        send: |text| Ok([&[FORMAT_VERSION][..], text.as_bytes()].concat()),
        sort_key: |text| Ok(text.replace('.', "\u{1}")),
        canonical: |text| Ok(text.to_owned()),
        modifier: None,
        casts_from: &[],
        casts_to: &[],
    }
}

fn receive_text<'a>(bytes: &mut Recv<'a>) -> Result<&'a str> {
    match bytes.byte()? {
        FORMAT_VERSION => Ok(bytes.text()?),
        other => Err(Error::internal(format!("unsupported ltree version number {other}"))),
    }
}

/// Returns the labels with which each path that matches an `lquery` begins.
pub(crate) fn prefix_labels(pattern: &str) -> Vec<&str> {
    pattern.split('.').take_while(|item| item.chars().all(word::is_label_letter)).collect()
}

pub(crate) fn labels(path: &str) -> Vec<&str> {
    if path.is_empty() { Vec::new() } else { path.split('.').collect() }
}

/// Fails with 54000 if a path has too many labels. `noun` names them in the message.
fn check_length(count: usize, noun: &str) -> Result<()> {
    if count <= MAX_LEVELS {
        return Ok(());
    }
    let message = format!("number of ltree {noun} ({count}) exceeds the maximum allowed ({MAX_LEVELS})");
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
}

fn input(path: &str) -> Result<String> {
    let count = if path.is_empty() { 0 } else { path.matches('.').count() + 1 };
    check_length(count, "labels")?;
    let mut scanner = word::Scanner::new("ltree", path);
    for level in 0..count {
        if level > 0 {
            scanner.expect('.')?;
        }
        scanner.read_label()?;
    }
    scanner.finish().map(|()| path.to_owned())
}

/// Compares two paths. As in PostgreSQL, the magnitude grows with the number of labels that follow the difference.
fn compare(arguments: &[Value]) -> i32 {
    let left = labels(text_argument(arguments, 0));
    let right = labels(text_argument(arguments, 1));
    let common = left.iter().zip(&right).take_while(|(one, other)| one == other).count();
    let difference = match left.get(common).zip(right.get(common)) {
        Some((one, other)) if one.starts_with(*other) || other.starts_with(*one) => {
            one.len() as i32 - other.len() as i32
        }
        Some((one, other)) => one.cmp(other) as i32,
        None => left.len() as i32 - right.len() as i32,
    };
    difference.saturating_mul(10).saturating_mul((left.len() - common + 1) as i32)
}

/// Combines the hashes of a path's labels. `function` names the built-in hash of a text, which gets the seed, if any.
fn hash(call: &Call<'_>, arguments: &[Value], function: &str) -> Result<i64> {
    let kernel =
        rupg_pgcatalog::builtin::procs_named(function).find_map(|row| crate::functions::native::body(row.oid).kernel);
    let kernel = kernel.ok_or_else(|| Error::internal(format!("there is no function {function}")))?;
    let path = text_argument(arguments, 0);
    let seed = arguments.get(1);
    if path.is_empty() {
        return Ok(seed.and_then(Value::as_i64).unwrap_or(0).wrapping_add(1));
    }
    path.split('.').try_fold(1_i64, |hash, label| -> Result<i64> {
        let given = Vec::from_iter([Value::text(label)].into_iter().chain(seed.cloned()));
        Ok(hash.wrapping_mul(31).wrapping_add(kernel(call, &given)?.as_i64().unwrap_or(0)))
    })
}

/// Returns the path of the labels from `start` up to, but excluding, `end`.
fn slice(labels: &[&str], start: i64, end: i64) -> Result<Value> {
    let count = labels.len() as i64;
    if !(0..count).contains(&start) || end < start {
        return Err(invalid_parameter_error("invalid positions"));
    }
    Ok(Value::Text(labels[start as usize..end.min(count) as usize].join(".")))
}

fn subpath(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let labels = labels(text_argument(arguments, 0));
    let count = labels.len() as i64;
    let from_end = |offset: i64| if offset < 0 { count + offset } else { offset };
    // PostgreSQL 15 lets a negative offset wrap around the path a second time.
    let start = from_end(from_end(int_argument(arguments, 1).into()));
    match arguments.get(2).and_then(Value::as_i64) {
        None => slice(&labels, start, count),
        Some(length) if length < 0 => slice(&labels, start, count + length),
        Some(length) => slice(&labels, start, start + length),
    }
}

fn index(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let whole = labels(text_argument(arguments, 0));
    let part = labels(text_argument(arguments, 1));
    let offset = int_argument(arguments, 2);
    let distance = offset.unsigned_abs() as usize;
    let start = if offset < 0 { whole.len().saturating_sub(distance) } else { distance };
    if part.is_empty() || start >= whole.len() {
        return Ok(Value::Int4(-1));
    }

    // With dots around both, a search for the text finds only whole labels, and takes linear time.
    let [searched, wanted] = [&whole[start..], &part[..]].map(|labels| format!(".{}.", labels.join(".")));
    let found = searched.find(&wanted).map(|at| start + searched[..at].matches('.').count());
    Ok(Value::Int4(found.map_or(-1, |at| at as i32)))
}

/// Implements `lca`: the longest path that is a proper ancestor of all arguments, or of all elements of an array.
fn common_ancestor(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let mut common: Option<Vec<&str>> = None;
    for path in arguments.iter().map(elements).collect::<Result<Vec<_>>>()?.into_iter().flatten() {
        interrupt::step(1 + path.len())?;
        let mut parent = labels(path);
        if parent.pop().is_none() {
            return Ok(Value::Null);
        }
        let shared = common.map(|common| common.iter().zip(&parent).take_while(|(one, other)| one == other).count());
        parent.truncate(shared.unwrap_or(usize::MAX));
        common = Some(parent);
    }
    Ok(common.map_or(Value::Null, |labels| Value::Text(labels.join("."))))
}

/// Implements `||`. Either operand may be a text, so both are validated.
fn concatenate(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let left = input(text_argument(arguments, 0))?;
    let right = input(text_argument(arguments, 1))?;
    let all = [labels(&left), labels(&right)].concat();
    check_length(all.len(), "levels").map(|()| Value::Text(all.join(".")))
}

/// Returns the elements of an array, or else the value itself.
fn elements(value: &Value) -> Result<Vec<&str>> {
    let Value::Array(array) = value else { return Ok(Vec::from_iter(value.as_str())) };
    if array.dims.len() > 1 {
        pg_bail!(ARRAY_SUBSCRIPT_ERROR, "array must be one-dimensional");
    }
    let all: Option<Vec<&str>> = array.values.iter().map(|element| element.as_ref()?.as_str()).collect();
    all.ok_or_else(|| pg_error!(NULL_VALUE_NOT_ALLOWED, "array must not contain nulls"))
}

/// What an operator asks of a path with respect to its other operand.
#[derive(Clone, Copy)]
enum PathPredicate {
    IsAncestor,
    IsDescendant,
    MatchesPattern,
    MatchesText,
}

/// Returns the first path of the argument at `paths_at` that meets the condition, or NULL. Either argument may be an
/// array.
fn first_match(arguments: &[Value], paths_at: usize, condition: PathPredicate) -> Result<Value> {
    let operand = |at: usize| arguments.get(at).map_or(Ok(Vec::new()), elements);
    let paths = operand(paths_at)?;
    for other in operand(1 - paths_at)? {
        interrupt::step(1 + other.len())?;
        let find = |holds: &dyn Fn(&[&str]) -> Result<bool>| -> Result<Option<&str>> {
            for path in &paths {
                interrupt::step(1 + path.len())?;
                if holds(&labels(path))? {
                    return Ok(Some(*path));
                }
            }
            Ok(None)
        };
        let matching_path = match condition {
            PathPredicate::IsAncestor => {
                let descendant = labels(other);
                find(&|path| Ok(descendant.starts_with(path)))?
            }
            PathPredicate::IsDescendant => {
                let ancestor = labels(other);
                find(&|path| Ok(path.starts_with(&ancestor)))?
            }
            PathPredicate::MatchesPattern => {
                let pattern = PathPattern::parse(other)?;
                find(&|path| pattern.matches(path))?
            }
            PathPredicate::MatchesText => {
                let query = TextQuery::parse(other)?;
                find(&|path| query.matches(path))?
            }
        };
        if let Some(path) = matching_path {
            return Ok(Value::text(path));
        }
    }
    Ok(Value::Null)
}

fn any_match(arguments: &[Value], paths_at: usize, condition: PathPredicate) -> Result<Value> {
    first_match(arguments, paths_at, condition).map(|found| Value::Bool(!found.is_null()))
}
