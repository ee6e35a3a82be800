//! Writes the login rules of a FlareDB cluster as text again. A cluster shows them only as rows.

use super::{
    script::Statement,
    servers::{SourceDatabase, query_texts},
    setting_changes::assignment,
};

const RULES: &str = "SELECT type, database, user_name, concat_ws(' ', address, netmask), auth_method,
                            coalesce(options, '{}') FROM pg_hba_file_rules ORDER BY line_number";

const USER_MAPS: &str = "SELECT map_name, sys_name, pg_username FROM pg_ident_file_mappings ORDER BY line_number";

/// Selects what makes the rows differ from the text: they have neither its quotes nor its passwords.
const AMBIGUITIES: &str = "
    SELECT format('the database %I has the name of a keyword', datname) FROM pg_database
        WHERE datname IN ('all', 'sameuser', 'samerole', 'samegroup', 'replication')
    UNION ALL SELECT format('the role %I looks like a keyword or a group', rolname) FROM pg_roles
        WHERE rolname = 'all' OR starts_with(rolname, '+')
    UNION ALL SELECT 'a rule has a password' FROM pg_hba_file_rules, unnest(options) AS option
        WHERE starts_with(option, 'ldapbindpasswd')";

/// The rules of a cluster that has none of its own, with and without passwords.
const DEFAULTS: [&str; 2] = ["host all all all scram-sha-256", "host all all all trust"];

/// Quotes a word unless it is plain. A keyword and a group would lose their meaning in quotes.
fn quoted(word: &str) -> String {
    let (mark, name) = word.split_at(usize::from(word.starts_with('+')));
    if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte)) {
        return word.to_owned();
    }
    format!("{mark}\"{}\"", name.replace('"', "\"\""))
}

fn word_list(words: Vec<&str>) -> String {
    Vec::from_iter(words.into_iter().map(quoted)).join(",")
}

/// Returns the statements that set the login rules and user maps of the source, and the reasons why they cannot be
/// copied. There are neither for the default rule, nor for PostgreSQL.
pub(super) async fn read(source: &SourceDatabase) -> anyhow::Result<(Vec<Statement>, Vec<String>)> {
    if !source.is_flaredb {
        return Ok(Default::default());
    }

    let mut lines = Vec::new();
    for row in source.client.query(RULES, &[]).await? {
        let mut fields = vec![row.try_get(0)?, word_list(row.try_get(1)?), word_list(row.try_get(2)?)];
        fields.extend([row.try_get::<_, String>(3)?, row.try_get(4)?]);
        for option in row.try_get::<_, Vec<&str>>(5)? {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            fields.push(format!("{name}={}", quoted(value)));
        }
        lines.push(fields.join(" "));
    }

    let rules = lines.join("\n");
    if DEFAULTS.contains(&rules.as_str()) {
        return Ok(Default::default());
    }

    let reasons = query_texts(&source.client, AMBIGUITIES).await?;
    if !reasons.is_empty() {
        let refusal = format!("ALTER SYSTEM SET hba\n    Set the rules yourself: {}.", reasons.join(", "));
        return Ok((Vec::new(), vec![refusal]));
    }

    let mut statements = Vec::new();
    if rules.contains(" map=") {
        let mut maps = Vec::new();
        for row in source.client.query(USER_MAPS, &[]).await? {
            maps.push([row.try_get(0)?, row.try_get(1)?, row.try_get(2)?].map(quoted).join(" "));
        }
        statements.push(assignment("SYSTEM", "ident", &maps.join("\n")));
    }
    statements.push(assignment("SYSTEM", "hba", &rules));
    Ok((statements, Vec::new()))
}
