//! Tests of the eventually consistent namespaces.

use bytes::Bytes;
use kv::space::Mode;

use crate::harness::{Net, ready, three, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reads_its_own_write_at_every_moment() {
    let hosts = three(&Net::default()).await;
    ready(&hosts[0]).await;
    hosts[0].node.public_kv().expect("runs").create("events", Mode::Eventual).await.expect("is created");

    // Followers apply a commit after its answer, and so does the leader if it is too large for one phase.
    for (round, host) in hosts.iter().cycle().take(6).enumerate() {
        let kv = host.node.public_kv().expect("runs");
        let key = Bytes::from(format!("small {round}"));
        let large = (0..5).map(|n| (Bytes::from(format!("large {n}")), Some(Bytes::from(vec![0; 200_000]))));
        let changes = Vec::from_iter(large.chain([(key.clone(), Some("1".into()))]));
        kv.write("events", &changes).await.expect("is accepted");

        let reader = async {
            loop {
                let has_left_queue = kv.eventual.is_idle();
                let values = kv.get("events", std::slice::from_ref(&key)).await.expect("reads");
                assert_eq!(values, [Some("1".into())], "round {round}");
                if has_left_queue {
                    break;
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::join!(wait_for("an empty queue", async || kv.eventual.is_idle()), reader);
    }
}
