//! Parses the commands of the streaming replication protocol (PostgreSQL manual, 55.4). Pure logic, without I/O.
//!
//! Unlike in SQL, keywords must be in upper case, and there are no comments. Any other word is a name.

use ::replication::Lsn;
use catalog::{
    error::{SqlError, SqlResult, SqlState, sql_bail},
    types::text::MAX_NAME_BYTES,
};

/// The maximum number of options in one command. Valid commands have fewer than ten.
const MAX_OPTIONS: usize = 100;

/// The reserved words. SHOW is missing, because SQL's SHOW does the same.
const KEYWORDS: [&str; 18] = [
    "BASE_BACKUP",
    "CREATE_REPLICATION_SLOT",
    "DROP_REPLICATION_SLOT",
    "EXPORT_SNAPSHOT",
    "IDENTIFY_SYSTEM",
    "LOGICAL",
    "NOEXPORT_SNAPSHOT",
    "PHYSICAL",
    "READ_REPLICATION_SLOT",
    "RESERVE_WAL",
    "SLOT",
    "START_REPLICATION",
    "TEMPORARY",
    "TIMELINE",
    "TIMELINE_HISTORY",
    "TWO_PHASE",
    "USE_SNAPSHOT",
    "WAIT",
];

/// The name of a command's option, and its value if it has one.
pub(super) type CommandOption = (String, Option<String>);

/// A command of logical replication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReplicationCommand {
    IdentifySystem,
    CreateSlot(CreateSlotArgs),
    DropSlot { slot: String, wait: bool },
    Start { slot: String, start: Lsn, options: Vec<CommandOption> },
}

/// The arguments of CREATE_REPLICATION_SLOT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CreateSlotArgs {
    pub name: String,
    pub plugin: String,
    pub is_temporary: bool,
    pub snapshot: SnapshotAction,
}

/// What CREATE_REPLICATION_SLOT does with the snapshot at which the slot begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SnapshotAction {
    /// Other sessions may import it, until the connection's next command.
    Export,
    /// It becomes the snapshot of the connection's open transaction.
    Use,
    Nothing,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Keyword(&'static str),
    Name(String),
    Text(String),
    Number(String),
    Position(Lsn),
    Symbol(char),
    End,
}

/// Parses a replication command. Returns `None` if `text` does not begin like one, and so is SQL.
///
/// Fails with 42601 for bad syntax, 22023 for a bad option value, and 0A000 for physical replication and `two_phase`.
pub(super) fn parse(text: &str) -> SqlResult<Option<ReplicationCommand>> {
    let mut parser = Parser { remaining_text: text };
    let Ok(Token::Keyword(keyword)) = parser.next_token() else { return Ok(None) };
    let command = match keyword {
        "IDENTIFY_SYSTEM" => ReplicationCommand::IdentifySystem,
        "CREATE_REPLICATION_SLOT" => ReplicationCommand::CreateSlot(parser.parse_create_slot()?),
        "DROP_REPLICATION_SLOT" => ReplicationCommand::DropSlot {
            slot: parser.parse_identifier()?,
            wait: parser.accept(&Token::Keyword("WAIT")),
        },
        "START_REPLICATION" => parser.parse_start_replication()?,
        "BASE_BACKUP" | "READ_REPLICATION_SLOT" | "TIMELINE_HISTORY" => {
            return Err(SqlError::unsupported(format!("{keyword}, which belongs to physical replication,")));
        }
        _ => return Ok(None),
    };

    parser.accept(&Token::Symbol(';'));
    parser.expect(&Token::End)?;
    Ok(Some(command))
}

fn syntax_error() -> SqlError {
    SqlError::syntax("syntax error")
}

/// The text of a command that has not been parsed yet.
#[derive(Clone, Copy)]
struct Parser<'a> {
    remaining_text: &'a str,
}

impl<'a> Parser<'a> {
    /// Parses `name [TEMPORARY] LOGICAL plugin [(option, …) | keyword …]`.
    fn parse_create_slot(&mut self) -> SqlResult<CreateSlotArgs> {
        let name = self.parse_identifier()?;
        let is_temporary = self.accept(&Token::Keyword("TEMPORARY"));
        if self.accept(&Token::Keyword("PHYSICAL")) {
            return Err(SqlError::unsupported("a physical replication slot"));
        }

        self.expect(&Token::Keyword("LOGICAL"))?;
        let plugin = self.parse_identifier()?;
        let options = if self.accept(&Token::Symbol('(')) {
            self.parse_option_list(Self::parse_slot_option)?
        } else {
            std::iter::from_fn(|| self.parse_legacy_slot_option()).take(MAX_OPTIONS).collect()
        };
        Ok(CreateSlotArgs { name, plugin, is_temporary, snapshot: parse_snapshot_action(&options)? })
    }

