//! Generates a program from a seed.
//!
//! Each program uses a random subset of the features, so that those few interact often (swarm testing). All its
//! relations have the same columns, so any statement can name a table, a partition, a view or a later table of the same
//! name. Values come from small ranges, so that statements collide. The generator does not track errors and rollbacks:
//! a statement may name an object that no longer exists, and must then fail on both servers.

/// Builds a statement tree from a SQL template, filling each `{}` with one argument: a tree, or anything that
/// implements `Display`.
macro_rules! sql {
    ($template:expr $(, $part:expr)* $(,)?) => {
        Tree::form($crate::diff::tree::Sort::Part, $template, [$(Tree::from($part)),*])
    };
}

/// Evaluates one of the macro's arms. It is drawn at random, by weight, from the arms whose condition holds.
macro_rules! choose {
    ($generator:expr; $($weight:literal $(if $condition:expr)? => $arm:expr),+ $(,)?) => {{
        let index = $generator.pick_weighted(&[$(($weight, [$($condition)?].iter().all(|holds: &bool| *holds))),+]);
        let mut arms = 0..;
        $(if arms.next() == Some(index) { $arm } else)+ { unreachable!("an arm is drawn") }
    }};
}

mod ddl;
mod dml;
mod expression;
mod query;
mod routine;
mod schema;
mod workload;

use std::cell::{Cell, RefCell};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{
    effect::{Effect, TableId},
    step::Step,
};
use crate::diff::tree::Tree;

/// The maximum number of tables in a generated program. Partitions, inheritance children and later tables of the same
/// name are not counted.
pub const TABLES_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Feature {
    Columnar,
    Concurrency,
    Copy,
    Cursors,
    Ddl,
    Domains,
    ForeignKeys,
    Indexes,
    Inheritance,
    Json,
    LargeTable,
    Locking,
    Merge,
    Namesakes,
    Partitions,
    PreparedStatements,
    PureFunctions,
    Roles,
    Routines,
    Savepoints,
    Sequences,
    TimeZones,
    Triggers,
    Upserts,
    Views,
    VolatileFunctions,
    WritingWith,
}

