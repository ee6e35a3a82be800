//! The `flaredb` binary. It only sets the allocator and the exit code; everything else is in the library.

use std::process::ExitCode;

/// The global allocator is jemalloc, because the system allocator fragments when many threads allocate small objects of
/// mixed lifetimes.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    match cli::arguments::parse(std::env::args_os().collect()).and_then(cli::run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("flaredb: {error:#}");
            ExitCode::FAILURE
        }
    }
}
