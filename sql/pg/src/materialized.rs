//! Statements about materialized views: those about tables with other words in front, and REFRESH.

use rupg_common::Result;
use rupg_sql::{
    Lexer,
    nodes::{Node, RangeVar},
    token,
};

use crate::{alter_table::TableName, parsed::parse};

/// REFRESH MATERIALIZED VIEW.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refresh {
    /// Whose rows are made anew.
    pub name: TableName,
    /// Others go on reading the old rows.
    pub concurrently: bool,
    /// It has rows afterwards.
    pub with_data: bool,
}

impl Refresh {
    /// Of a text that is one statement; `None` when it is another one. 42601 with the position in bytes.
    pub fn parse(text: &str) -> Result<Option<Self>> {
        let Some(statement) = parse(text)?.pop() else { return Ok(None) };
        let Node::RefreshMatViewStmt(refresh) = &statement.node else { return Ok(None) };
        let word = |word: &Option<rupg_sql::nodes::Str>| word.as_deref().map(str::to_owned);
        let name = |name: &RangeVar| (word(&name.schemaname), word(&name.relname).unwrap_or_default());
        Ok(refresh.relation.as_deref().map(|relation| Refresh {
            name: name(relation),
            concurrently: refresh.concurrent,
            with_data: !refresh.skipData,
        }))
    }
}

/// The first word of a statement about materialized views, and what stands behind their kind; `None` for another statement.
pub fn split(text: &str) -> Option<(&str, &str)> {
    let mut lexer = Lexer::new(text);
    let mut next = || lexer.next_token().ok();
    let first = next()?;
    let kind = next()?;
    let view = next().filter(|view| kind.kind == token::MATERIALIZED && view.kind == token::VIEW)?;
    Some((&text[first.start..first.end], &text[view.end..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_told_apart() {
        assert_eq!(split("Create /* a */ materialized view m as select 1"), Some(("Create", " m as select 1")));
        assert_eq!(split("create view materialized as select 1"), None);
        let refresh =
            |text: &str| Refresh::parse(text).unwrap().map(|said| (said.name, said.concurrently, said.with_data));
        let name = |schema: Option<&str>, name: &str| (schema.map(str::to_owned), name.to_owned());
        let concurrently = "REFRESH MATERIALIZED VIEW CONCURRENTLY s.\"a  B\";";
        assert_eq!(refresh(concurrently), Some((name(Some("s"), "a  B"), true, true)));
        assert_eq!(refresh("refresh materialized view m with no data"), Some((name(None, "m"), false, false)));
    }
}
