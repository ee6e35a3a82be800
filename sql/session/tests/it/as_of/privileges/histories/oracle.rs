//! Judges what a user gets from the past by what it has really got from ordinary queries. It knows nothing of the rule.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use session::{LocalSession, SqlNode};

use super::{
    super::{log_in, rows, run},
    topics::GROUPS,
};

pub type Tokens = BTreeSet<String>;
/// What a user has got, by the role that was set and by the probe.
pub type Seen = BTreeMap<(&'static str, &'static str), Tokens>;

/// The id and the owner of all that stores tokens, and a query for them.
const CONTAINERS: &str = "select oid::text, relowner, format(case relkind
        when 'S' then 'select ''x0_'' || last_value from %s' else 'select t::text from %s t' end, oid::regclass)
    from pg_class where relkind in ('r', 'p', 'm', 'S') and relispopulated and oid >= 16384
    union all select 'lo ' || encode(lo_get(oid), 'escape'), lomowner, format('select encode(lo_get(%s), ''escape'')', oid)
    from pg_largeobject_metadata";

/// One time of a history.
pub struct Moment {
    pub clause: String,
    pub seen: BTreeMap<&'static str, Seen>,
    /// The tokens that each table, sequence and large object has, by its id.
    pub stored: BTreeMap<String, Tokens>,
    /// Whether some table has row security.
    pub has_row_security: bool,
}

fn tokens_in(text: &str) -> Tokens {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with('x') && word.contains('_')).map(str::to_owned).collect()
}

pub fn all_of(seen: &Seen) -> Tokens {
    seen.values().flatten().cloned().collect()
}

/// Runs `probes` as `user`, in each role that the user can set. `begin` starts the transaction of each. Returns `None`
/// if the user cannot connect.
pub async fn observe(
    node: &Arc<SqlNode>,
    (user, database): (&str, &str),
    begin: &str,
    probes: &[&'static str],
) -> Option<Seen> {
    let mut session = log_in(node, user, database).ok()?;
    run(&mut session, &["set search_path = public, private"]).await;

    let mut seen = Seen::new();
    for role in ["none"].into_iter().chain(GROUPS) {
        if rows(&mut session, &format!("set role {role}")).await.is_err() {
            continue;
        }

        run(&mut session, &[begin, "savepoint probe"]).await;
        for probe in probes {
            let answer = rows(&mut session, probe).await;
            if answer.is_err() || !(probe.starts_with("select") || probe.starts_with("table")) {
                run(&mut session, &["rollback to probe"]).await;
            }

            let text = match answer {
                Ok(found) => found.join(","),
                Err(error) if error.sqlstate.0.starts_with("XX") => panic!("{probe}: {error:?}"),
                Err(error) => format!("{} {:?}", error.message, error.detail),
            };
            seen.insert((role, *probe), tokens_in(&text));
        }
        run(&mut session, &["rollback"]).await;
    }
    session.close().await;
    Some(seen)
}

/// The last owner of each table, sequence and large object that has existed, by its id.
#[derive(Default)]
pub struct LastOwners(BTreeMap<String, String>);

impl LastOwners {
    /// Notes today's owners. Returns the id of each object, and a query for its tokens.
    pub async fn update(&mut self, admin: &mut LocalSession) -> Vec<(String, String)> {
        let mut queries = Vec::new();
        for row in rows(admin, CONTAINERS).await.unwrap() {
            let fields = Vec::from_iter(row.splitn(3, '|').map(str::to_owned));
            let [id, owner, query] = <[String; 3]>::try_from(fields).unwrap();
            self.0.insert(id.clone(), owner);
            queries.push((id, query));
        }
        queries
    }

    /// Returns the tokens that each object has now.
    pub async fn read_stored(&mut self, admin: &mut LocalSession) -> BTreeMap<String, Tokens> {
        let mut stored = BTreeMap::new();
        for (id, query) in self.update(admin).await {
            stored.insert(id, tokens_in(&rows(admin, &query).await.expect(&query).join(",")));
        }
        stored
    }

    /// Returns the tokens that the past may show to `user`: those that it has got both then and today, and those that
    /// were stored in an object whose last owner it is today, or can become.
    pub async fn allowed(&self, admin: &mut LocalSession, user: &str, [then, today]: [&Moment; 2]) -> Tokens {
        let own_roles = format!("select oid from pg_roles where pg_has_role('{user}', oid, 'member')");
        let own_roles = rows(admin, &own_roles).await.unwrap();
        let owned = then.stored.iter().filter(|(id, _)| own_roles.contains(&self.0[*id]));

        let mut allowed = &all_of(&then.seen[user]) & &all_of(&today.seen[user]);
        allowed.extend(owned.flat_map(|(_, tokens)| tokens.iter().cloned()));
        allowed
    }
}
