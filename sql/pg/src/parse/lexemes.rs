//! All names that a text may mean, as PostgreSQL's lexer reads them. PURE.
//!
//! The analyser's catalog must have them before the analysis. A parse tree is not enough: function bodies, dynamic statements and
//! `regclass` constants have their names in strings. A name too many only makes that catalog larger.

use std::collections::BTreeSet;

use rupg_sql::{Tokens, token};

/// The lexer cuts a name to this many bytes.
const MAX_NAME_BYTES: usize = 63;
/// How deep strings within strings are read: a DO block, the body of its function, a dynamic statement, a constant.
const MAX_DEPTH: usize = 5;

/// Keywords, with the operators that they stand for.
const IMPLIED_OPERATORS: [(&str, &[&str]); 10] = [
    ("in", &["=", "<>"]),
    ("case", &["="]),
    ("nullif", &["="]),
    ("distinct", &["="]),
    ("using", &["="]),
    ("natural", &["="]),
    ("between", &["<", "<=", ">", ">="]),
    ("like", &["~~", "!~~"]),
    ("ilike", &["~~*", "!~~*"]),
    ("similar", &["~", "!~"]),
];

/// Whether a character may stand in a name without quotes.
pub fn is_word_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '$') || !letter.is_ascii()
}

/// The keywords and names of a text and of its strings, and the operators that its keywords imply.
pub fn words(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    collect(text, MAX_DEPTH, &mut found);
    for (keyword, operators) in IMPLIED_OPERATORS {
        if found.contains(keyword) {
            found.extend(operators.iter().map(|name| (*name).to_owned()));
        }
    }
    found.extend(text.contains("!=").then(|| "<>".to_owned()));
    found
}

fn add(name: &str, found: &mut BTreeSet<String>) {
    // `_t` is the array type of `t`.
    for name in
        std::iter::successors(Some(&name[..name.floor_char_boundary(MAX_NAME_BYTES)]), |own| own.strip_prefix('_'))
    {
        if !name.is_empty() && !found.contains(name) {
            found.insert(name.to_owned());
        }
    }
}

fn collect(text: &str, depth: usize, found: &mut BTreeSet<String>) {
    // A string need not be SQL, so its runs of letters count whatever stands between them.
    for word in text.split(|letter| !is_word_letter(letter)) {
        add(word, found);
        if word.bytes().any(|letter| letter.is_ascii_uppercase()) {
            add(&word.to_ascii_lowercase(), found);
        }
    }
    if depth == 0 || !text.contains(['"', '\'', '$']) {
        return;
    }
    let mut tokens = Tokens::new(text);
    while let Some(next) = tokens.next_token().ok().filter(|next| next.kind != 0) {
        match (next.kind, next.text()) {
            (token::IDENT, Some(name)) => add(name, found),
            (token::SCONST, Some(content)) => {
                // `regclass` takes any characters without quotes.
                let name = content.rsplit('.').next().filter(|name| name.len() <= MAX_NAME_BYTES);
                add(&name.unwrap_or_default().trim().to_ascii_lowercase(), found);
                let is_verbatim = next.end - next.start == content.len() + 2;
                if !is_verbatim || content.contains(['"', '$']) {
                    collect(content, depth - 1, found);
                }
            }
            _ => {}
        }
    }
}

/// Whether `nextval`, `currval` or `setval` may get its sequence from anything but one name in a string.
pub fn computes_sequence(text: &str) -> bool {
    computes_within(text, MAX_DEPTH)
}

fn computes_within(text: &str, depth: usize) -> bool {
    let mut lexer = Tokens::new(text);
    let tokens = Vec::from_iter(std::iter::from_fn(|| lexer.next_token().ok().filter(|next| next.kind != 0)));
    let word =
        |at: usize| tokens.get(at).and_then(|own| own.text().or(text.get(own.start..own.end))).unwrap_or_default();
    let is_string = |at: usize| tokens.get(at).is_some_and(|own| own.kind == token::SCONST);
    (0..tokens.len()).any(|at| match word(at) {
        content if is_string(at) => depth > 0 && computes_within(content, depth - 1),
        "nextval" | "currval" | "setval" if word(at + 1) == "(" => {
            let behind = if word(at + 3) == "::" { at + 5 } else { at + 3 };
            !is_string(at + 2) || word(at + 2).parse::<u32>().is_ok() || !matches!(word(behind), ")" | ",")
        }
        _ => false,
    })
}
