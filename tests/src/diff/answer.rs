//! A server's answer to a statement, and the classification of differences between two servers' answers.

use std::fmt;

use super::script::Line;

/// A server's answer to one statement.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// Rows, with their columns' names (simple protocol) or types (extended).
    Rows(Vec<String>, Vec<Vec<Option<String>>>),
    /// The number of rows that were changed.
    Done(u64),
    /// An error: SQLSTATE and message.
    Refused(String, String),
    /// The connection ended, or there was no answer in time.
    Lost(String),
}

/// The way in which PostgreSQL's and FlareDB's answers to a statement differ. Reports group differences by it, because
/// those of one class often have the same cause.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// The servers return different rows, or report different numbers of changed rows.
    Wrong,
    /// FlareDB fails where PostgreSQL succeeds, for a reason other than a missing feature. Holds FlareDB's SQLSTATE and
    /// message.
    Broken(String),
    /// FlareDB succeeds where PostgreSQL fails. Holds PostgreSQL's SQLSTATE and message.
    Taken(String),
    /// The servers return the same rows, but with different column names or types.
    Header,
    /// The servers return numbers that differ only in their last digits.
    Digits,
    /// The servers return strings that differ only in trailing blanks.
    Blanks,
    /// Both servers fail, with different SQLSTATEs: PostgreSQL's, then FlareDB's.
    State(String, String),
    /// FlareDB reports a missing feature, with this message.
    Missing(String),
}

/// The SQLSTATEs that indicate a missing feature: not supported, undefined function, undefined type.
const MISSING: [&str; 3] = ["0A000", "42883", "42704"];
/// The relative tolerance for numbers. The last digits of a float8 sum depend on the order of addition, and `real` has
/// only six digits.
const CLOSE: f64 = 1e-6;

impl Class {
    /// Returns whether this kind of mismatch carries an error message. The message identifies the cause, so the report
    /// shows only one example statement per message.
    pub fn has_message(&self) -> bool {
        matches!(self, Class::Broken(_) | Class::Taken(_) | Class::Missing(_))
    }

    /// Returns whether a difference of this class makes the run fail.
    pub fn is_failure(&self) -> bool {
        matches!(self, Class::Wrong | Class::Broken(_))
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Class::Wrong => write!(f, "wrong rows"),
            Class::Broken(state) => write!(f, "fails with {state}"),
            Class::Taken(state) => write!(f, "taken, should be refused with {state}"),
            Class::Header => write!(f, "other column names or types"),
            Class::Digits => write!(f, "other digits"),
            Class::Blanks => write!(f, "other blanks at the end"),
            Class::State(theirs, ours) => write!(f, "{ours} instead of {theirs}"),
            Class::Missing(what) => write!(f, "not there: {what}"),
        }
    }
}

/// Prefixes of PostgreSQL error messages that FlareDB deliberately does not reproduce.
const NOT_REPEATED: [&str; 4] = [
    // A PostgreSQL bug: it raises this error for JOIN … USING on columns that have no equality operator.
    "failed to find conversion function from",
    // PostgreSQL can send an empty tsquery in binary format, but cannot receive one.
    "malformed tsquery: operand not found",
    // PostgreSQL raises this error for `$1 IN (a, $2)`. FlareDB accepts it, and gives the parameter the type of `a`.
    "inconsistent types deduced for parameter",
    // For `enum_last('a')`, PostgreSQL reports a missing function, whereas FlareDB reports the untyped argument.
    "function enum_",
];

/// An error that FlareDB raises during analysis and PostgreSQL during execution. PostgreSQL may therefore raise another
/// error first, or none if it reads no row.
const FOUND_EARLY: &str = "could not identify a comparison function for type";

/// Compares the two servers' answers line by line. Returns the first mismatch that fails the test run, or else the
/// first tolerated one. Returns `None` if the answers agree.
pub fn compare(lines: &[Line], postgres: &[Answer], flaredb: &[Answer]) -> Option<Class> {
    let mut found = None;
    for (line, (theirs, ours)) in lines.iter().zip(postgres.iter().zip(flaredb)) {
        let class = difference(theirs, ours, line.is_ordered());
        if class.as_ref().is_some_and(Class::is_failure) {
            return class;
        }
        found = found.or(class);
        // Answers after an error are not comparable.
        if matches!(theirs, Answer::Refused(..)) || matches!(ours, Answer::Refused(..)) {
            break;
        }
    }
    found
}

