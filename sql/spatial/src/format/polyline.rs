//! Google's encoded polylines: the steps in latitude and longitude, in groups of five bits.

use crate::{Geometry, Kind, Position, Result, Shape, check_position_count, interrupt, invalid, reference::WGS84};

/// What is added to a group to make it a printable character.
const OFFSET: u8 = 63;
/// The bit of a group that says that another follows.
const CONTINUES: u8 = 0x20;

/// Returns the factor for a number of decimal places. A negative number stands for five.
fn scale(decimals: i32) -> f64 {
    10_f64.powi(if decimals < 0 { 5 } else { decimals })
}

/// Writes a line or a `MultiPoint` in WGS 84. Fails for any other geometry, and for a step of more than 32 bits.
pub fn write(geometry: &Geometry, decimals: i32) -> Result<String> {
    if geometry.srid != WGS84 {
        return Err(invalid("Only SRID 4326 is supported."));
    }
    if !matches!(geometry.shape.kind(), Kind::LineString | Kind::MultiPoint) {
        return Err(invalid(format!("'{}' geometry type not supported", geometry.shape.kind().name())));
    }

    let mut text = String::new();
    let mut cursor = [0.0; 2];
    for at in geometry.shape.positions() {
        for (previous, degrees) in cursor.iter_mut().zip([at.y, at.x]) {
            let cell = (degrees * scale(decimals)).round();
            let step = cell - std::mem::replace(previous, cell);
            if step.is_nan() || step.abs() > f64::from(i32::MAX) {
                return Err(invalid("the precision of an encoded polyline is too high for its coordinates"));
            }

            let step = step as i32;
            let mut bits = ((step << 1) ^ (step >> 31)).cast_unsigned();
            while bits >= 32 {
                text.push(char::from((CONTINUES | (bits % 32) as u8) + OFFSET));
                bits /= 32;
            }
            text.push(char::from(bits as u8 + OFFSET));
        }
    }
    Ok(text)
}

/// Reads a line in WGS 84, without its repeated positions. Fails for more than 10 million.
pub fn parse(text: &str, decimals: i32) -> Result<Geometry> {
    let malformed = || invalid("invalid encoded polyline");

    let mut steps = Vec::new();
    let mut bits = 0_u64;
    let mut shift = 0;
    for byte in text.bytes() {
        let group = byte.checked_sub(OFFSET).filter(|group| *group < 64 && shift <= 30).ok_or_else(malformed)?;
        bits |= u64::from(group & !CONTINUES) << shift;
        shift += 5;
        if group & CONTINUES == 0 {
            interrupt::push(&mut steps, ((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()) as f64);
            check_position_count("ST_LineFromEncodedPolyline", steps.len() as f64 / 2.0)?;
            bits = 0;
            shift = 0;
        }
    }
    if shift > 0 || steps.len() % 2 == 1 {
        return Err(malformed());
    }

    let mut line = Vec::new();
    let mut cursor = Position::default();
    for [north, east] in steps.as_chunks().0 {
        cursor = Position::xy(cursor.x + east, cursor.y + north);
        interrupt::push(&mut line, Position::xy(cursor.x / scale(decimals), cursor.y / scale(decimals)));
    }
    line.dedup();
    Geometry::new(Shape::Line(line)).with_srid(WGS84)
}
