//! Runs the nested statements of each seed on all backends, and reports what differs.

use anyhow::{Result, ensure};

use super::{
    backends::{Backend, Sessions},
    generate::Statement,
    shrink::{Difference, classify},
    summary::Summary,
    tables::{LARGE_TABLE, Table, large_table_script},
};
use crate::{
    diff::{
        answer::{Answer, Class, outline},
        distribution::split_statement,
        report::Origin,
    },
    wait::Stopwatch,
};

/// The number of statements of a seed. Replacing the rows costs about as much as three.
const STATEMENTS_PER_SEED: u64 = 50;
/// The plan of one in this many queries is examined for the summary.
const PLAN_SAMPLE_INTERVAL: u64 = 10;
/// Of the statements without a row, only one in this many is compared, because most faults leave such a result alone.
const EMPTY_RESULT_INTERVAL: u64 = 4;
/// The SQLSTATE of a statement timeout.
const QUERY_CANCELED: &str = "57014";

/// How nested statements are compared.
#[derive(Clone, Debug)]
pub struct Options {
    /// The backends to compare, at least two. The first is the reference.
    pub backends: Vec<Backend>,
    /// The number of differences that are shrunk. Later ones are reported as they were generated.
    pub max_shrunk: usize,
    /// The run ends after this many statements have been compared.
    pub statements: u64,
    /// If set, only the statement with this number runs for each seed, to replay a reported difference.
    pub position: Option<u64>,
}

/// Compares nested statements. Calls `on_finding` with the report of each difference as soon as it is found. Fails if a
/// server cannot create or fill the tables.
pub async fn compare_nested(
    seeds: impl Iterator<Item = u64>,
    options: &Options,
    on_finding: &dyn Fn(&str),
) -> Result<Summary> {
    ensure!(options.backends.len() > 1, "a comparison needs two backends");
    let sessions = Sessions::start(&options.backends).await?;
    let mut comparison = Comparison { sessions, options, on_finding, summary: Summary::default(), report_count: 0 };

    for seed in seeds {
        let tables = Table::all_of_seed(seed);
        comparison.sessions.fill(&tables).await?;

        let is_selected = |position: &u64| options.position.is_none_or(|only| only == *position);
        for position in (0..STATEMENTS_PER_SEED).filter(is_selected) {
            comparison.compare_statement(&tables, Origin { seed, position }).await?;
            if comparison.summary.statements >= options.statements {
                return Ok(comparison.summary);
            }
        }
    }
    Ok(comparison.summary)
}

/// Returns the tables and all statements of `seed` as a script.
pub fn script(seed: u64) -> String {
    let tables = Table::all_of_seed(seed);
    let mut script = large_table_script() + &tables_script(&tables);
    for position in 0..STATEMENTS_PER_SEED {
        let lines = Statement::random(&tables, seed, position).lines("");
        script.extend(lines.iter().map(|line| format!("{line}\n")));
    }
    script
}

/// The state of one comparison of the backends, over all its seeds.
struct Comparison<'a> {
    sessions: Sessions,
    options: &'a Options,
    on_finding: &'a dyn Fn(&str),
    summary: Summary,
    /// The number of differences reported so far.
    report_count: usize,
}

