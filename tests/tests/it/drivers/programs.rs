//! Tests with psql and psycopg, run as external programs.

use std::process::{Command, Output};

use tests::cluster::{Cluster, Node};

pub(super) fn psql(node: &Node, arguments: &[&str]) -> Output {
    let port = node.sql_port().to_string();
    Command::new("psql")
        .args(["-X", "-h", "127.0.0.1", "-p", &port, "-U", "postgres", "-v", "ON_ERROR_STOP=1"])
        .args(arguments)
        .env_remove("PGOPTIONS")
        .output()
        .expect("psql is installed (apt-get install postgresql-client)")
}

pub(super) fn stdout_of(output: Output) -> String {
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "psql failed:\n{out}{err}");
    out.into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_in_psql() {
    let cluster = Cluster::start_ready(3).await;
    let node = &cluster.nodes()[0];

    let script = "CREATE TABLE people (id int PRIMARY KEY, name text, born date);
        INSERT INTO people VALUES (1, 'Ada', '1815-12-10'), (2, 'Grace', '1906-12-09'), (3, NULL, NULL);
        SELECT id, name, born FROM people ORDER BY id;
        UPDATE people SET name = 'Nobody' WHERE name IS NULL;
        SELECT count(*), max(name) FROM people;
        DELETE FROM people WHERE id = 3;";
    let out = stdout_of(psql(node, &["-A", "-c", script]));
    let expected = "CREATE TABLE\nINSERT 0 3\nid|name|born\n1|Ada|1815-12-10\n2|Grace|1906-12-09\n3||\n(3 rows)\n\
                    UPDATE 1\ncount|max\n3|Nobody\n(1 row)\nDELETE 1\n";
    assert_eq!(out, expected);

    assert!(stdout_of(psql(node, &["-c", r"\dt"])).contains("people"));
    assert!(stdout_of(psql(node, &["-c", r"\l"])).contains("postgres"));
    psqls_questions(node);

    let copied = stdout_of(psql(node, &["-c", r"\copy people TO STDOUT"]));
    assert_eq!(copied, "1\tAda\t1815-12-10\n2\tGrace\t1906-12-09\n");
    let explained = stdout_of(psql(&cluster.nodes()[2], &["-c", "EXPLAIN SELECT * FROM people WHERE id = 1"]));
    assert!(explained.to_lowercase().contains("region"), "{explained}");

    let failed = psql(node, &["-v", "VERBOSITY=verbose", "-c", "SELECT nothing FROM people"]);
    let error = String::from_utf8_lossy(&failed.stderr).into_owned();
    assert!(error.contains("42703"), "the SQLSTATE: {error}");
    let misspelt = psql(node, &["-c", "SELECT 1 FRM people p WHERE"]);
    let error = String::from_utf8_lossy(&misspelt.stderr).into_owned();
    assert!(error.contains('^'), "the place: {error}");
}

/// Checks psql's backslash commands, which query the system catalogs.
fn psqls_questions(node: &Node) {
    for command in [r"\d", r"\dt", r"\dt+", r"\l", r"\l+", r"\dn", r"\dn+", r"\du", r"\di+", r"\dx", r"\dp", r"\db+"] {
        stdout_of(psql(node, &["-c", command]));
    }
    for command in [r"\d people", r"\d+ people"] {
        let table = stdout_of(psql(node, &["-c", command]));
        for part in
            ["Table \"public.people\"", "id     | integer", "not null", "born   | date", "\"people_pkey\" PRIMARY KEY"]
        {
            assert!(table.contains(part), "{command} shows {part}:\n{table}");
        }
    }
    foreign_keys(node);
    let index = stdout_of(psql(node, &["-c", r"\d people_pkey"]));
    assert!(index.contains("primary key, btree, for table \"public.people\""), "{index}");
}

fn foreign_keys(node: &Node) {
    let script = "CREATE TABLE pets (id int PRIMARY KEY, owner int REFERENCES people ON DELETE CASCADE,
        vet int CONSTRAINT vet REFERENCES people DEFERRABLE INITIALLY DEFERRED)";
    stdout_of(psql(node, &["-c", script]));

    let child = stdout_of(psql(node, &["-c", r"\d pets"]));
    let parent = stdout_of(psql(node, &["-c", r"\d people"]));
    for part in [
        "Foreign-key constraints:",
        "\"pets_owner_fkey\" FOREIGN KEY (owner) REFERENCES people(id) ON DELETE CASCADE",
        "\"vet\" FOREIGN KEY (vet) REFERENCES people(id) DEFERRABLE INITIALLY DEFERRED",
    ] {
        assert!(child.contains(part), "{part}:\n{child}");
    }
    for part in ["Referenced by:", "TABLE \"pets\" CONSTRAINT \"vet\" FOREIGN KEY (vet) REFERENCES people(id)"] {
        assert!(parent.contains(part), "{part}:\n{parent}");
    }

    stdout_of(psql(node, &["-c", "DROP TABLE pets"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn psycopg_3_with_scram_over_tls() {
    let cluster = Cluster::start_secured(3);
    cluster.nodes()[0].set_password("postgres", "pencil").expect("the first password");
    let script = tests::source::root().join("tests/tests/it/drivers/psycopg_3.py");
    let output = tests::python()
        .arg(script)
        .envs([("PGPASSWORD", "pencil"), ("PGSSLMODE", "verify-full"), ("PGCHANNELBINDING", "require")])
        .env("PGSSLROOTCERT", format!("{}/ca.crt", cluster.certs()))
        .arg(cluster.nodes()[1].sql_port().to_string())
        .output()
        .expect("Python is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
