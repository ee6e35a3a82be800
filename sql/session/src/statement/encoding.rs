//! Recognises the names of the supported client encodings. Pure logic, without I/O.

/// Returns "UTF8" if `value` names UTF-8 or SQL_ASCII. Like PostgreSQL, compares only letters and digits: asyncpg sends
/// `'utf-8'` with the quotes.
pub(crate) fn encoding(value: &str) -> Option<String> {
    let letters = value.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase());
    let is_utf8 = matches!(letters.collect::<String>().as_str(), "utf8" | "unicode" | "sqlascii");
    is_utf8.then(|| "UTF8".to_owned())
}
