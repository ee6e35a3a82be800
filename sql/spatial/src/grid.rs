//! Grids of squares and of hexagons. A cell has a column and a row, which count from the origin.

use std::ops::RangeInclusive;

use crate::{Bounds, Position, Result, Shape, check_position_count, invalid};

/// The shape of the cells of a grid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CellShape {
    /// The origin is the least corner of the first cell.
    Square,
    /// The origin is the centre of the first cell. Odd columns lie half a cell higher.
    Hexagon,
}

impl CellShape {
    /// Returns a cell whose edges have the length `size`. Neighbours share their corners exactly.
    pub fn cell(self, size: f64, [column, row]: [i32; 2], origin: Position) -> Shape {
        /// The corners of a hexagon, in units of its edge and of its height.
        const CORNERS: [[f64; 2]; 7] =
            [[-1.0, 0.0], [-0.5, -0.5], [0.5, -0.5], [1.0, 0.0], [0.5, 0.5], [-0.5, 0.5], [-1.0, 0.0]];

        let shift = f64::from(column.rem_euclid(2)) / 2.0;
        let [column, row] = [column, row].map(f64::from);
        if self == CellShape::Square {
            let corner = |step: f64| [origin.x + size * (column + step), origin.y + size * (row + step), 0.0];
            return Bounds { min: corner(0.0), max: corner(1.0) }.rectangle();
        }

        let height = size * 3_f64.sqrt();
        let corner = |[x, y]: [f64; 2]| {
            Position::xy(origin.x + size * (1.5 * column + x), origin.y + height * (row + shift + y))
        };
        Shape::Polygon(vec![CORNERS.map(corner).to_vec()])
    }

    /// Returns the columns and rows of the cells around the origin (0, 0) that cover a box. There are none unless `size`
    /// is positive. Fails for a number beyond 32 bits, and for millions of cells.
    pub fn cover(self, size: f64, Bounds { min, max }: Bounds) -> Result<Vec<[i32; 2]>> {
        if size <= 0.0 {
            return Ok(Vec::new());
        }

        let (columns, height) = match self {
            CellShape::Square => (numbers((min[0] / size).floor(), (max[0] / size).floor())?, size),
            CellShape::Hexagon => {
                let width = 1.5 * size;
                let first = (min[0] / width).floor();
                let last = (max[0] / width).ceil();
                let misses = |gap: f64| f64::from(gap > size);
                let columns = numbers(first + misses(min[0] - first * width), last - misses(last * width - max[0]))?;
                (columns, size * 3_f64.sqrt())
            }
        };
        let rows = |shift: f64| numbers((min[1] / height + shift).floor(), (max[1] / height + shift).floor());
        let even_rows = rows(if self == CellShape::Hexagon { 0.5 } else { 0.0 })?;
        let odd_rows = rows(0.0)?;

        // As a row of the result, a cell takes the memory of about 20 positions.
        let count = |range: &RangeInclusive<i32>| f64::from(*range.end()) - f64::from(*range.start()) + 1.0;
        check_position_count("a grid", 20.0 * count(&columns) * count(&even_rows).max(count(&odd_rows)))?;

        let rows_of = |column: i32| if column % 2 == 0 { even_rows.clone() } else { odd_rows.clone() };
        Ok(columns.flat_map(|column| rows_of(column).map(move |row| [column, row])).collect())
    }
}

fn numbers(first: f64, last: f64) -> Result<RangeInclusive<i32>> {
    if first >= f64::from(i32::MIN) && last <= f64::from(i32::MAX) {
        return Ok(first as i32..=last as i32);
    }
    Err(invalid("the number of a cell is out of range for type integer"))
}
