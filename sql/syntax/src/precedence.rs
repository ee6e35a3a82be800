//! Corrects the cases in which sqlparser 0.63 parses operators differently from PostgreSQL (manual, section 4.1.6).
//! Pure logic, without I/O.
//!
//! | written | PostgreSQL | sqlparser |
//! | --- | --- | --- |
//! | `- a ^ b` | `(- a) ^ b` | `- (a ^ b)` |
//! | `a < b < c` | a syntax error | `(a < b) < c` |
//! | `a ISNULL`, `a NOTNULL` | `a IS NULL`, `a IS NOT NULL` | `a AS isnull` |
//! | `a OPERATOR(pg_catalog.=) ANY (b)` | `a = ANY (b)` | a syntax error |

use std::ops::ControlFlow;

use catalog::error::{SqlError, SqlResult};
use sqlparser::{
    ast::{BinaryOperator, Expr, Statement, UnaryOperator, Value, VisitMut, VisitorMut},
    tokenizer::{Token, TokenWithSpan},
};

/// Regroups operands by PostgreSQL's precedence. Fails with 42601 for chained comparisons.
pub fn regroup(statement: &mut Statement) -> SqlResult<()> {
    match VisitMut::visit(statement, &mut PrecedenceRewriter) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(error) => Err(error),
    }
}

struct PrecedenceRewriter;

impl VisitorMut for PrecedenceRewriter {
    type Break = SqlError;

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        match expr {
            Expr::UnaryOp { op: op @ (UnaryOperator::Minus | UnaryOperator::Plus), expr: operand }
                if is_power(operand) =>
            {
                let op = *op;
                let mut power = std::mem::replace(operand.as_mut(), Expr::value(Value::Null));
                sign(&mut power, op);
                *expr = power;
            }
            Expr::BinaryOp { left, op, .. } if is_comparison(op) => {
                if let Expr::BinaryOp { op: before, .. } = left.as_ref()
                    && is_comparison(before)
                {
                    return ControlFlow::Break(SqlError::syntax(format!("syntax error at or near \"{op}\"")));
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

fn is_power(expr: &Expr) -> bool {
    matches!(expr, Expr::BinaryOp { op: BinaryOperator::PGExp, .. })
}

/// Applies the sign `op` to the leftmost operand of `a ^ b ^ …`, because a sign binds tighter than `^` in PostgreSQL.
fn sign(expr: &mut Expr, op: UnaryOperator) {
    match expr {
        Expr::BinaryOp { left, op: BinaryOperator::PGExp, .. } => sign(left, op),
        first => {
            let operand = Box::new(std::mem::replace(first, Expr::value(Value::Null)));
            *first = Expr::UnaryOp { op, expr: operand };
        }
    }
}

fn is_comparison(op: &BinaryOperator) -> bool {
    use sqlparser::ast::BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq)
}

/// Replaces the keywords ISNULL and NOTNULL with `IS NULL` and `IS NOT NULL`, except where they are names.
pub fn spelled_out(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    if !tokens.iter().any(|token| null_test(&token.token).is_some()) {
        return tokens;
    }
    let is_blank = |token: &&TokenWithSpan| matches!(token.token, Token::Whitespace(_));
    let mut written: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len() + 4);
    for (at, token) in tokens.iter().enumerate() {
        let before = written.iter().rev().find(|token| !is_blank(token));
        let is_name = before.is_some_and(|before| before.token == Token::Period || is_word(&before.token, "AS"));
        let is_call = tokens[at + 1..].iter().find(|token| !is_blank(token)).is_some_and(|t| t.token == Token::LParen);
        match null_test(&token.token) {
            Some(words) if !is_name && !is_call => {
                let word = |word: &&str| TokenWithSpan { token: Token::make_keyword(word), span: token.span };
                written.extend(words.iter().map(word));
            }
            _ => written.push(token.clone()),
        }
    }
    written
}

/// Replaces `OPERATOR(pg_catalog.op)` with the bare operator where ANY, SOME or ALL follows.
pub fn plainly_called(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    if !tokens.iter().any(|token| is_word(&token.token, "OPERATOR")) {
        return tokens;
    }
    let seen: Vec<usize> = (0..tokens.len()).filter(|at| !matches!(tokens[*at].token, Token::Whitespace(_))).collect();
    let mut gone = vec![false; tokens.len()];
    for part in seen.windows(7) {
        let token = |at: usize| &tokens[part[at]].token;
        let named = is_word(token(0), "OPERATOR") && is_word(token(2), "pg_catalog") && *token(3) == Token::Period;
        if named && *token(5) == Token::RParen && ["ANY", "SOME", "ALL"].iter().any(|word| is_word(token(6), word)) {
            [0, 1, 2, 3, 5].into_iter().for_each(|at| gone[part[at]] = true);
        }
    }
    let mut gone = gone.into_iter();
    tokens.into_iter().filter(|_| gone.next() == Some(false)).collect()
}

fn null_test(token: &Token) -> Option<&'static [&'static str]> {
    if is_word(token, "ISNULL") {
        Some(&["IS", "NULL"])
    } else if is_word(token, "NOTNULL") {
        Some(&["IS", "NOT", "NULL"])
    } else {
        None
    }
}

fn is_word(token: &Token, wanted: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(wanted))
}

#[cfg(test)]
mod tests {
    use crate::{Command, parse_one};
    use catalog::error::SqlState;

    fn read(expr: &str) -> String {
        match parse_one(&format!("SELECT {expr}")).expect("it is read") {
            Command::Sql(statement) => statement.to_string().trim_start_matches("SELECT ").to_owned(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_sign_binds_closer_than_a_power() {
        assert_eq!(read("- 2 ^ 2"), "-2 ^ 2");
        let signed = parse_one("SELECT (- 2) ^ 2").expect("it is read");
        assert!(matches!(signed, Command::Sql(_)));
        assert_eq!(read("- (2 ^ 2)"), "-(2 ^ 2)");
    }

    #[test]
    fn comparisons_do_not_follow_each_other() {
        assert_eq!(parse_one("SELECT 1 < 2 < 3").unwrap_err().sqlstate, SqlState::SYNTAX_ERROR);
        assert!(parse_one("SELECT (1 < 2) = true, 1 < 2 AND 3 < 4").is_ok());
    }

    #[test]
    fn operators_are_called_before_any() {
        assert_eq!(read("a OPERATOR(pg_catalog.=) ANY (ARRAY[1])"), "a = ANY(ARRAY[1])");
        assert_eq!(read("a OPERATOR(pg_catalog.=) b"), "a OPERATOR(pg_catalog.=) b");
    }

    #[test]
    fn null_tests_are_no_names() {
        assert_eq!(read("a ISNULL"), "a IS NULL");
        assert_eq!(read("a notnull AND b"), "a IS NOT NULL AND b");
        assert_eq!(read("a AS isnull"), "a AS isnull");
        assert_eq!(read("\"isnull\""), "\"isnull\"");
    }
}
