//! Checks that the process has the memory to parse and plan a text.
//!
//! A text is checked once, where it enters: as a client's message, a function's body, the code of DO, or a string that
//! a function runs. [`parse`] itself never fails for lack of memory. It also reads stored definitions and statements
//! that were admitted before, and its callers there take a failure to mean that the text is no such statement.

use std::sync::OnceLock;

use rupg_common::Result;
use rupg_sql::Lexer;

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
    if text.len() < MIN_CHECKED_BYTES {
        return Ok(());
    }
    let Some(check_room) = ROOM_CHECK.get() else { return Ok(()) };

    // The lexer copies strings, so it needs room itself.
    let text_bytes = text.len() * TEXT_COPIES;
    check_room(text_bytes)?;
    check_room(text_bytes + token_count(text) * BYTES_PER_TOKEN)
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
