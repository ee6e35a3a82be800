//! The quicksort of Bentley and McIlroy ("Engineering a Sort Function", 1993), with PostgreSQL's test for sorted input.
//!
//! It is not stable, and quadratic at worst. It exists only to return equal items in the same order as PostgreSQL.

use std::cmp::Ordering;

/// Slices shorter than this use a stable insertion sort. Longer ones take a median of three as the pivot.
const INSERTION_ITEMS: usize = 7;
/// Slices longer than this take a median of three medians as the pivot.
const MEDIAN_OF_THREE_ITEMS: usize = 40;

/// Sorts `items` as PostgreSQL's quicksort would. `compare` must be a total order.
pub(super) fn sort<T>(items: &mut [T], compare: &impl Fn(&T, &T) -> Ordering) {
    if items.len() < INSERTION_ITEMS {
        items.sort_by(compare);
    } else if !items.is_sorted_by(|left, right| compare(left, right).is_le()) {
        items.swap(0, pivot(items, compare));
        let (less_end, greater_start) = partition(items, compare);
        sort(&mut items[..less_end], compare);
        sort(&mut items[greater_start..], compare);
    }
}

fn pivot<T>(items: &[T], compare: &impl Fn(&T, &T) -> Ordering) -> usize {
    let order = |left: usize, right: usize| compare(&items[left], &items[right]);
    let median = |[first, second, third]: [usize; 3]| match (order(first, second).is_lt(), order(second, third)) {
        (true, Ordering::Less) | (false, Ordering::Greater) => second,
        (rises, _) if rises == order(first, third).is_lt() => third,
        _ => first,
    };

    let middle = items.len() / 2;
    let last = items.len() - 1;
    let step = items.len() / 8;
    match items.len() {
        INSERTION_ITEMS => middle,
        count if count <= MEDIAN_OF_THREE_ITEMS => median([0, middle, last]),
        _ => median([step, middle, last - step].map(|at| median([at - step, at, at + step]))),
    }
}

/// Partitions the items around the first one. Returns where the lesser items end and where the greater ones start.
fn partition<T>(items: &mut [T], compare: &impl Fn(&T, &T) -> Ordering) -> (usize, usize) {
    // Items equal to the pivot collect before `front` and from `back` on. The items `low..high` are not compared yet.
    let count = items.len();
    let mut front = 1;
    let mut low = 1;
    let mut high = count;
    let mut back = count;

    while low < high {
        match compare(&items[low], &items[0]) {
            Ordering::Less => low += 1,
            Ordering::Equal => {
                items.swap(front, low);
                front += 1;
                low += 1;
            }
            Ordering::Greater => {
                high -= 1;
                match compare(&items[high], &items[0]) {
                    Ordering::Less => items.swap(low, high),
                    Ordering::Equal => {
                        back -= 1;
                        items.swap(high, back);
                    }
                    Ordering::Greater => {}
                }
            }
        }
    }

    let less = low - front;
    let greater = back - high;
    let mut swap_ends = |start: usize, end: usize, length: usize| {
        for at in 0..length {
            items.swap(start + at, end - length + at);
        }
    };
    swap_ends(0, low, front.min(less));
    swap_ends(low, count, greater.min(count - back));
    (less, count - greater)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    proptest! {
        #[test]
        fn sorts_any_input(mut items in vec(0..20u8, 0..200)) {
            let mut expected = items.clone();
            expected.sort_unstable();
            super::sort(&mut items, &u8::cmp);
            prop_assert_eq!(items, expected);
        }
    }
}
