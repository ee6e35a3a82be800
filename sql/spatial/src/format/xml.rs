//! Reads the shapes of GML 2 and 3 and of KML. [`super::markup`] writes them.

use roxmltree::{Document, Node};

use crate::{
    Axes, Error, Geometry, Kind, Position, Result, Shape, edit, interrupt, invalid, reference::WGS84, unsupported,
};

/// The greatest depth of nested elements. It bounds the recursion of the XML parser.
const MAX_DEPTH: usize = 100;
/// The greatest number of attributes of an element and its ancestors. The XML parser compares each pair of an element's
/// attributes, and copies the namespaces of its ancestors.
const MAX_ATTRIBUTES: usize = 100;

/// Reads a KML geometry, which is in WGS 84. Open rings are closed. It has Z if all positions have one.
pub fn parse_kml(text: &str) -> Result<Geometry> {
    let geometry = parse(text, "KML")?;
    let is_collection = geometry.shape.kind() == Kind::GeometryCollection;
    let shape = if is_collection { edit::homogenize(&geometry.shape) } else { geometry.shape };
    Ok(Geometry { srid: WGS84, axes: geometry.axes, shape })
}

/// Reads a GML geometry. It has Z if all positions have one. Fails for links, curves, surfaces, and reference systems
/// other than one `EPSG:n`.
pub fn parse_gml(text: &str) -> Result<Geometry> {
    parse(text, "GML")
}

