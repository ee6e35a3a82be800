//! The options of `pgoutput` (PostgreSQL manual, 55.5.1). Pure logic, without I/O.

use catalog::{
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    oids,
};

/// The highest protocol version of PostgreSQL 18. Versions 2 to 4 only add messages that a publisher need not send.
const MAX_PROTOCOL_VERSION: u32 = 4;
const STREAMING_VERSION: u32 = 2;
const TWO_PHASE_VERSION: u32 = 3;

/// What a consumer asks of `pgoutput`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutputOptions {
    /// The names of the publications whose changes are sent. Never empty.
    pub publications: Vec<String>,
    /// Whether values are sent in their binary form.
    pub binary: bool,
    /// Whether the messages of `pg_logical_emit_message` are sent.
    pub messages: bool,
}

impl OutputOptions {
    /// Parses options given as names and values. `streaming` is accepted, but transactions are sent only once they have
    /// committed. Fails as PostgreSQL does for an invalid option, and with 0A000 for `two_phase` and `origin` `none`.
    pub fn parse(options: &[(String, Option<String>)]) -> SqlResult<Self> {
        let mut parsed = OutputOptions::default();
        let mut version = 0;
        let mut streaming = false;
        let mut two_phase = false;
        for (at, (name, value)) in options.iter().enumerate() {
            if options[..at].iter().any(|(earlier, _)| earlier == name) {
                return Err(SqlError::syntax("conflicting or redundant options"));
            }

            let value = value.as_deref();
            match name.as_str() {
                "proto_version" => version = protocol_version(value.unwrap_or_default())?,
                "publication_names" => parsed.publications = parse_publication_names(value.unwrap_or_default())?,
                "binary" => parsed.binary = parse_bool(name, value)?,
                "messages" => parsed.messages = parse_bool(name, value)?,
                "streaming" => {
                    streaming =
                        value.is_some_and(|mode| mode.eq_ignore_ascii_case("parallel")) || parse_bool(name, value)?;
                }
                "origin" => match value.unwrap_or_default().to_ascii_lowercase().as_str() {
                    "any" => {}
                    "none" => return Err(SqlError::unsupported("decoding with the option origin = none")),
                    other => sql_bail!(INVALID_PARAMETER_VALUE, "unrecognized origin value: \"{other}\""),
                },
                "two_phase" => two_phase = parse_bool(name, value)?,
                _ => return Err(SqlError::internal(format!("unrecognized pgoutput option: {name}"))),
            }
        }

        let is_missing = |name: &&str| options.iter().all(|(option, _)| option != name);
        if let Some(name) = ["proto_version", "publication_names"].into_iter().find(is_missing) {
            sql_bail!(INVALID_PARAMETER_VALUE, "option \"{name}\" missing");
        }
        if !(1..=MAX_PROTOCOL_VERSION).contains(&version) {
            let bound =
                if version == 0 { "1 or higher".to_owned() } else { format!("{MAX_PROTOCOL_VERSION} or lower") };
            let message = format!("client sent proto_version={version} but server only supports protocol {bound}");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if parsed.publications.is_empty() {
            sql_bail!(INVALID_PARAMETER_VALUE, "option \"publication_names\" missing");
        }

        let features =
            [(streaming, "streaming", STREAMING_VERSION), (two_phase, "two-phase commit", TWO_PHASE_VERSION)];
        if let Some((_, feature, needed)) = features.into_iter().find(|(is_on, _, needed)| *is_on && version < *needed)
        {
            let message =
                format!("requested proto_version={version} does not support {feature}, need {needed} or higher");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        if two_phase {
            return Err(SqlError::unsupported("decoding of two-phase commits"));
        }
        Ok(parsed)
    }
}

fn protocol_version(text: &str) -> SqlResult<u32> {
    let number: u64 =
        text.trim_start().parse().map_err(|_| sql_error!(INVALID_PARAMETER_VALUE, "invalid proto_version"))?;
    number.try_into().map_err(|_| sql_error!(INVALID_PARAMETER_VALUE, "proto_version \"{text}\" out of range"))
}

fn parse_publication_names(list: &str) -> SqlResult<Vec<String>> {
    if !oids::is_list(list) {
        sql_bail!(INVALID_NAME, "invalid publication_names syntax");
    }
    Ok(if list.trim().is_empty() { Vec::new() } else { oids::split_list(list) })
}

fn parse_bool(name: &str, value: Option<&str>) -> SqlResult<bool> {
    match value.map(str::to_ascii_lowercase).as_deref() {
        None | Some("true" | "on") => Ok(true),
        Some("false" | "off") => Ok(false),
        Some(_) => Err(SqlError::syntax(format!("{name} requires a Boolean value"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(options: &[(&str, Option<&str>)]) -> SqlResult<OutputOptions> {
        let owned = options.iter().map(|(name, value)| ((*name).to_owned(), value.map(str::to_owned)));
        OutputOptions::parse(&Vec::from_iter(owned))
    }

    #[test]
    fn names_may_be_quoted_and_a_switch_needs_no_value() {
        let parsed =
            parse(&[("proto_version", Some("3")), ("publication_names", Some("\"A,b\", C")), ("binary", None)]);
        let publications = vec!["A,b".to_owned(), "c".to_owned()];
        assert_eq!(parsed.unwrap(), OutputOptions { publications, binary: true, messages: false });
    }

    #[test]
    fn two_phase_is_refused() {
        let parsed = parse(&[("proto_version", Some("3")), ("publication_names", Some("p")), ("two_phase", None)]);
        assert_eq!(parsed.unwrap_err().sqlstate, SqlState::FEATURE_NOT_SUPPORTED);
    }
}
