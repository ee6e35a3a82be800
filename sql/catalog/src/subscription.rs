//! Subscriptions in the catalog. Their tables and positions are in the crate `replication`.

use pg::ObjectKind;

use crate::{
    CatalogSnapshot, Object, ObjectDescriptor,
    access::Securable,
    object::properties::{Properties, Subscription},
    role::POSTGRES_OID,
};

impl ObjectDescriptor {
    /// Returns the parameters of a subscription; `None` for another kind of object.
    pub fn subscription(&self) -> Option<&Subscription> {
        if let Some(Properties::Subscription(subscription)) = &self.properties { Some(subscription) } else { None }
    }
}

impl CatalogSnapshot {
    /// Returns the subscriptions with their parameters, ordered by id.
    pub fn subscriptions(&self) -> impl Iterator<Item = (&Object, &Subscription)> {
        self.of_kind(ObjectKind::Subscription).filter_map(|object| Some((object, object.subscription()?)))
    }

    /// Returns the oid of the role that owns a subscription of this database.
    pub fn subscription_owner(&self, subscription: &ObjectDescriptor) -> u32 {
        Securable::object(subscription).map_or(POSTGRES_OID, |found| self.protection(&found).owner)
    }
}

/// Returns the name of the replication origin that tracks the subscription with this id.
pub fn origin_name(subscription: u32) -> String {
    format!("pg_{}", subscription)
}

/// Returns an object as the copy of a cluster has it. A subscription is disabled and loses its slot, which the original
/// may still be using. Any other object is unchanged.
pub fn disabled(object: &ObjectDescriptor) -> ObjectDescriptor {
    let Some(subscription) = object.subscription() else { return object.clone() };
    let disabled = Subscription { enabled: false, slot_name: None, ..subscription.clone() };
    ObjectDescriptor { properties: Some(Properties::Subscription(disabled)), ..object.clone() }
}
