//! PostgreSQL's regular expressions and LIKE (manual, 9.7), in bounded memory and with checks for a cancel.
//!
//! ```text
//!   pattern ── syntax ──► tree ── automaton::compile ──► one NFA, and the parts that decide what groups capture
//!   text ── search, on a lazy DFA over any section of that NFA ──► a match ── search::groups ──► its groups
//! ```
//!
//! A search reads the text forwards to the end of the match, and from there backwards to its start. Only then is the
//! match divided among the parts of the pattern, from left to right, each as long or as short as it prefers. So the
//! time is linear in the text. Only back references need trials.
//!
//! # Why the automata are our own
//!
//! `regex-automata` has a lazy DFA that can be stepped by hand, but it fits only the easy patterns, and two engines
//! would be more code than one:
//!
//! - It has no lookahead or lookbehind, and its DFA gives up at a word boundary next to a character beyond ASCII.
//! - It prefers the first alternative. PostgreSQL prefers the longest or the shortest match, and dividing that among
//!   the groups needs a DFA for each part. Here those share one NFA and one cache; there each would be compiled alone.
//! - It reads bytes, so each `\w` becomes hundreds of states, and compiling can be neither cancelled nor charged.
//!
//! `regex-syntax` supplies the categories of Unicode, and `memchr` the searches for substrings.
//!
//! # Bounds
//!
//! | of | bound | beyond it |
//! | --- | --- | --- |
//! | time and memory | the caller's [`Check`], from every loop and before every large allocation | [`Error::Interrupted`] |
//! | the stack | 5,000 nested parentheses, which take less than 16 MiB | [`Invalid::TooComplex`] |
//! | a pattern | a million atoms or edges of the NFA; 20,000 parts in a row | [`Invalid::TooComplex`] |
//! | a DFA | 2 to 8 MiB | it starts afresh |
//! | compiled patterns that are kept | 64 KiB for each thread, and 16 MiB for the process | the oldest go |

mod automaton;
mod budget;
mod cache;
mod char_set;
mod error;
mod like;
mod locale;
mod options;
mod pattern;
mod search;
mod syntax;
#[cfg(test)]
mod tests;

pub use budget::Check;
pub use error::{Error, Invalid, Result};
pub use like::{is_like, is_like_bytes, is_like_caseless};
pub use locale::Locale;
pub use options::Options;
pub use pattern::{Occurrence, Pattern};
pub use syntax::questions::{ClassUse, class_use, fixed_prefix};
