//! The list-append workload through SQL, at REPEATABLE READ and SERIALIZABLE. Its history is checked for dependency
//! cycles, as that of [`crate::workload::append`] is.
//!
//! ```text
//!   list (id, code, items)     `code` equals `id`, and has a unique index
//!   owner (id)                 the parent of each entry
//!   entry (value, owner)       written with some appends, so that their commits span regions and rely on a row lock
//! ```
//!
//! Most statements read one list and append to another. They run speculatively where the leaders are on other nodes.

use std::time::Duration;

use bytes::Bytes;
use catalog::error::SqlError;
use isolation_checker::{FORMAT, Guarantee, Header, History, Level, Operation, Outcome, Transaction};
use parking_lot::Mutex;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{Connection, FIRST_STORAGE_ID, SessionActions, SqlClient, connection::is_commit_unknown};
use crate::{runtime::World, workload::SessionEnvironment};

/// The number of lists that [`CREATE`] inserts. They are enough for the planner to read them by key.
const LISTS: u64 = 200;
/// The number of lists in use at a time. It is small, so that transactions conflict.
const LISTS_IN_USE: u64 = 6;
/// After this many attempted appends, the oldest list in use gives way to a new one. The history stores each read in
/// full, so lists must stay short.
const APPENDS_PER_LIST: u64 = 30;
/// The maximum pause after a statement in a block. The pauses make transactions overlap.
const THOUGHT_MAX: Duration = Duration::from_millis(40);

const CREATE: [&str; 5] = [
    "CREATE TABLE IF NOT EXISTS list (id bigint PRIMARY KEY, code bigint NOT NULL UNIQUE, items bigint[] NOT NULL)",
    "CREATE TABLE IF NOT EXISTS owner (id bigint PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS entry (value bigint PRIMARY KEY, owner bigint NOT NULL REFERENCES owner)",
    "INSERT INTO list SELECT n, n, '{}' FROM generate_series(0, 199) n ON CONFLICT DO NOTHING",
    "INSERT INTO owner VALUES (0) ON CONFLICT DO NOTHING",
];

/// Returns the items of the list `$1`.
const READ: &str = "SELECT unnest(items) FROM list WHERE id = $1";
/// Appends `$2` to the list `$1`.
const APPEND: &str = "UPDATE list SET items = items || $2::bigint WHERE code = $1";
/// Statements that append `$2` to the list `$1`, and return the items of the list `$3`.
const READ_AND_APPEND: [&str; 2] = [
    "WITH appended AS (UPDATE list SET items = items || $2::bigint WHERE id = $1)
     SELECT unnest(items) FROM list WHERE code = $3",
    "WITH appended AS (UPDATE list SET items = items || $2::bigint WHERE code = $1),
          entered AS (INSERT INTO entry VALUES ($2, 0))
     SELECT unnest(items) FROM list WHERE id = $3",
];

/// The list-append workload through SQL, at SERIALIZABLE or else at REPEATABLE READ.
#[derive(Default)]
pub struct Lists<const IS_SERIALIZABLE: bool> {
    state: Mutex<WorkloadState>,
}

#[derive(Default)]
struct WorkloadState {
    /// The last value that a session has tried to append.
    last_value: u64,
    transactions: Vec<Transaction>,
}

/// One statement of a transaction.
struct Statement {
    text: &'static str,
    parameters: Vec<i64>,
    /// The list whose items the statement returns.
    read_list: Option<u64>,
    /// The list to which the statement appends, and the value.
    append: Option<(u64, u64)>,
}

impl Statement {
    /// Runs the statement, and adds its operations. A statement that fails may have appended all the same.
    async fn run(&self, connection: &mut Connection, operations: &mut Vec<Operation>) -> Result<(), SqlError> {
        let answer = connection.run(self.text, &self.parameters).await;
        if let (Some(list), Ok(answer)) = (self.read_list, &answer) {
            operations.push(Operation::List(list, answer.rows.iter().map(|row| row[0] as u64).collect()));
        }
        operations.extend(self.append.map(|(list, value)| Operation::Append(list, value)));
        answer.map(drop)
    }
}

fn now_ns(world: &World) -> u64 {
    world.now().as_nanos() as u64
}