impl Comparison<'_> {
    /// Generates the statement at `origin`, and reports the first backend whose answer differs from the reference's.
    async fn compare_statement(&mut self, tables: &[Table], origin: Origin) -> Result<()> {
        let options = self.options;
        let reference = options.backends[0];
        let statement = Statement::random(tables, origin.seed, origin.position);

        let expected = self.timed_answer(reference, &statement).await;
        let Answer::Rows(_, rows) = &expected else {
            *self.summary.refusals.entry(refusal_message(&expected)).or_default() += 1;
            return Ok(());
        };
        if rows.is_empty() && !origin.position.is_multiple_of(EMPTY_RESULT_INTERVAL) {
            return Ok(());
        }
        self.summary.statements += 1;
        self.summary.empty_results += u64::from(rows.is_empty());

        if self.summary.statements.is_multiple_of(PLAN_SAMPLE_INTERVAL) {
            self.sample_plan(&statement).await;
        }

        // Each backend builds on the one before it, so the first that differs is the one to report.
        for &backend in &options.backends[1..] {
            let answer = self.timed_answer(backend, &statement).await;
            let Some(class) = classify(&statement, &expected, &answer) else { continue };

            let count = self.summary.differences.entry((backend, class.clone())).or_default();
            *count += 1;
            // SQL does not say which of two equal numbers with different scales a group or a maximum keeps.
            if class == Class::Digits || (class != Class::Wrong && *count > 1) {
                continue;
            }

            let is_slow = matches!(&answer, Answer::Refused(state, _) if state == QUERY_CANCELED);
            let may_shrink = !is_slow && !matches!(answer, Answer::Lost(_)) && self.report_count < options.max_shrunk;
            let difference = Difference { reference, backend, class };
            return self.report(&difference, statement, tables, origin, may_shrink).await;
        }
        Ok(())
    }

    async fn timed_answer(&mut self, backend: Backend, statement: &Statement) -> Answer {
        let stopwatch = Stopwatch::start();
        let answer = self.sessions.answer(backend, statement).await;
        *self.summary.times.entry(backend).or_default() += stopwatch.elapsed();
        answer
    }

    async fn sample_plan(&mut self, statement: &Statement) {
        if statement.is_write || !self.options.backends.contains(&Backend::Columns) {
            return;
        }

        // A columnar node shows its row plan if the engine has declined the block at its start.
        let plan = self.sessions.plan(Backend::Columns, statement).await;
        let is_declined = plan.iter().any(|line| line.trim() == "Row Plan");
        let has_columnar_root = plan.first().is_some_and(|root| root == "Custom Scan (Columnar)");

        self.summary.sampled_plans += 1;
        self.summary.columnar_plans += u64::from(has_columnar_root && !is_declined);
    }

    async fn report(
        &mut self,
        difference: &Difference,
        mut statement: Statement,
        tables: &[Table],
        origin: Origin,
        may_shrink: bool,
    ) -> Result<()> {
        if may_shrink {
            statement = difference.shrink_statement(&mut self.sessions, statement).await;
        }

        let sql = statement.tree.sql(0);
        let reads = |name: &str| sql.split([' ', '(']).any(|word| word == name);
        let mut used_tables = Vec::from_iter(tables.iter().filter(|table| reads(table.definition.name)).cloned());
        if may_shrink {
            difference.shrink_rows(&mut self.sessions, &statement, &mut used_tables).await?;
        }

        let mut text = format!("-- {}: {}\n", difference.backend, difference.class);
        if reads(LARGE_TABLE.name) {
            text += &large_table_script();
        }
        text += &tables_script(&used_tables);
        text.extend(statement.lines("").iter().map(|line| format!("{line}\n")));
        for &backend in &self.options.backends {
            let answer = self.sessions.answer(backend, &statement).await;
            text += &format!("--   {backend:12} {answer}\n");
        }
        text += &format!("-- ./dev compat diff --nested --seed {} --position {}\n", origin.seed, origin.position);

        (self.on_finding)(&text);
        self.report_count += 1;
        if difference.class.is_failure() {
            self.summary.failures.push(text);
        }

        if may_shrink {
            self.sessions.fill(tables).await?;
        }
        Ok(())
    }
}

fn refusal_message(answer: &Answer) -> String {
    match answer {
        Answer::Refused(state, message) => format!("{state} {}", outline(message)),
        _ => answer.to_string(),
    }
}

/// Returns the statements that create and fill `tables`. The borders of regions are comments, for PostgreSQL's sake.
fn tables_script(tables: &[Table]) -> String {
    let mut script = String::new();
    for table in tables {
        let definition = table.definition;
        script += &definition.create();
        script += &table.fill();
        if !definition.borders.is_empty() {
            script += &format!("-- {};\n", split_statement(definition.name, definition.borders));
        }
    }
    script
}
