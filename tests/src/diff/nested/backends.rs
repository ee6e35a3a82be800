//! The ways to run a statement that are compared, and the servers behind them.

use std::{fmt, str::FromStr};

use anyhow::{Context as _, Result};

use super::{
    generate::Statement,
    tables::{SMALL_TABLES, Table, large_table_script},
};
use crate::{
    cluster::Cluster,
    diff::{
        answer::Answer,
        distribution,
        engine::Engine,
        script::Line,
        servers::{LIMIT, OTHER_PLANS},
        wire::Encoder,
    },
    postgres::Postgres,
};

/// One way to run a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Backend {
    /// PostgreSQL 18.
    Postgres,
    /// PostgreSQL with other planner settings. If it differs from `Postgres`, the generator is at fault.
    Control,
    /// FlareDB's row executor.
    Rows,
    /// FlareDB's columnar engine on one node, for each block that it accepts.
    Columns,
    /// FlareDB's columnar engine on three nodes, for each block that it accepts.
    Distributed,
}

impl Backend {
    const ALL: [Backend; 5] =
        [Backend::Postgres, Backend::Control, Backend::Rows, Backend::Columns, Backend::Distributed];

    /// Returns the backend's name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Backend::Postgres => "postgres",
            Backend::Control => "control",
            Backend::Rows => "rows",
            Backend::Columns => "columns",
            Backend::Distributed => "distributed",
        }
    }

    fn is_postgres(self) -> bool {
        matches!(self, Backend::Postgres | Backend::Control)
    }

    fn connection_options(self) -> &'static str {
        match self {
            Backend::Postgres => "",
            Backend::Control => OTHER_PLANS,
            Backend::Rows => "-c flaredb.columnar=off",
            Backend::Columns => "-c flaredb.columnar=force -c flaredb.distribute=off",
            Backend::Distributed => distribution::OPTIONS,
        }
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Backend {
    type Err = String;

    fn from_str(name: &str) -> Result<Backend, String> {
        Backend::ALL.into_iter().find(|backend| backend.name() == name).ok_or(format!("no backend is called {name}"))
    }
}

/// A session for each backend of a run. Those of one server share its tables.
pub struct Sessions {
    sessions: Vec<(Backend, Engine)>,
    encoder: Encoder,
    /// The number of statements so far.
    statement_count: u64,
    _postgres: Option<Postgres>,
    _cluster: Option<Cluster>,
}

impl Sessions {
    /// Starts the servers that `backends` need, and creates the tables.
    pub async fn start(backends: &[Backend]) -> Result<Sessions> {
        let is_distributed = backends.contains(&Backend::Distributed);
        let mut cluster = None;
        if !backends.iter().all(|backend| backend.is_postgres()) {
            cluster = Some(Cluster::start_ready(if is_distributed { distribution::NODES } else { 1 }).await);
        }

        let mut postgres = None;
        if backends.iter().any(|backend| backend.is_postgres()) {
            postgres = Some(Postgres::start_reference());
        }

        let connection = |backend: Backend| match (&postgres, &cluster) {
            (Some(postgres), _) if backend.is_postgres() => postgres.connection("postgres"),
            (_, cluster) => cluster.as_ref().expect("a cluster runs").nodes()[0].connection(),
        };
        let mut sessions = Vec::new();
        for &backend in backends {
            let options = format!("options='{LIMIT} {}'", backend.connection_options());
            sessions.push((backend, Engine::connect(format!("{} {options}", connection(backend))).await?));
        }
        let encoder = Encoder::connect(&connection(*backends.first().context("there is no backend")?)).await?;

        let definitions = String::from_iter(SMALL_TABLES.iter().map(|table| table.create()));
        for script in [definitions, large_table_script()] {
            execute_on_each_server(&mut sessions, &script).await?;
        }
        if let Some(cluster) = &cluster {
            cut_into_regions(cluster, is_distributed).await?;
        }
        Ok(Sessions { sessions, encoder, statement_count: 0, _postgres: postgres, _cluster: cluster })
    }

    /// Replaces the rows of `tables` on all servers.
    pub async fn fill(&mut self, tables: &[Table]) -> Result<()> {
        for table in tables {
            execute_on_each_server(&mut self.sessions, &table.fill()).await?;
        }
        Ok(())
    }

    /// Runs `statement`, and returns its answer.
    pub async fn answer(&mut self, backend: Backend, statement: &Statement) -> Answer {
        // The comment makes the text unique, so that no plan of other statistics is reused.
        self.statement_count += 1;
        let lines = statement.lines(&format!(" /* {} */", self.statement_count));
        let mut answers = self.run(backend, &lines).await;

        // The statement of a write follows BEGIN. A lost connection ends the answers early.
        let at = usize::from(statement.is_write).min(answers.len() - 1);
        answers.swap_remove(at)
    }

    /// Returns the lines of the plan of `statement`.
    pub async fn plan(&mut self, backend: Backend, statement: &Statement) -> Vec<String> {
        let explain = Line::simple(format!("EXPLAIN (COSTS OFF) {}", statement.tree.sql(0)));
        match self.run(backend, &[explain]).await.pop() {
            Some(Answer::Rows(_, rows)) => rows.into_iter().flatten().flatten().collect(),
            _ => Vec::new(),
        }
    }

    async fn run(&mut self, backend: Backend, lines: &[Line]) -> Vec<Answer> {
        let session = self.sessions.iter_mut().find(|(candidate, _)| *candidate == backend);
        let (_, engine) = session.expect("the run has this backend");
        engine.run(lines, &self.encoder).await
    }
}

async fn execute_on_each_server(sessions: &mut [(Backend, Engine)], script: &str) -> Result<()> {
    for is_postgres in [true, false] {
        if let Some((_, engine)) = sessions.iter_mut().find(|(backend, _)| backend.is_postgres() == is_postgres) {
            // One by one, because ANALYZE must see committed rows.
            for statement in script.split_inclusive(';').filter(|statement| !statement.trim().is_empty()) {
                engine.execute(statement).await?;
            }
        }
    }
    Ok(())
}

async fn cut_into_regions(cluster: &Cluster, is_distributed: bool) -> Result<()> {
    let split_tables = Vec::from_iter(SMALL_TABLES.iter().filter(|table| !table.borders.is_empty()));
    for table in &split_tables {
        distribution::split(cluster, table.name, table.borders).await?;
    }
    if !is_distributed {
        return Ok(());
    }

    distribution::prepare(cluster).await?;
    distribution::deal_out_leaders(cluster, &Vec::from_iter(split_tables.iter().map(|table| table.name))).await
}
