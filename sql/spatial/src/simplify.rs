//! Removes vertices from shapes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    ops::Range,
};

use geo::{
    Line, LineIntersection,
    coordinate_position::{CoordPos, coord_pos_relative_to_ring},
    line_intersection::line_intersection,
};

use crate::{
    Geometry, Kind, Position, Result, Shape,
    box_tree::BoxIndex,
    construct::{clear_empty_collections, drop_collapsed, prune},
    interrupt::{self, CountedOrder},
    invalid,
    planar::{coord, distance_from, line_string, segment, segment_bounds},
    shape::is_closed,
};

/// Removes the vertices that lie exactly on the segment between their neighbours.
pub(crate) fn remove_collinear(line: &mut Vec<Position>) {
    remove_vertices(line, false);
}

/// Like [`remove_collinear`], but also removes the tip of a spike: a vertex whose neighbours coincide.
pub(crate) fn remove_collinear_and_spikes(line: &mut Vec<Position>) {
    remove_vertices(line, true);
    line.dedup_by(|one, other| one.x == other.x && one.y == other.y);
}

fn remove_vertices(line: &mut Vec<Position>, removes_spikes: bool) {
    let mut kept = Vec::<Position>::with_capacity(line.len());
    for next in line.drain(..) {
        if let [.., from, over] = kept[..] {
            let across = (over.x - from.x) * (next.y - from.y) - (over.y - from.y) * (next.x - from.x);
            let along = (over.x - from.x) * (next.x - over.x) + (over.y - from.y) * (next.y - over.y);
            let is_spike = from.x == next.x && from.y == next.y;
            if (across == 0.0 && along >= 0.0) || (removes_spikes && is_spike) {
                kept.pop();
            }
        }
        kept.push(next);
    }
    *line = kept;
}

/// Implements `ST_RemoveRepeatedPoints`. A line keeps its ends and a ring four positions. As in PostGIS, if a
/// position goes or a line is empty, each `MultiPoint` is sorted and each collection loses its empty members.
pub fn remove_repeated(shape: &mut Shape, tolerance: f64) {
    let mut thinned = shape.clone();
    remove_repeated_and_empty(&mut thinned, tolerance);

    let has_empty_line = shape.parts().contains(&&Shape::empty(Kind::LineString));
    if has_empty_line || thinned.positions().count() < shape.positions().count() {
        *shape = thinned;
    }
}

fn remove_repeated_and_empty(shape: &mut Shape, tolerance: f64) {
    match shape {
        Shape::Point(_) => {}
        Shape::Line(line) => remove_repeated_vertices(line, tolerance, 2),
        Shape::Polygon(rings) => rings.iter_mut().for_each(|ring| remove_repeated_vertices(ring, tolerance, 4)),
        Shape::Multi(Kind::MultiPoint, members) => {
            let points = distant_points(members.iter().flat_map(Shape::positions).collect(), tolerance);
            *members = points.into_iter().map(|at| Shape::Point(Some(at))).collect();
        }
        Shape::Multi(_, members) => {
            members.retain(|member| !member.is_empty());
            for member in members {
                remove_repeated_and_empty(member, tolerance);
            }
        }
    }
}

fn remove_repeated_vertices(path: &mut Vec<Position>, tolerance: f64, least: usize) {
    let mut kept = Vec::<Position>::new();
    for (at, vertex) in path.iter().copied().enumerate() {
        let remaining = path.len() - at;
        let repeats = |last: &Position| {
            if tolerance > 0.0 { last.squared_distance(vertex) <= tolerance * tolerance } else { *last == vertex }
        };

        if kept.len() + remaining > least && kept.last().is_some_and(repeats) {
            if remaining > 1 {
                continue;
            }
            // The end stays, in place of the vertex before it.
            kept.pop();
        }
        kept.push(vertex);
    }
    *path = kept;
}

/// Goes through points from the south, and keeps each that is beyond `tolerance` from all that it has kept. Returns
/// them from the west.
fn distant_points(mut points: Vec<Position>, tolerance: f64) -> Vec<Position> {
    points.sort_by(|one, other| one.y.counted_cmp(&other.y));

    let mut kept = Vec::<Position>::new();
    for point in points {
        interrupt::step();
        let mut candidates = kept.iter().rev().take_while(|other| point.y - other.y <= tolerance);
        if !candidates.any(|other| other.squared_distance(point) <= tolerance * tolerance) {
            kept.push(point);
        }
    }

    kept.sort_by(|one, other| one.x.counted_cmp(&other.x));
    kept
}

