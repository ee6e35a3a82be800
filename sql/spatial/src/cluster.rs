//! Groups shapes that are near each other.

use crate::{
    Geometry, Position, Result, Shape,
    box_tree::BoxIndex,
    interrupt::{self, CountedOrder},
    invalid, planar,
};

/// How often [`k_means`] moves its centres at most.
const MAX_ROUNDS: usize = 1000;

/// Returns the cluster of each shape by DBSCAN (Ester and others, 1996), or `None` for noise. A shape with at least
/// `min_neighbours` within `radius`, itself included, takes them into its cluster. Clusters count from 0, in the order
/// of their first such shapes. Fails for a negative radius.
pub fn dbscan(shapes: &[Shape], radius: f64, min_neighbours: usize) -> Result<Vec<Option<usize>>> {
    if radius < 0.0 || radius.is_nan() {
        return Err(invalid("Tolerance must be a positive number"));
    }

    let index = BoxIndex::new(shapes.iter().enumerate().filter_map(|(at, shape)| Some((at, shape.bounds()?))));
    let candidates = |at: usize| {
        let reach = shapes[at].bounds().map(|bounds| bounds.expanded([radius; 3]).rounded());
        reach.into_iter().flat_map(|reach| index.overlapping(reach))
    };
    let is_near =
        |at: usize, other: usize| planar::distance(&shapes[at], &shapes[other]).is_some_and(|gap| gap <= radius);
    let is_core = |at: usize| {
        min_neighbours <= 1 || candidates(at).filter(|other| is_near(at, *other)).nth(min_neighbours - 1).is_some()
    };

    let mut clusters = vec![None; shapes.len()];
    let mut count = 0;
    for seed in 0..shapes.len() {
        interrupt::step();
        if clusters[seed].is_some() || !is_core(seed) {
            continue;
        }

        clusters[seed] = Some(count);
        let mut pending_cores = vec![seed];
        while let Some(core) = pending_cores.pop() {
            for other in candidates(core) {
                interrupt::step();
                if clusters[other].is_none() && is_near(core, other) {
                    clusters[other] = Some(count);
                    pending_cores.extend(is_core(other).then_some(other));
                }
            }
        }
        count += 1;
    }
    Ok(clusters)
}

/// Returns the cluster of each geometry by k-means (Lloyd, 1982), or `None` for an empty one. The M of a point is its
/// weight. Fails for a weight that is not positive.
pub fn k_means(geometries: &[Geometry], count: usize) -> Result<Vec<Option<usize>>> {
    let places = Vec::from_iter(geometries.iter().map(weighted_place));
    let points = Vec::from_iter(places.iter().flatten().copied());
    if !points.iter().all(|point| point.m > 0.0) {
        return Err(invalid("ST_ClusterKMeans: the weight in M of a point must be positive"));
    }

    let mut centres = initial_centres(&points, count.min(points.len()));
    let mut clusters = Vec::new();
    for _ in 0..MAX_ROUNDS {
        let nearest = |point: &Position| {
            let gap = |at: &usize| centres[*at].distance_in_space(*point);
            (0..centres.len()).min_by(|one, other| gap(one).counted_cmp(&gap(other))).unwrap_or(0)
        };
        let next = Vec::from_iter(points.iter().map(nearest));
        if next == clusters {
            break;
        }
        clusters = next;

        let mut sums = vec![Position::default(); centres.len()];
        for (Position { x, y, z, m }, cluster) in points.iter().zip(&clusters) {
            let sum = &mut sums[*cluster];
            *sum = Position { x: sum.x + x * m, y: sum.y + y * m, z: sum.z + z * m, m: sum.m + m };
        }
        for (centre, sum) in centres.iter_mut().zip(sums).filter(|(_, sum)| sum.m > 0.0) {
            *centre = Position { x: sum.x / sum.m, y: sum.y / sum.m, z: sum.z / sum.m, m: sum.m };
        }
    }

    let mut clusters = clusters.into_iter();
    Ok(places.iter().map(|place| place.and_then(|_| clusters.next())).collect())
}

/// Returns the position that stands for a geometry, with its weight in M.
fn weighted_place(geometry: &Geometry) -> Option<Position> {
    let place = match geometry.shape {
        Shape::Point(point) if geometry.axes.has_m => return point,
        Shape::Point(point) => point?,
        _ if geometry.axes.has_z => {
            let bounds = geometry.shape.bounds()?;
            let [x, y, z] = std::array::from_fn(|axis| bounds.min[axis].midpoint(bounds.max[axis]));
            Position { x, y, z, m: 0.0 }
        }
        _ => planar::centroid(&geometry.shape)?,
    };
    Some(Position { m: 1.0, ..place })
}

/// Chooses two points far apart, and then each time the point that is farthest from all chosen ones.
fn initial_centres(points: &[Position], count: usize) -> Vec<Position> {
    if count < 2 {
        return points[..count].to_vec();
    }

    let mut centres = vec![points[0]; 2];
    for point in points {
        let [first, second] = [0, 1].map(|at| centres[at].distance_in_space(*point));
        if first.max(second) > centres[0].distance_in_space(centres[1]) {
            centres[usize::from(first > second)] = *point;
        }
    }

    let mut gaps = Vec::from_iter(points.iter().map(|point| point.distance_in_space(centres[0])));
    while centres.len() < count {
        for (gap, point) in gaps.iter_mut().zip(points) {
            *gap = gap.min(point.distance_in_space(centres[centres.len() - 1]));
        }
        let farthest = (0..points.len()).rev().max_by(|one, other| gaps[*one].counted_cmp(&gaps[*other]));
        centres.extend(farthest.map(|at| points[at]));
    }
    centres
}
