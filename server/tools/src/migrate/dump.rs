//! Reads the source's schema with pg_dump.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, bail, ensure};
use platform::clock::on_thread;

use super::{
    fence,
    script::{self, Statement},
    servers::{SourceDatabase, digest},
    state,
};

/// The folders in which packages install each major version of PostgreSQL into a subfolder: Debian's, Red Hat's and
/// Homebrew's.
const INSTALLATION_FOLDERS: [&str; 3] = ["/usr/lib/postgresql", "/usr", "/opt/homebrew/opt"];

/// The source's schema, without its publications and subscriptions, and without a fence.
pub(super) struct SchemaDump(pub Vec<Statement>);

impl SchemaDump {
    /// Returns a text that changes with the schema, and with the major version of pg_dump.
    pub fn fingerprint(&self) -> String {
        digest(&Vec::from_iter(self.0.iter().map(|statement| statement.sql.as_str())).join(";"))
    }
}

/// The path of a pg_dump that can dump the source.
pub(super) struct PgDump(PathBuf);

/// Parses the output of `pg_dump --version`, such as `pg_dump (PostgreSQL) 15.4 (Debian 15.4-1)`.
fn major_version(output: &str) -> Option<u32> {
    output.split_whitespace().nth(2)?.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// Returns the programs to try: the one on the PATH, then those of installed versions.
fn candidate_programs() -> Vec<PathBuf> {
    let installed = INSTALLATION_FOLDERS.iter().filter_map(|folder| std::fs::read_dir(folder).ok()).flatten().flatten();
    let mut installed =
        Vec::from_iter(installed.map(|entry| entry.path().join("bin/pg_dump")).filter(|at| at.exists()));
    installed.sort();
    [PathBuf::from("pg_dump")].into_iter().chain(installed).collect()
}

async fn version_of(program: &OsStr) -> Option<u32> {
    let mut command = Command::new(program);
    let output = on_thread(move || command.arg("--version").stdin(Stdio::null()).output()).await.ok()?;
    major_version(&String::from_utf8_lossy(&output.stdout))
}

impl PgDump {
    /// Checks the program `chosen`, or looks for one. It must have at least the major version `needed`.
    pub async fn find(chosen: Option<&Path>, needed: u32) -> anyhow::Result<PgDump> {
        let mut newest = None;
        for path in chosen.map_or_else(candidate_programs, |path| vec![path.to_owned()]) {
            match version_of(path.as_os_str()).await {
                Some(version) if version >= needed => return Ok(PgDump(path)),
                version => newest = newest.max(version),
            }
        }

        let search_result =
            newest.map_or_else(|| "none was found".to_owned(), |version| format!("only {version} was found"));
        bail!(
            "pg_dump {needed} or later is needed to read the schema, and {search_result}: \
             install it (postgresql-client-{needed}), or name it with --pg-dump"
        )
    }

    /// Dumps the schema.
    pub async fn schema(&self, source: &SourceDatabase) -> anyhow::Result<SchemaDump> {
        let mut statements = self.run(source, &["--no-publications", "--no-subscriptions"]).await?;
        statements.retain(|statement| !statement.sql.contains(fence::NAME_PREFIX));
        Ok(SchemaDump(statements))
    }

    /// Returns the statements that create the users' publications and subscriptions. The latter are disabled.
    pub async fn replication_objects(&self, source: &SourceDatabase) -> anyhow::Result<Vec<Statement>> {
        let is_wanted = |statement: &Statement| {
            let verbs = ["CREATE ", "ALTER ", "COMMENT ON "];
            let rest = verbs.iter().find_map(|verb| statement.sql.strip_prefix(verb)).unwrap_or_default();
            (rest.starts_with("PUBLICATION ") || rest.starts_with("SUBSCRIPTION "))
                && !rest.contains(state::NAME_PREFIX)
        };

        let mut statements = self.run(source, &[]).await?;
        statements.retain(is_wanted);
        for Statement { summary, .. } in &mut statements {
            // A connection string may have a password.
            summary.truncate(summary.find(" CONNECTION '").unwrap_or(summary.len()));
        }
        Ok(statements)
    }

    async fn run(&self, source: &SourceDatabase, flags: &[&str]) -> anyhow::Result<Vec<Statement>> {
        let mut command = Command::new(&self.0);
        let mut connection = source.connection.clone();
        // With `prefer`, libpq would verify if it had a file of authorities, and go on in plain text after a refusal.
        if connection.config()?.get_ssl_mode() == tokio_postgres::config::SslMode::Prefer {
            connection.set("sslrootcert", "/nonexistent");
        }

        // Other users of the machine can read a program's arguments, but not its environment.
        if let Some(password) = connection.remove("password") {
            command.env("PGPASSWORD", password);
        }
        command.args(["--schema-only", "--no-tablespaces", "--no-password"]).args(flags);
        if super::older_source::has_keyword_names(source).await? {
            command.arg("--quote-all-identifiers");
        }
        command.args(["--encoding=UTF8", "--dbname", &connection.to_keywords()]).stdin(Stdio::null());

        let output = on_thread(move || command.output()).await.context("starting pg_dump")?;
        ensure!(output.status.success(), "pg_dump has failed: {}", String::from_utf8_lossy(&output.stderr).trim_end());
        let text = String::from_utf8(output.stdout).context("the source's schema is not valid UTF-8")?;
        Ok(script::split_statements(&text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read() {
        let outputs = ["pg_dump (PostgreSQL) 15.4 (Debian 15.4-1)\n", "pg_dump (PostgreSQL) 19beta1", ""];
        assert_eq!(outputs.map(major_version), [Some(15), Some(19), None]);
    }
}
