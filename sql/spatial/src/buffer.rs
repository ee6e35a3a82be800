//! Buffers: the area within a distance of a shape.
//!
//! A buffer is the union of simple pieces: a rectangle beside each segment, and a fan at each convex corner. A line is
//! walked forth and back, so that its ends are corners of 180°.

use std::f64::consts::{FRAC_PI_2, PI};

use geo::{Coord, Line};
use i_overlay::core::fill_rule::FillRule;

use crate::{
    Geometry, Kind, Position, Result, Shape, check_position_count, interrupt, invalid,
    overlay::{Contour, OverlayOperation, contours, overlay_areas},
    planar::{AREA_CROSSING_BYTES, PlanarComponents, check_room_for_noding},
    reference, sphere, unsupported,
};

/// The greatest number of segments in a quarter circle. It bounds the size of a result.
pub(crate) const MAX_QUARTER_SEGMENTS: i32 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndCap {
    Round,
    Flat,
    Square,
}

/// The rings whose union is a buffer.
#[derive(Default)]
struct BufferRings {
    rings: Vec<Contour>,
    vertex_count: usize,
}

impl BufferRings {
    /// Adds rings. Fails once all have more than ten million vertices.
    fn extend(&mut self, rings: impl IntoIterator<Item = Contour>) -> Result<()> {
        for ring in rings {
            self.vertex_count += ring.len();
            check_position_count("ST_Buffer", self.vertex_count as f64)?;
            interrupt::allocate(size_of_val(&ring[..]));
            interrupt::push(&mut self.rings, ring);
        }
        Ok(())
    }
}

/// The form of a buffer's corners and ends.
#[derive(Clone, Copy, Debug)]
pub struct BufferStyle {
    quarter_segments: i32,
    end_cap: EndCap,
    has_round_joins: bool,
}

impl BufferStyle {
    /// Reads the options of `ST_Buffer`, such as `quad_segs=4 endcap=flat`. Mitred joins and sides are unsupported.
    pub fn parse(options: &str) -> Result<Self> {
        let mut style = BufferStyle { quarter_segments: 8, end_cap: EndCap::Round, has_round_joins: true };
        for option in options.split_ascii_whitespace() {
            match option.split_once('=').unwrap_or((option, "")) {
                ("quad_segs", count) if let Ok(count @ 1..=MAX_QUARTER_SEGMENTS) = count.parse() => {
                    style.quarter_segments = count;
                }
                ("endcap", "round") => style.end_cap = EndCap::Round,
                ("endcap", "flat" | "butt") => style.end_cap = EndCap::Flat,
                ("endcap", "square") => style.end_cap = EndCap::Square,
                ("join", join @ ("round" | "bevel")) => style.has_round_joins = join == "round",
                ("side", "both") | ("mitre_limit" | "miter_limit", _) => {}
                ("quad_segs" | "join" | "side", _) => return Err(unsupported(format!("ST_Buffer with {option}"))),
                _ => return Err(invalid(format!("Invalid buffer parameter: {option}"))),
            }
        }
        Ok(style)
    }

    /// Returns the angle of one segment of an arc, in radians.
    fn step(self) -> f64 {
        FRAC_PI_2 / f64::from(self.quarter_segments)
    }

    /// Returns the clockwise ring around a point; `None` for flat ends.
    fn around_point(self, centre: Coord, radius: f64) -> Option<Contour> {
        let on_circle =
            |number: i32| [(-self.step() * f64::from(number)).cos(), (-self.step() * f64::from(number)).sin()];
        let offsets = match self.end_cap {
            EndCap::Round => (0..4 * self.quarter_segments).map(on_circle).collect(),
            EndCap::Square => vec![[1.0, 1.0], [1.0, -1.0], [-1.0, -1.0], [-1.0, 1.0]],
            EndCap::Flat => return None,
        };
        Some(offsets.into_iter().map(|[x, y]| [centre.x + radius * x, centre.y + radius * y]).collect())
    }

    /// Adds the counter-clockwise pieces to the right of a closed walk, whose last vertex is left out. If `is_line`,
    /// the walk turns round at its first and its middle vertex.
    fn add_strip(self, walk: &[Coord], is_line: bool, radius: f64, pieces: &mut BufferRings) -> Result<()> {
        let normal = |along: Coord| Coord { x: along.y, y: -along.x } * (radius / along.x.hypot(along.y));
        for (at, corner) in walk.iter().copied().enumerate() {
            let previous = walk[(at + walk.len() - 1) % walk.len()];
            let next = walk[(at + 1) % walk.len()];
            let before = normal(corner - previous);
            let after = normal(next - corner);

            let cross = before.x * after.y - before.y * after.x;
            let dot = before.x * after.x + before.y * after.y;
            let turn = if previous == next || (cross == 0.0 && dot < 0.0) { PI } else { cross.atan2(dot) };

            let is_end = is_line && at % (walk.len() / 2) == 0;
            let ahead = Coord { x: -before.y, y: before.x };
            let arc = match self.end_cap {
                EndCap::Flat if is_end => None,
                EndCap::Square if is_end => Some(vec![before + ahead, after + ahead]),
                _ if turn <= 0.0 => None,
                _ if !is_end && !self.has_round_joins => Some(Vec::new()),
                _ => {
                    let count = (turn / self.step()).round() as i32;
                    let angles = (1..count).map(|number| turn * f64::from(number) / f64::from(count));
                    Some(angles.map(|angle| before * angle.cos() + ahead * angle.sin()).collect())
                }
            };

            let fan = arc.map(|arc| [Coord::zero(), before].into_iter().chain(arc).chain([after]));
            pieces.extend(fan.map(|fan| fan.map(|offset| (corner + offset).into()).collect()))?;
            pieces.extend([[corner, corner + after, next + after, next].map(Into::into).to_vec()])?;
        }
        Ok(())
    }
}

