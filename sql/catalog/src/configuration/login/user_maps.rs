//! User maps, in the format of `pg_ident.conf` (manual, 20.2). They say which external identity may log in as which
//! role. Pure logic, without I/O.
//!
//! The crate `regex` decides whether a pattern is valid and matches, and not SQL's matcher. Release 0.2 has stored maps
//! in that crate's syntax, and its nodes read new maps with it. It also takes linear time, and nothing cancels a login.

use pg::login_pattern;
use regex::{Regex, bytes};

use super::{
    rules::BadRule,
    words::{Word, check_line, split_fields},
};

/// In a role name, this stands for the first group that the identity's regular expression has captured.
const FIRST_GROUP: &str = "\\1";

/// One line of the user maps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mapping {
    /// The line number, from 1.
    pub line: usize,
    /// The name by which a login rule refers to the map.
    pub map: String,
    /// An external identity, or a regular expression after a slash.
    pub identity: String,
    /// A role name, `all`, `+role` for a role's members, or a regular expression after a slash.
    pub role: Word,
}

/// The external identities that may log in as one role. The default allows none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedIdentities(Vec<IdentityPattern>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum IdentityPattern {
    Exact(String),
    Matching(String),
    /// An identity that matches `regex`, and whose first group turns `template` into `user`.
    Capturing {
        regex: String,
        template: String,
        user: String,
    },
}

/// Parses user maps. Fails with the line number and the reason if a line is invalid.
pub fn parse(text: &str) -> Result<Vec<Mapping>, (usize, BadRule)> {
    let mut mappings = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        let fields = split_fields(text).map_err(|error| (line, error))?;
        if !fields.is_empty() {
            mappings.push(Mapping::parse(line, &fields).map_err(|message| (line, BadRule::Invalid(message)))?);
        }
    }
    Ok(mappings)
}

/// Fails for a line of new maps that [`parse`] would not read as PostgreSQL does, or as it was meant.
pub(super) fn check_new_line(line: &str) -> Result<(), BadRule> {
    let fields = check_line(line)?;
    match fields.iter().skip(1).flatten().filter_map(Word::pattern).find_map(foreign_syntax) {
        Some(syntax) => Err(BadRule::Unsupported(format!("{syntax} in a regular expression of a user map"))),
        None => Ok(()),
    }
}

/// Returns the first part of `pattern` that the crate `regex` and PostgreSQL may read differently.
pub(super) fn foreign_syntax(pattern: &str) -> Option<String> {
    let mut rest = pattern.strip_prefix("(?i)").unwrap_or(pattern);
    let mut in_brackets = false;
    while let Some(first) = rest.chars().next() {
        let pair = String::from_iter(rest.chars().take(2));
        let length = match pair.as_bytes() {
            [b'\\', b'd' | b'D' | b's' | b'S' | b'w' | b'W' | b'n' | b'r' | b't'] => 2,
            [b'\\', sign] if !sign.is_ascii_alphanumeric() && !b"<>".contains(sign) => 2,
            [b'\\', ..] => return Some(pair),
            b"[:" if in_brackets && rest[2..].starts_with(char::is_alphabetic) => {
                rest.find(":]").map_or(2, |at| at + 2)
            }
            b"&&" | b"--" | b"~~" | [b'[', ..] if in_brackets => return Some(pair),
            b"(?" if !in_brackets && !rest.starts_with("(?:") => return Some(pair),
            _ => {
                in_brackets = first == '[' || (in_brackets && first != ']');
                first.len_utf8()
            }
        };
        rest = &rest[length..];
    }
    None
}

fn compile(word: &Word) -> Result<Option<Regex>, String> {
    let Some(regex) = word.pattern() else { return Ok(None) };
    Regex::new(regex).map(Some).map_err(|_| format!("invalid regular expression \"{regex}\""))
}

/// Compiles a pattern to match `text` as PostgreSQL does at a login: only ASCII characters have a class and a case.
pub(super) fn compile_for(pattern: &str, text: &str) -> Option<bytes::Regex> {
    // Both modes agree on ASCII text, and only that of Unicode takes every pattern.
    bytes::RegexBuilder::new(pattern).unicode(text.is_ascii()).dot_matches_new_line(true).build().ok()
}

fn is_match(regex: &str, text: &str) -> bool {
    compile_for(regex, text).is_some_and(|regex| regex.is_match(text.as_bytes()))
}

impl Mapping {
    fn parse(line: usize, fields: &[Vec<Word>]) -> Result<Mapping, String> {
        let fields = Vec::from_iter(fields.iter().map(Vec::as_slice));
        let [[map], [identity], [role]] = fields[..] else {
            return Err("a line needs a map name, an identity and a role, and no lists".into());
        };

        compile(role)?;
        let has_group = compile(identity)?.is_some_and(|regex| regex.captures_len() > 1);
        if role.text.contains(FIRST_GROUP) && !has_group {
            return Err(format!("\"{}\" captures no group for \"{}\"", identity.text, role.text));
        }
        Ok(Mapping { line, map: map.text.clone(), identity: identity.text.clone(), role: role.clone() })
    }

