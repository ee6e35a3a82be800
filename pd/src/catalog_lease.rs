//! Gateways' leases on catalog versions, which determine when a DDL statement is complete.
//!
//! A SQL gateway may use the catalog version that it has acknowledged until its lease ends. Its commit timestamps must
//! be below the lease's end. A published version is *settled* when no transaction can commit under an older one:
//!
//! ```text
//!   publish(8) ──▶ gateway a  acknowledged 8                      ok
//!                  gateway b  acknowledged 7, lease until t       wait for b, or for PD's time to pass t
//!                  leases of an older PD, all end before i        wait for PD's time to pass i
//! ```
//!
//! A lease counts from a time at which the acknowledged version was the published one. So the wait is bounded by
//! [`LEASE_MS`] even if a gateway keeps an old version, and a gateway that follows a steady stream of DDL one step behind
//! keeps its lease. A new PD does not know its predecessor's leases, but none of them can end after the predecessor's
//! timestamp bound + [`LEASE_MS`].
//!
//! All times here are PD timestamps; gateway clocks play no part. A lease ends early if the gateway's process is known
//! to have exited, or if the gateway releases it.

use std::collections::BTreeMap;

use proto::Timestamp;

/// The duration of a gateway's catalog lease, in ms. It outlasts a PD fail-over (at most 3 s), but is short enough that
/// a DDL statement does not wait long for a dead gateway.
pub const LEASE_MS: u64 = 8_000;
/// The maximum number of gateways with a live lease. It is far above any real cluster and bounds a faulty client.
pub const MAX_GATEWAYS: usize = 4_096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lease {
    acknowledged: u64,
    /// The end of the catalog lease. The gateway's commit timestamps must be below it.
    expires_at: Timestamp,
    /// The renewal for the first version beyond `acknowledged` that the gateway was told of.
    pending_renewal: Option<PendingRenewal>,
}

/// A renewal until `expires_at` that takes effect when the gateway acknowledges `version`, once the published one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PendingRenewal {
    version: u64,
    expires_at: Timestamp,
}

/// PD's reply to a lease request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    /// The catalog version that the gateway should use.
    pub published: u64,
    /// The end of the gateway's catalog lease. `ZERO` means that it has no lease, and must first acknowledge the
    /// published catalog version.
    pub expires_at: Timestamp,
    /// Whether the request acknowledged a newer catalog version than the gateway's previous one. If so, a DDL statement
    /// that waits for this gateway may be complete.
    pub news: bool,
}

/// The catalog leases of all gateways, and the published catalog version.
#[derive(Clone, Debug, Default)]
pub struct CatalogLeases {
    published: u64,
    /// Every lease granted by an earlier PD ends at or before this timestamp.
    inherited_until: Timestamp,
    /// The leases granted by this PD, by gateway id.
    leases: BTreeMap<u64, Lease>,
}

impl CatalogLeases {
    /// Creates the lease state of a newly elected PD. `durable_bound_ms` is the persisted upper bound of all timestamps
    /// issued so far, or 0 in a new cluster. It tells when the previous PD's leases expire at the latest.
    pub fn restore(published: u64, durable_bound_ms: u64) -> Self {
        let inherited_until = match durable_bound_ms {
            0 => Timestamp::ZERO,
            bound => Timestamp::new(bound + LEASE_MS, 0),
        };
        CatalogLeases { published, inherited_until, leases: BTreeMap::new() }
    }

    /// Returns the latest published catalog version, which all SQL gateways should use.
    pub fn published(&self) -> u64 {
        self.published
    }

    /// Returns whether gateways may still hold catalog leases that an earlier PD granted and this PD does not know.
    pub fn is_inherited(&self) -> bool {
        self.inherited_until > Timestamp::ZERO
    }

    /// Records a gateway's acknowledged version at PD's time `at`, and renews its lease if that version is current, or
    /// was so when the gateway learned of it. Returns `None` if too many gateways hold a lease.
    pub fn renew(&mut self, gateway: u64, acknowledged: u64, at: Timestamp) -> Option<LeaseGrant> {
        let live_lease = self.leases.get(&gateway).copied().filter(|l| l.expires_at > at);
        // A delayed request must not lower the acknowledged version.
        let acknowledged = live_lease.map_or(acknowledged, |l| l.acknowledged.max(acknowledged));

        let is_current = acknowledged >= self.published && acknowledged > 0;
        let full_term_end = Timestamp::new(at.physical_ms() + LEASE_MS, 0);
        let expires_at = match live_lease {
            _ if is_current => full_term_end,
            Some(Lease { pending_renewal: Some(renewal), expires_at, .. }) if acknowledged >= renewal.version => {
                renewal.expires_at.max(expires_at)
            }
            Some(lease) => lease.expires_at,
            None => Timestamp::ZERO,
        };
        if expires_at == Timestamp::ZERO {
            return Some(LeaseGrant { published: self.published, expires_at, news: false });
        }

        if live_lease.is_none() {
            self.leases.retain(|_, l| l.expires_at > at);
            if self.leases.len() >= MAX_GATEWAYS {
                return None;
            }
        }

        let mut pending_renewal =
            live_lease.and_then(|lease| lease.pending_renewal).filter(|renewal| renewal.version > acknowledged);
        if pending_renewal.is_none() && !is_current {
            pending_renewal = Some(PendingRenewal { version: self.published, expires_at: full_term_end });
        }

        self.leases.insert(gateway, Lease { acknowledged, expires_at, pending_renewal });
        let news = live_lease.is_none_or(|lease| lease.acknowledged < acknowledged);
        Some(LeaseGrant { published: self.published, expires_at, news })
    }

