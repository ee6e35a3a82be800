//! Parses `AS OF SYSTEM TIME`, with which a statement or a transaction reads the past. Pure logic, without I/O.
//!
//! ```text
//!   SELECT … FROM t AS OF SYSTEM TIME '-10s' WHERE …         ten seconds ago
//!   BEGIN AS OF SYSTEM TIME '2026-01-31 12:00:00+00'         at that time; the default zone is the session's
//!   … AS OF SYSTEM TIME INTERVAL '-1 hour 30 minutes'
//!   … AS OF SYSTEM TIME follower_read_timestamp()            old enough for any replica to serve
//!   … AS OF SYSTEM TIME 1767225600000.7                      a cluster timestamp: ms since 1970, logical counter
//! ```
//!
//! The time is resolved to a timestamp only when the statement runs, by PD's clock. [`crate::as_of_scope`] decides for
//! which tables it holds.

use std::time::Duration;

use catalog::{
    error::{SqlError, SqlResult, sql_bail, sql_error},
    types::{Datum, FormatSettings, PgType, Text, text},
};
use pg::{
    ParsedStatement, Token,
    parse::past_clause::{KEYWORDS, PastClause, with_blanks},
    token,
};
use proto::{
    Timestamp,
    clock_history::{AmbiguousTime, ClockHistory},
};

use crate::tokens::{find_clause, is_character, is_identifier, tokenize};

/// The time of an AS OF SYSTEM TIME clause, as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AsOfTime {
    /// A quoted string: an interval, a time, or a cluster timestamp.
    Text(String),
    /// The text of an `INTERVAL '…'`, which is relative to the current time.
    Interval(String),
    /// An unquoted cluster timestamp.
    Number(String),
    /// `follower_read_timestamp()`: far enough in the past for followers to serve the read.
    Nearby,
}

/// What [`take_clauses`] finds.
pub(crate) struct TakenClause {
    /// The time of the first clause.
    pub time: AsOfTime,
    /// The statement with blanks in place of all clauses.
    pub text: String,
    /// The byte offset of the clause, if it is the only one and stands outside of parentheses.
    pub only_place: Option<usize>,
}

