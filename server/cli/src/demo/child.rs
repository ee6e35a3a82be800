//! Child processes of the demo. They run the same binary, and never outlive the demo.

use std::{
    ffi::OsStr,
    fs::File,
    os::unix::process::CommandExt,
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
};

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, getppid, kill_process, set_parent_process_death_signal};

/// The environment variable that gives a child the process id of the demo.
const SUPERVISOR_VARIABLE: &str = "FLAREDB_DEMO_SUPERVISOR";

/// If the demo started this process, asks the kernel to kill the process when the demo exits. Otherwise does nothing.
pub(crate) fn exit_with_parent() -> anyhow::Result<()> {
    let Ok(supervisor) = std::env::var(SUPERVISOR_VARIABLE) else { return Ok(()) };
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let parent = getppid().map(|pid| pid.as_raw_nonzero().to_string());
    ensure!(parent == Some(supervisor), "the demo that started this process has ended");
    Ok(())
}

/// A `flaredb` process, which is killed when this value is dropped.
pub(super) struct ChildProcess(Child);

impl ChildProcess {
    /// Starts `flaredb` with `arguments`, and appends its output to the file `log`.
    pub fn spawn(arguments: impl IntoIterator<Item = impl AsRef<OsStr>>, log: &Path) -> anyhow::Result<ChildProcess> {
        let file = File::options().create(true).append(true).open(log);
        let file = file.with_context(|| format!("{} cannot be opened", log.display()))?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(arguments).env(SUPERVISOR_VARIABLE, std::process::id().to_string());
        // Give the child its own process group, so that Ctrl-C in the terminal reaches only the demo.
        command.process_group(0).stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        command.spawn().map(ChildProcess).context("a child process cannot be started")
    }

    /// Sends SIGHUP to the process, unless it has ended.
    pub fn hang_up(&mut self) {
        // The id of a process whose end was seen may be another one's by now.
        if self.exit_status().is_none() {
            let _ = kill_process(Pid::from_child(&self.0), Signal::HUP);
        }
    }

    /// How the process has ended, if it has.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // Both calls fail only for a process that has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The last line of a child's log, which has the reason after a failure.
pub(super) fn last_line(log: &Path) -> String {
    std::fs::read_to_string(log).unwrap_or_default().lines().last().unwrap_or("its log is empty").to_owned()
}
