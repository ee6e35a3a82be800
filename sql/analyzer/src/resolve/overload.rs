//! The choice among overloaded functions or operators of which none matches exactly (manual, 10.2 and 10.3).

use pg::oid::UNKNOWN;

use super::types::STRING;
use crate::analyzer::Analyzer;

/// The outcome of resolving a call.
pub(crate) enum Choice<T> {
    One(T),
    Missing,
    Ambiguous,
}

/// Keeps the candidates with the highest score.
fn keep_best<T>(candidates: &mut Vec<T>, score: impl Fn(&T) -> usize) {
    if candidates.len() > 1 {
        let best = candidates.iter().map(&score).max();
        candidates.retain(|candidate| Some(score(candidate)) == best);
    }
}

impl Analyzer<'_> {
    /// Chooses the candidate that suits arguments of the types `actual`. `types` gives a candidate's declared types.
    pub(super) fn choose_overload<T>(
        &self,
        actual: &[u32],
        mut candidates: Vec<T>,
        types: impl Fn(&T) -> &[u32],
    ) -> Choice<T> {
        candidates.retain(|candidate| self.can_pass(actual, types(candidate)));
        if candidates.len() <= 1 {
            return candidates.pop().map_or(Choice::Missing, Choice::One);
        }

        let bases = Vec::from_iter(actual.iter().map(|ty| self.base_type(*ty)));
        let count = |candidate: &T, is_good: &dyn Fn(u32, u32) -> bool| {
            bases.iter().zip(types(candidate)).filter(|(from, to)| **from != UNKNOWN && is_good(**from, **to)).count()
        };
        let is_preferred = |from: u32, to: u32| self.type_category(to) == (self.type_category(from).0, true);
        keep_best(&mut candidates, |candidate| count(candidate, &|from, to| from == to));
        keep_best(&mut candidates, |candidate| count(candidate, &|from, to| from == to || is_preferred(from, to)));

        let untyped = Vec::from_iter((0..bases.len()).filter(|at| bases[*at] == UNKNOWN));
        let category = |at: &usize| self.literal_category(candidates.iter().map(|candidate| types(candidate)[*at]));
        if let Some(categories) = untyped.iter().map(category).collect::<Option<Vec<_>>>() {
            let suits = |candidate: &T| {
                untyped.iter().map(|at| self.type_category(types(candidate)[*at])).eq(categories.iter().copied())
            };
            keep_best(&mut candidates, |candidate| usize::from(suits(candidate)));
        }

        // As a last resort, the literals are tried as the one type that all other arguments have.
        let mut typed = bases.iter().filter(|ty| **ty != UNKNOWN);
        if candidates.len() > 1
            && !untyped.is_empty()
            && let Some(only) = typed.next().filter(|first| typed.all(|ty| ty == *first))
        {
            let assumed = vec![*only; bases.len()];
            candidates.retain(|candidate| self.can_pass(&assumed, types(candidate)));
        }
        candidates.pop().filter(|_| candidates.is_empty()).map_or(Choice::Ambiguous, Choice::One)
    }

    /// Given the types that the candidates declare for a literal, returns the category that it takes, and whether a
    /// preferred type of that category is on offer. Strings win; other categories must be unanimous.
    fn literal_category(&self, declared: impl Iterator<Item = u32>) -> Option<(u8, bool)> {
        let offered = Vec::from_iter(declared.map(|ty| self.type_category(ty)));
        let first = offered.first()?.0;
        let category = if offered.iter().any(|(category, _)| *category == STRING) {
            STRING
        } else {
            offered.iter().all(|(category, _)| *category == first).then_some(first)?
        };
        Some((category, offered.contains(&(category, true))))
    }
}
