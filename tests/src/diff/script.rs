//! The script format: the lines that run on both servers, which can be saved to a file and replayed.
//!
//! ```text
//! CREATE TABLE t (id int4 PRIMARY KEY, a int4);
//! BEGIN; UPDATE t SET a = 1 WHERE id = 2;
//! SELECT id FROM t WHERE a = $1 AND id > $2; -- binary int4 '1', '0'
//! SELECT id FROM t WHERE a = $1 AND id > $2; -- binary int4 NULL, '1'
//! ROLLBACK;
//! ```
//!
//! Each line is one message. A line with parameters is prepared once, and its trailing comment gives the binding: text
//! or binary format, then each value with its type unless the server must infer it. Lines that begin with `--` are
//! comments.

use std::fmt;

use super::{
    kind::{KINDS, Kind},
    tree::Parameter,
};

/// One request of a test script: SQL text, and the values of its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The SQL text: one statement, or several if there are no parameters.
    pub sql: String,
    /// Values for `$1`, `$2`, …; `None` where the simple protocol is used.
    pub bound: Option<BoundParameters>,
}

/// Parameters and the format in which they are sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundParameters {
    /// Whether the parameters are sent in binary format rather than text.
    pub binary: bool,
    /// The parameters in number order. Those with a declared type come first.
    pub parameters: Vec<Parameter>,
}

impl Line {
    /// Creates a line that is sent with the simple query protocol, without parameters.
    pub fn simple(sql: impl Into<String>) -> Line {
        Line { sql: sql.into(), bound: None }
    }

    /// Returns whether the statement has a top-level ORDER BY, so that its rows must be compared in order. A generated
    /// ORDER BY never leaves ties.
    pub fn is_ordered(&self) -> bool {
        is_ordered(&self.sql)
    }
}

/// Returns whether a statement has an ORDER BY outside of parentheses and strings.
pub fn is_ordered(sql: &str) -> bool {
    let mut depth = 0_usize;
    let mut quoted = false;
    sql.char_indices().any(|(at, letter)| {
        match letter {
            '\'' => quoted = !quoted,
            '(' if !quoted => depth += 1,
            ')' if !quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && !quoted && sql[at..].starts_with(" ORDER BY ")
    })
}

/// Parses a script. The error quotes the invalid line.
pub fn parse(text: &str) -> Result<Vec<Line>, String> {
    let lines = text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with("--"));
    lines.map(|line| parse_line(line).ok_or_else(|| format!("not a line of a script: {line}"))).collect()
}

fn parse_line(line: &str) -> Option<Line> {
    let Some((sql, binding)) = line.rsplit_once("; -- ") else {
        return Some(Line::simple(line.trim_end().strip_suffix(';')?));
    };

    let (format, mut rest) = binding.split_once(' ').unwrap_or((binding, ""));
    let binary = match format {
        "binary" => true,
        "text" => false,
        _ => return None,
    };

    let mut parameters = Vec::new();
    while !rest.is_empty() {
        let (parameter, behind) = parse_parameter(rest)?;
        parameters.push(parameter);
        rest = behind.strip_prefix(", ").unwrap_or(behind);
    }
    Some(Line { sql: sql.to_owned(), bound: Some(BoundParameters { binary, parameters }) })
}

/// Parses one parameter, such as `int4 '1'`, `'a'` or `date NULL`. Also returns the remaining text.
fn parse_parameter(text: &str) -> Option<(Parameter, &str)> {
    let typed_text =
        KINDS.into_iter().find_map(|kind| Some((kind, text.strip_prefix(kind.name())?.strip_prefix(' ')?)));
    let (kind, text) = typed_text.map_or((None, text), |(kind, rest)| (Some(kind), rest));
    if let Some(rest) = text.strip_prefix("NULL") {
        return Some((Parameter { kind, value: None }, rest));
    }

    let mut value = String::new();
    let mut rest = text.strip_prefix('\'')?;
    loop {
        let (part, behind) = rest.split_once('\'')?;
        value.push_str(part);
        match behind.strip_prefix('\'') {
            Some(behind) => {
                value.push('\'');
                rest = behind;
            }
            None => return Some((Parameter { kind, value: Some(value) }, behind)),
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{};", self.sql)?;
        let Some(bound) = &self.bound else { return Ok(()) };
        write!(f, " -- {}", if bound.binary { "binary" } else { "text" })?;
        for (at, parameter) in bound.parameters.iter().enumerate() {
            f.write_str(if at == 0 { " " } else { ", " })?;
            if let Some(kind) = parameter.kind {
                write!(f, "{} ", Kind::name(kind))?;
            }
            match &parameter.value {
                None => f.write_str("NULL")?,
                Some(value) => write!(f, "'{}'", value.replace('\'', "''"))?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_read_as_it_was_written() {
        let parameters = vec![
            Parameter { kind: Some(Kind::Char), value: Some("it's, b".into()) },
            Parameter { kind: Some(Kind::Int4), value: None },
            Parameter { kind: None, value: Some(String::new()) },
        ];
        let bound = Some(BoundParameters { binary: true, parameters });
        let lines = vec![Line::simple("BEGIN; SELECT 1"), Line { sql: "SELECT $1, $2, $3".into(), bound }];
        let text = format!("-- prose\n{}\n\n{}\n", lines[0], lines[1]);
        assert!(text.ends_with("SELECT $1, $2, $3; -- binary char(3) 'it''s, b', int4 NULL, ''\n"), "{text}");
        assert_eq!(parse(&text), Ok(lines));
        assert!(parse("SELECT 1").is_err());
    }

    #[test]
    fn an_order_inside_of_parentheses_is_none() {
        assert!(is_ordered("SELECT a FROM t ORDER BY id"));
        assert!(!is_ordered("SELECT a FROM (SELECT a FROM t ORDER BY id) q"));
        assert!(!is_ordered("SELECT '( ORDER BY ' FROM t"));
    }
}
