//! The branch workload: a busy database is branched, and each branch must behave like an eager copy.
//!
//! ```text
//!   parent   ── writes ──┬── T ── writes ──►    each database has its own model (`model`)
//!                        │ all rows at T
//!   branch               └──────► writes ──►    the rows at T are the start of the branch's model
//! ```
//!
//! Writes, reads and violations of constraints (`statements`) go to all databases, mostly to the newest branch. Each
//! write has an amount of its own, so a version from another database is noticed. No statement reads a whole branch,
//! and fills are short, so the gateways keep meeting gaps. GC keeps nothing but what the branches hold back.
//!
//! For some of the time the disks have no room for fills, so that reads go through to the parent's snapshot, and writes
//! fill single keys. The GC safe point passes the branches meanwhile.
//!
//! In some seeds the fill job runs among the faults. At the end it must fill all branches and release their service
//! safe points. Then every database must equal its model.
//!
//! Vector indexes are left out, because the simulated stores do not build graphs.

mod model;
mod statements;

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use catalog::{
    database::TableOrigin,
    error::{SqlError, SqlResult},
};
use parking_lot::Mutex;
use proto::keyspace::{SQL_KEYSPACE, index_range};
use rand::{RngExt, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use self::{
    model::{Model, Read},
    statements::{IDS, Statement},
};
use super::{Answer, Connection, SessionActions, SqlClient, connection::is_commit_unknown};
use crate::{
    runtime::{Owner, World},
    workload::SessionEnvironment,
};

/// The number of the database that is branched. The branches have the following numbers.
const PARENT: usize = 0;
/// The number of branches from which no more are created.
const BRANCHES_MAX: usize = 4;
/// The time between two attempts to create a branch.
const BRANCH_INTERVAL: Duration = Duration::from_secs(4);
/// The values of `flaredb.branch_fill_delay` during the faults. Each seed has one of them.
const FILL_DELAYS: [&str; 4] = ["-1", "-1", "1s", "5s"];
/// The maximum time that a writer's transaction stays open.
const THINK_MAX: Duration = Duration::from_millis(200);
/// The time limit for the last fills and releases. If a gateway dies between the two, the release waits for a sweep.
const FILL_LIMIT: Duration = gateway::garbage::SWEEP_PAUSE.saturating_add(Duration::from_secs(40));
/// The pause between two checks whether the branches are filled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

const PARENT_WRITES: &str = "rows written in the parent";
const UNFILLED_WRITES: &str = "rows written in unfilled branches";
const FILLED_WRITES: &str = "rows written in filled branches";

/// The parent, or a branch whose CREATE DATABASE was sent.
struct Database {
    model: Model,
    /// Whether the database is known to have been committed.
    must_exist: bool,
}

struct WorkloadState {
    /// By number.
    databases: Vec<Database>,
    /// The amount of the last write in any database.
    last_amount: i64,
    /// When the next branch is due.
    next_branch_at: Duration,
    /// The tables with an origin, at whose keys regions are split.
    origins: Vec<TableOrigin>,
}

/// The branch workload.
pub struct BranchWorkload(Mutex<WorkloadState>);

impl Default for BranchWorkload {
    fn default() -> Self {
        let parent = Database { model: Model::new(IDS, &IDS.map(|id| (id, id)).collect()), must_exist: true };
        BranchWorkload(Mutex::new(WorkloadState {
            databases: vec![parent],
            last_amount: IDS.end,
            next_branch_at: Duration::ZERO,
            origins: Vec::new(),
        }))
    }
}

fn database_name(database: usize) -> String {
    if database == PARENT { "postgres".to_owned() } else { format!("branch{database}") }
}

/// Returns the record of a database, if the client's gateway knows it.
fn known_record(client: &SqlClient, database: usize) -> Option<catalog::Database> {
    client.gateway().known_catalog().database(&database_name(database)).ok()
}

/// Fails the run, because `sql` has given a wrong result in `database`.
fn fail(world: &World, database: usize, sql: &str, reason: &str) {
    world.fail(format!("wrong result in {}: {reason}: {sql}", database_name(database)));
}

/// Runs a statement in the transaction that `begin` opens, and commits after `think`.
async fn run_in_block(
    connection: &mut Connection,
    begin: &str,
    (sql, parameters): &Statement,
    think: impl Future<Output = ()>,
) -> SqlResult<Answer> {
    let answer = match connection.query(begin).await {
        Ok(_) => connection.run(sql, parameters).await,
        Err(error) => Err(error),
    };
    if answer.is_err() {
        connection.give_up().await;
        return answer;
    }

    think.await;
    connection.commit().await.and(answer)
}

/// Runs a statement that a constraint must refuse.
async fn violate_constraint(
    client: &mut SqlClient,
    environment: &mut SessionEnvironment,
    database: usize,
) -> SqlResult<&'static str> {
    let ((sql, parameters), expected) = statements::random_violation(&mut environment.rng);
    match client.connection_to(&database_name(database))?.run(sql, &parameters).await {
        Ok(answer) => {
            let reason = format!("{parameters:?} gave {}, and not {}", answer.tag, expected.0);
            fail(&environment.world, database, sql, &reason);
        }
        Err(error) if error.sqlstate == expected => {}
        Err(error) => return Err(error),
    }
    Ok(if database == PARENT { "violations refused in the parent" } else { "violations refused in branches" })
}

