//! The built-in functions and text search files that a definition may name.

use rupg_common::{Error, Result, SqlState};
pub use rupg_pgcatalog::TOKEN_TYPES;
use rupg_pgcatalog::builtin;

use super::TextSearchDictionary;

/// Returns whether a function in the language `internal` may have this body.
pub fn is_internal_function(source: &str) -> bool {
    builtin::procs().iter().any(|row| row.lang == crate::oids::INTERNAL && row.src == source)
}

/// Returns whether there is a Snowball stemmer for a language.
pub fn has_stemmer(language: &str) -> bool {
    let name = format!("{}_stem", language.to_ascii_lowercase());
    name == "porter_stem" || super::builtin::text_search().all::<TextSearchDictionary>().any(|row| row.name == name)
}

/// Fails with 22023 or F0000 unless there is a list of stop words with this name.
pub fn check_stop_words(name: &str) -> Result<()> {
    if !name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_')) {
        let message = format!("invalid text search configuration file name \"{name}\"");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }

    if !name.is_empty() && rupg_pgcatalog::stop_words(name).is_none() {
        let message = format!("could not open stop-word file \"{name}.stop\": No such file or directory");
        return Err(Error::new(SqlState::CONFIG_FILE_ERROR, message));
    }
    Ok(())
}
