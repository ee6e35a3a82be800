//! Questions about an analysed statement: what it reads, writes, calls and returns.

pub mod current_of;
pub(crate) mod instance;

mod row_versions;
mod summary;
mod write;
pub mod xmin_flow;