    /// Parses `SLOT name LOGICAL position [(option, …)]`.
    fn parse_start_replication(&mut self) -> SqlResult<ReplicationCommand> {
        let slot = if self.accept(&Token::Keyword("SLOT")) { Some(self.parse_identifier()?) } else { None };
        let slot = match (slot, self.next_token()?) {
            (Some(slot), Token::Keyword("LOGICAL")) => slot,
            (_, Token::Keyword("PHYSICAL") | Token::Position(_)) => {
                return Err(SqlError::unsupported("physical replication"));
            }
            _ => return Err(syntax_error()),
        };

        let Token::Position(start) = self.next_token()? else { return Err(syntax_error()) };
        let options = if self.accept(&Token::Symbol('(')) {
            self.parse_option_list(Self::parse_plugin_option)?
        } else {
            Vec::new()
        };
        Ok(ReplicationCommand::Start { slot, start, options })
    }

    /// Parses a list of options and its closing parenthesis.
    fn parse_option_list(
        &mut self,
        option: fn(&mut Self) -> SqlResult<CommandOption>,
    ) -> SqlResult<Vec<CommandOption>> {
        let mut options = vec![option(self)?];
        while self.accept(&Token::Symbol(',')) {
            if options.len() == MAX_OPTIONS {
                sql_bail!(PROGRAM_LIMIT_EXCEEDED, "a replication command has at most {MAX_OPTIONS} options");
            }
            options.push(option(self)?);
        }
        self.expect(&Token::Symbol(')'))?;
        Ok(options)
    }

    fn parse_plugin_option(&mut self) -> SqlResult<CommandOption> {
        let name = self.parse_identifier()?;
        Ok((name, self.accept_with(|token| if let Token::Text(value) = token { Some(value) } else { None })))
    }

    fn parse_slot_option(&mut self) -> SqlResult<CommandOption> {
        let name = match self.next_token()? {
            Token::Name(name) => name,
            Token::Keyword(keyword) => keyword.to_ascii_lowercase(),
            _ => return Err(syntax_error()),
        };
        let value = self.accept_with(|token| match token {
            Token::Name(value) | Token::Text(value) | Token::Number(value) => Some(value),
            _ => None,
        });
        Ok((name, value))
    }

    /// Parses an option of a slot in the syntax of PostgreSQL 14 and earlier.
    fn parse_legacy_slot_option(&mut self) -> Option<CommandOption> {
        let (name, value) = self.accept_with(|token| match token {
            Token::Keyword("EXPORT_SNAPSHOT") => Some(("snapshot", "export")),
            Token::Keyword("NOEXPORT_SNAPSHOT") => Some(("snapshot", "nothing")),
            Token::Keyword("USE_SNAPSHOT") => Some(("snapshot", "use")),
            Token::Keyword("RESERVE_WAL") => Some(("reserve_wal", "true")),
            Token::Keyword("TWO_PHASE") => Some(("two_phase", "true")),
            _ => None,
        })?;
        Some((name.to_owned(), Some(value.to_owned())))
    }

    fn parse_identifier(&mut self) -> SqlResult<String> {
        if let Token::Name(name) = self.next_token()? { Ok(name) } else { Err(syntax_error()) }
    }

    fn expect(&mut self, expected: &Token) -> SqlResult<()> {
        if self.next_token()? == *expected { Ok(()) } else { Err(syntax_error()) }
    }

    /// Consumes the next token if it is `expected`.
    fn accept(&mut self, expected: &Token) -> bool {
        self.accept_with(|token| (token == *expected).then_some(())).is_some()
    }

    /// Consumes the next token if `convert` takes it.
    fn accept_with<T>(&mut self, convert: impl FnOnce(Token) -> Option<T>) -> Option<T> {
        let mut ahead = *self;
        let converted = convert(ahead.next_token().ok()?)?;
        *self = ahead;
        Some(converted)
    }

