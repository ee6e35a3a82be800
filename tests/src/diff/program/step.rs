//! The steps of a program, and their form in a script.
//!
//! ```text
//!   a> UPDATE t0 SET n = 1                        session a sends this by the simple protocol
//!   b> DELETE FROM t0 WHERE id = $1 \bind 3       by the extended protocol; the session prepares each text once
//!   a> COPY t0 (id, n) FROM STDIN CSV \data 1,2;3,4
//!   -- a comment
//! ```

use std::fmt;

use anyhow::{Context as _, Result};

use super::Effect;
use crate::diff::tree::Tree;

/// The isolation level with which a program's transaction begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The transaction runs at READ COMMITTED.
    ReadCommitted,
    /// The transaction runs at REPEATABLE READ.
    RepeatableRead,
    /// The transaction runs at SERIALIZABLE.
    Serializable,
}

/// How a program's step is sent to the server, and whether it begins or ends a transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Sends the statement with the simple query protocol.
    Simple,
    /// Begins a transaction.
    Begin(Isolation),
    /// Commits the transaction.
    Commit,
    /// Rolls the transaction back.
    Rollback,
    /// Runs the statement as a named prepared statement of the extended protocol, with this value for `$1`.
    Bind(i32),
    /// Runs COPY FROM STDIN with this data, in which `;` stands for a line break.
    Copy(String),
}

const TRANSACTION_CONTROL: [(Action, &str); 5] = [
    (Action::Begin(Isolation::ReadCommitted), "BEGIN"),
    (Action::Begin(Isolation::RepeatableRead), "BEGIN ISOLATION LEVEL REPEATABLE READ"),
    (Action::Begin(Isolation::Serializable), "BEGIN ISOLATION LEVEL SERIALIZABLE"),
    (Action::Commit, "COMMIT"),
    (Action::Rollback, "ROLLBACK"),
];

/// One statement of one session.
#[derive(Clone, Debug)]
pub struct Step {
    /// The session's name.
    pub session: char,
    /// How the statement is sent.
    pub action: Action,
    /// The step's SQL statement, as a tree that can be shrunk.
    pub tree: Tree,
}

impl Step {
    /// Creates a step in which `session` sends a statement with the simple query protocol.
    pub fn simple(session: char, tree: impl Into<Tree>) -> Step {
        Step { session, action: Action::Simple, tree: tree.into() }
    }

    /// Creates a step that runs BEGIN, COMMIT or ROLLBACK. Panics for any other `action`.
    pub fn control(session: char, action: Action) -> Step {
        let found = TRANSACTION_CONTROL.into_iter().find(|(candidate, _)| *candidate == action);
        Step { session, action, tree: found.expect("transaction control").1.into() }
    }

    /// Returns whether the step is COMMIT or ROLLBACK.
    pub fn ends_block(&self) -> bool {
        matches!(self.action, Action::Commit | Action::Rollback)
    }

    /// Returns whether the step defines an object, such as a function or trigger, whose statements run only later.
    pub fn is_definition(&self) -> bool {
        self.tree.effects().iter().any(|effect| matches!(effect, Effect::Defines(_) | Effect::AttachesTo(_)))
    }

    fn parse(line: &str) -> Result<Step> {
        let (name, text) = line.split_once("> ").context("a step is NAME> SQL")?;
        let (sql, action) = if let Some((sql, value)) = text.rsplit_once(" \\bind ") {
            (sql, Action::Bind(value.parse()?))
        } else if let Some((sql, data)) = text.rsplit_once(" \\data ") {
            (sql, Action::Copy(data.to_owned()))
        } else {
            let control = TRANSACTION_CONTROL.into_iter().find(|(_, candidate)| *candidate == text);
            (text, control.map_or(Action::Simple, |(action, _)| action))
        };
        Ok(Step { session: name.parse()?, action, tree: sql.into() })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}> {}", self.session, self.tree.sql(0))?;
        match &self.action {
            Action::Bind(value) => write!(f, " \\bind {value}"),
            Action::Copy(data) => write!(f, " \\data {data}"),
            _ => Ok(()),
        }
    }
}

/// Reads a script. Fails at a line that is neither a step nor a comment.
pub fn parse(script: &str) -> Result<Vec<Step>> {
    let lines = script.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("--"));
    lines.map(|line| Step::parse(line).with_context(|| line.to_owned())).collect()
}

/// If the step at `position` is inside a transaction block, returns the position of its BEGIN and its isolation level.
pub fn block_of(steps: &[Step], position: usize) -> Option<(usize, Isolation)> {
    let session_steps = (0..position).rev().filter(|&at| steps[at].session == steps[position].session);
    let begins = session_steps.take_while(|&at| !steps[at].ends_block()).filter_map(|at| match steps[at].action {
        Action::Begin(level) => Some((at, level)),
        _ => None,
    });
    begins.last()
}
