//! Joins the border of an area into polygons.
//!
//! A walk along the border always takes the sharpest turn to the right, and so stays with one polygon. Where it comes to
//! a vertex again, a hole touches another ring, and the loop since then is a ring of its own.

use std::{cmp::Ordering, collections::BTreeMap};

use super::{Point, Ring, sweep::Side, turn};
use crate::interrupt;

/// The memory that is needed for each side, with its vertex in the result.
const SIDE_BYTES: usize = 80;

/// Returns the polygons, each as its shell and its holes. The sides are in the order of the sweep.
pub(super) fn polygons(sides: &[Side], keeps_collinear: bool) -> Vec<Vec<Ring>> {
    interrupt::allocate(sides.len() * SIDE_BYTES);
    let mut cycles = cycles(sides);
    cycles.sort_unstable_by_key(|cycle| {
        interrupt::step();
        cycle[0]
    });

    let mut polygons = Vec::<Vec<Ring>>::new();
    let mut owners = vec![0; sides.len()];
    for cycle in cycles {
        let mut ring = Vec::from_iter(cycle.iter().map(|side| sides[*side].from));
        let lowest = &sides[cycle[0]];

        // A hole has the inside beneath its lowest side, and so belongs to the polygon of that side's floor.
        let owner = match lowest.floor.filter(|_| lowest.from < lowest.to) {
            Some(floor) => owners[floor],
            None => {
                ring.rotate_left(1);
                interrupt::push(&mut polygons, Vec::new());
                polygons.len() - 1
            }
        };
        if !keeps_collinear {
            ring = corners(&ring);
        }
        if !polygons[owner].is_empty() {
            ring.rotate_right(1);
        }

        polygons[owner].push(ring);
        for side in cycle {
            owners[side] = owner;
        }
    }
    polygons
}

fn corners(ring: &[Point]) -> Ring {
    let vertex = |at: usize| ring[at % ring.len()];
    let is_corner = |at: &usize| turn(vertex(at + ring.len() - 1), ring[*at], vertex(at + 1)) != 0;
    (0..ring.len()).filter(is_corner).map(vertex).collect()
}

/// Returns the places of the sides of each ring, from the least place on.
fn cycles(sides: &[Side]) -> Vec<Vec<usize>> {
    let mut departures = Vec::from_iter(0..sides.len());
    departures.sort_unstable_by(|one, other| compare_departures(&sides[*one], sides[*other].from, sides[*other].to));
    let next = |side: &Side| {
        let turning =
            departures.partition_point(|other| compare_departures(&sides[*other], side.to, side.from).is_lt());
        match departures.get(turning) {
            Some(next) if sides[*next].from == side.to => *next,
            _ => departures[departures.partition_point(|other| sides[*other].from < side.to)],
        }
    };

    let mut cycles = Vec::new();
    let mut is_used = vec![false; sides.len()];
    let mut walk = Vec::new();
    let mut visits = BTreeMap::new();
    for mut side in 0..sides.len() {
        while !std::mem::replace(&mut is_used[side], true) {
            visits.insert(sides[side].from, walk.len());
            walk.push(side);

            if let Some(place) = visits.get(&sides[side].to) {
                let mut cycle = walk.split_off(*place);
                for member in &cycle {
                    visits.remove(&sides[*member].from);
                }
                let least = (0..cycle.len()).min_by_key(|at| cycle[*at]).unwrap_or(0);
                cycle.rotate_left(least);
                interrupt::push(&mut cycles, cycle);
            }
            side = next(&sides[side]);
        }
    }
    cycles
}

/// Compares a side with a segment by their starts, and then by their directions, counter-clockwise.
fn compare_departures(side: &Side, from: Point, to: Point) -> Ordering {
    let directions = || (side.to < from).cmp(&(to < from)).then_with(|| 0.cmp(&turn(from, side.to, to)));
    side.from.cmp(&from).then_with(directions)
}
