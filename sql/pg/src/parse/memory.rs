//! Checks that the process has the memory to parse and plan a text.
//!
//! A text is checked once, where it enters: as a client's message, a function's body, the code of DO, or a string that
//! a function runs. [`parse`] itself never fails for lack of memory. It also reads stored definitions and statements
//! that were admitted before, and its callers there take a failure to mean that the text is no such statement.

use std::sync::OnceLock;

use rupg_common::Result;
use rupg_sql::{Lexer, character, token};

use super::parsed::{ParsedStatement, parse};

/// A text below this length needs so little memory that it is not checked.
const MIN_CHECKED_BYTES: usize = 64 << 10;
/// The session keeps the text in several places, and each tree of the statement has its strings.
const TEXT_COPIES: usize = 10;
/// The share of one token in the parse tree, the typed tree and the plan.
const BYTES_PER_TOKEN: usize = 224;
/// The share of one token in the parse tree alone.
const TREE_BYTES_PER_TOKEN: usize = 112;

/// A function that fails if the process cannot allocate this many bytes.
type RoomCheck = fn(usize) -> Result<()>;

static ROOM_CHECK: OnceLock<RoomCheck> = OnceLock::new();

/// Installs the check of the process's memory. Only the first call has an effect. Without a check, no text is refused.
pub fn install_room_check(check: RoomCheck) {
    ROOM_CHECK.get_or_init(|| check);
}

/// Fails with 53200 if the process lacks the memory to parse and plan `text`.
pub fn check_room_to_parse(text: &str) -> Result<()> {
    let is_long = text.len() >= MIN_CHECKED_BYTES;
    if !is_long && !may_assign_columns(text) {
        return Ok(());
    }
    let Some(check_room) = ROOM_CHECK.get() else { return Ok(()) };

    // The lexer copies strings, so it needs room itself.
    let text_bytes = text.len() * TEXT_COPIES;
    check_room(text_bytes)?;
    let token_bytes = if is_long { token_count(text) * BYTES_PER_TOKEN } else { 0 };
    let copied_bytes = if may_assign_columns(text) { copied_source_bytes(text) } else { 0 };
    check_room(text_bytes + token_bytes + copied_bytes)
}

/// Returns whether the text has `) =`, perhaps with a comment between the two.
fn may_assign_columns(text: &str) -> bool {
    text.split(')').skip(1).any(|rest| rest.trim_start().starts_with(['=', '-', '/']))
}

/// A pair of parentheses or brackets, or the whole text.
#[derive(Clone, Copy, Default)]
struct Level {
    /// How often the grammar copies the level as a whole, and its current item.
    copies: f64,
    item_copies: f64,
    commas: u32,
    is_after_set: bool,
    is_column_list: bool,
}

/// Estimates the bytes of the copies that the grammar makes for `SET (a, b, …) = source`: one for each column.
fn copied_source_bytes(text: &str) -> usize {
    const MAX_BYTES: f64 = 1e15;
    let is_any = |kind: u16, characters: &[u8]| characters.iter().any(|other| Some(kind) == character(*other));

    let mut lexer = Lexer::new(text);
    let mut level = Level { copies: 1.0, item_copies: 1.0, ..Level::default() };
    let mut outer_levels = Vec::new();
    let mut closed_columns = None;
    let mut previous = 0;
    let mut bytes = 0.0_f64;
    while let Some(next) = lexer.next_token().ok().filter(|next| next.kind != 0) {
        let columns = closed_columns.take();
        // After a dot, any keyword is a name.
        let keyword = if is_any(previous, b".") { 0 } else { next.kind };
        let begins_from_list = keyword == token::FROM && previous != token::DISTINCT;
        if is_any(next.kind, b"([") {
            let is_column_list = level.is_after_set && (previous == token::SET || is_any(previous, b","));
            let copies = level.item_copies;
            outer_levels.push(level);
            level = Level { copies, item_copies: copies, is_column_list, ..Level::default() };
        } else if is_any(next.kind, b")]") {
            closed_columns = level.is_column_list.then_some(level.commas + 1);
            level = outer_levels.pop().unwrap_or(level);
        } else if is_any(next.kind, b",") {
            level.commas += 1;
            level.item_copies = level.copies;
        } else if is_any(next.kind, b";") || begins_from_list || [token::WHERE, token::RETURNING].contains(&keyword) {
            level.is_after_set = false;
            level.item_copies = level.copies;
        } else if keyword == token::SET {
            level.is_after_set = true;
        } else if let Some(columns) = columns.filter(|_| is_any(next.kind, b"=")) {
            level.item_copies = level.copies * f64::from(columns);
        }

        bytes += (level.item_copies - 1.0) * (TREE_BYTES_PER_TOKEN + next.end - next.start) as f64;
        previous = next.kind;
        // The parser refuses a deeper text.
        if outer_levels.len() > crate::stack::MAX_PARSE_DEPTH {
            break;
        }
    }
    bytes.min(MAX_BYTES) as usize
}

/// Like [`parse`], for a text that has not been checked yet. Also fails like [`check_room_to_parse`].
pub fn parse_within_memory(text: &str) -> Result<Vec<ParsedStatement>> {
    check_room_to_parse(text)?;
    parse(text)
}

/// Estimates the bytes of a [`crate::catalog::StoredSql`] of `text` once it is parsed: the text, and its tree.
pub fn parse_tree_bytes(text: &str) -> usize {
    2 * text.len() + token_count(text) * TREE_BYTES_PER_TOKEN
}

/// Counts the tokens up to the first lexical error, where the grammar stops too.
fn token_count(text: &str) -> usize {
    let mut lexer = Lexer::new(text);
    std::iter::from_fn(|| lexer.next_token().ok().map(|token| token.kind)).take_while(|kind| *kind != 0).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_source_of_several_columns_counts_as_copied() {
        assert_eq!(copied_source_bytes("SELECT 1, (a, b) = (1, 2); UPDATE t SET a = 1 WHERE (a, b) = (1, 2)"), 0);
        assert_eq!(copied_source_bytes("UPDATE t SET (a, b, c) = x, d = 1"), 2 * 2 * (TREE_BYTES_PER_TOKEN + 1));
    }

    #[test]
    fn a_source_ends_at_the_next_clause_and_not_at_a_name() {
        let bytes = |rest: &str| copied_source_bytes(&format!("UPDATE t SET {rest}"));
        assert_eq!(bytes("(a, b) = x FROM (VALUES (1, 2)) v"), bytes("(a, b) = x"));
        assert_eq!(bytes("c = t.where, (a, b) = x"), bytes("(a, b) = x"));
        for source in ["t.returning", "t.from", "y IS DISTINCT FROM z"] {
            assert!(bytes(&format!("(a, b) = {source} + 1")) > bytes(&format!("(a, b) = {source}")), "{source}");
        }
    }
}
