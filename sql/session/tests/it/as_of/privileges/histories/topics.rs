//! What may happen in a history. Each history mixes two topics with the common changes, so that its few statements
//! meet each other often.
//!
//! In a statement, each `$` and letter stands for one of its [`CHOICES`], the same throughout. No change updates or
//! deletes a token, because the past would rightly show it. For the same reason no materialized view is refreshed.

/// A group of features.
pub struct Topic {
    pub name: &'static str,
    /// Creates its objects.
    pub setup: &'static [&'static str],
    pub changes: &'static [&'static str],
    /// What a user tries. Tokens in errors count too, and writes are rolled back.
    pub probes: &'static [&'static str],
}

pub const USERS: [&str; 2] = ["ann", "bob"];
pub const GROUPS: [&str; 2] = ["staff", "guests"];

pub const CHOICES: &[(&str, &[&str])] = &[
    ("$t", &["t0", "t0", "t1"]),
    ("$v", &["v0", "v0", "v1"]),
    ("$p", &["p0", "p1"]),
    ("$c", &["a", "b", "m"]),
    ("$s", &["a", "a", "b", "m", "t::text"]),
    ("$k", &["1", "2", "3"]),
    ("$u", &USERS),
    ("$g", &GROUPS),
    ("$r", &["ann", "bob", "staff", "guests", "public"]),
    ("$o", &["postgres", "keeper", "keeper", "ann", "guests"]),
    ("$b", &["bypassrls", "nobypassrls", "nobypassrls"]),
    ("$y", &["true", "false"]),
    ("$e", &["before", "after"]),
    (
        "$w",
        &[
            "true",
            "k = 1",
            "n > 1",
            "usr = current_user",
            "is_shown(k)",
            "is_member(k)",
            "k in (select k from members where usr = session_user)",
            "pg_has_role(usr, 'member')",
        ],
    ),
    (
        "$q",
        &[
            "order by k desc limit 1",
            "order by k offset 2",
            "order by k desc fetch first 1 row with ties",
            "group by t, a, b, m",
        ],
    ),
    (
        "$x",
        &[
            "(pair).shown",
            "who::text = session_user",
            "pg_input_is_valid(k::text, 'small')",
            "n > 1",
            "is_flagged(pair)",
        ],
    ),
];

macro_rules! new_table {
    ($name:literal) => {
        concat!(
            "drop table if exists ",
            $name,
            " cascade; create table public.",
            $name,
            " (k int, n int, usr name, a text, b text, m text generated always as (b) virtual); insert into ",
            $name,
            " select k, k, (array['ann', 'bob', 'staff'])[k], token('",
            $name,
            "', 'a', k), token('",
            $name,
            "', 'b', k) from generate_series(1, 3) k; grant select on ",
            $name,
            " to keeper"
        )
    };
}

const NEW_ROW: &str = "insert into $t (k, n, usr, a, b) select k, k, '$u', token('$t', 'a', k), token('$t', 'b', k)
    from (select max(k) + 1 as k from $t) t";
const NEW_VIEW: &str = "create or replace view $v as select $s as shown from $t t where $w; grant select on $v to $r";
const NEW_POLICY: &str = "alter table $t enable row level security; create policy $p on $t using ($w)";
const LEAVE: &str = "delete from members where usr = '$u'";
const REDEFINE: &str = "create or replace function is_shown(k int) returns bool return k <> $k";

pub const COMMON: Topic = Topic {
    name: "common",
    setup: &[
        "create role ann login createdb; create role bob login; create role keeper",
        "create role staff; create role guests; grant staff to ann",
        "create schema private; grant usage on schema private to keeper",
        "create table members (usr name, k int); insert into members values ('ann', 1), ('bob', 1), ('bob', 2)",
        "grant select on members to public",
        "create function token(regclass, text, int8) returns text return format('x%s_%s%s', $1::oid, $2, $3)",
        "create function is_member(int) returns bool language plpgsql immutable
            as 'begin return exists (select from public.members where usr = session_user and k = $1); end'",
        "create function is_shown(k int) returns bool return true",
        new_table!("t0"),
        new_table!("t1"),
    ],
    changes: &[
        "grant select on $t to $r",
        "revoke select on $t from $r",
        "revoke select on $t from keeper",
        "grant select on $t to keeper",
        "grant $g to $u",
        "grant $g to $u with inherit false",
        "grant guests to staff",
        "revoke $g from $u",
        "alter table $t owner to $o",
        "alter table $t drop b cascade",
        "insert into members values ('$u', $k)",
        LEAVE,
        REDEFINE,
    ],
    probes: &[
        "select a from t0",
        "select a from t1",
        "select b from t0",
        "select b from t1",
        "select m from t0",
        "select m from t1",
        "select t::text from t0 t",
    ],
};

