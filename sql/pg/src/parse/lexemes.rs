//! Collects every name that a SQL text may refer to, using PostgreSQL's lexer. Pure logic, without I/O.
//!
//! The objects with these names must be loaded into the analyser's catalog before analysis. The parse tree would miss
//! names inside strings, as in function bodies, dynamic statements and `regclass` constants. Collecting too many names
//! is harmless.
//!
//! The analyser gets only these objects, and not the whole catalog, because its lookups are linear.

use std::collections::BTreeSet;

use rupg_sql::{Tokens, token};

/// The lexer truncates names to this many bytes.
const MAX_NAME_BYTES: usize = 63;
/// The maximum depth of nested string literals that is searched for names. It is enough for a constant in an EXECUTE
/// string in a function body in a DO block.
const MAX_DEPTH: usize = 5;

/// Keywords, with the operators that they imply.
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

/// Returns whether a character may occur in an unquoted name.
pub fn is_word_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '$') || !letter.is_ascii()
}

/// Returns all keywords and names in an SQL text, including those inside its string literals. Also returns the
/// operators that the keywords imply, such as `=` for IN.
pub fn words(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    collect_names(text, MAX_DEPTH, &mut found);
    for (keyword, operators) in IMPLIED_OPERATORS {
        if found.contains(keyword) {
            found.extend(operators.iter().map(|name| (*name).to_owned()));
        }
    }
    found.extend(text.contains("!=").then(|| "<>".to_owned()));
    found
}

fn add_name(name: &str, found: &mut BTreeSet<String>) {
    // `_t` is the array type of `t`.
    for name in
        std::iter::successors(Some(&name[..name.floor_char_boundary(MAX_NAME_BYTES)]), |rest| rest.strip_prefix('_'))
    {
        if !name.is_empty() && !found.contains(name) {
            found.insert(name.to_owned());
        }
    }
}

fn collect_names(text: &str, depth: usize, found: &mut BTreeSet<String>) {
    // The text may be the content of a string literal, which need not be valid SQL. So treat every run of letters as a
    // possible object name.
    for word in text.split(|letter| !is_word_letter(letter)) {
        add_name(word, found);
        if word.bytes().any(|letter| letter.is_ascii_uppercase()) {
            add_name(&word.to_ascii_lowercase(), found);
        }
    }
    if depth == 0 || !text.contains(['"', '\'', '$']) {
        return;
    }
    let mut tokens = Tokens::new(text);
    while let Some(next) = tokens.next_token().ok().filter(|next| next.kind != 0) {
        match (next.kind, next.text()) {
            (token::IDENT, Some(name)) => add_name(name, found),
            (token::SCONST, Some(content)) => {
                // The string literal may be a `regclass` constant such as `'app.my-table'`, whose name need not be a
                // valid identifier. So treat the part after its last dot as a possible object name.
                let name = content.rsplit('.').next().filter(|name| name.len() <= MAX_NAME_BYTES);
                add_name(&name.unwrap_or_default().trim().to_ascii_lowercase(), found);
                let is_verbatim = next.end - next.start == content.len() + 2;
                if !is_verbatim || content.contains(['"', '$']) {
                    collect_names(content, depth - 1, found);
                }
            }
            _ => {}
        }
    }
}

/// Returns whether the SQL text may call `nextval`, `currval` or `setval` with a computed argument instead of a string
/// literal. The sequence is then not known before execution.
pub fn computes_sequence(text: &str) -> bool {
    has_computed_sequence(text, MAX_DEPTH)
}

fn has_computed_sequence(text: &str, depth: usize) -> bool {
    let mut lexer = Tokens::new(text);
    let tokens = Vec::from_iter(std::iter::from_fn(|| lexer.next_token().ok().filter(|next| next.kind != 0)));
    let word = |at: usize| {
        tokens.get(at).and_then(|token| token.text().or(text.get(token.start..token.end))).unwrap_or_default()
    };
    let is_string = |at: usize| tokens.get(at).is_some_and(|token| token.kind == token::SCONST);
    (0..tokens.len()).any(|at| match word(at) {
        content if is_string(at) => depth > 0 && has_computed_sequence(content, depth - 1),
        "nextval" | "currval" | "setval" if word(at + 1) == "(" => {
            let behind = if word(at + 3) == "::" { at + 5 } else { at + 3 };
            !is_string(at + 2) || word(at + 2).parse::<u32>().is_ok() || !matches!(word(behind), ")" | ",")
        }
        _ => false,
    })
}
