//! Finds everything that a DROP removes, and builds its CASCADE notice or RESTRICT error. Pure logic, without I/O.

use std::{cmp::Reverse, collections::BTreeMap};

use pg::{
    DependencyKind,
    catalog::{PG_CONSTRAINT, PG_EXTENSION, PG_POLICY},
    oids::drawn_after,
};

use super::Graph;
use crate::{
    Address, CatalogSnapshot,
    error::{Severity, SqlError, SqlResult, SqlState, sql_error},
};

/// The maximum number of dependents listed in a message, as in PostgreSQL.
const MAX_LISTED: usize = 100;

/// Flags that record how the DROP's dependency search reached an entity, combined over all paths to it.
#[derive(Clone, Copy, Default)]
struct DependencyFlags {
    /// True if the DROP's CASCADE notice or RESTRICT error omits this object. That is so if the DROP names the object,
    /// or would drop it even without CASCADE.
    is_silent: bool,
    /// True for a partition's copy of an index, constraint or trigger, if the DROP also removes the partition or the
    /// parent table's original.
    with_partition: bool,
    /// True if the object has a normal dependency on another one that the DROP removes.
    is_normal: bool,
}

/// The entities named in a DROP, and everything that depends on them.
pub struct DropClosure<'a> {
    graph: Graph<'a>,
    targets: Vec<Address>,
    flags_by_address: BTreeMap<Address, DependencyFlags>,
    /// The entities in drop order (dependents first), each with the entity through which it was reached.
    drop_order: Vec<(Address, Option<Address>)>,
}

impl<'a> DropClosure<'a> {
    /// Finds everything that dropping the objects `targets` would remove. Fails with 2BP01 if one of them is part of
    /// another object and cannot be dropped alone, such as a constraint's index. Fails with 55000 if an extension's
    /// script would drop that extension.
    pub fn of(catalog: &'a CatalogSnapshot, targets: &[Address]) -> SqlResult<Self> {
        let mut closure = DropClosure {
            graph: Graph::new(catalog),
            targets: targets.to_vec(),
            flags_by_address: BTreeMap::new(),
            drop_order: Vec::new(),
        };
        for address in targets {
            closure.visit(*address, DependencyFlags { is_silent: true, ..DependencyFlags::default() }, None)?;
        }

        if let Some((extension, _)) = catalog.running_extension()
            && closure.has(Address::new(PG_EXTENSION, extension.id))
        {
            let message = format!("cannot drop extension \"{}\" because it is being modified", extension.name);
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }

        for (address, _) in closure.drop_order.clone() {
            let above =
                closure.graph.dependencies(address).into_iter().find(|row| row.kind == DependencyKind::PartitionPri);
            if let Some(above) = above.filter(|_| !closure.flags_by_address[&address].with_partition) {
                return Err(closure.required_by_owner_error(address, above.referenced));
            }
        }
        Ok(closure)
    }

    /// Returns true if the DROP removes the object at `address`, either directly or as part of its relation.
    pub fn has(&self, address: Address) -> bool {
        self.flags_by_address.contains_key(&address) || self.flags_by_address.contains_key(&address.whole())
    }

    /// Returns true if the object at `address` is a partition's copy of its parent's index, constraint or trigger.
    pub fn is_partition_member(&self, address: Address) -> bool {
        self.flags_by_address.get(&address).is_some_and(|reached| reached.with_partition)
    }

    /// Returns true if the object at `address` has a normal dependency on another one that the DROP removes.
    pub fn is_normal_dependent(&self, address: Address) -> bool {
        self.flags_by_address.get(&address).is_some_and(|reached| reached.is_normal)
    }

    /// Returns all entities in drop order: dependents first.
    pub fn addresses(&self) -> impl DoubleEndedIterator<Item = Address> {
        self.drop_order.iter().map(|(address, _)| *address)
    }

