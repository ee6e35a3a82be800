//! The scan of a vector index.

use std::sync::Arc;

use pg::{
    eval::{ColumnId, Scalar},
    extensions::vector_index::VectorIndex,
    tree::Expr,
};
use table::codec::IndexCodec;

/// Returns every row of a vector index, in approximate order of distance: a row that the search has missed at first
/// comes late. So the plan sorts the rows again above their LIMIT.
#[derive(Clone, Debug)]
pub struct NearestScan {
    /// The index to search.
    pub index: Arc<IndexCodec>,
    /// The index's distance function and parameters.
    pub definition: VectorIndex,
    /// The vector from which distances are measured. It is computed each time the scan starts.
    pub query: Scalar,
    /// The sort key that the scan serves and computes.
    pub distance: DistanceKey,
}

/// An ORDER BY key that is the distance between two vectors, and for which an approximate order is acceptable.
#[derive(Clone, Debug)]
pub struct DistanceKey {
    /// The call of the distance function.
    pub expr: Expr,
    /// The register to which a scan of a vector index assigns the distance, so that it need not decode the vector.
    pub column: ColumnId,
}