    fn pattern_for(&self, user: &str, is_member: &impl Fn(&str) -> bool) -> Option<IdentityPattern> {
        let regex = self.identity.strip_prefix('/').map(str::to_owned);
        let fits_user = if let Some(group) = self.role.keyword().strip_prefix('+') {
            is_member(group)
        } else if let Some(role_regex) = self.role.pattern() {
            is_match(role_regex, user)
        } else if self.role.text.contains(FIRST_GROUP) {
            let template = self.role.text.clone();
            return Some(IdentityPattern::Capturing { regex: regex?, template, user: user.to_owned() });
        } else {
            self.role.keyword() == "all" || self.role.text == user
        };

        fits_user
            .then(|| regex.map_or_else(|| IdentityPattern::Exact(self.identity.clone()), IdentityPattern::Matching))
    }
}

impl AllowedIdentities {
    /// Allows only the identity that equals the role's name, as a rule without a map does.
    pub fn only(user: &str) -> Self {
        AllowedIdentities(vec![IdentityPattern::Exact(user.to_owned())])
    }

    /// Allows the identities that `map` connects with `user`. `is_member` says whether `user` is a member of a role.
    pub fn mapped(mappings: &[Mapping], map: &str, user: &str, is_member: impl Fn(&str) -> bool) -> Self {
        let lines = mappings.iter().filter(|mapping| mapping.map == map);
        AllowedIdentities(lines.filter_map(|mapping| mapping.pattern_for(user, &is_member)).collect())
    }

    /// Returns whether `identity` may log in as the role.
    pub fn contains(&self, identity: &str) -> bool {
        self.0.iter().any(|pattern| match pattern {
            IdentityPattern::Exact(name) => name == identity,
            IdentityPattern::Matching(regex) => is_match(regex, identity),
            IdentityPattern::Capturing { regex, template, user } => {
                // The first search refuses back references, with which the second could take exponential time.
                is_match(regex, identity)
                    && login_pattern::first_group(regex, identity)
                        .is_some_and(|group| template.replacen(FIRST_GROUP, &group, 1) == *user)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ascii_letters_have_a_case() {
        assert!(is_match("(?i)^(.*)@shop\\.com$", "zoë@SHOP.com"));
        assert!(!is_match("(?i)^(.*)@shop\\.com$", "ann@\u{17f}hop.com"));
    }

    #[test]
    fn a_map_connects_identities_with_roles() {
        let text = "people /^(.*)@example\\.com$ \\1\npeople root all\npeople lead +staff\n\
                    people ci /^app_\npeople quoted \"all\"\nother eve ann";
        let mappings = parse(text).unwrap();
        for (identity, user, is_allowed) in [
            ("ann@example.com", "ann", true),
            ("ann@example.com", "bob", false),
            ("ann@example.com.evil", "ann", false),
            ("all@example.com", "ann", false),
            ("+staff@example.com", "ann", false),
            ("ann", "ann", false),
            ("root", "bob", true),
            ("lead", "ann", true),
            ("lead", "bob", false),
            ("ci", "app_shop", true),
            ("quoted", "ann", false),
            ("eve", "ann", false),
        ] {
            let allowed = AllowedIdentities::mapped(&mappings, "people", user, |role| (role, user) == ("staff", "ann"));
            assert_eq!(allowed.contains(identity), is_allowed, "{identity} as {user}");
        }
    }

    #[test]
    fn a_group_captures_what_it_captures_in_postgresql() {
        for (pattern, identity, role, other) in [
            ("^(bob|bob@example)(.*)$", "bob@example.com", "bob@example", "bob"),
            ("^(a|ab)", "ab", "ab", "a"),
            ("^(.*?)@.*$", "ann@a@b", "ann", "ann@a"),
            (r"(?i)^(.*)@shop\.com$", "Zoë@SHOP.com", "Zoë", "zoë"),
        ] {
            let mappings = parse(&format!("m /{pattern} \\1")).unwrap();
            let is_allowed = |user| AllowedIdentities::mapped(&mappings, "m", user, |_| false).contains(identity);
            assert!(is_allowed(role) && !is_allowed(other), "{pattern}");
        }
    }

    #[test]
    fn a_pattern_with_another_meaning_in_postgresql_is_refused() {
        for pattern in [r"^(.*)@example\.com$", r"(?i)^(?:é|\w+)[[:digit:]_-]{1,2}\[$"] {
            assert_eq!(foreign_syntax(pattern), None, "{pattern}");
        }
        for pattern in [r"\bann", r"\<ann", r"\pL", "[[:<:]]ann", "[a-z&&b]", "[a[b]]", "(?P<a>b)", r"(a)\1"] {
            assert!(foreign_syntax(pattern).is_some(), "{pattern}");
        }
    }

    #[test]
    fn a_wrong_line_is_refused() {
        for text in ["people ann", "people ann,bob ann", "people /( ann", "people /^ann$ \\1"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
