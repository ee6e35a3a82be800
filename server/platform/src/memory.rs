//! The memory use of this process, as the kernel reports it.

use std::{fs, mem::MaybeUninit, ptr::null_mut};

/// The stack below the caller's frame that [`release_unused_stack`] leaves alone. Ordinary statements need no more.
const KEPT_STACK_BYTES: usize = 256 << 10;
/// A multiple of the page size on all supported machines.
const PAGE_ALIGNMENT: usize = 64 << 10;

/// The resident memory of the process, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct ResidentMemory {
    /// Its heap and its stacks.
    pub anonymous_bytes: usize,
    /// The pages of mapped files, such as the binary.
    pub file_bytes: usize,
}

impl ResidentMemory {
    /// Measures the process. Both figures are 0 if `/proc` is not available.
    pub fn now() -> Self {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let bytes = |field: &str| {
            let kib =
                status.lines().find_map(|line| line.strip_prefix(field)?.trim_end_matches("kB").trim().parse().ok());
            kib.unwrap_or(0_usize) << 10
        };
        ResidentMemory { anonymous_bytes: bytes("RssAnon:"), file_bytes: bytes("RssFile:") }
    }
}

/// Returns to the kernel the pages of the calling thread's stack that lie well below the caller's frame. Costs one
/// system call if the stack has not been that deep. The thread must not be the main one, whose stack grows on demand.
#[allow(unsafe_code)]
pub fn release_unused_stack() {
    thread_local! {
        static STACK: Option<(*mut u8, usize)> = stack_of_thread();
    }
    let Some((lowest, stack_bytes)) = STACK.with(|stack| *stack) else { return };

    // A deep recursion of DataFusion or sqlparser goes on in a new mapping. All of the thread's stack is in use then.
    let frame = std::ptr::from_ref(std::hint::black_box(&lowest)).addr();
    let Some(bytes_below) = frame.checked_sub(lowest.addr()).filter(|bytes| *bytes < stack_bytes) else { return };

    let unused_bytes = bytes_below.saturating_sub(KEPT_STACK_BYTES);
    let Some(last_page) = (unused_bytes / PAGE_ALIGNMENT * PAGE_ALIGNMENT).checked_sub(PAGE_ALIGNMENT) else { return };

    // A stack is touched page by page, so one page tells whether any below it is resident.
    let mut is_resident = 0;
    // SAFETY: both ranges lie in this thread's stack, below all live frames. For one page, `mincore` writes one byte.
    unsafe {
        if libc::mincore(lowest.wrapping_add(last_page).cast(), 1, &raw mut is_resident) == 0 && is_resident & 1 == 1 {
            libc::madvise(lowest.cast(), last_page + PAGE_ALIGNMENT, libc::MADV_DONTNEED);
        }
    }
}

/// Returns the lowest address of the calling thread's stack, which is that of a page, and its size in bytes.
#[allow(unsafe_code)]
fn stack_of_thread() -> Option<(*mut u8, usize)> {
    let mut attributes = MaybeUninit::uninit();
    let mut address = null_mut();
    let mut size = 0;
    // SAFETY: the attributes are read and destroyed only after `pthread_getattr_np` has initialised them.
    unsafe {
        if libc::pthread_getattr_np(libc::pthread_self(), attributes.as_mut_ptr()) != 0 {
            return None;
        }
        let failed = libc::pthread_attr_getstack(attributes.as_ptr(), &raw mut address, &raw mut size);
        libc::pthread_attr_destroy(attributes.as_mut_ptr());
        (failed == 0).then_some((address.cast(), size))
    }
}