fn difference(theirs: &Answer, ours: &Answer, ordered: bool) -> Option<Class> {
    match (theirs, ours) {
        (_, Answer::Lost(_)) => Some(Class::Broken("a lost connection".to_owned())),
        (Answer::Refused(_, message), _) if NOT_REPEATED.iter().any(|candidate| message.starts_with(candidate)) => None,
        (_, Answer::Refused(_, message)) if message.starts_with(FOUND_EARLY) => None,
        (Answer::Refused(their_state, _), Answer::Refused(our_state, message)) => match our_state.as_str() {
            state if state == their_state => None,
            // PostgreSQL reports some user mistakes as internal errors (XX000). FlareDB reserves XX000 for its own
            // bugs.
            "22023" if their_state == "XX000" => None,
            "XX000" => Some(Class::Broken(format!("{our_state} {}", outline(message)))),
            "0A000" => Some(Class::Missing(outline(message))),
            _ => Some(Class::State(their_state.clone(), our_state.clone())),
        },
        (_, Answer::Refused(state, message)) => Some(if MISSING.contains(&state.as_str()) {
            Class::Missing(outline(message))
        } else {
            Class::Broken(format!("{state} {}", outline(message)))
        }),
        (Answer::Refused(state, message), _) => Some(Class::Taken(format!("{state} {}", outline(message)))),
        (Answer::Rows(header, theirs), Answer::Rows(other_header, ours)) => {
            let theirs = sort_unless_ordered(theirs, ordered);
            let ours = sort_unless_ordered(ours, ordered);
            if theirs == ours {
                return (header != other_header).then_some(Class::Header);
            }
            if are_rows_close(&theirs, &ours) {
                return Some(Class::Digits);
            }

            let differs_only_in_blanks = are_rows_close(
                &sort_unless_ordered(&trim_trailing_spaces(&theirs), ordered),
                &sort_unless_ordered(&trim_trailing_spaces(&ours), ordered),
            );
            Some(if differs_only_in_blanks { Class::Blanks } else { Class::Wrong })
        }
        (theirs, ours) => (theirs != ours).then_some(Class::Wrong),
    }
}

fn sort_unless_ordered(rows: &[Vec<Option<String>>], ordered: bool) -> Vec<Vec<Option<String>>> {
    let mut rows = rows.to_vec();
    if !ordered {
        // Sort numbers by value, so that 0.1 and 0.10 are equal and the other columns decide the order.
        let cells = |(a, b): (&Option<String>, &Option<String>)| match (parse_number(a), parse_number(b)) {
            (Some(x), Some(y)) => x.total_cmp(&y),
            (None, None) => a.cmp(b),
            (x, y) => x.is_some().cmp(&y.is_some()),
        };
        rows.sort_by(|a, b| a.iter().zip(b).map(cells).find(|order| order.is_ne()).unwrap_or_else(|| a.cmp(b)));
    }
    rows
}

fn trim_trailing_spaces(rows: &[Vec<Option<String>>]) -> Vec<Vec<Option<String>>> {
    let cell = |cell: &Option<String>| cell.as_ref().map(|text| text.trim_end_matches(' ').to_owned());
    rows.iter().map(|row| row.iter().map(cell).collect()).collect()
}

/// Parses a cell as a number. Returns `None` for NaN, which is unordered and so is compared as text.
fn parse_number(cell: &Option<String>) -> Option<f64> {
    cell.as_ref().and_then(|text| text.parse::<f64>().ok()).filter(|number| !number.is_nan())
}

fn are_rows_close(theirs: &[Vec<Option<String>>], ours: &[Vec<Option<String>>]) -> bool {
    let same = |a: &Option<String>, b: &Option<String>| match (parse_number(a), parse_number(b)) {
        (Some(x), Some(y)) => a == b || (x - y).abs() <= CLOSE * x.abs().max(y.abs()),
        _ => a == b,
    };
    let same_row = |a: &Vec<Option<String>>, b: &Vec<Option<String>>| {
        a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
    };
    theirs.len() == ours.len() && theirs.iter().zip(ours).all(|(a, b)| same_row(a, b))
}