/// Returns the lines and rings of a shape, each with its place in its polygon. A line has `None`.
fn paths_mut(shape: &mut Shape) -> Vec<(&mut Vec<Position>, Option<usize>)> {
    match shape {
        Shape::Point(_) => Vec::new(),
        Shape::Line(line) => vec![(line, None)],
        Shape::Polygon(rings) => rings.iter_mut().zip((0..).map(Some)).collect(),
        Shape::Multi(_, members) => members.iter_mut().flat_map(paths_mut).collect(),
    }
}

fn retain_marked(path: &mut Vec<Position>, is_kept: &[bool]) {
    let mut is_kept = is_kept.iter();
    path.retain(|_| is_kept.next() == Some(&true));
}

/// Returns the first vertex between two places that is farthest from their chord, with its distance.
fn farthest(path: &[Position], from: usize, to: usize) -> Option<(f64, usize)> {
    let chord = segment(path[from], path[to]);
    let gaps = (from + 1..to).map(|at| (distance_from(chord, path[at]), at));
    gaps.reduce(|best, next| if next.0 > best.0 { next } else { best })
}

/// Implements `ST_Simplify`: removes the vertices that lie within `tolerance` of the rest (Douglas and Peucker, 1973).
/// With `keeps_collapsed`, each line and outer ring stays. Empty members go only if a vertex does. Returns `None` if
/// nothing remains.
pub fn by_distance(mut shape: Shape, tolerance: f64, keeps_collapsed: bool) -> Option<Shape> {
    let old_count = shape.positions().count();
    for (path, ring_place) in paths_mut(&mut shape) {
        let Some(last) = path.len().checked_sub(1) else { continue };
        let least = if keeps_collapsed && ring_place == Some(0) { 4 } else { 2 };

        let mut is_kept = vec![false; path.len()];
        let mut kept_count = 2;
        let mut pending_spans = vec![(0, last)];
        while let Some((from, to)) = pending_spans.pop() {
            interrupt::step();
            is_kept[from] = true;
            is_kept[to] = true;
            if let Some((gap, at)) = farthest(path, from, to)
                && (gap > tolerance.abs() || kept_count < least)
            {
                kept_count += 1;
                pending_spans.extend([(at, to), (from, at)]);
            }
        }

        retain_marked(path, &is_kept);
        if last > 1 && path.len() == 2 && is_closed(path) && !keeps_collapsed {
            path.clear();
        }
    }

    if shape.positions().count() == old_count {
        return Some(shape);
    }

    drop_collapsed(&mut shape);
    Some(shape).filter(|shape| !shape.is_empty())
}

/// Implements `ST_SimplifyVW`: removes the vertex that spans the smallest triangle with its neighbours, while that is
/// below `min_area` (Visvalingam and Whyatt, 1993). An outer ring keeps four positions, and a hole may vanish.
pub fn by_area(shape: &mut Shape, min_area: f64) {
    clear_empty_collections(shape, Some(Kind::MultiPoint));

    for (path, ring_place) in paths_mut(shape) {
        let Some(last) = path.len().checked_sub(1) else { continue };
        let least = if ring_place == Some(0) { 4 } else { 2 };

        // The bits of an area are ordered like its value, which is never negative.
        let mut neighbours = Vec::from_iter((0..path.len()).map(|at| [at.saturating_sub(1), last.min(at + 1)]));
        let area = |at: usize, [before, after]: [usize; 2]| triangle_area(path[before], path[at], path[after]);
        let entry =
            |at: usize, sides: [usize; 2], floor: u64| Reverse((area(at, sides).to_bits().max(floor), at, sides));
        let mut queue = BinaryHeap::from_iter((1..last).map(|at| entry(at, neighbours[at], 0)));

        let mut is_kept = vec![true; path.len()];
        let mut kept_count = path.len();
        while let Some(Reverse((bits, at, [before, after]))) = queue.pop()
            && f64::from_bits(bits) < min_area
            && kept_count > least
        {
            interrupt::steps(8);
            if neighbours[at] != [before, after] {
                continue;
            }

            is_kept[at] = false;
            kept_count -= 1;
            neighbours[before][1] = after;
            neighbours[after][0] = before;

            // A neighbour counts at least as much as the vertex that has gone.
            let inner = [before, after].into_iter().filter(|at| (1..last).contains(at));
            queue.extend(inner.map(|at| entry(at, neighbours[at], bits)));
        }
        retain_marked(path, &is_kept);
    }

    shape.each_part(&mut |part| {
        if let Shape::Polygon(rings) = part {
            rings.retain(|ring| ring.len() >= 4);
        }
    });
}

/// Returns the area of a triangle in X, Y and Z.
fn triangle_area(before: Position, apex: Position, after: Position) -> f64 {
    interrupt::step();
    let [[a, b, c], [x, y, z]] = [before, after].map(|at| [at.x - apex.x, at.y - apex.y, at.z - apex.z]);
    (a * y - b * x).hypot(b * z - c * y).hypot(c * x - a * z) / 2.0
}

