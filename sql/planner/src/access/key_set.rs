//! Plans bitmap scans: AND and OR of several indexes (PostgreSQL manual, 11.5), inverted index searches, and lookups by
//! `ctid`.

use std::{borrow::Cow, sync::Arc};

use pg::{
    eval::as_column,
    operators::{Strategy, is_same},
    spatial_index::SpatialCondition,
    spatial_terms, terms,
    tree::{BoolOp, Expr, ExprKind},
};
use table::codec::{TermKind, locator};

use super::{
    bounds::{IndexClause, IndexMatch, contains_by_address},
    index::{Index, InvertedIndex},
    scan::ScanPlanner,
};
use crate::{
    cost::{HASH_BUILD, ROUND_TRIP, SCAN_ROW, SEEK, list_length},
    plan::{KeySet, Scalar, ScanColumn, TermSearch},
    predicate::{Test, operands},
};

/// The number of terms that a search in an inverted index is expected to read.
const TERMS: f64 = 3.0;

/// A candidate bitmap scan: the indexes that find a set of row keys, with the estimated row count and cost.
pub(super) struct KeySetPath<'a> {
    pub set: KeySet,
    pub rows: f64,
    /// The estimated cost of collecting the row keys from the indexes, in microseconds. It excludes the first network
    /// round trip.
    pub cost: f64,
    pub used_conditions: Vec<&'a Expr>,
}

