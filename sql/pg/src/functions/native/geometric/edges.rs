//! Intersections and distances of paths and polygons, which try all pairs of edges.
//!
//! Both shapes are cut into open paths of a few edges, and rupg's kernel gets one pair of these at a time.

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::Value;

use super::{Point, call_kernel, holds, holds_for_boxes, is_closed, points_of, wrong_arguments};
use crate::{functions::native::cost::size_of_arguments, interrupt};

/// The `pg_proc.oid` of the borrowed kernels.
const BOX_OVERLAP: u32 = 125;
const PATH_INTER: u32 = 973;
const PATH_DISTANCE: u32 = 370;
const POLY_OVERLAP: u32 = 346;
const POLY_CONTAIN_PT: u32 = 1428;

/// The most edges of a piece.
const PIECE_EDGES: usize = 64;

/// Cuts the edges of a shape into open paths.
fn pieces(shape: &Value) -> Result<Vec<Value>> {
    let points = points_of(shape)?;
    interrupt::allocate(3 * size_of_val(points))?;
    let closing_start = points.last().filter(|_| is_closed(shape));
    let points: Vec<Point> = closing_start.into_iter().chain(points).copied().collect();

    let open_path = |start: usize| {
        let piece = &points[start..points.len().min(start + PIECE_EDGES + 1)];
        Value::Bytea([&[0][..], &(piece.len() as i32).to_be_bytes(), piece.as_flattened()].concat())
    };
    Ok((0..points.len() - 1).step_by(PIECE_EDGES).map(open_path).collect())
}

fn pieces_of_both(arguments: &[Value]) -> Result<[Vec<Value>; 2]> {
    let [left, right] = arguments else { return Err(wrong_arguments()) };
    Ok([pieces(left)?, pieces(right)?])
}

/// Returns the results of a function for all pairs of pieces.
fn for_pairs<'a>(
    function: u32,
    call: &'a Call<'a>,
    [lefts, rights]: &'a [Vec<Value>; 2],
) -> impl Iterator<Item = Result<Value>> + 'a {
    let pairs = lefts.iter().flat_map(move |left| rights.iter().map(move |right| [left.clone(), right.clone()]));
    pairs.map(move |pair| {
        interrupt::step(size_of_arguments(&pair[..1]) * size_of_arguments(&pair[1..]) / size_of::<Point>().pow(2))?;
        call_kernel(function, call, &pair)
    })
}

fn intersect(call: &Call<'_>, pieces: &[Vec<Value>; 2]) -> Result<bool> {
    for result in for_pairs(PATH_INTER, call, pieces) {
        if result? == Value::Bool(true) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns NULL if a shape has no edges, and NaN only if all distances are NaN.
fn distance(call: &Call<'_>, pieces: &[Vec<Value>; 2]) -> Result<Value> {
    let mut least: Option<f64> = None;
    for result in for_pairs(PATH_DISTANCE, call, pieces) {
        if let Value::Float8(distance) = result? {
            least = Some(least.map_or(distance, |least| least.min(distance)));
        }
    }
    Ok(least.map_or(Value::Null, Value::Float8))
}

pub(super) fn paths_intersect(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [left, right] = arguments else { return Err(wrong_arguments()) };
    Ok(Value::Bool(holds_for_boxes(BOX_OVERLAP, call, left, right)? && intersect(call, &pieces_of_both(arguments)?)?))
}

pub(super) fn path_distance(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    distance(call, &pieces_of_both(arguments)?)
}

fn overlap(call: &Call<'_>, arguments: &[Value]) -> Result<bool> {
    let [left, right] = arguments else { return Err(wrong_arguments()) };
    if points_of(left)?.len().max(points_of(right)?.len()) <= PIECE_EDGES {
        return holds(POLY_OVERLAP, call, arguments);
    }
    if !holds_for_boxes(BOX_OVERLAP, call, left, right)? {
        return Ok(false);
    }

    // If no edges meet, the polygons overlap only if one lies inside of the other.
    let encloses = |outer: &Value, inner: &Value| {
        holds(POLY_CONTAIN_PT, call, &[outer.clone(), Value::Bytea(points_of(inner)?[0].to_vec())])
    };
    Ok(intersect(call, &pieces_of_both(arguments)?)? || encloses(right, left)? || encloses(left, right)?)
}

pub(super) fn polygons_overlap(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    overlap(call, arguments).map(Value::Bool)
}

pub(super) fn polygon_distance(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if overlap(call, arguments)? {
        return Ok(Value::Float8(0.0));
    }
    distance(call, &pieces_of_both(arguments)?)
}