/// Implements `ST_SimplifyPreserveTopology`: like [`by_distance`], but no shortcut crosses a segment or passes over
/// another ring, and each ring keeps four positions. The result has no M. Fails for a negative tolerance.
pub fn preserving_topology(geometry: Geometry, tolerance: f64) -> Result<Geometry> {
    if geometry.shape.is_empty() {
        return Ok(geometry);
    }
    if tolerance < 0.0 || tolerance.is_nan() {
        return Err(invalid("Tolerance must be non-negative"));
    }

    let mut geometry = geometry.without_m();
    drop_collapsed(&mut geometry.shape);
    let paths = paths_mut(&mut geometry.shape);
    let mut segment_index = SegmentIndex::new(&paths);

    let mut first_segment = 0;
    for (path, _) in paths {
        let least = if is_closed(path) { 4 } else { 2 };
        let mut kept = vec![path[0]];
        let mut pending_spans = vec![(0, path.len() - 1, 1)];
        while let Some((from, to, depth)) = pending_spans.pop() {
            interrupt::step();
            if let Some((gap, at)) = farthest(path, from, to) {
                // Each level of the recursion adds a vertex, if no other span does.
                let may_collapse = kept.len() < least && depth + 1 < least;
                let segments = first_segment + from..first_segment + to;
                if may_collapse || gap > tolerance || !segment_index.try_shortcut(&path[from..=to], segments) {
                    pending_spans.extend([(at, to, depth + 1), (from, at, depth + 1)]);
                    continue;
                }
            }
            kept.push(path[to]);
        }

        first_segment += path.len() - 1;
        *path = kept;
    }

    geometry.shape = prune(geometry.shape);
    Ok(geometry)
}

/// The segments that a shape has while it is simplified: first those of its paths in their order, then the shortcuts.
struct SegmentIndex {
    /// `None` for a segment that a shortcut has replaced.
    segments: Vec<Option<Line>>,
    index: BoxIndex,
    /// The start of each ring, by the number of its first segment, with the numbers of all its segments.
    ring_starts: BTreeMap<usize, (Position, Range<usize>)>,
}

impl SegmentIndex {
    fn new(paths: &[(&mut Vec<Position>, Option<usize>)]) -> Self {
        let mut segments = Vec::new();
        let mut ring_starts = BTreeMap::new();
        for (path, ring_place) in paths {
            let first = segments.len();
            segments.extend(path.windows(2).map(|ends| segment(ends[0], ends[1])));
            if ring_place.is_some() {
                ring_starts.insert(first, (path[0], first..segments.len()));
            }
        }

        let index = BoxIndex::new(segments.iter().copied().map(segment_bounds).enumerate());
        SegmentIndex { segments: segments.into_iter().map(Some).collect(), index, ring_starts }
    }

    /// Replaces the segments with these `numbers`, whose vertices are `span`, by their chord, if nothing is in its way.
    fn try_shortcut(&mut self, span: &[Position], numbers: Range<usize>) -> bool {
        let chord = segment(span[0], span[span.len() - 1]);
        let others = self.index.overlapping(segment_bounds(chord)).filter(|number| !numbers.contains(number));
        if others.filter_map(|number| self.segments[number]).any(|other| meet_inside(chord, other)) {
            return false;
        }
        if self.encloses_ring(span, numbers.start) {
            return false;
        }

        self.segments[numbers].fill(None);
        self.index.insert(self.segments.len(), segment_bounds(chord));
        self.segments.push(Some(chord));
        true
    }

    /// Returns whether another ring starts between a span and its chord. `number` is that of a segment of the span.
    fn encloses_ring(&self, span: &[Position], number: usize) -> bool {
        let outline = [span, &span[..1]].concat();
        let ring = line_string(&outline);
        let nearby = Shape::Line(outline).bounds().into_iter().flat_map(|bounds| self.index.overlapping(bounds));
        nearby.filter_map(|first| self.ring_starts.get(&first)).any(|(start, numbers)| {
            interrupt::steps(ring.0.len());
            !numbers.contains(&number) && coord_pos_relative_to_ring(coord(start), &ring) == CoordPos::Inside
        })
    }
}

/// Returns whether two segments have a common point that is not an end of both.
fn meet_inside(one: Line, other: Line) -> bool {
    let is_inner = |point| [one, other].iter().any(|line| point != line.start && point != line.end);
    match line_intersection(one, other) {
        Some(LineIntersection::SinglePoint { intersection, .. }) => is_inner(intersection),
        Some(LineIntersection::Collinear { intersection }) => {
            is_inner(intersection.start) || is_inner(intersection.end)
        }
        None => false,
    }
}