    fn next_token(&mut self) -> SqlResult<Token> {
        self.remaining_text = self.remaining_text.trim_ascii_start();
        if let Some(position) = self.parse_lsn()? {
            return Ok(Token::Position(position));
        }

        let begins_word = |letter: char| letter.is_ascii_alphabetic() || letter == '_' || !letter.is_ascii();
        Ok(match self.remaining_text.chars().next() {
            None => Token::End,
            Some('\'') => Token::Text(self.parse_quoted('\'')?),
            Some('"') => Token::Name(truncate_identifier(&self.parse_quoted('"')?).to_owned()),
            Some('0'..='9') => Token::Number(self.take_while(|letter| letter.is_ascii_digit()).to_owned()),
            Some(first) if begins_word(first) => {
                let word = self.take_while(|letter| begins_word(letter) || letter.is_ascii_digit() || letter == '$');
                match KEYWORDS.into_iter().find(|keyword| *keyword == word) {
                    Some(keyword) => Token::Keyword(keyword),
                    None => Token::Name(truncate_identifier(word).to_ascii_lowercase()),
                }
            }
            Some(symbol) => {
                self.remaining_text = &self.remaining_text[symbol.len_utf8()..];
                Token::Symbol(symbol)
            }
        })
    }

    /// Consumes a position such as `16/B374D848`, if one comes next.
    fn parse_lsn(&mut self) -> SqlResult<Option<Lsn>> {
        let mut ahead = *self;
        let high = ahead.take_while(|letter| letter.is_ascii_hexdigit());
        let Some(rest) = ahead.remaining_text.strip_prefix('/') else { return Ok(None) };
        ahead.remaining_text = rest;
        let low = ahead.take_while(|letter| letter.is_ascii_hexdigit());
        if high.is_empty() || low.is_empty() {
            return Ok(None);
        }

        *self = ahead;
        match (u32::from_str_radix(high, 16), u32::from_str_radix(low, 16)) {
            (Ok(high), Ok(low)) => Ok(Some(Lsn(u64::from(high) << 32 | u64::from(low)))),
            _ => Err(SqlError::syntax("invalid streaming start location")),
        }
    }

    /// Consumes a text between two of `quote`, in which that character is written twice.
    fn parse_quoted(&mut self, quote: char) -> SqlResult<String> {
        let mut text = String::new();
        loop {
            let unterminated = || SqlError::syntax("unterminated quoted string");
            let (part, rest) = self.remaining_text[1..].split_once(quote).ok_or_else(unterminated)?;
            text.push_str(part);
            self.remaining_text = rest;
            if !rest.starts_with(quote) {
                return Ok(text);
            }
            text.push(quote);
        }
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let end = self.remaining_text.find(|letter: char| !belongs(letter)).unwrap_or(self.remaining_text.len());
        let (prefix, rest) = self.remaining_text.split_at(end);
        self.remaining_text = rest;
        prefix
    }
}

fn truncate_identifier(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME_BYTES)]
}