/// Takes the clauses out of a statement. Returns `None` if there is none. Fails with 42601 for one without a time, and
/// with 0A000 for a parameter.
pub(crate) fn take_clauses(sql: &str) -> SqlResult<Option<TakenClause>> {
    let tokens = tokenize(sql);
    let begins_clause = |rest: &[Token<'_>]| rest.iter().take(KEYWORDS.len()).map(|token| token.kind).eq(KEYWORDS);

    let mut times = Vec::new();
    let mut spans = Vec::new();
    for at in (0..tokens.len()).filter(|at| begins_clause(&tokens[*at..])) {
        let (time, end) = parse_time(sql, &tokens[at + KEYWORDS.len()..])?;
        times.push(time);
        spans.push(tokens[at].start..end);
    }
    let Some(time) = times.into_iter().next() else { return Ok(None) };

    let only_place = find_clause(&tokens, begins_clause).filter(|_| spans.len() == 1).map(|at| tokens[at].start);
    let text = with_blanks(sql, spans.into_iter());
    Ok(Some(TakenClause { time, text, only_place }))
}

/// Parses the time with which `tokens` begin. Also returns the byte offset of its end in `sql`.
pub(crate) fn parse_time(sql: &str, tokens: &[Token<'_>]) -> SqlResult<(AsOfTime, usize)> {
    let contents = |string: &Token<'_>| string.text().unwrap_or_default().to_owned();
    match tokens {
        [string, ..] if string.kind == token::SCONST => Ok((AsOfTime::Text(contents(string)), string.end)),
        [keyword, string, ..] if keyword.kind == token::INTERVAL && string.kind == token::SCONST => {
            Ok((AsOfTime::Interval(contents(string)), string.end))
        }
        [name, open, close, ..]
            if is_identifier(name, "follower_read_timestamp")
                && is_character(open, b'(')
                && is_character(close, b')') =>
        {
            Ok((AsOfTime::Nearby, close.end))
        }
        [number, ..] if matches!(number.kind, token::ICONST | token::FCONST) => {
            Ok((AsOfTime::Number(sql[number.start..number.end].to_owned()), number.end))
        }
        [parameter, ..] if parameter.kind == token::PARAM => {
            Err(SqlError::unsupported("a parameter behind AS OF SYSTEM TIME"))
        }
        _ => {
            Err(SqlError::syntax("AS OF SYSTEM TIME needs a time in quotes, an INTERVAL or a timestamp of the cluster"))
        }
    }
}

fn invalid_time(text: &str) -> SqlError {
    sql_error!(INVALID_PARAMETER_VALUE, "AS OF SYSTEM TIME: \"{text}\" is no time of the past")
        .with_hint("Say how long ago ('-10s'), when ('2026-01-31 12:00:00+00'), or a timestamp of the cluster.")
}

/// A moment of the past, in one of the ways to name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PastTime {
    /// A timestamp of the cluster.
    Timestamp(Timestamp),
    /// So many milliseconds of elapsed time ago.
    Ago(u64),
    /// When cluster time was so many microseconds after 1970.
    UnixUs(u64),
}

impl AsOfTime {
    /// Returns the time of a clause at a table of `statement`. Fails with 42601 if it has not the form of one.
    pub fn of(clause: &PastClause, statement: &ParsedStatement) -> SqlResult<Self> {
        let text = &statement.source().0[clause.time.clone()];
        Ok(parse_time(text, &tokenize(text))?.0)
    }

    /// Reads the clause's text. Fails with 22023 or 22007 if it is no time, or an interval into the future.
    pub fn parse(&self, settings: &FormatSettings) -> SqlResult<PastTime> {
        let ago = |text: &str| -> Option<PastTime> {
            let micros = u64::try_from(-i128::from(interval_micros(text)?)).ok()?;
            Some(PastTime::Ago(micros.div_ceil(1_000)))
        };

        let time = match self {
            AsOfTime::Interval(text) => ago(text),
            AsOfTime::Number(text) => cluster_timestamp(text).map(PastTime::Timestamp),
            AsOfTime::Nearby => Some(PastTime::Ago(NEARBY.as_millis() as u64)),
            AsOfTime::Text(text) if text.trim_start().starts_with(['-', '+']) => ago(text),
            AsOfTime::Text(text) => match cluster_timestamp(text.trim()) {
                Some(timestamp) => Some(PastTime::Timestamp(timestamp)),
                None => {
                    let timestamp = text::parse_plain(&Text::from(&**text), PgType::TimestampTz, settings)?;
                    let micros = if let Datum::TimestampTz(micros) = timestamp { micros } else { 0 };
                    let is_in_range = |micros: &u64| (1..1_u64 << MS_BITS).contains(&(micros / 1_000));
                    u64::try_from(micros).ok().filter(is_in_range).map(PastTime::UnixUs)
                }
            },
        };
        time.filter(|time| *time != PastTime::Timestamp(Timestamp::ZERO)).ok_or_else(|| invalid_time(self.text()))
    }

    /// Returns the timestamp of `time`, which [`AsOfTime::parse`] has returned, given PD's current timestamp `now`.
    /// Only [`PastTime::UnixUs`] needs `history`. Fails with 22023 for a time that is ambiguous or not of the past.
    pub fn resolve(&self, time: PastTime, now: Timestamp, history: &ClockHistory) -> SqlResult<Timestamp> {
        let text = self.text();
        let timestamp = match time {
            PastTime::Timestamp(timestamp) => timestamp,
            PastTime::Ago(0) => now,
            PastTime::Ago(ms) if ms >= now.physical_ms() => return Err(invalid_time(text)),
            PastTime::Ago(ms) => Timestamp::new(now.physical_ms() - ms, now.logical()),
            PastTime::UnixUs(us) => history.timestamp_at_micros(us).map_err(|error| ambiguous_time(text, &error))?,
        };

        if timestamp > now {
            sql_bail!(INVALID_PARAMETER_VALUE, "AS OF SYSTEM TIME: \"{text}\" lies in the future");
        }
        Ok(timestamp)
    }

    fn text(&self) -> &str {
        match self {
            AsOfTime::Text(text) | AsOfTime::Interval(text) | AsOfTime::Number(text) => text,
            AsOfTime::Nearby => "follower_read_timestamp()",
        }
    }
}

fn ambiguous_time(text: &str, error: &AmbiguousTime) -> SqlError {
    sql_error!(INVALID_PARAMETER_VALUE, "AS OF SYSTEM TIME: \"{text}\" is ambiguous: {error}")
        .with_hint("Say one of these timestamps, or how long ago ('-10s').")
}

/// How far in the past `follower_read_timestamp()` lies. It must exceed the lag of the resolved timestamp, up to which
/// followers can serve reads. That lag is one second, plus up to half a second until followers are told.
pub const NEARBY: Duration = Duration::from_secs(3);

/// The number of bits in the physical (millisecond) part of a cluster timestamp.
const MS_BITS: u32 = u64::BITS - proto::timestamp::LOGICAL_BITS;

/// Parses a cluster timestamp such as `1767225600000.7`.
fn cluster_timestamp(text: &str) -> Option<Timestamp> {
    let (ms, logical) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |text: &str| {
        if !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        text.parse::<u64>().ok()
    };

    let ms = digits(ms)?;
    let logical = digits(logical)?;
    (ms < 1 << MS_BITS && logical < 1 << proto::timestamp::LOGICAL_BITS).then(|| Timestamp::new(ms, logical))
}

/// Parses an interval such as `-10s`, `-1h30m` or `-1 hour 30 minutes` into microseconds. A sign also applies to the
/// unsigned parts after it, so `-1h30m` is minus 90 minutes.
fn interval_micros(text: &str) -> Option<i64> {
    const UNITS: &[(&[&str], i64)] = &[
        (&["us", "microsecond", "microseconds"], 1),
        (&["ms", "millisecond", "milliseconds"], 1_000),
        (&["s", "sec", "secs", "second", "seconds"], 1_000_000),
        (&["m", "min", "mins", "minute", "minutes"], 60_000_000),
        (&["h", "hour", "hours"], 3_600_000_000),
        (&["d", "day", "days"], 86_400_000_000),
    ];

    let mut rest = text.trim();
    let mut sign = 1_i64;
    let mut sum = 0_i64;
    let mut has_part = false;
    while !rest.is_empty() {
        if let Some(behind) = rest.strip_prefix(['-', '+']) {
            sign = if rest.starts_with('-') { -1 } else { 1 };
            rest = behind.trim_start();
        }

        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let number: i64 = rest[..digits].parse().ok()?;
        let unit = rest[digits..].trim_start();
        let end = unit.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(unit.len());
        let name = unit[..end].to_ascii_lowercase();
        let (_, micros) = UNITS.iter().find(|(names, _)| names.contains(&name.as_str()))?;

        sum = sum.checked_add(sign.checked_mul(number)?.checked_mul(*micros)?)?;
        rest = unit[end..].trim_start();
        has_part = true;
    }
    has_part.then_some(sum)
}

#[cfg(test)]
mod tests {
    use catalog::error::SqlState;

    use crate::{Command, parse_one};

    use super::*;

    fn as_of_time(sql: &str) -> AsOfTime {
        match parse_one(sql) {
            Ok(Command::AsOf(as_of_time, ..)) => (*as_of_time).clone(),
            Ok(Command::Rows(Some(parsed))) => AsOfTime::of(&parsed.past_clauses()[0], &parsed).unwrap(),
            other => panic!("{sql}: {other:?}"),
        }
    }

    fn resolved(text: &str) -> SqlResult<Timestamp> {
        resolved_with(text, &ClockHistory::default())
    }

    fn resolved_with(text: &str, history: &ClockHistory) -> SqlResult<Timestamp> {
        let clause = AsOfTime::Text(text.into());
        clause.resolve(clause.parse(&FormatSettings::default())?, Timestamp::new(1_767_225_600_000, 5), history)
    }

    #[test]
    fn a_time_that_the_clocks_showed_twice_is_refused_with_timestamps_that_are_accepted() {
        // At 23:00 the clocks went back by half an hour.
        let history = ClockHistory::default().with_jump(1_767_222_000_000, -1_800_000);
        let ms = |text| resolved_with(text, &history).unwrap().physical_ms();
        assert_eq!(ms("2025-12-31 22:00:00+00"), 1_767_218_400_000);
        assert_eq!(ms("2025-12-31 23:15:00+00"), 1_767_224_700_000);
        assert_eq!(ms("-2h"), 1_767_218_400_000);

        let message = resolved_with("2025-12-31 22:45:00+00", &history).unwrap_err().message.clone();
        let candidates = message.rsplit(": ").next().unwrap().split(", ");
        assert_eq!(Vec::from_iter(candidates.map(ms)), [1_767_221_100_000, 1_767_222_900_000]);
    }

    #[test]
    fn the_clause_is_taken_out_wherever_it_may_stand() {
        assert_eq!(as_of_time("SELECT * FROM t AS OF SYSTEM TIME '-10s' WHERE a = 1"), AsOfTime::Text("-10s".into()));
        assert_eq!(as_of_time("begin as of system time interval '-1 h'"), AsOfTime::Interval("-1 h".into()));
        assert_eq!(
            as_of_time("SET TRANSACTION AS OF SYSTEM TIME 1767225600000.7"),
            AsOfTime::Number("1767225600000.7".into())
        );
        assert!(matches!(parse_one("SELECT system AS of FROM t"), Ok(Command::Sql(..))));
        assert_eq!(as_of_time("SELECT 1 AS OF SYSTEM TIME follower_read_timestamp ( )"), AsOfTime::Nearby);

        for wrong in [
            "SELECT 1 AS OF SYSTEM TIME follower_read_timestamp",
            "SELECT 1 AS OF SYSTEM TIME",
            "SELECT 1 AS OF SYSTEM TIME now()",
            "SELECT 1 AS OF SYSTEM TIME '-1s' AS OF SYSTEM TIME '-1s'",
            "SELECT * FROM t AS OF SYSTEM TIME yesterday()",
            "SELECT * FROM (SELECT 1 FROM t WHERE a AS OF SYSTEM TIME '-1s') s",
            "INSERT INTO t VALUES (1) AS OF SYSTEM TIME '-1s'",
            "DELETE FROM t AS OF SYSTEM TIME '-1s'",
        ] {
            assert_eq!(parse_one(wrong).unwrap_err().sqlstate, SqlState::SYNTAX_ERROR, "{wrong}");
        }
    }

    #[test]
    fn times_of_the_past_are_understood_and_others_refused() {
        let ms = |text| resolved(text).unwrap().physical_ms();
        assert_eq!(ms("-10s"), 1_767_225_590_000);

        assert_eq!(AsOfTime::Nearby.parse(&FormatSettings::default()).unwrap(), PastTime::Ago(3_000));
        assert_eq!(ms("-1h30m"), 1_767_225_600_000 - 5_400_000);
        assert_eq!(ms("-1 day 2 hours"), 1_767_225_600_000 - 93_600_000);
        assert_eq!(ms("-1500us"), 1_767_225_599_998);
        assert_eq!(ms("2025-12-31 23:59:59+00"), 1_767_225_599_000);
        assert_eq!(resolved("1767225600000.4").unwrap(), Timestamp::new(1_767_225_600_000, 4));

        for wrong in
            ["+10s", "10 s ago", "-10", "-10 parsecs", "-99999999999 days", "0", "1767225600000.6", "2027-01-01", "-"]
        {
            let state = resolved(wrong).unwrap_err().sqlstate;
            assert!([SqlState::INVALID_PARAMETER_VALUE, SqlState::INVALID_DATETIME_FORMAT].contains(&state), "{wrong}");
        }
    }
}
