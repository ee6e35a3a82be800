//! Regular expressions under a locale. The rupg library knows case and character classes only for ASCII.
//!
//! So each pattern is extended with those non-ASCII characters of the subject string that it should match.
//!
//! ```text
//!   'Éß' ~* 'é\w'      →      'Éß' ~* '[éÉ][\wÉß]'
//! ```

use std::{borrow::Cow, collections::BTreeSet};

use rupg_common::Result;
use rupg_types::{JSONPATH_REGEX_ICASE, JSONPATH_REGEX_QUOTE, JSONPATH_REGEX_WSPACE, PathItem, Value};

use crate::parse::parsed::not_yet;

/// Returns whether the function takes a document, a `jsonpath` and optional variables: `jsonb_path_…`, `@?` and `@@`.
pub(crate) fn takes_jsonpath(function: u32) -> bool {
    matches!(function, 1177 | 1179 | 1180 | 2023 | 2030 | 4005..=4011)
}

/// Calls `see` for each item of a `jsonpath`, up to the first error.
pub(crate) fn each_path_item(chain: &mut [PathItem], see: &mut impl FnMut(&mut PathItem) -> Result<()>) -> Result<()> {
    for item in chain {
        see(item)?;
        let operands: Vec<&mut Vec<PathItem>> = match item {
            PathItem::Binary(_, left, right) => vec![left, right],
            PathItem::Unary(_, expr) | PathItem::LikeRegex { expr, .. } => vec![expr],
            PathItem::IndexArray(all) => {
                all.iter_mut().flat_map(|(from, to)| std::iter::once(from).chain(to)).collect()
            }
            _ => Vec::new(),
        };
        for operand in operands {
            each_path_item(operand, see)?;
        }
    }
    Ok(())
}

/// Returns the arguments of a `jsonpath` function, with each `like_regex` pattern rewritten to handle non-ASCII
/// characters. The characters considered are those in the document, the variables and the path's own strings.
pub(crate) fn expand_jsonpath_arguments(arguments: &[Value]) -> Result<Cow<'_, [Value]>> {
    let Some(Value::JsonPath(mut path)) = arguments.get(1).cloned() else { return Ok(Cow::Borrowed(arguments)) };

    let mut subject = String::new();
    let mut has_pattern = false;
    each_path_item(&mut path.expr, &mut |item| {
        has_pattern |= matches!(item, PathItem::LikeRegex { .. });
        if let PathItem::String(text) = item {
            subject.push_str(text);
        }
        Ok(())
    })?;
    if has_pattern {
        subject.extend(arguments.iter().filter_map(Value::as_str));
    }
    if subject.is_ascii() {
        return Ok(Cow::Borrowed(arguments));
    }

    each_path_item(&mut path.expr, &mut |item| {
        if let PathItem::LikeRegex { pattern, flags, .. } = item {
            let letters = [(JSONPATH_REGEX_ICASE, 'i'), (JSONPATH_REGEX_QUOTE, 'q')].into_iter();
            let letters = letters.filter(|(bit, _)| *flags & *bit != 0).map(|(_, letter)| letter).collect();
            *pattern = expand_pattern(pattern, letters, &subject)?;
            *flags &= !(JSONPATH_REGEX_QUOTE | JSONPATH_REGEX_WSPACE);
        }
        Ok(())
    })?;

    let mut changed = arguments.to_vec();
    changed[1] = Value::JsonPath(path);
    Ok(Cow::Owned(changed))
}

