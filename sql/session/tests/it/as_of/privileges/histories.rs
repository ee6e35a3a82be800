//! Random histories of grants, memberships, policies, views, functions and schema changes.
//!
//! Each stored value is a token that exists once. The oracle knows nothing of the rule: it notes which tokens each user
//! really gets from ordinary queries at each time. The past and a branch may show a token only if the user got it both
//! then and today, or is the last owner of its table.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use session::{LocalSession, SqlNode};

use super::{connect, local, log_in, node, rows, run};

const SEEDS: u64 = 4;
/// The number of times in a history, each of which is read from the next two.
const ROUNDS: usize = 6;
const FIRST_CHANGES: usize = 30;
const CHANGES_PER_ROUND: usize = 5;

const USERS: [&str; 2] = ["ann", "bob"];
const GROUPS: [&str; 2] = ["staff", "guests"];

const SETUP: [&str; 7] = [
    "create role ann login createdb; create role bob login; create role keeper",
    "create role staff; create role guests; grant staff to ann",
    "create schema private",
    "create table members (usr name, k int); insert into members values ('ann', 1), ('bob', 1), ('bob', 2)",
    "grant select on members to public",
    "create function is_member(int) returns bool language plpgsql immutable
        as 'begin return exists (select from members where usr = session_user and k = $1); end'",
    "create function is_shown(k int) returns bool return true",
];

const NEW_TABLE: &str = "drop table if exists $t cascade;
    create table public.$t (k int primary key, usr name, a text, b text, m text generated always as (b) virtual);
    insert into $t select k, (array['ann', 'bob', 'staff'])[k], format('x%s_a%s', '$t'::regclass::oid, k),
        format('x%s_b%s', '$t'::regclass::oid, k) from generate_series(1, 3) k;
    grant select on $t to $r";

/// What may happen. Each `$` and letter stands for one of its [`CHOICES`], the same throughout a line.
const CHANGES: &[&str] = &[
    NEW_TABLE,
    "grant select on $t to $r",
    "grant select on t0, t1 to $r",
    "revoke select on $t from $r",
    "grant select ($c) on $t to $r",
    "revoke select ($c) on $t from $r",
    "grant select on $v to $r",
    "revoke select on $v from $r",
    "grant execute on function $f to $r",
    "revoke execute on function $f from $r",
    "grant $g to $u",
    "grant $g to $u with inherit false",
    "revoke $g from $u",
    "grant pg_read_all_data to bob",
    "revoke pg_read_all_data from bob",
    "alter role $u $b",
    "insert into members values ('$u', $k)",
    "delete from members where usr = '$u'",
    "delete from members where k = $k",
    "alter table $t enable row level security; create policy $p on $t to $r using ($w)",
    "alter table $t enable row level security; create policy $p on $t using ($w)",
    "create policy $p on $t as restrictive using ($w)",
    "alter policy $p on $t using ($w)",
    "drop policy $p on $t",
    "alter table $t disable row level security",
    "create or replace function is_shown(k int) returns bool return k <> $k",
    "create or replace view $v as select $s as shown from $t t where $w; grant select on $v to $r",
    "create or replace view $v as select $s as shown from $t t; grant select on $v to $r",
    "create or replace view v1 as select shown from v0",
    "alter view $v set (security_invoker = $y)",
    "alter view $v owner to $o",
    "drop view $v cascade",
    "create or replace function $f() returns setof text security definer language sql
        as $$ select $s from $t t where $w $$",
    "create or replace function $f() returns setof text security definer language sql as 'select $s from $t t'",
    "create or replace function $f() returns setof text security definer language sql as 'table $v'",
    "create or replace function $f() returns setof text security definer language plpgsql
        as $$ begin return query select $s from $t t where $w; end $$",
    "alter function $f owner to $o",
    "alter table $t owner to $o",
    "alter table $t drop b cascade",
    "alter table $t alter m set expression as (a)",
    "alter table $t alter m set expression as (left(a, 0))",
    "alter table $t set schema private",
    "alter table $t set schema public",
    "grant usage on schema private to $r",
    "revoke usage on schema private from $r",
    "alter table t0 rename to swapped; alter table t1 rename to t0; alter table swapped rename to t1",
];

