//! The built-in functions and text search files that a definition may name.

use rupg_common::Result;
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
        pg_bail!(INVALID_PARAMETER_VALUE, "invalid text search configuration file name \"{name}\"");
    }

    if !name.is_empty() && rupg_pgcatalog::stop_words(name).is_none() {
        pg_bail!(CONFIG_FILE_ERROR, "could not open stop-word file \"{name}.stop\": No such file or directory");
    }
    Ok(())
}
