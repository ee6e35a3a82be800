//! Reads the settings that a server has stored: those of roles and databases, of its files, and of its command line.

use std::collections::BTreeMap;

use tokio_postgres::Client;

use super::{
    servers::{SourceDatabase, query_texts},
    state,
};

/// Selects the settings of roles and of the database `$1`: the role or NULL, whether the setting is the database's, its
/// name, and its value.
const STORED: &str = "
    SELECT rolname::text, setdatabase <> 0, name, substr(setting, length(name) + 2)
    FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) AS setting,
         split_part(setting, '=', 1) AS name
    WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname::text = $1))";

/// Whose setting it is: a role's or everybody's, and whether only in the database.
type Level = (Option<String>, bool);
/// Values by the settings' names in lower case.
pub(super) type Values = BTreeMap<String, String>;

/// What ALTER ROLE and ALTER DATABASE have stored for one database.
pub(super) struct StoredSettings(BTreeMap<Level, Values>);

impl StoredSettings {
    /// Reads the settings for `database`, which need not exist.
    pub async fn read(client: &Client, database: &str) -> anyhow::Result<StoredSettings> {
        let mut levels = BTreeMap::<Level, Values>::new();
        for row in client.query(STORED, &[&database]).await? {
            let name = row.try_get::<_, &str>(2)?.to_lowercase();
            if !name.starts_with(state::SETTING_PREFIX) {
                levels.entry((row.try_get(0)?, row.try_get(1)?)).or_default().insert(name, row.try_get(3)?);
            }
        }
        Ok(StoredSettings(levels))
    }

    /// Returns the settings of a role, or of all roles, in the database or in all.
    pub fn of(&self, role: Option<&str>, is_of_database: bool) -> Values {
        self.0.get(&(role.map(str::to_owned), is_of_database)).cloned().unwrap_or_default()
    }

    /// Returns the settings of a role, or of all roles, in the database.
    pub fn in_database_mut(&mut self, role: Option<&str>) -> &mut Values {
        self.0.entry((role.map(str::to_owned), true)).or_default()
    }

    /// Returns the settings of each level but `ALTER ROLE ALL`.
    pub fn narrower_levels(&self) -> impl Iterator<Item = &Values> {
        self.0.iter().filter(|(level, _)| **level != (None, false)).map(|(_, values)| values)
    }
}

/// Returns what ALTER SYSTEM and the configuration files set, or `None` if the role may not read that.
pub(super) async fn file_settings(client: &Client) -> anyhow::Result<Option<Values>> {
    let is_readable = "SELECT '' WHERE has_table_privilege('pg_file_settings', 'SELECT')
                                   AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE')";
    if query_texts(client, is_readable).await?.is_empty() {
        return Ok(None);
    }

    let query = "SELECT lower(name), setting FROM pg_file_settings WHERE setting IS NOT NULL ORDER BY seqno";
    let mut values = Values::new();
    for row in client.query(query, &[]).await? {
        values.insert(row.try_get(0)?, row.try_get(1)?);
    }
    Ok(Some(values))
}

/// Returns the settings in the text of `postmaster.opts`, which has each argument of the server in double quotes.
fn command_line_settings(text: &str) -> Values {
    let mut values = Values::new();
    let mut arguments = text.trim_end().strip_suffix('"').unwrap_or_default().split("\" \"");
    // The program's path has no quotes.
    let first = arguments.next().and_then(|start| start.split_once(" \"")).map(|(_, argument)| argument);
    let mut arguments = first.into_iter().chain(arguments);

    while let Some(argument) = arguments.next() {
        let setting = match argument {
            "-c" => arguments.next(),
            _ => argument.strip_prefix("-c").or_else(|| argument.strip_prefix("--")),
        };
        if let Some((name, value)) = setting.and_then(|setting| setting.split_once('=')) {
            values.insert(name.to_lowercase().replace('-', "_"), value.to_owned());
        }
    }
    values
}

/// Returns what the source's files and its command line set, and whether its role may read both.
pub(super) async fn server_settings(source: &SourceDatabase) -> anyhow::Result<(Values, bool)> {
    let client = &source.client;
    let Some(mut values) = file_settings(client).await? else { return Ok((Values::new(), false)) };
    if source.is_flaredb {
        return Ok((values, true));
    }

    let is_readable = "SELECT '' WHERE has_function_privilege('pg_read_binary_file(text)', 'EXECUTE')";
    if query_texts(client, is_readable).await?.is_empty() {
        return Ok((values, false));
    }

    let bytes: Vec<u8> = client.query_one("SELECT pg_read_binary_file('postmaster.opts')", &[]).await?.try_get(0)?;
    values.extend(command_line_settings(&String::from_utf8_lossy(&bytes)));
    Ok((values, true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_a_setting_on_the_command_line_is_read() {
        let text = "/my bin/postgres \"-c\" \"app.A=x y=1\" \"-D\" \"a=b\" \"-capp.b=2\" \"--app.c-d=\"\n";
        let expected = [("app.a", "x y=1"), ("app.b", "2"), ("app.c_d", "")];
        let expected = Values::from(expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(command_line_settings(text), expected);
        assert_eq!(command_line_settings("/bin/postgres\n"), Values::new());
    }
}
