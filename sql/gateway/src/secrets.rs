//! Finds the secrets in a statement's text. The audit log replaces each by `<REDACTED>` and keeps everything else. The
//! server's log and the views of statements cut the text off before the first one. Pure logic, without I/O.
//!
//! | secret | example |
//! | --- | --- |
//! | the password of a role | `ALTER ROLE ann PASSWORD <REDACTED> SUPERUSER` |
//! | the connection string of a subscription | `CREATE SUBSCRIPTION s CONNECTION <REDACTED> PUBLICATION p` |
//! | a login rule from an option with a password on | `ldapbindpasswd<REDACTED>` |
//! | a key or password for `pgcrypto` | `crypt(<REDACTED>, gen_salt('bf'))` |
//! | a value for a *template*: a string with an unfinished command of these kinds | `format('ALTER ROLE ann PASSWORD %L', <REDACTED>)` |
//! | a value for a secret parameter of dynamic SQL | `EXECUTE 'SELECT crypt($1, salt)' USING <REDACTED>` |
//!
//! A string may hold code, so its contents are treated in the same way. Only tokens are read, because the body of a
//! function and a template have no parse tree.

use std::{borrow::Cow, collections::BTreeSet, ops::Range};

use pg::{Lexer, Token, TokenValue, token};

use crate::login::provider::find_secret_option;

/// The replacement of a secret, as in pgaudit.
pub const REDACTED: &str = "<REDACTED>";

/// The deepest nesting of strings that is searched. A deeper string that may hold a secret is replaced as a whole.
const MAX_STRING_DEPTH: usize = 8;

/// The deepest nesting of strings that is read in two ways, each of which doubles the work.
const MAX_AMBIGUOUS_DEPTH: usize = 2;

/// A text without its secrets.
#[derive(Default)]
pub struct RedactedText {
    /// The text, with [`REDACTED`] in the place of each secret.
    pub text: String,
    /// The bytes of the original text before the first token that may give a secret away, other than login rules.
    safe_length: Option<usize>,
    /// The numbers of the parameters that stand in the place of a secret.
    pub secret_parameters: BTreeSet<i32>,
    /// Whether the text is a command whose secret has yet to be filled in.
    is_template: bool,
    /// Whether the text consists of tokens to its end. Otherwise it cannot run.
    is_complete: bool,
    /// What the text's last statement is about.
    kind: StatementKind,
}

/// The kinds of statements that may have a secret.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum StatementKind {
    #[default]
    Other,
    Role,
    Subscription,
    System,
}

/// What is known about the tokens between a pair of parentheses.
#[derive(Default)]
struct NestingLevel {
    /// The position of the current argument, from 0.
    argument: usize,
    /// The positions of the arguments that are secret.
    secret_arguments: Range<usize>,
    /// Whether the call puts its further arguments into a template, as `format` and `concat` do.
    fills_template: bool,
    /// Whether the current expression has had a template, to which `||` appends values.
    has_template: bool,
    /// What the last string of the current expression is about. A string after `||` continues it.
    string_kind: StatementKind,
    /// Whether the current statement has had the word EXECUTE.
    has_execute: bool,
    /// Whether the arguments are the values after `EXECUTE … USING`.
    is_using_list: bool,
}

/// One pass over the tokens of a text.
struct Scan<'a> {
    code: &'a str,
    tokens: &'a [Token<'a>],
    /// The number of strings around `code`.
    depth: usize,
    level: NestingLevel,
    outer_levels: Vec<NestingLevel>,
    /// The new texts of tokens, by their positions.
    replacements: Vec<(usize, String)>,
    has_template: bool,
    /// The numbers of the secret parameters in the strings so far. EXECUTE may run any of them, through a variable.
    dynamic_parameters: BTreeSet<i32>,
    result: RedactedText,
}

/// Returns `sql` with [`REDACTED`] in the place of each secret.
pub fn redact(sql: &str) -> RedactedText {
    redact_code(sql, StatementKind::Other, 0)
}

/// Returns `text` cut off before its first secret, so that it is safe to show to others. It is also cut off before a
/// string that may hold one, such as the code of DO. `text` may itself be truncated.
pub fn without_secrets(text: &str) -> &str {
    if !has_clue(text) {
        return text;
    }
    let safe_length = if has_only_harmless_clues(text) { None } else { redact(text).safe_length };
    let text = &text[..safe_length.unwrap_or(text.len())];
    find_secret_option(text).filter(|_| may_alter_system(text)).map_or(text, |name| &text[..name.start])
}

