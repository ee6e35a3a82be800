//! Decides from a comparison which replicas may go on answering reads, and where.

use std::collections::BTreeMap;

use proto::{
    PD_REGION, StoreId,
    wire::{KeyRange, VerifyRegionResponse},
};

/// Returns the ranges that each store must quarantine in the compared region; an empty list releases it. A store that
/// is left out keeps what it has. With `is_trusted`, the operator has chosen the reference replica.
pub(super) fn quarantines(comparison: &VerifyRegionResponse, is_trusted: bool) -> BTreeMap<StoreId, Vec<KeyRange>> {
    let differences = &comparison.differences;
    let answered = Vec::from_iter(comparison.replicas.iter().filter(|replica| replica.answered));
    let has_majority = (answered.len() - differences.len()) * 2 > comparison.replicas.len();

    let ranges_of = |store: Option<u64>| {
        let own = differences.iter().filter(|difference| store.is_none_or(|store| difference.store_id == store));
        Vec::from_iter(own.flat_map(|difference| difference.ranges.clone()))
    };
    if has_majority || is_trusted {
        return answered.iter().map(|replica| (StoreId(replica.store_id), ranges_of(Some(replica.store_id)))).collect();
    }

    // A replica that is still hashing may yet make a majority. And without PD's records, nobody could name one to trust.
    let is_pd = comparison.region.as_ref().is_some_and(|region| region.id == PD_REGION.0);
    // An earlier majority has decided this, and only one of its replicas is away.
    let is_decided =
        answered.len() < comparison.replicas.len() && answered.iter().any(|replica| replica.is_quarantined);
    if differences.is_empty() || !comparison.ended || is_pd || is_decided {
        return BTreeMap::new();
    }
    answered.iter().map(|replica| (StoreId(replica.store_id), ranges_of(None))).collect()
}

#[cfg(test)]
mod tests {
    use proto::wire::{ReplicaDifference, ReplicaVerdict};

    use super::*;

    /// Each letter is a replica: `=` like the reference, `x` different, `q` also quarantined, `-` silent. The result has the number of each
    /// one's quarantined ranges, or `-` for no change.
    fn decide(replicas: &str, is_trusted: bool) -> String {
        let mut comparison = VerifyRegionResponse { ended: true, ..Default::default() };
        for (store_id, state) in (1..).zip(replicas.chars()) {
            let is_quarantined = state == 'q';
            let verdict = ReplicaVerdict { store_id, answered: state != '-', is_quarantined, ..Default::default() };
            comparison.replicas.push(verdict);
            if state == 'x' || is_quarantined {
                let ranges = vec![KeyRange::default()];
                comparison.differences.push(ReplicaDifference { store_id, ranges, ..Default::default() });
            }
        }

        let decision = quarantines(&comparison, is_trusted);
        let of_store = |id| decision.get(&StoreId(id)).map_or("-".to_owned(), |ranges| ranges.len().to_string());
        (1..=replicas.len() as u64).map(of_store).collect()
    }

    #[test]
    fn only_a_majority_or_a_trusted_replica_goes_on_answering() {
        assert_eq!(decide("===", false), "000");
        assert_eq!(decide("=x=", false), "010");
        assert_eq!(decide("==-", false), "00-");
        assert_eq!(decide("=--", false), "---");
        assert_eq!(decide("=x-", false), "11-");
        assert_eq!(decide("=q-", false), "---");
        assert_eq!(decide("=xq", false), "222");
        assert_eq!(decide("=xx", true), "011");
    }
}
