//! Runs the same statements on both servers and compares the answers.

use std::{fmt, sync::Arc};

use anyhow::Result;

use super::{
    answer::{Answer, Class, compare},
    distribution,
    engine::Engine,
    schema::Schema,
    script::Line,
    statement::Case,
    wire::Encoder,
};
use crate::cluster::Cluster;

/// Settings that make PostgreSQL choose other plans. None of them may change an answer that SQL defines.
const OTHER_PLANS: [&[(&str, &str)]; 6] = [
    &[("enable_hashagg", "off")],
    &[("enable_sort", "off")],
    &[("enable_nestloop", "off")],
    &[("enable_hashjoin", "off"), ("enable_mergejoin", "off")],
    &[("enable_indexscan", "off"), ("enable_bitmapscan", "off")],
    &[("join_collapse_limit", "1"), ("from_collapse_limit", "1")],
];

/// Connections to PostgreSQL and to FlareDB, on which the same statements are run and compared.
pub struct ServerPair {
    /// The reference server.
    pub postgres: Engine,
    /// The server under test.
    pub flaredb: Engine,
    /// Encodes binary parameters for both servers.
    pub encoder: Encoder,
    /// The number of test cases run so far.
    pub cases: u64,
    /// Whether this is a control run, in which a second PostgreSQL replaces FlareDB to find plan-dependent answers.
    pub is_control: bool,
    /// The cluster under test, if the tables are to be spread over its nodes.
    pub cluster: Option<Arc<Cluster>>,
}

/// The answers of both servers to one script.
pub struct Judgement {
    /// The class of the difference, or `None` if the answers agree.
    pub class: Option<Class>,
    /// The SQL requests that were sent to both servers.
    pub lines: Vec<Line>,
    /// PostgreSQL's answers.
    pub postgres: Vec<Answer>,
    /// FlareDB's answers.
    pub flaredb: Vec<Answer>,
}

impl ServerPair {
    /// Creates the schema's tables on both servers, replacing any existing ones.
    pub async fn create(&mut self, schema: &Schema) -> Result<()> {
        self.execute(&(Schema::drop_script() + &schema.script())).await?;
        let Some(cluster) = &self.cluster else { return Ok(()) };
        let keyed = schema.tables.iter().filter(|table| table.keyed).map(|table| table.name);
        distribution::spread(cluster, &Vec::from_iter(keyed)).await
    }

    /// Runs statements that must succeed on both servers.
    pub async fn execute(&mut self, script: &str) -> Result<()> {
        let (postgres, flaredb) = tokio::join!(self.postgres.execute(script), self.flaredb.execute(script));
        postgres.and(flaredb)
    }

    /// Runs a case on both servers and compares the answers.
    pub async fn judge(&mut self, case: &Case, schema: &Schema) -> Judgement {
        let lines = self.lines(case, schema);
        let judgement = self.compare(lines).await;
        // Report the statements without the SQL comment that was added to bypass the plan cache.
        Judgement { lines: case.lines(schema, ""), ..judgement }
    }

    /// Returns whether PostgreSQL gives the same answers as FlareDB when it is forced to use another plan. If so, SQL
    /// leaves the answer unspecified, for example which of two equal `interval` values is returned.
    pub async fn depends_on_plan(&mut self, case: &Case, schema: &Schema, flaredb: &[Answer]) -> Result<bool> {
        for plan in OTHER_PLANS {
            let settings: String = plan.iter().map(|(name, value)| format!("SET {name} = {value}; ")).collect();
            self.postgres.execute(&settings).await?;
            let lines = self.lines(case, schema);
            let postgres = self.postgres.run(&lines, &self.encoder).await;
            self.postgres.execute("RESET ALL").await?;
            if compare(&lines, &postgres, flaredb).is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Runs `lines` on both servers and compares the answers.
    pub async fn compare(&mut self, lines: Vec<Line>) -> Judgement {
        let postgres = self.postgres.run(&lines, &self.encoder);
        let flaredb = self.flaredb.run(&lines, &self.encoder);
        let (postgres, flaredb) = tokio::join!(postgres, flaredb);
        Judgement { class: compare(&lines, &postgres, &flaredb), lines, postgres, flaredb }
    }

    /// Returns the SQL statements of a test case. They carry a unique SQL comment, so that they match no cached plan.
    pub fn lines(&mut self, case: &Case, schema: &Schema) -> Vec<Line> {
        self.cases += 1;
        case.lines(schema, &format!(" /* {} */", self.cases))
    }
}

impl fmt::Display for Judgement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (line, (theirs, ours)) in self.lines.iter().zip(self.postgres.iter().zip(&self.flaredb)) {
            writeln!(f, "{line}")?;
            match (theirs, ours) {
                (Answer::Rows(theirs, rows), Answer::Rows(ours, other_rows))
                    if rows == other_rows && theirs != ours =>
                {
                    let [theirs, ours] = [theirs, ours].map(|header| header.join(", "));
                    writeln!(f, "--   PostgreSQL's columns: {theirs}\n--   FlareDB's columns:    {ours}")?;
                }
                _ if theirs != ours => writeln!(f, "--   PostgreSQL: {theirs}\n--   FlareDB:    {ours}")?,
                _ => {}
            }
        }
        Ok(())
    }
}
