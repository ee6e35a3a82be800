//! Makes each standing task of a real node panic in turn. The tasks are those that `flaredb.tasks` lists.

use std::fs;

use anyhow::{Context, Result, ensure};
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, refusal, rows},
    wait::{self, Pacer},
};
use tokio_postgres::Client;

use crate::metrics::scrape;

/// Statements that start the tasks which run only on demand. The first ends what a failed round has left.
const ACTIVITY: [&str; 3] =
    ["ROLLBACK", "INSERT INTO t DEFAULT VALUES", "BEGIN; CREATE TABLE g AS SELECT 1 AS a; ROLLBACK"];

/// Whether a task is one of the store's threads. A thread can be made to panic only at its start.
fn is_thread(task: &str) -> bool {
    task.starts_with("store-")
}

fn plant_panic(node: &Node, task: &str) {
    fs::write(node.planted_panics().join(task), "").expect("the order is written");
}

async fn task_names(client: &Client, condition: &str) -> Vec<String> {
    let names = rows(client, &format!("SELECT DISTINCT name FROM flaredb.tasks WHERE {condition} ORDER BY 1")).await;
    names.lines().map(str::to_owned).collect()
}

async fn connect_when_ready(node: &Node) -> Client {
    wait::until("the node serves", READY_LIMIT, || node.connect()).await
}

#[tokio::test]
async fn each_vital_task_ends_the_process() {
    let mut cluster = Cluster::launch_with_planted_panics(1, &["--flight-listen=127.0.0.1:0"]);
    let client = connect_when_ready(&cluster.nodes()[0]).await;
    rows(&client, "CREATE TABLE t AS SELECT 'kept' AS a").await;
    let tasks = task_names(&client, "kind = 'vital'").await;
    assert!(tasks.iter().any(|task| task == "heartbeats") && tasks.iter().any(|task| is_thread(task)), "{tasks:?}");

    let (threads, asynchronous_tasks): (Vec<_>, Vec<_>) = tasks.iter().partition(|task| is_thread(task));
    cluster.kill(0);
    for task in asynchronous_tasks {
        cluster.start(0);
        // An open transaction must not delay the exit.
        let client = connect_when_ready(&cluster.nodes()[0]).await;
        rows(&client, "BEGIN").await;

        plant_panic(&cluster.nodes()[0], task);
        expect_exit(&mut cluster, task, 70, "a vital task has failed").await;
    }

    for thread in threads {
        plant_panic(&cluster.nodes()[0], thread);
        cluster.start(0);
        expect_exit(&mut cluster, thread, 74, "the store stops").await;
    }

    cluster.start(0);
    let client = connect_when_ready(&cluster.nodes()[0]).await;
    assert_eq!(rows(&client, "TABLE t").await, "kept");
    assert!(cluster.terminate(0).success(), "vital tasks may return in a shutdown");
}