    fn visit(&mut self, address: Address, flags: DependencyFlags, cause: Option<Address>) -> SqlResult<()> {
        if let Some(earlier_flags) = self.flags_by_address.get_mut(&address) {
            earlier_flags.is_silent |= flags.is_silent;
            earlier_flags.with_partition |= flags.with_partition;
            earlier_flags.is_normal |= flags.is_normal;
        }
        if self.has(address) {
            return Ok(());
        }

        match self.owners_of(address).into_iter().find(|owner| !self.has(*owner)) {
            Some(owner) if cause.is_some() => {
                self.visit(owner, DependencyFlags { is_normal: true, ..DependencyFlags::default() }, cause)?;
                return self.visit(address, flags, cause);
            }
            Some(owner) if self.targets.iter().any(|target| target.covers(owner)) => return Ok(()),
            Some(owner) => {
                let above =
                    self.graph.dependencies(address).into_iter().find(|row| row.kind == DependencyKind::PartitionPri);
                return Err(self.required_by_owner_error(address, above.map_or(owner, |row| row.referenced)));
            }
            None => self.flags_by_address.insert(address, flags),
        };

        let mut dependents = self.graph.dependents(address);
        // Visit the newest dependent first. A table's constraints count as newer than its defaults.
        let order = |dependent: Address| {
            // A policy is stored with its table, but is as old as its own oid.
            let holder = self.graph.catalog.id_for_reference(dependent.oid).filter(|_| dependent.class != PG_POLICY);
            let id = holder.unwrap_or(dependent.oid);
            let [descriptor, part] = [id, dependent.oid].map(|oid| drawn_after(address.oid, oid));
            (Reverse((descriptor, dependent.class == PG_CONSTRAINT, part)), dependent.column)
        };
        dependents.sort_by_cached_key(|row| order(row.dependent));
        for row in dependents {
            let with_partition = matches!(row.kind, DependencyKind::PartitionPri | DependencyKind::PartitionSec);
            let is_normal = row.kind == DependencyKind::Normal;
            self.visit(
                row.dependent,
                DependencyFlags { is_silent: !is_normal, with_partition, is_normal },
                Some(address),
            )?;
        }

        self.drop_order.push((address, cause));
        Ok(())
    }

    /// Returns the objects without which `address` cannot be dropped, its extension first. An extension's script may
    /// drop the members of that extension.
    fn owners_of(&mut self, address: Address) -> Vec<Address> {
        let running = self.graph.catalog.running_extension().map(|(extension, _)| extension.id);
        let rows = self.graph.dependencies(address);
        let owners = |kind: DependencyKind| rows.iter().filter(move |row| row.kind == kind).map(|row| row.referenced);

        let extensions = owners(DependencyKind::Extension).filter(|extension| Some(extension.oid) != running);
        extensions.chain(owners(DependencyKind::Internal)).collect()
    }

    fn required_by_owner_error(&self, part: Address, owner: Address) -> SqlError {
        let [part, owner] = [part, owner].map(|address| self.graph.catalog.described(address));
        sql_error!(DEPENDENT_OBJECTS_STILL_EXIST, "cannot drop {part} because {owner} requires it")
            .with_hint(format!("You can drop {owner} instead."))
    }

    /// Returns the DROP's "drop cascades to" notice, or `None` if no other objects depend on the dropped ones. If some
    /// do and `cascade` is false, fails with 2BP01.
    pub fn report(&self, cascade: bool) -> SqlResult<Option<SqlError>> {
        let described = |address| self.graph.catalog.described(address);
        let is_listed = |address: Address| {
            !self.flags_by_address[&address].is_silent && (address.column == 0 || !self.has(address.whole()))
        };
        let listed = self.drop_order.iter().rev().filter(|(address, _)| is_listed(*address));
        let listed = Vec::from_iter(listed.filter_map(|(address, cause)| Some((*address, (*cause)?))));

        let mut lines = Vec::from_iter(listed.iter().take(MAX_LISTED).map(|(address, cause)| {
            if cascade {
                format!("drop cascades to {}", described(*address))
            } else {
                format!("{} depends on {}", described(*address), described(*cause))
            }
        }));
        match listed.len().saturating_sub(MAX_LISTED) {
            0 => {}
            1 => lines.push("and 1 other object".to_owned()),
            more => lines.push(format!("and {more} other objects")),
        }

        let notice = |message: String| SqlError::notice(Severity::Notice, SqlState::SUCCESS, message);
        let refusal = match (&lines[..], cascade, &self.targets[..]) {
            ([], ..) => return Ok(None),
            ([one], true, _) => return Ok(Some(notice(one.clone()))),
            (_, true, _) => {
                let message = format!("drop cascades to {} other objects", listed.len());
                return Ok(Some(notice(message).with_detail(lines.join("\n"))));
            }
            (.., [target]) => format!("cannot drop {} because other objects depend on it", described(*target)),
            _ => "cannot drop desired object(s) because other objects depend on them".to_owned(),
        };
        Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, refusal)
            .with_detail(lines.join("\n"))
            .with_hint("Use DROP ... CASCADE to drop the dependent objects too."))
    }
}
