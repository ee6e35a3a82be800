//! By which of its keys a scan reads a table: its own, or a secondary index's. PURE.
//!
//! ```text
//!   every column of the primary key fixed             points
//!   every column of a strictly unique index fixed     points of the index, then of the table
//!   some column of the primary key bounded            ranges
//!   first columns of an index fixed, or the next      ranges of the index, then points of the table
//!   closed on both sides
//! ```
//!
//! That order holds for small tables and for tables without statistics. Otherwise the cheapest way wins, by the share of rows in its bounds.
//!
//! Without statistics a range of an index that is open on one side may well be most of the table, whose rows would then be
//! fetched one by one, so such a range reads the table.

use catalog::TableDescriptor;
use datafusion::logical_expr::Expr;

use super::bounds::{self, KeyBounds};
use crate::{
    codec::{IndexCodec, KeyForm},
    query::estimate,
    statistics::{LEAST_ROWS, TableStatistics},
};

/// A row that is fetched by its key costs as much as so many rows of a scan.
const FETCH_COST: f64 = 20.0;

/// The bounds of a scan and the keys they bound.
#[derive(Debug)]
pub struct Chosen {
    /// What the conditions say.
    pub bounds: KeyBounds<Expr>,
    /// About these keys.
    pub form: KeyForm,
    /// Of this index; `None` for the table's own.
    pub index: Option<IndexCodec>,
}

impl Chosen {
    fn of(filters: &[Expr], table: &TableDescriptor, form: KeyForm, index: Option<IndexCodec>) -> Self {
        Chosen { bounds: bounds::analyse(filters, table, &form), form, index }
    }

    /// Every column of a key that only one row has is fixed.
    pub fn is_points(&self) -> bool {
        let unique = self.index.as_ref().is_none_or(|index| index.descriptor.is_strict());
        unique && self.bounds.fixed.len() == self.form.columns().len()
    }

    /// How well it narrows the rows; more is better.
    fn rank(&self) -> (bool, usize, bool) {
        let closed = self.bounds.lower.is_some() && self.bounds.upper.is_some();
        (self.is_points(), self.bounds.fixed.len(), closed)
    }

    /// As a multiple of the cost of a whole scan.
    fn cost(&self, filters: &[Expr], table: &TableDescriptor, statistics: &TableStatistics) -> f64 {
        let used = self.bounds.fixed.len() + usize::from(self.bounds.lower.is_some() || self.bounds.upper.is_some());
        let is_bound = |filter: &&Expr| {
            self.form.columns().iter().take(used).any(|(at, _)| bounds::bounds_column(filter, &table.columns[*at].name))
        };
        let share = estimate::share(table, statistics, &Vec::from_iter(filters.iter().filter(is_bound)));
        if self.index.is_some() { share * FETCH_COST } else { share }
    }

    fn is_narrow(&self) -> bool {
        self.rank() > (false, 0, false)
    }
}

/// Chooses for conditions that all hold.
pub fn choose(filters: &[Expr], table: &TableDescriptor, statistics: Option<&TableStatistics>) -> Chosen {
    let primary = Chosen::of(filters, table, KeyForm::primary(table), None);
    if primary.is_points() {
        return primary;
    }
    let secondary = table.public_indexes().map(|index| {
        let codec = IndexCodec::new(table, index);
        Chosen::of(filters, table, codec.form().clone(), Some(codec))
    });
    let secondary = Vec::from_iter(secondary.filter(|chosen| !chosen.bounds.is_empty()));
    if let Some(statistics) = statistics.filter(|known| known.summary.rows >= LEAST_ROWS && !secondary.is_empty()) {
        let costed = |chosen: Chosen| (chosen.cost(filters, table, statistics), chosen);
        return secondary
            .into_iter()
            .map(costed)
            .fold(costed(primary), |best, next| if next.0 < best.0 { next } else { best })
            .1;
    }
    let best = secondary.into_iter().filter(Chosen::is_narrow).max_by_key(Chosen::rank);
    match best {
        Some(best) if best.rank() > primary.rank() => best,
        _ => primary,
    }
}

/// The condition compares a column of some key with something that has no columns.
pub fn mentions_key(filter: &Expr, table: &TableDescriptor) -> bool {
    let indexed = table.public_indexes().flat_map(|index| index.columns.iter().map(|column| column.at));
    table.key.iter().copied().chain(indexed).any(|at| bounds::bounds_column(filter, &table.columns[at].name))
}
