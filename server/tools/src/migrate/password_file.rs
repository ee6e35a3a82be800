//! Finds a connection's password in `~/.pgpass`, as libpq does (PostgreSQL manual, "The Password File").
//!
//! Only this command reads it. A node that connects for a subscription must not lend its user's passwords to SQL.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::ensure;

use crate::postgres_client::ConnectionString;

/// The folders in which builds of PostgreSQL have their sockets by default. The file calls those `localhost`.
const SOCKET_FOLDERS: [&str; 3] = ["/tmp", "/var/run/postgresql", "/run/postgresql"];
const DEFAULT_PORT: &str = "5432";

/// Gives a connection without a password that of the file, and removes its option `passfile`. A file that cannot be
/// used gets a warning, because the server may ask for no password.
pub(super) fn add_password(connection: &mut ConnectionString) {
    let at_home = || Some(std::env::home_dir()?.join(".pgpass"));
    let path = connection.remove("passfile").map(PathBuf::from).or_else(at_home);
    let Some(path) = path.filter(|path| connection.get("password").is_none() && path.exists()) else { return };

    match read_password(&path, connection) {
        Ok(password) => connection.set("password", password.unwrap_or_default()),
        Err(error) => eprintln!("flaredb: the password file {} is ignored: {error:#}", path.display()),
    }
}

fn read_password(path: &Path, connection: &ConnectionString) -> anyhow::Result<Option<String>> {
    let metadata = path.metadata()?;
    ensure!(metadata.is_file(), "it is no plain file");
    ensure!(metadata.permissions().mode() & 0o077 == 0, "other users have access to it; run chmod 600 on it");

    let text = platform::text::decode(&fs::read(path)?)?;
    password_for(&text, connection)
}

/// Fails if the connection has several hosts with different passwords: the driver would send one to all of them.
fn password_for(text: &str, connection: &ConnectionString) -> anyhow::Result<Option<String>> {
    let user = connection.get("user").map_or_else(whoami::username, |user| Ok(user.to_owned()));
    let user = user.map_err(std::io::Error::from)?;
    let database = connection.get("dbname").unwrap_or(&user);
    let hosts = connection.get("host").or(connection.get("hostaddr")).unwrap_or_default().split(',');
    let ports = connection.get("port").unwrap_or_default().split(',').cycle();

    let mut passwords = Vec::new();
    for (host, port) in hosts.zip(ports) {
        let host = if host.is_empty() || SOCKET_FOLDERS.contains(&host) { "localhost" } else { host };
        let port = if port.is_empty() { DEFAULT_PORT } else { port };
        let mut lines = text.lines().filter(|line| !line.starts_with('#'));
        passwords.push(lines.find_map(|line| password_in(line, [host, port, database, user.as_str()])));
    }

    passwords.dedup();
    ensure!(passwords.len() == 1, "it has different passwords for the connection's hosts; name only one host");
    Ok(passwords.remove(0))
}

/// Returns the password of a line if its first fields are `wanted`, or `*`.
fn password_in(mut line: &str, wanted: [&str; 4]) -> Option<String> {
    line = line.trim_end_matches('\r');
    for value in wanted {
        let (field, rest) = split_field(line);
        if field != value && !line.starts_with("*:") {
            return None;
        }
        line = rest?;
    }
    Some(split_field(line).0)
}

/// Returns the first field without its escapes, and what follows its colon.
fn split_field(line: &str) -> (String, Option<&str>) {
    let mut field = String::new();
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match letter {
            ':' => return (field, Some(letters.as_str())),
            '\\' => field.push(letters.next().unwrap_or(letter)),
            _ => field.push(letter),
        }
    }
    (field, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_that_matches_has_the_password() {
        let text = "#*:*:*:*:comment\na:5432:shop:ann:o\\:n\\\\e:rest\r\n\\:\\:1:*:*:ann:two\n\\*:*:*:*:star\n\
                    localhost:7:ann:ann:three\na:5432:shop\nb:*:*:*:four\nc:*:*:*:four\nb:*:*:*:late";
        let password = |options: &str| password_for(text, &ConnectionString::parse(options).unwrap());
        for (options, expected) in [
            ("host=a dbname=shop user=ann", Some("o:n\\e")),
            ("host=a dbname=shop user=bob", None),
            ("host=a port=1 dbname=shop user=ann", None),
            ("hostaddr=::1 user=ann", Some("two")),
            ("host=/tmp port=7 user=ann", Some("three")),
            ("host=b,c port=1 user=ann", Some("four")),
        ] {
            assert_eq!(password(options).unwrap().as_deref(), expected, "{options}");
        }
        assert!(password("host=b,d user=ann").is_err());
    }
}
