//! The tables of nested statements. Their definitions are fixed, and a seed chooses their rows.
//!
//! A scan gives one batch for each region, and deals the regions out to its partitions. So a dozen rows in several
//! regions are enough to make operators merge partitions and batches. One large table fills whole batches.

use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

/// The columns of every table. `id` is unique, `b` has values of `id`, and the others repeat a few values.
const COLUMNS: &str = "id int4 NOT NULL, a int4, b int4, c int8 NOT NULL, s text, n numeric(4, 1), f bool";
/// The greatest `id` of a small table.
const MAX_ID: u32 = 14;
/// The shares of the possible ids that a small table can have.
const DENSITIES: [f64; 14] = [0.0, 0.15, 0.3, 0.3, 0.4, 0.4, 0.5, 0.5, 0.7, 0.7, 0.8, 0.9, 1.0, 1.0];
/// The shares of NULLs that a column can have. NOT IN finds rows only if there are none.
const NULL_SHARES: [f64; 4] = [0.0, 0.15, 0.25, 0.5];

/// The values of the column `s`.
pub const TEXTS: [&str; 4] = ["''", "'a'", "'ab'", "'b'"];
/// The values of the column `n`.
pub const NUMERICS: [&str; 4] = ["0.0", "0.5", "1.0", "2.5"];

/// The definition of a table.
pub struct TableDefinition {
    /// The table's name.
    pub name: &'static str,
    /// The text that follows the columns in CREATE TABLE, with any further statements.
    ddl_suffix: &'static str,
    /// The values of the key's first column at which the table is cut into regions.
    pub borders: &'static [u32],
}

/// The small tables: two with a key, one without, one that is ordered by a repeated column, and a partitioned one.
pub static SMALL_TABLES: [TableDefinition; 5] = [
    TableDefinition { name: "t", ddl_suffix: ", PRIMARY KEY (id))", borders: &[3, 5, 7, 9, 12] },
    TableDefinition {
        name: "u",
        ddl_suffix: ", PRIMARY KEY (id)); CREATE INDEX ON u (a); CREATE INDEX ON u (b)",
        borders: &[6],
    },
    TableDefinition { name: "v", ddl_suffix: ")", borders: &[] },
    TableDefinition { name: "w", ddl_suffix: ", PRIMARY KEY (c, id))", borders: &[1, 3] },
    TableDefinition {
        name: "p",
        ddl_suffix: ", PRIMARY KEY (id)) PARTITION BY RANGE (id); \
                 CREATE TABLE p_low PARTITION OF p FOR VALUES FROM (MINVALUE) TO (7); \
                 CREATE TABLE p_high PARTITION OF p DEFAULT",
        borders: &[],
    },
];

/// The number of rows of [`LARGE_TABLE`]. It exceeds one batch of the columnar engine.
pub const LARGE_ROWS: u32 = 8500;
/// The large table. Its rows are the same for all seeds.
pub static LARGE_TABLE: TableDefinition =
    TableDefinition { name: "l", ddl_suffix: ", PRIMARY KEY (id))", borders: &[] };

impl TableDefinition {
    /// Returns the statements that create the table, as one line.
    pub fn create(&self) -> String {
        format!("DROP TABLE IF EXISTS {0}; CREATE TABLE {0} ({COLUMNS}{1};\n", self.name, self.ddl_suffix)
    }
}

/// Returns the statements that create and fill the large table.
pub fn large_table_script() -> String {
    let values = "i, nullif(i % 6, 5), nullif(i * 7 % 1000, 3), i / 2500, nullif(left('abc', i % 4), 'abc'), \
                  i % 7 * 0.5, nullif(i % 3, 2) = 1";
    let insert = format!("INSERT INTO l SELECT {values} FROM generate_series(1, {LARGE_ROWS}) i; ANALYZE l;\n");
    LARGE_TABLE.create() + &insert
}

/// A small table with its rows.
#[derive(Clone)]
pub struct Table {
    /// The table's name, key and regions.
    pub definition: &'static TableDefinition,
    /// The rows, each as a tuple of VALUES.
    pub rows: Vec<String>,
}

impl Table {
    /// Returns the small tables with the rows of `seed`.
    pub fn all_of_seed(seed: u64) -> Vec<Table> {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut tables = Vec::new();
        for definition in &SMALL_TABLES {
            tables.push(Table { definition, rows: random_rows(&mut rng) });
        }
        tables
    }

    /// Returns the statements that replace the table's rows and statistics, as one line.
    pub fn fill(&self) -> String {
        let name = self.definition.name;
        if self.rows.is_empty() {
            return format!("DELETE FROM {name}; ANALYZE {name};\n");
        }
        format!("DELETE FROM {name}; INSERT INTO {name} VALUES {}; ANALYZE {name};\n", self.rows.join(", "))
    }
}

fn random_rows(rng: &mut ChaCha8Rng) -> Vec<String> {
    let density = *DENSITIES.choose(rng).expect("there are densities");
    let null_share = *NULL_SHARES.choose(rng).expect("there are shares");

    let mut rows = Vec::new();
    for id in 1..=MAX_ID {
        if !rng.random_bool(density) {
            continue;
        }

        let nullable_values = [
            rng.random_range(0..5_u32).to_string(),
            rng.random_range(1..=MAX_ID).to_string(),
            TEXTS[rng.random_range(0..TEXTS.len())].to_owned(),
            NUMERICS[rng.random_range(0..NUMERICS.len())].to_owned(),
            rng.random_bool(0.5).to_string(),
        ];
        let [a, b, s, n, f] =
            nullable_values.map(|value| if rng.random_bool(null_share) { "NULL".to_owned() } else { value });
        let c = rng.random_range(0..4);
        rows.push(format!("({id}, {a}, {b}, {c}, {s}, {n}, {f})"));
    }
    rows
}
