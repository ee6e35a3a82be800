//! Limits the length of operator chains such as `a + b + c`, before a statement is parsed. Pure logic, without I/O.
//!
//! The parser reads such a chain in a loop, so its recursion limit does not bound the depth of the resulting tree. But
//! all later steps recurse over that tree. The length of a chain inside parentheses is added to that of the enclosing
//! chain; of several parenthesised operands, only the longest counts.

use catalog::error::{SqlError, SqlResult};
use sqlparser::{
    dialect::PostgreSqlDialect,
    keywords::Keyword,
    tokenizer::{Token, TokenWithSpan, Tokenizer},
};

use crate::split::is_word_byte;

/// Maximum number of operators on any path from an expression's root to a leaf. The same limit applies separately to
/// casts. DataFusion's planning time is cubic in this depth.
const MAX_TERMS: usize = 100;
/// Maximum number of comparisons on any path from an expression's root to a leaf. The same limit applies separately to
/// ANDs and ORs.
const MAX_CONDITIONS: usize = 1000;
/// Maximum number of UNIONs, INTERSECTs and EXCEPTs in a statement. They form a left-deep tree.
const MAX_SET_OPERATIONS: usize = 100;
/// A higher limit than `MAX_SET_OPERATIONS`, for statements that consist mostly of UNIONs, which the planner flattens.
/// It applies only to statements parsed by PostgreSQL's grammar.
const MAX_UNIONS: usize = 1000;
/// Maximum nesting depth of parentheses, brackets and CASE that this check tracks. Deeper statements are rejected.
const MAX_GROUPS: usize = 1000;

/// The kinds of operators. Each kind has its own count and limit, at its index in a [`ChainLengths`] array.
#[derive(Clone, Copy)]
enum OperatorKind {
    Term,
    Cast,
    Comparison,
    /// AND or OR.
    Link,
}

type ChainLengths = [usize; 4];

const LIMITS: ChainLengths = [MAX_TERMS, MAX_TERMS, MAX_CONDITIONS, MAX_CONDITIONS];

/// The lengths of the operator chains (such as `a + b + c`) at one nesting level of parentheses, brackets or CASE.
#[derive(Default)]
struct NestingLevel {
    is_case: bool,
    /// The next AND belongs to a BETWEEN.
    is_between: bool,
    /// The number of operators of each kind in the current chain, such as `a + b + c`.
    current_chain: ChainLengths,
    /// For each kind of operator, the longest chain inside the parenthesised operands of the current chain.
    /// For `a + (b + c + d)` it is 2.
    longest_nested: ChainLengths,
    /// For each kind of operator, the length of the longest finished chain at this nesting level.
    longest_finished: ChainLengths,
}

impl NestingLevel {
    fn add(&mut self, kind: OperatorKind) {
        self.current_chain[kind as usize] += 1;
    }

    /// Ends the current chains of the first `kinds` operator kinds (in the order of `OperatorKind`). Records each chain's
    /// length in `longest_finished` if it is the longest so far.
    fn end_chains(&mut self, kinds: usize) {
        for at in 0..kinds {
            self.longest_finished[at] = self.longest_finished[at].max(self.current_chain[at] + self.longest_nested[at]);
            self.current_chain[at] = 0;
            self.longest_nested[at] = 0;
        }
    }

    fn end_item(&mut self) {
        self.end_chains(LIMITS.len());
    }

    fn add_keyword(&mut self, keyword: Keyword) {
        use sqlparser::keywords::Keyword as K;
        match keyword {
            K::WHEN | K::THEN | K::ELSE => self.end_item(),
            K::AND if self.is_between => self.is_between = false,
            K::AND | K::OR => {
                self.end_chains(OperatorKind::Link as usize);
                self.add(OperatorKind::Link);
            }
            K::IS | K::COLLATE | K::AT => self.add(OperatorKind::Cast),
            K::BETWEEN => {
                self.is_between = true;
                self.add(OperatorKind::Comparison);
            }
            K::IN | K::LIKE | K::ILIKE | K::SIMILAR | K::OVERLAPS | K::OPERATOR => self.add(OperatorKind::Comparison),
            // The parser also takes these operators of other dialects.
            K::XOR | K::DIV | K::REGEXP | K::RLIKE | K::GLOB | K::MATCH | K::MEMBER => {
                self.add(OperatorKind::Comparison)
            }
            _ => {}
        }
    }
}

/// The stack of open parentheses at the current token. `current` is the innermost level.
#[derive(Default)]
struct NestingStack {
    outer: Vec<NestingLevel>,
    current: NestingLevel,
}

impl NestingStack {
    fn open(&mut self, is_case: bool) {
        self.outer.push(std::mem::replace(&mut self.current, NestingLevel { is_case, ..NestingLevel::default() }));
    }

    fn close(&mut self) {
        let Some(parent) = self.outer.pop() else { return };
        let mut closed = std::mem::replace(&mut self.current, parent);
        closed.end_item();
        self.current.longest_nested =
            std::array::from_fn(|at| self.current.longest_nested[at].max(closed.longest_finished[at]));
    }
}

