//! The file format of a history: one line of JSON for the header, then one for each transaction.
//!
//! ```text
//! {"format":1,"workload":"append","level":"serializable"}
//! {"session":2,"invoked_ns":1000,"returned_ns":4000,"outcome":"ok","operations":[{"append":[5,17]},{"list":[5,[3,17]]}]}
//! ```

use serde::{Deserialize, Serialize};

use crate::Level;

/// The version of the file format. The parser rejects any other version.
pub const FORMAT: u32 = 1;

/// The workload that produced a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// The bank workload: transfers of money between accounts.
    Bank,
    /// Writes and reads of single values (registers), one per transaction.
    Register,
    /// Appends to and reads of lists, several per transaction.
    Append,
    /// A test for write skew: in each pair of people, at least one must stay on call.
    WriteSkew,
    /// Inserts of values that must be unique.
    Unique,
    /// Calls of `nextval` on one sequence.
    Sequence,
}

/// The first line of a history file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The version of the file format: [`FORMAT`].
    pub format: u32,
    /// The workload, which selects the checker.
    pub workload: Workload,
    /// The isolation level that the transactions ran at.
    pub level: Level,
    /// The initial accounts; only for the bank workload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accounts: Option<Accounts>,
}

/// The initial state of the bank workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accounts {
    /// The number of accounts. They are numbered from 0.
    pub count: u64,
    /// The initial balance of each account.
    pub initial: i64,
}

/// How a transaction ended, as far as its client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The server acknowledged the commit.
    Ok,
    /// The transaction failed, and is certain never to commit.
    Fail,
    /// The answer was lost, so the transaction may or may not have committed.
    Unknown,
}

/// One transfer between accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The transfer's id, which is unique in the history.
    pub id: u64,
    /// The account that is debited.
    pub from: u64,
    /// The account that is credited.
    pub to: u64,
    /// The amount of money moved.
    pub amount: i64,
}

/// Something a transaction wrote or saw.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// An append to a list: (key, value). Each value is appended to a key at most once per history.
    Append(u64, u64),
    /// A read of a list: (key, values).
    List(u64, Vec<u64>),
    /// A write to a register: (key, value).
    Write(u64, u64),
    /// A read of a register: (key, value). The value is `None` if the register had never been written.
    Read(u64, Option<u64>),
    /// A transfer of money from one account to another.
    Transfer(Transfer),
    /// A read of the balances of all accounts, ordered by account number.
    Balances(Vec<i64>),
    /// A read of the ledger, which has a record of every transfer.
    Ledger(Vec<Transfer>),
    /// A read of which members of a pair are on call: (pair, one flag per member). Used by the write-skew workload.
    Pair(u64, [bool; 2]),
    /// A write that puts one member of a pair on or off call: (pair, member, on call). Used by the write-skew workload.
    OnCall(u64, u8, bool),
    /// An insert of this value into a column with a unique constraint.
    Insert(u64),
    /// A read of all values in the column with the unique constraint.
    Rows(Vec<u64>),
    /// A call of `nextval` that returned this value.
    Drawn(i64),
}

/// One transaction as its session saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The session number. A session runs one transaction at a time, and takes a new number after an unknown outcome.
    pub session: u64,
    /// When the transaction began, in nanoseconds. All times of a history come from one monotonic clock.
    pub invoked_ns: u64,
    /// When the client learned the outcome, in nanoseconds on the same clock as `invoked_ns`.
    pub returned_ns: u64,
    /// Whether the transaction committed, failed or has an unknown outcome.
    pub outcome: Outcome,
    /// The operations in execution order. Reads without an answer are left out.
    pub operations: Vec<Operation>,
}

impl Transaction {
    /// Returns the time by which the effects were visible to all; `None` unless the commit was acknowledged.
    pub fn done_ns(&self) -> Option<u64> {
        (self.outcome == Outcome::Ok).then_some(self.returned_ns)
    }
}

/// The record of one workload run: a header and all transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The history's format version, workload and isolation level.
    pub header: Header,
    /// The transactions, in any order.
    pub transactions: Vec<Transaction>,
}

