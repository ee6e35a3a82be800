//! Parses the `options` parameter of the startup packet, which holds settings in the form of server command-line
//! switches: `-c name=value -csearch_path="a",public --jit=off`. Pure logic, without I/O.

use catalog::error::{SqlError, SqlResult, sql_error};
use pg::settings::parse_bool;

/// Parses the startup parameter `replication`, and returns whether it asks for logical replication. Fails with
/// 0A000 if it asks for physical replication, and with 22023 for an invalid value.
pub fn asks_for_replication(value: &str) -> SqlResult<bool> {
    match parse_bool(value) {
        None if value == "database" => Ok(true),
        Some(false) => Ok(false),
        Some(true) => Err(SqlError::unsupported("a connection for physical replication")
            .with_hint("For logical replication, name a database and connect with replication=database.")),
        None => Err(sql_error!(INVALID_PARAMETER_VALUE, "invalid value for parameter \"replication\": \"{value}\"")),
    }
}

/// The settings of a startup packet in the order in which they apply: those of `options` first.
pub(crate) fn startup_settings(parameters: &[(String, String)]) -> SqlResult<Vec<(String, String)>> {
    let (options, named): (Vec<_>, Vec<_>) = parameters.iter().cloned().partition(|(name, _)| name == "options");
    let options = options.iter().map(|(_, options)| parse_options(options)).collect::<SqlResult<Vec<_>>>()?;
    Ok(options.into_iter().flatten().chain(named).collect())
}

/// Parses `options` into its settings, in order. Fails with 0A000 for a server switch other than `-c name=value` or
/// `--name=value`, and with 42601 for anything malformed.
fn parse_options(options: &str) -> SqlResult<Vec<(String, String)>> {
    let mut words = split_words(options).into_iter();
    let mut settings = Vec::new();
    while let Some(word) = words.next() {
        let assignment = match (word.strip_prefix("--"), word.strip_prefix("-c")) {
            (Some(long), _) => long.to_owned(),
            (None, Some("")) => words.next().ok_or_else(|| invalid_option_error(&word))?,
            (None, Some(joined)) => joined.to_owned(),
            (None, None) => return Err(invalid_option_error(&word)),
        };

        let Some((name, value)) = assignment.split_once('=') else {
            let switch = if word.starts_with("--") { "--" } else { "-c " };
            return Err(SqlError::syntax(format!("{switch}{assignment} requires a value")));
        };
        settings.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(settings)
}

fn invalid_option_error(word: &str) -> SqlError {
    let is_switch = word.strip_prefix('-').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_alphabetic()));
    if is_switch && word != "-c" {
        return SqlError::unsupported(format!("the start-up switch {word}")).with_hint("Settings are -c name=value.");
    }
    sql_error!(SYNTAX_ERROR, "invalid command-line argument for server process: {word}")
}

/// Splits `options` at blanks. A backslash escapes the next character.
fn split_words(options: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut characters = options.chars();
    while let Some(character) = characters.next() {
        let last = words.last_mut().expect("never empty");
        match character {
            '\\' => last.extend(characters.next()),
            blank if blank.is_ascii_whitespace() => words.push(String::new()),
            other => last.push(other),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use catalog::error::SqlState;

    use super::*;

    fn read(options: &str) -> Vec<(String, String)> {
        parse_options(options).unwrap()
    }

    fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
        expected.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn all_spellings_of_a_setting_are_read() {
        let options = r#"-c geqo=off  -csearch_path="a",public --statement-timeout=5s -c application_name=two\ words"#;
        let expected = [
            ("geqo", "off"),
            ("search_path", "\"a\",public"),
            ("statement_timeout", "5s"),
            ("application_name", "two words"),
        ];
        assert_eq!(read(options), pairs(&expected));
        assert_eq!(read("  "), pairs(&[]));
        assert_eq!(read("-c a.b=x=y"), pairs(&[("a.b", "x=y")]));
    }

    #[test]
    fn what_is_no_setting_is_refused() {
        for (options, expected) in [
            ("-c", SqlState::SYNTAX_ERROR),
            ("-c geqo", SqlState::SYNTAX_ERROR),
            ("geqo=off", SqlState::SYNTAX_ERROR),
            ("-F", SqlState::FEATURE_NOT_SUPPORTED),
        ] {
            assert_eq!(parse_options(options).unwrap_err().sqlstate, expected, "{options}");
        }
    }
}