impl<'a> ScanPlanner<'a> {
    /// Returns the cheapest index combination (bitmap scan) that finds all wanted rows; `None` if no index applies.
    pub(super) fn cheapest_key_set(&self) -> Option<KeySetPath<'a>> {
        self.intersection(&self.clauses, &[])
    }

    /// Chooses indexes whose intersection contains all rows that satisfy `clauses`. If `clauses` are one arm of an OR,
    /// `around` has the conditions outside that OR, which may narrow the index bounds further.
    fn intersection(&self, clauses: &[IndexClause<'a>], around: &[IndexClause<'a>]) -> Option<KeySetPath<'a>> {
        if clauses.is_empty() {
            return None;
        }

        let all = if around.is_empty() { Cow::Borrowed(clauses) } else { Cow::Owned([clauses, around].concat()) };
        let mut parts =
            Vec::from_iter(self.table.indexes.iter().filter_map(|index| self.ordered_index_path(index, &all)));
        parts.retain(|part| clauses.iter().any(|clause| contains_by_address(&part.used_conditions, clause.expr)));

        let has_index_path = !parts.is_empty();
        for clause in clauses {
            let inverted = self.table.inverted.iter().filter(|index| self.has_all_rows(index.predicate.as_ref(), &all));
            parts.extend(inverted.filter_map(|index| {
                self.spatial_index_path(index, clause).or_else(|| self.inverted_index_path(index, clause))
            }));
            parts.extend(self.ctid_path(clause, has_index_path).or_else(|| self.union(clause, &all)));
            parts.extend(self.current_of_path(clause));
        }

        let total = |part: &KeySetPath| part.cost + part.rows * self.fetch_cost();
        parts.sort_by(|left, right| total(left).total_cmp(&total(right)));
        parts.into_iter().reduce(|merged, part| {
            let rows = (merged.rows * part.rows / self.table.estimate.rows).max(1.0);
            let cost = merged.cost + part.cost + ROUND_TRIP;
            // Always intersect two inverted index searches, whatever the estimated cost. Their selectivities are only
            // guesses, and the executor finds out which one matches fewer rows.
            let are_searches = matches!((&merged.set, &part.set), (KeySet::Terms(_), KeySet::Terms(_)));
            let pays = are_searches || cost + rows * self.fetch_cost() < total(&merged);
            if !pays
                || part.used_conditions.iter().any(|condition| contains_by_address(&merged.used_conditions, condition))
            {
                return merged;
            }

            let mut sets = if let KeySet::And(sets) = merged.set { sets } else { vec![merged.set] };
            sets.push(part.set);
            KeySetPath {
                set: KeySet::And(sets),
                rows,
                cost,
                used_conditions: [merged.used_conditions, part.used_conditions].concat(),
            }
        })
    }

    fn union(&self, clause: &IndexClause<'a>, around: &[IndexClause<'a>]) -> Option<KeySetPath<'a>> {
        if !matches!(clause.expr.kind, ExprKind::Bool(BoolOp::Or, _)) || clause.predicate.is_some() {
            return None;
        }

        let mut sets = Vec::new();
        let mut rows = 0.0;
        let mut cost = 0.0;
        for arm in operands(BoolOp::Or, clause.expr) {
            let clauses =
                operands(BoolOp::And, arm).into_iter().map(|part| IndexClause::new(part, &|expr| self.reads_row(expr)));
            let part = self.intersection(&Vec::from_iter(clauses), around)?;
            rows += part.rows;
            cost += part.cost;
            sets.push(part.set);
        }

        Some(KeySetPath {
            set: KeySet::Or(sets),
            rows: self.table.estimate.rows.min(rows),
            cost,
            used_conditions: vec![clause.expr],
        })
    }

    fn ordered_index_path(&self, index: &Index, clauses: &[IndexClause<'a>]) -> Option<KeySetPath<'a>> {
        let index_match = IndexMatch::new(index, clauses);
        if index_match.used.is_empty() || !self.has_all_rows(index.predicate.as_ref(), clauses) {
            return None;
        }

        let (rows, cost) = self.entries(index, &index_match);
        let used = index_match.used.clone();
        Some(KeySetPath {
            set: KeySet::Index(index_match.into_bounds(index)),
            rows,
            cost: cost + rows * HASH_BUILD,
            used_conditions: used,
        })
    }

    /// Matches a condition on the box of a `geometry` or a `geography`.
    pub(super) fn spatial_index_path(&self, index: &InvertedIndex, clause: &IndexClause<'a>) -> Option<KeySetPath<'a>> {
        let is_spatial = |key: &usize| matches!(index.terms[*key], Some(TermKind::Cells(_)));
        let (key, operand) = (0..index.keys.len()).filter(is_spatial).find_map(|key| {
            let condition = SpatialCondition::of(clause.expr)?;
            let subject = condition.operands.iter().position(|operand| is_same(operand, &index.keys[key]))?;
            Some((key, condition.search_operand(subject))).filter(|(_, operand)| !self.reads_row(operand))
        })?;

        let search = TermSearch {
            index: Arc::clone(&index.codec),
            key,
            kind: index.terms[key]?,
            key_type: index.keys[key].ty,
            operator: "&&",
            operand: Scalar::new(operand),
            condition: clause.expr.clone(),
        };
        let rows = self.rows_for(&[clause.expr]);
        let cost = TERMS * SEEK + rows * (SCAN_ROW + HASH_BUILD);
        Some(KeySetPath { set: KeySet::Terms(search), rows, cost, used_conditions: vec![clause.expr] })
    }

    fn inverted_index_path(&self, index: &InvertedIndex, clause: &IndexClause<'a>) -> Option<KeySetPath<'a>> {
        let predicate = clause.predicate.as_ref()?;
        let (operator, operand) = match predicate.test {
            Test::Operator(name, operand) => (name, operand),
            Test::Compare(Strategy::Equal, operand) => ("=", operand),
            _ => return None,
        };
        let key = index.keys.iter().position(|key| predicate.is_about(key))?;
        let kind = index.terms[key].filter(|kind| match kind {
            TermKind::Parts => terms::serves(index.keys[key].ty, operator),
            TermKind::Spatial => spatial_terms::serves(index.keys[key].ty, operator, operand.ty),
            TermKind::Ranges => pg::extents::serves(operator),
            TermKind::Cells(_) => false,
            TermKind::Trigrams => pg::eval::class_terms::serves_trigrams(operator),
            TermKind::Cube => operator == pg::eval::class_terms::MEETS_CUBE,
            TermKind::Path => pg::eval::class_terms::serves_paths(operator),
            TermKind::Scalar => matches!(predicate.test, Test::Compare(Strategy::Equal, _)),
        })?;

        let search = TermSearch {
            index: Arc::clone(&index.codec),
            key,
            kind,
            key_type: index.keys[key].ty,
            operator,
            operand: Scalar::new(operand.clone()),
            condition: clause.expr.clone(),
        };
        let rows = self.rows_for(&[clause.expr]);
        let cost = TERMS * (SEEK + rows * (SCAN_ROW + HASH_BUILD));
        Some(KeySetPath { set: KeySet::Terms(search), rows, cost, used_conditions: vec![clause.expr] })
    }

    /// Matches the condition that WHERE CURRENT OF has become.
    fn current_of_path(&self, clause: &IndexClause<'a>) -> Option<KeySetPath<'a>> {
        let predicate = clause.predicate.as_ref()?;
        let Test::Compare(Strategy::Equal, key) = predicate.test else { return None };
        if !self.table.columns.contains(&(as_column(predicate.subject)?, ScanColumn::RowKey)) {
            return None;
        }

        let set = KeySet::RowKey(Scalar::new(key.clone()));
        Some(KeySetPath { set, rows: 1.0, cost: 0.0, used_conditions: vec![clause.expr] })
    }

    /// Matches a condition on `ctid`. `has_index_path` says whether an index serves another condition.
    fn ctid_path(&self, clause: &IndexClause<'a>, has_index_path: bool) -> Option<KeySetPath<'a>> {
        let predicate = clause.predicate.as_ref()?;
        if !self.table.columns.contains(&(as_column(predicate.subject)?, ScanColumn::Ctid)) {
            return None;
        }

        // A `ctid` that is only a hash of its row costs a scan of the table, unless the transaction has computed it.
        // That is likely if it comes from a column or a subquery. For any other, an index is the safer way.
        let is_column = |part: &Expr| as_column(part).is_some() || matches!(part.kind, ExprKind::SubColumn(_));
        let is_computed = |value: &Expr| value.find(0, &mut |part, _| is_column(part).then_some(())).is_some();
        let accepts_any = !has_index_path || locator::integer_key(&self.table.table).is_some();

        let one = |value: &Expr| KeySet::Ctid(Scalar::new(value.clone()));
        let set = match &predicate.test {
            Test::Compare(Strategy::Equal, value) | Test::ElementOf(value) if accepts_any || is_computed(value) => {
                one(value)
            }
            Test::OneOf(values) if accepts_any => KeySet::Or(values.iter().copied().map(one).collect()),
            _ => return None,
        };
        Some(KeySetPath { set, rows: list_length(&predicate.test), cost: 0.0, used_conditions: vec![clause.expr] })
    }
}
