//! Runs test programs on one worker's own PostgreSQL database and FlareDB process, and compares the runs.

use anyhow::{Result, ensure};

use super::{
    compare::{Comparison, Symptom, Verdict, common_prefix},
    refusal::{missing_feature, with_refusals},
    server::{Server, Trace, Variant},
    step::Step,
};
use crate::{cluster::Cluster, lock_waits::Dialect, postgres::Postgres};

/// The number of test programs after which FlareDB is restarted, so that leftovers of dropped databases do not slow
/// later programs.
const RUNS_PER_PROCESS: usize = 200;

const VARIANTS: [Variant; 6] = [
    Variant { sort_key: "id", disabled_methods: &["indexscan", "hashjoin", "mergejoin", "hashagg"] },
    Variant { sort_key: "-id", disabled_methods: &["indexscan", "hashjoin", "mergejoin"] },
    Variant { sort_key: "id", disabled_methods: &["seqscan", "bitmapscan", "nestloop", "hashjoin"] },
    Variant { sort_key: "n", disabled_methods: &["indexscan", "nestloop", "mergejoin"] },
    Variant { sort_key: "u", disabled_methods: &["seqscan", "bitmapscan", "hashjoin", "mergejoin"] },
    Variant { sort_key: "ref", disabled_methods: &["indexscan"] },
];

/// Runs programs on its own PostgreSQL database and its own FlareDB process.
pub struct Tester {
    postgres: Server,
    flaredb: Option<(Server, Cluster)>,
    runs: usize,
}

impl Tester {
    /// Creates a tester with its own PostgreSQL database. Its FlareDB process is started when the first program runs.
    pub async fn new(postgres: &Postgres, worker: usize) -> Result<Tester> {
        let database = format!("program{worker}");
        postgres.connect().await?.batch_execute(&format!("CREATE DATABASE {database}")).await?;
        let postgres = Server::connect(Dialect::Postgres, &postgres.connection(&database)).await?;
        Ok(Tester { postgres, flaredb: None, runs: 0 })
    }

    /// Runs a program on PostgreSQL alone.
    pub async fn reference(&mut self, program: &[Step]) -> Result<Trace> {
        let trace = self.postgres.run(program, None, None).await?;
        ensure!(!trace.is_broken(), "PostgreSQL did not finish the program: {:?}", trace.events.last());
        Ok(trace)
    }

    /// Runs a program on FlareDB, and returns that run together with `postgres`, the program's earlier run on
    /// PostgreSQL (see [`Tester::reference`]).
    pub async fn compare(
        &mut self,
        program: &[Step],
        mut postgres: Trace,
        checks_integrity: bool,
    ) -> Result<Comparison> {
        self.runs += 1;
        let (mut server, cluster) = match self.flaredb.take().filter(|_| !self.runs.is_multiple_of(RUNS_PER_PROCESS)) {
            Some(running) => running,
            None => {
                let cluster = Cluster::start_ready(1).await;
                (Server::connect(Dialect::FlareDb, &cluster.nodes()[0].connection()).await?, cluster)
            }
        };

        let flaredb = server.run(program, Some(&postgres), None).await?;
        let mut corruption = None;
        if !flaredb.is_broken() {
            if checks_integrity {
                corruption = server.check_integrity(&flaredb).await;
            }
            self.flaredb = Some((server, cluster));
        }

        if (0..program.len()).any(|step| missing_feature(flaredb.answer(step)).is_some()) {
            postgres = self.postgres.run(&with_refusals(program, &flaredb), Some(&postgres), None).await?;
        }
        Ok(Comparison { postgres, flaredb, corruption })
    }

    /// Returns the comparison's verdict, or `Unspecified` if PostgreSQL agrees with FlareDB under another plan or row
    /// order.
    pub async fn verdict(&mut self, program: &[Step], comparison: &Comparison) -> Result<Verdict> {
        let verdict = comparison.verdict();
        if let Verdict::Different(Symptom::Rows | Symptom::Contents | Symptom::Outcome(..), step) = verdict {
            let Comparison { postgres, flaredb, .. } = comparison;
            let program = with_refusals(program, flaredb);
            for variant in VARIANTS {
                let other = self.postgres.run(&program, Some(postgres), Some(variant)).await?;
                if common_prefix(&other, flaredb) > common_prefix(postgres, flaredb) {
                    return Ok(Verdict::Unspecified("the plan, or the order in which a statement visits rows", step));
                }
            }
        }
        Ok(verdict)
    }

    /// Returns whether the mismatch can be explained by row order. That is the case if PostgreSQL, with another plan or
    /// row order, first deviates from its own run at the same point as FlareDB did.
    pub async fn depends_on_order(&mut self, program: &[Step], comparison: &Comparison) -> Result<bool> {
        let Comparison { postgres, flaredb, .. } = comparison;
        let program = with_refusals(program, flaredb);
        for variant in VARIANTS {
            let other = self.postgres.run(&program, Some(postgres), Some(variant)).await?;
            if common_prefix(&other, postgres) == common_prefix(postgres, flaredb) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
