//! Cuts the lines of login rules and user maps into words, as PostgreSQL does (manual, 20.1). Pure logic, without I/O.

use super::{
    rules::BadRule,
    user_maps::{compile_for, foreign_syntax},
};

/// A file may begin with this, and so may each of several files that were joined.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// What word processors and web pages put into a text: curly quotes, and characters without width.
const LOOKALIKES: &str = "‘’‚“”„«»\u{ad}\u{200b}\u{200c}\u{200d}\u{200e}\u{200f}\u{2060}\u{feff}";

/// A word, such as a database or user name. One that begins with a quote is never a keyword like `all`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Word {
    /// The word without its quotes.
    pub text: String,
    quoted: bool,
    /// The first character outside of quotes that would hide in the word.
    lookalike: Option<char>,
}

impl Word {
    /// Returns the word if it can be a keyword, and else the empty string.
    pub(super) fn keyword(&self) -> &str {
        if self.quoted { "" } else { &self.text }
    }

    /// Returns the regular expression after a leading slash. Quotes do not change that meaning.
    pub(super) fn pattern(&self) -> Option<&str> {
        self.text.strip_prefix('/')
    }

    /// Returns whether the word is `name`, or a regular expression that matches it. Returns `None` for one that
    /// PostgreSQL may read otherwise, which only release 0.2 has stored.
    pub(super) fn names(&self, name: &str) -> Option<bool> {
        let Some(pattern) = self.pattern() else { return Some(self.text == name) };
        let regex = compile_for(pattern, name).filter(|_| foreign_syntax(pattern).is_none())?;
        Some(regex.is_match(name.as_bytes()))
    }
}

/// Cuts a line at blanks into fields, and fields at commas into words.
pub(super) fn split_fields(line: &str) -> Result<Vec<Vec<Word>>, BadRule> {
    let mut fields = Vec::new();
    let mut list = Vec::new();
    let mut word = None::<Word>;
    let mut in_quotes = false;
    let mut letters = line.trim_start_matches(BYTE_ORDER_MARK).chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '"' if in_quotes && letters.next_if_eq(&'"').is_some() => word.get_or_insert_default().text.push('"'),
            '"' => {
                in_quotes = !in_quotes;
                word.get_or_insert(Word { quoted: true, ..Word::default() });
            }
            _ if in_quotes => word.get_or_insert_default().text.push(letter),
            '#' => break,
            ',' => list.extend(word.take()),
            _ if !letter.is_whitespace() => {
                let word = word.get_or_insert_default();
                word.text.push(letter);
                word.lookalike = word.lookalike.or(LOOKALIKES.contains(letter).then_some(letter));
            }
            // Whitespace after a comma does not end the list.
            _ if word.is_none() => {}
            _ => fields.push(list.drain(..).chain(word.take()).collect()),
        }
    }

    if in_quotes {
        return Err(BadRule::Invalid("a quoted name does not end".into()));
    }

    list.extend(word);
    if !list.is_empty() {
        fields.push(list);
    }
    Ok(fields)
}

/// Like [`split_fields`], for a line that is about to be stored. Fails for what PostgreSQL would read otherwise, and for
/// what would keep a name from matching unseen. No error quotes a word, which may be a password.
pub(super) fn check_line(line: &str) -> Result<Vec<Vec<Word>>, BadRule> {
    let line = line.trim_end_matches('\r');
    if line.ends_with('\\') {
        return Err(BadRule::Unsupported("a backslash that continues a line".into()));
    }
    if let Some(letter) = line.chars().find(|letter| "\r\u{85}\u{2028}\u{2029}".contains(*letter)) {
        return Err(BadRule::Invalid(format!(
            "a line ends with U+{:04X}, and not with LF or CR LF",
            u32::from(letter)
        )));
    }

    let fields = split_fields(line)?;
    let words = || fields.iter().flatten();
    if let Some(letter) = words().find_map(|word| word.lookalike) {
        return Err(BadRule::Invalid(format!(
            "U+{:04X} is a curly quote or an invisible character: remove it, or put the name into straight double quotes",
            u32::from(letter)
        )));
    }

    let is_control = |letter: &char| letter.is_control() && !letter.is_whitespace();
    if let Some(letter) = words().flat_map(|word| word.text.chars()).find(is_control) {
        return Err(BadRule::Invalid(format!(
            "U+{:04X} is a control character, or stands for a NUL: the file is damaged, or in UTF-16",
            u32::from(letter)
        )));
    }

    let is_directive = |word: &Word| matches!(word.text.as_str(), "include" | "include_if_exists" | "include_dir");
    let includes_file = fields.len() == 2 && words().next().is_some_and(is_directive);
    if includes_file || words().any(|word| word.keyword().strip_prefix('@').is_some_and(|file| !file.is_empty())) {
        return Err(BadRule::Unsupported("a file in login rules or user maps".into()));
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_are_read_as_postgresql_reads_them() {
        for (source, text, keyword) in [
            (r#""a""b""#, r#"a"b"#, ""),
            (r#""""""#, r#"""#, ""),
            (r#"a""b"#, "ab", "ab"),
            (r#"a"ll""#, "all", "all"),
            (r#"+"a, #b""#, "+a, #b", "+a, #b"),
            ("\u{feff}all\r", "all", "all"),
        ] {
            let fields = split_fields(source).unwrap();
            let [word] = &fields.concat()[..] else { panic!("{source}: {fields:?}") };
            assert_eq!((word.text.as_str(), word.keyword()), (text, keyword), "{source}");
        }
    }
}
