//! Tests of the checker of sets that are cleared.

use std::{collections::BTreeSet, time::Duration};

use sim::check::cleared::{History, Observation, Span, check};

fn span(called: u64, answered: u64) -> Span {
    let answered = (answered != 0).then(|| Duration::from_millis(answered));
    Span { called: Duration::from_millis(called), answered }
}
fn history(added: &[(u64, Span)], cleared: &[Span], looks: &[(Span, &[u64])]) -> History {
    History {
        added: added.iter().copied().collect(),
        refused: BTreeSet::from([99]),
        cleared: cleared.iter().map(|span| (*span, None)).collect(),
        looks: looks.iter().map(|(span, seen)| look(*span, seen, &[], u64::MAX)).collect(),
    }
}
fn look(span: Span, seen: &[u64], journal: &[u64], journal_from: u64) -> Observation {
    let set = |of: &[u64]| of.iter().copied().collect();
    Observation { span, seen: set(seen), journal: set(journal), journal_from }
}

#[test]
fn old_or_new_passes() {
    let added = [(1, span(1, 2)), (2, span(20, 21)), (3, span(30, 0))];
    let cleared = [span(10, 15)];
    for (at, seen) in
        [(3, &[1][..]), (11, &[1]), (11, &[]), (16, &[]), (22, &[2]), (31, &[2]), (31, &[2, 3]), (9, &[1])]
    {
        check(&history(&added, &cleared, &[(span(at, at + 1), seen)])).unwrap();
    }
    // An unanswered clear may take effect at any time, or never.
    check(&history(&added, &[span(10, 0)], &[(span(40, 41), &[1, 2]), (span(42, 43), &[])])).unwrap();
}

#[test]
fn what_was_cleared_and_comes_back_is_found() {
    let added = [(1, span(1, 2))];
    let cleared = [span(10, 15)];
    check(&history(&added, &cleared, &[(span(16, 17), &[1])])).unwrap_err();
}

#[test]
fn what_was_added_and_is_lost_is_found() {
    let added = [(1, span(1, 2)), (2, span(20, 21))];
    check(&history(&added, &[span(10, 15)], &[(span(22, 23), &[])])).unwrap_err();
    check(&history(&added, &[], &[(span(4, 5), &[])])).unwrap_err();
}

#[test]
fn what_nobody_added_is_found() {
    check(&history(&[], &[], &[(span(4, 5), &[7])])).unwrap_err();
    check(&history(&[(7, span(6, 7))], &[], &[(span(4, 5), &[7])])).unwrap_err();
    check(&history(&[(99, span(1, 2))], &[], &[(span(4, 5), &[99])])).unwrap_err();
}

#[test]
fn an_element_that_comes_with_an_emptying_outlives_it() {
    let mut good = history(&[(1, span(10, 15))], &[], &[(span(16, 17), &[1])]);
    good.cleared.push((span(10, 15), Some(1)));
    check(&good).unwrap();
    good.looks.push(look(span(18, 19), &[], &[], u64::MAX));
    check(&good).unwrap_err();
}

#[test]
fn a_commit_by_a_schema_that_is_gone_is_found() {
    // A slow insert overlaps a whole clear, so either order is valid.
    let slow = history(&[(1, span(1, 30))], &[span(10, 15)], &[]);
    let with = |looks: &[Observation]| check(&History { looks: looks.to_vec(), ..clone(&slow) });
    let gone = look(span(31, 32), &[], &[1], 0);
    with(std::slice::from_ref(&gone)).unwrap();
    with(&[look(span(12, 13), &[], &[], 0), gone.clone()]).unwrap();
    // The read at time 20, after the clear, does not find element 1 in the journal of inserts. So the insert came
    // after the clear, and the element must survive.
    with(&[look(span(20, 21), &[], &[], 0), gone.clone()]).unwrap_err();
    with(&[look(span(20, 21), &[], &[], 0), look(span(31, 32), &[1], &[1], 0)]).unwrap();
    // This read scans the journal of inserts only from element 2 on, so it says nothing about element 1.
    with(&[look(span(20, 21), &[], &[], 2), gone]).unwrap();
}

fn clone(history: &History) -> History {
    let History { added, refused, cleared, looks } = history;
    History { added: added.clone(), refused: refused.clone(), cleared: cleared.clone(), looks: looks.clone() }
}