    /// Ends the catalog leases of these gateways early. The caller must know that the gateways have stopped, and that
    /// none of their delayed requests can still commit ([`crate::gateways`]).
    pub fn end(&mut self, gateways: &[u64]) {
        self.leases.retain(|gateway, _| !gateways.contains(gateway));
    }

    /// Stops waiting for the catalog leases that an earlier PD granted. Call it once every possible holder has either
    /// ended or obtained a lease from this PD.
    pub fn end_inherited(&mut self) {
        self.inherited_until = Timestamp::ZERO;
    }

    /// Publishes a committed catalog version. The published version never decreases.
    pub fn publish(&mut self, version: u64) {
        self.published = self.published.max(version);
    }

    /// The gateways that have acknowledged `version` or a later version.
    pub fn working_with(&self, version: u64) -> impl Iterator<Item = u64> {
        self.leases.iter().filter(move |(_, lease)| lease.acknowledged >= version).map(|(gateway, _)| *gateway)
    }

    /// Returns the gateways that may still use a catalog version older than `version` at timestamp `at`. If the list is
    /// empty, no transaction can commit under an older version. The list includes the placeholder id 0 while leases
    /// granted by an earlier PD may still be valid.
    ///
    /// `at` must be a timestamp that PD has issued, so that all later timestamps are above it. The leases that have
    /// ended by then are removed, because a renewal that drew an earlier timestamp could otherwise still extend one.
    pub fn waiting_for(&mut self, version: u64, at: Timestamp) -> Vec<u64> {
        self.leases.retain(|_, lease| lease.expires_at > at);

        let inherited = (self.inherited_until > at).then_some(0);
        let behind = |(&gateway, lease): (&u64, &Lease)| (lease.acknowledged < version).then_some(gateway);
        inherited.into_iter().chain(self.leases.iter().filter_map(behind)).collect()
    }

    /// Returns the earliest expiry after `at` among the leases on catalog versions older than `version`.
    pub fn next_end(&self, version: u64, at: Timestamp) -> Option<Timestamp> {
        let behind = self.leases.values().filter(|l| l.acknowledged < version).map(|l| l.expires_at);
        behind.chain([self.inherited_until]).filter(|&end| end > at).min()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// One randomly generated event of the property test.
    #[derive(Clone, Debug)]
    enum Step {
        /// A gateway (first field) renews its lease while lagging some versions (second field) behind the published
        /// one.
        Renew(u64, u64),
        /// A DDL statement publishes the next catalog version.
        Publish,
        /// This many milliseconds pass.
        Pass(u64),
        /// PD fails over. Its successor knows only the published version and a bound above all issued timestamps.
        NewPd,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            6 => (1..5u64, 0..3u64).prop_map(|(g, behind)| Step::Renew(g, behind)),
            2 => Just(Step::Publish),
            4 => (1..LEASE_MS).prop_map(Step::Pass),
            1 => Just(Step::NewPd),
        ]
    }

    proptest! {
        /// Checks that when PD stops waiting for a catalog version, no gateway has a valid lease on an older version.
        /// That includes leases granted before a PD fail-over.
        #[test]
        fn settled_means_that_nobody_commits_under_an_older_version(steps in prop::collection::vec(step(), 1..120)) {
            let (mut now, mut published) = (1_000_u64, 1_u64);
            let mut pd = CatalogLeases::restore(1, 0);
            // Every lease ever granted: (gateway, version, expiry).
            let mut granted = Vec::new();
            for step in steps {
                let at = Timestamp::new(now, 1);
                match step {
                    Step::Renew(gateway, behind) => {
                        let version = published.saturating_sub(behind);
                        let grant = pd.renew(gateway, version, at).expect("few gateways");
                        prop_assert_eq!(grant.published, published);
                        if grant.expires_at > at {
                            // Remember every granted lease, for the check below.
                            granted.push((gateway, version, grant.expires_at));
                        }
                    }
                    Step::Publish => {
                        published += 1;
                        pd.publish(published);
                    }
                    Step::Pass(ms) => now += ms,
                    Step::NewPd => pd = CatalogLeases::restore(published, now + 1),
                }
                let at = Timestamp::new(now, 2);
                if !pd.waiting_for(published, at).is_empty() {
                    prop_assert!(pd.next_end(published, at).is_some(), "it waits for something that ends");
                    continue;
                }
                // The catalog version that a gateway uses is the newest one that it has acknowledged.
                let newest = |gateway| granted.iter().filter(|g| g.0 == gateway).map(|g| g.1).max().unwrap_or(0);
                for &(gateway, _, end) in &granted {
                    prop_assert!(end <= at || newest(gateway) >= published, "gateway {} is behind", gateway);
                }
            }
        }
    }
}
