//! Statements that the session runs by itself, without a plan. A new one is a file here, and a line of [`READERS`].

mod access;
mod database;
mod maintenance;
mod materialized;
mod two_phase;

use std::{fmt, sync::Arc};

use catalog::error::{SqlError, SqlResult};
use futures::future::BoxFuture;
use pg::{
    TableChange::{Hint, Move},
    alter_table::Step,
    domains::AlterDomain,
    settings::{Assignment, SetRole},
};

use super::{Session, command::SchemaStatement, portal::Running, settings::ROLE};
use crate::statement::{
    self, Command, ConstraintsStatement, SplitStatement, borders, constraints, parse::check_size, parse_one,
    split::skip_blank,
};

/// What such a statement does.
pub trait OwnStatement: fmt::Debug + Send + Sync {
    /// Runs it. `single`: outside of a transaction and alone in its message.
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<Running>>;
    /// The statement has several steps in one transaction. A single one is repeated as a whole after a conflict.
    fn has_steps(&self) -> bool {
        false
    }
}

/// A statement's text, understood.
#[derive(Clone, Debug)]
pub(super) enum Read {
    Own(Arc<dyn OwnStatement>),
    Command(Command),
}

/// Reads a statement, given its text and the same without leading blanks; `None`: it is another one.
type Reader = fn(&str, &str) -> SqlResult<Option<Arc<dyn OwnStatement>>>;

/// By the words that they may begin with.
const READERS: [(&[&str], Reader); 11] = [
    (&["PREPARE", "COMMIT", "ROLLBACK"], two_phase::read),
    (&["GRANT", "REVOKE", "REASSIGN", "CREATE", "ALTER", "DROP", "COMMENT"], access::read),
    (&["SET", "RESET"], |sql, _| Ok(SetRole::parse(sql).map(shared))),
    (&["VACUUM", "ANALYZE", "ANALYSE", "CLUSTER", "REINDEX", "CHECKPOINT"], maintenance::read),
    (&["ALTER"], |sql, _| Ok(pg::AlterTable::parse(sql)?.map(shared))),
    (&["ALTER"], |sql, _| Ok(AlterDomain::parse(sql)?.map(shared))),
    (&["CREATE", "REFRESH", "ALTER"], |sql, _| Ok(statement::materialized::parse(sql)?.map(shared))),
    (&["SET"], |sql, body| Ok(constraints::parse(sql, body)?.map(shared))),
    (&["CREATE", "ALTER"], |sql, body| Ok(borders::parse(sql, body)?.map(shared))),
    (&["CREATE", "ALTER", "DROP", "COMMENT"], |sql, body| match pg::DatabaseStatement::is_begun_by(body) {
        true => Ok(pg::DatabaseStatement::parse(sql).map_err(|error| SqlError::located(error, sql))?.map(shared)),
        false => Ok(None),
    }),
    (&["CREATE", "ALTER", "DROP", "GRANT", "REVOKE", "COMMENT"], |sql, body| {
        match pg::RoleStatement::is_begun_by(body) {
            true => Ok(pg::RoleStatement::parse(sql).map_err(|error| SqlError::located(error, sql))?.map(shared)),
            false => Ok(None),
        }
    }),
];

fn shared<T: OwnStatement + 'static>(statement: T) -> Arc<dyn OwnStatement> {
    Arc::new(statement)
}

/// Reads one statement. 42601 and 0A000.
pub(super) fn read(sql: &str) -> SqlResult<Read> {
    let body = skip_blank(sql);
    let word = body.split(|letter: char| !letter.is_ascii_alphabetic()).next().unwrap_or_default().to_ascii_uppercase();
    for (_, reader) in READERS.iter().filter(|(words, _)| words.contains(&word.as_str())) {
        check_size(sql)?;
        if let Some(own) = reader(sql, body)? {
            return Ok(Read::Own(own));
        }
    }
    parse_one(sql).map(Read::Command)
}

impl OwnStatement for ConstraintsStatement {
    fn run<'a>(&'a self, session: &'a mut Session, _: bool) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(session.set_constraints(self))
    }
}

impl OwnStatement for SplitStatement {
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(session.split_regions(self, single))
    }
}

impl OwnStatement for pg::RoleStatement {
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(async move {
            // A role is checked when a session begins: it depends on the role that logs in.
            if let Self::Set { assignment: Assignment { name: Some(name), value: Some(value) }, .. } = self
                && name != ROLE
            {
                session.check_setting(name, session.snapshot().user())?;
                session.settings.clone().set(name, value)?;
            }
            session.schema_change(SchemaStatement::Role(self), single).await
        })
    }
}

impl OwnStatement for pg::AlterTable {
    fn has_steps(&self) -> bool {
        true
    }
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(async move {
            for step in &self.steps {
                match step {
                    Step::Read(pg::TableAction { table: (schema, name), change: Move(_) | Hint(_), text, .. })
                        if let Some(view) = session.snapshot().view(schema.as_deref(), name) =>
                    {
                        let text = format!("ALTER VIEW {}.{} {text}", pg::quoted(&view.schema), pg::quoted(&view.name));
                        session.run_utility(&text).await.map_err(SqlError::without_position)?;
                    }
                    Step::Read(action) => drop(
                        session.schema_change(SchemaStatement::Action(action), single && self.steps.len() == 1).await?,
                    ),
                    Step::Text(text) => drop(session.run_utility(text).await.map_err(SqlError::without_position)?),
                }
            }
            if single {
                session.commit().await?;
            }
            Ok(Running::done(self.tag))
        })
    }
}

impl OwnStatement for AlterDomain {
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(session.schema_change(SchemaStatement::Domain(self), single))
    }
}

impl OwnStatement for SetRole {
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(async move {
            if !self.local || session.admits_local(single)? {
                session.assign(&self.setting, self.role.as_deref(), self.local)?;
            }
            Ok(Running::done(self.tag))
        })
    }
}
