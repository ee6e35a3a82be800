//! A grammar of nested statements.
//!
//! Each statement draws its own subset of the [`Feature`]s. With all of them at once, most statements would have one
//! that the columnar engine declines, and two particular features would seldom meet.
//!
//! The generator estimates the work of a statement as if each correlated subquery ran again for each row. It discards a
//! statement with too much work, and one without a nested block.

mod block;
mod expression;
mod from;
mod subquery;
mod write;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::tables::Table;
use crate::diff::{
    script::Line,
    tree::{Sort, Tree},
};

/// The greatest number of blocks inside a statement's outermost one, not counting the inputs of set operations.
const MAX_NESTED_BLOCKS: usize = 4;
/// The greatest estimated work of a statement, in rows.
const MAX_WORK: f64 = 40_000.0;

/// A generated statement.
#[derive(Clone)]
pub struct Statement {
    /// The statement's text, as a tree that can be shrunk.
    pub tree: Tree,
    /// Whether it changes rows. It then returns them, and is rolled back.
    pub is_write: bool,
}

impl Statement {
    /// Generates the statement with the number `position` among those of `seed`. `tables` has the rows of that seed.
    pub fn random(tables: &[Table], seed: u64, position: u64) -> Statement {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(position + 1);

        loop {
            let mut generator = Generator::new(&mut rng, tables);
            let statement = generator.statement();
            if generator.block_count > 1 && generator.work <= MAX_WORK {
                return statement;
            }
        }
    }

    /// Returns the requests that run the statement. `comment` is appended to its text.
    pub fn lines(&self, comment: &str) -> Vec<Line> {
        let line = Line::simple(self.tree.sql(0) + comment);
        if self.is_write { vec![Line::simple("BEGIN"), line, Line::simple("ROLLBACK")] } else { vec![line] }
    }
}

/// A part of the grammar that a statement may use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Feature {
    DerivedTables,
    Lateral,
    With,
    SetOperations,
    /// VALUES, SELECT without FROM, and `generate_series`.
    ComputedRows,
    LargeTable,
    Grouping,
    GroupingSets,
    Windows,
    Distinct,
    /// ORDER BY and LIMIT in nested blocks.
    InnerLimits,
    /// Constants in select lists.
    Constants,
    WhereSubqueries,
    SelectSubqueries,
    OnSubqueries,
    HavingSubqueries,
    /// Subqueries below OR, NOT and other operators that tell NULL from false.
    SubqueryOperands,
    /// References to a query that is more than one block further out.
    DeepCorrelation,
    /// References to an outer query in any expression, not only in a comparison of WHERE.
    OuterOperands,
    /// Aggregates, frames and set operations that few applications use.
    RareForms,
}

/// Each feature, with the percentage of the statements that may use it.
const FEATURES: [(Feature, u32); 20] = [
    (Feature::DerivedTables, 75),
    (Feature::Lateral, 5),
    (Feature::With, 12),
    (Feature::SetOperations, 15),
    (Feature::ComputedRows, 15),
    (Feature::LargeTable, 4),
    (Feature::Grouping, 65),
    (Feature::GroupingSets, 3),
    (Feature::Windows, 35),
    (Feature::Distinct, 30),
    (Feature::InnerLimits, 18),
    (Feature::Constants, 50),
    (Feature::WhereSubqueries, 40),
    (Feature::SelectSubqueries, 12),
    (Feature::OnSubqueries, 6),
    (Feature::HavingSubqueries, 15),
    (Feature::SubqueryOperands, 20),
    (Feature::DeepCorrelation, 20),
    (Feature::OuterOperands, 15),
    (Feature::RareForms, 8),
];

/// A set of SQL types that can be compared with each other.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ValueType {
    /// `int4`, `int8`, and the sums of these.
    Integer,
    Numeric,
    Text,
    Boolean,
}

/// A column, grouping key or aggregate that an expression can use.
#[derive(Clone)]
struct Operand {
    tree: Tree,
    value_type: ValueType,
    role: OperandRole,
}

/// What an operand is, which decides where it is used.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OperandRole {
    /// A column of a table, or the first of a subquery. Joins prefer these, because their values often match.
    Column,
    /// Another column of a subquery. ORDER BY and select lists prefer these, or the optimiser would often prune them.
    Payload,
    /// An aggregate or a computed grouping key. A subquery cannot refer to it.
    Expression,
}

impl Operand {
    fn column(alias: &str, name: &str, value_type: ValueType, role: OperandRole) -> Operand {
        Operand { tree: Tree::text(Sort::Value, format!("{alias}.{name}")), value_type, role }
    }
}

/// What a block knows of the blocks around it.
#[derive(Clone)]
struct OuterContext {
    /// The columns that it may refer to.
    columns: Vec<Operand>,
    /// The estimated number of times that it runs.
    loops: f64,
}

impl OuterContext {
    const NONE: OuterContext = OuterContext { columns: Vec::new(), loops: 1.0 };
}

