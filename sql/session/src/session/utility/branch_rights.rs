//! Gives a new branch its privileges ([`catalog::access::past::branch`]) and its audit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use analyzer::ddl::DatabaseStatement;
use catalog::{
    CatalogSnapshot, Database, Roles,
    access::{
        Securable,
        past::branch::{Drops, Original, Purpose, lost_columns},
    },
    database::{InterimSetting, PendingRewind, Predecessor},
    dependency,
    error::{Severity, SqlError, SqlResult, SqlState},
    planted::PlantedSlot,
    role::SettingDefault,
    store::{self, dropped},
};
use ddl::database::rewind;
use futures::FutureExt;
use proto::Timestamp;
use syntax::{AsOfTime, PastTime};

use crate::session::{Session, audit::AuditedBranch};

/// How many objects a notice names.
const MAX_NAMED_OBJECTS: usize = 20;
/// How many rewinds in a row a database remembers. Its record is a part of every catalog.
const MAX_PREDECESSORS: usize = 16;

/// The database that a branch is made of.
pub(super) struct Template {
    /// Its catalog at the branch's time.
    pub then: CatalogSnapshot,
    /// Its newest catalog, or the one just before it was dropped.
    pub last: CatalogSnapshot,
    /// The catalog of the rewind that has taken its name, if there is one.
    pub successor: Option<CatalogSnapshot>,
    /// The record of the database of [`Self::today`].
    pub record_today: Database,
}

impl Template {
    /// Returns the catalog whose privileges and settings count as today's.
    pub fn today(&self) -> &CatalogSnapshot {
        self.successor.as_ref().unwrap_or(&self.last)
    }

    /// Returns the databases that a rewind of this template continues, the oldest first.
    fn predecessors(&self) -> Vec<Predecessor> {
        let today = &self.record_today;
        let mut all = if today.pending_rewind.is_none() { today.predecessors.clone() } else { Vec::new() };
        all.push(today.as_predecessor());
        all
    }

    /// Reads what has become of all that today's catalog lacks since `ts`, the branch's time. Of several databases in a
    /// row that have had an object, the newest one counts.
    pub async fn read_original(
        &self,
        client: &kv::Client,
        ts: Timestamp,
        purpose: Purpose,
        plant: PlantedSlot,
    ) -> SqlResult<Original> {
        let mut last_owners = BTreeMap::new();
        let mut drops = Drops::default();
        let mut databases = if purpose == Purpose::Present { Vec::new() } else { self.predecessors() };
        let template_at = databases.iter().rposition(|database| database.id == self.then.database_id());

        for Predecessor { id, .. } in databases.split_off(template_at.unwrap_or(0)) {
            let present = client.begin().await?;
            last_owners.extend(dropped::last_owners(&present, id).await?);
            self.read_dropped_objects(client, &present, id, &mut drops).await?;
            if id != self.then.database_id() {
                continue;
            }
            self.read_dropped_columns(client, ts, present.read_ts().await?, &mut drops).await?;

            // The template has kept what its successor has dropped, or has never had.
            let Some(successor) = &self.successor else { continue };
            let mut kept = BTreeSet::new();
            for (object, record) in self.last.protected_in_database() {
                last_owners.insert(object.oid, record.owner);
                kept.insert(object.oid);
            }
            drops.add_protections(&self.last, &kept);
            drops.add_restrictions(&self.last, &policies_using(&self.last, &lost_columns(&self.last, successor)));
        }

        let today = self.today().clone();
        Ok(Original { then: self.then.clone(), today, last_owners, drops, purpose, plant })
    }

