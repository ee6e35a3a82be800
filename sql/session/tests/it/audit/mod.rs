//! The audit log has pgaudit's entries, and no secrets. `./dev compat audit` describes and records the scripts.

use session::{LocalSession, Step};

use super::support::{connect, local, node, rows};

const SETUP: &str = "SET client_min_messages = log; SET pgaudit.log_client = on; SET pgaudit.log_catalog = off";

/// Runs `sql`, and returns its audit lines. A COPY FROM gets no rows.
async fn audit_lines(session: &mut LocalSession, sql: &str) -> Vec<String> {
    session.simple(sql).await.expect(sql);
    while let Some(step) = session.next().await.expect(sql) {
        if matches!(step, Step::CopyIn(_)) {
            session.copy_done().await.expect(sql);
        }
    }
    take_audit_lines(session)
}

fn take_audit_lines(session: &mut LocalSession) -> Vec<String> {
    let notices = session.take_notices();
    notices.iter().filter_map(|notice| notice.message.strip_prefix("AUDIT: ").map(str::to_owned)).collect()
}

/// Returns the type, the class, the command and the object of a line, without the quotes of CSV.
fn entry_of(line: &str) -> String {
    let mut is_quoted = false;
    let fields = line.split(|letter| {
        is_quoted ^= letter == '"';
        letter == ',' && !is_quoted
    });
    let unquote = |field: &str| match field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => field.to_owned(),
    };
    let fields = Vec::from_iter(fields.map(unquote));
    format!("{},{}", fields[0], fields[3..7].join(","))
}

async fn play(script: &str) {
    let node = node(&local()).await;
    let session = &mut connect(&node);
    rows(session, SETUP).await.expect("the setup");

    let mut differences = Vec::new();
    let mut lines = script.lines().map(|line| line.split_once(" --").expect("a comment with the entries")).peekable();
    while let Some((sql, of_pgaudit)) = lines.next() {
        let difference = lines.next_if(|(reason, _)| reason.starts_with("-- FlareDB "));
        let expected = difference.map_or(of_pgaudit, |(_, entries)| entries);

        let mut entries = Vec::from_iter(audit_lines(session, sql).await.iter().map(|line| entry_of(line)));
        entries.sort();
        if entries.join(" | ") != expected.trim() {
            differences.push(format!("{sql} --{expected}\n    found {entries:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn each_class_has_the_entries_of_pgaudit() {
    play(include_str!("classes.sql")).await;
}

#[tokio::test]
async fn definitions_have_the_entries_of_pgaudit() {
    play(include_str!("definitions.sql")).await;
}

#[tokio::test]
async fn queries_and_writes_have_the_entries_of_pgaudit() {
    play(include_str!("rows.sql")).await;
}

#[tokio::test]
async fn only_the_secrets_of_a_statement_are_left_out() {
    let node = node(&local()).await;
    let session = &mut connect(&node);
    let setup = "CREATE EXTENSION pgcrypto; CREATE TABLE t (v text); SET pgaudit.log = 'all'";
    rows(session, &format!("{SETUP}; {setup}; SET pgaudit.log_parameter = on")).await.expect("the setup");
    session.take_notices();

    for line in include_str!("secrets.txt").lines() {
        let (sql, shown) = line.split_once(" => ").unwrap_or((line, line));
        let lines = audit_lines(session, sql).await;
        assert!(lines.iter().any(|line| line.contains(shown)), "{sql}: {lines:?}");
        assert!(!lines.concat().contains("hidden"), "{sql}: {lines:?}");
    }

    session.parse("", "SELECT hmac($1::text, $2, 'sha1')", &[]).await.expect("Parse");
    session.bind("", "", &[], vec![Some("shown".into()), Some("hidden".into())], &[]).await.expect("Bind");
    session.execute("", 0, true).await.expect("Execute");
    while session.next().await.expect("the row").is_some() {}
    let lines = take_audit_lines(session);
    assert!(lines[0].ends_with("\"shown,<REDACTED>\""), "{lines:?}");
}