/// Counts the rows that every snapshot of a branch has, at the nearest replicas.
async fn read_nearby(
    client: &mut SqlClient,
    environment: &mut SessionEnvironment,
    branch: usize,
) -> SqlResult<&'static str> {
    let Range { start, end } = statements::random_range(&mut environment.rng);
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL flaredb.read_from = 'nearest'";
    let statement = (statements::COUNT_PERMANENT, vec![start, end]);
    let rows = run_in_block(client.connection_to(&database_name(branch))?, begin, &statement, async {}).await?.rows;

    if rows != [[(end - start) / 2]] {
        fail(&environment.world, branch, statement.0, &format!("{start}..{end} has {rows:?} nearby"));
    }
    Ok("branches read nearby")
}

/// Waits until no branch has an origin or a service safe point. Returns what is left if that takes too long.
async fn wait_for_fills(gateway: &gateway::Gateway, world: &World) -> SqlResult<Option<String>> {
    let deadline = world.now() + FILL_LIMIT;
    loop {
        let databases = Vec::from_iter(gateway.known_catalog().databases());
        let points = gateway.client().service_safe_points().await?;

        // The safe point of a failed CREATE DATABASE belongs to no database, and stays for longer than a run.
        let has_point = |database: &catalog::Database| {
            points.iter().any(|point| point.service == format!("branch-{}", database.unique_id()))
        };
        world.count("safe points of branches awaited", u64::from(databases.iter().any(has_point)));

        match databases.iter().find(|database| database.origin.is_some() || has_point(database)) {
            None => return Ok(None),
            Some(branch) if world.now() > deadline => {
                return Ok(Some(format!("{} keeps its origin {:?} or one of {points:?}", branch.name, branch.origin)));
            }
            Some(_) => {}
        }
        world.sleep(Owner::Harness, POLL_INTERVAL).await;
    }
}

impl BranchWorkload {
    fn begin_read(&self, database: usize, ids: Range<i64>) -> Read {
        self.0.lock().databases[database].model.begin_read(ids)
    }

    fn check_rows(&self, database: usize, read: &Read, answer: &Answer) -> Result<(), String> {
        self.0.lock().databases[database].model.check_rows(read, &answer.rows)
    }

    /// Returns the numbers of the branches that the client's gateway knows, and notes their origins.
    fn known_branches(&self, client: &SqlClient) -> Vec<usize> {
        let mut state = self.0.lock();
        let mut branches = Vec::new();
        for branch in PARENT + 1..state.databases.len() {
            let Some(record) = known_record(client, branch) else { continue };
            branches.push(branch);
            for table in record.origin.into_iter().flat_map(|origin| origin.tables) {
                if !state.origins.contains(&table) {
                    state.origins.push(table);
                }
            }
        }
        branches
    }

    /// Returns whether the caller is to create the next branch.
    fn claim_branch(&self, now: Duration) -> bool {
        let mut state = self.0.lock();
        let is_due = now >= state.next_branch_at;
        if is_due {
            state.next_branch_at = now + BRANCH_INTERVAL;
        }
        is_due
    }

