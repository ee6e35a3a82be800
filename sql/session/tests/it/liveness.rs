//! Checks when the holder of a lock, a slot or an origin counts as gone, for each rule.

use catalog::SessionRef;
use gateway::liveness::{Liveness, LivenessRule, SessionList};
use replication::slots::{
    holder_liveness,
    record::{Slot, SlotHolder},
};

use super::support::{connect, local, node};

/// Returns the liveness of `session` for each rule, in the order of their declaration.
async fn verdicts(sessions: &SessionList, session: SessionRef) -> Vec<&'static str> {
    let mut verdicts = Vec::new();
    for rule in [LivenessRule::LeaseExpiry, LivenessRule::Silence, LivenessRule::LeaseExpiryOrSilence] {
        verdicts.push(match sessions.liveness(session, rule).await.expect("PD answers") {
            Liveness::Alive(_) => "alive",
            Liveness::Unknown => "unknown",
            Liveness::Gone => "gone",
        });
    }
    verdicts
}

#[tokio::test]
async fn the_holders_node_decides_and_else_the_patience() {
    let local = local();
    let node = node(&local).await;
    let session = connect(&node);
    let holder = node.gateway().session_ref(session.backend().pid);

    let sessions = node.gateway().local_sessions();
    assert_eq!(verdicts(&sessions, holder).await, ["alive"; 3]);
    assert_eq!(verdicts(&sessions, SessionRef { pid: holder.pid + 100, ..holder }).await, ["gone"; 3]);

    let no_answers = SessionList::new(&local.client, Vec::new());
    let without_lease = SessionRef { gateway: u64::MAX, ..holder };
    let without_store = SessionRef { store: 99, ..holder };
    assert_eq!(verdicts(&no_answers, holder).await, ["unknown"; 3]);
    assert_eq!(verdicts(&no_answers, without_lease).await, ["gone", "unknown", "gone"]);
    assert_eq!(verdicts(&no_answers, without_store).await, ["unknown", "gone", "unknown"]);

    // The holder's store answers for another gateway, which does not end the lease of the former one.
    let restarted = SessionList::new(&local.client, vec![(proto::StoreId(holder.store), Default::default())]);
    assert_eq!(verdicts(&restarted, holder).await, ["unknown", "gone", "unknown"]);
}

#[tokio::test]
async fn a_live_session_holds_a_slot_only_while_it_lists_it() {
    let local = local();
    let node = node(&local).await;
    let session = connect(&node);
    let holder = SlotHolder { session: node.gateway().session_ref(session.backend().pid), ts: 1 };
    let slot = Slot { name: "a".into(), holder: Some(holder), ..Slot::default() };

    let claim = session.backend().claim_slot("a");
    let sessions = node.gateway().local_sessions();
    assert!(matches!(holder_liveness(&slot, &sessions).await, Ok(Liveness::Alive(_))));

    drop(claim);
    let sessions = node.gateway().local_sessions();
    assert!(matches!(holder_liveness(&slot, &sessions).await, Ok(Liveness::Gone)));
}
