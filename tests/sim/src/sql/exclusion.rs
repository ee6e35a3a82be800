//! The exclusion workload: no snapshot may contain two bookings of one room that overlap.
//!
//! ```text
//!   booking (id, room, first, last)     EXCLUDE USING gist (room WITH =, int8range(first, last) WITH &&)
//! ```

use std::time::Duration;

use catalog::error::SqlError;
use rand::RngExt;

use super::{Connection, SessionActions, SqlClient, connection::is_commit_unknown};
use crate::{runtime::World, workload::SessionEnvironment};

/// The number of bookings, of rooms, and of the hours at which a booking may begin. Sessions often compete for an hour.
const BOOKINGS: i64 = 12;
const ROOMS: i64 = 2;
const HOURS: i64 = 20;
/// The maximum think time before a commit: long enough for a leader change.
const THOUGHT_MAX: Duration = Duration::from_millis(1500);

/// A range stands for the room, because comparing integers in a GiST index needs an extension.
const CREATE: &str =
    "CREATE TABLE IF NOT EXISTS booking (id bigint PRIMARY KEY, room bigint, first bigint, last bigint,
    EXCLUDE USING gist (int8range(room, room + 1) WITH =, int8range(first, last) WITH &&))";
const ADD: &str = "INSERT INTO booking VALUES ($1, $2, $3, $4)";
const ADD_IF_FREE: &str = "INSERT INTO booking VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING";
const MOVE: &str = "UPDATE booking SET room = $2, first = $3, last = $4 WHERE id = $1";
const REMOVE: &str = "DELETE FROM booking WHERE id = $1";
const SEEN: &str = "SELECT id, room, first, last FROM booking WHERE id >= $1 AND id < $2";

/// The exclusion workload.
#[derive(Default)]
pub struct ExclusionWorkload;

impl Connection {
    async fn begin_with_booking(&mut self, begin: &str, statement: &'static str, row: &[i64]) -> Result<(), SqlError> {
        self.query(begin).await?;
        self.run(statement, row).await.map(drop)
    }
}

/// Reads all bookings in one snapshot, and fails the run if two of them overlap.
async fn check_no_overlap(client: &mut SqlClient, world: &World) -> Result<(), SqlError> {
    let rows = client.connection()?.run(SEEN, &[0, BOOKINGS]).await?.rows;
    for (at, one) in rows.iter().enumerate() {
        if rows[..at].iter().any(|other| one[1] == other[1] && one[2] < other[3] && other[2] < one[3]) {
            world.fail(format!("two bookings overlap: (id, room, first, last) are {rows:?}"));
        }
    }
    Ok(())
}

impl SessionActions for ExclusionWorkload {
    const PAUSE_MAX: Duration = Duration::from_millis(120);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        client.connection()?.query(CREATE).await.map(|_| ())
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let [id, room, first, hours] = [BOOKINGS, ROOMS, HOURS, 3].map(|count| environment.rng.random_range(0..count));
        let row = [id, room, first, first + hours + 1];
        let statement = [ADD, ADD_IF_FREE, MOVE][environment.rng.random_range(0..3)];
        let begin = ["BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ", "BEGIN ISOLATION LEVEL SERIALIZABLE"];
        let begin = begin[environment.rng.random_range(0..3)];
        let action = environment.rng.random_range(0..10);
        let think_time = environment.rng.random_range(Duration::ZERO..THOUGHT_MAX);

        match action {
            0..2 => client.connection()?.run(statement, &row).await.map(|_| "bookings written"),
            2..4 => client.connection()?.run(REMOVE, &[id]).await.map(|_| "bookings removed"),
            4..8 => {
                let connection = client.connection()?;
                if let Err(error) = connection.begin_with_booking(begin, statement, &row).await {
                    connection.give_up().await;
                    return Err(error);
                }
                environment.world.sleep(environment.owner, think_time).await;
                connection.commit().await.map(|_| "bookings written in transactions")
            }
            _ => check_no_overlap(client, &environment.world).await.map(|()| "bookings seen"),
        }
    }

    fn refusal(error: &SqlError) -> &'static str {
        match error.sqlstate {
            catalog::error::SqlState::EXCLUSION_VIOLATION => "overlaps refused",
            catalog::error::SqlState::DEADLOCK_DETECTED => "deadlocks",
            _ if is_commit_unknown(error) => "commits of unknown outcome",
            _ if error.is_retryable() => "bookings in conflict",
            _ => "bookings refused",
        }
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        check_no_overlap(client, world).await.map(Ok)
    }
}