/// Returns false for a text that cannot have a secret. Every statement is searched, so this allocates nothing, and
/// compares a word only where its first two letters stand.
fn has_clue(text: &str) -> bool {
    let text = text.as_bytes();
    text.array_windows().enumerate().any(|(at, [first, second])| {
        let clue: &[u8] = match &[first | 0x20, second | 0x20] {
            b"pa" => b"passw",
            b"su" => b"subscription",
            b"cr" => b"crypt",
            b"hm" => b"hmac",
            b"ld" => b"ldapurl",
            b"ra" => b"radiussecret",
            _ => return false,
        };
        text[at..].get(..clue.len()).is_some_and(|word| word.eq_ignore_ascii_case(clue))
    })
}

/// Returns true for a complete text that defines nothing, and has no clue in a string or before a parenthesis, such as
/// `SELECT password FROM users`. Those are common, and must not pay for [`redact`], which stores all tokens.
fn has_only_harmless_clues(text: &str) -> bool {
    let mut lexer = Lexer::new(text);
    let mut last_word = "";
    while let Ok(token) = lexer.next_token() {
        if token.kind == 0 {
            return true;
        }

        let word = &text[token.start..token.end];
        let is_verb = matches!(token.kind, token::CREATE | token::ALTER);
        if is_verb || (is_string(&token) && has_clue(word)) || (word == "(" && has_clue(last_word)) {
            return false;
        }
        last_word = word;
    }
    false
}

/// Returns true if the code in a string constant may set a password. The code may be in any language, and may
/// assemble its statements at run time, so only its words can tell.
fn sets_password(code: &str) -> bool {
    let code = code.to_ascii_lowercase().replace("\\n", " ");
    let words =
        Vec::from_iter(code.split(|letter: char| !letter.is_ascii_alphabetic()).filter(|word| !word.is_empty()));
    let is_subscription_statement = |pair: &[&str]| matches!(pair, ["create" | "alter", "subscription"]);
    if words.contains(&"connection") && words.windows(2).any(is_subscription_statement) {
        return true;
    }
    let is_role_statement = |pair: &[&str]| matches!(pair, ["create" | "alter", "role" | "user" | "group"]);
    words.contains(&"password") && words.windows(2).any(is_role_statement)
}

/// Returns whether `text` has ALTER SYSTEM: as a statement, in a string that may run as code, or perhaps in a rest that
/// is no token, such as a string that was cut short.
fn may_alter_system(text: &str) -> bool {
    let mut lexer = Lexer::new(text);
    let mut last_kind = 0;
    while let Ok(token) = lexer.next_token() {
        match token.kind {
            0 => return false,
            token::SYSTEM_P if last_kind == token::ALTER => return true,
            token::SCONST | token::USCONST if mentions_alter_system(&text[token.start..token.end]) => {
                return true;
            }
            kind => last_kind = kind,
        }
    }
    true
}

fn mentions_alter_system(code: &str) -> bool {
    let code = code.to_ascii_lowercase();
    code.match_indices("alter").any(|(at, verb)| code[at + verb.len()..].trim_start().starts_with("system"))
}

fn is_string(token: &Token<'_>) -> bool {
    matches!(token.kind, token::SCONST | token::USCONST)
}

/// Returns the positions of the secret arguments of a function.
fn secret_arguments(function: &str) -> Range<usize> {
    match function {
        "crypt" => 0..1,
        "hmac" | "encrypt" | "decrypt" | "encrypt_iv" | "decrypt_iv" => 1..2,
        "pgp_sym_encrypt" | "pgp_sym_encrypt_bytea" | "pgp_sym_decrypt" | "pgp_sym_decrypt_bytea" => 1..2,
        "pgp_pub_decrypt" | "pgp_pub_decrypt_bytea" => 1..3,
        _ => 0..0,
    }
}

/// Cuts each login rule before its first password. A backslash at the end of a line continues the rule.
fn redact_login_rules(rules: &str) -> String {
    let mut lines = Vec::new();
    let mut is_cut = false;
    for line in rules.lines() {
        if !is_cut {
            let head = find_secret_option(line).map(|name| &line[..name.end]);
            lines.push(head.map_or_else(|| line.to_owned(), |head| format!("{head}{REDACTED}")));
            is_cut = head.is_some();
        }
        is_cut &= line.ends_with('\\');
    }
    lines.join("\n")
}

/// Returns a string constant with the value `value`. It keeps the dollar quotes of the constant `original`.
fn requote(original: &str, value: &str) -> String {
    match original.strip_prefix('$').and_then(|rest| rest.split_once('$')) {
        Some((tag, _)) => format!("${tag}${value}${tag}$"),
        None => format!("'{}'", value.replace('\'', "''")),
    }
}