    /// Adds to `drops` the objects of the branch's time that were dropped in `database`.
    async fn read_dropped_objects(
        &self,
        client: &kv::Client,
        present: &kv::Txn,
        database: u32,
        drops: &mut Drops,
    ) -> SqlResult<()> {
        let is_template = database == self.then.database_id();
        let newest = if is_template { &self.last } else { self.today() };
        let is_gone = |oid: u32| self.then.has(oid) && !newest.has(oid) && !self.today().has(oid);

        // An object may have several notes, such as one of a TRUNCATE. The latest one is that of its drop.
        let mut drop_times = BTreeMap::<u32, u64>::new();
        let mut add = |_, note: dropped::DroppedNote| {
            let object = note.object.filter(|object| object.database == database);
            if let Some(object) = object.filter(|object| is_gone(object.oid)) {
                let latest = drop_times.entry(object.oid).or_default();
                *latest = note.seen_ts.max(*latest);
            }
        };
        dropped::visit(present, &mut add).await?;

        let mut oids_by_time = BTreeMap::<u64, BTreeSet<u32>>::new();
        for (oid, seen_ts) in drop_times {
            oids_by_time.entry(seen_ts).or_default().insert(oid);
        }

        let similar = if is_template { self.then.clone() } else { self.then.empty_database(database) };
        for (seen_ts, oids) in oids_by_time {
            let before = store::load_past(&client.begin_at(Timestamp(seen_ts)), &similar).await?;
            drops.add_objects(&before, &oids);
        }
        Ok(())
    }

    /// Adds to `drops` the columns that the template has lost between the branch's time and `now`. Such a drop leaves no
    /// note, so the catalog before it is searched by bisection.
    async fn read_dropped_columns(
        &self,
        client: &kv::Client,
        then: Timestamp,
        now: Timestamp,
        drops: &mut Drops,
    ) -> SqlResult<()> {
        let mut lost = &lost_columns(&self.then, &self.last) & &lost_columns(&self.then, self.today());
        lost.retain(|(relation, column)| self.last.has(*relation) || drops.had_lost(*relation, *column));
        let mut before = self.then.clone();
        let mut before_ts = then.0;

        while !lost.is_empty() {
            // Find the earliest of the remaining drops.
            let mut after = self.last.clone();
            let mut after_ts = now.0;
            while before.version + 1 < after.version && before_ts + 1 < after_ts {
                let middle_ts = before_ts.midpoint(after_ts);
                let middle = store::catch_up(&client.begin_at(Timestamp(middle_ts)), &before).await?;
                if middle.version >= after.version {
                    after_ts = middle_ts;
                } else if lost_columns(&before, &middle).is_disjoint(&lost) {
                    (before, before_ts) = (middle, middle_ts);
                } else {
                    (after, after_ts) = (middle, middle_ts);
                }
            }

            let taken = &lost_columns(&before, &after) & &lost;
            if taken.is_empty() {
                return Err(SqlError::internal("the drop of a column was not found"));
            }
            drops.add_columns(&before, &taken, &policies_using(&before, &taken));
            lost = &lost - &taken;
            (before, before_ts) = (after, after_ts);
        }
        Ok(())
    }
}