const CHOICES: &[(&str, &[&str])] = &[
    ("$t", &["t0", "t1"]),
    ("$v", &["v0", "v1"]),
    ("$f", &["f0", "f1"]),
    ("$p", &["p0", "p1"]),
    ("$c", &["a", "b", "m"]),
    ("$s", &["a", "b", "m", "t::text"]),
    ("$k", &["1", "2", "3"]),
    ("$u", &USERS),
    ("$g", &GROUPS),
    ("$r", &["ann", "bob", "staff", "guests", "public"]),
    ("$o", &["postgres", "keeper", "ann"]),
    ("$b", &["bypassrls", "nobypassrls", "nobypassrls"]),
    ("$y", &["true", "false"]),
    (
        "$w",
        &[
            "k = 1",
            "k > 1",
            "usr = current_user",
            "is_shown(k)",
            "is_member(k)",
            "k in (select k from members where usr = session_user)",
            "pg_has_role(usr, 'member')",
        ],
    ),
];

/// The queries of a user. The first two read a column that no change drops or redefines.
const PROBES: [&str; 12] = [
    "select a from t0",
    "select a from t1",
    "select b from t0",
    "select b from t1",
    "select m from t0",
    "select m from t1",
    "select t::text from t0 t",
    "select t::text from t1 t",
    "table v0",
    "table v1",
    "select f0()",
    "select f1()",
];

type Tokens = BTreeSet<String>;
/// What a user has got, by the role that was set and by the query.
type Seen = BTreeMap<(&'static str, &'static str), Tokens>;

/// One time of a history.
struct Moment {
    clause: String,
    seen: BTreeMap<&'static str, Seen>,
    /// The names of the tables with row security.
    secured: Vec<String>,
}

/// How many tokens the test has judged.
#[derive(Debug, Default)]
struct Tally {
    /// Those that a user got then, and does not get today.
    closed: usize,
    from_tables: usize,
    from_views: usize,
    from_functions: usize,
    from_branches: usize,
}

struct History {
    node: Arc<SqlNode>,
    admin: LocalSession,
    random: u64,
    log: Vec<String>,
    /// By the oid of each table that has existed.
    last_owners: BTreeMap<String, String>,
}

/// Runs the probes as `user`, in each role that the user can set. `begin` starts the transaction of each.
async fn observe(node: &Arc<SqlNode>, user: &str, database: &str, begin: &str) -> Option<Seen> {
    let mut session = log_in(node, user, database).ok()?;
    run(&mut session, &["set search_path = public, private"]).await;

    let mut seen = Seen::new();
    for role in ["none"].into_iter().chain(GROUPS) {
        if rows(&mut session, &format!("set role {role}")).await.is_err() {
            continue;
        }
        run(&mut session, &[begin, "savepoint probe"]).await;
        for probe in PROBES {
            let found = rows(&mut session, probe).await;
            if let Err(error) = &found {
                assert!(error.sqlstate.0.starts_with("42"), "{probe}: {error:?}");
                run(&mut session, &["rollback to probe"]).await;
            }
            let text = found.unwrap_or_default().join(",");
            let tokens = text.split([',', '(', ')']).filter(|word| word.starts_with('x'));
            seen.insert((role, probe), tokens.map(str::to_owned).collect());
        }
        run(&mut session, &["rollback"]).await;
    }
    session.close().await;
    Some(seen)
}

fn all_of(seen: &Seen) -> Tokens {
    seen.values().flatten().cloned().collect()
}

