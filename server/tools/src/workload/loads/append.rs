//! The list-append workload. Each list is one row, read by primary key, by a unique index, or by a range of that index.
//!
//! In the `glance` variant, half of the transactions are a single SELECT by key outside a transaction block. The others
//! read one list and append to another, which is usually in a different region.

use async_trait::async_trait;
use isolation_checker::Operation;
use parking_lot::Mutex;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio_postgres::Error;

use super::{super::session::TransactionAttempt, DISORDERLY, Load};

/// The number of lists in use at one time. It is small, to cause contention.
const IN_USE: usize = 6;
/// After this many appends a list is replaced by a new one.
const LENGTH_MAX: usize = 48;
/// The maximum number of steps in one transaction.
const STEPS_MAX: usize = 4;
/// The number of key ranges (stripes) that the lists are spread over. Consecutive lists get keys in different stripes,
/// so that they lie in several regions.
const STRIPES: i64 = 16;
const STRIPE: i64 = 1_000_000;

/// The name of a table of lists, and the SQL statements that access it.
struct TableStatements {
    name: &'static str,
    read_sql: &'static str,
    read_by_index: &'static str,
    read_range: &'static str,
    read_all: &'static str,
    append_sql: &'static str,
}

macro_rules! table {
    ($name:literal) => {
        TableStatements {
            name: $name,
            read_sql: concat!("SELECT list FROM ", $name, " WHERE k = $1"),
            read_by_index: concat!("SELECT list FROM ", $name, " WHERE n = $1"),
            read_range: concat!("SELECT n, list FROM ", $name, " WHERE n >= $1 AND n <= $2"),
            read_all: concat!("SELECT n, list FROM ", $name),
            append_sql: concat!(
                "INSERT INTO ",
                $name,
                " (k, n, list) VALUES ($1, $2, $3) ON CONFLICT (k) DO UPDATE SET list = ",
                $name,
                ".list || ' ' || excluded.list"
            ),
        }
    };
}

const APPEND: TableStatements = table!("workload_append");
/// The table of the `glance` workload, a variant of `append`. It is separate from the table of `append`, so that both
/// workloads can run at once.
const GLANCE: TableStatements = table!("workload_glance");

struct ActiveLists {
    /// For each list in use: its id, and the number of appends that were attempted on it.
    in_use: Vec<(i64, usize)>,
    next_list_id: i64,
    value_counter: u64,
}

impl ActiveLists {
    /// Returns an operation that appends a new unique value to the list `in_use[at]`. If that fills the list, a new
    /// empty list takes its place.
    fn next_append(&mut self, at: usize) -> Step {
        let n = self.in_use[at].0;
        self.value_counter += 1;
        self.in_use[at].1 += 1;
        if self.in_use[at].1 == LENGTH_MAX {
            self.in_use[at] = (self.next_list_id, 0);
            self.next_list_id += 1;
        }
        Step::Append(n, self.value_counter)
    }
}

/// The list-append workload. It also implements the variant `glance`, which adds single autocommit reads.
pub(super) struct Append {
    table: &'static TableStatements,
    lists: Mutex<ActiveLists>,
    beside_glances: bool,
}

impl Default for Append {
    fn default() -> Append {
        let in_use: Vec<_> = (0..IN_USE as i64).map(|n| (n, 0)).collect();
        let lists = Mutex::new(ActiveLists { in_use, next_list_id: IN_USE as i64, value_counter: 0 });
        Append { table: &APPEND, lists, beside_glances: false }
    }
}

enum Step {
    Append(i64, u64),
    Read(i64),
    ReadByIndex(i64),
    ReadRange(i64, i64),
}

impl Step {
    fn first_list(&self) -> i64 {
        match *self {
            Step::Append(n, _) | Step::Read(n) | Step::ReadByIndex(n) | Step::ReadRange(n, _) => n,
        }
    }
}

impl Append {
    /// Creates the `glance` workload, in which single autocommit reads run alongside transactions that span two
    /// regions.
    pub(super) fn with_autocommit_reads() -> Append {
        Append { table: &GLANCE, beside_glances: true, ..Append::default() }
    }

    fn choose_glance_steps(&self, chance: &mut ChaCha8Rng) -> Vec<Step> {
        let lists = &mut *self.lists.lock();
        let at = chance.random_range(0..IN_USE);
        let read = Step::Read(lists.in_use[at].0);
        if chance.random_bool(0.5) { vec![read] } else { vec![read, lists.next_append((at + IN_USE / 2) % IN_USE)] }
    }