/// Returns the polygons within `radius` of a geometry. A negative radius shrinks polygons. Fails if the arcs, or
/// their crossings, do not fit into memory.
pub fn buffer(geometry: &Geometry, radius: f64, style: BufferStyle) -> Result<Geometry> {
    Geometry::new(Shape::Point(Some(Position::xy(radius, 0.0)))).check_limits()?;

    let components = PlanarComponents::of(&geometry.shape);
    let mut pieces = BufferRings::default();
    if radius > 0.0 {
        pieces.extend(components.points.iter().filter_map(|point| style.around_point(*point, radius)))?;
        if let (Shape::Point(_), [ring]) = (&geometry.shape, &pieces.rings[..]) {
            let ring = ring.iter().chain(ring.first()).map(|[x, y]| Position::xy(*x, *y));
            return Ok(geometry.with_flat(Shape::Polygon(vec![ring.collect()])));
        }
        for ring in &mut pieces.rings {
            ring.reverse();
        }

        for line in &components.lines {
            let forth = &line.0[..line.0.len() - 1];
            let back = Vec::from_iter(line.0[1..].iter().rev().copied());
            if line.is_closed() && forth.len() > 2 {
                style.add_strip(forth, false, radius, &mut pieces)?;
                style.add_strip(&back, false, radius, &mut pieces)?;
            } else {
                style.add_strip(&[forth, &back].concat(), true, radius, &mut pieces)?;
            }
        }
    }

    for ring in components.rings().filter(|_| radius != 0.0) {
        let mut walk = ring.0[1..].to_vec();
        if radius < 0.0 {
            walk.reverse();
        }
        style.add_strip(&walk, false, radius.abs(), &mut pieces)?;
    }

    if pieces.rings.iter().flatten().flatten().any(|coordinate| !coordinate.is_finite()) {
        return Err(unsupported("a buffer of segments as short as these"));
    }

    interrupt::allocate(2 * pieces.vertex_count * size_of::<Line>());
    let operands = [contours(&components), pieces.rings];
    let segments = operands.iter().flatten().flat_map(|ring| sides(ring));
    check_room_for_noding(&Vec::from_iter(segments), AREA_CROSSING_BYTES)?;

    let operation = if radius < 0.0 { OverlayOperation::Difference } else { OverlayOperation::Union };
    let polygons = overlay_areas(&operands, operation, FillRule::NonZero, false)?;
    Ok(geometry.with_flat(Shape::simplest(polygons, Kind::Polygon)))
}

/// Returns the segments of a ring without its last position.
fn sides(ring: &[[f64; 2]]) -> impl Iterator<Item = Line> {
    ring.iter().zip(ring.iter().cycle().skip(1)).map(|(from, to)| Line::new(*from, *to))
}

/// Like [`buffer`] for a geography, with a radius in metres. It is computed in the shape's zone of UTM, or near a pole
/// in an azimuthal projection. Fails for a shape that is wider than such a zone.
pub fn buffer_on_globe(
    geography: &Geometry,
    radius: f64,
    style: BufferStyle,
    users: reference::UserSystems,
) -> Result<Geometry> {
    const ZONE_DEGREES: f64 = 6.0;
    const POLAR_LATITUDE: f64 = 70.0;

    let Some(bounds) = sphere::bounds(&geography.shape) else { return buffer(geography, radius, style) };
    let centre = sphere::position_of(std::array::from_fn(|axis| bounds.min[axis].midpoint(bounds.max[axis])));
    if crate::Bounds::at(bounds.min).distance(crate::Bounds::at(bounds.max), 3) > ZONE_DEGREES.to_radians() {
        return Err(unsupported("ST_Buffer of a geography that is wider than 6 degrees"));
    }

    let plane = match centre.y {
        north if north > POLAR_LATITUDE => "+proj=laea +lat_0=90 +lon_0=-40 +ellps=WGS84".to_owned(),
        south if south < -POLAR_LATITUDE => "+proj=laea +lat_0=-90 +lon_0=0 +ellps=WGS84".to_owned(),
        _ => format!("+proj=utm +zone={} +ellps=WGS84", ((centre.x + 180.0) / ZONE_DEGREES).floor().min(59.0) + 1.0),
    };

    let system = reference::System::of_srid(geography.srid, users)?;
    let globe = system.proj_text()?;
    let projected = reference::reproject(geography.clone(), globe, &plane)?;
    reference::reproject(buffer(&projected, radius, style)?, &plane, globe)
}
