//! The parsed form of COPY: the table or query, and the options as written.

use rupg_common::{Error, Result};
use rupg_sql::{
    Lexer, character,
    nodes::{CopyStmt, DefElem, Node},
    token,
};

use crate::parse::parsed::{ParsedStatement, not_yet};

/// A COPY statement.
#[derive(Clone, Debug, Default)]
pub struct Copy {
    /// The table: its schema, if given, and its name.
    pub table: Option<(Option<String>, String)>,
    /// The column list after the table's name. Empty if there is none.
    pub columns: Vec<String>,
    /// The text of the query in `COPY (query) TO`, which has no table.
    pub query: String,
    /// The number of characters before the query in the statement.
    pub query_at: usize,
    /// The text of WHERE.
    pub condition: Option<String>,
    /// The expression of WHERE, and the text of the statement, to which its positions refer.
    pub parsed_condition: Option<(Node, String)>,
    /// True for COPY … FROM, false for COPY … TO.
    pub from: bool,
    /// The source or target is a file or program on the server, not the client.
    pub on_server: bool,
    /// The options in the order written. Options in the old syntax are converted to their new names.
    pub options: Vec<RawCopyOption>,
}

/// One option of COPY or of a similar statement such as EXPLAIN, as written and not yet validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawCopyOption {
    /// The option's name, in lower case.
    pub name: String,
    /// The option's argument.
    pub value: CopyOptionValue,
    /// The option's byte offset in the statement.
    pub at: Option<usize>,
}

/// An option's argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyOptionValue {
    /// No argument.
    Nothing,
    /// A word, string or number.
    Text(String),
    /// An asterisk, meaning all columns.
    All,
    /// A parenthesised list of column names, such as `(a, b)`.
    Names(Vec<String>),
}

impl RawCopyOption {
    /// Returns the argument as text. Fails with 42601 if there is none.
    pub fn text(&self) -> Result<String> {
        match &self.value {
            CopyOptionValue::Nothing => Err(pg_error!(SYNTAX_ERROR, "{} requires a parameter", self.name)),
            CopyOptionValue::Text(text) => Ok(text.clone()),
            CopyOptionValue::All => Ok("*".to_owned()),
            CopyOptionValue::Names(names) => Ok(names.join(".")),
        }
    }

    /// Returns the argument as a boolean, which is true if there is no argument. `None` if it is no boolean.
    pub fn as_boolean(&self) -> Option<bool> {
        let Ok(text) = self.text() else { return Some(true) };
        match text.to_ascii_lowercase().as_str() {
            "true" | "on" | "1" => Some(true),
            "false" | "off" | "0" => Some(false),
            _ => None,
        }
    }

    /// Like [`Self::as_boolean`], but fails with 42601 if the argument is no boolean.
    pub fn boolean(&self) -> Result<bool> {
        let invalid = || pg_error!(SYNTAX_ERROR, "{} requires a Boolean value", self.name);
        self.as_boolean().ok_or_else(invalid)
    }
}

impl Copy {
    /// Converts a parsed COPY, whose text is `text`.
    pub fn of(parsed: &ParsedStatement, text: &str) -> Result<Self> {
        let Node::CopyStmt(copy) = &parsed.node else { return Err(Error::internal("no COPY")) };
        let ((query, query_at), condition) = query_and_where_text(text, copy)?;
        let table = match &copy.relation {
            Some(name) if name.catalogname.is_some() => return Err(not_yet("a table name with a database")),
            Some(name) => Some((
                name.schemaname.as_deref().map(str::to_owned),
                name.relname.as_deref().unwrap_or_default().to_owned(),
            )),
            None => None,
        };

        Ok(Copy {
            table,
            columns: names(&copy.attlist),
            query,
            query_at,
            parsed_condition: copy.whereClause.clone().map(|condition| (condition, text.to_owned())),
            condition,
            from: copy.is_from,
            on_server: copy.is_program || copy.filename.is_some(),
            options: copy.options.iter().flatten().filter_map(read_option).collect(),
        })
    }
}