/// The reason why the input is not a valid history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedHistory {
    /// A line is not a valid JSON header or transaction.
    #[error("line {line}: {reason}")]
    Line {
        /// The number of the invalid line, counted from 1.
        line: usize,
        /// The JSON parser's error message for the invalid line.
        reason: String,
    },
    /// The input has no header line.
    #[error("the history is empty: its first line says what it is")]
    Empty,
    /// The history's header has a format version that this build does not know.
    #[error("format {0} of histories is not known here, only format {FORMAT}")]
    Format(u32),
    /// The transaction at this index of the history returned before it started.
    #[error("transaction {0} returned before it was called")]
    Backwards(usize),
    /// A value was written twice to one key. The checkers need unique values to tell writes apart.
    #[error("value {value} was written to key {key} by transactions {first} and {second}")]
    WrittenTwice {
        /// The key that was written.
        key: u64,
        /// The duplicated value.
        value: u64,
        /// The index of the first transaction that wrote the value, from 0.
        first: usize,
        /// The index of the second transaction that wrote the value.
        second: usize,
    },
    /// The header of a bank history lacks the initial accounts.
    #[error("a bank's history needs \"accounts\" in its first line")]
    NoAccounts,
}

impl History {
    /// Parses a history file. A truncated last line, as left by a killed writer, is an error and is not skipped.
    pub fn parse(text: &str) -> Result<History, MalformedHistory> {
        let mut lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
        let (at, first) = lines.next().ok_or(MalformedHistory::Empty)?;
        let header: Header = parse_line(at, first)?;
        if header.format != FORMAT {
            return Err(MalformedHistory::Format(header.format));
        }
        let transactions = lines.map(|(at, line)| parse_line(at, line)).collect::<Result<_, _>>()?;
        Ok(History { header, transactions })
    }
}

fn parse_line<T: for<'a> Deserialize<'a>>(at: usize, line: &str) -> Result<T, MalformedHistory> {
    serde_json::from_str(line).map_err(|error| MalformedHistory::Line { line: at + 1, reason: error.to_string() })
}

impl Header {
    /// Returns the header as one line of JSON, without the newline.
    pub fn line(&self) -> String {
        serde_json::to_string(self).expect("a header is JSON")
    }
}

impl Transaction {
    /// Returns the transaction as one line of JSON, without the newline.
    pub fn line(&self) -> String {
        serde_json::to_string(self).expect("a transaction is JSON")
    }
}

/// Checks that no transaction returned before it was called.
pub(crate) fn validate(transactions: &[Transaction]) -> Result<(), MalformedHistory> {
    match transactions.iter().position(|t| t.returned_ns < t.invoked_ns) {
        Some(at) => Err(MalformedHistory::Backwards(at)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_as_they_were_written() {
        let accounts = Some(Accounts { count: 2, initial: 100 });
        let header = Header { format: FORMAT, workload: Workload::Bank, level: Level::RepeatableRead, accounts };
        let transfer = Transfer { id: 1, from: 0, to: 1, amount: 5 };
        let operations = vec![
            Operation::Append(1, 2),
            Operation::List(1, vec![2]),
            Operation::Read(1, None),
            Operation::Transfer(transfer),
            Operation::Ledger(vec![transfer]),
            Operation::Balances(vec![-5, 205]),
            Operation::Pair(1, [true, false]),
            Operation::OnCall(1, 0, false),
            Operation::Drawn(-1),
        ];
        let one = Transaction { session: 3, invoked_ns: 1, returned_ns: 2, outcome: Outcome::Unknown, operations };

        let text = format!("{}\n{}\n", header.line(), one.line());
        assert_eq!(History::parse(&text), Ok(History { header, transactions: vec![one] }));
    }

    #[test]
    fn nonsense_is_refused_with_its_line() {
        assert_eq!(History::parse("\n"), Err(MalformedHistory::Empty));
        let header = r#"{"format":1,"workload":"append","level":"strict"}"#;
        let cut = format!("{header}\n{{\"session\":1,\"invo");
        assert!(matches!(History::parse(&cut), Err(MalformedHistory::Line { line: 2, .. })));
        assert_eq!(History::parse(&header.replace('1', "2")), Err(MalformedHistory::Format(2)));
        let deep = format!("{header}\n{}", "[".repeat(100_000));
        assert!(matches!(History::parse(&deep), Err(MalformedHistory::Line { line: 2, .. })));
    }
}
