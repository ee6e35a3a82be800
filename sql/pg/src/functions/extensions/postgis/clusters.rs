//! Groups of geometries near each other: as arrays of collections, and as the numbers that window functions give.

use rupg_common::Result;
use rupg_func::Session;
use rupg_types::Value;
use spatial::{Error, Geometry, Kind, Shape, cluster};

use super::{
    arguments::{Arguments, IntoValue, array_of, functions},
    compute, decode,
};
use crate::extensions::NativeFunction;

/// Takes the arguments of each row of a partition, and returns the result of each.
pub type PartitionFunction = fn(&[Vec<Value>], &dyn Session) -> Result<Vec<Value>>;

pub(super) const ALL: &[(&str, NativeFunction)] = functions! {
    "st_clusterwithin" => |a| collections(a.members(0)?, a.float(1))?,
};

/// Returns the result of the aggregate `ST_ClusterWithin`.
pub(crate) fn finish_aggregate(geometries: Vec<Value>, distance: Value, _: &dyn Session) -> Result<Value> {
    compute(|| {
        let geometries = geometries.iter().filter(|value| !value.is_null()).map(decode);
        collections(geometries.collect::<spatial::Result<_>>()?, radius(Some(&distance))?)
    })
}

/// Returns the window function with this symbol.
pub(crate) fn window_function(symbol: &str) -> Option<PartitionFunction> {
    match symbol {
        "st_clusterdbscan" => Some(|rows, _| compute(|| dbscan(rows))),
        "st_clusterkmeans" => Some(|rows, _| compute(|| k_means(rows))),
        _ => None,
    }
}

/// Returns an array with a collection for each group that steps of at most `distance` connect; NULL for no geometries.
fn collections(geometries: Vec<Geometry>, distance: f64) -> spatial::Result<Value> {
    let Some(first) = geometries.first().cloned() else { return Ok(Value::Null) };
    for geometry in &geometries {
        first.check_same_srid(geometry)?;
        if geometry.axes != first.axes {
            return Err(Error::Unsupported("clusters of geometries with differing dimensions".to_owned()));
        }
    }

    let shapes = Vec::from_iter(geometries.into_iter().map(|geometry| geometry.shape));
    let numbers = Vec::from_iter(cluster::dbscan(&shapes, distance, 1)?.into_iter().flatten());
    let mut groups = vec![Vec::new(); numbers.iter().max().map_or(0, |last| last + 1)];
    for (shape, number) in shapes.into_iter().zip(numbers) {
        groups[number].push(shape);
    }
    array_of(groups.into_iter().map(|members| first.with(Shape::Multi(Kind::GeometryCollection, members))))
}

fn radius(argument: Option<&Value>) -> spatial::Result<f64> {
    match argument {
        Some(Value::Float8(radius)) => Ok(*radius),
        _ => Err(Error::Invalid("Tolerance must be a positive number".to_owned())),
    }
}

/// Returns an integer argument of the first row, unless it is NULL or negative.
fn count_argument(rows: &[Vec<Value>], at: usize) -> Option<usize> {
    rows.first()?.get(at)?.as_i64()?.try_into().ok()
}

/// Returns the first argument of each row in which it is not NULL.
fn geometries_of(rows: &[Vec<Value>]) -> spatial::Result<Vec<Geometry>> {
    rows.iter().filter_map(|row| row.first()).filter(|value| !value.is_null()).map(decode).collect()
}

/// Gives the `clusters` of [`geometries_of`] to their rows. The other rows have none.
fn spread(rows: &[Vec<Value>], clusters: Vec<Option<usize>>) -> impl Iterator<Item = Option<usize>> {
    let mut clusters = clusters.into_iter();
    let has_geometry = |row: &Vec<Value>| row.first().is_some_and(|value| !value.is_null());
    rows.iter().map(move |row| if has_geometry(row) { clusters.next().flatten() } else { None })
}

/// Implements `ST_ClusterDBSCAN(geom, eps, minpoints)`.
fn dbscan(rows: &[Vec<Value>]) -> spatial::Result<Vec<Value>> {
    let radius = radius(rows.first().and_then(|row| row.get(1)))?;
    let min_neighbours = count_argument(rows, 2);
    let min_neighbours = min_neighbours.ok_or_else(|| Error::Invalid("Minpoints must be a positive integer".into()))?;

    let shapes = Vec::from_iter(geometries_of(rows)?.into_iter().map(|geometry| geometry.shape));
    spread(rows, cluster::dbscan(&shapes, radius, min_neighbours)?).map(IntoValue::into_value).collect()
}

/// Implements `ST_ClusterKMeans(geom, k)`. NULL and an empty geometry are in the cluster -1.
fn k_means(rows: &[Vec<Value>]) -> spatial::Result<Vec<Value>> {
    let Some(count) = count_argument(rows, 1).filter(|count| *count > 0) else {
        return Ok(vec![Value::Null; rows.len()]);
    };
    if count > rows.len() {
        return Err(Error::Invalid(format!("K ({count}) must be less than the number of rows in the group")));
    }

    let clusters = cluster::k_means(&geometries_of(rows)?, count)?;
    Ok(spread(rows, clusters).map(|cluster| Value::Int4(cluster.map_or(-1, |number| number as i32))).collect())
}
