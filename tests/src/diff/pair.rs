//! Both servers, asked the same.

use std::fmt;

use anyhow::Result;

use super::{
    answer::{Answer, Class, compare},
    engine::Engine,
    schema::Schema,
    script::Line,
    statement::Case,
    wire::Encoder,
};

/// Settings that make PostgreSQL plan otherwise. No setting may change an answer that SQL defines.
const OTHER_PLANS: [&[(&str, &str)]; 6] = [
    &[("enable_hashagg", "off")],
    &[("enable_sort", "off")],
    &[("enable_nestloop", "off")],
    &[("enable_hashjoin", "off"), ("enable_mergejoin", "off")],
    &[("enable_indexscan", "off"), ("enable_bitmapscan", "off")],
    &[("join_collapse_limit", "1"), ("from_collapse_limit", "1")],
];

/// PostgreSQL and FlareDB.
pub struct Pair {
    /// Which is right.
    pub postgres: Engine,
    /// Which should answer the same.
    pub flaredb: Engine,
    /// Binary parameters for both.
    pub encoder: Encoder,
    /// Cases run so far.
    pub cases: u64,
    /// PostgreSQL stands in FlareDB's place. Then an answer that depends on the plan is what the run looks for.
    pub is_control: bool,
}

/// What both have answered.
pub struct Judgement {
    /// Whether and how they differ.
    pub class: Option<Class>,
    /// The lines that were run.
    pub lines: Vec<Line>,
    /// PostgreSQL's answers.
    pub postgres: Vec<Answer>,
    /// FlareDB's answers.
    pub flaredb: Vec<Answer>,
}

impl Pair {
    /// Makes the tables on both, in the place of those that were there.
    pub async fn create(&mut self, schema: &Schema) -> Result<()> {
        self.execute(&(Schema::drop_script() + &schema.script())).await
    }

    /// Runs statements that must succeed on both.
    pub async fn execute(&mut self, script: &str) -> Result<()> {
        let (postgres, flaredb) = tokio::join!(self.postgres.execute(script), self.flaredb.execute(script));
        postgres.and(flaredb)
    }

    /// Runs a case on both.
    pub async fn judge(&mut self, case: &Case, schema: &Schema) -> Judgement {
        let lines = self.lines(case, schema);
        let judgement = self.compare(lines).await;
        // As they are shown: without the comment.
        Judgement { lines: case.lines(schema, ""), ..judgement }
    }

    /// Whether PostgreSQL gives FlareDB's answers with another plan. SQL then leaves the answer open, as in the choice among equal intervals.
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

    /// Runs lines on both.
    pub async fn compare(&mut self, lines: Vec<Line>) -> Judgement {
        let postgres = self.postgres.run(&lines, &self.encoder);
        let flaredb = self.flaredb.run(&lines, &self.encoder);
        let (postgres, flaredb) = tokio::join!(postgres, flaredb);
        Judgement { class: compare(&lines, &postgres, &flaredb), lines, postgres, flaredb }
    }

    /// A case's lines, with a comment that no statement before has had: no plan of it is there yet.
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
