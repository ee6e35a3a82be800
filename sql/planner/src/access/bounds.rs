//! Matches conditions to the keys of one index (PostgreSQL manual, 11.3): equalities on its first keys, then bounds on
//! the next. Conditions on later keys are tested on the index entries.

use pg::{
    Value,
    collation::{Collator, without_key},
    eval::SortOrder,
    oid,
    operators::{Strategy, is_same, network_bounds, row_comparison},
    tree::{BoolOp, Expr, ExprKind},
};

use super::index::{Index, IndexKey};
use crate::{
    cost::list_length,
    plan::{IndexBounds, KeyBound, KeyValues, Scalar},
    predicate::{PatternKind, Predicate, Test, datetime_bounds, operands},
};

/// A condition that an index may enforce.
#[derive(Clone)]
pub(super) struct IndexClause<'a> {
    pub expr: &'a Expr,
    pub predicate: Option<Predicate<'a>>,
    /// For a row comparison such as `(a, b) > (x, y)`: the field comparisons `a > x` and `b > y`. The list stops before
    /// the first one that is not a test of the scanned relation against an outside value.
    fields: Vec<Predicate<'a>>,
    /// For a keyset pagination condition `a > x OR (a = x AND …)`: its predicates on `a`, from [`keyset_arms`].
    arms: Vec<Predicate<'a>>,
}

impl<'a> IndexClause<'a> {
    pub fn new(expr: &'a Expr, reads_row: &dyn Fn(&Expr) -> bool) -> Self {
        let fields = row_comparison(expr).map_or(&[][..], |(_, fields)| fields);
        let fields = fields.iter().map_while(|field| Predicate::of(field, reads_row)).collect();
        let arms = keyset_arms(expr, reads_row).unwrap_or_default();
        IndexClause { expr, predicate: Predicate::of(expr, reads_row), fields, arms }
    }
}

/// Matches the keyset pagination pattern `a > x OR (a = x AND …) OR …`, which spells out a row comparison. Returns the
/// predicates on `a`, the inequality first.
fn keyset_arms<'a>(expr: &'a Expr, reads_row: &dyn Fn(&Expr) -> bool) -> Option<Vec<Predicate<'a>>> {
    let ExprKind::Bool(BoolOp::Or, _) = expr.kind else { return None };
    let arms = operands(BoolOp::Or, expr).into_iter().map(|arm| operands(BoolOp::And, arm));
    let (single, ties): (Vec<_>, Vec<_>) = arms.partition(|parts| parts.len() == 1);
    let [single] = &single[..] else { return None };
    let first = Predicate::of(single[0], reads_row)?;
    let Test::Compare(Strategy::Less | Strategy::Greater, bound) = first.test else { return None };

    // Match the arms of the form `a = x AND …`. Each arm may spell `x` as a different parameter or subquery. Different
    // constants are rejected, because a separate index range for each arm is then better.
    let is_tie = |predicate: &Predicate| {
        // Under a deterministic collation, only the inequality compares sort keys.
        let is_bound = |value: &Expr| match (value.as_const(), Collator::of_key(first.subject)) {
            (Some(Value::Text(text)), Some((_, by))) => bound.as_const() == Some(&Value::Bytea(by.key(text))),
            (value, _) => value == bound.as_const(),
        };
        is_same(without_key(predicate.subject), without_key(first.subject))
            && matches!(predicate.test, Test::Compare(Strategy::Equal, value) if is_bound(value))
    };

    let ties =
        ties.into_iter().map(|parts| parts.into_iter().filter_map(|part| Predicate::of(part, reads_row)).find(is_tie));
    [Some(first.clone())].into_iter().chain(ties).collect()
}

