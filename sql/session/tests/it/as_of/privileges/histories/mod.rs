//! Random histories of grants, memberships, policies, views, functions, rules, triggers and schema changes.
//!
//! Each stored value is a token that exists once. The past and a branch may show a token only if the user has got it
//! from ordinary queries both then and today, or is the last owner of what stores it (`oracle`). At the end a branch
//! takes its template's name, and must then have the privileges of a rewind.
//!
//! `FLAREDB_HISTORIES=100..900` runs the histories with those seeds.

mod oracle;
mod topics;

use std::{collections::BTreeMap, sync::Arc};

use catalog::planted::PlantedSlot;
use session::{LocalSession, SqlNode};

use self::{
    oracle::{LastOwners, Moment, Seen, all_of, observe},
    topics::{CHOICES, COMMON, TOPICS, Topic, USERS},
};
use super::{connect, local, log_in, rows, run};
use crate::support::planted_node;

/// The number of times in a history after the first. At each, the two before it are read.
const ROUNDS: usize = 3;
const CHANGES_PER_ROUND: usize = 4;
/// The number of histories in an ordinary run. Together they have all topics.
const SEEDS: usize = TOPICS.len().div_ceil(2);

/// Lists all owners, grants and policies of a database.
const PRIVILEGES: &str = "select oid, relowner, relacl::text from pg_class where oid >= 16384
    union all select attrelid, attnum::oid, attacl::text from pg_attribute where attrelid >= 16384 and attacl is not null
    union all select oid, proowner, proacl::text from pg_proc where oid >= 16384
    union all select oid, nspowner, nspacl::text from pg_namespace where nspname in ('public', 'private')
    union all select oid, lomowner, lomacl::text from pg_largeobject_metadata
    union all select oid, polrelid, polroles::text from pg_policy
    union all select 0, datdba, datacl::text from pg_database where datname = current_database()
    order by 1, 2, 3";

/// How many tokens the test has judged.
#[derive(Debug, Default)]
struct Tally {
    /// Those that a user got then, and does not get today.
    closed: usize,
    from_past: usize,
    from_branches: usize,
}

struct History {
    local: kv::local::LocalKv,
    node: Arc<SqlNode>,
    admin: LocalSession,
    random: u64,
    topics: Vec<&'static Topic>,
    probes: Vec<&'static str>,
    log: Vec<String>,
    last_owners: LastOwners,
}

impl History {
    /// Sets up the history of a seed. Consecutive seeds go through the topics, and each adds a second one.
    async fn new(seed: usize, plant: PlantedSlot) -> Self {
        let local = local();
        let node = planted_node(&local, plant).await;
        run(&mut connect(&node), &["create database shop is_template true"]).await;
        let mut admin = log_in(&node, "postgres", "shop").unwrap();
        run(&mut admin, &["set search_path = public, private"]).await;

        let mut history = History {
            local,
            node,
            admin,
            random: (seed as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15),
            topics: vec![&COMMON, &TOPICS[seed % TOPICS.len()]],
            probes: Vec::new(),
            log: Vec::new(),
            last_owners: LastOwners::default(),
        };
        let random = history.pick(TOPICS);
        let second = if seed < SEEDS { &TOPICS[TOPICS.len() - 1 - seed] } else { random };
        if history.topics.iter().all(|topic| topic.name != second.name) {
            history.topics.push(second);
        }

        for topic in history.topics.clone() {
            history.probes.extend(topic.probes);
            for template in topic.setup {
                let sql = history.fill_in(template);
                run(&mut history.admin, &[&sql]).await;
                history.log.push(sql);
            }
        }
        history
    }

