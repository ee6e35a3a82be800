//! Property tests: serial histories pass, anomalies injected into them are found, and long histories are checked
//! quickly.

use std::collections::BTreeMap;

use proptest::prelude::*;

use crate::{Guarantee, Level, Operation, Outcome, Transaction, Verdict, append, linearizable};

/// A planned transaction for generating a history. It holds:
/// - its steps, as (key, whether the step appends)
/// - a code for its outcome
/// - how many nanoseconds before its serialization point it is called, and how many after it returns
type PlannedTransaction = (Vec<(u64, bool)>, u8, u64, u64);

fn arb_transactions(count: usize) -> impl Strategy<Value = Vec<PlannedTransaction>> {
    let wish = (prop::collection::vec((0..4u64, any::<bool>()), 1..5), 0..20u8, 0..100u64, 0..100u64);
    prop::collection::vec(wish, 1..count)
}

/// Builds a serial history: each transaction takes effect at a distinct instant between its call and its return.
fn serial_history(planned_transactions: &[PlannedTransaction]) -> Vec<Transaction> {
    let mut lists: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut history = Vec::new();
    for (n, (steps, end, before, after)) in (0..).zip(planned_transactions) {
        let moment = 1_000 + n * 20;
        let (outcome, happens) = match end {
            0 => (Outcome::Fail, false),
            1 => (Outcome::Unknown, true),
            2 => (Outcome::Unknown, false),
            _ => (Outcome::Ok, true),
        };

        let mut local_lists = lists.clone();
        let mut operations = Vec::new();
        for (step, &(key, append)) in (0..).zip(steps) {
            let list = local_lists.entry(key).or_default();
            if append {
                list.push(n * 10 + step);
                operations.push(Operation::Append(key, n * 10 + step));
            } else {
                operations.push(Operation::List(key, list.clone()));
            }
        }
        if happens {
            lists = local_lists;
        }

        let invoked_ns = moment - before;
        let returned_ns = moment + after;
        history.push(Transaction { session: n, invoked_ns, returned_ns, outcome, operations });
    }

    // End the history with a transaction that reads all lists.
    let at = 1_000_000_000;
    let operations = lists.into_iter().map(|(key, list)| Operation::List(key, list)).collect();
    let final_read = Transaction { session: 0, invoked_ns: at, returned_ns: at, outcome: Outcome::Ok, operations };
    history.push(final_read);
    history
}

fn verdict(history: &[Transaction]) -> Verdict {
    let anomalies = append::check(history).expect("a history");
    Verdict::new(history, Guarantee::plain(Level::Strict), anomalies)
}

proptest! {
    #[test]
    fn serial_histories_pass(wishes in arb_transactions(60)) {
        let history = serial_history(&wishes);
        let verdict = verdict(&history);
        prop_assert!(verdict.anomalies().is_empty(), "{verdict}");
    }

    /// If an acknowledged append is removed from all reads of a valid history, the checker must reject the history.
    #[test]
    fn lost_appends_are_found(wishes in arb_transactions(40), which in any::<prop::sample::Index>()) {
        let mut history = serial_history(&wishes);
        let done = history.iter().filter(|t| t.outcome == Outcome::Ok).flat_map(|t| t.operations.clone());
        let appends: Vec<_> =
            done.filter_map(|o| if let Operation::Append(key, value) = o { Some((key, value)) } else { None }).collect();
        prop_assume!(!appends.is_empty());
        let (key, value) = appends[which.index(appends.len())];
        for operation in history.iter_mut().flat_map(|t| &mut t.operations) {
            if let Operation::List(k, values) = operation {
                values.retain(|v| (*k, *v) != (key, value));
            }
        }
        prop_assert!(!verdict(&history).is_valid());
    }

    /// A final read that misses the last committed append must be detected.
    #[test]
    fn stale_reads_are_found(wishes in arb_transactions(40), which in any::<prop::sample::Index>()) {
        let mut history = serial_history(&wishes);
        let look = history.last_mut().expect("there is the last look");
        prop_assume!(!look.operations.is_empty());
        let at = which.index(look.operations.len());
        let Operation::List(key, values) = &mut look.operations[at] else { unreachable!("a look only reads") };
        prop_assume!(values.len() > 1);
        let (key, gone) = (*key, values.pop().expect("there is one"));
        let other = Operation::Append(key, gone);
        // The read is stale only if the append was acknowledged. An append of unknown outcome may have taken effect
        // after the read.
        prop_assume!(history.iter().any(|t| t.operations.contains(&other) && t.outcome == Outcome::Ok));
        prop_assert!(!verdict(&history).is_valid());
    }

    /// Swapping two values in the final read must be detected.
    #[test]
    fn swapped_values_are_found(wishes in arb_transactions(40), which in any::<prop::sample::Index>()) {
        let mut history = serial_history(&wishes);
        let look = history.last_mut().expect("there is the last look");
        prop_assume!(!look.operations.is_empty());
        let at = which.index(look.operations.len());
        let Operation::List(key, values) = &mut look.operations[at] else { unreachable!("a look only reads") };
        prop_assume!(values.len() > 1);
        let last = values.len() - 1;
        values.swap(0, last);
        let (key, first, last) = (*key, values[0], values[last]);
        // The order of the two appends is only known if one was acknowledged before the other began.
        let of = |value| history.iter().find(|t| t.operations.contains(&Operation::Append(key, value)));
        let (Some(first), Some(last)) = (of(first), of(last)) else { return Ok(()) };
        prop_assume!(last.outcome == Outcome::Ok && last.returned_ns < first.invoked_ns);
        prop_assert!(!verdict(&history).is_valid());
    }
}

/// Checks a history of 100,000 transactions from 16 sessions, whose lists have up to 32 values.
#[test]
fn long_histories_are_quick() {
    let mut history = Vec::new();
    let mut lists: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for n in 0..100_000u64 {
        let keys = [n / 64 * 2, n / 64 * 2 + n % 2];
        let mut operations = Vec::new();
        for (step, key) in (0u64..).zip(keys) {
            let list = lists.entry(key).or_default();
            if (n + step).is_multiple_of(2) {
                list.push(n * 2 + step);
                operations.push(Operation::Append(key, n * 2 + step));
            } else {
                operations.push(Operation::List(key, list.clone()));
            }
        }

        let invoked_ns = n * 10;
        let returned_ns = n * 10 + 155;
        history.push(Transaction { session: n % 16, invoked_ns, returned_ns, outcome: Outcome::Ok, operations });
    }
    assert!(verdict(&history).anomalies().is_empty());

    // The checker must find a single wrong read in the middle of the long history.
    let at = history.iter().position(|t| t.invoked_ns > 500_000 && matches!(t.operations[0], Operation::List(..)));
    let Operation::List(_, values) = &mut history[at.expect("one reads")].operations[0] else { unreachable!() };
    values.clear();
    assert!(!verdict(&history).is_valid());
}

/// Checks 10,000 writes and reads of one register. Every 50th write has an unknown outcome, but its value is read.
#[test]
fn long_histories_of_one_register_are_quick() {
    use crate::linearizable::Action::{Read, Write};
    let ns = std::time::Duration::from_nanos;
    let mut history = Vec::new();
    for n in 1..10_000u64 {
        let returned = (n % 50 != 0).then(|| ns(n * 10 + 35));
        history.push(linearizable::Operation { called: ns(n * 10), returned, action: Write(n) });
        history.push(linearizable::Operation {
            called: ns(n * 10 + 5),
            returned: Some(ns(n * 10 + 9)),
            action: Read(n),
        });
    }
    assert_eq!(linearizable::check(&history), Ok(()));
}