/// Removes digits and quoted names from an error message, so that similar errors compare equal. Quoted SQL keywords are
/// kept, because they show what failed to parse.
pub fn outline(message: &str) -> String {
    let mut outline = String::new();
    for (at, part) in message.lines().next().unwrap_or_default().split('"').enumerate() {
        let quoted = at % 2 == 1;
        let keyword = !part.contains(|letter: char| !letter.is_ascii_uppercase());
        if !quoted {
            outline.extend(part.chars().filter(|letter| !letter.is_ascii_digit()));
        } else if keyword {
            outline.push_str(part);
        } else {
            outline.push('…');
        }
    }
    outline
}

/// The maximum number of rows that a report shows.
const MAX_SHOWN: usize = 8;

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Done(rows) => write!(f, "{rows} rows changed"),
            Answer::Refused(state, message) => write!(f, "{state} {message}"),
            Answer::Lost(reason) => write!(f, "connection lost: {reason}"),
            Answer::Rows(_, rows) if rows.is_empty() => write!(f, "no row"),
            Answer::Rows(_, rows) => {
                let cell = |cell: &Option<String>| cell.clone().unwrap_or("NULL".to_owned());
                let row =
                    |row: &Vec<Option<String>>| format!("({})", row.iter().map(cell).collect::<Vec<_>>().join(", "));
                let texts: Vec<String> = rows.iter().take(MAX_SHOWN).map(row).collect();
                let more = if rows.len() > MAX_SHOWN { " …" } else { "" };
                write!(f, "{}{more}", texts.join(" "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(values: &[&str]) -> Answer {
        Answer::Rows(vec![], values.iter().map(|value| vec![Some((*value).to_owned())]).collect())
    }

    fn error(state: &str) -> Answer {
        Answer::Refused(state.to_owned(), "no \"f\" for 12 rows".to_owned())
    }

    #[test]
    fn differences_have_classes() {
        let class = |theirs: Answer, ours: Answer| compare(&[Line::simple("SELECT a")], &[theirs], &[ours]);
        assert_eq!(class(rows(&["1", "2"]), rows(&["2", "1"])), None);
        let ordered = [Line::simple("SELECT a FROM t ORDER BY id")];
        assert_eq!(compare(&ordered, &[rows(&["1", "2"])], &[rows(&["2", "1"])]), Some(Class::Wrong));
        assert_eq!(class(rows(&["1"]), rows(&["1", "1"])), Some(Class::Wrong));

        assert_eq!(class(rows(&["1.50"]), rows(&["1.5"])), Some(Class::Digits));
        assert_eq!(class(rows(&["0.1", "0.10", "3"]), rows(&["3", "0.10", "0.10"])), Some(Class::Digits));
        let pairs = |rows: &[[&str; 2]]| {
            let row = |row: &[&str; 2]| row.iter().map(|cell| Some((*cell).to_owned())).collect();
            Answer::Rows(vec![], rows.iter().map(row).collect())
        };
        assert_eq!(
            class(pairs(&[["1", "t"], ["1.00", "f"]]), pairs(&[["1.00", "t"], ["1.00", "f"]])),
            Some(Class::Digits)
        );

        assert_eq!(class(rows(&["b  ", "a"]), rows(&["a", "b"])), Some(Class::Blanks));
        assert_eq!(class(rows(&["b  "]), rows(&["b", "b"])), Some(Class::Wrong));

        assert_eq!(class(rows(&["1"]), error("0A000")), Some(Class::Missing("no … for  rows".into())));
        assert_eq!(class(rows(&["1"]), error("42804")), Some(Class::Broken("42804 no … for  rows".into())));
        assert_eq!(class(error("22012"), rows(&["1"])), Some(Class::Taken("22012 no … for  rows".into())));
        assert_eq!(class(error("22012"), error("22012")), None);
        assert_eq!(class(error("XX000"), error("22023")), None);
        assert_eq!(class(error("22023"), error("XX000")), Some(Class::Broken("XX000 no … for  rows".into())));
    }

    #[test]
    fn a_failure_outweighs_what_came_before() {
        let theirs = [rows(&["1.0"]), rows(&["1"])];
        let ours = [rows(&["1"]), rows(&["2"])];
        let lines = [Line::simple("SELECT a"), Line::simple("SELECT b")];
        assert_eq!(compare(&lines, &theirs, &ours), Some(Class::Wrong));
    }
}
