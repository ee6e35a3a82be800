//! The text and binary formats of shapes and boxes.

pub mod geojson;
pub mod markup;
pub mod mvt;
pub mod polyline;
pub mod twkb;
pub mod wkb;
pub mod wkt;
pub mod xml;

use crate::{Axes, Bounds, Geometry, Position, Result, Shape, interrupt, invalid};

/// The number of decimal places of most text formats.
pub const DEFAULT_DECIMALS: i32 = 15;
/// The number of characters of a point's geohash.
const MAX_GEOHASH: usize = 20;
const GEOHASH_ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
/// The cell of the empty geohash.
const WORLD: Bounds = Bounds { min: [-180.0, -90.0, 0.0], max: [180.0, 90.0, 0.0] };

/// Reads the input of the type `geometry`: EWKB in hexadecimal digits, EWKT or GeoJSON.
pub fn parse(text: &str) -> Result<Geometry> {
    let text = text.trim_ascii();
    let (srid, rest) = wkt::split_srid(text)?;
    let geometry = match rest.as_bytes().first() {
        Some(b'0') => wkb::from_hex(rest)?,
        Some(b'{') => geojson::parse(rest, 0)?,
        _ => wkt::parse(rest)?,
    };

    match srid {
        Some(srid) => geometry.with_srid(srid),
        None => Ok(geometry),
    }
}

/// Writes a number with the fewest digits that identify it, rounded to `decimals` places with ties to even. Very large
/// and very small numbers get an exponent.
pub fn number(value: f64, decimals: i32) -> String {
    if !value.is_finite() {
        return if value.is_nan() { "NaN".into() } else { format!("{}Infinity", if value < 0.0 { "-" } else { "" }) };
    }

    let has_exponent = value != 0.0 && (value.abs() <= 1e-8 || value.abs() >= 1e15);
    let text = if has_exponent { format!("{:e}", value.abs()) } else { value.abs().to_string() };
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, ""));
    let digits = round_decimal(digits, usize::try_from(decimals).unwrap_or(0));
    let sign = if value < 0.0 && digits != "0" { "-" } else { "" };

    match exponent {
        "" => format!("{sign}{digits}"),
        _ => format!("{sign}{digits}e{}{exponent}", if exponent.starts_with('-') { "" } else { "+" }),
    }
}

fn round_decimal(text: &str, decimals: usize) -> String {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let Some((kept, dropped)) = fraction.split_at_checked(decimals).filter(|(_, dropped)| !dropped.is_empty()) else {
        return text.to_owned();
    };

    // The text has at most 17 significant digits.
    let scaled = format!("{whole}{kept}").parse::<u64>().unwrap_or(0);
    let rounded = scaled + u64::from(dropped > "5" || (dropped == "5" && scaled % 2 == 1));

    let padded = format!("{rounded:0width$}", width = decimals + 1);
    let (whole, fraction) = padded.split_at(padded.len() - decimals);
    format!("{whole}.{}", fraction.trim_end_matches('0')).trim_end_matches('.').to_owned()
}

fn join<T>(items: impl IntoIterator<Item = T>, separator: &str, write: impl FnMut(T) -> String) -> String {
    let mut text = String::new();
    for (at, item) in items.into_iter().map(write).enumerate() {
        let length = text.len() + separator.len() + item.len();
        interrupt::allocate(if length > text.capacity() { 2 * length } else { 0 });
        text.push_str(if at == 0 { "" } else { separator });
        text.push_str(&item);
    }
    text
}

/// Writes the coordinates of a position with `separator` between them.
fn coordinates(position: Position, axes: Axes, decimals: i32, separator: &str) -> String {
    join(position.coordinates(axes), separator, |coordinate| number(coordinate, decimals))
}

