//! The command line as a newcomer or a test suite uses it: defaults, free ports, and units.

mod certificate_expiry;
mod container;
mod first_password;
mod hangup;
mod libpq_certificates;
mod locale;
mod port_secret;
mod saved_files;
mod settings;
mod start;
mod units;

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, ensure};
use tests::{
    cluster::{READY_LIMIT, binary, connect},
    wait,
};
use tokio_postgres::Client;

/// The arguments that start a node on free ports.
const START: &str = "start --listen=127.0.0.1:0 --sql-listen=127.0.0.1:0 --http-listen=127.0.0.1:0";

/// A `flaredb` process, which is killed when this value is dropped.
struct Process {
    child: Child,
    outputs: tempfile::TempDir,
}

impl Process {
    /// Runs `flaredb` in `dir`, with `arguments` split at spaces.
    fn spawn(dir: &Path, arguments: &str) -> Process {
        Process::spawn_command(Command::new(binary()).args(arguments.split(' ')).current_dir(dir))
    }

    fn spawn_command(command: &mut Command) -> Process {
        let outputs = tempfile::tempdir().unwrap();
        let file = |name| File::create(outputs.path().join(name)).unwrap();
        command.stdin(Stdio::null()).stdout(file("stdout")).stderr(file("stderr"));
        Process { child: command.spawn().unwrap(), outputs }
    }

    /// Like `spawn`, and waits until the process has printed how to connect.
    async fn start(dir: &Path, arguments: &str) -> Process {
        let process = Process::spawn(dir, arguments);
        process.wait_until_ready().await;
        process
    }

    async fn wait_until_ready(&self) {
        wait::until("the ready line is printed", READY_LIMIT, || async {
            ensure!(self.stdout().contains("-U postgres"), "{}", self.stderr());
            Ok(())
        })
        .await;
    }

    fn stdout(&self) -> String {
        fs::read_to_string(self.outputs.path().join("stdout")).unwrap()
    }

    fn stderr(&self) -> String {
        fs::read_to_string(self.outputs.path().join("stderr")).unwrap()
    }

    /// Returns the address that the ready line has in the field `name`.
    fn address(&self, name: &str) -> String {
        let stdout = self.stdout();
        let fields = stdout.lines().next().and_then(|line| line.strip_prefix("ready ")).expect(&stdout);
        fields.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('=')).expect(fields).to_owned()
    }

    /// Fetches a page of the HTTP port with a bearer token. Fails unless the status is 200.
    fn get(&self, path: &str, token: &str) -> anyhow::Result<String> {
        let mut curl = Command::new("curl");
        curl.args(["-qfsS", "--noproxy", "*", "--max-time", "20", "-H", &format!("Authorization: Bearer {token}")]);
        let output = curl.arg(format!("http://{}/{path}", self.address("http"))).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Logs in without a password.
    async fn connect(&self) -> anyhow::Result<Client> {
        connect(&format!("postgresql://postgres@{}", self.address("sql"))).await
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Checks that `flaredb` fails without a panic and without a ready line, and that its error has all of `phrases`.
async fn assert_refused(dir: &Path, arguments: &str, phrases: &[&str]) {
    let mut process = Process::spawn(dir, arguments);
    let exit_status = || std::future::ready(process.child.try_wait().unwrap().context("the process still runs"));
    let status = wait::until(arguments, READY_LIMIT, exit_status).await;

    let error = process.stderr();
    assert!(matches!(status.code(), Some(1 | 2)), "{arguments}: {status}: {error}");
    assert!(phrases.iter().all(|phrase| error.contains(phrase)), "{arguments}: {error}");
    assert_eq!(process.stdout(), "", "{arguments}");
}
