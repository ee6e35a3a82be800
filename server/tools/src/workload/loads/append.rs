//! The list-append workload. Each list is one row, read by primary key, by a unique index, or by a range of that index.
//!
//! In the `glance` variant, half of the transactions are a single SELECT by key outside a transaction block. The others
//! read one list and append to another, which is usually in a different region.

use async_trait::async_trait;
use history::Operation;
use parking_lot::Mutex;
use rand::Rng;
use rand_chacha::ChaCha8Rng;
use tokio_postgres::Error;

use super::{super::session::Attempt, DISORDERLY, Load};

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
struct Table {
    name: &'static str,
    read: &'static str,
    read_by_index: &'static str,
    read_range: &'static str,
    read_all: &'static str,
    append: &'static str,
}

macro_rules! table {
    ($name:literal) => {
        Table {
            name: $name,
            read: concat!("SELECT list FROM ", $name, " WHERE k = $1"),
            read_by_index: concat!("SELECT list FROM ", $name, " WHERE n = $1"),
            read_range: concat!("SELECT n, list FROM ", $name, " WHERE n >= $1 AND n <= $2"),
            read_all: concat!("SELECT n, list FROM ", $name),
            append: concat!(
                "INSERT INTO ",
                $name,
                " (k, n, list) VALUES ($1, $2, $3) ON CONFLICT (k) DO UPDATE SET list = ",
                $name,
                ".list || ' ' || excluded.list"
            ),
        }
    };
}

const APPEND: Table = table!("workload_append");
/// The table of the `glance` workload, a variant of `append`. It is separate from the table of `append`, so that both
/// workloads can run at once.
const GLANCE: Table = table!("workload_glance");

struct Lists {
    /// For each list in use: its id, and the number of appends that were attempted on it.
    in_use: Vec<(i64, usize)>,
    next: i64,
    value: u64,
}

impl Lists {
    /// Returns an operation that appends a new unique value to the list `in_use[at]`. If that fills the list, a new
    /// empty list takes its place.
    fn take(&mut self, at: usize) -> Step {
        let n = self.in_use[at].0;
        self.value += 1;
        self.in_use[at].1 += 1;
        if self.in_use[at].1 == LENGTH_MAX {
            self.in_use[at] = (self.next, 0);
            self.next += 1;
        }
        Step::Append(n, self.value)
    }
}

/// The list-append workload. It also implements the variant `glance`, which adds single autocommit reads.
pub(super) struct Append {
    table: &'static Table,
    lists: Mutex<Lists>,
    beside_glances: bool,
}

impl Default for Append {
    fn default() -> Append {
        let in_use: Vec<_> = (0..IN_USE as i64).map(|n| (n, 0)).collect();
        let lists = Mutex::new(Lists { in_use, next: IN_USE as i64, value: 0 });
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
    fn first(&self) -> i64 {
        match *self {
            Step::Append(n, _) | Step::Read(n) | Step::ReadByIndex(n) | Step::ReadRange(n, _) => n,
        }
    }
}

impl Append {
    /// Creates the `glance` workload, in which single autocommit reads run alongside transactions that span two
    /// regions.
    pub(super) fn beside_glances() -> Append {
        Append { table: &GLANCE, beside_glances: true, ..Append::default() }
    }

    fn choose_beside_glances(&self, chance: &mut ChaCha8Rng) -> Vec<Step> {
        let lists = &mut *self.lists.lock();
        let at = chance.random_range(0..IN_USE);
        let read = Step::Read(lists.in_use[at].0);
        match chance.random_bool(0.5) {
            true => vec![read],
            false => vec![read, lists.take((at + IN_USE / 2) % IN_USE)],
        }
    }

    fn choose(&self, chance: &mut ChaCha8Rng) -> Vec<Step> {
        let lists = &mut *self.lists.lock();
        let count = chance.random_range(1..=STEPS_MAX);
        let steps = (0..count).map(|_| {
            let at = chance.random_range(0..IN_USE);
            let n = lists.in_use[at].0;
            match chance.random_range(0..8) {
                0..4 => lists.take(at),
                4 | 5 => Step::Read(n),
                6 => Step::ReadByIndex(n),
                _ => Step::ReadRange(n, n + 2),
            }
        });
        let mut steps: Vec<Step> = steps.collect();
        if !chance.random_ratio(1, DISORDERLY) {
            steps.sort_by_key(Step::first);
        }
        steps
    }
}

fn key(n: i64) -> i64 {
    n % STRIPES * STRIPE + n / STRIPES
}

/// Parses a list. A non-numeric element becomes `u64::MAX`, which no session wrote, so the checker reports it.
fn values(list: &str) -> Vec<u64> {
    list.split(' ').map(|value| value.parse().unwrap_or(u64::MAX)).collect()
}

async fn perform(table: &Table, attempt: &mut Attempt<'_>, step: &Step, alone: bool) -> Result<(), Error> {
    let list = |rows: &[tokio_postgres::Row]| rows.first().map_or(Ok(Vec::new()), |row| Ok(values(row.try_get(0)?)));
    match *step {
        Step::Append(n, value) => {
            attempt.operations.push(Operation::Append(n as u64, value));
            let text = value.to_string();
            match alone {
                true => attempt.run_autocommit(table.append, &[&key(n), &n, &text]).await?,
                false => attempt.ask(table.append, &[&key(n), &n, &text]).await?,
            };
        }
        Step::Read(n) => {
            let rows = match alone {
                true => attempt.run_autocommit(table.read, &[&key(n)]).await?,
                false => attempt.ask(table.read, &[&key(n)]).await?,
            };
            attempt.operations.push(Operation::List(n as u64, list(&rows)?));
        }
        Step::ReadByIndex(n) => {
            let rows = match alone {
                true => attempt.run_autocommit(table.read_by_index, &[&n]).await?,
                false => attempt.ask(table.read_by_index, &[&n]).await?,
            };
            attempt.operations.push(Operation::List(n as u64, list(&rows)?));
        }
        Step::ReadRange(first, last) => {
            let rows = match alone {
                true => attempt.run_autocommit(table.read_range, &[&first, &last]).await?,
                false => attempt.ask(table.read_range, &[&first, &last]).await?,
            };
            push_lists(attempt, &rows, first..=last)?;
        }
    }
    Ok(())
}

/// Records a read of each list in the range; a missing list is recorded as empty.
fn push_lists(
    attempt: &mut Attempt<'_>,
    rows: &[tokio_postgres::Row],
    range: std::ops::RangeInclusive<i64>,
) -> Result<(), Error> {
    let mut found = std::collections::BTreeMap::new();
    for row in rows {
        found.insert(row.try_get::<_, i64>(0)?, values(row.try_get(1)?));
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

    async fn step(&self, attempt: &mut Attempt<'_>, chance: &mut ChaCha8Rng) -> Result<(), Error> {
        let steps = if self.beside_glances { self.choose_beside_glances(chance) } else { self.choose(chance) };
        if let [step] = &steps[..]
            && (self.beside_glances || chance.random_bool(0.5))
        {
            return perform(self.table, attempt, step, true).await;
        }
        let writes = steps.iter().any(|step| matches!(step, Step::Append(..)));
        attempt.begin(!writes && chance.random_bool(0.5)).await?;
        for step in &steps {
            perform(self.table, attempt, step, false).await?;
        }
        attempt.commit().await
    }

    async fn look(&self, attempt: &mut Attempt<'_>) -> Result<(), Error> {
        let last = self.lists.lock().next - 1;
        let rows = attempt.run_autocommit(self.table.read_all, &[]).await?;
        push_lists(attempt, &rows, 0..=last)
    }
}
