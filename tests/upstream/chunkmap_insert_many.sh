#!/usr/bin/env bash
# immutable-chunkmap: the time of one bulk insert grows with the square of its entries.
#
# Behaviour: Map::insert_many(), and so collect(), takes each chunk from the front of one vector and moves the rest up.
#            The same entries, given in batches of 1,024, take linear time.
# Matters:   the documentation recommends insert_many() for speed. With small chunks it is the slowest way to fill a large map.
source "$(dirname "$0")/common.bash"
seen=$(run_rust immutable-chunkmap <<'RS'
use std::time::Instant;

const KEYS: u64 = 400_000;

fn seconds_in_batches_of(batch: u64) -> f64 {
    let began = Instant::now();
    let mut map = immutable_chunkmap::map::Map::<u64, u64, 32>::new();
    for first in (0..KEYS).step_by(batch as usize) {
        map = map.insert_many((first..KEYS.min(first + batch)).map(|key| (key, key)));
    }
    assert_eq!(map.len() as u64, KEYS);
    began.elapsed().as_secs_f64()
}

fn main() {
    let batches = seconds_in_batches_of(1024);
    let one_call = seconds_in_batches_of(KEYS);
    println!("one call takes over 5 times as long: {}", one_call > 5.0 * batches);
}
RS
)
expect "$seen" "one call takes over 5 times as long: true"