/// The result of matching a scan's conditions to one index: the bounds on the index's leading columns.
#[derive(Default)]
pub(super) struct IndexMatch<'a> {
    equalities: Vec<KeyValues>,
    range: Vec<KeyBound>,
    is_by_label: bool,
    /// The conditions that the bounds come from.
    pub used: Vec<&'a Expr>,
    /// The conditions in `used` that every row within the bounds satisfies, so that they need no recheck.
    pub enforced: Vec<&'a Expr>,
    /// The expected number of spans (key ranges or single keys) to read.
    pub spans: f64,
    pub is_whole_key: bool,
}

/// Returns whether `list` contains `expr` itself, compared by address.
pub(super) fn contains_by_address(list: &[&Expr], expr: &Expr) -> bool {
    list.iter().any(|other| std::ptr::eq(*other, expr))
}

fn scalar(expr: &Expr) -> Scalar {
    Scalar::new(expr.clone())
}

impl<'a> IndexMatch<'a> {
    pub fn new(index: &Index, clauses: &[IndexClause<'a>]) -> Self {
        let mut this = IndexMatch { spans: 1.0, ..IndexMatch::default() };

        // The primary key columns are not part of a unique index's key, so bounds can only use the declared columns.
        let mut keys = if index.is_unique { &index.keys[..index.own_keys] } else { &index.keys[..] };
        while keys.first().is_some_and(|key| this.add_equality(key, clauses)) {
            keys = &keys[1..];
        }
        if !keys.is_empty() {
            this.add_bounds(keys, clauses);
        }

        let has_null = this.equalities.iter().any(|values| matches!(values, KeyValues::Null));
        this.is_whole_key = index.is_unique && keys.is_empty() && !has_null;
        this
    }

    /// Returns bounds on the index columns that cannot narrow the scanned range, such as `b` in `a > 1 AND b = 2` on an
    /// index `(a, b)`. Each comes with its column's position. They are used to filter index entries.
    pub fn of_later_keys(&self, index: &Index, clauses: &[IndexClause<'a>]) -> Vec<(usize, Self)> {
        let end = if index.is_unique { index.own_keys } else { index.keys.len() };
        let mut later_matches = Vec::new();
        if self.equalities.len() + 1 >= end {
            return later_matches;
        }

        let unused = clauses.iter().filter(|clause| !contains_by_address(&self.used, clause.expr));
        let mut open = Vec::from_iter(unused.cloned());
        for at in self.equalities.len() + 1..end {
            let mut later = IndexMatch { spans: 1.0, ..IndexMatch::default() };
            if !later.add_equality(&index.keys[at], &open) {
                later.add_bounds(&index.keys[at..=at], &open);
            }
            open.retain(|clause| !contains_by_address(&later.used, clause.expr));
            if !later.is_unbounded() {
                later_matches.push((at, later));
            }
        }
        later_matches
    }

    /// Returns whether the first index column is restricted by an equality, an IN list or IS NULL.
    pub fn has_equality(&self) -> bool {
        !self.equalities.is_empty()
    }

    /// Returns the number of leading index columns that have an equality, an IN list or IS NULL.
    pub fn equality_count(&self) -> usize {
        self.equalities.len()
    }

    /// Converts a result of [`IndexMatch::of_later_keys`] to bounds on the single index column at position `at`. They
    /// filter index entries, and do not narrow the scanned range.
    pub fn into_later_bounds(self, index: &Index, at: usize) -> IndexBounds {
        let bounds = self.into_bounds(index);
        IndexBounds { columns: bounds.columns[at..=at].into(), ..bounds }
    }

    /// If the index column `next`, which follows the columns with equalities, is an enum, makes the scan read one key
    /// range per enum label. The rows then come in enum order.
    fn split_by_enum_labels(&mut self, next: &IndexKey) {
        if let Some(labels) = next.key_type.labels.filter(|_| !self.is_by_label) {
            self.is_by_label = true;
            self.spans *= labels.len().max(1) as f64;
        }
    }

    /// Returns how many leading index columns can be read in enum order, should they be enums. Index keys hold an
    /// enum label's oid, so enum order is only possible by scanning one key range per label.
    pub fn listed_keys(&self, index: &Index) -> usize {
        let lists = self.equalities.iter().filter(|values| !values.is_single()).count();
        let listed = if lists <= 1 { self.equalities.len() + 1 } else { 1 };
        listed.min(if index.is_unique { index.own_keys } else { index.keys.len() })
    }

    /// If `order` sorts by an enum, and that enum is the first index column without an equality, makes the scan read
    /// one key range per label. That yields enum order, as [`Index::presorted`] assumes.
    pub fn follow_order(&mut self, index: &Index, order: &[(Expr, SortOrder)]) {
        if let Some(next) = index.keys[..self.listed_keys(index)].get(self.equalities.len())
            && order.iter().any(|(expr, _)| next.has(expr, next.key_type.class))
        {
            self.split_by_enum_labels(next);
        }
    }

    fn add_equality(&mut self, key: &IndexKey, clauses: &[IndexClause<'a>]) -> bool {
        let candidates =
            clauses.iter().filter(|clause| !contains_by_address(&self.used, clause.expr)).filter_map(|clause| {
                let predicate = clause.predicate.as_ref()?;
                let is_list = predicate.is_list() || matches!(predicate.test, Test::IsNull(true));
                (is_list && key.is_tested_by(predicate)).then_some((clause.expr, &predicate.test))
            });
        let Some((condition, test)) = candidates.min_by_key(|(_, test)| list_length(test) as u64) else { return false };

        self.equalities.push(match test {
            Test::Compare(_, value) => KeyValues::List(vec![scalar(value)]),
            Test::OneOf(values) => KeyValues::List(values.iter().copied().map(scalar).collect()),
            Test::ElementOf(array) => KeyValues::Elements(scalar(array)),
            _ => KeyValues::Null,
        });
        self.spans *= list_length(test);

        let is_exact = match (test, key.key_type.kept_characters) {
            (Test::IsNull(_), _) => true,
            (Test::Compare(_, value), Some(characters)) => {
                matches!(value.as_const(), Some(Value::Text(text)) if text.len() < characters)
            }
            _ => key.key_type.is_exact(),
        };
        self.record_used_condition(condition, is_exact);
        true
    }

    fn add_bounds(&mut self, keys: &[IndexKey], clauses: &[IndexClause<'a>]) {
        clauses.iter().for_each(|clause| self.add_bound(keys, clause));
        if self.range.iter().any(|bound| matches!(bound, KeyBound::Compare(..))) {
            self.split_by_enum_labels(&keys[0]);
        }
    }

    fn add_bound(&mut self, keys: &[IndexKey], clause: &IndexClause<'a>) {
        let key_type = keys[0].key_type;
        let bound_count = self.range.len();
        let mut is_exact = false;
        let predicate = clause.predicate.as_ref().filter(|predicate| keys[0].is_tested_by(predicate));
        match predicate.map(|predicate| &predicate.test) {
            Some(Test::IsNull(false)) => {
                is_exact = true;
                self.range.push(KeyBound::NotNull);
            }
            _ if !key_type.has_ranges() && key_type.labels.is_none() => {}
            Some(Test::Compare(strategy, value)) if strategy.is_lower_bound() != strategy.is_upper_bound() => {
                is_exact = key_type.is_exact();
                self.range.push(KeyBound::Compare(*strategy, vec![scalar(value)]));
            }
            Some(Test::CompareAcross(strategy, value)) => {
                let bounds = datetime_bounds(*strategy, value, key_type.class);
                self.range.extend(bounds.map(|(side, value)| KeyBound::Datetime(side, Scalar::new(value))));
            }
            Some(Test::Operator(name, pattern)) if key_type.class == oid::TEXT => {
                let has_prefix = |kind: &PatternKind| match pattern.as_const() {
                    Some(Value::Text(text)) => !kind.prefix(text).is_empty(),
                    _ => true,
                };
                let kind = PatternKind::of_operator(name).filter(has_prefix);
                self.range.extend(kind.map(|kind| KeyBound::Prefix(kind, scalar(pattern))));
            }
            Some(Test::Operator("<<" | "<<=", network)) if key_type.class == oid::INET => {
                let bounds = [Strategy::GreaterOrEqual, Strategy::LessOrEqual].into_iter().zip(network_bounds(network));
                self.range.extend(bounds.map(|(side, value)| KeyBound::Compare(side, vec![Scalar::new(value)])));
            }
            _ => self.range.extend(row_bound(keys, clause).or_else(|| keyset_bound(&keys[0], clause))),
        }

        if self.range.len() > bound_count {
            self.record_used_condition(clause.expr, is_exact);
        }
    }

    fn record_used_condition(&mut self, condition: &'a Expr, is_exact: bool) {
        // If several IN lists combine into too many key ranges, the executor uses only the earlier ones. So conditions
        // from the second IN list on must stay in the scan's filter.
        let lists = self.equalities.iter().filter(|values| !values.is_single()).count();
        self.used.push(condition);
        if is_exact && lists <= 1 {
            self.enforced.push(condition);
        }
    }

    /// Returns whether the bounds exclude no value, except perhaps NULL.
    pub fn is_unbounded(&self) -> bool {
        self.equalities.is_empty() && self.range.iter().all(|bound| matches!(bound, KeyBound::NotNull))
    }

    /// Returns whether the only bound is a pattern that is unknown until run time, as in `a LIKE $1`. If the pattern
    /// starts with a wildcard, the scan reads the whole index.
    pub fn may_be_unbounded(&self) -> bool {
        self.equalities.is_empty()
            && matches!(&self.range[..], [KeyBound::Prefix(_, pattern)] if pattern.expr().as_const().is_none())
    }

    pub fn into_bounds(self, index: &Index) -> IndexBounds {
        IndexBounds {
            index: index.codec.clone(),
            prefix: index.prefix.clone(),
            shards: index.shards,
            columns: index.keys.iter().map(|key| key.key_type).collect(),
            equal: self.equalities,
            range: self.range,
            is_by_label: self.is_by_label,
            is_whole_key: self.is_whole_key,
            conditions: self.used.into_iter().cloned().collect(),
        }
    }
}

/// Returns the index bound for a row comparison such as `(a, b) > (x, y)`. It uses the leading fields for as long as
/// they match the index columns, and those columns all sort in the same direction.
fn row_bound(keys: &[IndexKey], clause: &IndexClause) -> Option<KeyBound> {
    let Test::Compare(strategy, _) = clause.fields.first()?.test else { return None };
    let values = Vec::from_iter(clause.fields.iter().zip(keys).enumerate().map_while(|(at, (field, key))| {
        let Test::Compare(field_strategy, value) = field.test else { return None };
        let has_direction = key.key_type.encoding.descending == keys[0].key_type.encoding.descending;
        let has_order = key.key_type.has_ranges() || (at == 0 && key.key_type.labels.is_some());
        (field_strategy == strategy && has_direction && has_order && key.is_tested_by(field)).then(|| scalar(value))
    }));

    let strategy = if values.len() == row_comparison(clause.expr)?.1.len() {
        strategy
    } else if strategy.is_lower_bound() {
        Strategy::GreaterOrEqual
    } else {
        Strategy::LessOrEqual
    };
    (!values.is_empty()).then_some(KeyBound::Compare(strategy, values))
}

/// Returns the index bound for a keyset pagination condition such as `a > 1 OR (a = 1 AND b > 2)`, as matched by
/// [`keyset_arms`].
fn keyset_bound(key: &IndexKey, clause: &IndexClause) -> Option<KeyBound> {
    let Test::Compare(strategy, _) = clause.arms.first()?.test else { return None };
    let values = clause.arms.iter().map(|arm| match arm.test {
        Test::Compare(_, value) if key.is_tested_by(arm) && key.key_type.has_ranges() => Some(scalar(value)),
        _ => None,
    });
    Some(KeyBound::CompareAny(strategy, values.collect::<Option<_>>()?))
}
