//! Well-known text: that of ISO 13249-3, and PostGIS's extended form with an SRID (EWKT).

use super::{coordinates, join};
use crate::{Axes, Error, Geometry, Kind, Position, Result, Shape, interrupt, invalid, shape::MAX_DEPTH};

fn syntax_error() -> Error {
    invalid("parse error - invalid geometry")
}

/// Splits a leading `SRID=4326;` from a text.
pub(super) fn split_srid(text: &str) -> Result<(Option<i32>, &str)> {
    match text.split_at_checked("SRID=".len()) {
        Some((start, rest)) if start.eq_ignore_ascii_case("SRID=") => {
            let (srid, rest) = rest.split_once(';').ok_or_else(syntax_error)?;
            Ok((Some(srid.trim_ascii().parse().map_err(|_| syntax_error())?), rest.trim_ascii()))
        }
        _ => Ok((None, text)),
    }
}

/// Reads WKT or EWKT, in any case.
pub fn parse(text: &str) -> Result<Geometry> {
    let (srid, rest) = split_srid(text.trim_ascii())?;
    let upper = rest.to_ascii_uppercase();
    let mut parser = Parser { rest: &upper, axes: None };
    let shape = parser.tagged(0)?;
    if !parser.rest.is_empty() {
        return Err(syntax_error());
    }

    shape.check_paths()?;
    let geometry = Geometry { srid: 0, axes: parser.axes.unwrap_or_default(), shape };
    geometry.check_limits()?;
    geometry.with_srid(srid.unwrap_or(0))
}

struct Parser<'a> {
    rest: &'a str,
    /// The axes of the whole geometry, once a tag or a position has shown them.
    axes: Option<Axes>,
}

impl<'a> Parser<'a> {
    fn eat(&mut self, token: &str) -> bool {
        self.rest.trim_ascii_start().strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        if self.eat(token) { Ok(()) } else { Err(syntax_error()) }
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let text = self.rest.trim_ascii_start();
        let (word, rest) = text.split_at(text.find(|letter| !belongs(letter)).unwrap_or(text.len()));
        self.rest = rest;
        word
    }

    fn set_axes(&mut self, axes: Axes) -> Result<()> {
        if *self.axes.get_or_insert(axes) == axes {
            Ok(())
        } else {
            Err(invalid("can not mix dimensionality in a geometry"))
        }
    }

    fn position(&mut self) -> Result<Position> {
        let words = std::iter::from_fn(|| {
            Some(self.take_while(|letter| letter.is_ascii_alphanumeric() || "+-.".contains(letter)))
                .filter(|word| !word.is_empty())
        });
        let numbers = interrupt::try_collect(words.map(|word| word.parse::<f64>().map_err(|_| syntax_error())))?;

        let (position, axes) = match numbers[..] {
            [x, y] => (Position::xy(x, y), Axes::XY),
            [x, y, m] if self.axes == Some(Axes::XYM) => (Position { x, y, z: 0.0, m }, Axes::XYM),
            [x, y, z] => (Position { x, y, z, m: 0.0 }, Axes::XYZ),
            [x, y, z, m] => (Position { x, y, z, m }, Axes::XYZM),
            _ => return Err(syntax_error()),
        };

        self.set_axes(axes)?;
        Ok(position)
    }

    /// Reads `EMPTY`, or items in parentheses.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        if self.eat("EMPTY") {
            return Ok(Vec::new());
        }
        self.expect("(")?;
        let mut items = vec![item(self)?];
        while self.eat(",") {
            interrupt::push(&mut items, item(self)?);
        }
        self.expect(")").map(|()| items)
    }

    /// Reads a shape that begins with the name of its kind.
    fn tagged(&mut self, depth: usize) -> Result<Shape> {
        let start = self.rest.trim_ascii_start();
        let word = self.take_while(|letter| letter.is_ascii_alphabetic());
        // No name ends with a letter of the axes.
        let name = word.trim_end_matches("EMPTY").trim_end_matches(['Z', 'M']);
        let kind = Kind::named(name)?.filter(|_| depth <= MAX_DEPTH).ok_or_else(syntax_error)?;
        self.rest = &start[name.len()..];

        if let Some(axes) = [Axes::XYZM, Axes::XYZ, Axes::XYM].into_iter().find(|axes| self.eat(axes.suffix())) {
            self.set_axes(axes)?;
        }
        self.body(kind, depth)
    }

    fn body(&mut self, kind: Kind, depth: usize) -> Result<Shape> {
        Ok(match kind {
            Kind::Point => match self.list(Self::position)?[..] {
                [] => Shape::Point(None),
                [position] => Shape::Point(Some(position)),
                _ => return Err(syntax_error()),
            },
            Kind::LineString => Shape::Line(self.list(Self::position)?),
            Kind::Polygon => Shape::Polygon(self.list(|parser| parser.list(Self::position))?),
            _ => Shape::Multi(kind, self.list(|parser| parser.member(kind, depth + 1))?),
        })
    }

    fn member(&mut self, collection: Kind, depth: usize) -> Result<Shape> {
        match collection.member() {
            Some(Kind::Point) if !self.rest.trim_ascii_start().starts_with(['(', 'E']) => {
                Ok(Shape::Point(Some(self.position()?)))
            }
            Some(kind) => self.body(kind, depth),
            None => self.tagged(depth),
        }
    }
}

/// Writes EWKT if `is_extended`, and otherwise ISO's WKT, with at most `decimals` places.
pub fn write(geometry: &Geometry, is_extended: bool, decimals: i32) -> String {
    let text = Writer { axes: geometry.axes, is_extended, decimals }.tagged(&geometry.shape);
    if is_extended && geometry.srid != 0 { format!("SRID={};{text}", geometry.srid) } else { text }
}

struct Writer {
    axes: Axes,
    is_extended: bool,
    decimals: i32,
}

fn list<T>(items: &[T], item: impl Fn(&T) -> String) -> String {
    if items.is_empty() { "EMPTY".to_owned() } else { format!("({})", join(items, ",", item)) }
}

impl Writer {
    fn tagged(&self, shape: &Shape) -> String {
        let name = shape.kind().name().to_ascii_uppercase();
        let body = self.body(shape);
        let blank = if body.starts_with('(') { "" } else { " " };
        match self.axes {
            Axes::XYM if self.is_extended => format!("{name}M{blank}{body}"),
            axes if self.is_extended || axes == Axes::XY => format!("{name}{blank}{body}"),
            axes => format!("{name} {} {body}", axes.suffix()),
        }
    }

    fn body(&self, shape: &Shape) -> String {
        let position = |at: &Position| coordinates(*at, self.axes, self.decimals, " ");
        match shape {
            Shape::Point(point) => list(point.as_slice(), position),
            Shape::Line(line) => list(line, position),
            Shape::Polygon(rings) => list(rings, |ring| list(ring, position)),
            Shape::Multi(Kind::GeometryCollection, members) => list(members, |member| self.tagged(member)),
            Shape::Multi(_, members) => list(members, |member| match member {
                Shape::Point(Some(at)) if self.is_extended => position(at),
                other => self.body(other),
            }),
        }
    }
}