/// The percentage of programs that have each feature.
const FEATURES: [(Feature, u32); 27] = [
    (Feature::Columnar, 20),
    (Feature::Concurrency, 45),
    (Feature::Copy, 30),
    (Feature::Cursors, 20),
    (Feature::Ddl, 30),
    (Feature::Domains, 20),
    (Feature::ForeignKeys, 50),
    (Feature::Indexes, 50),
    (Feature::Inheritance, 18),
    (Feature::Json, 10),
    (Feature::LargeTable, 2),
    (Feature::Locking, 35),
    (Feature::Merge, 25),
    (Feature::Namesakes, 25),
    (Feature::Partitions, 20),
    (Feature::PreparedStatements, 35),
    (Feature::PureFunctions, 30),
    (Feature::Roles, 20),
    (Feature::Routines, 25),
    (Feature::Savepoints, 35),
    (Feature::Sequences, 12),
    (Feature::TimeZones, 18),
    (Feature::Triggers, 40),
    (Feature::Upserts, 45),
    (Feature::Views, 30),
    (Feature::VolatileFunctions, 18),
    (Feature::WritingWith, 20),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RelationKind {
    Table,
    PartitionedTable,
    Partition,
    InheritanceChild,
    View,
}

#[derive(Clone, Debug)]
struct Relation {
    name: String,
    table: TableId,
    kind: RelationKind,
    /// The columns that have a unique constraint which is not deferrable.
    unique_columns: Vec<&'static str>,
    /// Whether the relation has a deferrable unique constraint. If so, ON CONFLICT needs an explicit conflict target.
    has_deferrable_key: bool,
}

struct Generator {
    random: RefCell<ChaCha8Rng>,
    features: Vec<Feature>,
    relations: Vec<Relation>,
    /// For each partition: its parent, its name and its bound.
    partition_bounds: Vec<(String, String, &'static str)>,
    /// The names of the generated functions whose bodies run random statements. All have the signature `(int) RETURNS
    /// int`.
    routines: Vec<String>,
    /// Whether the statement under construction may use `$1`, an integer.
    has_parameter: Cell<bool>,
    /// The table that most statements use in the part of the program that is currently being generated.
    focus_table: TableId,
    /// Whether the statements now being generated belong to interleaved transactions. They then prefer the same rows,
    /// so that they conflict.
    is_contended: bool,
    serial: Cell<u32>,
    steps: Vec<Step>,
}

/// Generates the test program for `seed`. Its sessions set `flaredb.columnar` to `columnar`, except that some seeds
/// replace `auto` by `force`.
pub fn generate(seed: u64, columnar: &'static str) -> Vec<Step> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut features = Vec::new();
    for (feature, percent) in FEATURES {
        if random.random_ratio(percent, 100) {
            features.push(feature);
        }
    }
    if features.contains(&Feature::LargeTable) {
        // With a large table, disable the features that call a function for each row, because the program would be too
        // slow.
        features
            .retain(|feature| !matches!(feature, Feature::Triggers | Feature::VolatileFunctions | Feature::Routines));
    }

    let mut generator = Generator {
        random: RefCell::new(random),
        features,
        relations: Vec::new(),
        partition_bounds: Vec::new(),
        routines: Vec::new(),
        has_parameter: Cell::new(false),
        focus_table: 0,
        is_contended: false,
        serial: Cell::new(5),
        steps: Vec::new(),
    };

    generator.create_schema_objects();
    let columnar = if columnar == "auto" && generator.has_feature(Feature::Columnar) { "force" } else { columnar };
    generator.add_workload(columnar);
    generator.steps
}

impl Generator {
    fn has_feature(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    fn chance(&self, percent: u32) -> bool {
        self.random.borrow_mut().random_ratio(percent, 100)
    }

    fn random_between(&self, low: u32, high: u32) -> u32 {
        self.random.borrow_mut().random_range(low..=high)
    }

    fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.random_between(1, items.len() as u32) as usize - 1].clone()
    }

    fn pick_weighted(&self, arms: &[(usize, bool)]) -> usize {
        let possible = arms.iter().enumerate().filter(|(_, (_, holds))| *holds);
        self.pick(&Vec::from_iter(possible.flat_map(|(at, (weight, _))| std::iter::repeat_n(at, *weight))))
    }

    /// Generates a clause with a probability of `percent`. Shrinking may remove it.
    fn maybe<T: Into<Tree>>(&self, percent: u32, clause: impl FnOnce() -> T) -> Tree {
        if self.chance(percent) { clause().into().or("") } else { "".into() }
    }

    /// Returns the probability `percent` if this program uses `feature`, and 0 otherwise.
    fn percent_if_enabled(&self, feature: Feature, percent: u32) -> u32 {
        if self.has_feature(feature) { percent } else { 0 }
    }

    /// Generates a list of 1 to `most` items. Shrinking keeps at least one.
    fn random_list(&self, separator: &'static str, most: u32, item: impl Fn() -> Tree) -> Tree {
        Tree::list(separator, 1, (0..self.random_between(1, most)).map(|_| item()))
    }

    /// Returns a new unique number. It differs from all earlier results, and from the keys of all initial rows.
    fn next_serial(&self) -> u32 {
        self.serial.replace(self.serial.get() + 1) + 1
    }

    fn with_parameter(&self, statement: impl FnOnce() -> Tree) -> Tree {
        self.has_parameter.set(true);
        let tree = statement();
        self.has_parameter.set(false);
        tree
    }

    /// Picks a random relation whose kind passes `filter`, preferring `focus_table`. `filter` must accept ordinary
    /// and partitioned tables, so that there is always a match.
    fn pick_relation_where(&self, filter: impl Fn(RelationKind) -> bool) -> Relation {
        let weight = |relation: &Relation| {
            let weight = if relation.kind == RelationKind::Partition { 1 } else { 4 };
            let preference = if self.is_contended { 9 } else { 4 };
            (if relation.table == self.focus_table { preference * weight } else { weight }, filter(relation.kind))
        };
        self.relations[self.pick_weighted(&Vec::from_iter(self.relations.iter().map(weight)))].clone()
    }

    fn pick_relation(&self) -> Relation {
        self.pick_relation_where(|_| true)
    }

    fn pick_stored_relation(&self) -> Relation {
        self.pick_relation_where(|kind| kind != RelationKind::View)
    }

    fn pick_table(&self) -> Relation {
        self.pick_relation_where(|kind| matches!(kind, RelationKind::Table | RelationKind::PartitionedTable))
    }

    /// Appends a statement to the program, to be run by the first session (`a`).
    fn emit(&mut self, statement: impl Into<Tree>) {
        self.steps.push(Step::simple('a', statement));
    }
}
