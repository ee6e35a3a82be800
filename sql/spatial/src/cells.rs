//! The cells of spatial indexes: a quadtree over the plane, and an octree around the unit sphere, both in Z-order.
//!
//! ```text
//!   term   the interleaved bits of the cell's least corner (12 bytes) ‖ 255 − its level
//! ```
//!
//! A cell of level n is 2ⁿ steps of the grid wide. A point is stored under its cell of level 0. Any other shape is
//! stored under the cells that cover its box, at the lowest even level where two on each axis are enough. The terms of
//! a cell and of all cells within it form one run. So a search scans the runs of the cells that cover its box, and looks
//! up the larger cells around them.
//!
//! A geography's box is that of its unit vectors, so the poles and the date line are no special cases. The grid and the
//! bytes of a term are part of the storage format.

use crate::{Bounds, Shape, sphere};

/// The number of bytes of a cell's interleaved corner.
const CORNER_BYTES: usize = 12;
/// The difference between the levels at which shapes are stored.
const LEVEL_STEP: usize = 2;
/// A bound of the rounding error of a distance or a unit vector, relative to the coordinates.
const ROUNDING: f64 = 1e-9;
/// A lower bound of the radius of curvature of all ellipsoids of the Earth, in metres.
const LEAST_RADIUS: f64 = 6_300_000.0;
/// The masks that interleave the coordinates of two and of three axes.
const MORTON_MASKS: [[u128; 7]; 2] = [morton_masks(2), morton_masks(3)];

/// Returns where the bits of a coordinate lie once they are spread in groups of 1, 2, 4 … 64.
const fn morton_masks(axes: usize) -> [u128; 7] {
    let mut masks = [0_u128; 7];
    let mut bit = 0_usize;
    while bit < 8 * CORNER_BYTES / axes {
        let mut step = 0_usize;
        while step < 7 {
            let group = 1_usize << step;
            masks[step] |= 1_u128 << (bit / group * group * axes + bit % group);
            step += 1;
        }
        bit += 1;
    }
    masks
}

/// Moves bit n of a grid coordinate to the place n · `axes`.
fn spread_bits(number: u64, axes: usize) -> u128 {
    let masks = &MORTON_MASKS[axes - 2];
    (0..6_usize).rev().fold(u128::from(number), |bits, step| (bits | (bits << ((axes - 1) << step))) & masks[step])
}

/// The inverse of [`spread_bits`]. It ignores the bits of the other axes.
fn gather_bits(bits: u128, axes: usize) -> u64 {
    let masks = &MORTON_MASKS[axes - 2];
    (0..6_usize).fold(bits & masks[0], |bits, step| (bits | (bits >> ((axes - 1) << step))) & masks[step + 1]) as u64
}

/// The space that an index divides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoordinateSpace {
    /// X and Y of geometries, in steps of 2⁻²² up to ±2²⁵. The outermost cells reach to infinity.
    Plane,
    /// The unit vectors of geographies, in steps of 2⁻³⁰, which is 6 mm on the Earth.
    Sphere,
}

impl CoordinateSpace {
    fn axes(self) -> usize {
        if self == CoordinateSpace::Plane { 2 } else { 3 }
    }

    /// Returns the level of the cell that contains all others.
    fn top_level(self) -> u8 {
        (8 * CORNER_BYTES / self.axes()) as u8
    }

    /// Returns the width of a cell of level 0.
    fn step(self) -> f64 {
        1.0 / f64::from(if self == CoordinateSpace::Plane { 1 << 22 } else { 1 << 30 })
    }

    /// Returns the grid coordinates of a point.
    fn grid(self, point: [f64; 3]) -> [u64; 3] {
        let half = 1_i64 << (self.top_level() - 1);
        let on_axis = |axis: usize| (((point[axis] / self.step()).floor() as i64).clamp(-half, half - 1) + half) as u64;
        std::array::from_fn(|axis| if axis < self.axes() { on_axis(axis) } else { 0 })
    }

