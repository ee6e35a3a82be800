//! Tiny Well-known Binary (specification 0.23): rounded coordinates as steps in integers of variable length.

use prost::encoding::{decode_varint, encode_varint};

use crate::{
    Axes, Error, Geometry, Kind, Position, Result, Shape, check_position_count, interrupt, invalid, shape::MAX_DEPTH,
};

/// The bits of a header's second byte.
const HAS_BOX: u8 = 1;
const HAS_SIZE: u8 = 2;
const HAS_IDS: u8 = 4;
const HAS_MORE_AXES: u8 = 8;
const IS_EMPTY: u8 = 16;

/// The greatest magnitude of a rounded coordinate, so that each step has 64 bits.
const MAX_CELL: f64 = (1_u64 << 61) as f64;

/// How a geometry is written.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The decimal places of X and Y (from -7 to 7), of Z and of M (from 0 to 7).
    pub decimals: [i32; 3],
    /// Whether each header has the number of bytes that follow it.
    pub with_sizes: bool,
    /// Whether each header has a bounding box.
    pub with_boxes: bool,
}

fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

fn from_zigzag(bits: u64) -> i64 {
    (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()
}

/// Returns the factors of X, Y, Z and M.
fn scales([xy, z, m]: [i32; 3]) -> [f64; 4] {
    [xy, xy, z, m].map(|decimals| 10_f64.powi(decimals))
}

/// Writes a geometry. Fails for decimal places beyond their ranges, and for a rounded coordinate beyond 2⁶¹.
pub fn write(geometry: &Geometry, options: Options) -> Result<Vec<u8>> {
    let [xy, z, m] = options.decimals;
    if !(-7..=7).contains(&xy) || !(0..=7).contains(&z) || !(0..=7).contains(&m) {
        return Err(invalid("the precision of TWKB is from -7 to 7 for X and Y, and from 0 to 7 for Z and M"));
    }

    let scales = scales(options.decimals);
    let mut cells = geometry.shape.clone();
    cells.each_position(|at| {
        for (coordinate, scale) in [&mut at.x, &mut at.y, &mut at.z, &mut at.m].into_iter().zip(scales) {
            *coordinate = (*coordinate * scale).round();
        }
    });
    if !cells.positions().flat_map(|at| at.coordinates(geometry.axes)).all(|cell| cell.abs() <= MAX_CELL) {
        return Err(invalid("a coordinate is out of range for TWKB"));
    }
    Ok(write_object(&cells, geometry.axes, options))
}

/// Writes a shape of whole coordinates with its header.
fn write_object(shape: &Shape, axes: Axes, options: Options) -> Vec<u8> {
    let [xy, z, m] = options.decimals;
    let has_box = options.with_boxes && !shape.is_empty();
    let flags = [
        (has_box, HAS_BOX),
        (options.with_sizes, HAS_SIZE),
        (axes != Axes::XY, HAS_MORE_AXES),
        (shape.is_empty(), IS_EMPTY),
    ];
    let flags = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum();
    let mut bytes = vec![shape.kind() as u8 | ((zigzag(xy.into()) as u8) << 4), flags];
    if axes != Axes::XY {
        bytes.push(u8::from(axes.has_z) | (u8::from(axes.has_m) << 1) | ((z as u8) << 2) | ((m as u8) << 5));
    }

    let mut writer = Writer { axes, options, cursor: [0; 4], bytes: Vec::new() };
    if has_box {
        writer.bounding_box(shape);
    }
    if !shape.is_empty() {
        writer.shape(shape);
    }

    if options.with_sizes {
        encode_varint(writer.bytes.len() as u64, &mut bytes);
    }
    [bytes, writer.bytes].concat()
}

struct Writer {
    axes: Axes,
    options: Options,
    /// The coordinates of the previous position, in the order of the format.
    cursor: [i64; 4],
    bytes: Vec<u8>,
}

impl Writer {
    fn count(&mut self, count: usize) {
        encode_varint(count as u64, &mut self.bytes);
    }

    fn bounding_box(&mut self, shape: &Shape) {
        for axis in 0..self.axes.count() {
            let cells = || shape.positions().filter_map(|at| at.coordinates(self.axes).nth(axis)).map(|at| at as i64);
            let min = cells().min().unwrap_or(0);
            let max = cells().max().unwrap_or(0);
            encode_varint(zigzag(min), &mut self.bytes);
            encode_varint(zigzag(max - min), &mut self.bytes);
        }
    }

    fn position(&mut self, at: Position) {
        for (previous, cell) in self.cursor.iter_mut().zip(at.coordinates(self.axes)) {
            let cell = cell as i64;
            encode_varint(zigzag(cell - std::mem::replace(previous, cell)), &mut self.bytes);
        }
    }

    /// Writes a line or a ring. Repeated positions are left out while it has more than `least`.
    fn path(&mut self, path: &[Position], least: usize) {
        let mut count = path.len();
        let mut kept = path.to_vec();
        kept.dedup_by(|next, previous| {
            let is_dropped = next == previous && count > least;
            count -= usize::from(is_dropped);
            is_dropped
        });

        self.count(kept.len());
        for at in kept {
            self.position(at);
        }
    }

    fn shape(&mut self, shape: &Shape) {
        match shape {
            Shape::Point(point) => point.iter().for_each(|at| self.position(*at)),
            Shape::Line(line) => self.path(line, 2),
            Shape::Polygon(rings) => {
                self.count(rings.len());
                rings.iter().for_each(|ring| self.path(ring, 4));
            }
            Shape::Multi(Kind::GeometryCollection, members) => {
                self.count(members.len());
                self.bytes.extend(members.iter().flat_map(|member| write_object(member, self.axes, self.options)));
            }
            Shape::Multi(_, members) => {
                // The format has no empty point inside a `MultiPoint`.
                let members = Vec::from_iter(members.iter().filter(|member| **member != Shape::Point(None)));
                self.count(members.len());
                members.into_iter().for_each(|member| self.shape(member));
            }
        }
    }
}

fn malformed() -> Error {
    invalid("invalid TWKB")
}

/// Reads a geometry, and closes its rings. Ids are ignored. Fails for short lines and rings, and for more than 10
/// million positions, rings and members.
pub fn parse(bytes: &[u8]) -> Result<Geometry> {
    let mut reader = Reader { rest: bytes, axes: None, scales: [1.0; 4], cursor: [0; 4], item_count: 0 };
    let shape = reader.object(0)?;
    shape.check_paths()?;
    Ok(Geometry { srid: 0, axes: reader.axes.unwrap_or_default(), shape })
}

struct Reader<'a> {
    rest: &'a [u8],
    /// The axes of the first header. All others must have the same.
    axes: Option<Axes>,
    scales: [f64; 4],
    /// The X, Y, Z and M of the previous position.
    cursor: [i64; 4],
    /// The sum of the lengths of all lists so far.
    item_count: u64,
}