    /// Copies the parent's rows into a new model, and creates a branch at the same timestamp.
    async fn create_branch(&self, client: &mut SqlClient) -> SqlResult<&'static str> {
        let read = self.begin_read(PARENT, IDS);
        // The open transaction keeps GC from passing the timestamp before the branch holds it.
        let kv_client = client.kv().clone();
        let snapshot = kv_client.begin().await?;
        let as_of = format!("AS OF SYSTEM TIME '{}'", snapshot.start_ts());

        let begin = format!("BEGIN {as_of}");
        let statement = (statements::SELECT_ALL, Vec::new());
        let answer = run_in_block(client.connection()?, &begin, &statement, async {}).await?;
        if let Err(reason) = self.check_rows(PARENT, &read, &answer) {
            fail(client.world(), PARENT, &begin, &reason);
        }
        let amounts = BTreeMap::from_iter(answer.rows.iter().map(|row| (row[0], row[1])));

        // The model precedes the statement, because the branch may be committed although its creator gets no answer.
        let branch = {
            let mut state = self.0.lock();
            state.databases.push(Database { model: Model::new(IDS, &amounts), must_exist: false });
            state.databases.len() - 1
        };
        let create = format!("CREATE DATABASE {} TEMPLATE {} {as_of}", database_name(branch), database_name(PARENT));
        client.connection()?.query(&create).await?;
        drop(snapshot);

        self.0.lock().databases[branch].must_exist = true;
        Ok("branches of a busy parent")
    }

    async fn write(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
        database: usize,
    ) -> SqlResult<&'static str> {
        let is_unfilled = known_record(client, database).is_some_and(|record| record.origin.is_some());
        let connection = client.connection_to(&database_name(database))?;
        let id = statements::random_member(&mut environment.rng);
        let statement = {
            let mut state = self.0.lock();
            let Some(before) = state.databases[database].model.settled_version(id) else { return Ok("idle") };
            state.last_amount += 1;
            let (statement, after) = statements::random_write(&mut environment.rng, id, before, state.last_amount);
            state.databases[database].model.begin_write(id, after);
            statement
        };

        let begins = ["BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ", "BEGIN ISOLATION LEVEL SERIALIZABLE"];
        let begin = begins.get(environment.rng.random_range(0..2 * begins.len())).copied();
        let result = if let Some(begin) = begin {
            let think_time = environment.rng.random_range(Duration::ZERO..THINK_MAX);
            run_in_block(connection, begin, &statement, environment.world.sleep(environment.owner, think_time)).await
        } else {
            connection.run(statement.0, &statement.1).await
        };
        if !result.as_ref().is_err_and(is_commit_unknown) {
            self.0.lock().databases[database].model.end_write(id, result.is_ok());
        }

        let answer = result?;
        if answer.changed() != 1 {
            let reason = format!("the write of row {id} gave {}", answer.tag);
            fail(&environment.world, database, statement.0, &reason);
        }
        Ok(match database {
            PARENT => PARENT_WRITES,
            _ if is_unfilled => UNFILLED_WRITES,
            _ => FILLED_WRITES,
        })
    }

    /// Runs a query for the rows `ids`, and compares them with the model.
    async fn read(
        &self,
        client: &mut SqlClient,
        database: usize,
        ((sql, parameters), ids): (Statement, Range<i64>),
    ) -> SqlResult<&'static str> {
        let read = self.begin_read(database, ids);
        let answer = client.connection_to(&database_name(database))?.run(sql, &parameters).await?;
        if let Err(reason) = self.check_rows(database, &read, &answer) {
            fail(client.world(), database, sql, &reason);
        }

        if let Some(origin) = known_record(client, database).and_then(|record| record.origin) {
            let lacks_room = client.kv().room_for_copies().await? == 0;
            let is_passed = client.kv().gc_status().await?.collect_below > origin.ts;
            client.world().count("reads of branches without room", u64::from(lacks_room));
            client.world().count("reads of branches below the safe point", u64::from(is_passed));
        }
        Ok(if database == PARENT { "rows read in the parent" } else { "rows read in branches" })
    }

    /// Aggregates the rows `ids`, and compares the totals with the model.
    async fn report(&self, client: &mut SqlClient, database: usize, ids: Range<i64>) -> SqlResult<&'static str> {
        let parameters = [ids.start, ids.end];
        let read = self.begin_read(database, ids);
        let rows = client.connection_to(&database_name(database))?.run(statements::TOTALS, &parameters).await?.rows;

        let verdict = self.0.lock().databases[database].model.check_totals(&read, rows[0][0], rows[0][1]);
        if let Err(reason) = verdict {
            fail(client.world(), database, statements::TOTALS, &reason);
        }
        Ok(if database == PARENT { "reports on the parent" } else { "reports on branches" })
    }

    async fn run_random_action(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> SqlResult<&'static str> {
        let branches = self.known_branches(client);
        if branches.len() < BRANCHES_MAX && self.claim_branch(environment.world.now()) {
            return self.create_branch(client).await;
        }

        let branch = match environment.rng.random_range(0..10) {
            0..3 => None,
            3..5 => branches.choose(&mut environment.rng),
            _ => branches.last(),
        };
        let database = branch.copied().unwrap_or(PARENT);

        match environment.rng.random_range(0..20) {
            0..5 => self.read(client, database, statements::random_query(&mut environment.rng)).await,
            5 => self.report(client, database, statements::random_range(&mut environment.rng)).await,
            6..9 => violate_constraint(client, environment, database).await,
            9 if database != PARENT => read_nearby(client, environment, database).await,
            _ => self.write(client, environment, database).await,
        }
    }
}