    /// Returns the box of a shape; `None` for an empty one.
    pub fn bounds(self, shape: &Shape) -> Option<Bounds> {
        if self == CoordinateSpace::Plane { shape.bounds() } else { sphere::bounds(shape) }
    }

    /// Returns an upper bound of the length in this space that a distance spans. On the sphere, that is in metres.
    pub fn margin(self, distance: f64) -> f64 {
        if self == CoordinateSpace::Plane { distance * (1.0 + ROUNDING) } else { distance / LEAST_RADIUS + ROUNDING }
    }

    /// Returns a box that overlaps the box of each shape within `distance` of `bounds`, which on the sphere is in metres.
    /// It also overlaps each box for which the box operators, in their single precision, find a common point.
    pub fn reach(self, bounds: Bounds, distance: f64) -> Bounds {
        let rounded = bounds.expanded([self.margin(distance); 3]).rounded();
        Bounds { min: rounded.min.map(f64::next_down), max: rounded.max.map(f64::next_up) }.rounded()
    }

    /// Returns how many cells of a level the box touches on each axis.
    fn counts(self, bounds: Bounds, level: u8) -> [u64; 3] {
        let min = self.grid(bounds.min);
        let max = self.grid(bounds.max);
        std::array::from_fn(|axis| (max[axis] >> level).saturating_sub(min[axis] >> level) + 1)
    }

    /// Returns the cells of a level that the box touches, in the order of their terms.
    fn cells(self, bounds: Bounds, level: u8) -> Vec<Cell> {
        let first = self.grid(bounds.min);
        let [columns, rows, layers] = self.counts(bounds, level);
        let cell = |number: u64| {
            let offset = [number % columns, number / columns % rows, number / columns / rows];
            Cell::new(self, std::array::from_fn(|axis| (first[axis] >> level) + offset[axis]), level)
        };
        let mut cells = Vec::from_iter((0..columns * rows * layers).map(cell));
        cells.sort_unstable();
        cells
    }

    fn stored_levels(self) -> impl Iterator<Item = u8> {
        (0..=self.top_level()).step_by(LEVEL_STEP)
    }

    /// Returns the cells under which an index stores a shape with this box.
    pub fn stored_cells(self, bounds: Bounds) -> Vec<Cell> {
        let level = self.stored_levels().find(|level| self.counts(bounds, *level).iter().all(|count| *count <= 2));
        self.cells(bounds, level.unwrap_or(self.top_level()))
    }

    /// Returns the smallest cells of which at most `most` cover the box, and the larger cells around them under which
    /// shapes are stored. The sphere gets three times as many, because its surface cuts only one layer of them.
    pub fn covering(self, bounds: Bounds, most: u64) -> (Vec<Cell>, Vec<Cell>) {
        let most = if self == CoordinateSpace::Plane { most } else { 3 * most };
        let is_coarse = |level: &u8| self.counts(bounds, *level).into_iter().fold(1, u64::saturating_mul) <= most;
        let level = (0..self.top_level()).find(is_coarse).unwrap_or(self.top_level());
        let larger =
            self.stored_levels().filter(|stored| *stored > level).flat_map(|stored| self.cells(bounds, stored));
        (self.cells(bounds, level), larger.collect())
    }
}

/// A square or a cube of the grid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cell {
    /// The interleaved bits of the least corner.
    corner: u128,
    level: u8,
    space: CoordinateSpace,
}

impl Cell {
    /// Returns the cell with these numbers on the axes of its level.
    fn new(space: CoordinateSpace, numbers: [u64; 3], level: u8) -> Self {
        let axes = space.axes();
        let interleave = |bits: u128, number: &u64| (bits << 1) | spread_bits(*number << level, axes);
        Cell { corner: numbers[..axes].iter().fold(0, interleave), level, space }
    }

