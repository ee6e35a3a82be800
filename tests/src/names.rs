//! Host names that a test can point at other IP addresses while its processes run (`tests/shim/names.c`).

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::shim;

/// A name service for the processes that preload it. Unknown names go to the system's resolver.
pub struct HostNames {
    library: PathBuf,
    folder: PathBuf,
}

impl HostNames {
    /// Creates a name service without names, whose files lie in `dir`.
    pub fn new(dir: &Path) -> HostNames {
        let folder = dir.join("names");
        fs::create_dir(&folder).expect("our own folder");
        HostNames { library: shim::compile(dir, "names"), folder }
    }

    /// Makes `name` resolve to `ip_address` from now on.
    pub fn set(&self, name: &str, ip_address: &str) {
        shim::write_control_file(&self.folder.join(name), ip_address);
    }

    /// Makes `command` use this name service.
    pub fn preload(&self, command: &mut Command) {
        shim::preload(command, &self.library);
        command.env("FLAREDB_NAMES", &self.folder);
    }
}
