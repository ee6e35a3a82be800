//! Well-known binary: that of ISO 13249-3, and PostGIS's extended form with an SRID (EWKB). Tables store EWKB in
//! little-endian order.

use crate::{Axes, Geometry, Kind, Position, Result, Shape, interrupt, invalid, shape::MAX_DEPTH, unsupported};

/// The flags in the type code of EWKB.
const HAS_Z: u32 = 1 << 31;
const HAS_M: u32 = 1 << 30;
const HAS_SRID: u32 = 1 << 29;
/// So many bytes are converted from or to hexadecimal digits at once.
const CHUNK_BYTES: usize = 1 << 16;

/// Reads WKB or EWKB. It accepts short lines and open rings, which some functions return.
pub fn parse(bytes: &[u8]) -> Result<Geometry> {
    let geometry = Reader { bytes, is_little_endian: true }.geometry(0)?;
    geometry.check_limits().map(|()| geometry)
}

/// Like [`parse`], for hexadecimal digits.
pub fn from_hex(text: &str) -> Result<Geometry> {
    let mut bytes = vec![0_u8; text.len() / 2];
    let malformed = || invalid("invalid hexadecimal digits in a geometry");
    if !text.len().is_multiple_of(2) {
        return Err(malformed());
    }

    for (digits, chunk) in text.as_bytes().chunks(2 * CHUNK_BYTES).zip(bytes.chunks_mut(CHUNK_BYTES)) {
        interrupt::steps(chunk.len());
        hex::decode_to_slice(digits, chunk).map_err(|_| malformed())?;
    }
    parse(&bytes)
}

/// Writes the output of the types `geometry` and `geography`: EWKB in hexadecimal digits.
pub fn to_hex(geometry: &Geometry) -> String {
    hex_digits(&write(geometry, true, true))
}

/// Writes bytes as upper-case hexadecimal digits.
pub fn hex_digits(bytes: &[u8]) -> String {
    if bytes.len() <= CHUNK_BYTES {
        return hex::encode_upper(bytes);
    }

    interrupt::allocate(2 * bytes.len());
    let mut text = String::with_capacity(2 * bytes.len());
    for chunk in bytes.chunks(CHUNK_BYTES) {
        interrupt::steps(chunk.len());
        text.push_str(&hex::encode_upper(chunk));
    }
    text
}

/// Writes EWKB if `is_extended`, and otherwise ISO's WKB, which has no SRID.
pub fn write(geometry: &Geometry, is_extended: bool, is_little_endian: bool) -> Vec<u8> {
    let mut writer = Writer { bytes: Vec::with_capacity(64), axes: geometry.axes, is_extended, is_little_endian };
    writer.shape(&geometry.shape, if is_extended { geometry.srid } else { 0 });
    writer.bytes
}

struct Reader<'a> {
    bytes: &'a [u8],
    is_little_endian: bool,
}

