//! Starts the servers: one PostgreSQL, and a FlareDB cluster for each worker.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use futures::future::try_join_all;

use super::{
    distribution,
    engine::Engine,
    kind::OWN_TYPES,
    pair::ServerPair,
    report::Report,
    run::{Settings, Work},
    schema::Schema,
    script,
    wire::Encoder,
};
use crate::{cluster::Cluster, postgres::Postgres};

/// The server that is compared with PostgreSQL.
#[derive(Clone, Copy, Debug)]
pub enum Subject {
    /// One FlareDB node, with the setting `flaredb.columnar` set to this value.
    FlareDb(&'static str),
    /// Three FlareDB nodes that each lead a part of the generated tables, with distributed plans forced.
    Distributed,
    /// A second PostgreSQL with different planner settings, as a control. Any difference then shows a bug in the
    /// generator: a statement whose answer is not deterministic.
    Control,
}

/// The planner settings for a control run, in which a second PostgreSQL with different plans takes FlareDB's place.
pub const OTHER_PLANS: &str = "-c enable_hashjoin=off -c enable_hashagg=off -c enable_indexscan=off \
                               -c enable_bitmapscan=off -c enable_mergejoin=off -c enable_material=off -c jit=off \
                               -c plan_cache_mode=force_generic_plan";

/// The statement timeout of both servers. Without it, a statement would keep running after the client has given up.
pub const LIMIT: &str = "-c statement_timeout=20s";

struct Servers {
    postgres: Postgres,
    clusters: Vec<Arc<Cluster>>,
}

impl Servers {
    async fn start(subject: Subject, workers: usize) -> Servers {
        let launch = |nodes| Vec::from_iter((0..workers).map(|_| Arc::new(Cluster::launch(nodes))));
        let clusters = match subject {
            Subject::FlareDb(_) => launch(1),
            Subject::Distributed => launch(distribution::NODES),
            Subject::Control => Vec::new(),
        };
        let postgres = Postgres::start_reference();
        for cluster in &clusters {
            cluster.wait_ready().await;
        }
        Servers { postgres, clusters }
    }

    async fn pair(&self, subject: Subject, worker: usize) -> Result<ServerPair> {
        let client = self.postgres.connect().await?;
        let [ours, other] = ["w", "o"].map(|name| format!("{name}{worker}"));
        for database in [&ours, &other] {
            client.batch_execute(&format!("CREATE DATABASE {database}")).await?;
        }

        let connection = self.postgres.connection(&ours);
        let other = self.postgres.connection(&other);
        let worker_connection = || self.clusters[worker].nodes()[0].connection();
        let (second, options) = match subject {
            Subject::FlareDb(columnar) => (worker_connection(), format!("-c flaredb.columnar={columnar}")),
            Subject::Distributed => (worker_connection(), distribution::OPTIONS.to_owned()),
            Subject::Control => (other, OTHER_PLANS.to_owned()),
        };

        let cluster = matches!(subject, Subject::Distributed).then(|| Arc::clone(&self.clusters[worker]));
        if let Some(cluster) = &cluster {
            distribution::prepare(cluster).await?;
        }

        let encoder = Encoder::connect(&connection).await?;
        let flaredb = Engine::connect(format!("{second} options='{LIMIT} {options}'")).await?;
        let postgres = Engine::connect(format!("{connection} options='{LIMIT}'")).await?;
        let is_control = matches!(subject, Subject::Control);
        let mut pair = ServerPair { postgres, flaredb, encoder, cases: 0, is_control, cluster };
        pair.execute(OWN_TYPES).await?;
        Ok(pair)
    }
}

/// Compares random statements. Calls `on_finding` with each new difference as soon as it is found.
pub async fn compare_random(
    settings: &Settings,
    subject: Subject,
    workers: usize,
    on_finding: &(dyn Fn(&str) + Sync),
) -> Result<Report> {
    let servers = Servers::start(subject, workers).await;
    let work = Work::new(settings, on_finding);

    let tasks = (0..workers).map(|worker| {
        let servers = &servers;
        let work = &work;
        async move {
            let mut pair = servers.pair(subject, worker).await?;
            work.take_part(&mut pair).await
        }
    });
    try_join_all(tasks).await?;
    Ok(work.report())
}

/// Runs the scripts in `text`, one per paragraph. Returns those that differ in any way, with both answers.
pub async fn compare_scripts(text: &str, subject: Subject) -> Result<Vec<String>> {
    let servers = Servers::start(subject, 1).await;
    let mut pair = servers.pair(subject, 0).await?;
    let mut differ = Vec::new();
    for paragraph in text.split("\n\n") {
        let lines = script::parse(paragraph).map_err(anyhow::Error::msg)?;
        pair.execute(&Schema::drop_script()).await.context("tables are dropped")?;
        let judgement = pair.compare(lines).await;
        if let Some(class) = &judgement.class {
            differ.push(format!("-- {class}\n{judgement}"));
        }
    }
    Ok(differ)
}