/// Checks the options of a new logical slot, and returns what to do with its snapshot.
fn parse_snapshot_action(options: &[CommandOption]) -> SqlResult<SnapshotAction> {
    let mut action = SnapshotAction::Export;
    for (at, (name, value)) in options.iter().enumerate() {
        if name == "reserve_wal" || options[..at].iter().any(|(earlier, _)| earlier == name) {
            return Err(SqlError::syntax("conflicting or redundant options"));
        }

        match (name.as_str(), value.as_deref()) {
            ("snapshot", Some("export")) => action = SnapshotAction::Export,
            ("snapshot", Some("use")) => action = SnapshotAction::Use,
            ("snapshot", Some("nothing")) => action = SnapshotAction::Nothing,
            ("snapshot", None) => return Err(SqlError::syntax("snapshot requires a parameter")),
            ("snapshot", Some(other)) => {
                let message = format!("unrecognized value for CREATE_REPLICATION_SLOT option \"{name}\": \"{other}\"");
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
            ("two_phase" | "failover", value) => match value.unwrap_or("true").to_ascii_lowercase().as_str() {
                "false" | "off" | "0" => {}
                "true" | "on" | "1" => return Err(SqlError::unsupported(format!("a replication slot with {name}"))),
                _ => return Err(SqlError::syntax(format!("{name} requires a Boolean value"))),
            },
            _ => return Err(SqlError::syntax(format!("unrecognized option: {name}"))),
        }
    }
    Ok(action)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn command(text: &str) -> ReplicationCommand {
        parse(text).unwrap().expect("a replication command")
    }

    #[test]
    fn sql_is_no_command() {
        for text in ["", "SELECT 'a", "SHOW wal_level;", "identify_system", "IDENTIFY_SYSTEMS", "WAIT", "'", "1/"] {
            assert_eq!(parse(text).unwrap(), None, "{text}");
        }
        assert_eq!(command("\n IDENTIFY_SYSTEM ; "), ReplicationCommand::IdentifySystem);
    }

    #[test]
    fn a_slot_has_options_in_both_syntaxes() {
        for (rest, is_temporary, snapshot) in [
            ("Feed LOGICAL pgoutput", false, SnapshotAction::Export),
            ("\"feed\" LOGICAL \"pgoutput\" ( SNAPSHOT 'nothing')", false, SnapshotAction::Nothing),
            ("feed TEMPORARY LOGICAL pgoutput (TWO_PHASE false, snapshot use);", true, SnapshotAction::Use),
            ("feed LOGICAL pgoutput NOEXPORT_SNAPSHOT", false, SnapshotAction::Nothing),
            ("feed LOGICAL pgoutput USE_SNAPSHOT", false, SnapshotAction::Use),
        ] {
            let slot = CreateSlotArgs { name: "feed".into(), plugin: "pgoutput".into(), is_temporary, snapshot };
            assert_eq!(
                command(&format!("CREATE_REPLICATION_SLOT {rest}")),
                ReplicationCommand::CreateSlot(slot),
                "{rest}"
            );
        }
        assert_eq!(
            command("DROP_REPLICATION_SLOT slot WAIT"),
            ReplicationCommand::DropSlot { slot: "slot".into(), wait: true }
        );
    }

    #[test]
    fn a_start_has_a_position_and_options() {
        let text = r#"START_REPLICATION SLOT "ab" LOGICAL a/01E01518 ("Version" '1', Names '"it''s"', binary)"#;
        let options = [("Version", Some("1")), ("names", Some("\"it's\"")), ("binary", None)];
        let options = options.map(|(name, value)| (name.to_owned(), value.map(str::to_owned))).to_vec();
        assert_eq!(command(text), ReplicationCommand::Start { slot: "ab".into(), start: Lsn(0xA_01E0_1518), options });
    }

    #[test]
    fn wrong_commands_are_refused() {
        for (text, state) in [
            ("IDENTIFY_SYSTEM; SELECT 1", "42601"),
            ("DROP_REPLICATION_SLOT", "42601"),
            ("DROP_REPLICATION_SLOT \"a", "42601"),
            ("START_REPLICATION SLOT a LOGICAL", "42601"),
            ("START_REPLICATION SLOT a LOGICAL 0/123456789", "42601"),
            ("START_REPLICATION SLOT a LOGICAL 0/0 ()", "42601"),
            ("START_REPLICATION SLOT a LOGICAL 0/0 (proto_version 1)", "42601"),
            ("CREATE_REPLICATION_SLOT a LOGICAL b USE_SNAPSHOT EXPORT_SNAPSHOT", "42601"),
            ("CREATE_REPLICATION_SLOT a LOGICAL b RESERVE_WAL", "42601"),
            ("CREATE_REPLICATION_SLOT a LOGICAL b (FAILOVER)", "0A000"),
            ("CREATE_REPLICATION_SLOT a LOGICAL b (SNAPSHOT 'keep')", "22023"),
            ("CREATE_REPLICATION_SLOT a LOGICAL b (TWO_PHASE)", "0A000"),
            ("CREATE_REPLICATION_SLOT a PHYSICAL", "0A000"),
            ("START_REPLICATION 0/0 TIMELINE 1", "0A000"),
            ("START_REPLICATION SLOT a PHYSICAL 0/0", "0A000"),
            ("BASE_BACKUP (LABEL 'a')", "0A000"),
        ] {
            assert_eq!(parse(text).unwrap_err().sqlstate.0, state, "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(rest in "( |LOGICAL|SLOT|[a0/'\"(),;é$]){0,24}") {
            for keyword in ["START_REPLICATION SLOT", "CREATE_REPLICATION_SLOT", ""] {
                drop(parse(&format!("{keyword} {rest}")));
            }
        }
    }
}