impl Session {
    /// Sets the ACL and the audit of the branch that `create` has just made at a time, in the open transaction. Returns
    /// the catalog to copy.
    ///
    /// Fails with 42501 if the user may not make this branch.
    pub(super) async fn protect_branch(
        &mut self,
        create: &DatabaseStatement,
        (time, ts): (&AsOfTime, Timestamp),
        template: Template,
    ) -> SqlResult<CatalogSnapshot> {
        let DatabaseStatement::Create { name, is_rewind, .. } = create else {
            return Err(SqlError::internal("a branch is made by another statement"));
        };
        let present = self.snapshot();
        let client = self.gateway.client().clone();
        let plant = self.gateway.plant();

        let purpose = match time.parse(&self.state.settings.format)? {
            PastTime::Ago(0) => Purpose::Present,
            _ if *is_rewind => Purpose::Rewind,
            _ => Purpose::Past,
        };
        let mut original = self.guard().run(template.read_original(&client, ts, purpose, plant).boxed()).await?;
        original.today.set_roles(Arc::clone(present.roles()));

        let names = vec![template.then.own_database().name, template.record_today.name.clone()];
        if purpose == Purpose::Past && names.contains(name) && present.may_rewind(present.user(), &original.owners()) {
            original.purpose = Purpose::Rewind;
            self.outbox.notices.push(rewind::notice(name));
        }

        let mut branch = present.database(name)?;
        let securable = Securable::database(&branch);
        let owner = present.protection(&securable).owner;
        original.check_maker(present.user(), owner)?;
        let mut rights = original.rights(owner);
        let notice = narrowing_notice(name, &rights.narrowed, original.purpose, &template.record_today.name);

        let audited = |catalog: &CatalogSnapshot| {
            let mut roles = Roles::clone(present.roles());
            AuditedBranch { then: &template.then, today: template.today(), catalog, id: securable.oid }
                .add_settings(&mut roles, present.configuration());
            roles
        };
        let roles = audited(&rights.catalog);

        if original.purpose == Purpose::Past {
            original.purpose = Purpose::Rewind;
            let rewound = original.rights(owner);
            rights.prepare_rewind(&rewound);
            branch.pending_rewind = Some(Box::new(PendingRewind {
                names,
                owners: original.owners(),
                narrowed: describe(&rewound.narrowed),
                interim_settings: interim_settings(&roles, &audited(&rewound.catalog), branch.id),
            }));
        }
        if purpose != Purpose::Present {
            let mut predecessors = template.predecessors();
            branch.predecessors = predecessors.split_off(predecessors.len().saturating_sub(MAX_PREDECESSORS));
        }

        let pending = self.pending_copy()?;
        pending.protect(&securable, rights.database);
        pending.put_database(branch);
        if roles.has_changed_since(present.roles()) {
            pending.put_roles(roles);
        }

        if let Some(notice) = notice {
            self.outbox.notices.push(notice);
        }
        Ok(rights.catalog)
    }
}

/// Returns the ids of the policies that use one of the `columns`.
fn policies_using(catalog: &CatalogSnapshot, columns: &BTreeSet<(u32, u32)>) -> BTreeSet<u32> {
    let mut users = BTreeSet::new();
    for policy in catalog.tables().flat_map(|table| catalog.policies_of(table.id)) {
        let dependencies = dependency::of(catalog, policy.conditions());
        if dependencies.iter().any(|row| columns.contains(&(row.referenced.oid, row.referenced.column))) {
            users.insert(policy.id);
        }
    }
    users
}

/// Returns the settings of a database in `roles` that differ from those in `rewound`.
fn interim_settings(roles: &Roles, rewound: &Roles, database: u32) -> Vec<InterimSetting> {
    let interim = |set: &SettingDefault| {
        let later = rewound.defaults(set.role, set.database).iter().find(|later| later.name == set.name);
        let rewound = later.map(|later| later.value.clone());
        InterimSetting { role: set.role, name: set.name.clone(), value: set.value.clone(), rewound }
    };
    roles.defaults_in(database).map(interim).filter(|set| set.rewound.as_ref() != Some(&set.value)).collect()
}

fn describe(objects: &[Securable]) -> String {
    let describe = |object: &Securable| format!("{} {}", object.class.noun(), object.name);
    let mut names = Vec::from_iter(objects.iter().take(MAX_NAMED_OBJECTS).map(describe)).join(", ");
    if objects.len() > MAX_NAMED_OBJECTS {
        names += &format!(" and {} more", objects.len() - MAX_NAMED_OBJECTS);
    }
    names
}

/// Returns the notice that names the `narrowed` objects, if there are any.
fn narrowing_notice(branch: &str, narrowed: &[Securable], purpose: Purpose, template: &str) -> Option<SqlError> {
    if narrowed.is_empty() {
        return None;
    }
    if purpose == Purpose::Rewind {
        return Some(rewind::narrowing_warning(branch, &describe(narrowed)));
    }

    let message = format!("the branch \"{branch}\" shows no role more than AS OF SYSTEM TIME does");
    let hint = format!("It gets the privileges of \"{template}\" when it is renamed to that, or with REWIND true.");
    let notice = SqlError::notice(Severity::Notice, SqlState::SUCCESS, message);
    Some(notice.with_detail(format!("Grants were left out on {}.", describe(narrowed))).with_hint(hint))
}