/// Reads `BOX(1 2,3 4)`, or with `has_z` `BOX3D(1 2 3,4 5 6)`, whose Z may be left out.
pub fn parse_box(text: &str, has_z: bool) -> Result<Bounds> {
    let corner = |text: &str| {
        let numbers = text.split_ascii_whitespace().map(|word| word.parse::<f64>().ok().filter(|at| at.is_finite()));
        match numbers.take(4).collect::<Option<Vec<_>>>()?[..] {
            [x, y] => Some(Bounds::at([x, y, 0.0])),
            [x, y, z] if has_z => Some(Bounds::at([x, y, z])),
            _ => None,
        }
    };

    let upper = text.trim_ascii().to_ascii_uppercase();
    let start = if has_z { "BOX3D(" } else { "BOX(" };
    let corners = upper.strip_prefix(start).and_then(|rest| rest.strip_suffix(')')?.split_once(','));
    let bounds = corners.and_then(|(one, other)| Some(corner(one)?.union(corner(other)?)));
    bounds.ok_or_else(|| invalid(format!("invalid box: \"{text}\"")))
}

/// Writes what [`parse_box`] reads. A box is held as this text, so its numbers are not rounded.
pub fn box_text(bounds: Bounds, has_z: bool) -> String {
    let corner = |at: [f64; 3]| join(&at[..2 + usize::from(has_z)], " ", |at| number(*at, i32::MAX));
    format!("BOX{}({},{})", if has_z { "3D" } else { "" }, corner(bounds.min), corner(bounds.max))
}

/// Returns the geohash of the centre of a shape's box with this many characters. With 0, it is the longest whose cell
/// contains the box. Returns `None` for an empty shape. Fails unless the coordinates are degrees, and
/// for more than 100 characters.
pub fn geohash(shape: &Shape, characters: i32) -> Result<Option<String>> {
    /// Further characters would tell nothing about a double-precision number.
    const MAX_CHARACTERS: usize = 100;

    let Some(bounds) = shape.bounds() else { return Ok(None) };
    let mut cell = WORLD;
    if !cell.contains(bounds) {
        return Err(invalid("Geohash requires inputs in decimal degrees"));
    }

    let requested_length = usize::try_from(characters).ok().filter(|count| *count > 0);
    if requested_length.is_some_and(|length| length > MAX_CHARACTERS) {
        return Err(crate::unsupported(format!("a geohash of more than {MAX_CHARACTERS} characters")));
    }

    let mut hash = String::new();
    for place in 0..requested_length.unwrap_or(MAX_GEOHASH) {
        let mut code = 0;
        for axis in (5 * place..5 * place + 5).map(|bit| bit % 2) {
            let middle = cell.min[axis].midpoint(cell.max[axis]);
            let is_upper = bounds.min[axis].midpoint(bounds.max[axis]) >= middle;
            let corner = if is_upper { &mut cell.min } else { &mut cell.max };
            corner[axis] = middle;
            code = 2 * code + usize::from(is_upper);
        }

        if requested_length.is_none() && !cell.contains(bounds) {
            break;
        }
        hash.push(char::from(GEOHASH_ALPHABET[code]));
    }
    Ok(Some(hash))
}

/// Returns the cell of a geohash, or of its first `characters`. Fails for a character that geohashes lack.
pub fn geohash_cell(hash: &str, characters: Option<usize>) -> Result<Bounds> {
    let mut cell = WORLD;
    for (place, letter) in hash.chars().take(characters.unwrap_or(usize::MAX)).enumerate() {
        interrupt::step();
        let code = GEOHASH_ALPHABET.iter().position(|other| char::from(*other) == letter.to_ascii_lowercase());
        let code = code.ok_or_else(|| invalid(format!("Invalid character '{letter}' in a geohash")))?;

        for bit in 0..5 {
            let axis = (place + bit) % 2;
            let middle = cell.min[axis].midpoint(cell.max[axis]);
            let corner = if code & (16 >> bit) != 0 { &mut cell.min } else { &mut cell.max };
            corner[axis] = middle;
        }
    }
    Ok(cell)
}