/// Extracts the text of the parenthesised query and of the WHERE condition, which the parse tree does not keep.
fn query_and_where_text(text: &str, copy: &CopyStmt) -> Result<((String, usize), Option<String>)> {
    let mut lexer = Lexer::new(text);
    let open = character(b'(');
    let close = character(b')');
    let mut depth = 0usize;
    let mut query_start = None;
    let mut query = (String::new(), 0);
    let mut condition = None;

    loop {
        let token = lexer.next_token()?;
        let kind = Some(token.kind);
        if token.kind == 0 {
            break;
        } else if kind == open {
            depth += 1;
            query_start = query_start.or(Some(token.end));
        } else if kind == close {
            depth = depth.saturating_sub(1);
            if let Some(query_start) = query_start
                && depth == 0
                && copy.relation.is_none()
                && query.0.is_empty()
            {
                query = (text[query_start..token.start].to_owned(), text[..query_start].chars().count());
            }
        } else if token.kind == token::WHERE && depth == 0 && copy.whereClause.is_some() {
            condition = Some(text[token.end..].trim_end().trim_end_matches(';').to_owned());
            break;
        }
    }
    Ok((query, condition))
}

fn as_string(node: &Node) -> Option<&str> {
    match node {
        Node::String(text) => Some(text),
        _ => None,
    }
}

fn names(list: &[Option<Node>]) -> Vec<String> {
    list.iter().flatten().filter_map(as_string).map(str::to_owned).collect()
}

/// Reads an option of the form `name value`. Returns `None` for any other node.
pub fn read_option(node: &Node) -> Option<RawCopyOption> {
    let Node::DefElem(option) = node else { return None };
    let DefElem { defname, arg, location, .. } = &**option;
    let option_value = match arg {
        None => CopyOptionValue::Nothing,
        Some(Node::A_Star(_)) => CopyOptionValue::All,
        Some(Node::List(list)) => CopyOptionValue::Names(names(list)),
        Some(Node::Integer(number)) => CopyOptionValue::Text(number.to_string()),
        Some(Node::Boolean(on)) => CopyOptionValue::Text(on.to_string()),
        Some(Node::Float(text) | Node::String(text)) => CopyOptionValue::Text(text.to_string()),
        Some(_) => return None,
    };

    Some(RawCopyOption {
        name: defname.as_deref()?.to_owned(),
        value: option_value,
        at: usize::try_from(*location).ok(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_copy(text: &str) -> Result<Copy> {
        Copy::of(&crate::parse(text)?[0], text)
    }

    #[test]
    fn what_stands_where() {
        let copy = read_copy("copy (select ')' from t where (a)) to stdout (format csv, force_quote *)").unwrap();
        assert_eq!((&copy.query[..], copy.table, copy.from), ("select ')' from t where (a)", None, false));
        let [format, force] = &copy.options[..] else { panic!("{:?}", copy.options) };
        assert_eq!((&format.name[..], &format.value), ("format", &CopyOptionValue::Text("csv".into())));
        assert_eq!((&force.name[..], &force.value, force.at), ("force_quote", &CopyOptionValue::All, Some(58)));

        let copy = read_copy("COPY s.t (a, \"B\") FROM STDIN WITH CSV HEADER WHERE a > 1 ;").unwrap();
        assert_eq!(copy.table, Some((Some("s".into()), "t".into())));
        assert_eq!((copy.columns, copy.condition), (vec!["a".into(), "B".into()], Some(" a > 1 ".into())));
        let names: Vec<&str> = copy.options.iter().map(|option| &option.name[..]).collect();
        assert_eq!(names, ["format", "header"]);

        assert!(read_copy("copy t from '/tmp/x'").unwrap().on_server);
        assert_eq!(read_copy("copy t").unwrap_err().state().as_str(), "42601");
    }
}