impl SessionActions for BranchWorkload {
    const PAUSE_MAX: Duration = Duration::from_millis(300);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        let delay = FILL_DELAYS[client.world().rng("fill delay").random_range(0..FILL_DELAYS.len())];
        client.connection()?.query(&format!("ALTER SYSTEM SET flaredb.branch_fill_delay = '{delay}'")).await?;
        for statement in statements::CREATE {
            client.connection()?.query(statement).await?;
        }

        // The first branch precedes the faults, so that every seed has one.
        self.create_branch(client).await?;
        self.0.lock().next_branch_at = client.world().now() + BRANCH_INTERVAL / 2;
        Ok(())
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let result = self.run_random_action(client, environment).await;

        // No fault of the cluster explains an error about the data, a constraint or the schema.
        if let Err(error) = &result
            && matches!(&error.sqlstate.0[..2], "0A" | "21" | "22" | "23" | "42" | "XX")
        {
            environment.world.fail(format!("wrong error: {error}: {:?}", error.detail));
        }
        result
    }

    fn refusal(error: &SqlError) -> &'static str {
        if is_commit_unknown(error) { "commits of unknown outcome" } else { "refused" }
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Bytes {
        let state = self.0.lock();
        let Some(table) = state.origins.choose(rng) else { return super::random_split_key(rng) };
        let storage_id = if rng.random_bool(0.7) { table.storage_id } else { table.source_storage_id };
        match table.indexes.choose(rng) {
            Some(index) if rng.random_bool(0.25) => index_range(SQL_KEYSPACE, storage_id, *index).start,
            _ => super::row_key(storage_id, rng.random_range(IDS)),
        }
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        let coverage = world.coverage();
        if coverage.get(PARENT_WRITES) == 0 || coverage.get(UNFILLED_WRITES) + coverage.get(FILLED_WRITES) == 0 {
            return Ok(Err("no progress: the parent or its branches took no write".to_owned()));
        }

        // The job comes before the reads, which would otherwise do its work.
        let must_exist = Vec::from_iter(self.0.lock().databases.iter().map(|database| database.must_exist));
        client.connection()?.query("ALTER SYSTEM SET flaredb.branch_fill_delay = '0'").await?;
        let gateway = Arc::clone(client.gateway());
        if let Some(left) = wait_for_fills(&gateway, world).await? {
            return Ok(Err(left));
        }

        for (database, must_exist) in must_exist.into_iter().enumerate() {
            if known_record(client, database).is_some() {
                self.read(client, database, ((statements::SELECT_ALL, Vec::new()), IDS)).await?;
                self.report(client, database, IDS).await?;
                world.count("databases judged", 1);
            } else if must_exist {
                return Ok(Err(format!("{} is missing", database_name(database))));
            }
        }
        Ok(Ok(()))
    }
}
