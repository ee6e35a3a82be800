//! Reports work and memory to the caller, who may stop the computation.

use crate::{Error, Result};

/// Takes the steps since its last call, each of about 10 ns, and the bytes that are about to be allocated. An error
/// ends the computation. It is called without any lock held.
pub type Check = fn(steps: usize, bytes: usize) -> std::result::Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// So many steps pass between two calls of the [`Check`].
const STEPS_PER_CHECK: usize = 1 << 10;
/// Allocating, copying or comparing so many bytes counts as one step.
pub(crate) const BYTES_PER_STEP: usize = 16;

/// Adds up small amounts of work, so that the [`Check`] is called rarely.
pub(crate) struct Budget {
    check: Check,
    steps: usize,
}

impl Budget {
    pub fn new(check: Check) -> Self {
        Budget { check, steps: 0 }
    }

    #[inline]
    pub fn step(&mut self, steps: usize) -> Result<()> {
        self.count(steps, 0)
    }

    #[inline]
    pub fn allocate(&mut self, bytes: usize) -> Result<()> {
        self.count(1 + bytes / BYTES_PER_STEP, bytes)
    }

    /// Makes room for `additional` more items, after asking for the memory.
    #[inline]
    pub fn reserve<T>(&mut self, items: &mut Vec<T>, additional: usize) -> Result<()> {
        if items.capacity() - items.len() < additional {
            self.allocate((items.len() + additional).max(2 * items.capacity()) * size_of::<T>())?;
            items.reserve(additional);
        }
        Ok(())
    }

    #[inline]
    pub fn push<T>(&mut self, items: &mut Vec<T>, item: T) -> Result<()> {
        self.reserve(items, 1)?;
        items.push(item);
        self.step(1)
    }

    pub fn filled<T: Clone>(&mut self, item: T, len: usize) -> Result<Vec<T>> {
        self.allocate(len * size_of::<T>())?;
        Ok(vec![item; len])
    }

    pub fn copy(&mut self, text: &str) -> Result<String> {
        self.allocate(text.len())?;
        Ok(text.to_owned())
    }

    /// Appends to a text, after asking for the memory. Fails if the text would be longer than PostgreSQL allows.
    #[inline]
    pub fn append(&mut self, text: &mut String, more: &str) -> Result<()> {
        const MAX_TEXT_BYTES: usize = (1 << 30) - 5;

        let len = text.len() + more.len();
        if len > MAX_TEXT_BYTES {
            return Err(Error::ResultTooLarge);
        }
        if len > text.capacity() {
            self.allocate(len.max(2 * text.capacity()))?;
        }
        text.push_str(more);
        self.step(1 + more.len() / BYTES_PER_STEP)
    }

    #[inline]
    fn count(&mut self, steps: usize, bytes: usize) -> Result<()> {
        self.steps += steps;
        if self.steps < STEPS_PER_CHECK { Ok(()) } else { self.report(bytes) }
    }

    #[cold]
    fn report(&mut self, bytes: usize) -> Result<()> {
        (self.check)(std::mem::take(&mut self.steps), bytes).map_err(Error::Interrupted)
    }
}
