//! PostgreSQL's geometric types (manual, 9.11).
//!
//! Only paths and polygons vary in size. Their operators that pair the edges of two shapes are ours, but leave all
//! arithmetic to rupg's kernels, so that rounding and tolerances stay those of PostgreSQL.

mod containment;
mod edges;

use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::{GeoKind, Value};

use super::{Cost, Entry, Estimate};
use crate::{interrupt, text_buffer};

/// The distance within which two coordinates are equal.
const EPSILON: f64 = 1e-6;

pub(super) const ENTRIES: &[Entry] = &[
    Entry::cost(
        Cost::Constant,
        "point_out point_recv point_send lseg_out lseg_recv lseg_send line_out line_recv line_send
         box_out box_recv box_send circle_out circle_recv circle_send box_poly circle_to_poly polygon",
    ),
    Entry::cost(Cost::Linear(2), "point_in lseg_in line_in box_in circle_in"),
    Entry::cost(
        Cost::Linear(2),
        "path_area path_isclosed path_isopen path_length path_npoints path_n_eq path_n_ge path_n_gt path_n_le path_n_lt
         path_send on_ppath path_contain_pt dist_pathp dist_ppath
         poly_above poly_below poly_left poly_right poly_overabove poly_overbelow poly_overleft poly_overright
         poly_box poly_center poly_circle poly_npoints poly_send poly_contain_pt pt_contained_poly
         dist_cpoly dist_polyc dist_polyp dist_ppoly",
    ),
    Entry::cost(
        Cost::Linear(4),
        "path_add path_add_pt path_sub_pt path_mul_pt path_div_pt path_close path_open path_poly path_recv
         poly_path poly_recv",
    ),
    // A point of 16 bytes can be written in 4.
    Entry::cost(Cost::Linear(12), "path_in poly_in"),
    Entry::cost(Cost::Estimated(circle_polygon_cost), "circle_poly"),
    Entry::cost(Cost::Estimated(sameness_cost), "poly_same"),
    Entry::own("path_out poly_out", text_form),
    Entry::own("path_inter", edges::paths_intersect),
    Entry::own("path_distance", edges::path_distance),
    Entry::own("poly_overlap", edges::polygons_overlap),
    Entry::own("poly_distance", edges::polygon_distance),
    Entry::own("poly_contain", containment::contains),
    Entry::own("poly_contained", containment::is_contained),
];

/// A point as it is stored: two big-endian floats.
type Point = [u8; 16];

fn coordinates(point: &Point) -> [f64; 2] {
    let (halves, _) = point.as_chunks();
    [f64::from_be_bytes(halves[0]), f64::from_be_bytes(halves[1])]
}

/// Returns the points of a path or a polygon, which follow a header that is shorter than a point.
fn points_of(shape: &Value) -> Result<&[Point]> {
    match shape {
        Value::Bytea(bytes) if bytes.len() > size_of::<Point>() => Ok(bytes.as_rchunks().1),
        _ => Err(wrong_arguments()),
    }
}

/// Returns false for an open path. Only the header of a path has a flag before its count.
fn is_closed(shape: &Value) -> bool {
    !matches!(shape, Value::Bytea(bytes) if matches!(bytes.as_rchunks::<{ size_of::<Point>() }>().0, [0, _, _, _, _]))
}

/// Prints a path or a polygon.
fn text_form(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    /// The most that a point prints, with its separator.
    const POINT_TEXT_BYTES: usize = 64;

    let [shape] = arguments else { return Err(wrong_arguments()) };
    let [mut separator, closing] = if is_closed(shape) { *b"()" } else { *b"[]" };
    let digits = call.session.extra_float_digits();

    let mut text = Vec::new();
    for point in points_of(shape)? {
        interrupt::step(16)?;
        text_buffer::reserve(&mut text, POINT_TEXT_BYTES)?;
        text.push(std::mem::replace(&mut separator, b','));
        rupg_types::geo_out(GeoKind::Point, point, digits, &mut text);
    }
    text.push(closing);
    text_buffer::finish(text).map(Value::Text)
}

/// Calls rupg's kernel of a function. The caller counts its cost.
fn call_kernel(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    super::borrowed(function).costing(Cost::Checked).call(call, arguments)
}

fn holds(function: u32, call: &Call<'_>, arguments: &[Value]) -> Result<bool> {
    Ok(call_kernel(function, call, arguments)? == Value::Bool(true))
}

/// Applies a test of two boxes to those around two paths or polygons.
fn holds_for_boxes(test: u32, call: &Call<'_>, one: &Value, other: &Value) -> Result<bool> {
    /// The `pg_proc.oid` of `box(polygon)`.
    const POLY_BOX: u32 = 1446;

    let box_of = |shape| {
        let points = points_of(shape)?;
        interrupt::allocate(4 * size_of_val(points))?;
        let polygon = [&(points.len() as i32).to_be_bytes(), points.as_flattened()].concat();
        call_kernel(POLY_BOX, call, &[Value::Bytea(polygon)])
    };
    holds(test, call, &[box_of(one)?, box_of(other)?])
}

fn circle_polygon_cost(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    /// The kernel refuses more before it allocates.
    const MAX_POINTS: i64 = 1 << 27;

    let points = arguments.first().and_then(Value::as_i64).filter(|points| (0..MAX_POINTS).contains(points));
    Estimate::of_bytes(points.unwrap_or(0) as f64 * (4 * size_of::<Point>()) as f64)
}

/// `~=` walks around both polygons from each point of the second that equals the first point of the first.
fn sameness_cost(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    const STEPS_PER_POINT: f64 = 10.0;

    let [left, right] = arguments else { return Estimate::default() };
    let (Ok(left), Ok(right)) = (points_of(left), points_of(right)) else { return Estimate::default() };
    let bytes = (size_of_val(left) + size_of_val(right)) as f64;
    if left.len() != right.len() {
        return Estimate::of_bytes(bytes);
    }

    let [first_x, first_y] = coordinates(&left[0]);
    let differs = |[x, y]: [f64; 2]| (x - first_x).abs() > EPSILON || (y - first_y).abs() > EPSILON;
    let starts = right.iter().filter(|point| !differs(coordinates(point))).count();
    Estimate { steps: STEPS_PER_POINT * starts.saturating_sub(2) as f64 * left.len() as f64, bytes }
}

fn wrong_arguments() -> Error {
    Error::internal("a geometric function has arguments of another type")
}
