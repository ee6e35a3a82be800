//! What the functions of SQL do with a regular expression (manual, 9.7.3).
//!
//! No function here is generic, so all loops over a text are compiled, and optimised, with this crate.

use std::ops::Range;

use crate::{
    Check, Options, Result,
    budget::{BYTES_PER_STEP, Budget},
    cache,
    search::Search,
};

/// A regular expression. Each method compiles it unless it is cached, and fails if it is invalid or `check` fails.
#[derive(Clone, Copy)]
pub struct Pattern<'a> {
    /// The regular expression as the user wrote it.
    pub source: &'a str,
    /// Its flags and its locale.
    pub options: Options,
    /// Is told of all work and memory.
    pub check: Check,
}

/// Names one of the matches in a text.
#[derive(Clone, Copy, Debug)]
pub struct Occurrence {
    /// The search begins after so many characters.
    pub skipped_characters: usize,
    /// So many matches come before it.
    pub skipped_matches: usize,
}

impl Occurrence {
    /// The first match of the whole text.
    pub const FIRST: Occurrence = Occurrence { skipped_characters: 0, skipped_matches: 0 };
}

impl Pattern<'_> {
    fn search<T>(&self, text: &str, run: impl FnOnce(&mut Search<'_>) -> Result<T>) -> Result<T> {
        let mut budget = Budget::new(self.check);
        let mut compiled = cache::take(self.source, self.options, &mut budget)?;
        let result = Search::new(&compiled.program, &mut compiled.dfa, text, &mut budget)
            .and_then(|mut search| run(&mut search));
        cache::put(compiled);
        result
    }

    /// Returns the number of capturing groups.
    pub fn group_count(&self) -> Result<usize> {
        self.search("", |search| Ok(search.group_count()))
    }

    /// Returns true if the pattern matches somewhere in the text.
    pub fn is_match(&self, text: &str) -> Result<bool> {
        self.search(text, |search| search.is_match())
    }

    /// Counts the matches after the first `skipped_characters`.
    pub fn count(&self, text: &str, skipped_characters: usize) -> Result<usize> {
        self.search(text, |search| {
            let mut count = 0;
            let mut next = locate(search, text, Occurrence { skipped_characters, skipped_matches: 0 })?;
            while let Some(found) = next {
                count += 1;
                next = search.find_next(&found)?;
            }
            Ok(count)
        })
    }

    /// Returns the bytes that a group has captured in one match. Group 0 is the whole match, and so is group 1 of a
    /// pattern without groups.
    pub fn find(&self, text: &str, occurrence: Occurrence, group: usize) -> Result<Option<Range<usize>>> {
        self.search(text, |search| match locate(search, text, occurrence)? {
            Some(found) if group == 0 || (group == 1 && search.group_count() == 0) => Ok(Some(found)),
            Some(found) => Ok(search.groups(&found)?.get(group).cloned().flatten()),
            None => Ok(None),
        })
    }

    /// Returns what the groups have captured in the first `limit` matches; without groups, the whole matches.
    pub fn captures(&self, text: &str, limit: usize) -> Result<Vec<Vec<Option<String>>>> {
        self.search(text, |search| {
            let mut rows = Vec::new();
            let mut next = search.find(0)?;
            while let Some(found) = next {
                let first = search.group_count().min(1);
                let groups = search.groups(&found)?[first..].to_vec();
                let bytes: usize = groups.iter().flatten().map(Range::len).sum();
                search.budget.allocate(bytes + groups.len() * size_of::<String>())?;

                let mut row = Vec::with_capacity(groups.len());
                for group in groups {
                    row.push(group.map(|group| search.budget.copy(&text[group])).transpose()?);
                }
                search.budget.push(&mut rows, row)?;
                next = if rows.len() < limit { search.find_next(&found)? } else { None };
            }
            Ok(rows)
        })
    }

    /// Returns the texts between the matches. An empty match separates nothing at the start or the end of the text, or
    /// right after another match.
    pub fn split(&self, text: &str) -> Result<Vec<String>> {
        self.search(text, |search| {
            let mut parts = Vec::new();
            let mut start = 0;
            let mut next = search.find(0)?;
            while let Some(found) = next {
                if found.start < text.len() && found.end > start {
                    let part = search.budget.copy(&text[start..found.start])?;
                    search.budget.push(&mut parts, part)?;
                    start = found.end;
                }
                next = search.find_next(&found)?;
            }

            let last = search.budget.copy(&text[start..])?;
            search.budget.push(&mut parts, last)?;
            Ok(parts)
        })
    }

    /// Replaces one match, and with `is_global` all after it too. In `replacement`, `\1` to `\9` stand for groups, `\&`
    /// for the match, and `\\` for a backslash.
    pub fn replace(&self, text: &str, replacement: &str, first: Occurrence, is_global: bool) -> Result<String> {
        let has_escapes = replacement.contains('\\');
        self.search(text, |search| {
            let mut result = String::new();
            let mut copied = 0;
            let mut next = locate(search, text, first)?;
            while let Some(found) = next {
                search.budget.append(&mut result, &text[copied..found.start])?;
                if has_escapes {
                    expand(search, text, &found, replacement, &mut result)?;
                } else {
                    search.budget.append(&mut result, replacement)?;
                }
                copied = found.end;
                next = if is_global { search.find_next(&found)? } else { None };
            }

            search.budget.append(&mut result, &text[copied..])?;
            Ok(result)
        })
    }
}

fn locate(search: &mut Search<'_>, text: &str, occurrence: Occurrence) -> Result<Option<Range<usize>>> {
    let mut letters = text.chars();
    if occurrence.skipped_characters > 0 && letters.nth(occurrence.skipped_characters - 1).is_none() {
        return Ok(None);
    }
    let from = text.len() - letters.as_str().len();
    search.budget.step(from / BYTES_PER_STEP)?;

    let mut next = search.find(from)?;
    for _ in 0..occurrence.skipped_matches {
        let Some(found) = next else { break };
        next = search.find_next(&found)?;
    }
    Ok(next)
}

/// Appends the replacement of one match.
fn expand(
    search: &mut Search<'_>,
    text: &str,
    found: &Range<usize>,
    replacement: &str,
    result: &mut String,
) -> Result<()> {
    let mut groups: Option<[&str; 10]> = None;
    let mut rest = replacement;
    while let Some((literal, escaped)) = rest.split_once('\\') {
        search.budget.append(result, literal)?;
        let (inserted, escape_len) = match escaped.as_bytes().first() {
            Some(digit @ b'1'..=b'9') => {
                let texts = groups.map_or_else(|| group_texts(search, text, found), Ok)?;
                (groups.insert(texts)[usize::from(digit - b'0')], 1)
            }
            Some(b'&') => (&text[found.clone()], 1),
            Some(b'\\') => ("\\", 1),
            _ => ("\\", 0),
        };
        search.budget.append(result, inserted)?;
        rest = &escaped[escape_len..];
    }
    search.budget.append(result, rest)
}

/// Returns the texts of the groups that a replacement can name. Those that are unset or missing are empty.
fn group_texts<'t>(search: &mut Search<'_>, text: &'t str, found: &Range<usize>) -> Result<[&'t str; 10]> {
    let groups = search.groups(found)?;
    Ok(std::array::from_fn(|number| groups.get(number).cloned().flatten().map_or("", |group| &text[group])))
}