/// Like [`redact_code`], for code that may run with either value of `standard_conforming_strings`, which decides where its
/// strings end. If only one reading can run, it counts. Otherwise, if both find a secret, all of the code is replaced.
fn redact_nested_code(code: &str, kind: StatementKind, depth: usize) -> RedactedText {
    let as_standard = redact_code(code, kind, depth);
    if depth > MAX_AMBIGUOUS_DEPTH || !code.contains(r"\'") {
        return as_standard;
    }
    let Ok(Cow::Owned(rewritten)) = pg::backslashes::standardize(code) else { return as_standard };

    let with_escapes = redact_code(&rewritten, kind, depth);
    match (as_standard.is_complete, with_escapes.is_complete) {
        (true, false) => return as_standard,
        (false, true) if with_escapes.text == rewritten => {
            return RedactedText { text: code.to_owned(), ..with_escapes };
        }
        (false, true) => return with_escapes,
        _ => {}
    }

    if with_escapes.text == rewritten {
        as_standard
    } else if as_standard.text == code {
        with_escapes
    } else {
        RedactedText { text: REDACTED.to_owned(), ..as_standard }
    }
}

/// Redacts `code`, which lies within `depth` strings and continues a statement of this `kind`.
fn redact_code(code: &str, kind: StatementKind, depth: usize) -> RedactedText {
    if depth == 0 && !has_clue(code) {
        return RedactedText { text: code.to_owned(), ..RedactedText::default() };
    }
    if depth > MAX_STRING_DEPTH {
        return RedactedText {
            text: (if has_clue(code) { REDACTED } else { code }).to_owned(),
            ..RedactedText::default()
        };
    }

    let mut lexer = Lexer::new(code);
    let mut tokens = Vec::new();
    let is_complete = loop {
        match lexer.next_token() {
            Ok(token) if token.kind == 0 => break true,
            Ok(token) => tokens.push(token),
            Err(_) => break false,
        }
    };

    let mut scan = Scan {
        code,
        tokens: &tokens,
        depth,
        level: NestingLevel::default(),
        outer_levels: Vec::new(),
        replacements: Vec::new(),
        has_template: false,
        dynamic_parameters: BTreeSet::new(),
        result: RedactedText { kind, ..RedactedText::default() },
    };
    (0..tokens.len()).for_each(|at| scan.step(at));
    scan.finish(is_complete)
}

