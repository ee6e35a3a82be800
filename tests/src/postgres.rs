//! Runs a real PostgreSQL on a loopback port.
//!
//! The *reference* is PostgreSQL 18, the oracle for what statements should return. `./dev compat` installs it. Tests
//! that need just any PostgreSQL take the system's, so that `./dev test` needs only the system's packages.

use std::{
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::Result;
use tokio_postgres::Client;

use crate::{cluster::connect, ports::Port};

/// The environment variable that names the folder of the reference's programs.
pub const REFERENCE_BIN: &str = "FLAREDB_POSTGRES_BIN";

/// The server's `max_connections`. It is set high to avoid a bug in PostgreSQL's SERIALIZABLE that allows write skew.
///
/// PostgreSQL tracks ten serializable transactions per possible connection, and summarises older ones. It then misses
/// their reads (`CheckTargetForConflictsIn` in predicate.c tests a `finishedBefore` that belongs to no transaction). In
/// 15.18 with 100 connections, 1,500 commits during one transaction are enough to trigger that.
const CONNECTIONS_MAX: u32 = 2000;

const INITDB_ARGUMENTS: [&str; 9] =
    ["-A", "trust", "-U", "postgres", "--no-sync", "--locale=C", "--lc-ctype=C.UTF-8", "-E", "UTF8"];

/// A server with an empty database. It is stopped when this value is dropped.
pub struct Postgres {
    bin: PathBuf,
    dir: tempfile::TempDir,
    port: Port,
}

impl Postgres {
    /// Starts the system's PostgreSQL, of whatever version.
    pub fn start() -> Postgres {
        Postgres::start_from(system_bin())
    }

    /// Starts the reference. Panics unless [`REFERENCE_BIN`] is set.
    pub fn start_reference() -> Postgres {
        Postgres::start_from(reference_bin())
    }

    /// Starts a server with FlareDB's settings: UTF-8, collation C, Unicode character classes, time zone UTC.
    fn start_from(bin: PathBuf) -> Postgres {
        let dir = tempfile::Builder::new().prefix("postgres-test-").tempdir().expect("temporary folder");
        if is_root() {
            let owned = Command::new("chown").arg("postgres").arg(dir.path()).status().expect("chown runs");
            assert!(owned.success(), "there is a user postgres (apt-get install postgresql)");
        }
        let server = Postgres { bin, dir, port: Port::reserve() };
        server.create_data_directory();
        let log = server.dir.path().join("log").display().to_string();
        let options = format!(
            "-p {} -c listen_addresses=127.0.0.1 -c unix_socket_directories='' -c fsync=off -c jit=off -c timezone=UTC \
             -c max_connections={CONNECTIONS_MAX} -c wal_level=logical -c max_prepared_transactions=20",
            server.port.number()
        );
        server.run("pg_ctl", &["-l", &log, "-o", &options, "-w", "start"]);
        server
    }

    /// Creates the data directory by copying a cached template, which is ten times faster than initdb. If there is no
    /// template yet, runs initdb and saves the result as the template.
    fn create_data_directory(&self) {
        let data = self.dir.path().join("data");
        let template = template_path(&self.bin);
        if template.is_dir() {
            return assert!(copy_folder(&template, &data), "{} can be copied", template.display());
        }
        self.run("initdb", &INITDB_ARGUMENTS);
        if let Some(Ok(staging)) = template.parent().map(tempfile::tempdir_in)
            && copy_folder(&data, staging.path())
        {
            // The rename fails if another test has saved its template first.
            let _ = fs::rename(staging.path().join("data"), template);
        }
    }

    /// Returns the address, `127.0.0.1:port`.
    pub fn address(&self) -> String {
        self.port.address()
    }

    /// Returns a connection string that sets `deadlock_timeout` to 10 ms. With the default of a second, thousands of
    /// other serializable transactions would commit during one deadlock. That triggers the PostgreSQL bug described at
    /// `CONNECTIONS_MAX`.
    pub fn impatient(&self) -> String {
        format!("host=127.0.0.1 port={} user=postgres options='-c deadlock_timeout=10ms'", self.port.number())
    }

    /// Returns the connection string for the user postgres and the given database.
    pub fn connection(&self, database: &str) -> String {
        format!("host=127.0.0.1 port={} user=postgres dbname={database}", self.port.number())
    }

    /// Connects as postgres.
    pub async fn connect(&self) -> Result<Client> {
        connect(&self.connection("postgres")).await
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let done = self.command(program, arguments).status();
        assert!(done.is_ok_and(|status| status.success()), "{program} of {}", self.bin.display());
    }

    /// Builds the command for a PostgreSQL program. The server refuses to run as root, so root runs it as postgres.
    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let program = self.bin.join(program);
        let mut command = if is_root() {
            let mut command = Command::new("runuser");
            command.args(["-u", "postgres", "--"]).arg(program);
            command
        } else {
            Command::new(program)
        };
        command.arg("-D").arg(self.dir.path().join("data")).args(arguments);
        // Do not let the server inherit our pipes. It would keep them open, so their readers would never see
        // end-of-file.
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let _ = self.command("pg_ctl", &["-m", "immediate", "stop"]).status();
    }
}

/// Returns the path of the cached template data directory, next to the test binary. The name contains a hash of the OS
/// user, initdb's path, modification time and arguments, so that a stale template is not reused.
fn template_path(bin: &Path) -> PathBuf {
    let installed = fs::metadata(bin.join("initdb")).and_then(|file| file.modified()).ok();
    let mut hasher = DefaultHasher::new();
    (rustix::process::geteuid().as_raw(), bin, installed, INITDB_ARGUMENTS).hash(&mut hasher);
    let binary = std::env::current_exe().expect("the path of the test's binary");
    binary.with_file_name(format!("postgres-template-{:x}", hasher.finish()))
}

/// Copies a folder, and returns whether that succeeded. Owners and permissions are preserved, because PostgreSQL checks
/// those of its data directory.
fn copy_folder(from: &Path, to: &Path) -> bool {
    Command::new("cp").arg("-a").args([from, to]).status().is_ok_and(|status| status.success())
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns the folder of the reference's programs. Panics unless [`REFERENCE_BIN`] is set.
pub fn reference_bin() -> PathBuf {
    std::env::var_os(REFERENCE_BIN).expect("FLAREDB_POSTGRES_BIN is set, as `./dev compat` does it").into()
}

/// Returns the folder of the system's PostgreSQL: that of the `postgres` in PATH, or else the one that `pg_config`
/// names. Debian keeps the server out of PATH, and Nix's package has no `pg_config`.
fn system_bin() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    for folder in std::env::split_paths(&path) {
        if let Ok(mut server) = fs::canonicalize(folder.join("postgres"))
            && server.is_file()
        {
            server.pop();
            return server;
        }
    }

    let config = Command::new("pg_config").arg("--bindir").output();
    let found = config.ok().filter(|output| output.status.success());
    let output = found.expect("PostgreSQL's server is installed, with postgres or pg_config in PATH");
    String::from_utf8_lossy(&output.stdout).trim().into()
}