    fn choose_steps(&self, rng: &mut ChaCha8Rng) -> Vec<Step> {
        let lists = &mut *self.lists.lock();
        let count = rng.random_range(1..=STEPS_MAX);
        let mut steps = Vec::new();
        for _ in 0..count {
            let slot = rng.random_range(0..IN_USE);
            let n = lists.in_use[slot].0;
            steps.push(match rng.random_range(0..8) {
                0..4 => lists.next_append(slot),
                4 | 5 => Step::Read(n),
                6 => Step::ReadByIndex(n),
                _ => Step::ReadRange(n, n + 2),
            });
        }

        if !rng.random_ratio(1, DISORDERLY) {
            steps.sort_by_key(Step::first_list);
        }
        steps
    }
}

fn key(n: i64) -> i64 {
    n % STRIPES * STRIPE + n / STRIPES
}

/// Parses a list. A non-numeric element becomes `u64::MAX`, which no session wrote, so the checker reports it.
fn parse_list(list: &str) -> Vec<u64> {
    list.split(' ').map(|value| value.parse().unwrap_or(u64::MAX)).collect()
}

async fn run_step(
    table: &TableStatements,
    attempt: &mut TransactionAttempt<'_>,
    step: &Step,
    alone: bool,
) -> Result<(), Error> {
    let list =
        |rows: &[tokio_postgres::Row]| rows.first().map_or(Ok(Vec::new()), |row| Ok(parse_list(row.try_get(0)?)));

    match *step {
        Step::Append(n, value) => {
            attempt.operations.push(Operation::Append(n as u64, value));
            let text = value.to_string();
            attempt.run(alone, table.append_sql, &[&key(n), &n, &text]).await?;
        }
        Step::Read(n) => {
            let rows = attempt.run(alone, table.read_sql, &[&key(n)]).await?;
            attempt.operations.push(Operation::List(n as u64, list(&rows)?));
        }
        Step::ReadByIndex(n) => {
            let rows = attempt.run(alone, table.read_by_index, &[&n]).await?;
            attempt.operations.push(Operation::List(n as u64, list(&rows)?));
        }
        Step::ReadRange(first, last) => {
            let rows = attempt.run(alone, table.read_range, &[&first, &last]).await?;
            record_list_reads(attempt, &rows, first..=last)?;
        }
    }
    Ok(())
}

/// Records a read of each list in the range; a missing list is recorded as empty.
fn record_list_reads(
    attempt: &mut TransactionAttempt<'_>,
    rows: &[tokio_postgres::Row],
    range: std::ops::RangeInclusive<i64>,
) -> Result<(), Error> {
    let mut found = std::collections::BTreeMap::new();
    for row in rows {
        found.insert(row.try_get::<_, i64>(0)?, parse_list(row.try_get(1)?));
    }
    let lists = range.map(|n| Operation::List(n as u64, found.remove(&n).unwrap_or_default()));
    attempt.operations.extend(lists);
    Ok(())
}

#[async_trait]
impl Load for Append {
    fn tables(&self) -> Vec<String> {
        let name = self.table.name;
        vec![
            format!("DROP TABLE IF EXISTS {name}"),
            format!("CREATE TABLE {name} (k bigint PRIMARY KEY, n bigint NOT NULL UNIQUE, list text NOT NULL)"),
        ]
    }

    fn borders(&self) -> Vec<String> {
        let borders: Vec<_> = [4, 8, 12].map(|stripe| format!("({})", stripe * STRIPE)).into();
        vec![format!("ALTER TABLE {} SPLIT AT VALUES {}", self.table.name, borders.join(", "))]
    }

    async fn step(&self, attempt: &mut TransactionAttempt<'_>, rng: &mut ChaCha8Rng) -> Result<(), Error> {
        let steps = if self.beside_glances { self.choose_glance_steps(rng) } else { self.choose_steps(rng) };
        if let [step] = &steps[..]
            && (self.beside_glances || rng.random_bool(0.5))
        {
            return run_step(self.table, attempt, step, true).await;
        }

        let writes = steps.iter().any(|step| matches!(step, Step::Append(..)));
        attempt.begin(!writes && rng.random_bool(0.5)).await?;
        for step in &steps {
            run_step(self.table, attempt, step, false).await?;
        }
        attempt.commit().await
    }

    async fn look(&self, attempt: &mut TransactionAttempt<'_>) -> Result<(), Error> {
        let last = self.lists.lock().next_list_id - 1;
        let rows = attempt.run_autocommit(self.table.read_all, &[]).await?;
        record_list_reads(attempt, &rows, 0..=last)
    }
}
