//! The snapshots that the reads of functions share, beside a writer on another node.

use std::time::Duration;

use futures::future::join;
use sim::cluster::Bug;

use crate::fixture::{fixed_delay, run, simulate};

const FUNCTIONS: [&str; 2] = [
    "CREATE FUNCTION inner_read() RETURNS bigint LANGUAGE plpgsql AS $$
        BEGIN RETURN (SELECT n FROM counter WHERE id = 1); END $$",
    "CREATE FUNCTION three_reads(OUT a bigint, OUT b bigint, OUT c bigint) LANGUAGE plpgsql AS $$
        BEGIN
            SELECT n INTO a FROM counter WHERE id = 1;
            SELECT inner_read() INTO b FROM counter WHERE id = 1;
            SELECT n INTO c FROM counter WHERE id = 1;
        END $$",
];

#[test]
fn the_reads_of_nested_functions_never_go_back_in_time() {
    const RUNS: usize = 30;
    let values = simulate(Bug::None, |fixture| async move {
        let [mut writer, mut reader] = [0, 2].map(|node| fixture.client(node));
        run(&mut writer, "CREATE TABLE counter (id int PRIMARY KEY, n bigint); INSERT INTO counter VALUES (1, 0)")
            .await;
        for function in FUNCTIONS {
            writer.connection().unwrap().query(function).await.unwrap();
        }
        fixture.place_system_leaders(0, 0).await;
        fixture.cluster.network().set_quality(fixed_delay(Duration::from_millis(2)));

        let writing = async {
            for _ in 0..2 * RUNS {
                run(&mut writer, "UPDATE counter SET n = n + 1 WHERE id = 1").await;
            }
        };
        let reading = async {
            let mut values = Vec::new();
            for _ in 0..RUNS {
                values.extend(run(&mut reader, "SELECT * FROM three_reads()").await);
            }
            values
        };
        join(writing, reading).await.1
    });

    assert!(values.is_sorted(), "{values:?}");
    assert!(values.first() < values.last(), "the writer runs beside the reader: {values:?}");
}
