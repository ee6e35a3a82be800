//! Whether a polygon contains another.
//!
//! It does if it contains each edge of the other. Such a segment is cut where it meets the border, and a piece that
//! meets nothing more is judged by its middle. The pieces wait on a stack, because a segment can be cut once for each
//! edge of the border.

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::Value;

use super::{EPSILON, Point, call_kernel, coordinates, holds, holds_for_boxes, points_of, wrong_arguments};
use crate::interrupt;

/// The `pg_proc.oid` of the borrowed kernels.
const POINT_EQ: u32 = 135;
const BOX_CONTAIN: u32 = 187;
const LSEG_INTERPT: u32 = 362;
const ON_PS: u32 = 369;
const POLY_CONTAIN_PT: u32 = 1428;

type Segment = [Point; 2];

/// A segment that must lie in the outer polygon.
struct Piece {
    segment: Segment,
    /// The first edge of the border that it has not been tried against.
    next_edge: usize,
    /// True if it has been cut in two, so that its middle says nothing.
    is_cut: bool,
}

struct Outer<'a> {
    call: &'a Call<'a>,
    points: &'a [Point],
    /// For each edge, the box outside of which nothing touches it.
    reaches: Vec<Reach>,
    /// The polygon and a point, as the arguments of a test.
    probe: [Value; 2],
}

/// The lowest and the highest coordinates of a box.
struct Reach([f64; 2], [f64; 2]);

impl Reach {
    fn of(segment: &Segment) -> Self {
        let [[x1, y1], [x2, y2]] = segment.each_ref().map(coordinates);
        // A point is on a segment if the detour through it is within the tolerance, or is lost in rounding.
        let length = (x1 - x2).hypot(y1 - y2);
        let margin = (length * EPSILON).sqrt() + (length + 2.0) * EPSILON;
        Reach([x1.min(x2) - margin, y1.min(y2) - margin], [x1.max(x2) + margin, y1.max(y2) + margin])
    }

    fn misses(&self, other: &Reach) -> bool {
        self.0[0] > other.1[0] || other.0[0] > self.1[0] || self.0[1] > other.1[1] || other.0[1] > self.1[1]
    }
}

/// Returns the edge that ends in the point at this position.
fn edge(points: &[Point], at: usize) -> Segment {
    [points[at.checked_sub(1).unwrap_or(points.len() - 1)], points[at]]
}

fn value_of(points: &[Point]) -> Value {
    Value::Bytea(points.as_flattened().to_vec())
}

impl Outer<'_> {
    fn lies_on(&self, point: Point, segment: &Segment) -> Result<bool> {
        holds(ON_PS, self.call, &[value_of(&[point]), value_of(segment)])
    }

    /// For a segment that starts on an edge and may run along it, returns what is left behind that edge.
    fn beyond(&self, segment: Segment, edge: &Segment) -> Result<Option<Segment>> {
        let starts_at = |end: Point| holds(POINT_EQ, self.call, &[value_of(&segment[..1]), value_of(&[end])]);
        let ends = if starts_at(edge[0])? {
            &edge[1..]
        } else if starts_at(edge[1])? {
            &edge[..1]
        } else {
            &edge[..]
        };
        for end in ends {
            if self.lies_on(*end, &segment)? {
                return Ok(Some([segment[1], *end]));
            }
        }
        Ok(None)
    }

    /// Tries a piece against the border, up to the first edge that gives new pieces. Returns false if it lies outside.
    fn examine(&mut self, piece: Piece, waiting: &mut Vec<Piece>) -> Result<bool> {
        let Piece { segment: segment @ [start, end], next_edge, is_cut } = piece;
        let reach = Reach::of(&segment);
        interrupt::step(self.points.len())?;

        for at in (next_edge..self.points.len()).filter(|at| !self.reaches[*at].misses(&reach)) {
            interrupt::step(16)?;
            let edge = edge(self.points, at);
            let piece_of = |segment| Piece { segment, next_edge: at + 1, is_cut: false };
            let rest = match (self.lies_on(start, &edge)?, self.lies_on(end, &edge)?) {
                (true, true) => return Ok(true),
                (true, false) => self.beyond(segment, &edge)?,
                (false, true) => self.beyond([end, start], &edge)?,
                (false, false) => {
                    let crossing = call_kernel(LSEG_INTERPT, self.call, &[value_of(&segment), value_of(&edge)])?;
                    let Value::Bytea(crossing) = crossing else { continue };
                    let crossing = Point::try_from(crossing).map_err(|_| wrong_arguments())?;
                    let whole = Piece { is_cut: true, ..piece_of(segment) };
                    waiting.extend([whole, piece_of([end, crossing]), piece_of([start, crossing])]);
                    return Ok(true);
                }
            };
            if let Some(rest) = rest {
                waiting.extend([Piece { is_cut, ..piece_of(segment) }, piece_of(rest)]);
                return Ok(true);
            }
        }
        if is_cut {
            return Ok(true);
        }

        let [[x1, y1], [x2, y2]] = segment.each_ref().map(coordinates);
        self.probe[1] = Value::Bytea([(x1 + x2) / 2.0, (y1 + y2) / 2.0].map(f64::to_be_bytes).concat());
        holds(POLY_CONTAIN_PT, self.call, &self.probe)
    }
}

fn encloses(call: &Call<'_>, outer: &Value, inner: &Value) -> Result<bool> {
    if !holds_for_boxes(BOX_CONTAIN, call, outer, inner)? {
        return Ok(false);
    }

    let points = points_of(outer)?;
    let reaches = (0..points.len()).map(|at| Reach::of(&edge(points, at))).collect();
    let mut outer = Outer { call, points, reaches, probe: [outer.clone(), Value::Null] };

    let inner = points_of(inner)?;
    let mut waiting = Vec::new();
    for at in 0..inner.len() {
        waiting.push(Piece { segment: edge(inner, at), next_edge: 0, is_cut: false });
        while let Some(piece) = waiting.pop() {
            if !outer.examine(piece, &mut waiting)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

pub(super) fn contains(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [outer, inner] = arguments else { return Err(wrong_arguments()) };
    encloses(call, outer, inner).map(Value::Bool)
}

pub(super) fn is_contained(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [inner, outer] = arguments else { return Err(wrong_arguments()) };
    encloses(call, outer, inner).map(Value::Bool)
}
