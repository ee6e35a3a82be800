//! Parses the locking clauses FOR UPDATE, FOR NO KEY UPDATE, FOR SHARE and FOR KEY SHARE. Pure logic, without I/O.
//!
//! sqlparser supports only two of the four modes, one table after OF, and no LIMIT after the clause. So the clauses are
//! removed from the tokens before parsing. Those of the top-level query are then added to the tree in an [`encoded`]
//! form. Those of a parenthesised query are reinserted at its end, as tokens of that same form:
//!
//! ```text
//!   (SELECT id FROM q FOR NO KEY UPDATE OF q SKIP LOCKED LIMIT 1)
//!   (SELECT id FROM q LIMIT 1 FOR UPDATE OF "ROW_LOCK_MODE_NO_KEY_UPDATE".q SKIP LOCKED)
//! ```

use catalog::error::{SqlError, SqlResult};
use kv::{OnLocked, RowLockMode};
use sqlparser::{
    ast::{Ident, LockClause, LockType, NonBlock, ObjectName, Query, Statement},
    tokenizer::{Token, TokenWithSpan, Whitespace, Word},
};

/// A locking clause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowLockClause {
    /// The lock strength.
    pub mode: RowLockMode,
    /// The tables after OF, by name or alias. Empty means all tables.
    pub of: Vec<Ident>,
    /// The behaviour on a locked row: wait, NOWAIT or SKIP LOCKED.
    pub on_locked: OnLocked,
}

/// A cheap test whether `sql` may contain a locking clause.
pub fn may_lock(sql: &str) -> bool {
    sql.as_bytes().windows(4).any(|word| word[..3].eq_ignore_ascii_case(b"for") && word[3].is_ascii_whitespace())
}

/// Removes the top-level locking clauses (such as FOR UPDATE) from a statement's tokens, and returns the remaining
/// tokens and those clauses. A subquery's locking clause stays in the tokens, but is moved to the subquery's end.
pub fn take(tokens: Vec<TokenWithSpan>) -> SqlResult<(Vec<TokenWithSpan>, Vec<RowLockClause>)> {
    let mut rest = Vec::with_capacity(tokens.len());
    let mut clauses = Vec::new();
    // The clauses collected at each enclosing level of parentheses.
    let mut around: Vec<Vec<RowLockClause>> = Vec::new();
    let mut at = 0;
    while let Some(token) = tokens.get(at) {
        match &token.token {
            Token::LParen => around.push(std::mem::take(&mut clauses)),
            Token::RParen => {
                let inside = std::mem::replace(&mut clauses, around.pop().unwrap_or_default());
                let spelled = inside.into_iter().flat_map(clause_tokens);
                rest.extend(spelled.map(|word| TokenWithSpan::new(word, token.span)));
            }
            _ => {
                let mut words = TokenCursor { tokens: &tokens, position: at };
                if words.consume_keyword("FOR")
                    && let Some(mode) = words.parse_lock_mode()
                {
                    clauses.push(words.parse_clause(mode)?);
                    at = words.position;
                    continue;
                }
            }
        }
        rest.push(token.clone());
        at += 1;
    }
    Ok((rest, clauses))
}

/// Returns the tokens of a locking clause in a form that sqlparser accepts.
fn clause_tokens(clause: RowLockClause) -> Vec<Token> {
    let word = |word: &str| [Token::Whitespace(Whitespace::Space), Token::make_keyword(word)];
    let mut tokens: Vec<Token> = ["FOR", "UPDATE", "OF"].into_iter().flat_map(word).collect();
    tokens.extend(word("")[..1].iter().cloned());
    tokens.push(Token::make_word(clause.mode.as_str_name(), Some('"')));
    for table in clause.of {
        tokens.extend([Token::Period, Token::make_word(&table.value, table.quote_style)]);
    }
    let behind: &[&str] = match clause.on_locked {
        OnLocked::Refuse => &["NOWAIT"],
        OnLocked::Skip => &["SKIP", "LOCKED"],
        OnLocked::Wait | OnLocked::WaitFor(_) => &[],
    };
    tokens.extend(behind.iter().flat_map(|behind| word(behind)));
    tokens
}

/// A cursor over a statement's tokens that skips whitespace.
struct TokenCursor<'a> {
    tokens: &'a [TokenWithSpan],
    position: usize,
}