fn expand_pattern(pattern: &str, mut flags: String, subject: &str) -> Result<String> {
    let mut expanded = String::new();
    let mut rest = pattern;
    if !flags.contains('q') {
        if let Some(literal) = rest.strip_prefix("***=") {
            rest = literal;
            flags += "q";
        } else if let Some((options, behind)) = embedded_options(rest) {
            expanded = format!("***:(?{})", options.replace('q', "t"));
            rest = behind;
            flags += options;
        }
    }

    let expander = PatternExpander {
        letters: subject.chars().filter(|letter| !letter.is_ascii()).collect(),
        ignores_case: flags.rfind('i') > flags.rfind('c'),
        has_escapes: !flags.contains(['b', 'e']),
    };

    while let Some(first) = rest.chars().next() {
        let (item, length) = match first {
            _ if flags.contains('q') && first.is_ascii() && !first.is_ascii_alphanumeric() => (format!("\\{first}"), 1),
            '#' if flags.rfind('x') > flags.rfind('t') => (String::new(), rest.find('\n').unwrap_or(rest.len())),
            '[' if expander.has_escapes && rest.starts_with("[[:<:]]") => (expander.expand_escape('m')?, 7),
            '[' if expander.has_escapes && rest.starts_with("[[:>:]]") => (expander.expand_escape('M')?, 7),
            '[' => expander.expand_bracket(rest),
            _ => match first_atom(rest, true) {
                (Atom::Escape(letter), length) if expander.has_escapes => (expander.expand_escape(letter)?, length),
                (Atom::Letter(letter), length) if !letter.is_ascii() => {
                    (format!("[{letter}{}]", expander.other_cases(letter, letter)), length)
                }
                (_, length) => (rest[..length].to_owned(), length),
            },
        };
        expanded += &item;
        rest = &rest[length..];
    }
    Ok(expanded)
}

/// Splits a leading `(?ix)` into its option letters and the rest of the pattern.
fn embedded_options(pattern: &str) -> Option<(&str, &str)> {
    let found = pattern.strip_prefix("***:").unwrap_or(pattern).strip_prefix("(?")?.split_once(')');
    found.filter(|(options, _)| !options.is_empty() && options.bytes().all(|option| option.is_ascii_alphabetic()))
}

enum Atom {
    Letter(char),
    /// A backslash before an ASCII letter or digit.
    Escape(char),
}

/// Returns the first atom of a pattern, and its length in bytes.
fn first_atom(pattern: &str, has_escapes: bool) -> (Atom, usize) {
    let mut letters = pattern.chars();
    let first = letters.next().unwrap_or_default();
    let Some(second) = letters.next().filter(|_| first == '\\' && has_escapes) else {
        return (Atom::Letter(first), first.len_utf8().min(pattern.len()));
    };

    let digits = match second {
        'u' => 4,
        'U' => 8,
        'x' => letters.take_while(char::is_ascii_hexdigit).count(),
        _ => 0,
    };
    match pattern.get(2..2 + digits).and_then(|code| char::from_u32(u32::from_str_radix(code, 16).ok()?)) {
        Some(letter) => (Atom::Letter(letter), 2 + digits),
        None if second.is_ascii_alphanumeric() => (Atom::Escape(second), 2),
        None => (Atom::Letter(second), 1 + second.len_utf8()),
    }
}

fn other_case(letter: char) -> Option<char> {
    let all: Vec<char> =
        if letter.is_lowercase() { letter.to_uppercase().collect() } else { letter.to_lowercase().collect() };
    if let [other] = all[..] { Some(other).filter(|other| !other.is_ascii() && *other != letter) } else { None }
}

/// The state needed to extend a regex pattern with the non-ASCII characters that it should match.
struct PatternExpander {
    /// The non-ASCII characters of the subject string.
    letters: BTreeSet<char>,
    ignores_case: bool,
    /// The pattern is an advanced regular expression (ARE), so it has backslash escapes such as `\w`.
    has_escapes: bool,
}

impl PatternExpander {
    /// Returns the non-ASCII letters to add to the bracket range `first-last` for a case-insensitive match. These are
    /// the letters of the searched string whose upper- or lower-case counterpart is in that range.
    fn other_cases(&self, first: char, last: char) -> String {
        let is_inside = |letter: &&char| other_case(**letter).is_some_and(|other| (first..=last).contains(&other));
        self.letters.iter().filter(|_| self.ignores_case).filter(is_inside).collect()
    }

