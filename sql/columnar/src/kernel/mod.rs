//! Functions over Arrow arrays that compute exactly what PostgreSQL computes.

pub mod arithmetic;
pub mod float_key;
pub mod jsonb;
pub mod memo;
mod percentile;
mod summand;
pub mod wide_sum;

pub use arithmetic::Arithmetic;
pub use percentile::Percentile;
pub use summand::{SUMMAND_DIGITS, Summand};
