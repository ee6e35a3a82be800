//! Golden plans: each command of `testscripts/plans` is a statement, and its output is what EXPLAIN shows.

use std::{error::Error, path::Path};

use goldenscript::{Command, Context, Runner};
use session::LocalSession;
use test_each_file::test_each_path;
use tokio::runtime::{Builder, Runtime};

use crate::support::{connect, local, node, rows};

/// The schema of the golden plans. ANALYZE is never run, so the plans do not depend on sampled statistics.
const SCHEMA: &str = "
    CREATE TABLE author (id int PRIMARY KEY, name text UNIQUE, born date);
    CREATE TABLE book (id int PRIMARY KEY, author int, year int, pages int);
    CREATE INDEX book_author ON book (author, year);
    CREATE VIEW credited AS SELECT b.*, a.name FROM book b LEFT JOIN author a ON a.id = b.author;
    CREATE VIEW recent WITH (security_barrier) AS SELECT * FROM book WHERE year > 2000;
    CREATE FUNCTION books_of(int) RETURNS SETOF book LANGUAGE sql STABLE AS 'SELECT * FROM book WHERE author = $1'";

test_each_path! { in "sql/session/testscripts/plans" as golden => run_script }

struct PlanScript<'r> {
    session: LocalSession,
    runtime: &'r Runtime,
}

impl Runner for PlanScript<'_> {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let statement = format!("EXPLAIN (COSTS OFF) {}", command.name);
        Ok(self.runtime.block_on(rows(&mut self.session, &statement))?.concat().join("\n"))
    }
}

fn run_script(path: &Path) {
    let runtime = Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let _entered = runtime.enter();
    let local = local();
    let mut session = connect(&runtime.block_on(node(&local)));
    runtime.block_on(rows(&mut session, SCHEMA)).expect("the schema is made");
    goldenscript::run(&mut PlanScript { session, runtime: &runtime }, path).expect("the script runs");
}