/// Returns whether a text has so few words, operators and parentheses that no chain and no nesting can reach a limit. It
/// needs no tokens, because it also counts those in strings and comments.
pub(crate) fn is_short(sql: &str) -> bool {
    let mut count = 0;
    let mut is_in_name = false;
    sql.bytes().all(|byte| {
        let is_letter = is_word_byte(byte);
        let is_neutral = byte.is_ascii_whitespace() || matches!(byte, b',' | b'.' | b')' | b'"' | b'\'');
        count += usize::from(if is_letter { !is_in_name } else { !is_neutral });
        is_in_name = is_letter || (is_in_name && byte == b'.');
        count <= MAX_TERMS
    })
}

/// Fails with 54001 if a statement chains too many operators. The count errs on the high side.
pub(crate) fn check_chain_lengths(tokens: &[TokenWithSpan]) -> SqlResult<()> {
    check_scaled(tokens, 1, MAX_SET_OPERATIONS)
}

/// Like [`check_chain_lengths`], for a statement that is parsed by PostgreSQL's grammar. It allows more UNIONs.
pub(crate) fn check_for_grammar(tokens: &[TokenWithSpan]) -> SqlResult<()> {
    check_scaled(tokens, 1, MAX_UNIONS)
}

/// Fails with 54001 if a text has an operator chain longer than `factor` times the usual limit.
pub fn check_text(sql: &str, factor: usize) -> SqlResult<()> {
    if sql.len() <= MAX_TERMS * factor {
        return Ok(());
    }
    // Ignore lexical errors here; the parser reports them.
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, sql).tokenize_with_location();
    tokens.map_or(Ok(()), |tokens| check_scaled(&tokens, factor, MAX_UNIONS))
}

fn check_scaled(tokens: &[TokenWithSpan], factor: usize, max_sets: usize) -> SqlResult<()> {
    let mut groups = NestingStack::default();
    let mut unions = 0;
    let mut other_sets = 0;
    let mut follows_period = false;
    for token in tokens.iter().map(|token| &token.token).filter(|token| !matches!(token, Token::Whitespace(_))) {
        match token {
            Token::Comma => groups.current.end_item(),
            Token::Eq | Token::Neq | Token::Lt | Token::Gt | Token::LtEq | Token::GtEq => {
                groups.current.add(OperatorKind::Comparison);
            }
            Token::DoubleColon => groups.current.add(OperatorKind::Cast),
            Token::LParen => groups.open(false),
            Token::LBracket => {
                groups.current.add(OperatorKind::Cast);
                groups.open(false);
            }
            Token::RParen | Token::RBracket => groups.close(),
            // After a period a keyword is a name.
            Token::Word(word) if word.quote_style.is_none() && !follows_period => match word.keyword {
                Keyword::CASE => groups.open(true),
                Keyword::END if groups.current.is_case => groups.close(),
                Keyword::UNION => unions += 1,
                Keyword::INTERSECT | Keyword::EXCEPT => other_sets += 1,
                keyword => groups.current.add_keyword(keyword),
            },
            token if is_operator(token) => groups.current.add(OperatorKind::Term),
            _ => {}
        }
        follows_period = *token == Token::Period;
        if groups.outer.len() > MAX_GROUPS {
            return Err(SqlError::too_complex());
        }
    }
    (0..groups.outer.len()).for_each(|_| groups.close());
    groups.current.end_item();
    let is_long = groups.current.longest_finished.iter().zip(LIMITS).any(|(length, limit)| *length > limit * factor);
    let has_many_sets = other_sets > MAX_SET_OPERATIONS * factor || unions + other_sets > max_sets;
    if is_long || has_many_sets { Err(SqlError::too_complex()) } else { Ok(()) }
}

/// Returns whether a token is an operator: neither a word, nor a value, nor punctuation.
fn is_operator(token: &Token) -> bool {
    !matches!(
        token,
        Token::Word(_)
            | Token::Number(..)
            | Token::Placeholder(_)
            | Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::NationalStringLiteral(_)
            | Token::UnicodeStringLiteral(_)
            | Token::DollarQuotedString(_)
            | Token::HexStringLiteral(_)
            | Token::SingleQuotedByteStringLiteral(_)
            | Token::Period
            | Token::SemiColon
            | Token::EOF
    )
}

#[cfg(test)]
mod tests {

    use super::*;

    fn is_taken(text: &str) -> bool {
        check_chain_lengths(&Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location().unwrap()).is_ok()
    }

    #[test]
    fn operands_side_by_side_do_not_add_up() {
        assert!(is_taken(&format!("true{}", " OR (j ->> 'a' = 'x' AND n + 1 > -2)".repeat(900))));
        assert!(is_taken(&format!("CASE{} END", " WHEN a + 1 = 2 THEN b * 2".repeat(2000))));
        assert!(is_taken(&format!("a IN (1{})", ", -1".repeat(5000))));
        assert!(is_taken(&format!("0{}", " + (a * b * c)".repeat(90))));
    }

    #[test]
    fn chains_along_a_path_add_up() {
        let sum = " + 1".repeat(MAX_TERMS / 2 + 1);
        assert!(is_taken(&format!("f(a{sum}, b{sum})")));
        for long in [
            format!("f(a{sum}, 1){sum}"),
            format!("(a{sum} OR b){sum}"),
            format!("CASE WHEN a{sum} THEN 1 END{sum}"),
            format!("a{sum} + t.or{sum}"),
            format!("a{sum} BETWEEN 1 AND 2{sum}"),
            format!("a{}", " IN (b)".repeat(MAX_CONDITIONS + 1)),
            format!("a{}", " OR b".repeat(MAX_CONDITIONS + 1)),
        ] {
            assert!(!is_taken(&long), "{long}");
        }
    }
}