impl History {
    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        choices[(self.random >> 33) as usize % choices.len()]
    }

    /// Tries a change. One that does not fit the schema fails, and leaves it as it is.
    async fn change(&mut self, template: &str) {
        let mut sql = template.to_owned();
        for (placeholder, choices) in CHOICES {
            sql = sql.replace(placeholder, self.pick(choices));
        }
        match rows(&mut self.admin, &sql).await {
            Ok(_) => self.log.push(sql),
            Err(error) => return assert!(!error.sqlstate.0.starts_with("XX"), "{sql}: {error:?}"),
        }

        let owners = "select oid, relowner::regrole from pg_class where relname in ('t0', 't1')";
        for row in rows(&mut self.admin, owners).await.unwrap() {
            let (oid, owner) = row.split_once('|').unwrap();
            self.last_owners.insert(oid.to_owned(), owner.to_owned());
        }
    }

    async fn go_on(&mut self, changes: usize, local: &kv::local::LocalKv) -> Moment {
        for _ in 0..changes {
            let template = self.pick(CHANGES);
            self.change(template).await;
        }

        let mut seen = BTreeMap::new();
        for user in USERS {
            seen.insert(user, observe(&self.node, user, "shop", "begin").await.unwrap());
        }
        let secured = rows(&mut self.admin, "select relname from pg_class where relrowsecurity").await.unwrap();
        let clause = format!("as of system time {}", local.client.timestamp().await.unwrap());
        self.log.push(format!("-- {clause}"));
        Moment { clause, seen, secured }
    }

    /// Checks what `user` has got from the past `then`, by the way that `path` names.
    fn judge(&self, user: &str, got: &Seen, [then, today]: [&Moment; 2], path: &str) {
        let context = || format!("{user}, {path} {}, after:\n{};", then.clause, self.log.join(";\n"));
        let allowed = &all_of(&then.seen[user]) & &all_of(&today.seen[user]);
        for (query, tokens) in got {
            for token in tokens {
                let (table, _) = token[1..].split_once('_').unwrap();
                let is_allowed = allowed.contains(token) || self.last_owners[table] == user;
                assert!(is_allowed, "{query:?} shows {token} to {}", context());
            }
        }

        // An ordinary table that gives the same answer at both times gives it for the past too.
        for (probe, table) in PROBES.into_iter().zip(["t0", "t1"]) {
            let [before, now] = [then, today].map(|moment| &moment.seen[user][&("none", probe)]);
            let is_ordinary = [then, today].iter().all(|moment| !moment.secured.iter().any(|name| name == table));
            if is_ordinary && before == now && !before.is_empty() {
                assert_eq!(&got[&("none", probe)], before, "{probe} is refused to {}", context());
            }
        }
    }

    async fn check_past(&mut self, then: &Moment, today: &Moment, tally: &mut Tally) {
        for user in USERS {
            let got = observe(&self.node, user, "shop", &format!("begin {}", then.clause)).await.unwrap();
            self.judge(user, &got, [then, today], "reading");

            tally.closed += (&all_of(&then.seen[user]) - &all_of(&today.seen[user])).len();
            for ((_, probe), tokens) in got {
                let count = match probe {
                    "table v0" | "table v1" => &mut tally.from_views,
                    "select f0()" | "select f1()" => &mut tally.from_functions,
                    _ => &mut tally.from_tables,
                };
                *count += tokens.len();
            }
        }
    }

    async fn check_branch(&mut self, then: &Moment, today: &Moment, tally: &mut Tally) {
        let maker = self.pick(&["none", "ann"]);
        let create = format!("create database b template shop {}", then.clause);
        run(&mut self.admin, &[&format!("set role {maker}"), &create, "reset role"]).await;

        for user in USERS {
            let Some(got) = observe(&self.node, user, "b", "begin").await else {
                let reads_all = format!("select pg_has_role('{user}', 'pg_read_all_data', 'member')");
                assert_eq!(rows(&mut self.admin, &reads_all).await.unwrap(), ["t"], "{user} cannot connect");
                continue;
            };
            self.judge(user, &got, [then, today], "in the branch");
            tally.from_branches += all_of(&got).len();
        }

        run(&mut self.admin, &["drop database b"]).await;
    }
}

#[tokio::test]
async fn no_history_opens_what_was_closed_then_or_is_closed_today() {
    let mut tally = Tally::default();
    let seeds = std::env::var("FLAREDB_HISTORIES").map_or(SEEDS, |count| count.parse().expect("a number of histories"));
    for seed in 0..seeds {
        let local = local();
        let node = node(&local).await;
        run(&mut connect(&node), &["create database shop is_template true"]).await;
        let mut admin = log_in(&node, "postgres", "shop").unwrap();
        run(&mut admin, &SETUP).await;
        run(&mut admin, &["set search_path = public, private"]).await;

        let mut history = History { node, admin, random: seed, log: Vec::new(), last_owners: BTreeMap::new() };
        for table in ["t0", "t1"] {
            history.change(&NEW_TABLE.replace("$t", table)).await;
        }

        let mut moments = vec![history.go_on(FIRST_CHANGES, &local).await];
        for _ in 0..ROUNDS {
            let today = history.go_on(CHANGES_PER_ROUND, &local).await;
            for then in moments.iter().rev().take(2) {
                history.check_past(then, &today, &mut tally).await;
            }
            history.check_branch(&moments[moments.len() - 1], &today, &mut tally).await;
            moments.push(today);
        }
    }

    let Tally { closed, from_tables, from_views, from_functions, from_branches } = tally;
    assert!(
        [closed, from_tables, from_views, from_functions, from_branches].iter().all(|count| *count > 0),
        "{tally:?}"
    );
}
