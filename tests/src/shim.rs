//! Builds and preloads the C libraries in `tests/shim`, which inject faults into real processes.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::source;

/// Compiles `tests/shim/<name>.c` into `dir`, unless it is there already, and returns the library's path.
pub fn compile(dir: &Path, name: &str) -> PathBuf {
    let library = dir.join(format!("{name}.so"));
    if library.exists() {
        return library;
    }

    let status = Command::new("cc")
        .args(["-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"])
        .arg(&library)
        .arg(source::root().join("tests/shim").join(format!("{name}.c")))
        .arg("-ldl")
        .status()
        .expect("a C compiler");
    assert!(status.success(), "the shim compiles");
    library
}

/// Adds `library` to those that `command` preloads.
pub fn preload(command: &mut Command, library: &Path) {
    let mut libraries = library.as_os_str().to_owned();
    if let Some((_, Some(others))) = command.get_envs().find(|(name, _)| *name == "LD_PRELOAD") {
        libraries.push(":");
        libraries.push(others);
    }
    command.env("LD_PRELOAD", libraries);
}

/// Replaces a file that controls a shim. A rename does it, so that the process never reads a partial file.
pub fn write_control_file(path: &Path, text: &str) {
    let next_path = path.with_extension("next");
    fs::write(&next_path, text).and_then(|()| fs::rename(&next_path, path)).expect("our own file");
}
