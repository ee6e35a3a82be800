//! Reads the variables with which the image `postgres` is told its first user, password and database.

use std::{ffi::OsString, fmt, fs, path::Path};

use anyhow::{Context, anyhow, bail, ensure};

/// PostgreSQL's limit for a name. It cuts longer ones short.
const MAX_NAME_BYTES: usize = 63;

/// Returns the value of an environment variable.
type Lookup<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// What the variables `POSTGRES_…` ask of the first start.
#[derive(Clone, PartialEq, Eq)]
pub struct Environment {
    pub(super) user: String,
    pub(super) password: Option<String>,
    pub(super) database: String,
    pub(super) trusts_everybody: bool,
    pub(super) has_initdb_arguments: bool,
}

impl fmt::Debug for Environment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("Environment");
        fields.field("user", &self.user).field("database", &self.database).finish_non_exhaustive()
    }
}

impl Environment {
    /// Reads the variables of this process. Fails, and names the variable, if one has a value that cannot be used.
    pub(crate) fn of_process() -> anyhow::Result<Environment> {
        Environment::read(&|variable| std::env::var_os(variable))
    }

    fn read(lookup: Lookup<'_>) -> anyhow::Result<Environment> {
        let user = read_name(lookup, "POSTGRES_USER")?.unwrap_or_else(|| "postgres".to_owned());
        let password = read_value(lookup, "POSTGRES_PASSWORD")?;
        let database = read_name(lookup, "POSTGRES_DB")?.unwrap_or_else(|| user.clone());

        // As in PostgreSQL, the method md5 uses SCRAM for a password that is stored for SCRAM.
        let trusts_everybody = match read_value(lookup, "POSTGRES_HOST_AUTH_METHOD")?.as_deref() {
            None | Some("scram-sha-256" | "md5") => false,
            Some("trust") => true,
            Some(method) => bail!("POSTGRES_HOST_AUTH_METHOD is {method:?}: it can be scram-sha-256, md5 or trust"),
        };

        let has_initdb_arguments = lookup("POSTGRES_INITDB_ARGS").is_some_and(|arguments| !arguments.is_empty());
        Ok(Environment { user, password, database, trusts_everybody, has_initdb_arguments })
    }

    /// Fails if no client could log in after a first start with these variables.
    pub(super) fn check_allows_login(&self) -> anyhow::Result<()> {
        ensure!(
            self.password.is_some() || self.trusts_everybody,
            "the database is new, and needs a password for {}: set POSTGRES_PASSWORD, as in `docker run -e \
             POSTGRES_PASSWORD=…`. With POSTGRES_HOST_AUTH_METHOD=trust instead, whoever reaches the port is a superuser",
            self.user
        );
        Ok(())
    }
}

fn read_name(lookup: Lookup<'_>, variable: &str) -> anyhow::Result<Option<String>> {
    let name = read_value(lookup, variable)?;
    ensure!(
        name.as_ref().is_none_or(|name| name.len() <= MAX_NAME_BYTES),
        "{variable} is longer than {MAX_NAME_BYTES} bytes"
    );
    Ok(name)
}

/// Returns the line in `variable`, or in the file that `variable` with `_FILE` names. An empty variable counts as unset.
/// No error quotes the value, which may be a password.
fn read_value(lookup: Lookup<'_>, variable: &str) -> anyhow::Result<Option<String>> {
    let file_variable = format!("{variable}_FILE");
    let given = |name: &str| lookup(name).filter(|value| !value.is_empty());

    let line = match (given(variable), given(&file_variable)) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => bail!("{variable} and {file_variable} are both set, but exclude each other"),
        (Some(value), None) => {
            let text = value.to_str().ok_or_else(|| anyhow!("{variable} is not UTF-8"))?;
            only_line(text).with_context(|| variable.to_owned())?
        }
        (None, Some(path)) => {
            let path = Path::new(&path);
            line_of_file(path).with_context(|| format!("{file_variable} {}", path.display()))?
        }
    };
    Ok(Some(line))
}

fn line_of_file(path: &Path) -> anyhow::Result<String> {
    only_line(&platform::text::decode(&fs::read(path)?)?)
}

/// Returns `text` without the line breaks at its end, which editors and `echo` add.
fn only_line(text: &str) -> anyhow::Result<String> {
    let line = text.trim_end_matches(['\r', '\n']);
    ensure!(!line.is_empty(), "the value is empty");
    ensure!(!line.contains(['\r', '\n']), "the value has more than one line");
    Ok(line.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> anyhow::Result<Environment> {
        Environment::read(&|name| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.into()))
    }

    #[test]
    fn the_database_has_the_name_of_the_user() {
        assert_eq!(read(&[("POSTGRES_USER", ""), ("POSTGRES_DB", "")]).unwrap().database, "postgres");
        assert_eq!(read(&[("POSTGRES_USER", "app")]).unwrap().database, "app");
    }

    #[test]
    fn a_file_is_read_however_it_was_saved() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read_file = |bytes: &[u8]| {
            fs::write(&file, bytes).unwrap();
            read(&[("POSTGRES_PASSWORD_FILE", file.path().to_str().unwrap())])
        };

        let expected = read(&[("POSTGRES_PASSWORD", " pé n ")]).unwrap();
        assert_eq!(expected.password.as_deref(), Some(" pé n "));
        assert!(!format!("{expected:?}").contains("pé"));
        for text in [" pé n ", " pé n \n", "\u{feff} pé n \r\n\r\n"] {
            assert_eq!(read_file(text.as_bytes()).unwrap(), expected);
        }
        let utf16 = Vec::from_iter("\u{feff} pé n \r\n".encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(read_file(&utf16).unwrap(), expected);

        for (bytes, cause) in [(&b"\n"[..], "empty"), (b"pen\ncil", "more than one line"), (b"p\xe9n", "not UTF-8")] {
            let error = format!("{:#}", read_file(bytes).unwrap_err());
            assert!(error.starts_with("POSTGRES_PASSWORD_FILE") && error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_refusal_names_the_variable() {
        let long_name = "é".repeat(32);
        for (variables, message) in [
            (&[("POSTGRES_DB", "a"), ("POSTGRES_DB_FILE", "f")][..], "POSTGRES_DB and POSTGRES_DB_FILE are both set"),
            (&[("POSTGRES_USER_FILE", "/no/such/file")], "POSTGRES_USER_FILE /no/such/file: No such file"),
            (&[("POSTGRES_USER", long_name.as_str())], "POSTGRES_USER is longer than 63 bytes"),
            (&[("POSTGRES_HOST_AUTH_METHOD", "ident")], "POSTGRES_HOST_AUTH_METHOD is \"ident\""),
        ] {
            let error = format!("{:#}", read(variables).unwrap_err());
            assert!(error.starts_with(message), "{error}");
        }
    }
}