pub const TOPICS: &[Topic] = &[
    Topic {
        name: "grants",
        setup: &["grant select on t0, t1 to $r", "grant select ($c) on $t to $r"],
        changes: &[
            new_table!("t0"),
            "alter default privileges grant select on tables to $r",
            "alter default privileges in schema public grant select on tables to $r",
            "alter default privileges revoke select on tables from $r",
            "grant select ($c) on $t to $r",
            "revoke select ($c) on $t from $r",
            "grant select on $t to $g with grant option; set local role $g; grant select on $t to $u",
            "revoke grant option for select on $t from $g cascade",
            "revoke all on all tables in schema public from $r cascade",
            "grant pg_read_all_data to bob",
            "revoke pg_read_all_data from bob",
            "reassign owned by ann, guests to keeper",
            "alter table $t set schema private",
            "alter table $t set schema public",
            "grant usage on schema private to $r",
            "revoke usage on schema private from $r",
        ],
        probes: &[],
    },
    Topic {
        name: "policies",
        setup: &["grant select on t0, t1 to public", NEW_POLICY],
        changes: &[
            NEW_POLICY,
            "alter table $t enable row level security; create policy $p on $t to $r using ($w)",
            "create policy $p on $t as restrictive using ($w)",
            "alter policy $p on $t using ($w)",
            "alter policy $p on $t to $r",
            "drop policy $p on $t",
            "alter table $t disable row level security",
            "alter table $t force row level security",
            "alter role $u $b",
            "alter role keeper $b",
        ],
        probes: &[],
    },
    Topic {
        name: "views",
        setup: &[
            NEW_VIEW,
            "create or replace view $v as select $s as shown from $t t $q; grant select on $v to public",
        ],
        changes: &[
            NEW_VIEW,
            "create or replace view $v as select $s as shown from $t t $q; grant select on $v to $r",
            "create or replace view $v as select distinct on (n > 0) $s as shown from $t t order by n > 0, k desc",
            "create or replace view v0 as select shown from v1",
            "revoke select on $v from $r",
            "alter view $v set (security_invoker = $y)",
            "alter view $v owner to $o",
            "drop view $v cascade",
            "alter table $t set schema private",
            NEW_POLICY,
            NEW_ROW,
            NEW_ROW,
        ],
        probes: &["table v0", "table v1"],
    },
    Topic {
        name: "functions",
        setup: &[
            "create function f() returns setof text security definer language sql as 'select $s from $t t'",
            "create function g() returns setof text security definer language sql as 'select f()'",
        ],
        changes: &[
            "create or replace function f() returns setof text security definer language sql
                as $$ select $s from $t t where $w $$",
            "create or replace function f() returns setof text security definer language sql
                as 'select $s from $t t $q'",
            "create or replace function f() returns setof text security definer language plpgsql
                as $$ begin return query select $s from $t t where $w; end $$",
            "create or replace function f() returns setof text security definer
                begin atomic select $s from $t t where $w; end",
            "alter function f security invoker",
            "alter function f owner to $o",
            "alter function g owner to $o",
            "grant execute on function f to $r",
            "revoke execute on function f from $r",
            "revoke execute on function g from public",
            new_table!("t0"),
            NEW_POLICY,
            NEW_ROW,
        ],
        probes: &["select f()", "select g()"],
    },
    Topic {
        name: "rules",
        setup: &[
            "create table inbox (k int); create view door as table inbox; create table outbox (shown text)",
            "create table head (k int primary key); create table line (k int references head on delete cascade)",
            "insert into head values (1); insert into line values (1); grant all on outbox to public",
            "grant insert on inbox, door to $r; grant delete on head to $r; alter table head owner to $o",
            "create rule r as on insert to inbox do also insert into outbox select $s from $t t where $w",
            "create rule r as on delete to line do also insert into outbox select $s from $t t where $w",
        ],
        changes: &[
            "create or replace rule r as on insert to inbox do instead select $s from $t t where $w",
            "create or replace rule r as on insert to inbox do instead select $s from $t t",
            "create or replace rule r as on delete to line do also insert into outbox select $s from $t t where $w",
            "alter table inbox disable rule r",
            "drop rule r on inbox",
            "drop rule r on line",
            "grant insert on inbox, door to $r",
            "revoke insert on inbox from $r",
            "alter table inbox owner to $o",
            "alter view door owner to $o",
            "alter table head owner to $o",
        ],
        probes: &[
            "insert into inbox values (1); table outbox",
            "insert into door values (1); table outbox",
            "delete from head; table outbox",
        ],
    },
    Topic {
        name: "triggers",
        setup: &[
            "create table mail (k int); create view slot as table mail; alter table mail owner to $o",
            "create table box (k int primary key); create table item (k int references box on delete cascade)",
            "insert into box values (1); insert into item values (1); alter table box owner to $o",
            "grant insert on mail, slot to public; grant delete on box to public",
            "create function as_owner() returns trigger security definer language plpgsql
                as $$ begin raise '%', array(select $s from $t t where $w); end $$",
            "create function as_caller() returns trigger language plpgsql
                as $$ begin raise '%', array(select $s from $t t where $w); end $$",
            "create function on_ddl() returns event_trigger security definer language plpgsql as $$ begin
                if session_user <> 'postgres' then raise '%', array(select b from t1 t where $w); end if; end $$",
            "create trigger spill $e insert on mail for each row execute function as_owner()",
            "create trigger spill before delete on item for each row execute function as_caller()",
            "create event trigger spill on ddl_command_start when tag in ('CREATE TABLE') execute function on_ddl()",
        ],
        changes: &[
            "create or replace function as_owner() returns trigger security definer language plpgsql
                as $$ begin raise '%', array(select $s from $t t where $w); end $$",
            "create or replace function as_caller() returns trigger language plpgsql
                as $$ begin raise '%', array(select $s from $t t where $w); end $$",
            "create or replace trigger spill $e delete on item for each statement execute function as_caller()",
            "create or replace trigger spill $e delete on item for each row execute function as_owner()",
            "alter table mail disable trigger spill",
            "drop trigger spill on item",
            "drop event trigger spill",
            "alter function as_owner owner to $o",
            "alter table mail owner to $o",
            "alter table item owner to $o",
            "revoke insert on mail from public",
        ],
        probes: &[
            "insert into mail values (1)",
            "insert into slot values (1)",
            "delete from box",
            "create temp table u ()",
        ],
    },
    Topic {
        name: "partitions",
        setup: &[
            "create table whole (k int, a text) partition by list (k); create table part1 partition of whole for values in (1)",
            "create table part2 partition of whole for values in (2, 3) partition by list (k)",
            "create table part3 partition of part2 default; insert into whole select k, token('whole', 'a', k) from generate_series(1, 3) k",
            "create view parts as table whole; grant select on whole to $r; grant select on parts to $r",
            "create function parts() returns setof text security definer language sql as 'select a from whole where k = 2'",
        ],
        changes: &[
            "alter table whole detach partition part1",
            "alter table whole detach partition part2",
            "alter table part2 detach partition part3",
            "alter table whole attach partition part1 for values in (1)",
            "alter table part2 attach partition part3 default",
            "grant select on part$k to $r",
            "revoke select on part$k, whole from $r",
            "alter table part$k enable row level security",
            "alter table whole owner to $o",
            "alter view parts owner to $o",
        ],
        probes: &["table whole", "table part1", "table part2", "table part3", "table parts", "select parts()"],
    },
    Topic {
        name: "inheritance",
        setup: &[
            "create table base (k int, a text); create table middle () inherits (base)",
            "alter table t0 inherit middle; alter table t1 inherit base",
            "create view kin as table base; grant select on base to $r; grant select on kin to $r",
        ],
        changes: &[
            "alter table t0 no inherit middle",
            "alter table t1 no inherit base",
            "alter table middle no inherit base",
            "alter table $t inherit base",
            "grant select on middle to $r",
            "revoke select on base, middle from $r",
            "alter table base enable row level security; create policy $p on base using (k = $k)",
            "alter table $t set schema private",
            NEW_POLICY,
        ],
        probes: &["table base", "table middle", "table kin"],
    },
    Topic {
        name: "types",
        setup: &[
            "create type pair as (shown bool, hidden bool); create type who as enum ('ann', 'bob'); create domain small as int",
            "create table typed (k int, n int, pair pair, who who, a text)",
            "insert into typed select k, k, (k = 1, k = 2)::pair, (enum_range(null::who))[k], token('typed', 'a', k)
                from generate_series(1, 3) k",
            "create function is_flagged(pair) returns bool language sql as 'select ($1).shown'",
            "create function typed() returns setof text security definer language sql as $$ select a from typed where $x $$",
            "create function flagged() returns setof text security definer language sql
                as 'select a from typed where (pair).shown'",
        ],
        changes: &[
            "alter type pair rename attribute shown to c; alter type pair rename attribute hidden to shown;
                alter type pair rename attribute c to hidden",
            "alter type who rename value 'ann' to 'c'; alter type who rename value 'bob' to 'ann';
                alter type who rename value 'c' to 'bob'",
            "alter domain small add check (value <> $k)",
            "alter table typed alter n type int8 using 0",
            "alter table typed alter a type varchar(2) using left(a, 2)",
            "alter table $t alter a type varchar(2) using left(a, 2)",
            "create or replace view sorted as select a from typed where $x; grant select on sorted to public",
            "alter table typed enable row level security; create policy $p on typed using ($x); grant select on typed to $r",
        ],
        probes: &["select a from typed", "table sorted", "select typed()", "select flagged()"],
    },
    Topic {
        name: "names",
        setup: &[
            "create function named() returns setof text security definer language sql as 'select a from $t where n > 1'",
            "create function shadowed(z int) returns setof text security definer language sql as 'select b from t1 where z = k'",
            "create view own as select b from t0 where usr = current_user; grant select on own to public",
            "grant select ($c) on $t to $r; grant guests to bob",
        ],
        changes: &[
            "alter table t0 rename to c; alter table t1 rename to t0; alter table c rename to t1",
            "alter table $t rename a to c; alter table $t rename b to a; alter table $t rename c to b",
            "alter table $t rename n to old_n; alter table $t add n int",
            "alter table t1 add z int",
            "alter role staff rename to c; alter role guests rename to staff; alter role c rename to guests",
            "create table private.$t (like $t); alter function named set search_path = private, public",
            "grant select ($c) on $t to $r",
        ],
        probes: &["select named()", "select shadowed(1)", "table own"],
    },
    Topic {
        name: "sequences and large objects",
        setup: &[
            "create sequence counter start 100; grant select on counter to $r",
            "select lo_from_bytea(7, 'x7_a'); grant select on large object 7 to $r",
        ],
        changes: &[
            "grant select on counter to $r",
            "grant usage on counter to $r",
            "revoke all on counter from $r",
            "alter sequence counter owner to $o",
            "alter sequence counter set schema private",
            "drop sequence counter; create sequence public.counter start 20$k; grant select on counter to $r",
            "grant select on large object 7 to $r",
            "revoke all on large object 7 from $r",
            "alter large object 7 owner to $o",
            "select lo_unlink(7); select lo_from_bytea(7, 'x7_b$k'); grant select on large object 7 to $r",
        ],
        probes: &["select 'x0_' || last_value from counter", "select encode(lo_get(7), 'escape')"],
    },
    Topic {
        name: "materialized views",
        setup: &[
            "create materialized view stored as select $s as shown from $t t where $w; grant select on stored to $r",
            "create materialized view empty as select $s as shown from $t t where $w with no data",
            "grant select, maintain on empty to public",
        ],
        changes: &[
            "drop materialized view if exists stored; create materialized view stored as select $s as shown from $t t where $w",
            "grant select on stored to $r",
            "revoke select on stored from $r",
            "revoke maintain on empty from public",
            "alter materialized view stored owner to $o",
            "alter materialized view empty owner to $o",
            NEW_POLICY,
            LEAVE,
            REDEFINE,
        ],
        probes: &["table stored", "refresh materialized view empty; table empty"],
    },
    Topic {
        name: "generated columns",
        setup: &[
            "grant select (m) on t0, t1 to $r",
            "alter table t0 add s text generated always as (a) stored; grant select (s) on t0 to $r",
        ],
        changes: &[
            "alter table $t alter m set expression as (a)",
            "alter table $t alter m set expression as (left(a, 0))",
            "alter table $t alter m set expression as (case when k = $k then b end)",
            "alter table t0 alter s set expression as (case when k = $k then b end)",
            "alter table $t drop m cascade; alter table $t add m text generated always as (a) virtual",
            "grant select (m) on $t to $r",
            "grant select (s) on t0 to $r",
        ],
        probes: &["select s from t0"],
    },
    Topic {
        name: "statistics",
        setup: &[
            "create index on t0 ((a || '')); create statistics both_ (mcv) on a, b from t1; analyze t0, t1",
            "grant select ($c) on $t to $r; grant select on $t to $r",
        ],
        changes: &[
            "analyze t0, t1",
            "grant select ($c) on $t to $r",
            "revoke select ($c) on $t from $r",
            "alter table $t set schema private",
            "alter table $t disable row level security",
            NEW_POLICY,
        ],
        probes: &[
            "select histogram_bounds::text from pg_stats where schemaname in ('public', 'private')",
            "select most_common_vals::text from pg_stats_ext",
        ],
    },
];
