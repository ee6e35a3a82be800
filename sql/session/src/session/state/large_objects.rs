//! The large objects that a transaction has opened.

use catalog::{
    error::{SqlResult, sql_error},
    large_object::LargeObjects,
};

/// An open large object.
#[derive(Clone)]
pub(crate) struct LargeObjectDescriptor {
    pub oid: u32,
    pub position: u64,
    /// The snapshot of `lo_open`, at which a read-only descriptor reads. `None` for a writable descriptor.
    pub snapshot: Option<LargeObjects>,
    /// The number of savepoints that existed when the object was opened.
    pub savepoint_depth: usize,
}

/// The large objects that a transaction has open, by the numbers of their descriptors.
#[derive(Default)]
pub struct Descriptors(pub(crate) Vec<Option<LargeObjectDescriptor>>);

impl Descriptors {
    /// Closes the descriptors that were opened after the savepoint at this position.
    pub(crate) fn roll_back_to(&mut self, savepoint: usize) {
        for slot in &mut self.0 {
            slot.take_if(|open| open.savepoint_depth > savepoint);
        }
    }

    /// Hands the descriptors that were opened after the savepoint at this position over to the enclosing level.
    pub(crate) fn release_savepoint(&mut self, savepoint: usize) {
        for open in self.0.iter_mut().flatten() {
            open.savepoint_depth = open.savepoint_depth.min(savepoint);
        }
    }

    pub(crate) fn get(&mut self, number: i64) -> SqlResult<&mut LargeObjectDescriptor> {
        let descriptor = usize::try_from(number).ok().and_then(|at| self.0.get_mut(at)?.as_mut());
        descriptor.ok_or_else(|| sql_error!(UNDEFINED_OBJECT, "invalid large-object descriptor: {number}"))
    }

    /// Stores a descriptor under the lowest free number, and returns that number.
    pub(crate) fn add(&mut self, descriptor: LargeObjectDescriptor) -> SqlResult<i32> {
        let at = self.0.iter().position(Option::is_none).unwrap_or(self.0.len());
        self.0.resize_with(self.0.len().max(at + 1), || None);
        self.0[at] = Some(descriptor);
        Ok(at as i32)
    }
}