    /// Returns the non-ASCII characters of the searched string that belong to a character class. `name` is the class's
    /// name, such as `alpha`, or its escape letter, such as `w`.
    fn class_members(&self, name: &str) -> String {
        let is_space = |letter: char| letter.is_whitespace() && !"\u{85}\u{a0}\u{2007}\u{202f}".contains(letter);
        let is_member = |letter: &char| match name {
            "upper" if !self.ignores_case => letter.is_uppercase(),
            "lower" if !self.ignores_case => letter.is_lowercase(),
            "alpha" | "alnum" | "word" | "w" | "W" | "upper" | "lower" => letter.is_alphabetic(),
            "space" | "s" | "S" => is_space(*letter),
            "print" => !letter.is_control(),
            "graph" => !letter.is_control() && !is_space(*letter),
            "punct" => !letter.is_control() && !is_space(*letter) && !letter.is_alphabetic(),
            _ => false,
        };
        self.letters.iter().copied().filter(is_member).collect()
    }

    /// Returns the replacement for an escape such as `\w` outside a bracket expression, so that it also handles the
    /// non-ASCII characters of the searched string.
    fn expand_escape(&self, letter: char) -> Result<String> {
        let word = format!("[\\w{}]", self.class_members("w"));
        let has_both_cases = |letter: &char| other_case(*letter).is_some_and(|other| self.letters.contains(&other));
        Ok(match letter {
            'w' | 's' | 'W' | 'S' => format!("[{}]", self.expand_class_escape(letter)),
            'm' => format!("(?<!{word})(?={word})"),
            'M' => format!("(?<={word})(?!{word})"),
            'y' => format!("(?:(?<!{word})(?={word})|(?<={word})(?!{word}))"),
            'Y' => format!("(?:(?<={word})(?={word})|(?<!{word})(?!{word}))"),
            '1'..='9' if self.ignores_case && self.letters.iter().any(has_both_cases) => {
                return Err(not_yet("a back reference that ignores the case of letters beyond ASCII"));
            }
            _ => format!("\\{letter}"),
        })
    }

    /// Returns what to write for a class escape such as `\w` inside a bracket expression, so that non-ASCII characters
    /// match correctly. `\W` and `\S` are replaced by explicit lists, because in the rupg library they match every
    /// non-ASCII character.
    fn expand_class_escape(&self, letter: char) -> String {
        let members = self.class_members(letter.encode_utf8(&mut [0; 4]));
        let others = || String::from_iter(self.letters.iter().filter(|letter| !members.contains(**letter)));
        match letter {
            'W' => format!(r"{}\u0001-/:-@\[-\^`-`{{-\u007f", others()),
            'S' => format!(r"{}\u0001-\u0008\u000e-\u001f!-\u007f", others()),
            _ => format!("{members}\\{letter}"),
        }
    }

    /// Extends the bracket expression at the start of `pattern`, such as `[[:alpha:]]`, with the matching non-ASCII
    /// characters of the searched string. Returns the new expression, and the old one's length in bytes.
    fn expand_bracket(&self, pattern: &str) -> (String, usize) {
        let start = 1 + usize::from(pattern.starts_with("[^"));
        let mut expanded = pattern[..start].to_owned();
        let mut at = start;
        while at < pattern.len() {
            let rest = &pattern[at..];
            if at > start && rest.starts_with(']') {
                return (expanded + "]", at + 1);
            }
            if let Some((name, _)) = rest.strip_prefix("[:").and_then(|class| class.split_once(":]")) {
                expanded.extend([self.class_members(name), format!("[:{name}:]")]);
                at += name.len() + 4;
                continue;
            }

            let (first, mut length) = first_atom(rest, self.has_escapes);
            let end = rest[length..].strip_prefix('-').filter(|end| !end.starts_with(']'));
            match (first, end.map(|end| first_atom(end, self.has_escapes))) {
                (Atom::Escape(letter), _) => expanded += &self.expand_class_escape(letter),
                (Atom::Letter(first), Some((Atom::Letter(last), more))) => {
                    length += 1 + more;
                    expanded.extend([&rest[..length], &self.other_cases(first, last)]);
                }
                (Atom::Letter(only), _) => expanded.extend([&rest[..length], &self.other_cases(only, only)]),
            }
            at += length;
        }
        (expanded, at)
    }
}
