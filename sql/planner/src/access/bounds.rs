//! Matches conditions to the keys of one index (manual, 11.3): equalities on its first keys, then bounds on the next.

use pg::{
    Value, oid,
    operators::{Strategy, row_comparison},
    tree::Expr,
};

use super::index::{Index, IndexKey};
use crate::{
    cost::list_length,
    plan::{IndexBounds, KeyBound, KeyValues, Scalar},
    predicate::{PatternKind, Predicate, Test, datetime_bounds},
};

/// A condition that an index may enforce.
#[derive(Clone)]
pub(super) struct IndexClause<'a> {
    pub expr: &'a Expr,
    pub predicate: Option<Predicate<'a>>,
    /// The first fields of a comparison of rows, as far as they test the relation from one side.
    fields: Vec<Predicate<'a>>,
}

impl<'a> IndexClause<'a> {
    pub fn new(expr: &'a Expr, reads_row: &dyn Fn(&Expr) -> bool) -> Self {
        let fields = row_comparison(expr).map_or(&[][..], |(_, fields)| fields);
        let fields = fields.iter().map_while(|field| Predicate::of(field, reads_row)).collect();
        IndexClause { expr, predicate: Predicate::of(expr, reads_row), fields }
    }
}

/// The bounds that conditions put on an index.
#[derive(Default)]
pub(super) struct IndexMatch<'a> {
    equal: Vec<KeyValues>,
    range: Vec<KeyBound>,
    /// The conditions that the bounds come from.
    pub used: Vec<&'a Expr>,
    /// Those of them that all rows within the bounds meet.
    pub enforced: Vec<&'a Expr>,
    /// The expected number of spans.
    pub spans: f64,
    pub is_whole_key: bool,
}

/// The list has this very expression.
pub(super) fn contains(list: &[&Expr], expr: &Expr) -> bool {
    list.iter().any(|other| std::ptr::eq(*other, expr))
}

fn scalar(expr: &Expr) -> Scalar {
    Scalar::new(expr.clone())
}

impl<'a> IndexMatch<'a> {
    pub fn new(index: &Index, clauses: &[IndexClause<'a>]) -> Self {
        let mut this = IndexMatch { spans: 1.0, ..IndexMatch::default() };
        // The entry of a unique index has the row's key in its value.
        let mut keys = if index.is_unique { &index.keys[..index.own_keys] } else { &index.keys[..] };
        while keys.first().is_some_and(|key| this.add_equality(key, clauses)) {
            keys = &keys[1..];
        }
        if !keys.is_empty() {
            clauses.iter().for_each(|clause| this.add_bound(keys, clause));
        }
        let has_null = this.equal.iter().any(|values| matches!(values, KeyValues::Null));
        this.is_whole_key = index.is_unique && keys.is_empty() && !has_null;
        this
    }

    fn add_equality(&mut self, key: &IndexKey, clauses: &[IndexClause<'a>]) -> bool {
        let candidates = clauses.iter().filter(|clause| !contains(&self.used, clause.expr)).filter_map(|clause| {
            let own = clause.predicate.as_ref()?;
            let is_list = own.is_list() || matches!(own.test, Test::IsNull(true));
            (is_list && key.is_tested_by(own)).then_some((clause.expr, &own.test))
        });
        let Some((condition, test)) = candidates.min_by_key(|(_, test)| list_length(test) as u64) else { return false };
        self.equal.push(match test {
            Test::Compare(_, value) => KeyValues::List(vec![scalar(value)]),
            Test::OneOf(values) => KeyValues::List(values.iter().copied().map(scalar).collect()),
            Test::ElementOf(array) => KeyValues::Elements(scalar(array)),
            _ => KeyValues::Null,
        });
        self.spans *= list_length(test);
        let is_exact = match (test, key.key_type.kept_characters) {
            (Test::IsNull(_), _) => true,
            (Test::Compare(_, value), Some(kept)) => {
                matches!(value.as_const(), Some(Value::Text(text)) if text.len() < kept)
            }
            _ => key.key_type.is_exact(),
        };
        self.note(condition, is_exact);
        true
    }

    fn add_bound(&mut self, keys: &[IndexKey], clause: &IndexClause<'a>) {
        let (key_type, before) = (keys[0].key_type, self.range.len());
        let mut is_exact = false;
        match clause.predicate.as_ref().filter(|own| keys[0].is_tested_by(own)).map(|own| &own.test) {
            Some(Test::IsNull(false)) => {
                is_exact = true;
                self.range.push(KeyBound::NotNull);
            }
            _ if !key_type.has_ranges() => {}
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
            _ => self.range.extend(row_bound(keys, clause)),
        }
        if self.range.len() > before {
            self.note(clause.expr, is_exact);
        }
    }

    fn note(&mut self, condition: &'a Expr, is_exact: bool) {
        // An execution may ignore the second list and all behind it.
        let lists = self.equal.iter().filter(|values| !values.is_single()).count();
        self.used.push(condition);
        self.enforced.extend((is_exact && lists <= 1).then_some(condition));
    }

    /// The bounds leave out no value, but perhaps NULL.
    pub fn is_unbounded(&self) -> bool {
        self.equal.is_empty() && self.range.iter().all(|bound| matches!(bound, KeyBound::NotNull))
    }

    /// The only bound is a pattern that may turn out to have no prefix.
    pub fn may_be_unbounded(&self) -> bool {
        self.equal.is_empty()
            && matches!(&self.range[..], [KeyBound::Prefix(_, pattern)] if pattern.expr().as_const().is_none())
    }

    pub fn into_bounds(self, index: &Index) -> IndexBounds {
        IndexBounds {
            index: index.codec.clone(),
            prefix: index.prefix.clone(),
            columns: index.keys.iter().map(|key| key.key_type).collect(),
            equal: self.equal,
            range: self.range,
            is_whole_key: self.is_whole_key,
            conditions: self.used.into_iter().cloned().collect(),
        }
    }
}

/// The bound of `(a, b) > (x, y)`, as far as the fields are keys of one direction.
fn row_bound(keys: &[IndexKey], clause: &IndexClause) -> Option<KeyBound> {
    let Test::Compare(strategy, _) = clause.fields.first()?.test else { return None };
    let values = Vec::from_iter(clause.fields.iter().zip(keys).map_while(|(field, key)| {
        let Test::Compare(own, value) = field.test else { return None };
        let has_direction = key.key_type.encoding.descending == keys[0].key_type.encoding.descending;
        (own == strategy && has_direction && key.key_type.has_ranges() && key.is_tested_by(field))
            .then(|| scalar(value))
    }));
    let strategy = match strategy {
        _ if values.len() == row_comparison(clause.expr)?.1.len() => strategy,
        _ if strategy.is_lower_bound() => Strategy::GreaterOrEqual,
        _ => Strategy::LessOrEqual,
    };
    (!values.is_empty()).then_some(KeyBound::Compare(strategy, values))
}
