//! The restore of single tables into a running cluster.

use std::path::Path;

use tests::cluster::{Cluster, Node, connect, output, refusal, rows};

const SHOP: &str = "
    CREATE ROLE clerk;
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE TABLE customer (id serial PRIMARY KEY, name text UNIQUE, m mood DEFAULT 'sad');
    CREATE TABLE sale (customer int REFERENCES customer, total int CHECK (total > 0));
    CREATE INDEX ON sale (total);
    INSERT INTO customer (name) VALUES ('ann'), ('bob');
    INSERT INTO sale VALUES (1, 10), (2, 20);
    CREATE ROLE boss;
    CREATE VIEW totals AS SELECT sum(total) FROM sale;
    ALTER TABLE sale OWNER TO boss;
    ALTER VIEW totals OWNER TO boss;
    GRANT SELECT ON sale, totals TO clerk";
const CHECKED_SUM: &str = "SELECT concat(sum(total), (SELECT count(*) FROM flaredb.check_table('sale'))) FROM sale";

fn restore(node: &Node, place: &Path, flags: &str) -> Result<String, String> {
    let mut command = node.command("restore");
    command.args(["--database", "postgres", "--from"]).arg(place).args(flags.split(' '));
    output(&mut command).map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_return_with_their_definitions_and_replace_nothing_unasked() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let place = cluster.dir().join("backups");
    let client = node.connect().await.unwrap();
    rows(&client, SHOP).await;
    output(node.command("backup").arg("--to").arg(&place)).unwrap();

    assert!(restore(node, &place, "--table nothing").unwrap_err().contains("has no table"));
    assert!(restore(node, &place, "--table sale").unwrap_err().contains("--replace"));
    rows(&client, "DELETE FROM sale; DELETE FROM customer WHERE id = 2").await;
    assert!(restore(node, &place, "--table sale --replace").unwrap_err().contains("foreign key"));
    rows(&client, "INSERT INTO customer (name) VALUES ('cy'); REVOKE ALL ON sale FROM clerk").await;

    restore(node, &place, "--table sale --table public.customer --replace").unwrap();
    assert_eq!(rows(&client, CHECKED_SUM).await, "300");
    assert_eq!(rows(&client, "INSERT INTO customer DEFAULT VALUES RETURNING (id > 3)::text").await, "true");
    assert_eq!(rows(&client, "SELECT has_table_privilege('clerk', 'sale', 'SELECT')::text").await, "false");

    rows(&client, "DROP TABLE sale CASCADE; CREATE TABLE sale (other int)").await;
    assert!(restore(node, &place, "--table sale").unwrap_err().contains("is taken"));
    restore(node, &place, "--table sale --as old_sale").unwrap();
    assert_eq!(refusal(&client, "INSERT INTO old_sale VALUES (9, 1)").await, "23503");
    assert_eq!(refusal(&client, "INSERT INTO old_sale VALUES (1, 0)").await, "23514");

    // Another database gets the view and the type too, and the foreign key once it has both tables.
    rows(&client, "CREATE DATABASE scratch").await;
    let scratch = connect(&format!("{} dbname=scratch", node.connection())).await.unwrap();
    restore(node, &place, "--table sale --into scratch").unwrap();
    rows(&scratch, "BEGIN; INSERT INTO sale VALUES (9, 1); ROLLBACK").await;
    restore(node, &place, "--table customer --into scratch").unwrap();
    assert_eq!(refusal(&scratch, "INSERT INTO sale VALUES (9, 1)").await, "23503");
    assert_eq!(rows(&scratch, CHECKED_SUM).await, "300");
    assert_eq!(rows(&scratch, "INSERT INTO customer DEFAULT VALUES RETURNING concat(id > 2, m)").await, "tsad");
    assert_eq!(rows(&scratch, "SELECT tableowner::text FROM pg_tables WHERE tablename = 'sale'").await, "boss");
    assert_eq!(rows(&scratch, "SET ROLE clerk; SELECT sum::text FROM totals").await, "30");
}