impl<const IS_SERIALIZABLE: bool> Lists<IS_SERIALIZABLE> {
    const LEVEL: Level = if IS_SERIALIZABLE { Level::Strict } else { Level::RepeatableRead };
    const SET_LEVEL: &'static str = if IS_SERIALIZABLE {
        "SET default_transaction_isolation = 'serializable'"
    } else {
        "SET default_transaction_isolation = 'repeatable read'"
    };

    fn random_statement(&self, rng: &mut ChaCha8Rng) -> Statement {
        let mut state = self.state.lock();
        let first_list = (state.last_value / APPENDS_PER_LIST).min(LISTS - LISTS_IN_USE);
        let read_list = first_list + rng.random_range(0..LISTS_IN_USE);
        if rng.random_bool(0.25) {
            return Statement {
                text: READ,
                parameters: vec![read_list as i64],
                read_list: Some(read_list),
                append: None,
            };
        }

        state.last_value += 1;
        let list = first_list + rng.random_range(0..LISTS_IN_USE);
        let append = Some((list, state.last_value));
        let mut parameters = vec![list as i64, state.last_value as i64];
        if rng.random_bool(0.2) {
            return Statement { text: APPEND, parameters, read_list: None, append };
        }

        parameters.push(read_list as i64);
        let text = READ_AND_APPEND[rng.random_range(0..READ_AND_APPEND.len())];
        Statement { text, parameters, read_list: Some(read_list), append }
    }

    /// Adds a transaction of unknown outcome to the history, with a session of its own. Returns its position.
    fn record(&self, invoked_ns: u64, operations: Vec<Operation>) -> usize {
        let transactions = &mut self.state.lock().transactions;
        let position = transactions.len();
        let session = position as u64;
        let outcome = Outcome::Unknown;
        transactions.push(Transaction { session, invoked_ns, returned_ns: invoked_ns, outcome, operations });
        position
    }

    fn record_outcome(&self, position: usize, result: &Result<(), SqlError>, world: &World) {
        let transaction = &mut self.state.lock().transactions[position];
        transaction.returned_ns = now_ns(world);
        transaction.outcome = match result {
            Ok(()) => Outcome::Ok,
            Err(error) if is_commit_unknown(error) => Outcome::Unknown,
            Err(_) => Outcome::Fail,
        };
    }

    async fn run_single_statement(
        &self,
        connection: &mut Connection,
        environment: &mut SessionEnvironment,
    ) -> Result<(), SqlError> {
        // The append is recorded first, because the node may crash after the commit.
        let statement = self.random_statement(&mut environment.rng);
        let append = statement.append.map(|(list, value)| Operation::Append(list, value));
        let position = self.record(now_ns(&environment.world), Vec::from_iter(append));

        let mut operations = Vec::new();
        let result = statement.run(connection, &mut operations).await;
        self.state.lock().transactions[position].operations = operations;
        self.record_outcome(position, &result, &environment.world);
        result
    }

    async fn run_block(
        &self,
        connection: &mut Connection,
        environment: &mut SessionEnvironment,
    ) -> Result<(), SqlError> {
        let invoked_ns = now_ns(&environment.world);
        let mut operations = Vec::new();
        connection.query("BEGIN").await?;
        for _ in 0..environment.rng.random_range(1..=3) {
            let statement = self.random_statement(&mut environment.rng);
            if let Err(error) = statement.run(connection, &mut operations).await {
                connection.give_up().await;
                return Err(error);
            }

            let think_time = environment.rng.random_range(Duration::ZERO..THOUGHT_MAX);
            environment.world.sleep(environment.owner, think_time).await;
        }

        let position = self.record(invoked_ns, operations);
        let result = connection.commit().await;
        self.record_outcome(position, &result, &environment.world);
        result
    }
}

impl<const IS_SERIALIZABLE: bool> SessionActions for Lists<IS_SERIALIZABLE> {
    const PAUSE_MAX: Duration = Duration::from_millis(200);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        for statement in CREATE {
            client.connection()?.query(statement).await?;
        }
        Ok(())
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let connection = client.connection()?;
        connection.query(Self::SET_LEVEL).await?;
        if environment.rng.random_bool(0.4) {
            self.run_single_statement(connection, environment).await.map(|()| "single statements on lists")
        } else {
            self.run_block(connection, environment).await.map(|()| "blocks on lists")
        }
    }

    fn refusal(error: &SqlError) -> &'static str {
        match error {
            _ if is_commit_unknown(error) => "commits of unknown outcome",
            _ if error.is_retryable() => "transactions on lists in conflict",
            _ => "transactions on lists refused",
        }
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Bytes {
        super::row_key(FIRST_STORAGE_ID + rng.random_range(0..3), rng.random_range(0..4 * LISTS_IN_USE) as i64)
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        // A final read of all lists, at the workload's level: every acknowledged append must still be there.
        let connection = client.connection()?;
        connection.query(Self::SET_LEVEL).await?;
        let invoked_ns = now_ns(world);
        let rows = connection.query("SELECT id, unnest(items) FROM list").await?.rows;
        let items_of = |list: u64| rows.iter().filter(|row| row[0] as u64 == list).map(|row| row[1] as u64).collect();
        let position = self.record(invoked_ns, (0..LISTS).map(|list| Operation::List(list, items_of(list))).collect());
        self.record_outcome(position, &Ok(()), world);

        let transactions = self.state.lock().transactions.clone();
        world.count("transactions judged", transactions.len() as u64);
        let header = Header {
            format: FORMAT,
            workload: isolation_checker::Workload::Append,
            level: Self::LEVEL,
            accounts: None,
        };
        Ok(match isolation_checker::check(&History { header, transactions }, Guarantee::in_real_time(Self::LEVEL)) {
            Ok(verdict) if verdict.is_valid() => Ok(()),
            Ok(verdict) => Err(verdict.to_string()),
            Err(malformed) => Err(malformed.to_string()),
        })
    }
}
