//! A branch has the owner, privileges, limits and settings of its template.

use gateway::config::Startup;
use session::LocalSession;

use super::{
    super::{connect, local, node, play, rows},
    connect_to,
};

const SHOP: &str = "create role app login createdb
    create role eve login
    create role clerk login
    create role ci login createdb
    create database shop owner app connection limit 50
    revoke all on database shop from public
    grant connect on database shop to clerk, eve
    comment on database shop is 'the shop'
    alter database shop set pgaudit.log = 'read'
    alter database shop set flaredb.max_database_size = '1GB'
    alter database shop set search_path = app, public
    alter role clerk in database shop set work_mem = '7MB'";

/// What is changed after the branch's time.
const LATER: &str = "revoke connect on database shop from eve
    alter database shop set default_transaction_isolation = serializable
    alter role app in database shop set search_path = public, sales";

/// Returns the owner, the privileges, the connection limit, the comment and the settings of a database.
async fn properties(session: &mut LocalSession, name: &str) -> Vec<String> {
    let own = format!(
        "select datdba::regrole::text, datacl::text, datconnlimit::text, shobj_description(oid, 'pg_database')
        from pg_database where datname = '{name}'"
    );
    let settings = format!(
        "select setrole::regrole::text, setconfig::text from pg_db_role_setting
        where setdatabase = (select oid from pg_database where datname = '{name}') order by 1"
    );
    [rows(session, &own).await.unwrap(), rows(session, &settings).await.unwrap()].concat()
}

#[tokio::test]
async fn a_rewound_database_keeps_the_properties_of_today() {
    let local = local();
    let node = node(&local).await;
    let mut admin = connect(&node);
    play(&local, &mut admin, SHOP).await;
    let then = local.client.timestamp().await.unwrap();
    play(&local, &mut admin, LATER).await;
    let before = properties(&mut admin, "shop").await;
    assert_eq!(before[0], "app|{app=CTc/app,clerk=c/app}|50|the shop");
    assert_eq!(before.len(), 4);

    let rewind = format!(
        "create database rewound template shop as of system time {then}
        alter database shop rename to shop_damaged
        alter database rewound rename to shop"
    );
    play(&local, &mut admin, &rewind).await;
    assert_eq!(properties(&mut admin, "shop").await, before);
    assert_eq!(properties(&mut admin, "shop_damaged").await, before);

    let login =
        |user: &str| node.connect_local(Startup { user: user.into(), database: "shop".into(), ..Startup::default() });
    assert_eq!(login("eve").err().map(|error| error.sqlstate.0), Some("42501"));
    let work = "show transaction_isolation => serializable
        show pgaudit.log => read
        create table public.x ()";
    play(&local, &mut login("app").unwrap(), work).await;

    // That time is in the past of the damaged database. Only its rewind can stand for it, not any other namesake.
    let again = format!(
        "create database twice template shop as of system time {then}
        drop database shop with (force)
        create database shop
        create database again template shop as of system time {then} => !55000
        create database again template shop_damaged as of system time {then}"
    );
    play(&local, &mut admin, &again).await;
}

#[tokio::test]
async fn a_dropped_database_comes_back_with_its_last_properties() {
    let local = local();
    let node = node(&local).await;
    let mut admin = connect(&node);
    play(&local, &mut admin, SHOP).await;
    let then = local.client.timestamp().await.unwrap();
    play(&local, &mut admin, LATER).await;
    let before = properties(&mut admin, "shop").await;

    let undrop = format!("create database shop template shop as of system time {then}");
    play(&local, &mut admin, &format!("drop database shop\n{undrop}")).await;
    assert_eq!(properties(&mut admin, "shop").await, before);

    // A role that is gone does not come back.
    play(&local, &mut admin, &format!("drop database shop\ndrop role clerk\n{undrop}")).await;
    let without_clerk = ["app|{app=CTc/app}|50|the shop", &before[1], &before[2]];
    assert_eq!(properties(&mut admin, "shop").await, without_clerk);

    play(&local, &mut admin, &format!("drop database shop\ndrop role app\n{undrop}")).await;
    assert_eq!(properties(&mut admin, "shop").await, ["postgres|{postgres=CTc/postgres}|50|the shop", &before[1]]);
}

#[tokio::test]
async fn a_branch_of_another_owner_is_as_closed_and_as_limited() {
    let local = local();
    let node = node(&local).await;
    let mut admin = connect(&node);
    play(&local, &mut admin, SHOP).await;
    let before = properties(&mut admin, "shop").await;

    let branching = "create database named template shop owner ci connection limit -1 as of system time '-0s'
        create database plain template shop
        grant app to ci with set false
        set role ci
        create database own template shop as of system time '-0s'
        alter database own reset pgaudit.log => !42501
        alter database own reset flaredb.max_database_size => !42501
        reset role";
    play(&local, &mut admin, branching).await;

    for (name, limit) in [("named", -1), ("own", 50)] {
        let branch = properties(&mut admin, name).await;
        assert_eq!(branch[0], format!("ci|{{ci=CTc/ci,clerk=c/ci,eve=c/ci}}|{limit}|the shop"));
        assert_eq!(branch[1..], before[1..]);
    }
    assert_eq!(properties(&mut admin, "plain").await, ["postgres|NULL|-1|NULL"]);

    play(&local, &mut connect_to(&node, "own"), "show search_path => app, public").await;
}
