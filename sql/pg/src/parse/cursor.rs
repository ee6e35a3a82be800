//! Statements about cursors as PostgreSQL's grammar reads them.

use rupg_common::{Error, Result};
use rupg_sql::{
    Lexer,
    nodes::{
        CURSOR_OPT_BINARY, CURSOR_OPT_HOLD, CURSOR_OPT_NO_SCROLL, CURSOR_OPT_SCROLL, FetchDirection, FetchStmt, Node,
    },
    token,
};

use crate::parse::parsed::parse;

/// DECLARE … CURSOR.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declare {
    /// The cursor's name.
    pub name: String,
    /// Its rows come in binary.
    pub binary: bool,
    /// SCROLL or NO SCROLL, if either was said.
    pub scroll: Option<bool>,
    /// WITH HOLD.
    pub hold: bool,
    /// The text of its query.
    pub query: String,
    /// How many characters stand before that.
    pub query_at: usize,
}

/// FETCH or MOVE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// The cursor.
    pub name: String,
    /// Where it goes.
    pub motion: Motion,
    /// MOVE: the rows are not wanted.
    pub moves: bool,
}

/// How a cursor moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Motion {
    /// So many rows on; back when it is below 0. All that are left with `i64::MAX` and `-i64::MAX`.
    By(i64),
    /// To the row of this number, from 1; from the end when it is below 0.
    To(i64),
    /// To the row so many rows further on, of which it gives that one alone.
    ToRelative(i64),
}

fn one(text: &str) -> Result<Node> {
    let mut statements = parse(text)?;
    match (statements.pop(), statements.is_empty()) {
        (Some(statement), true) => Ok(statement.node),
        _ => Err(Error::internal("not one statement about a cursor")),
    }
}

impl Declare {
    /// Of a text that is one DECLARE. 42601 with the position in bytes.
    pub fn parse(text: &str) -> Result<Self> {
        let Node::DeclareCursorStmt(declare) = one(text)? else { return Err(Error::internal("no DECLARE")) };
        let is = |option: i32| declare.options & option != 0;
        let scroll = is(CURSOR_OPT_SCROLL).then_some(true).or(is(CURSOR_OPT_NO_SCROLL).then_some(false));
        // The tree does not say where the query begins: behind the first FOR.
        let mut lexer = Lexer::new(text);
        let begin = loop {
            let token = lexer.next_token()?;
            if token.kind == 0 || token.kind == token::FOR {
                break token.end;
            }
        };
        let query = text.get(begin..).unwrap_or_default();
        Ok(Declare {
            name: declare.portalname.as_deref().unwrap_or_default().to_owned(),
            binary: is(CURSOR_OPT_BINARY),
            scroll,
            hold: is(CURSOR_OPT_HOLD),
            query: query.trim_end().trim_end_matches(';').to_owned(),
            query_at: text.get(..begin).map_or(0, |before| before.chars().count()),
        })
    }
}

impl Motion {
    pub(crate) fn of(direction: FetchDirection, count: i64) -> Self {
        match direction {
            FetchDirection::FETCH_FORWARD => Motion::By(count),
            FetchDirection::FETCH_BACKWARD => Motion::By(count.saturating_neg()),
            FetchDirection::FETCH_ABSOLUTE => Motion::To(count),
            _ => Motion::ToRelative(count),
        }
    }
}

impl Fetch {
    /// Of a text that is one FETCH or MOVE. 42601 with the position in bytes.
    pub fn parse(text: &str) -> Result<Self> {
        let Node::FetchStmt(fetch) = one(text)? else { return Err(Error::internal("no FETCH")) };
        let FetchStmt { direction, howMany: count, portalname, ismove, .. } = &*fetch;
        let motion = Motion::of(*direction, *count);
        Ok(Fetch { name: portalname.as_deref().unwrap_or_default().to_owned(), motion, moves: *ismove })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_stands_where() {
        let declare = Declare::parse("declare \"C\" no scroll cursor with hold for select 1 for update ;").unwrap();
        assert_eq!((&declare.name[..], declare.scroll, declare.hold), ("C", Some(false), true));
        assert_eq!((&declare.query[..], declare.query_at, declare.binary), (" select 1 for update ", 42, false));
        let fetch = |text: &str| Fetch::parse(text).unwrap();
        let by = |count| Motion::By(count);
        assert_eq!(fetch("fetch c"), Fetch { name: "c".into(), motion: by(1), moves: false });
        assert_eq!(fetch("move all from c"), Fetch { name: "c".into(), motion: by(i64::MAX), moves: true });
        assert_eq!(fetch("fetch prior in c").motion, by(-1));
        assert_eq!(fetch("fetch backward all in c").motion, by(-i64::MAX));
        assert_eq!(fetch("fetch last c").motion, Motion::To(-1));
        assert_eq!(fetch("fetch relative -2 c").motion, Motion::ToRelative(-2));
        assert_eq!(Fetch::parse("fetch").unwrap_err().state().as_str(), "42601");
    }
}