fn parse(text: &str, format: &'static str) -> Result<Geometry> {
    let mut reader = Reader { format, has_z: true };
    let declaration = text.trim_ascii_start().strip_prefix("<?xml").and_then(|rest| rest.split_once("?>"));
    let text = declaration.map_or(text, |(_, rest)| rest);
    check_tags(text)?;

    // `ST_AsGML` uses its prefix without a declaration.
    let wrapped = format!(r#"<wrapper xmlns:gml="http://www.opengis.net/gml">{text}</wrapper>"#);
    let document = Document::parse(&wrapped).map_err(|_| reader.malformed())?;
    let [root] = Vec::from_iter(elements(document.root_element()))[..] else { return Err(reader.malformed()) };

    if format == "GML" && root.descendants().flat_map(|node| node.attributes()).any(|link| link.name() == "href") {
        return Err(unsupported("a link in GML"));
    }

    let shape = reader.shape(root)?;
    shape.check_paths()?;
    let axes = Axes { has_z: reader.has_z && !shape.is_empty(), has_m: false };
    Geometry { srid: 0, axes: Axes::XYZ, shape }.with_axes(axes, Position::default()).with_srid(srid(root)?)
}

/// Fails if the tags nest too deeply, or have too many attributes. An empty-element tag counts as open, and each equals
/// sign as an attribute.
fn check_tags(text: &str) -> Result<()> {
    let mut attribute_counts = Vec::new();
    for markup in text.split('<').skip(1) {
        interrupt::step();
        match markup.bytes().next() {
            Some(b'/') => _ = attribute_counts.pop(),
            // These could hide what looks like an end tag.
            Some(b'!' | b'?') => return Err(unsupported("a comment, CDATA or an instruction in GML or KML")),
            _ => attribute_counts.push(markup.matches('=').count()),
        }

        if attribute_counts.len() > MAX_DEPTH {
            return Err(unsupported(format!("GML or KML with more than {MAX_DEPTH} levels")));
        }
        if attribute_counts.iter().sum::<usize>() > MAX_ATTRIBUTES {
            return Err(unsupported(format!("an element of GML or KML with more than {MAX_ATTRIBUTES} attributes")));
        }
    }
    Ok(())
}

fn srid(root: Node) -> Result<i32> {
    let name = root.attribute("srsName");
    if root.descendants().filter_map(|node| node.attribute("srsName")).any(|other| Some(other) != name) {
        return Err(unsupported("GML whose parts have their own reference systems"));
    }

    let Some(name) = name else { return Ok(0) };
    let srid = name.strip_prefix("EPSG:").and_then(|code| code.parse().ok());
    srid.ok_or_else(|| unsupported(format!("GML with the srsName {name}")))
}

fn elements<'a, 'input>(parent: Node<'a, 'input>) -> impl Iterator<Item = Node<'a, 'input>> {
    parent.children().filter(Node::is_element)
}

struct Reader {
    format: &'static str,
    /// Whether all positions so far have had a Z.
    has_z: bool,
}

impl Reader {
    fn malformed(&self) -> Error {
        invalid(format!("invalid {} representation", self.format))
    }

    fn shape(&mut self, element: Node) -> Result<Shape> {
        let kind = match (element.tag_name().name(), self.format) {
            ("Point", _) => {
                return match self.path(element)?[..] {
                    [] => Ok(Shape::Point(None)),
                    [only] => Ok(Shape::Point(Some(only))),
                    _ => Err(self.malformed()),
                };
            }
            ("LineString", _) => return self.path(element).map(Shape::Line),
            ("Polygon", _) => return self.polygon(element),
            ("MultiGeometry", "KML") => {
                let is_shape = |name| ["Point", "LineString", "Polygon", "MultiGeometry"].contains(&name);
                let members = elements(element).filter(|member| is_shape(member.tag_name().name()));
                let members = members.map(|member| self.shape(member)).collect::<Result<_>>()?;
                return Ok(Shape::Multi(Kind::GeometryCollection, members));
            }
            (_, "KML") => return Err(self.malformed()),
            ("Curve", _) => return self.curve(element),
            ("MultiPoint", _) => Kind::MultiPoint,
            ("MultiLineString" | "MultiCurve", _) => Kind::MultiLineString,
            ("MultiPolygon" | "MultiSurface", _) => Kind::MultiPolygon,
            ("MultiGeometry", _) => Kind::GeometryCollection,
            (name, _) => return Err(unsupported(format!("the GML element {name}"))),
        };

        let mut members = Vec::new();
        for role in elements(element).filter(|role| role.tag_name().name().contains("Member")) {
            if !role.has_children() {
                return Err(unsupported("an empty member in GML"));
            }
            for member in elements(role) {
                members.push(self.shape(member)?);
            }
        }
        if members.iter().any(|member| kind.member().is_some_and(|kind| kind != member.kind())) {
            return Err(self.malformed());
        }
        Ok(Shape::Multi(kind, members))
    }

    /// Joins the segments of a curve. Each must start at the end of the one before.
    fn curve(&mut self, element: Node) -> Result<Shape> {
        let mut line = Vec::new();
        for segment in elements(element).filter(|child| child.tag_name().name() == "segments").flat_map(elements) {
            if segment.tag_name().name() != "LineStringSegment" {
                return Err(unsupported(format!("the GML element {}", segment.tag_name().name())));
            }

            let path = self.path(segment)?;
            if line.pop().is_some_and(|end| Some(&end) != path.first()) {
                return Err(self.malformed());
            }
            line.extend(path);
        }
        Ok(Shape::Line(line))
    }

    fn polygon(&mut self, element: Node) -> Result<Shape> {
        let rings_in = |roles: [&'static str; 2]| {
            elements(element).filter(move |child| roles.contains(&child.tag_name().name())).flat_map(elements)
        };
        let shells = rings_in(["outerBoundaryIs", "exterior"]);
        if rings_in(["outerBoundaryIs", "exterior"]).count() != usize::from(element.has_children()) {
            return Err(self.malformed());
        }

        let mut rings = Vec::new();
        for ring in shells.chain(rings_in(["innerBoundaryIs", "interior"])) {
            let mut path = self.path(ring)?;
            if self.format == "KML" && path.len() >= 4 && path.first() != path.last() {
                path.push(path[0]);
            }
            rings.push(path);
        }
        Ok(Shape::Polygon(rings))
    }

    /// Reads the positions in the children of an element.
    fn path(&mut self, element: Node) -> Result<Vec<Position>> {
        let mut path = Vec::new();
        for child in elements(element) {
            let text = child.text().unwrap_or_default();
            let words = Vec::from_iter(text.split_ascii_whitespace());
            match child.tag_name().name() {
                "coordinates" if child.attributes().all(is_default_separator) => {
                    // A blank separates two positions, unless it is beside a comma.
                    let text = words.join(" ").replace(", ", ",").replace(" ,", ",");
                    for tuple in text.split_ascii_whitespace() {
                        path.push(self.position(&Vec::from_iter(tuple.split(',')))?);
                    }
                }
                _ if self.format == "KML" => {}
                "pos" | "posList" => {
                    let width = child.attribute("srsDimension").or(child.attribute("dimension")).unwrap_or("2");
                    let width = width.parse().ok().filter(|width| (2..=3).contains(width));
                    let width = width.filter(|width| words.len().is_multiple_of(*width));
                    for tuple in words.chunks(width.ok_or_else(|| self.malformed())?) {
                        path.push(self.position(tuple)?);
                    }
                }
                name => return Err(unsupported(format!("this form of the GML element {name}"))),
            }
        }
        Ok(path)
    }

    fn position(&mut self, words: &[&str]) -> Result<Position> {
        interrupt::step();
        let numbers = words.iter().map(|word| word.parse().ok().filter(|number: &f64| number.is_finite()));
        self.has_z &= words.len() == 3;
        match numbers.collect::<Option<Vec<_>>>().as_deref() {
            Some(&[x, y]) => Ok(Position::xy(x, y)),
            Some(&[x, y, z]) => Ok(Position { x, y, z, m: 0.0 }),
            _ => Err(self.malformed()),
        }
    }
}

fn is_default_separator(attribute: roxmltree::Attribute) -> bool {
    matches!((attribute.name(), attribute.value()), ("cs", ",") | ("ts", " ") | ("decimal", "."))
}
