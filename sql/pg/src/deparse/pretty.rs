//! Builds the pretty form of a query, which has only the necessary parentheses. Pure logic, without I/O.
//!
//! The rupg library writes that form only from a stored definition, so it lacks FlareDB's corrections. They are copied
//! from the corrected plain form, by comparing the two texts without their parentheses.

use std::ops::Range;

use crate::parse::tokens::{Edits, Tokens};

/// A token other than a parenthesis, or a whole `OPERATOR(schema.name)`.
struct Word {
    span: Range<usize>,
    /// For each parenthesis that closes right after the word: the index of the first word inside, and the byte offset
    /// after the parenthesis.
    closings: Vec<(usize, usize)>,
}

struct Words<'a> {
    text: &'a str,
    all: Vec<Word>,
}

impl<'a> Words<'a> {
    fn new(text: &'a str) -> Self {
        let (tokens, mut at) = (Tokens::new(text), 0);
        let (mut all, mut open) = (Vec::<Word>::new(), Vec::new());
        while at < tokens.all.len() {
            let end = if tokens.word(at) == "OPERATOR" { tokens.until(at + 2, &[]) + 1 } else { at + 1 };
            let span = tokens.span(at..end);
            match tokens.word(at) {
                "(" => open.push(all.len()),
                ")" => {
                    if let (Some(first), Some(last)) = (open.pop(), all.last_mut()) {
                        last.closings.push((first, span.end));
                    }
                }
                _ => all.push(Word { span, closings: Vec::new() }),
            }
            at = end;
        }
        Words { text, all }
    }

    /// Returns the text of a word, or an empty string past the last one.
    fn word(&self, at: usize) -> &'a str {
        self.all.get(at).map_or("", |word| &self.text[word.span.clone()])
    }

    /// Returns whether the word `at` qualifies a name, as `t` does in `t.a` but not in `(t).a`.
    fn is_qualifier(&self, at: usize) -> bool {
        self.word(at + 1) == "." && self.all[at].closings.is_empty()
    }

    /// Returns the byte offset after the word `at` and the first `count` parentheses that close after it.
    fn end(&self, at: usize, count: usize) -> usize {
        let word = &self.all[at];
        count.checked_sub(1).map_or(word.span.end, |last| word.closings[last].1)
    }
}

/// Returns `pretty` with the corrections that `plain` has. Returns `plain` if they differ in any other way.
pub(super) fn corrected(plain: &str, pretty: &str) -> String {
    merge(&Words::new(plain), &Words::new(pretty)).unwrap_or_else(|| plain.to_owned())
}

fn merge(plain: &Words<'_>, pretty: &Words<'_>) -> Option<String> {
    // For each word of `plain` so far, the index of the word of `pretty` that is or follows it.
    let (mut places, mut edits, mut to) = (Vec::new(), Edits::default(), 0);
    // The text to put before the next word.
    let mut prefix = String::new();
    while places.len() < plain.all.len() {
        let (at, word) = (places.len(), pretty.word(to));
        let (plain_word, is_qualifier) = (plain.word(at), pretty.is_qualifier(to));
        if !is_qualifier && plain.is_qualifier(at) && plain.word(at + 2) == word {
            prefix += &format!("{plain_word}.");
            places.extend([to, to]);
        } else if is_qualifier && !plain.is_qualifier(at) && pretty.word(to + 2) == plain_word {
            edits.replace(pretty.all[to].span.start..pretty.all[to + 1].span.end, String::new());
            to += 2;
        } else if plain_word == "ONLY" && word != plain_word {
            prefix += "ONLY ";
            places.push(to);
        } else if plain_word == word
            || plain_word.starts_with("OPERATOR(")
            || (plain_word.starts_with('\'') && word.starts_with('\''))
            || plain_word.strip_prefix(word).is_some_and(|rest| rest.starts_with('_'))
        {
            let text = std::mem::take(&mut prefix) + plain_word;
            if text != word {
                edits.replace(pretty.all.get(to)?.span.clone(), text);
            }
            places.push(to);
            to += 1;
        } else if matches!(plain_word, "::" | "AS" | "FOR") && to > 0 {
            let end = (at + 1..=plain.all.len()).find(|next| plain.word(*next) == word)?;
            let text = &plain.text[plain.end(at - 1, plain.all[at - 1].closings.len())..plain.all[end - 1].span.end];
            if text.contains(['(', ')']) {
                return None;
            }
            places.resize(end, to);
            // The added words go inside those parentheses that also enclose them in `plain`.
            let (inner, outer) = (&pretty.all[to - 1].closings, &plain.all[end - 1].closings);
            let starts = Vec::from_iter(outer.iter().map(|(first, _)| places.get(*first).copied()));
            let before = match starts.first().copied().flatten() {
                None => inner.len(),
                Some(start) => {
                    let enclosing = starts.iter().filter(|candidate| **candidate == Some(start)).count();
                    let same = inner.iter().filter(|(first, _)| *first == start).count();
                    inner.iter().filter(|(first, _)| *first > start).count() + same.saturating_sub(enclosing)
                }
            };
            let offset = pretty.end(to - 1, before);
            edits.replace(offset..offset, text.to_owned());
        } else {
            return None;
        }
    }
    (to == pretty.all.len()).then(|| edits.apply(pretty.text).unwrap_or_else(|| pretty.text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrections_keep_their_place_among_parentheses() {
        for (plain, pretty, expected) in [
            ("SELECT (t.a + 1) FROM ONLY t", "SELECT a + 1 FROM t", "SELECT t.a + 1 FROM ONLY t"),
            ("SELECT (1 OPERATOR(s.=) 2)", "SELECT 1 = 2", "SELECT 1 OPERATOR(s.=) 2"),
            (
                "SELECT ( SELECT f((1 + 2)) FOR SHARE OF t) AS x",
                "SELECT ( SELECT f(1 + 2)) AS x",
                "SELECT ( SELECT f(1 + 2) FOR SHARE OF t) AS x",
            ),
            ("SELECT (1 + 2)", "SELECT 3", "SELECT (1 + 2)"),
        ] {
            assert_eq!(corrected(plain, pretty), expected);
        }
    }
}