async fn expect_exit(cluster: &mut Cluster, task: &str, code: i32, message: &str) {
    let status = wait::until(task, READY_LIMIT, || std::future::ready(cluster.ended(0).context("the node runs"))).await;
    assert_eq!(status.code(), Some(code), "{task}");

    let log = cluster.nodes()[0].log();
    let parts = [" ERROR ", message, &format!("task=\"{task}\""), "a planted panic"];
    assert!(log.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{task}: {log}");
}

#[tokio::test]
async fn each_other_task_restarts_and_leaves_its_node_ready() {
    let mut cluster = Cluster::launch_with_planted_panics(3, &[]);
    cluster.wait_ready().await;
    let monitor = cluster.nodes()[0].connect().await.unwrap();
    rows(&monitor, "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t VALUES (0); CREATE ROLE guest").await;

    let tested = tokio::select! {
        tested = fail_running_tasks(&cluster, &monitor) => tested,
        error = keep_tasks_busy(&cluster) => panic!("a session has ended: {error:#}"),
    };
    assert!(tested.iter().any(|task| task == "pg_cron"), "{tested:?}");
    for node in cluster.nodes() {
        let client = connect_when_ready(node).await;
        wait::until("the node commits", READY_LIMIT, || run_activity(&client)).await;
    }

    // The others run only at a node's start, or for moments.
    let mut others = task_names(&monitor, "kind = 'restartable'").await;
    // That task starts only when PD takes 20 ms to answer, which a busy machine causes by chance and not again.
    others.retain(|task| !tested.contains(task) && task != "spare timestamps");
    assert!(cluster.terminate(2).success());
    for task in &others {
        plant_panic(&cluster.nodes()[2], task);
    }
    cluster.start(2);

    let client = connect_when_ready(&cluster.nodes()[2]).await;
    wait::until("the other tasks have restarted", READY_LIMIT, || async {
        run_activity(&client).await?;
        check_restarted(&monitor, &others).await
    })
    .await;

    let errors =
        "SELECT DISTINCT last_error, last_failure <= clock_timestamp() + '1 s' FROM flaredb.tasks WHERE failures > 0";
    assert_eq!(rows(&monitor, errors).await, "a planted panic|t");
    rows(&monitor, "SET ROLE guest").await;
    assert_eq!(refusal(&monitor, errors).await, "42501");
    rows(&monitor, "RESET ROLE; GRANT pg_monitor TO guest; SET ROLE guest").await;
    assert!(!rows(&monitor, errors).await.contains("planted"));
}

async fn check_restarted(monitor: &Client, tasks: &[String]) -> Result<()> {
    let restarted = task_names(monitor, "failures > 0 AND state <> 'restarting'").await;
    let missing = Vec::from_iter(tasks.iter().filter(|task| !restarted.contains(task)));
    ensure!(missing.is_empty(), "{missing:?}");
    Ok(())
}

/// Makes each running task fail on all nodes alike, until it has done so again after a restart. Returns their names.
async fn fail_running_tasks(cluster: &Cluster, monitor: &Client) -> Vec<String> {
    let tasks = wait::until("the nodes have started, and the tasks on demand run", READY_LIMIT, || async {
        let mut tasks = task_names(monitor, "kind = 'restartable' AND state = 'running'").await;
        tasks.retain(|task| !is_thread(task));

        let is_running = |name: &&str| tasks.iter().any(|task| task == name);
        let on_demand = ["garbage", "lock wait reports", "notifications", "row lock heartbeats", "sequences"];
        ensure!(on_demand.iter().all(is_running), "{tasks:?}");
        ensure!(!["join list", "fencing of earlier processes"].iter().any(is_running), "{tasks:?}");
        Ok(tasks)
    })
    .await;

    for task in &tasks {
        let failures = format!("SELECT max(failures) >= 2 FROM flaredb.tasks WHERE name = '{task}'");
        wait::until(task, READY_LIMIT, || async {
            cluster.nodes().iter().for_each(|node| plant_panic(node, task));
            ensure!(monitor.query_one(&failures, &[]).await?.get::<_, bool>(0), "it has not failed twice");
            Ok(())
        })
        .await;

        for node in cluster.nodes() {
            // The task may have taken the order.
            let _ = fs::remove_file(node.planted_panics().join(task));
        }
        if task == "pg_cron" {
            check_reports(cluster, task).await;
        }
    }
    tasks
}

/// Checks that all nodes report the failing `task`, and stay ready.
async fn check_reports(cluster: &Cluster, task: &str) {
    for node in cluster.nodes() {
        wait::until("the node reports the task", READY_LIMIT, || async {
            let body = node.get("http", "/readyz", &[])?;
            ensure!(body.starts_with("ok\n") && body.contains(&format!("the task \"{task}\" is failing")), "{body}");
            Ok(())
        })
        .await;

        let samples = scrape(node).await.unwrap();
        assert!(samples[&format!("flaredb_task_failures_total{{task=\"{task}\"}}")] >= 1.0);
        assert_eq!(samples[&format!("flaredb_task_failing{{task=\"{task}\"}}")], 1.0);
        assert_eq!(samples["flaredb_task_failing{task=\"heartbeats\"}"], 0.0);
    }
}

/// Listens, holds a row lock, waits for it and writes, so that the tasks on demand run. Returns only if a session ends.
async fn keep_tasks_busy(cluster: &Cluster) -> anyhow::Error {
    let lock = "SELECT FROM t WHERE id = 0 FOR UPDATE";
    let holder = cluster.nodes()[0].connect().await.unwrap();
    rows(&holder, "LISTEN events").await;
    rows(&holder, &format!("BEGIN; {lock}")).await;

    let waiter = cluster.nodes()[1].connect().await.unwrap();
    let wait_for_lock = async {
        loop {
            // If a new leader has lost the lock, the waiter gets it, and the two swap their roles.
            for client in [&waiter, &holder] {
                if let Err(error) = client.batch_execute(&format!("ROLLBACK; BEGIN; {lock}")).await
                    && client.is_closed()
                {
                    return anyhow::Error::from(error);
                }
            }
        }
    };

    let write = async {
        let mut clients = Vec::new();
        for node in cluster.nodes() {
            clients.push(node.connect().await.unwrap());
        }

        let mut pacer = Pacer::start();
        loop {
            for client in &clients {
                pacer.next().await;
                // A statement may fail with the task that serves it, but its session goes on.
                if let Err(error) = run_activity(client).await
                    && client.is_closed()
                {
                    return error;
                }
            }
        }
    };
    tokio::select! {
        error = write => error,
        error = wait_for_lock => error,
    }
}

async fn run_activity(client: &Client) -> Result<()> {
    for statement in ACTIVITY {
        client.batch_execute(statement).await?;
    }
    Ok(())
}