impl Scan<'_> {
    /// Returns the token `distance` places before the position `at`.
    fn before(&self, at: usize, distance: usize) -> Option<&Token<'_>> {
        self.tokens.get(at.checked_sub(distance)?)
    }

    fn text_before(&self, at: usize, distance: usize) -> &str {
        self.before(at, distance).map_or("", |token| &self.code[token.start..token.end])
    }

    /// Notes that the text is safe to show at most up to the token at the position `at`.
    fn note_unsafe(&mut self, at: usize) {
        let end = self.before(at, 1).map_or(0, |token| token.end);
        self.result.safe_length.get_or_insert(end);
    }

    /// Returns whether the grammar puts a secret at the position `at`.
    fn is_place_of_secret(&self, at: usize) -> bool {
        let keyword = self.before(at, 1).map(|token| token.kind);
        matches!(
            (self.result.kind, keyword),
            (StatementKind::Role, Some(token::PASSWORD)) | (StatementKind::Subscription, Some(token::CONNECTION))
        )
    }

    /// Returns whether the value of `ALTER SYSTEM SET hba` stands at the position `at`.
    fn is_place_of_login_rules(&self, at: usize) -> bool {
        self.result.kind == StatementKind::System && self.text_before(at, 2).eq_ignore_ascii_case("hba")
    }

    /// Returns whether a value at the position `at` is an argument that is secret, is appended to a template, or is
    /// given for a secret parameter of dynamic SQL.
    fn is_secret_value(&self, at: usize) -> bool {
        let is_appended = self.level.has_template && self.text_before(at, 1) == "||";
        let is_secret_parameter = self.level.is_using_list
            && i32::try_from(self.level.argument + 1).is_ok_and(|number| self.dynamic_parameters.contains(&number));
        is_appended || is_secret_parameter || self.level.secret_arguments.contains(&self.level.argument)
    }

    fn step(&mut self, at: usize) {
        let tokens = self.tokens;
        let token = &tokens[at];
        let code = self.code;
        let is_unsafe_string = is_string(token) && self.depth == 0 && sets_password(&code[token.start..token.end]);
        if self.is_place_of_secret(at) || is_unsafe_string {
            self.note_unsafe(at);
        }
        if (self.is_place_of_secret(at) || self.is_place_of_login_rules(at)) && token.kind != token::NULL_P {
            // A string with a percent sign may be a pattern of `format`.
            self.result.is_template |= !is_string(token) || code[token.start..token.end].contains('%');
        }

        let follows_verb = self.before(at, 1).is_some_and(|verb| matches!(verb.kind, token::CREATE | token::ALTER));
        match (token.kind, &code[token.start..token.end]) {
            (token::ROLE | token::USER | token::GROUP_P, _) if follows_verb => self.result.kind = StatementKind::Role,
            (token::SUBSCRIPTION, _) if follows_verb => self.result.kind = StatementKind::Subscription,
            (token::SYSTEM_P, _) if follows_verb => self.result.kind = StatementKind::System,
            (token::SCONST | token::USCONST, _) => self.redact_string(at),
            (token::PARAM, _) if self.is_place_of_secret(at) || self.is_secret_value(at) => {
                if let TokenValue::Integer(number) = token.value {
                    self.result.secret_parameters.insert(number);
                }
            }
            // The percent sign may begin a pattern of `format`.
            (_, "%") if self.is_secret_value(at) => self.result.is_template = true,
            (token::EXECUTE, _) => self.level.has_execute = true,
            (token::USING, _) if self.level.has_execute => {
                self.level = NestingLevel { is_using_list: true, ..NestingLevel::default() };
                self.has_template |= !self.dynamic_parameters.is_empty();
            }
            (_, word) if self.level.is_using_list && word.eq_ignore_ascii_case("loop") => {
                self.level = NestingLevel::default()
            }
            // The strings of a subquery choose rows, and are no secrets themselves.
            (token::SELECT, _) => self.level = NestingLevel::default(),
            (_, "(" | "[") => self.open_level(at),
            (_, ")" | "]") => self.level = self.outer_levels.pop().unwrap_or_default(),
            (_, ",") => {
                self.level.argument += 1;
                self.level.has_template = false;
            }
            (_, ";") => {
                self.level = NestingLevel::default();
                self.result.kind = StatementKind::Other;
            }
            _ => {}
        }
    }

    fn open_level(&mut self, at: usize) {
        let function = self.text_before(at, 1).trim_matches('"').to_ascii_lowercase();
        // The parenthesis may follow the name of a function, as in `|| quote_literal('…')`.
        let name_tokens = if self.text_before(at, 2) == "." { 3 } else { 1 };
        let is_secret = self.is_secret_value(at) || self.is_secret_value(at.saturating_sub(name_tokens));
        let secret_arguments = if is_secret { 0..usize::MAX } else { secret_arguments(&function) };

        let fills_template = matches!(function.as_str(), "format" | "concat" | "concat_ws");
        let inner = NestingLevel { secret_arguments, fills_template, ..NestingLevel::default() };
        self.outer_levels.push(std::mem::replace(&mut self.level, inner));
    }

    fn redact_string(&mut self, at: usize) {
        if self.is_place_of_secret(at) || self.is_secret_value(at) {
            self.note_unsafe(at);
            self.replacements.push((at, REDACTED.to_owned()));
            return;
        }

        let tokens = self.tokens;
        let token = &tokens[at];
        let value = token.text().unwrap_or_default();
        let new_value = if self.result.kind == StatementKind::System && find_secret_option(value).is_some() {
            redact_login_rules(value)
        } else {
            self.redact_contents(at, value)
        };
        if new_value != value {
            self.replacements.push((at, requote(&self.code[token.start..token.end], &new_value)));
        }
    }

    /// Redacts the `value` of the string at the position `at` as code, and notes whether it is a template.
    fn redact_contents(&mut self, at: usize, value: &str) -> String {
        let kind = if self.text_before(at, 1) == "||" { self.level.string_kind } else { StatementKind::Other };
        let contents = redact_nested_code(value, kind, self.depth + 1);
        if contents.text != value {
            self.note_unsafe(at);
        }

        self.level.string_kind = contents.kind;
        self.dynamic_parameters.extend(&contents.secret_parameters);
        if contents.is_template {
            self.has_template = true;
            self.level.has_template = true;
            if self.level.fills_template {
                self.level.secret_arguments = 1..usize::MAX;
            }
        }
        contents.text
    }

    /// Returns whether the token at the position `at` is a string that PL/pgSQL assigns to a variable.
    fn is_assigned_string(&self, at: usize) -> bool {
        if !is_string(&self.tokens[at]) {
            return false;
        }
        if self.text_before(at, 1) != "=" {
            return self.before(at, 1).is_some_and(|sign| matches!(sign.kind, token::COLON_EQUALS | token::DEFAULT));
        }

        // `=` assigns if only a name, or a name and a type, stand between it and the start of its statement.
        let is_start = |distance: usize| {
            let word = self.text_before(at, distance);
            [";", "declare", "begin"].iter().any(|start| word.eq_ignore_ascii_case(start))
        };
        let is_last = self.tokens.get(at + 1).is_some_and(|next| &self.code[next.start..next.end] == ";");
        is_last && (is_start(3) || is_start(4))
    }

    /// Returns the result. `is_complete` is false if the text goes on with something that is no token.
    fn finish(mut self, is_complete: bool) -> RedactedText {
        if !is_complete {
            self.note_unsafe(self.tokens.len());
        }

        // Code that fills in a template may take the secret from any of its variables.
        if self.has_template && self.depth > 0 {
            let assigned = Vec::from_iter((0..self.tokens.len()).filter(|at| self.is_assigned_string(*at)));
            self.replacements.retain(|(at, _)| assigned.binary_search(at).is_err());
            self.replacements.extend(assigned.into_iter().map(|at| (at, REDACTED.to_owned())));
            self.replacements.sort_by_key(|(at, _)| *at);
        }

        let mut text = String::new();
        let mut copied = 0;
        for (at, replacement) in &self.replacements {
            text.push_str(&self.code[copied..self.tokens[*at].start]);
            text.push_str(replacement);
            copied = self.tokens[*at].end;
        }

        let end = self.tokens.last().map_or(0, |token| token.end);
        let is_place_of_secret = self.is_place_of_secret(self.tokens.len());
        let is_rest_secret = !is_complete
            && self.result.kind != StatementKind::Other
            && (is_place_of_secret || has_clue(&self.code[end..]));
        if is_rest_secret {
            text.push_str(&format!("{} {REDACTED}", &self.code[copied..end]));
        } else {
            text.push_str(&self.code[copied..]);
        }

        let awaits_value = self.is_place_of_login_rules(self.tokens.len()) || self.is_secret_value(self.tokens.len());
        let is_template = self.result.is_template || is_place_of_secret || is_rest_secret || awaits_value;
        RedactedText { text, is_template, is_complete, ..self.result }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_left_out_wherever_they_stand() {
        for (text, expected) in [
            ("select password from users", "select password from users"),
            ("ALTER ROLE a PASSWORD 'secret'", "ALTER ROLE a PASSWORD"),
            (
                "select 1; create /* x */ user \"a\" encrypted Password $$secret$$",
                "select 1; create /* x */ user \"a\" encrypted Password",
            ),
            ("DO $$DECLARE p text := 'secret'; BEGIN EXECUTE 'ALTER ROLE a PASSWORD ' || p; END$$", "DO"),
            ("DO 'BEGIN UPDATE users SET password = 1; END'", "DO 'BEGIN UPDATE users SET password = 1; END'"),
            ("select 1a; alter user a password 'secret'", "select"),
            ("insert into users (password) values ('cut o", "insert into users (password) values ("),
            ("select crypt('secret', gen_salt('bf'))", "select crypt("),
            ("select \"hmac\" /* x */ (password, 'secret', 'md5')", "select \"hmac\" /* x */ (password,"),
            ("update users set password = 'x' where id = $1", "update users set password = 'x' where id = $1"),
        ] {
            assert_eq!(without_secrets(text), expected);
        }
    }

    #[test]
    fn a_statement_is_cut_before_the_bind_password() {
        let shown = "ALTER SYSTEM SET hba = 'host all all all ldap ";
        assert_eq!(without_secrets(&format!("{shown}ldapbindpasswd=pencil ldapserver=a'")), shown);
        assert!(without_secrets("/* ldapbindpasswd */ DROP TABLE t").ends_with("DROP TABLE t"));
        assert_eq!(without_secrets("ALTER ROLE a PASSWORD 'pencil'"), "ALTER ROLE a PASSWORD");
        assert_eq!(without_secrets(&format!("{shown}ldapurl=ldap://ann:pencil@a/o=b'")), shown);

        for code in ["SELECT format('Alter System SET hba = %L', 'ldapbindpasswd=pencil')", "DO $$ldapbindpasswd=pen"] {
            assert!(!without_secrets(code).contains("pen"), "{code}");
        }
    }
}
