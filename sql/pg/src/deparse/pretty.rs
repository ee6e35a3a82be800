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
    closing_parens: Vec<(usize, usize)>,
}

struct TokenizedText<'a> {
    text: &'a str,
    words: Vec<Word>,
}

impl<'a> TokenizedText<'a> {
    fn new(text: &'a str) -> Self {
        let (tokens, mut at) = (Tokens::new(text), 0);
        let (mut all, mut open) = (Vec::<Word>::new(), Vec::new());
        while at < tokens.all.len() {
            let end = if tokens.word(at) == "OPERATOR" { tokens.scan_until(at + 2, &[]) + 1 } else { at + 1 };
            let span = tokens.span(at..end);
            match tokens.word(at) {
                "(" => open.push(all.len()),
                ")" => {
                    if let (Some(first), Some(last)) = (open.pop(), all.last_mut()) {
                        last.closing_parens.push((first, span.end));
                    }
                }
                _ => all.push(Word { span, closing_parens: Vec::new() }),
            }
            at = end;
        }
        TokenizedText { text, words: all }
    }

    /// Returns the text of a word, or an empty string past the last one.
    fn word(&self, at: usize) -> &'a str {
        self.words.get(at).map_or("", |word| &self.text[word.span.clone()])
    }

    /// Returns whether the word `at` qualifies a name, as `t` does in `t.a` but not in `(t).a`.
    fn is_qualifier(&self, at: usize) -> bool {
        self.word(at + 1) == "." && self.words[at].closing_parens.is_empty()
    }

    /// Returns the byte offset after the word `at` and the first `count` parentheses that close after it.
    fn end_offset(&self, at: usize, count: usize) -> usize {
        let word = &self.words[at];
        count.checked_sub(1).map_or(word.span.end, |last| word.closing_parens[last].1)
    }
}

/// Returns `pretty` with the corrections that `plain` has. Returns `plain` if they differ in any other way.
pub(super) fn apply_plain_corrections(plain: &str, pretty: &str) -> String {
    merge_corrections(&TokenizedText::new(plain), &TokenizedText::new(pretty)).unwrap_or_else(|| plain.to_owned())
}

fn merge_corrections(plain: &TokenizedText<'_>, pretty: &TokenizedText<'_>) -> Option<String> {
    // For each word of `plain` so far, the index of the word of `pretty` that is or follows it.
    let (mut places, mut edits, mut to) = (Vec::new(), Edits::default(), 0);
    // The text to put before the next word.
    let mut prefix = String::new();
    while places.len() < plain.words.len() {
        let (at, word) = (places.len(), pretty.word(to));
        let (plain_word, is_qualifier) = (plain.word(at), pretty.is_qualifier(to));
        if !is_qualifier && plain.is_qualifier(at) && plain.word(at + 2) == word {
            prefix += &format!("{plain_word}.");
            places.extend([to, to]);
        } else if is_qualifier && !plain.is_qualifier(at) && pretty.word(to + 2) == plain_word {
            edits.replace(pretty.words[to].span.start..pretty.words[to + 1].span.end, String::new());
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
                edits.replace(pretty.words.get(to)?.span.clone(), text);
            }
            places.push(to);
            to += 1;
        } else if matches!(plain_word, "::" | "AS" | "FOR") && to > 0 {
            let end = (at + 1..=plain.words.len()).find(|next| plain.word(*next) == word)?;
            let text = &plain.text
                [plain.end_offset(at - 1, plain.words[at - 1].closing_parens.len())..plain.words[end - 1].span.end];
            if text.contains(['(', ')']) {
                return None;
            }
            places.resize(end, to);
            // The added words go inside those parentheses that also enclose them in `plain`.
            let (inner, outer) = (&pretty.words[to - 1].closing_parens, &plain.words[end - 1].closing_parens);
            let starts = Vec::from_iter(outer.iter().map(|(first, _)| places.get(*first).copied()));
            let before = match starts.first().copied().flatten() {
                None => inner.len(),
                Some(start) => {
                    let enclosing = starts.iter().filter(|candidate| **candidate == Some(start)).count();
                    let same = inner.iter().filter(|(first, _)| *first == start).count();
                    inner.iter().filter(|(first, _)| *first > start).count() + same.saturating_sub(enclosing)
                }
            };
            let offset = pretty.end_offset(to - 1, before);
            edits.replace(offset..offset, text.to_owned());
        } else {
            return None;
        }
    }
    (to == pretty.words.len()).then(|| edits.apply(pretty.text).unwrap_or_else(|| pretty.text.to_owned()))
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
            assert_eq!(apply_plain_corrections(plain, pretty), expected);
        }
    }
}
