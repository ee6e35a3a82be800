//! The release of PostgreSQL that this process follows: 18, or 15 until the upgrade of an older cluster is finalized.
//!
//! ```text
//!   dialect 15   Words that became keywords are names (`keywords`). Functions give the results and errors that older
//!                nodes give (`compat::version::pg15`), so all nodes compute the same index entries, generated
//!                columns, checks and partitions. DDL refuses what older nodes could not read (`Difference::Newer`).
//!   finalizing   is refused while stored keys depend on a result that changes (`Difference::Result`), and puts the
//!                keywords in stored definitions into quotes.
//!   dialect 18   begins when the upgrade can no longer be undone. Every node has it before any node stores a
//!                definition that needs it.
//! ```
//!
//! The dialect belongs to the process and not to a session, because stored expressions are also evaluated without one.

pub(crate) mod keywords;

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering},
};

pub use keywords::with_quoted_keywords;

/// The setting `server_version` in the dialect of PostgreSQL 15.
pub const SERVER_VERSION_15: &str = "15.0";
/// The setting `server_version_num` in the dialect of PostgreSQL 15.
pub const SERVER_VERSION_NUM_15: &str = "150000";
/// The result of `version()` in the dialect of PostgreSQL 15.
pub(crate) const VERSION_15: &str = concat!("PostgreSQL 15.0 (FlareDB ", env!("CARGO_PKG_VERSION"), ")");

static MAY_BE_POSTGRES15: AtomicBool = AtomicBool::new(false);
static IS_FINALIZED: OnceLock<Box<dyn Fn() -> bool + Send + Sync>> = OnceLock::new();

/// Makes this process follow PostgreSQL 15 until `is_finalized` returns true. Only the first call that finds it false
/// has an effect.
pub fn follow_postgres15_until(is_finalized: impl Fn() -> bool + Send + Sync + 'static) {
    if !is_finalized() && IS_FINALIZED.set(Box::new(is_finalized)).is_ok() {
        MAY_BE_POSTGRES15.store(true, Ordering::Release);
    }
}

/// Returns whether this process follows PostgreSQL 15.
#[inline]
pub fn is_postgres15() -> bool {
    if !MAY_BE_POSTGRES15.load(Ordering::Acquire) {
        return false;
    }
    let has_ended = IS_FINALIZED.get().is_none_or(|is_finalized| is_finalized());
    if has_ended {
        MAY_BE_POSTGRES15.store(false, Ordering::Release);
    }
    !has_ended
}
