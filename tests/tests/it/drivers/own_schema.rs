//! The schema `flaredb` is listed for psql's commands, and not for programs that walk over all schemas.

use tests::cluster::{Cluster, refusal, rows};

use super::programs::{psql, stdout_of};

const USER_SCHEMAS: &str =
    "SELECT nspname FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' ORDER BY 1";
const USER_RELATIONS: &str =
    "SELECT count(*) FROM information_schema.tables WHERE table_schema NOT IN ('pg_catalog', 'information_schema')";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn psql_describes_the_schema_and_its_scripts_pass_it_by() {
    let cluster = Cluster::start_ready(1).await;
    let run = |command: &str| stdout_of(psql(&cluster.nodes()[0], &["-Atq", "-c", command]));

    for (command, expected) in [
        (r"\dn", "flaredb|postgres"),
        (r"\dv flaredb.*", "flaredb|regions|view|postgres"),
        (r"\dv+ flaredb.jobs", "0 bytes"),
        (r"\d flaredb.stores", "store_id|bigint"),
        (r"\d+ flaredb.jobs", "started|timestamp with time zone"),
        (r"\df flaredb.*", "check_table|SETOF record|relation regclass"),
        (r"\dp flaredb.stores", "pg_read_all_stats=r"),
    ] {
        let output = run(command);
        assert!(output.contains(expected), "{command}: {output}");
    }

    assert!(!run(r"\d").contains("flaredb"));
    assert_eq!(run(USER_RELATIONS), "0\n");
    assert_eq!(run(&format!("SET flaredb.list_schema = off; {USER_SCHEMAS}")), "public\n");
    run(&format!("DO $$ BEGIN ASSERT ARRAY({USER_SCHEMAS}) = '{{public}}'; END $$"));

    run("CREATE SCHEMA app; DROP VIEW flaredb.stores; DROP FUNCTION flaredb.check_table");
    run("GRANT USAGE ON SCHEMA flaredb TO pg_monitor; DROP SCHEMA flaredb, app CASCADE");
    assert_eq!(run(USER_SCHEMAS), "flaredb\npublic\n");
    assert_eq!(run("SELECT count(*) FROM flaredb.stores"), "1\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_clients_see_the_schema_on_request() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    assert_eq!(rows(&client, USER_SCHEMAS).await, "public");

    rows(&client, "SET flaredb.list_schema = on; CREATE ROLE app").await;
    assert_eq!(rows(&client, USER_SCHEMAS).await, "flaredb\npublic");
    assert_eq!(refusal(&client, "CREATE VIEW flaredb.mine AS SELECT 1").await, "42501");

    let column = "SELECT data_type FROM information_schema.columns
        WHERE (table_schema, table_name, column_name) = ('flaredb', 'stores', 'store_id')";
    rows(&client, "SET ROLE pg_monitor").await;
    assert_eq!(rows(&client, column).await, "bigint");

    rows(&client, "RESET ROLE; ALTER DEFAULT PRIVILEGES IN SCHEMA flaredb GRANT SELECT ON TABLES TO app").await;
    assert_eq!(rows(&client, "SELECT count(*) FROM pg_default_acl").await, "0");
    assert_eq!(refusal(&client, "CREATE PUBLICATION p FOR TABLES IN SCHEMA flaredb").await, "22023");
    assert_eq!(refusal(&client, "ALTER VIEW flaredb.stores OWNER TO app").await, "0A000");
    rows(&client, "GRANT SELECT ON flaredb.stores TO app; GRANT SELECT ON ALL TABLES IN SCHEMA flaredb TO app").await;

    rows(&client, "SET ROLE app").await;
    assert_eq!(rows(&client, column).await, "");
    assert_eq!(refusal(&client, "TABLE flaredb.stores").await, "42501");

    // pg_dump begins with this setting.
    rows(&client, "SET restrict_nonsystem_relation_kind = 'view, foreign-table'").await;
    assert_eq!(rows(&client, USER_SCHEMAS).await, "public");
}
