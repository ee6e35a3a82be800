//! `earthdistance`: great-circle distances on a spherical Earth (PostgreSQL manual, the module earthdistance).
//!
//! A place is a `cube`: a point in space, in metres from the Earth's centre. The operator `<@>` takes points of
//! longitude and latitude instead, and gives statute miles.

use std::f64::consts::{PI, TAU};

use rupg_common::Result;
use rupg_types::Value;

use super::{
    Extension, bytes_argument,
    cube::{Cube, cube_argument, euclidean_distance, float_argument},
};

pub(super) const EXTENSION: Extension = Extension {
    name: "earthdistance",
    version: "1.2",
    comment: "calculate great-circle distances on the surface of the Earth",
    script: include_str!("earthdistance.sql"),
    requires: Some("cube"),
    inlined: &["earth", "sec_to_gc", "gc_to_sec"],
    functions: &[
        ("earth_radius", |_, _| Ok(Value::Float8(RADIUS_METRES))),
        ("sec_to_gc", |_, given| Ok(Value::Float8(arc_of_chord(float_argument(given, 0))))),
        ("gc_to_sec", |_, given| Ok(Value::Float8(chord_of_arc(float_argument(given, 0))))),
        ("ll_to_earth", |_, given| place(float_argument(given, 0), float_argument(given, 1))),
        ("earth_latitude", |_, given| {
            let sine = cube_argument(given, 0)?.bounds_at(2)[0] / RADIUS_METRES;
            Ok(Value::Float8(sine.clamp(-1.0, 1.0).asin() / RADIANS_PER_DEGREE))
        }),
        ("earth_longitude", |_, given| {
            let point = cube_argument(given, 0)?;
            Ok(Value::Float8(point.bounds_at(1)[0].atan2(point.bounds_at(0)[0]) / RADIANS_PER_DEGREE))
        }),
        ("earth_distance", |_, given| Ok(Value::Float8(arc_of_chord(euclidean_distance(given)?)))),
        ("earth_box", |_, given| {
            cube_argument(given, 0)?.enlarge(chord_of_arc(float_argument(given, 1)), 3).into_value()
        }),
        ("geo_distance", |_, given| Ok(Value::Float8(haversine_miles(point_angles(given, 0), point_angles(given, 1))))),
    ],
    ..Extension::EMPTY
};

const RADIUS_METRES: f64 = 6_378_168.0;
/// The radius that `<@>` assumes, which is not the same length as [`RADIUS_METRES`].
const RADIUS_MILES: f64 = 3_958.747_716;
const RADIANS_PER_DEGREE: f64 = PI / 180.0;

/// Converts the straight distance between two places to that along the surface. As in SQL, NaN exceeds all numbers.
fn arc_of_chord(chord: f64) -> f64 {
    let sine = if chord.is_nan() { 1.0 } else { (chord / (2.0 * RADIUS_METRES)).clamp(0.0, 1.0) };
    2.0 * RADIUS_METRES * sine.asin()
}

/// The inverse of [`arc_of_chord`].
fn chord_of_arc(arc: f64) -> f64 {
    let angle = if arc.is_nan() { PI / 2.0 } else { (arc / (2.0 * RADIUS_METRES)).clamp(0.0, PI / 2.0) };
    2.0 * RADIUS_METRES * angle.sin()
}

/// Returns the place at a latitude and a longitude in degrees. Fails with 22003 for infinity, and 23514 for NaN.
fn place(latitude: f64, longitude: f64) -> Result<Value> {
    if latitude.is_infinite() || longitude.is_infinite() {
        pg_bail!(NUMERIC_VALUE_OUT_OF_RANGE, "input is out of range");
    }
    if latitude.is_nan() || longitude.is_nan() {
        pg_bail!(CHECK_VIOLATION, "value for domain earth violates check constraint \"on_surface\"");
    }

    let latitude = latitude * RADIANS_PER_DEGREE;
    let longitude = longitude * RADIANS_PER_DEGREE;
    let from_axis = RADIUS_METRES * latitude.cos();
    Cube::point(vec![from_axis * longitude.cos(), from_axis * longitude.sin(), RADIUS_METRES * latitude.sin()])
        .into_value()
}

/// Returns the longitude and the latitude of a `point` argument, in radians.
fn point_angles(arguments: &[Value], at: usize) -> [f64; 2] {
    let numbers = bytes_argument(arguments, at).as_chunks::<8>().0;
    [0, 1].map(|axis: usize| numbers.get(axis).map_or(0.0, |bytes| f64::from_be_bytes(*bytes) / 360.0 * TAU))
}

fn haversine_miles([from_longitude, from_latitude]: [f64; 2], [to_longitude, to_latitude]: [f64; 2]) -> f64 {
    let longitude_difference = (from_longitude - to_longitude).abs();
    let east = (if longitude_difference > PI { TAU - longitude_difference } else { longitude_difference } / 2.0).sin();
    let north = ((from_latitude - to_latitude).abs() / 2.0).sin();
    let sine = (north * north + from_latitude.cos() * to_latitude.cos() * east * east).sqrt();
    2.0 * RADIUS_MILES * sine.clamp(0.0, 1.0).asin()
}
