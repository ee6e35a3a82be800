//! The scan of a vector index or a spatial index by distance.

use std::sync::Arc;

use pg::{
    eval::{self, ColumnId, Scalar},
    extensions::vector_index::VectorIndex,
    operators::is_same,
    spatial_index::SpatialKey,
    tree::Expr,
};
use table::codec::IndexCodec;

/// Returns every row of a vector index, in approximate order of distance: a row that the search has missed at first
/// comes late. So the plan sorts the rows again above their LIMIT. A spatial index returns every row of its table, in
/// the exact order.
#[derive(Clone, Debug)]
pub struct NearestScan {
    /// The index to search.
    pub index: Arc<IndexCodec>,
    /// The kind of the index.
    pub definition: NearestIndex,
    /// The vector or the shape from which distances are measured. It is computed each time the scan starts.
    pub query: Scalar,
    /// The sort key that the scan serves and computes.
    pub distance: DistanceKey,
    /// The conditions of the scan's filter that only limit the distance from above, such as `distance < 0.3`. They read
    /// no other value of the row, and the scan ends where one of them fails.
    pub bounds: Vec<Scalar>,
}

/// An index that can order by distance.
#[derive(Clone, Copy, Debug)]
pub enum NearestIndex {
    /// A vector index, with its distance function and parameters.
    Vector(VectorIndex),
    /// A GiST index, with the position and the description of its key of the type `geometry` or `geography`.
    Spatial(usize, SpatialKey),
}

/// An ORDER BY key that is the distance between two vectors or shapes, and for which an approximate order is acceptable.
#[derive(Clone, Debug)]
pub struct DistanceKey {
    /// The call of the distance function.
    pub expr: Expr,
    /// The register to which a scan of a vector index assigns the distance, so that it need not decode the vector.
    pub column: ColumnId,
    /// Whether the scan assigns the register. That of a spatial index does not, because it ignores mixed SRIDs.
    pub is_assigned: bool,
}

impl DistanceKey {
    /// Makes `expr` read the distance that the scan has computed, instead of computing it again.
    pub(crate) fn reuse_in(&self, expr: &mut Expr) {
        expr.each_mut(0, &mut |part, _| {
            let is_distance = self.is_assigned && is_same(part, &self.expr);
            if is_distance {
                *part = eval::column(self.column, part.ty, part.typmod);
            }
            is_distance
        });
    }
}
