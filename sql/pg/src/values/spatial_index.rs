//! GiST indexes of `geometry` and `geography`: their terms, and the conditions and distances that they serve. The terms
//! are those of `spatial::cells`. Pure logic, without I/O.
//!
//! As with [`super::terms`], a search may return false positives.

use std::collections::BTreeSet;

use rupg_common::Result;
use rupg_types::{Value, oid};
pub use spatial::cells::Cell;
use spatial::{Bounds, Kind, Shape, cells::CoordinateSpace, modifier::Modifier, planar, sphere::Spheroid};

use super::terms::TermQuery;
use crate::{
    catalog::types::below_domains,
    extensions::{
        self,
        postgis::{self, sql_error},
    },
    tree::{CastForm, Expr, ExprKind},
};

/// The greatest number of cells that cover the box of a search in the plane. More cells fit it better, and cost more
/// seeks. A loose fit is cheap, because entries outside the [`SearchArea`] are dropped before their rows are read.
const SEARCH_CELLS: u64 = 16;
/// The same for a round of a search for nearest neighbours, which splits the cells that it needs to.
const NEIGHBOUR_CELLS: u64 = 12;

/// What an index knows about one of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpatialKey {
    space: CoordinateSpace,
    /// Whether the key's type modifier allows only points. Then all terms are cells of the lowest level.
    has_only_points: bool,
}

impl SpatialKey {
    /// Describes a key of this type. Returns `None` unless it is `geometry`, `geography`, or a domain over one.
    pub fn of(type_oid: u32, type_mod: i32) -> Option<Self> {
        let (base, type_mod) = below_domains(type_oid, type_mod);
        let has_only_points =
            Modifier::from_number(type_mod).is_some_and(|modifier| modifier.kind == Some(Kind::Point));
        postgis::space_of(base).map(|space| SpatialKey { space, has_only_points })
    }

    /// Returns the terms under which an index stores a value. NULL and an empty shape have none.
    pub fn terms(self, value: &Value) -> Result<BTreeSet<Vec<u8>>> {
        if value.is_null() {
            return Ok(BTreeSet::new());
        }
        let bounds = self.space.bounds(&postgis::decode(value).map_err(sql_error)?.shape);
        Ok(bounds.into_iter().flat_map(|bounds| self.space.stored_cells(bounds)).map(Cell::term).collect())
    }

    /// Returns whether the function with this oid is the operator `<->` of the key's type.
    pub fn orders_by(self, function: u32) -> bool {
        distance_space(function) == Some(self.space)
    }

    /// Returns the cells around a box whose whole runs of terms must be read, and those of which only the own term.
    fn covering(self, bounds: Bounds, distance: f64, most: u64) -> (Vec<Cell>, Vec<Cell>) {
        let (mut cells, mut larger) = self.space.covering(self.space.reach(bounds, distance), most);
        if self.has_only_points {
            cells.retain(|cell| cell.can_hold_points());
            larger.clear();
        }
        (cells, larger)
    }

    /// Returns the terms to read for a value of [`SpatialCondition::search_operand`], and the area that their entries
    /// must touch, unless there are no terms. Returns `None` if the index cannot help.
    pub fn search(self, operand: &Value) -> Option<(TermQuery, Option<SearchArea>)> {
        let Value::Record(record) = operand else { return None };
        let (shape, distance) = match &record.values[..] {
            values if values.iter().any(Value::is_null) => return Some((TermQuery::Any(Vec::new()), None)),
            [shape] => (shape, 0.0),
            [shape, Value::Float8(distance)] if *distance >= 0.0 => (shape, *distance),
            _ => return None,
        };

        let bounds = self.space.bounds(&postgis::decode(shape).ok()?.shape)?;
        let space = self.space;
        let area = SearchArea { space, bounds: space.reach(bounds, 0.0), margin: space.margin(distance) };
        let (mut cells, larger) = self.covering(bounds, distance, SEARCH_CELLS);
        cells.retain(|cell| area.touches(*cell));

        let runs = cells.chunk_by(|one, next| one.precedes(*next));
        let runs = runs.map(|run| TermQuery::Between(run[0].term(), run[run.len() - 1].last_term()));
        let terms = runs.chain(larger.into_iter().map(|cell| TermQuery::Term(cell.term())));
        Some((TermQuery::Any(terms.collect()), Some(area)))
    }
}

/// The points within a margin of a box. Each shape that satisfies a search is stored under a cell that touches them.
#[derive(Clone, Copy, Debug)]
pub struct SearchArea {
    space: CoordinateSpace,
    bounds: Bounds,
    margin: f64,
}

impl SearchArea {
    fn touches(&self, cell: Cell) -> bool {
        cell.distance(self.bounds) <= self.margin
    }

    /// Returns whether the row of an index entry with this term must be read. True for bytes that are no term.
    pub fn admits(&self, term: &[u8]) -> bool {
        Cell::from_term(self.space, term).is_none_or(|cell| self.touches(cell))
    }
}

