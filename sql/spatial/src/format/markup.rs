//! Writes shapes as GML 2 and 3, as KML, and as the attributes of SVG.

use super::{coordinates, join, number};
use crate::{Axes, Geometry, Kind, Position, Shape};

/// A dialect of XML for shapes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// GML 2.1.2.
    Gml2,
    /// GML 3.1.1.
    Gml3,
    /// KML 2.2.
    Kml,
}

/// Writes a geometry with at most `decimals` places. M is left out. Returns `None` for an empty one.
pub fn xml(geometry: &Geometry, dialect: Dialect, decimals: i32) -> Option<String> {
    let writer = XmlWriter { dialect, decimals, axes: Axes { has_m: false, ..geometry.axes } };
    let has_system = geometry.srid != 0 && dialect != Dialect::Kml;
    let attribute = if has_system { format!(" srsName=\"EPSG:{}\"", geometry.srid) } else { String::new() };
    (!geometry.shape.is_empty()).then(|| writer.shape(&geometry.shape, &attribute))
}

struct XmlWriter {
    dialect: Dialect,
    decimals: i32,
    axes: Axes,
}

impl XmlWriter {
    fn element(&self, name: &str, attribute: &str, content: &str) -> String {
        let prefix = if self.dialect == Dialect::Kml { "" } else { "gml:" };
        format!("<{prefix}{name}{attribute}>{content}</{prefix}{name}>")
    }

    fn nested(&self, [outer, inner]: [&str; 2], content: &str) -> String {
        self.element(outer, "", &self.element(inner, "", content))
    }

    /// Writes positions. `name` is that of their element in GML 3.
    fn path(&self, name: &str, path: &[Position]) -> String {
        let list = |separator| join(path, " ", |at| coordinates(*at, self.axes, self.decimals, separator));
        match self.dialect {
            Dialect::Gml3 => self.element(name, &format!(" srsDimension=\"{}\"", self.axes.count()), &list(" ")),
            _ => self.element("coordinates", "", &list(",")),
        }
    }

    fn shape(&self, shape: &Shape, attribute: &str) -> String {
        let is_gml3 = self.dialect == Dialect::Gml3;
        let (name, content) = match shape {
            Shape::Point(point) => ("Point", self.path("pos", point.as_slice())),
            Shape::Line(line) if is_gml3 => {
                ("Curve", self.nested(["segments", "LineStringSegment"], &self.path("posList", line)))
            }
            Shape::Line(line) => ("LineString", self.path("posList", line)),
            Shape::Polygon(rings) => {
                let roles = if is_gml3 { ["exterior", "interior"] } else { ["outerBoundaryIs", "innerBoundaryIs"] };
                let ring = |(at, ring): (usize, &Vec<Position>)| {
                    self.nested([roles[at.min(1)], "LinearRing"], &self.path("posList", ring))
                };
                ("Polygon", join(rings.iter().enumerate(), "", ring))
            }
            Shape::Multi(_, members) if self.dialect == Dialect::Kml => {
                ("MultiGeometry", join(members, "", |member| self.shape(member, "")))
            }
            Shape::Multi(kind, members) => {
                let (name, role) = match (kind, is_gml3) {
                    (Kind::MultiPoint, _) => ("MultiPoint", "pointMember"),
                    (Kind::MultiLineString, false) => ("MultiLineString", "lineStringMember"),
                    (Kind::MultiLineString, true) => ("MultiCurve", "curveMember"),
                    (Kind::MultiPolygon, false) => ("MultiPolygon", "polygonMember"),
                    (Kind::MultiPolygon, true) => ("MultiSurface", "surfaceMember"),
                    _ => ("MultiGeometry", "geometryMember"),
                };
                (name, join(members, "", |member| self.element(role, "", &self.shape(member, ""))))
            }
        };

        if self.dialect == Dialect::Gml2 && *shape == Shape::empty(shape.kind()) {
            return format!("<gml:{name}/>");
        }
        self.element(name, attribute, &content)
    }
}

/// Writes the attributes of an SVG circle for a point, and otherwise path data, whose moves may be relative. The Y axis
/// of SVG points down.
pub fn svg(shape: &Shape, is_relative: bool, decimals: i32) -> String {
    let scale = 10_f64.powi(decimals.clamp(0, super::DEFAULT_DECIMALS));
    let snap = |coordinate: f64| if is_relative { (coordinate * scale).round() / scale } else { coordinate };
    let path = |path: &[Position]| {
        let step = |at: usize| {
            let origin = if is_relative && at > 0 { path[at - 1] } else { Position::default() };
            let x = snap(path[at].x) - snap(origin.x);
            let y = snap(origin.y) - snap(path[at].y);
            let command = ["M ", if is_relative { "l " } else { "L " }, ""][at.min(2)];
            format!("{command}{} {}", number(x, decimals), number(y, decimals))
        };
        join(0..path.len(), " ", step)
    };

    match shape {
        Shape::Point(point) => join(point, "", |at| {
            let centre = if is_relative { "" } else { "c" };
            format!("{centre}x=\"{}\" {centre}y=\"{}\"", number(at.x, decimals), number(-at.y, decimals))
        }),
        Shape::Line(line) => path(line),
        Shape::Polygon(rings) => join(rings, " ", |ring| {
            format!("{} {}", path(&ring[..ring.len().saturating_sub(1)]), if is_relative { "z" } else { "Z" })
        }),
        Shape::Multi(kind, members) => {
            let separator = match kind {
                Kind::MultiPoint => ",",
                Kind::GeometryCollection => ";",
                _ => " ",
            };
            join(members.iter().filter(|member| !member.is_empty()), separator, |member| {
                svg(member, is_relative, decimals)
            })
        }
    }
}