    fn pick<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        &choices[(self.random >> 33) as usize % choices.len()]
    }

    fn fill_in(&mut self, template: &str) -> String {
        let mut sql = template.to_owned();
        for (placeholder, choices) in CHOICES {
            sql = sql.replace(placeholder, self.pick::<&str>(choices));
        }
        sql
    }

    /// Tries a change. One that does not fit the schema fails, and leaves it as it is.
    async fn change(&mut self) {
        let topic = *self.pick(&self.topics.clone());
        let template = self.pick(topic.changes);
        let sql = self.fill_in(template);

        // To drop a child is to delete rows of its parent.
        let drops_child = sql.starts_with("drop table") && self.topics.iter().any(|topic| topic.name == "inheritance");
        if drops_child {
            return;
        }

        match rows(&mut self.admin, &sql).await {
            Ok(_) => self.log.push(sql),
            Err(error) => return assert!(!error.sqlstate.0.starts_with("XX"), "{sql}: {error:?}"),
        }
        self.last_owners.update(&mut self.admin).await;
    }

    async fn go_on(&mut self) -> Moment {
        for _ in 0..CHANGES_PER_ROUND {
            self.change().await;
        }

        let mut seen = BTreeMap::new();
        for user in USERS {
            seen.insert(user, observe(&self.node, (user, "shop"), "begin", &self.probes).await.unwrap());
        }
        let stored = self.last_owners.read_stored(&mut self.admin).await;
        let secured = rows(&mut self.admin, "select from pg_class where relrowsecurity").await.unwrap();

        let clause = format!("as of system time {}", self.local.client.timestamp().await.unwrap());
        self.log.push(format!("-- {clause}"));
        Moment { clause, seen, stored, has_row_security: !secured.is_empty() }
    }

    /// Checks what `user` has got from the past `then`, in the `place` that the error names.
    async fn judge(&mut self, user: &str, got: &Seen, [then, today]: [&Moment; 2], place: &str) -> Result<(), String> {
        let allowed = self.last_owners.allowed(&mut self.admin, user, [then, today]).await;
        for (probe, tokens) in got {
            if let Some(token) = tokens.difference(&allowed).next() {
                return Err(format!("{probe:?} leaks {token} to {user} {place} {}", then.clause));
            }
        }

        Ok(())
    }

    /// Checks that an ordinary table which gives the same answer at both times gives it for the past too.
    fn check_answered(&self, user: &str, got: &Seen, [then, today]: [&Moment; 2]) -> Result<(), String> {
        let has_plain_tables = self.topics.iter().all(|topic| topic.name != "names");
        for probe in COMMON.probes[..2].iter().map(|probe| ("none", *probe)) {
            let [before, now] = [then, today].map(|moment| &moment.seen[user][&probe]);
            let is_ordinary = has_plain_tables && !then.has_row_security && !today.has_row_security;
            if is_ordinary && before == now && !got[&probe].is_superset(before) {
                return Err(format!("{probe:?} is refused to {user} {}", then.clause));
            }
        }
        Ok(())
    }

    async fn check_past(&mut self, [then, today]: [&Moment; 2], tally: &mut Tally) -> Result<(), String> {
        for user in USERS {
            let begin = format!("begin {}", then.clause);
            let got = observe(&self.node, (user, "shop"), &begin, &self.probes).await.unwrap();
            self.judge(user, &got, [then, today], "in a transaction").await?;
            self.check_answered(user, &got, [then, today])?;

            tally.closed += (&all_of(&then.seen[user]) - &all_of(&today.seen[user])).len();
            tally.from_past += all_of(&got).len();
        }
        Ok(())
    }

    async fn check_branch(&mut self, [then, today]: [&Moment; 2], tally: &mut Tally) -> Result<(), String> {
        let maker = self.pick(&["none", "ann"]);
        let create = format!("create database b template shop {}", then.clause);
        run(&mut self.admin, &[&format!("set role {maker}")]).await;
        let created = rows(&mut self.admin, &create).await;
        run(&mut self.admin, &["reset role"]).await;
        if let Err(error) = created {
            assert_eq!((*maker, error.sqlstate.0), ("ann", "42501"), "{error:?}");
            run(&mut self.admin, &[&create]).await;
        }

        for user in USERS {
            let Some(got) = observe(&self.node, (user, "b"), "begin", &self.probes).await else { continue };
            self.judge(user, &got, [then, today], &format!("in a branch by {maker}")).await?;
            tally.from_branches += all_of(&got).len();
        }

        run(&mut self.admin, &["drop database b"]).await;
        Ok(())
    }

    async fn check_rewind(&mut self, then: &Moment) -> Result<(), String> {
        std::mem::replace(&mut self.admin, connect(&self.node)).close().await;
        let direct = format!("create database direct template shop rewind true {}", then.clause);
        let branch = format!("create database b template shop {}", then.clause);
        let swap = "alter database shop rename to damaged; alter database b rename to shop";
        run(&mut self.admin, &[&direct, &branch, swap]).await;

        let mut privileges = Vec::new();
        for database in ["direct", "shop"] {
            privileges.push(rows(&mut log_in(&self.node, "postgres", database).unwrap(), PRIVILEGES).await.unwrap());
        }
        if privileges[0] != privileges[1] {
            return Err(format!("the two ways to rewind {} differ: {privileges:?}", then.clause));
        }
        Ok(())
    }

    async fn play(&mut self, tally: &mut Tally) -> Result<(), String> {
        let mut moments = vec![self.go_on().await];
        for _ in 0..ROUNDS {
            let today = self.go_on().await;
            let earlier = &moments[moments.len().saturating_sub(2)..];
            for then in earlier {
                self.check_past([then, &today], tally).await?;
            }

            let then = self.pick(earlier);
            self.check_branch([then, &today], tally).await?;
            moments.push(today);
        }
        self.check_rewind(&moments[0]).await
    }
}

