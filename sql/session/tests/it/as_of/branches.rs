//! CREATE DATABASE with AS OF SYSTEM TIME.

mod properties;
mod room;

use std::sync::Arc;

use gateway::config::Startup;
use session::{LocalSession, SqlNode};

use super::{becomes, connect, local, node, play};

const SHOP: &str = "create table customers (id serial primary key, name text unique)
    create table orders (id int primary key, customer int references customers on delete cascade, note text)
    create index on orders (customer)
    insert into customers (name) select 'c' || n from generate_series(1, 3000) n
    insert into orders select n, n / 2 + 1, 'n' from generate_series(1, 5000) n";

fn connect_to(node: &Arc<SqlNode>, database: &str) -> LocalSession {
    let startup = Startup { user: "postgres".into(), database: database.into(), ..Startup::default() };
    node.connect_local(startup).expect("the session is let in")
}

#[tokio::test]
async fn neither_side_sees_the_changes_of_the_other() {
    let local = local();
    let node = node(&local).await;
    local.service.serve_gateway(node.gateway().clone());
    let mut parent = connect(&node);
    play(&local, &mut parent, SHOP).await;
    let branching = "mark
        delete from customers where id > 10
        create database b template postgres AS OF THEN
        create database c template b as of system time '-0s' => !55000
        create database c template postgres locale 'C' AS OF THEN => !0A000
        create database c template b AS OF THEN => !3D000
        create database c template postgres as of system time 1 => !72000
        truncate orders";
    play(&local, &mut parent, branching).await;

    let mut branch = connect_to(&node, "b");
    let changes = "select pg_relation_size('customers') > 0 => t
        insert into customers (name) values ('c2999') => !23505
        insert into customers (name) values ('new') returning id > 3000 => t
        insert into orders values (0, 2500, 'mine')
        delete from customers where id = 2000
        update orders set note = 'changed' where id = 77 returning customer => 39
        select pg_create_logical_replication_slot('s', 'pgoutput') => !55000";
    play(&local, &mut branch, changes).await;

    play(&local, &mut parent, "select count(*) from customers => 10\nalter system set flaredb.branch_fill_delay = 0")
        .await;
    becomes(&local, &mut parent, "select state from flaredb.jobs where branch = 'b'", "succeeded").await;
    let filled = "select count(*), count(*) filter (where note <> 'n') from orders => 4999|2
        select count(*) from customers => 3000
        create database c template b as of system time '-0s'";
    play(&local, &mut branch, filled).await;
}

#[tokio::test]
async fn a_dropped_database_comes_back_for_its_last_owner() {
    let local = local();
    let node = node(&local).await;
    let mut admin = connect(&node);
    play(&local, &mut admin, "create role ann createdb\ncreate role bob createdb\ncreate database shop owner ann")
        .await;

    let mut shop = connect_to(&node, "shop");
    play(&local, &mut shop, SHOP).await;
    play(&local, &mut shop, "grant select on customers, orders to bob").await;
    let then = local.client.timestamp().await.unwrap();
    play(&local, &mut shop, "revoke select on orders from bob").await;
    shop.close().await;

    let undrop = format!(
        "alter database shop owner to bob
        drop database shop
        select kind, owner, dropped_by from flaredb.dropped where name = 'shop' => database|bob|postgres
        set role ann
        create database shop template shop as of system time {then} => !42501
        set role bob
        create database shop template shop as of system time {then}"
    );
    play(&local, &mut admin, &undrop).await;

    let reading = "select count(*) from orders => 5000
        set role bob
        select count(*) from customers => 3000
        select count(*) from orders => !42501";
    play(&local, &mut connect_to(&node, "shop"), reading).await;
}