impl Reader<'_> {
    /// Returns the next bytes in little-endian order.
    fn take<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (first, rest) =
            self.bytes.split_first_chunk::<N>().ok_or_else(|| invalid("WKB structure does not match expected size"))?;
        let mut first = *first;
        self.bytes = rest;
        if !self.is_little_endian {
            first.reverse();
        }
        Ok(first)
    }

    fn position(&mut self, axes: Axes) -> Result<Position> {
        let mut next = |is_present: bool| if is_present { self.take().map(f64::from_le_bytes) } else { Ok(0.0) };
        Ok(Position { x: next(true)?, y: next(true)?, z: next(axes.has_z)?, m: next(axes.has_m)? })
    }

    /// Reads a count and as many items. A false count fails at the end of the bytes, because each item takes some.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        interrupt::try_collect((0..u32::from_le_bytes(self.take()?)).map(|_| item(self)))
    }

    fn geometry(&mut self, depth: usize) -> Result<Geometry> {
        self.is_little_endian = match self.take()? {
            [order @ (0 | 1)] if depth <= MAX_DEPTH => order == 1,
            _ => return Err(invalid("invalid WKB")),
        };

        let code = u32::from_le_bytes(self.take()?);
        let srid = if code & HAS_SRID != 0 { i32::from_le_bytes(self.take()?) } else { 0 };
        let thousands = (code & 0xffff) / 1000;
        let base = (code & 0xffff) % 1000;
        let axes =
            Axes { has_z: code & HAS_Z != 0 || thousands & 1 != 0, has_m: code & HAS_M != 0 || thousands & 2 != 0 };

        let path = |reader: &mut Self| reader.list(|reader| reader.position(axes));
        let shape = match Kind::from_code(base).filter(|_| thousands < 4) {
            None if (8..=17).contains(&base) => return Err(unsupported("a curve or a surface in WKB")),
            None => return Err(invalid(format!("Unknown WKB type ({code})"))),
            Some(Kind::Point) => {
                Shape::Point(Some(self.position(axes)?).filter(|at| !(at.x.is_nan() && at.y.is_nan())))
            }
            Some(Kind::LineString) => Shape::Line(path(self)?),
            Some(Kind::Polygon) => Shape::Polygon(self.list(path)?),
            Some(kind) => Shape::Multi(kind, self.list(|reader| reader.member(kind, axes, depth + 1))?),
        };

        if matches!(&shape, Shape::Polygon(rings) if rings.iter().any(Vec::is_empty)) {
            return Err(invalid("Polygon must have at least four points in each ring"));
        }
        Geometry { srid: 0, axes, shape }.with_srid(srid)
    }

    fn member(&mut self, collection: Kind, axes: Axes, depth: usize) -> Result<Shape> {
        let member = self.geometry(depth)?;
        if member.axes == axes && collection.member().is_none_or(|kind| kind == member.shape.kind()) {
            Ok(member.shape)
        } else {
            Err(invalid(format!("a {} in WKB has a member of another type", collection.name())))
        }
    }
}

struct Writer {
    bytes: Vec<u8>,
    axes: Axes,
    is_extended: bool,
    is_little_endian: bool,
}

impl Writer {
    fn put<const N: usize>(&mut self, mut little_endian: [u8; N]) {
        if !self.is_little_endian {
            little_endian.reverse();
        }
        if self.bytes.len() + N > self.bytes.capacity() {
            interrupt::allocate(2 * self.bytes.len());
        }
        self.bytes.extend_from_slice(&little_endian);
    }

    fn position(&mut self, position: &Position) {
        position.coordinates(self.axes).for_each(|coordinate| self.put(coordinate.to_le_bytes()));
    }

    fn list<T>(&mut self, items: &[T], item: impl Fn(&mut Self, &T)) {
        self.put((items.len() as u32).to_le_bytes());
        items.iter().for_each(|next| item(self, next));
    }

    fn shape(&mut self, shape: &Shape, srid: i32) {
        const EMPTY: Position = Position { x: f64::NAN, y: f64::NAN, z: f64::NAN, m: f64::NAN };
        interrupt::step();
        let (z, m) = if self.is_extended { (HAS_Z, HAS_M) } else { (1000, 2000) };
        let flags = [(self.axes.has_z, z), (self.axes.has_m, m), (srid != 0, HAS_SRID)];
        let code = shape.kind() as u32 + flags.iter().map(|(is_set, flag)| u32::from(*is_set) * flag).sum::<u32>();

        self.put([u8::from(self.is_little_endian)]);
        self.put(code.to_le_bytes());
        if srid != 0 {
            self.put(srid.to_le_bytes());
        }

        match shape {
            Shape::Point(position) => self.position(&position.unwrap_or(EMPTY)),
            Shape::Line(line) => self.list(line, Self::position),
            Shape::Polygon(rings) => self.list(rings, |writer, ring| writer.list(ring, Self::position)),
            // Only the extended form keeps the members of a collection without a position.
            Shape::Multi(..) if !self.is_extended && shape.is_empty() => self.put(0_u32.to_le_bytes()),
            Shape::Multi(_, members) => self.list(members, |writer, member| writer.shape(member, 0)),
        }
    }
}
