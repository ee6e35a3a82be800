//! `JOIN_ORDER` as a test of single joins, which the bottom-up search can apply before it knows the whole plan.

use super::{Target, is_same_set, is_subset};

/// The demands of one `JOIN_ORDER`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct JoinOrder {
    /// The targets as they are written. Each group is a range of them.
    pub(super) targets: Vec<Target>,
    pub(super) groups: Vec<Group>,
    /// The number of targets in the first item, which drives the join and so is never on an inner side.
    pub(super) driver_count: usize,
}

/// Targets that must be joined with each other before any of them is joined with another.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Group {
    pub start: usize,
    /// Where the inner side of the group's last join begins; `None` within braces, which leave that open.
    pub inner_start: Option<usize>,
    pub end: usize,
}

impl JoinOrder {
    pub fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// Returns the outer and the inner side of each join that the order prescribes.
    pub fn joins(&self) -> impl Iterator<Item = [&[Target]; 2]> {
        self.groups.iter().filter_map(|group| {
            let inner_start = group.inner_start?;
            Some([&self.targets[group.start..inner_start], &self.targets[inner_start..group.end]])
        })
    }

    /// Returns whether `inner` may be the inner side of a join.
    pub fn permits_inner(&self, inner: &[Target]) -> bool {
        !is_subset(&self.targets[..self.driver_count], inner)
    }

    /// Returns whether a plan in this order can have a join of `outer` with `inner`.
    pub fn permits(&self, outer: &[Target], inner: &[Target]) -> bool {
        let permits_group = |group: &Group| {
            let members = &self.targets[group.start..group.end];
            let is_last_join =
                members.len() == outer.len() + inner.len() && is_subset(outer, members) && is_subset(inner, members);
            match group.inner_start {
                Some(inner_start) if is_last_join => is_same_set(inner, &self.targets[inner_start..group.end]),
                _ => !splits_group(members, outer, inner),
            }
        };
        self.permits_inner(inner) && self.groups.iter().all(permits_group)
    }
}

/// Returns whether a join of `outer` with `inner` combines a part of `group` with a target outside of it.
pub(crate) fn splits_group(group: &[Target], outer: &[Target], inner: &[Target]) -> bool {
    let member_count = outer.iter().chain(inner).filter(|target| group.contains(target)).count();
    let mixes = member_count > 0 && member_count < outer.len() + inner.len();
    mixes && !is_subset(group, outer) && !is_subset(group, inner)
}
