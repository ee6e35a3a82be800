//! The names of client encodings. PURE.

/// PostgreSQL compares names of encodings by their letters and digits alone: asyncpg says `'utf-8'`, quotes included. ASCII is UTF-8.
pub(crate) fn encoding(value: &str) -> Option<String> {
    let letters = value.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase());
    let is_utf8 = matches!(letters.collect::<String>().as_str(), "utf8" | "unicode" | "sqlascii");
    is_utf8.then(|| "UTF8".to_owned())
}