impl TokenCursor<'_> {
    fn peek(&self) -> Option<(usize, &Token)> {
        let blank = |token: &Token| matches!(token, Token::Whitespace(_));
        let rest = self.tokens.iter().enumerate().skip(self.position);
        rest.map(|(at, token)| (at, &token.token)).find(|(_, token)| !blank(token))
    }

    fn consume_keyword(&mut self, keyword: &str) -> bool {
        match self.peek() {
            Some((at, Token::Word(Word { value, quote_style: None, .. }))) if value.eq_ignore_ascii_case(keyword) => {
                self.position = at + 1;
                true
            }
            _ => false,
        }
    }

    fn consume_keywords(&mut self, keywords: &[&str]) -> bool {
        let before = self.position;
        let all = keywords.iter().all(|word| self.consume_keyword(word));
        if !all {
            self.position = before;
        }
        all
    }

    fn parse_lock_mode(&mut self) -> Option<RowLockMode> {
        let modes: [(&[&str], RowLockMode); 4] = [
            (&["UPDATE"], RowLockMode::Update),
            (&["NO", "KEY", "UPDATE"], RowLockMode::NoKeyUpdate),
            (&["SHARE"], RowLockMode::Share),
            (&["KEY", "SHARE"], RowLockMode::KeyShare),
        ];
        modes.into_iter().find(|(words, _)| self.consume_keywords(words)).map(|(_, mode)| mode)
    }

    fn parse_clause(&mut self, mode: RowLockMode) -> SqlResult<RowLockClause> {
        let mut of = Vec::new();
        if self.consume_keyword("OF") {
            loop {
                let Some((at, Token::Word(word))) = self.peek() else {
                    return Err(SqlError::syntax("syntax error: FOR … OF needs the name of a table"));
                };
                of.push(word.clone().into_ident(self.tokens[at].span));
                self.position = at + 1;
                match self.peek() {
                    Some((at, Token::Comma)) => self.position = at + 1,
                    _ => break,
                }
            }
        }
        let on_locked = if self.consume_keyword("NOWAIT") {
            OnLocked::Refuse
        } else if self.consume_keywords(&["SKIP", "LOCKED"]) {
            OnLocked::Skip
        } else {
            OnLocked::Wait
        };
        Ok(RowLockClause { mode, of, on_locked })
    }
}

/// Returns the query that a top-level FOR UPDATE or similar clause applies to: a SELECT, or the source of an INSERT.
pub fn query_of(statement: &mut Statement) -> Option<&mut Query> {
    match statement {
        Statement::Query(query) => Some(query),
        Statement::Insert(insert) => insert.source.as_deref_mut(),
        _ => None,
    }
}

/// Encodes a locking clause in sqlparser's tree, which cannot represent all modes or several tables. The mode's name
/// and the tables become the parts of one qualified name after OF.
pub fn encoded(clause: RowLockClause) -> LockClause {
    let mut parts = vec![Ident::with_quote('"', clause.mode.as_str_name())];
    parts.extend(clause.of);
    LockClause {
        lock_type: if clause.mode >= RowLockMode::NoKeyUpdate { LockType::Update } else { LockType::Share },
        of: Some(ObjectName::from(parts)),
        nonblock: match clause.on_locked {
            OnLocked::Refuse => Some(NonBlock::Nowait),
            OnLocked::Skip => Some(NonBlock::SkipLocked),
            OnLocked::Wait | OnLocked::WaitFor(_) => None,
        },
    }
}

/// Decodes a locking clause that [`encoded`] has made. Returns `None` for any other clause.
pub fn decoded(clause: &LockClause) -> Option<RowLockClause> {
    let mut parts = clause.of.as_ref()?.0.iter().map(|part| part.as_ident().cloned());
    let mode = RowLockMode::from_str_name(&parts.next()??.value)?;
    Some(RowLockClause {
        mode,
        of: parts.collect::<Option<_>>()?,
        on_locked: match clause.nonblock {
            Some(NonBlock::Nowait) => OnLocked::Refuse,
            Some(NonBlock::SkipLocked) => OnLocked::Skip,
            None => OnLocked::Wait,
        },
    })
}

#[cfg(test)]
mod tests {
    use crate::{Command, parse::parse_with_sqlparser, parse_one};

    use super::*;

    fn clauses(sql: &str) -> Vec<RowLockClause> {
        let Ok(Command::Sql(statement, _)) = parse_with_sqlparser(sql) else { panic!("{sql} does not parse") };
        let mut statement = (*statement).clone();
        query_of(&mut statement).unwrap().locks.iter().map(|clause| decoded(clause).unwrap()).collect()
    }

    #[test]
    fn all_forms_are_understood() {
        let clause = |mode, of: &[&str], on_locked| {
            let of = of.iter().map(|name| Ident::new(*name)).collect();
            RowLockClause { mode, of, on_locked }
        };
        let found = clauses("SELECT * FROM t WHERE a = 'for update' FOR NO KEY UPDATE OF t, u NOWAIT LIMIT 3");
        assert_eq!(found, [clause(RowLockMode::NoKeyUpdate, &["t", "u"], OnLocked::Refuse)]);
        let found = clauses("select substring(a for 3) from t limit 1 for key share skip locked for update of u");
        let expected =
            [clause(RowLockMode::KeyShare, &[], OnLocked::Skip), clause(RowLockMode::Update, &["u"], OnLocked::Wait)];
        assert_eq!(found, expected);
        assert_eq!(clauses("INSERT INTO u SELECT * FROM t FOR UPDATE").len(), 1);
        assert!(parse_one("SELECT 1 FROM t FOR UPDATE OF").is_err());
        assert!(parse_one("UPDATE t SET a = 1 FOR UPDATE").is_err());
    }

    #[test]
    fn those_in_parentheses_stand_at_the_end_of_their_query() {
        let sql = "DELETE FROM q WHERE id = (SELECT id FROM q a FOR NO KEY UPDATE OF a, \"B\" SKIP LOCKED LIMIT 1)";
        let Ok(Command::Sql(statement, _)) = parse_with_sqlparser(sql) else { panic!("it does not parse") };
        let shown = statement.to_string();
        assert!(
            shown.ends_with("LIMIT 1 FOR UPDATE OF \"ROW_LOCK_MODE_NO_KEY_UPDATE\".a.\"B\" SKIP LOCKED)"),
            "{shown}"
        );
    }
}
