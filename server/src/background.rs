//! Threads of low priority, on which large scans run while other sessions are busy (`sql::query::engine::Limits::background`).

use std::sync::OnceLock;

use tokio::runtime::{Builder, Handle, Runtime};

/// Linux gives such a thread a thirtieth of the time of an ordinary one, while both want a core.
const NICENESS: i32 = 15;

/// One runtime for the process, with a thread for each core.
pub fn runtime() -> std::io::Result<Handle> {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    if let Some(runtime) = RUNTIME.get() {
        return Ok(runtime.handle().clone());
    }
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().thread_name("background").thread_stack_size(sql::THREAD_STACK_BYTES);
    // Other systems would lower the priority of the whole process.
    if cfg!(target_os = "linux") {
        builder.on_thread_start(|| {
            if let Err(error) = rustix::process::nice(NICENESS) {
                tracing::debug!(%error, "a background thread keeps its priority");
            }
        });
    }
    if let Err(second) = RUNTIME.set(builder.build()?) {
        second.shutdown_background();
    }
    runtime()
}