    /// Decodes a term. Returns `None` for other bytes.
    pub fn from_term(space: CoordinateSpace, term: &[u8]) -> Option<Self> {
        let (level, corner) = term.split_last().filter(|(_, corner)| corner.len() == CORNER_BYTES)?;
        let corner = corner.iter().fold(0, |bits, byte| (bits << 8) | u128::from(*byte));
        (!level <= space.top_level()).then_some(Cell { corner, level: !level, space })
    }

    /// Returns the term under which shapes are stored in exactly this cell.
    pub fn term(self) -> Vec<u8> {
        [&self.corner.to_be_bytes()[size_of::<u128>() - CORNER_BYTES..], &[!self.level]].concat()
    }

    /// Returns the number of cells of level 0 within this one.
    fn volume(self) -> u128 {
        1 << (usize::from(self.level) * self.space.axes())
    }

    /// Returns the greatest term of a cell within this one.
    pub fn last_term(self) -> Vec<u8> {
        Cell { corner: self.corner + self.volume() - 1, level: 0, ..self }.term()
    }

    /// Returns whether `next` begins where this cell ends, in the order of terms.
    pub fn precedes(self, next: Cell) -> bool {
        self.corner + self.volume() == next.corner
    }

    /// Returns the four or eight cells of the next lower level; none for a cell of level 0.
    pub fn children(self) -> Vec<Cell> {
        let Some(level) = self.level.checked_sub(1) else { return Vec::new() };
        let first = Cell { level, ..self };
        (0..1_u128 << self.space.axes())
            .map(|number| Cell { corner: self.corner + number * first.volume(), ..first })
            .collect()
    }

    /// Returns the length of an edge, in the unit of the coordinates.
    pub fn width(self) -> f64 {
        (1_u64 << self.level) as f64 * self.space.step()
    }

    /// Returns whether a point can be stored within this cell. Most cubes do not touch the sphere.
    pub fn can_hold_points(self) -> bool {
        if self.space == CoordinateSpace::Plane {
            return true;
        }
        let cell_bounds = self.bounds();
        let farthest =
            Bounds::at(std::array::from_fn(|axis| cell_bounds.min[axis].abs().max(cell_bounds.max[axis].abs())));
        let from_centre = |bounds: Bounds| bounds.distance(Bounds::default(), 3);
        from_centre(cell_bounds) <= 1.0 + ROUNDING && from_centre(farthest) >= 1.0 - ROUNDING
    }

    /// Returns a lower bound of the distance between a point of this cell and one of the box. On the sphere, it is the
    /// length of the chord.
    pub fn distance(self, other: Bounds) -> f64 {
        let exact = self.bounds().distance(other, self.space.axes());
        (exact * (1.0 - ROUNDING) - self.space.step() * ROUNDING.sqrt()).max(0.0)
    }

    fn bounds(self) -> Bounds {
        let axes = self.space.axes();
        let top = usize::from(self.space.top_level());
        let mut bounds = Bounds::default();
        for axis in 0..axes {
            let first = gather_bits(self.corner >> (axes - 1 - axis), axes);
            let start = (first as f64 - (1_u64 << (top - 1)) as f64) * self.space.step();
            bounds.min[axis] = if first == 0 { f64::NEG_INFINITY } else { start };
            bounds.max[axis] =
                if (first + (1 << self.level)) >> top > 0 { f64::INFINITY } else { start + self.width() };
        }
        bounds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bits_are_interleaved_in_z_order() {
        for (axes, number) in [(2_usize, 0xfedc_ba98_7651_u64), (2, (1 << 48) - 1), (3, 0x8765_4321), (3, 0xffff_ffff)]
        {
            let expected: u128 = (0..96 / axes).map(|bit| u128::from((number >> bit) & 1) << (bit * axes)).sum();
            assert_eq!(spread_bits(number, axes), expected);
            assert_eq!(gather_bits(expected | (expected << 1), axes), number);
        }
    }
}
