//! The removal of passwords from SQL text that others may see.

use rupg_sql::{Lexer, token};

fn is_role(kind: u16) -> bool {
    matches!(kind, token::ROLE | token::USER | token::GROUP_P)
}

/// Returns `text` cut off before the first password in a role statement or connection string of a subscription, so that
/// it is safe to show to others. It is also cut off before a string that holds such a statement, such as the code of DO.
/// `text` may itself be truncated.
pub fn without_passwords(text: &str) -> &str {
    let is_keyword = |part: &[u8]| part.eq_ignore_ascii_case(b"password") || part.eq_ignore_ascii_case(b"subscrip");
    if !text.as_bytes().windows(8).any(is_keyword) {
        return text;
    }

    let mut lexer = Lexer::new(text);
    let mut last = 0;
    let mut end = 0;
    let mut about_role = false;
    let mut about_subscription = false;
    while let Ok(token) = lexer.next_token() {
        if token.kind == 0 {
            return text;
        }
        if matches!(token.kind, token::SCONST | token::USCONST) && sets_password(&text[token.start..token.end]) {
            break;
        }

        about_role |= matches!(last, token::CREATE | token::ALTER) && is_role(token.kind);
        about_subscription |= matches!(last, token::CREATE | token::ALTER) && token.kind == token::SUBSCRIPTION;
        last = token.kind;
        end = token.end;
        if (about_role && last == token::PASSWORD) || (about_subscription && last == token::CONNECTION) {
            break;
        }
    }
    &text[..end]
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
        ] {
            assert_eq!(without_passwords(text), expected);
        }
    }
}
