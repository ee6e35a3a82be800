//! Finds FlareDB's own clauses among the tokens of PostgreSQL's lexer. Pure logic, without I/O.

use pg::{Lexer, Token, character};

/// Returns the tokens of `sql`, up to the first lexical error.
pub(crate) fn tokenize(sql: &str) -> Vec<Token<'_>> {
    let mut lexer = Lexer::new(sql);
    std::iter::from_fn(|| lexer.next_token().ok().filter(|token| token.kind != 0)).collect()
}

/// Returns whether `token` is this single character, such as `;`.
pub(crate) fn is_character(token: &Token<'_>, symbol: u8) -> bool {
    Some(token.kind) == character(symbol)
}

/// Returns whether `token` is the identifier `name`.
pub(crate) fn is_identifier(token: &Token<'_>, name: &str) -> bool {
    token.kind == pg::token::IDENT && token.text() == Some(name)
}

/// Returns the first position outside parentheses at which a clause begins. `begins_clause` gets the tokens from a
/// position on.
pub(crate) fn find_clause(tokens: &[Token<'_>], begins_clause: impl Fn(&[Token<'_>]) -> bool) -> Option<usize> {
    let mut depth = 0_usize;
    for (at, token) in tokens.iter().enumerate() {
        if is_character(token, b'(') {
            depth += 1;
        } else if is_character(token, b')') {
            depth = depth.saturating_sub(1);
        } else if depth == 0 && begins_clause(&tokens[at..]) {
            return Some(at);
        }
    }
    None
}

/// Returns `sql` with a blank for each character in the byte range `part`, so that error positions stay the same.
pub(crate) fn blank_out(sql: &str, part: std::ops::Range<usize>) -> String {
    sql.char_indices().map(|(at, letter)| if part.contains(&at) { ' ' } else { letter }).collect()
}