fn distance_space(function: u32) -> Option<CoordinateSpace> {
    match extensions::symbol(function)? {
        "geometry_distance_centroid" => Some(CoordinateSpace::Plane),
        "geography_distance_knn" => Some(CoordinateSpace::Sphere),
        _ => None,
    }
}

/// Returns whether the function with this oid is the operator `<->` of `geometry` or `geography`.
pub fn is_distance(function: u32) -> bool {
    distance_space(function).is_some()
}

/// A condition that can only hold if the boxes of two shapes overlap, or lie within a distance.
pub struct SpatialCondition<'a> {
    /// The two shapes.
    pub operands: [&'a Expr; 2],
    /// The distance of `ST_DWithin`.
    pub distance: Option<&'a Expr>,
}

impl<'a> SpatialCondition<'a> {
    /// Recognises the call of such a function or operator.
    pub fn of(condition: &'a Expr) -> Option<Self> {
        let ExprKind::Func(call) = &condition.kind else { return None };
        let [one, other, rest @ ..] = &call.args[..] else { return None };
        let distance = match extensions::symbol(call.oid)? {
            _ if call.args.iter().any(|argument| matches!(argument.kind, ExprKind::NamedArg(_))) => return None,
            "st_dwithin" | "geography_dwithin" => Some(rest.first()?),
            "geometry_overlaps"
            | "geometry_contains"
            | "geometry_within"
            | "geometry_same"
            | "geography_overlaps"
            | "st_intersects"
            | "st_contains"
            | "st_containsproperly"
            | "st_within"
            | "st_covers"
            | "st_coveredby"
            | "st_crosses"
            | "st_equals"
            | "st_overlaps"
            | "st_touches"
            | "geography_intersects"
            | "geography_covers"
            | "geography_coveredby" => None,
            _ => return None,
        };
        (one.ty == other.ty).then_some(SpatialCondition { operands: [one, other], distance })
    }

    /// Returns the expression that [`SpatialKey::search`] needs if the operand at `subject` is the index's key.
    pub fn search_operand(&self, subject: usize) -> Expr {
        let fields = std::iter::once(self.operands[1 - subject]).chain(self.distance).cloned().collect();
        Expr::new(ExprKind::Row(fields, CastForm::Implicit), oid::RECORD)
    }
}

/// The shape whose nearest neighbours a scan seeks. All distances are in the unit of the operator `<->`.
pub struct NeighbourQuery {
    key: SpatialKey,
    shape: Shape,
    bounds: Bounds,
    /// The sphere on which the distances of geographies are measured.
    sphere: Option<Spheroid>,
}

impl NeighbourQuery {
    /// Returns `None` for NULL and for an empty shape, from which nothing has a distance.
    pub fn new(key: SpatialKey, value: &Value) -> Option<Self> {
        let geometry = postgis::decode(value).ok()?;
        let sphere = if key.space == CoordinateSpace::Sphere {
            Some(extensions::postgis::systems::spheroid_of(geometry.srid).ok()?.sphere())
        } else {
            None
        };
        Some(NeighbourQuery { key, bounds: key.space.bounds(&geometry.shape)?, shape: geometry.shape, sphere })
    }

    /// Returns a term at the shape. Near it in the order of terms lie those of some near shapes.
    pub fn own_term(&self) -> Vec<u8> {
        self.key.space.stored_cells(Bounds::at(self.bounds.min)).into_iter().flat_map(Cell::term).collect()
    }

    /// Decodes a term of the index.
    pub fn cell(&self, term: &[u8]) -> Option<Cell> {
        Cell::from_term(self.key.space, term)
    }

    /// Returns the cells under which all shapes within `radius` are stored: those whose whole runs of terms must be
    /// read, and those of which only the own term.
    pub fn covering(&self, radius: f64) -> (Vec<Cell>, Vec<Cell>) {
        self.key.covering(self.bounds, radius, NEIGHBOUR_CELLS)
    }

    /// Converts a length in the index's space, which on the sphere is that of a chord.
    fn to_distance(&self, length: f64) -> f64 {
        self.sphere.map_or(length, |sphere| 2.0 * sphere.radius * (length / 2.0).min(1.0).asin())
    }

    /// Returns a lower bound of the distance of the points in a cell.
    pub fn least_distance(&self, cell: Cell) -> f64 {
        self.to_distance(cell.distance(self.bounds))
    }

    /// Returns a positive guess of the distance of a shape that is stored under a cell.
    pub fn likely_distance(&self, cell: Cell) -> f64 {
        self.to_distance(cell.distance(self.bounds) + 2.0 * cell.width())
    }

    /// Returns the distance of a value of the key, whatever its SRID; `None` for NULL and for an empty shape.
    pub fn distance(&self, value: &Value) -> Option<f64> {
        let other = postgis::decode(value).ok()?.shape;
        match self.sphere {
            Some(sphere) => sphere.distance(&other, &self.shape),
            None => planar::distance(&other, &self.shape),
        }
    }
}
