//! Bounds the depth of a parse tree before the grammar builds it. Pure logic, without I/O.
//!
//! The grammar builds `a + b + c + …` in a loop, but dropping that tree recurses, also after a syntax error. So the
//! depth must be known from the tokens. Strings and comments are no operators there, and the items of a list or of a
//! chain of AND or OR lie side by side.

use std::mem;

use rupg_common::Result;
use rupg_sql::{Lexer, Value, token};

use crate::stack::{MAX_PARSE_DEPTH, too_deep};

/// The tokens, other than single characters, that put a node above their operands.
const OPERATORS: [u16; 16] = [
    token::OP,
    token::TYPECAST,
    token::LESS_EQUALS,
    token::GREATER_EQUALS,
    token::NOT_EQUALS,
    token::NOT,
    token::IS,
    token::ISNULL,
    token::NOTNULL,
    token::COLLATE,
    token::AT,
    token::IN_P,
    token::LIKE,
    token::ILIKE,
    token::SIMILAR,
    token::OPERATOR,
];

/// The tokens of the whole text, or those within a pair of parentheses, of brackets, or of CASE and END.
#[derive(Default)]
struct Group {
    is_case: bool,
    /// Whether the next AND belongs to a BETWEEN.
    is_in_between: bool,
    /// The number of joins and set operations. Each may lie above all items of the group.
    relation_operators: usize,
    /// The number of operators in the current item.
    operators: usize,
    /// The depth of the deepest group in the current item.
    deepest_group: usize,
    /// The depth of the deepest item that has ended.
    deepest_item: usize,
}

impl Group {
    fn add_token(&mut self, kind: u16, source: &str) {
        match (kind, source) {
            (token::UNION | token::INTERSECT | token::EXCEPT | token::JOIN, _) => self.relation_operators += 1,
            (token::BETWEEN, _) => {
                self.is_in_between = true;
                self.operators += 1;
            }
            (token::AND, _) if self.is_in_between => self.is_in_between = false,
            (token::AND | token::OR | token::WHEN | token::THEN | token::ELSE | token::SELECT, _) => self.end_item(),
            (_, "," | ";") => self.end_item(),
            (_, "+" | "-" | "*" | "/" | "%" | "^" | "<" | ">" | "=") => self.operators += 1,
            _ if OPERATORS.contains(&kind) => self.operators += 1,
            _ => {}
        }
    }

    fn end_item(&mut self) {
        // An item without operators, such as a function call, still lies above its groups.
        let depth = self.operators.max(1) + self.deepest_group;
        self.deepest_item = self.deepest_item.max(depth);
        self.operators = 0;
        self.deepest_group = 0;
    }

    fn into_depth(mut self) -> usize {
        self.end_item();
        self.relation_operators + self.deepest_item
    }

    /// Ends this group, and continues with `outer`, which contains it.
    fn close(&mut self, outer: Group) {
        let depth = mem::replace(self, outer).into_depth();
        self.deepest_group = self.deepest_group.max(depth);
    }
}

/// Fails with 54001 if the parse tree of `text` may be deeper than [`MAX_PARSE_DEPTH`].
pub fn check_depth(text: &str) -> Result<()> {
    // Each level takes at least one byte, so most texts need no tokens.
    if text.len() > MAX_PARSE_DEPTH && depth(text) > MAX_PARSE_DEPTH {
        return Err(too_deep());
    }
    Ok(())
}

/// Returns an upper bound of the levels of the parse tree, each of which has a few nodes. Like the grammar, it stops at
/// a lexical error. It also stops once the limit is certain to be exceeded.
fn depth(text: &str) -> usize {
    let mut lexer = Lexer::new(text);
    let mut group = Group::default();
    let mut outer_groups = Vec::new();
    let mut expects_name = false;

    while outer_groups.len() <= MAX_PARSE_DEPTH
        && let Ok(next) = lexer.next_token()
        && next.kind != 0
    {
        // After a period or AS, even a reserved word is a name.
        let source = text.get(next.start..next.end).unwrap_or_default();
        let is_name = expects_name && matches!(next.value, Value::Keyword(_));
        expects_name = !is_name && (source == "." || next.kind == token::AS);
        if is_name {
            continue;
        }

        // CASE without AS can be a column's label too, which no END closes.
        while group.is_case
            && cannot_be_in_case(next.kind, source)
            && let Some(outer) = outer_groups.pop()
        {
            group.close(outer);
        }

        let is_case = next.kind == token::CASE;
        let closes_group = matches!(source, ")" | "]") || (next.kind == token::END_P && group.is_case);
        if is_case || matches!(source, "(" | "[") {
            outer_groups.push(mem::replace(&mut group, Group { is_case, ..Group::default() }));
        } else if closes_group && let Some(outer) = outer_groups.pop() {
            group.close(outer);
        } else {
            group.add_token(next.kind, source);
        }
    }

    while let Some(outer) = outer_groups.pop() {
        group.close(outer);
    }
    group.into_depth()
}

/// Returns whether a token cannot stand between CASE and END, except within parentheses or brackets.
fn cannot_be_in_case(kind: u16, source: &str) -> bool {
    matches!(source, ")" | "]" | "," | ";") || matches!(kind, token::UNION | token::INTERSECT | token::EXCEPT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_strings_and_comments_add_no_depth() {
        let signs = "([+-".repeat(1000);
        for text in [
            format!("SELECT true{}", " OR (j ->> 'a' = 'x' AND n + 1 > -2)".repeat(1000)),
            format!("SELECT true{}", " AND a BETWEEN 1 AND 2".repeat(1000)),
            format!("SELECT CASE{} END", " WHEN a + 1 = 2 THEN b * 2".repeat(1000)),
            format!("SELECT a IN (1{})", ", -1".repeat(1000)),
            format!("SELECT 1{}", ", 1 AS case".repeat(1000)),
            format!("SELECT 1{}", ", 1 case".repeat(1000)),
            format!("SELECT '{signs}', E'\\'{signs}', $x$'{signs}$x$ AS \"{signs}\" /* {signs} */ -- {signs}"),
        ] {
            assert!(depth(&text) < 10, "{text}");
        }
    }

    #[test]
    fn each_link_of_a_chain_is_a_level() {
        let links = [
            " + 1",
            " || t.or",
            "::text",
            " IS NULL",
            " ISNULL",
            " COLLATE c",
            " AT LOCAL",
            " IN (1, 2)",
            " OPERATOR(+) 1",
            " BETWEEN 1 AND 2 NOTNULL",
            " + CASE WHEN a OR b THEN 1 END",
            " UNION SELECT a, b WHERE a AND b",
            " JOIN t ON a AND b",
        ];
        for link in links {
            assert!(depth(&format!("SELECT a{}", link.repeat(100))) >= 100, "{link}");
        }
    }

    #[test]
    fn a_label_named_case_hides_no_set_operation() {
        let link = format!(" case{} end", " UNION SELECT a".repeat(10));
        assert!(depth(&format!("SELECT a{}", format!("{link} UNION SELECT a").repeat(10))) >= 110);
    }

    #[test]
    fn chains_along_a_path_add_up() {
        let sum = " + 1".repeat(50);
        assert!(depth(&format!("SELECT f(a{sum}, b{sum})")) < 100);

        for text in [format!("f(a{sum}, 1){sum}"), format!("(a{sum} OR b){sum}"), format!("{sum} + (a{sum} 'open")] {
            assert!(depth(&text) >= 100, "{text}");
        }
    }
}