/// The rows over which an expression is evaluated.
#[derive(Clone)]
struct Scope {
    operands: Vec<Operand>,
    /// Expressions that together identify a row, if any are known.
    key: Option<Vec<String>>,
    /// The estimated number of rows in one run of the block.
    rows: f64,
    outer: OuterContext,
}

/// A generated query, with the estimated number of its rows.
struct Query {
    tree: Tree,
    rows: f64,
}

/// A WITH query that is in scope.
#[derive(Clone)]
struct WithQuery {
    name: String,
    types: Vec<ValueType>,
    rows: f64,
}

/// The state of generating one statement.
struct Generator<'a> {
    rng: &'a mut ChaCha8Rng,
    tables: &'a [Table],
    features: Vec<Feature>,
    /// The types that the statement uses besides `Integer`.
    other_types: Vec<ValueType>,
    with_queries: Vec<WithQuery>,
    /// The number of aliases so far. Each is unique in the statement, so that shrinking can move its parts.
    alias_count: usize,
    /// The number of blocks so far.
    block_count: usize,
    /// The number of blocks from which on no further one is nested.
    max_blocks: usize,
    /// Whether the next block is the one whose rows the client gets.
    is_outermost: bool,
    /// The estimated work so far, in rows.
    work: f64,
}

impl<'a> Generator<'a> {
    fn new(rng: &'a mut ChaCha8Rng, tables: &'a [Table]) -> Generator<'a> {
        let mut features = Vec::new();
        for (feature, percentage) in FEATURES {
            if rng.random_ratio(percentage, 100) {
                features.push(feature);
            }
        }

        let mut other_types = Vec::new();
        for (value_type, percentage) in [(ValueType::Text, 30), (ValueType::Boolean, 20), (ValueType::Numeric, 12)] {
            if rng.random_ratio(percentage, 100) {
                other_types.push(value_type);
            }
        }

        let max_blocks = 1 + rng.random_range(1..=MAX_NESTED_BLOCKS);
        Generator {
            rng,
            tables,
            features,
            other_types,
            with_queries: Vec::new(),
            is_outermost: false,
            alias_count: 0,
            block_count: 0,
            max_blocks,
            work: 0.0,
        }
    }

    fn statement(&mut self) -> Statement {
        if self.chance(8) {
            return Statement { tree: self.write(), is_write: true };
        }

        self.is_outermost = true;
        let types = self.column_types();
        Statement { tree: self.query(&types, &OuterContext::NONE).tree, is_write: false }
    }

    /// Returns `true` in `percentage` of 100 calls.
    fn chance(&mut self, percentage: u32) -> bool {
        self.rng.random_ratio(percentage, 100)
    }

    fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Decides whether to use `feature` at this place.
    fn uses(&mut self, feature: Feature, percentage: u32) -> bool {
        self.has(feature) && self.chance(percentage)
    }

    /// Decides whether to use `feature`, which needs a further block, at this place.
    fn nests(&mut self, feature: Feature, percentage: u32) -> bool {
        self.block_count < self.max_blocks && self.uses(feature, percentage)
    }

    fn random_below(&mut self, end: usize) -> usize {
        self.rng.random_range(0..end)
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random_below(choices.len())].clone()
    }

    fn alias(&mut self, prefix: &str) -> String {
        self.alias_count += 1;
        format!("{prefix}{}", self.alias_count)
    }

    fn value_type(&mut self) -> ValueType {
        if self.other_types.is_empty() || self.chance(55) {
            return ValueType::Integer;
        }
        let at = self.random_below(self.other_types.len());
        self.other_types[at]
    }

    /// Picks an operand of `scope` that is to reach the result or decide its order.
    fn visible_operand(&mut self, scope: &Scope) -> Operand {
        let candidates = self.prefer(OperandRole::Payload, 50, &scope.operands);
        self.pick(&candidates)
    }

    /// In `percentage` of 100 calls, returns those of `operands` that have `role`, if there are any. Else returns all.
    fn prefer(&mut self, role: OperandRole, percentage: u32, operands: &[Operand]) -> Vec<Operand> {
        let preferred_operands = Vec::from_iter(operands.iter().filter(|operand| operand.role == role).cloned());
        if !preferred_operands.is_empty() && self.chance(percentage) { preferred_operands } else { operands.to_vec() }
    }

    /// Chooses the columns of a query. The first is an integer, so that any two relations can be joined.
    fn column_types(&mut self) -> Vec<ValueType> {
        let mut types = vec![ValueType::Integer];
        for _ in 0..self.pick(&[0, 1, 1, 1, 2, 2]) {
            types.push(self.value_type());
        }
        types
    }
}

/// Returns a part of a statement that shrinking may remove.
fn optional(part: Option<Tree>) -> Tree {
    Tree::list("", 0, part)
}

/// Returns a clause with `conditions` joined by AND after `keyword`, or nothing if there are none.
fn conjunction(keyword: &str, conditions: Vec<Tree>) -> Tree {
    if conditions.is_empty() {
        return optional(None);
    }
    optional(Some(Tree::form(Sort::Part, &format!(" {keyword} {{}}"), [Tree::list(" AND ", 1, conditions)])))
}