impl Reader<'_> {
    fn byte(&mut self) -> Result<u8> {
        self.rest.split_off_first().copied().ok_or_else(malformed)
    }

    fn number(&mut self) -> Result<u64> {
        decode_varint(&mut self.rest).map_err(|_| malformed())
    }

    /// Reads `count` items. An item of one byte can take 40 in memory, so the size of the input is no sufficient bound.
    fn repeat<T>(&mut self, count: u64, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        self.item_count = self.item_count.saturating_add(count);
        check_position_count("ST_GeomFromTWKB", self.item_count as f64)?;
        interrupt::try_collect((0..count).map(|_| item(self)))
    }

    fn object(&mut self, depth: usize) -> Result<Shape> {
        let first = self.byte()?;
        let kind = Kind::from_code((first % 16).into()).filter(|_| depth <= MAX_DEPTH).ok_or_else(malformed)?;
        let flags = self.byte()?;
        let more = if flags & HAS_MORE_AXES != 0 { self.byte()? } else { 0 };

        let axes = Axes { has_z: more & 1 != 0, has_m: more & 2 != 0 };
        if *self.axes.get_or_insert(axes) != axes {
            return Err(malformed());
        }
        self.scales = scales([from_zigzag((first >> 4).into()) as i32, ((more >> 2) % 8).into(), (more >> 5).into()]);
        self.cursor = [0; 4];

        self.repeat((flags & HAS_SIZE != 0).into(), Self::number)?;
        if flags & IS_EMPTY != 0 {
            return Ok(Shape::empty(kind));
        }
        if flags & HAS_BOX != 0 {
            self.repeat(2 * axes.count() as u64, Self::number)?;
        }
        if matches!(kind, Kind::Point | Kind::LineString | Kind::Polygon) {
            return self.part(kind);
        }

        let count = self.number()?;
        if flags & HAS_IDS != 0 {
            self.repeat(count, Self::number)?;
        }
        let member = |reader: &mut Self| match kind.member() {
            Some(kind) => reader.part(kind),
            None => reader.object(depth + 1),
        };
        Ok(Shape::Multi(kind, self.repeat(count, member)?))
    }

    fn part(&mut self, kind: Kind) -> Result<Shape> {
        let ring = |reader: &mut Self| {
            let mut ring = reader.path()?;
            if !crate::shape::is_closed(&ring) {
                ring.extend(ring.first().copied());
            }
            Ok(ring)
        };
        Ok(match kind {
            Kind::Point => Shape::Point(Some(self.position()?)),
            Kind::LineString => Shape::Line(self.path()?),
            _ => Shape::Polygon(self.number().and_then(|count| self.repeat(count, ring))?),
        })
    }

    fn path(&mut self) -> Result<Vec<Position>> {
        let count = self.number()?;
        self.repeat(count, Self::position)
    }

    fn position(&mut self) -> Result<Position> {
        let Axes { has_z, has_m } = self.axes.unwrap_or_default();
        for (axis, is_present) in [true, true, has_z, has_m].into_iter().enumerate() {
            if is_present {
                let step = from_zigzag(self.number()?);
                self.cursor[axis] = self.cursor[axis].checked_add(step).ok_or_else(malformed)?;
            }
        }

        let [x, y, z, m] = std::array::from_fn(|axis| self.cursor[axis] as f64 / self.scales[axis]);
        Ok(Position { x, y, z, m })
    }
}
