//! The parsed forms of the cursor statements DECLARE, FETCH and MOVE.

use rupg_common::{Error, Result};
use rupg_sql::{
    Lexer,
    nodes::{
        CURSOR_OPT_BINARY, CURSOR_OPT_HOLD, CURSOR_OPT_NO_SCROLL, CURSOR_OPT_SCROLL, FetchDirection, FetchStmt, Node,
    },
    token,
};

use crate::parse::parsed::ParsedStatement;

/// A parsed DECLARE … CURSOR statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeclareCursor {
    /// The cursor's name.
    pub name: String,
    /// BINARY: the rows are sent in binary format.
    pub binary: bool,
    /// SCROLL or NO SCROLL, if either was given.
    pub scroll: Option<bool>,
    /// True if WITH HOLD was given: the cursor outlives its transaction.
    pub hold: bool,
    /// The SQL text of the cursor's query.
    pub query: String,
    /// The number of characters before the query in the statement.
    pub query_at: usize,
}

/// A parsed FETCH or MOVE statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// The cursor's name.
    pub name: String,
    /// How the cursor moves.
    pub motion: CursorMotion,
    /// The statement is MOVE, which returns no rows.
    pub moves: bool,
}

/// How a cursor moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CursorMotion {
    /// Moves by this many rows, backwards if negative. `i64::MAX` and `-i64::MAX` mean ALL.
    By(i64),
    /// ABSOLUTE: moves to the row with this number, counted from 1, or from the end if negative.
    To(i64),
    /// RELATIVE: moves by this many rows, and returns only the row that it lands on.
    ToRelative(i64),
}

impl DeclareCursor {
    /// Converts a parsed DECLARE, whose text is `text`.
    pub fn of(parsed: &ParsedStatement, text: &str) -> Result<Self> {
        let Node::DeclareCursorStmt(declare) = &parsed.node else { return Err(Error::internal("no DECLARE")) };
        let is = |option: i32| declare.options & option != 0;
        let scroll = if is(CURSOR_OPT_SCROLL) {
            Some(true)
        } else if is(CURSOR_OPT_NO_SCROLL) {
            Some(false)
        } else {
            None
        };

        // The parse tree does not record where the query begins, which is after the first FOR.
        let mut lexer = Lexer::new(text);
        let begin = loop {
            let token = lexer.next_token()?;
            if token.kind == 0 || token.kind == token::FOR {
                break token.end;
            }
        };
        let query = text.get(begin..).unwrap_or_default();

        Ok(DeclareCursor {
            name: declare.portalname.as_deref().unwrap_or_default().to_owned(),
            binary: is(CURSOR_OPT_BINARY),
            scroll,
            hold: is(CURSOR_OPT_HOLD),
            query: query.trim_end().trim_end_matches(';').to_owned(),
            query_at: text.get(..begin).map_or(0, |before| before.chars().count()),
        })
    }
}

impl CursorMotion {
    pub(crate) fn from_direction(direction: FetchDirection, count: i64) -> Self {
        match direction {
            FetchDirection::FETCH_FORWARD => CursorMotion::By(count),
            FetchDirection::FETCH_BACKWARD => CursorMotion::By(count.saturating_neg()),
            FetchDirection::FETCH_ABSOLUTE => CursorMotion::To(count),
            _ => CursorMotion::ToRelative(count),
        }
    }
}

impl Fetch {
    /// Converts a parsed FETCH or MOVE.
    pub fn of(parsed: &ParsedStatement) -> Result<Self> {
        let Node::FetchStmt(fetch) = &parsed.node else { return Err(Error::internal("no FETCH")) };
        let FetchStmt { direction, howMany: count, portalname, ismove, .. } = &**fetch;
        let motion = CursorMotion::from_direction(*direction, *count);
        Ok(Fetch { name: portalname.as_deref().unwrap_or_default().to_owned(), motion, moves: *ismove })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_stands_where() {
        let text = "declare \"C\" no scroll cursor with hold for select 1 for update ;";
        let declare = DeclareCursor::of(&crate::parse(text).unwrap()[0], text).unwrap();
        assert_eq!((&declare.name[..], declare.scroll, declare.hold), ("C", Some(false), true));
        assert_eq!((&declare.query[..], declare.query_at, declare.binary), (" select 1 for update ", 42, false));

        let fetch = |text: &str| Fetch::of(&crate::parse(text).unwrap()[0]).unwrap();
        let by = |count| CursorMotion::By(count);
        assert_eq!(fetch("fetch c"), Fetch { name: "c".into(), motion: by(1), moves: false });
        assert_eq!(fetch("move all from c"), Fetch { name: "c".into(), motion: by(i64::MAX), moves: true });
        assert_eq!(fetch("fetch prior in c").motion, by(-1));
        assert_eq!(fetch("fetch backward all in c").motion, by(-i64::MAX));
        assert_eq!(fetch("fetch last c").motion, CursorMotion::To(-1));
        assert_eq!(fetch("fetch relative -2 c").motion, CursorMotion::ToRelative(-2));
    }
}
