//! The login rules and the user maps, which stand for `pg_hba.conf` and `pg_ident.conf`. `gateway::login` applies them.
//! Pure logic, without I/O.

pub mod provider;
pub mod rules;
pub mod user_maps;
mod words;

use std::sync::LazyLock;

use self::{
    rules::{BadRule, Rule},
    user_maps::Mapping,
};
use crate::error::{SqlError, SqlResult, SqlState};

/// The name of the login rules in ALTER SYSTEM.
pub const RULES_PARAMETER: &str = "hba";
/// The name of the user maps in ALTER SYSTEM.
pub const USER_MAPS_PARAMETER: &str = "ident";

/// The names of the two texts in errors.
const RULES: &str = "login rules";
const USER_MAPS: &str = "user maps";

/// Returns the rules of a cluster without its own: one that trusts everybody, or one that asks everybody for a password.
pub fn default_rules(trusts: bool) -> &'static [Rule] {
    static DEFAULTS: LazyLock<[Vec<Rule>; 2]> = LazyLock::new(|| {
        ["host all all all scram-sha-256", "host all all all trust"]
            .map(|text| rules::parse(text).expect("a default is valid"))
    });
    &DEFAULTS[usize::from(trusts)]
}

pub(super) fn parse_stored_rules(text: &str) -> SqlResult<Vec<Rule>> {
    rules::parse(text).map_err(bad_line_error(RULES))
}

pub(super) fn parse_stored_user_maps(text: &str) -> SqlResult<Vec<Mapping>> {
    user_maps::parse(text).map_err(bad_line_error(USER_MAPS))
}

/// Checks login rules that are about to be stored. Fails with 22023 for an invalid line, and 0A000 for a PostgreSQL
/// feature that is not supported.
pub(super) fn check_new_rules(text: &str) -> SqlResult<()> {
    check_lines(text, rules::check_new_line).map_err(bad_line_error(RULES))?;
    parse_stored_rules(text).map(drop)
}

/// Checks user maps that are about to be stored. Fails as [`check_new_rules`] does.
pub(super) fn check_new_user_maps(text: &str) -> SqlResult<()> {
    check_lines(text, user_maps::check_new_line).map_err(bad_line_error(USER_MAPS))?;
    parse_stored_user_maps(text).map(drop)
}

fn check_lines(text: &str, check: fn(&str) -> Result<(), BadRule>) -> Result<(), (usize, BadRule)> {
    (1..).zip(text.lines()).try_for_each(|(number, line)| check(line).map_err(|bad| (number, bad)))
}

fn bad_line_error(source: &str) -> impl Fn((usize, BadRule)) -> SqlError {
    move |(line, bad)| {
        let error = match bad {
            BadRule::Invalid(message) => SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message),
            BadRule::Unsupported(feature) => SqlError::unsupported(feature),
        };
        error.with_place(format!("line {line} of the {source}"))
    }
}

#[cfg(test)]
mod tests {
    use super::{rules::Method, *};

    #[test]
    fn new_rules_mean_what_they_mean_in_postgresql_or_are_refused() {
        for (line, sqlstate, cause) in [
            (r#"host all "/^app_[0-9]{1,2}$" all reject"#, "0A000", "regular expression"),
            (r#"host all @"banned roles" all reject"#, "0A000", "file"),
            ("include_dir rules", "0A000", "file"),
            (r#"host all all "all" trust"#, "0A000", "host name"),
            ("# for now: \\\r", "0A000", "backslash"),
            ("# banned\rhost all ann all reject", "22023", "U+000D"),
            ("host all “ann” all reject", "22023", "U+201C"),
            ("host all ann\u{200b} all reject", "22023", "U+200B"),
            ("host all all 010.0.0.0/8 reject", "22023", "invalid address"),
        ] {
            let error = check_new_rules(&format!("{line}\nhost all all all trust")).unwrap_err();
            assert!(error.sqlstate.0 == sqlstate && error.message.contains(cause), "{line}: {error:?}");
        }
        assert!(check_new_rules("\u{feff}# “a”\r\nhost all \"d’art\" all reject\r\n").is_ok());
        assert_eq!(check_new_user_maps("people @admins postgres").unwrap_err().sqlstate.0, "0A000");
    }

    #[test]
    fn stored_rules_reject_quoted_names_and_patterns() {
        let text = r#"host all "/^app_[0-9]{1,2}$" all reject
                      host all "a""b" all reject # C:\
                      host all all all trust"#;
        let stored = parse_stored_rules(text).unwrap();
        for (user, is_admitted) in [("app_1", false), ("a\"b", false), ("app_123", true), ("ab", true)] {
            let address = [127, 0, 0, 1].into();
            let applicant = rules::LoginRequest {
                user,
                database: "postgres",
                address,
                tls: false,
                certificate: None,
                is_proxied: false,
            };
            let rule = stored.iter().find(|rule| rule.matches(&applicant, |_: &str| false)).unwrap();
            assert_eq!(rule.method == Method::Trust, is_admitted, "{user}");
        }
    }
}
