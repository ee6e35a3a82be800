//! The audit log has pgaudit's entries. `./dev compat audit --record` has written them into the script.

use super::support::{connect, local, node, rows};

#[tokio::test]
async fn statements_have_the_entries_of_pgaudit() {
    let node = node(&local()).await;
    let session = &mut connect(&node);
    rows(session, "SET client_min_messages = log").await.expect("the setup");

    let mut differences = Vec::new();
    for line in include_str!("audit.sql").lines() {
        let (sql, expected) = line.split_once(" --").expect("a comment with the entries");
        rows(session, sql).await.expect(sql);

        let mut entries = Vec::new();
        for notice in session.take_notices() {
            assert!(!notice.message.contains("hidden"), "{}", notice.message);
            let Some(entry) = notice.message.strip_prefix("AUDIT: ") else { continue };
            let fields = Vec::from_iter(entry.split(','));
            entries.push(format!("{},{}", fields[0], fields[3..7].join(",")));
        }
        entries.sort();
        if entries.join(" | ") != expected.trim() {
            differences.push(format!("{line}\n    found {entries:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn neither_an_inlined_function_nor_a_string_hides_a_table() {
    let node = node(&local()).await;
    let session = &mut connect(&node);
    let setup = "CREATE TABLE secret (k int);
        CREATE FUNCTION peek() RETURNS SETOF secret LANGUAGE sql STABLE AS 'SELECT * FROM secret';
        SET client_min_messages = log; SET pgaudit.log_client = on; SET pgaudit.log = 'read, write'";
    rows(session, setup).await.expect("the setup");
    session.take_notices();

    let expectations = [
        ("SELECT * FROM peek()", "SET pgaudit.log_relation = on", "TABLE,public.secret"),
        ("WITH x AS (SELECT 'alter role password') DELETE FROM secret", "RESET pgaudit.log_relation", "FROM secret"),
    ];
    for (sql, setting, expected) in expectations {
        rows(session, setting).await.expect(setting);
        rows(session, sql).await.expect(sql);
        let notices = session.take_notices();
        assert!(notices.iter().any(|notice| notice.message.contains(expected)), "{sql}: {notices:?}");
    }
}
