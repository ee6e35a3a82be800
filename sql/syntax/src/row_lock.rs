//! Parses the locking clauses FOR UPDATE, FOR NO KEY UPDATE, FOR SHARE and FOR KEY SHARE. Pure logic, without I/O.
//!
//! sqlparser supports only two of the four modes, one table after OF, and no LIMIT after the clause. So the clauses are
//! removed from the tokens before parsing, and then added to the tree in an [`encoded`] form.

use kv::{OnLocked, RowLockMode};
use sqlparser::{
    ast::{Ident, LockClause, LockType, NonBlock, ObjectName},
    tokenizer::{Token, TokenWithSpan, Word},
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

/// Removes the locking clauses from the tokens of a query without subqueries. Returns the remaining tokens and the
/// clauses, or `None` if it cannot read a clause.
pub(crate) fn take(tokens: &[TokenWithSpan]) -> Option<(Vec<TokenWithSpan>, Vec<RowLockClause>)> {
    let mut rest = Vec::with_capacity(tokens.len());
    let mut clauses = Vec::new();
    let mut at = 0;
    while let Some(token) = tokens.get(at) {
        let mut words = TokenCursor { tokens, position: at };
        if words.consume_keyword("FOR")
            && let Some(mode) = words.parse_lock_mode()
        {
            clauses.push(words.parse_clause(mode)?);
            at = words.position;
        } else {
            rest.push(token.clone());
            at += 1;
        }
    }
    Some((rest, clauses))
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

    fn parse_clause(&mut self, mode: RowLockMode) -> Option<RowLockClause> {
        let mut of = Vec::new();
        if self.consume_keyword("OF") {
            loop {
                let (at, Token::Word(word)) = self.peek()? else { return None };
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
        Some(RowLockClause { mode, of, on_locked })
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
    use sqlparser::ast::Statement;

    use super::*;
    use crate::{Command, parse_one};

    fn clauses(sql: &str) -> Vec<RowLockClause> {
        let Ok(Command::Sql(statement, _)) = parse_one(sql) else { panic!("{sql} is no candidate") };
        let Statement::Query(query) = &*statement else { panic!("{sql} is no query") };
        query.locks.iter().map(|clause| decoded(clause).unwrap()).collect()
    }

    #[test]
    fn all_forms_are_understood() {
        let clause = |mode, of: &[&str], on_locked| {
            let of = of.iter().map(|name| Ident::new(*name)).collect();
            RowLockClause { mode, of, on_locked }
        };
        let actual = clauses("SELECT * FROM t WHERE a = 'for update' FOR NO KEY UPDATE OF t, u NOWAIT LIMIT 3");
        assert_eq!(actual, [clause(RowLockMode::NoKeyUpdate, &["t", "u"], OnLocked::Refuse)]);

        let actual = clauses("select a from t limit 1 for key share skip locked for update of u");
        let expected =
            [clause(RowLockMode::KeyShare, &[], OnLocked::Skip), clause(RowLockMode::Update, &["u"], OnLocked::Wait)];
        assert_eq!(actual, expected);

        assert!(parse_one("SELECT 1 FROM t FOR UPDATE OF").is_err());
        assert!(parse_one("UPDATE t SET a = 1 FOR UPDATE").is_err());
    }
}
