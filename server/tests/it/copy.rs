//! Protocol tests of COPY FROM STDIN and COPY TO STDOUT.

use crate::client::{Port, frame, kinds, query, sync};

#[tokio::test]
async fn rows_go_in_and_come_out() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("CREATE TABLE t (a int PRIMARY KEY, b text)").await;
    session.send(&query("COPY t FROM STDIN")).await;
    let response = session.message().await.expect("an answer");
    assert_eq!((response.kind, &response.body[..]), ('G', &[0, 0, 2, 0, 0, 0, 0][..]));
    // A row may span two CopyData messages.
    let data = [frame(b'd', b"1\tone\n2\t"), frame(b'd', b"\\N\n3\ttab\\tulator\n"), frame(b'c', b"")].concat();
    session.send(&data).await;
    let answer = session.until_ready().await;
    assert_eq!((kinds(&answer).as_str(), &answer[0].body[..]), ("CZ", &b"COPY 3\0"[..]));
    let answer = session.query("COPY t TO STDOUT").await;
    assert!(kinds(&answer).starts_with('H') && kinds(&answer).ends_with("cCZ"), "{answer:?}");
    let out: Vec<u8> = answer.iter().filter(|m| m.kind == 'd').flat_map(|m| m.body.clone()).collect();
    assert_eq!(answer.iter().filter(|m| m.kind == 'd').count(), 3, "a message a row");
    assert_eq!(out, b"1\tone\n2\t\\N\n3\ttab\\tulator\n");
}

#[tokio::test]
async fn a_copy_that_fails_leaves_nothing_and_the_session_goes_on() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("CREATE TABLE t (a int PRIMARY KEY)").await;
    for (end, state) in [(frame(b'f', b"had enough\0"), "57014"), (frame(b'd', b"not a number\n"), "22P02")] {
        session.send(&query("COPY t FROM STDIN")).await;
        session.until('G').await;
        session.send(&[frame(b'd', b"1\n"), end, frame(b'd', b"2\n"), frame(b'c', b"")].concat()).await;
        let answer = session.until_ready().await;
        assert_eq!((kinds(&answer).as_str(), answer[0].sqlstate().as_str()), ("EZ", state));
    }
    assert!(session.rows("SELECT a FROM t").await.is_empty());
}

#[tokio::test]
async fn other_messages_do_not_belong_into_a_copy() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("CREATE TABLE t (a int PRIMARY KEY)").await;
    session.send(&query("COPY t FROM STDIN")).await;
    session.until('G').await;
    session.send(&[sync(), frame(b'd', b"1\n"), query("SELECT 1")].concat()).await;
    let answer = session.until_closed().await;
    assert_eq!(answer[0].sqlstate(), "08P01");
    assert!(port.session().await.rows("SELECT a FROM t").await.is_empty());
}

#[tokio::test]
async fn parquet_goes_through_the_client_and_through_a_folder() {
    let port = Port::open().await;
    let folder = tempfile::tempdir().unwrap();
    let mut session = port.session().await;
    let url = format!("'file://{}' (FORMAT parquet)", folder.path().display());
    session.run("CREATE TABLE t (a int, b interval[]); CREATE TABLE u (b interval[], a float8); CREATE ROLE ann").await;
    session.run("INSERT INTO t VALUES (1, '{1 mon,NULL}')").await;
    let answer = session.query("COPY t TO STDOUT (FORMAT parquet)").await;
    let file: Vec<u8> = answer.iter().filter(|m| m.kind == 'd').flat_map(|m| m.body.clone()).collect();
    for (data, expected) in [(&file[..], "CZ"), (&file[1..], "EZ")] {
        session.send(&query("COPY u FROM STDIN (FORMAT parquet)")).await;
        session.until('G').await;
        session.send(&[frame(b'd', &data[..9]), frame(b'd', &data[9..]), frame(b'c', b"")].concat()).await;
        assert_eq!(kinds(&session.until_ready().await), expected);
    }
    session.run(&format!("SET flaredb.columnar = force; COPY t TO {url}")).await;
    session.run(&format!("COPY u FROM {url}")).await;
    assert_eq!(session.rows("SELECT a, b FROM u").await, session.rows("TABLE t UNION ALL TABLE t").await);
    session.run("GRANT ALL ON u TO ann; SET ROLE ann").await;
    assert_eq!(session.query(&format!("COPY u FROM {url}")).await[0].sqlstate(), "42501");
}
