//! Clients that take a node's descriptors and memory. `./dev faults greedy` has more cases, and more clients.

use bytes::Bytes;
use proto::wire::{NamespaceMode, ReadRequest};
use tests::{
    cluster::{self, Cluster},
    source,
};
use tonic::Code;

use crate::public_kv::{connect, create, write};

/// Runs cases of `tests/faults/greedy.py`, each on a node of its own.
fn run_cases(names: &[&str], clients: usize) {
    let mut command = tests::python();
    command.current_dir(source::root()).env("FLAREDB_BIN", cluster::binary());
    command.args(["-m", "tests.faults.greedy", "--clients", &clients.to_string()]).args(names);
    let done = command.output().expect("Python starts");
    assert!(
        done.status.success(),
        "{}{}",
        String::from_utf8_lossy(&done.stdout),
        String::from_utf8_lossy(&done.stderr)
    );
}

#[test]
fn full_ports_leave_descriptors_to_storage_and_to_an_operator() {
    run_cases(&["connections", "low-limit"], 120);
}

#[test]
fn unread_results_stay_within_the_memory_and_spare_a_neighbour() {
    run_cases(&["unread-rows"], 150);
}

#[test]
fn kv_calls_stay_within_the_memory_and_spare_a_neighbour() {
    run_cases(&["kv-unread-lists"], 150);
}

#[tokio::test]
async fn a_read_of_many_keys_keeps_their_order_and_its_answer_has_a_limit() {
    let cluster = Cluster::start_ready(1).await;
    let mut client = connect(&cluster.nodes()[0]).await.unwrap();
    let keys = Vec::from_iter((0..100).rev().map(|number| format!("k{number}")));
    let stored_keys = Vec::from_iter(keys.iter().step_by(2).map(String::as_str));
    let long_value = "x".repeat(100_000);

    for (namespace, mode) in [("strong", NamespaceMode::Strong), ("eventual", NamespaceMode::Eventual)] {
        create(&mut client, namespace, mode).await;
        let mut changes = Vec::from_iter(stored_keys.iter().map(|key| (*key, Some(*key))));
        changes.push(("long", Some(&long_value)));
        write(&mut client, namespace, &changes).await.unwrap();

        let request = |keys: Vec<Bytes>| ReadRequest { namespace: namespace.into(), keys };
        let answer = client.read(request(keys.iter().cloned().map(Bytes::from).collect())).await.unwrap();
        let values = Vec::from_iter(answer.into_inner().pairs.into_iter().map(|pair| pair.value));
        assert_eq!(values, stored_keys);

        let refusal = client.read(request(vec![Bytes::from_static(b"long"); 1000])).await.unwrap_err();
        assert_eq!(refusal.code(), Code::OutOfRange);
        assert!(refusal.message().contains("read fewer keys"), "{refusal}");
    }
}