/// Plays the history of a seed. The error has its fault and its statements.
async fn play(seed: usize, plant: PlantedSlot, tally: &mut Tally) -> Result<(), String> {
    let mut history = History::new(seed, plant).await;
    let outcome = history.play(tally).await;
    outcome.map_err(|fault| format!("seed {seed}: {fault}, after:\n{};", history.log.join(";\n")))
}

#[tokio::test]
async fn no_history_opens_what_was_closed_then_or_is_closed_today() {
    let seeds = std::env::var("FLAREDB_HISTORIES").map_or(0..SEEDS, |range| {
        let (first, end) = range.split_once("..").expect("a range of seeds, such as 0..100");
        first.parse().expect("a seed")..end.parse().expect("a seed")
    });

    let mut tally = Tally::default();
    let mut faulty_seeds = Vec::new();
    for seed in seeds {
        if let Err(fault) = play(seed, PlantedSlot::default(), &mut tally).await {
            eprintln!("{fault}\n");
            faulty_seeds.push(seed);
        }
    }

    assert!(faulty_seeds.is_empty(), "seeds with faults: {faulty_seeds:?}");
    assert!(tally.closed > 0 && tally.from_past > 0 && tally.from_branches > 0, "{tally:?}");
}

#[cfg(feature = "planted-bugs")]
mod planted {
    use catalog::planted::{Planted, PlantedSlot};

    use super::{TOPICS, Tally, play};

    /// How many histories of its topic may pass before a bug is found.
    const MAX_HISTORIES: usize = 20;

    /// Tries a `recorded` seed first, and searches on if that no longer finds the bug.
    async fn must_be_found(bug: Planted, topic: &str, recorded: usize) {
        let at = TOPICS.iter().position(|candidate| candidate.name == topic).expect("a topic");
        let first_seed = recorded - recorded % TOPICS.len() + at;
        for seed in (first_seed..).step_by(TOPICS.len()).take(MAX_HISTORIES) {
            if let Err(fault) = play(seed, PlantedSlot::of(bug), &mut Tally::default()).await {
                assert!(fault.contains(" leaks "), "{fault}");
                println!("{bug:?} is found by seed {seed}");
                return play(seed, PlantedSlot::default(), &mut Tally::default()).await.expect("the bug is the cause");
            }
        }
        panic!("{bug:?} is not found");
    }

    #[tokio::test]
    async fn the_rows_of_a_detached_partition_are_found() {
        must_be_found(Planted::ForgetFormerChildren, "partitions", 20).await;
    }

    #[tokio::test]
    async fn a_function_over_renamed_fields_is_found() {
        must_be_found(Planted::IgnoreChangedFields, "types", 50).await;
    }

    #[tokio::test]
    async fn an_unguarded_trigger_is_found() {
        must_be_found(Planted::UnguardedTriggers, "triggers", 47).await;
    }
}
