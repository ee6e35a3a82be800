//! Compatibility test for the ORM diesel: runs its migrations and query builder over libpq. The first argument is the
//! server's port.

use std::io::Write;

use clients::{run, url};
use diesel::pg::{Pg, PgRowByRowLoadingMode};
use diesel::prelude::*;
use diesel::result::{DatabaseErrorKind, Error};
use diesel::serialize::{self, IsNull, Output, ToSql};
use diesel::{delete, dsl, insert_into, update};
use diesel_migrations::{EmbeddedMigrations, MigrationHarness, embed_migrations};
use serde_json::{Value, json};

const MIGRATIONS: EmbeddedMigrations = embed_migrations!();

table! { author { id -> Int4, name -> Text, age -> Nullable<Int4> } }
table! {
    book { id -> Int4, author_id -> Int4, title -> Text, kind -> crate::Kind, facts -> Jsonb, tags -> Array<Text>, pages -> Int4 }
}
joinable!(book -> author (author_id));
allow_tables_to_appear_in_same_query!(author, book);

#[derive(diesel::sql_types::SqlType, diesel::query_builder::QueryId)]
#[diesel(postgres_type(name = "kind"))]
pub struct Kind;

#[derive(Debug, diesel::expression::AsExpression)]
#[diesel(sql_type = Kind)]
struct Verse;

impl ToSql<Kind, Pg> for Verse {
    fn to_sql(&self, out: &mut Output<Pg>) -> serialize::Result {
        out.write_all(b"verse")?;
        Ok(IsNull::No)
    }
}

/// Defines a named test step, which runs on its own new connection.
macro_rules! step {
    ($name:literal, |$c:ident| $body:block) => {
        ($name, || {
            let $c = &mut PgConnection::establish(&url())?;
            $body
            Ok(())
        })
    };
}

fn constraint_violation(result: QueryResult<usize>) -> (DatabaseErrorKind, String) {
    let Err(Error::DatabaseError(kind, about)) = result else { panic!("{result:?}") };
    (kind, about.constraint_name().unwrap_or_default().into())
}

#[dsl::auto_type]
fn ids() -> _ {
    book::table.select(book::id).order(book::id)
}

fn main() {
    run(&[
        step!("migrate", |c| {
            c.run_next_migration(MIGRATIONS)?;
            assert_eq!(c.applied_migrations()?.len(), 1);
        }),
        step!("insert", |c| {
            let rows = vec![(author::name.eq("Ada"), Some(author::age.eq(36))), (author::name.eq("Eve"), None)];
            assert_eq!(insert_into(author::table).values(rows).returning(author::id).get_results::<i32>(c)?, [1, 2]);
        }),
        step!("binary copy", |c| {
            let rows = Vec::from(["A", "B"].map(|title| (book::author_id.eq(1), book::title.eq(title))));
            assert_eq!(diesel::copy_from(book::table).from_insertable(rows).execute(c)?, 2);
        }),
        step!("join", |c| {
            let groups = author::table.left_join(book::table).group_by(author::id);
            let counts = groups.select((author::name, dsl::count(book::id.nullable()))).order(author::id);
            assert_eq!(counts.load::<(String, i64)>(c)?, [("Ada".into(), 2), ("Eve".into(), 0)]);
        }),
        step!("page, row by row", |c| {
            let rows = ids().limit(5).offset(1).load_iter::<i32, PgRowByRowLoadingMode>(c)?;
            assert_eq!(rows.collect::<QueryResult<Vec<_>>>()?, [2]);
        }),
        step!("upsert", |c| {
            let insert = insert_into(author::table).values(author::name.eq("Ada")).on_conflict(author::name);
            let older = insert.do_update().set(author::age.eq(author::age + 1)).returning(author::age);
            assert_eq!(older.get_result::<Option<i32>>(c)?, Some(37));
        }),
        step!("json", |c| {
            update(book::table.find(1)).set(book::facts.eq(book::facts.concat(json!({"n": [3]})))).execute(c)?;
            let found = book::table.filter(book::facts.has_key("n")).select(book::facts.retrieve_as_object("n"));
            assert_eq!(found.load::<Value>(c)?, [json!([3])]);
        }),
        step!("arrays", |c| {
            update(book::table.filter(book::id.eq_any([1, 9]))).set(book::tags.eq(vec!["x y", "z"])).execute(c)?;
            assert_eq!(ids().filter(book::tags.contains(vec!["x y"])).load::<i32>(c)?, [1]);
        }),
        step!("enums", |c| {
            update(book::table.find(2)).set(book::kind.eq(Verse)).execute(c)?;
            assert_eq!(ids().filter(book::kind.eq_any([Verse])).load::<i32>(c)?, [2]);
        }),
        step!("savepoints", |c| {
            c.build_transaction().serializable().run(|c| {
                let undone = c
                    .transaction::<(), _, _>(|c| delete(author::table).execute(c).and(Err(Error::RollbackTransaction)));
                assert_eq!(undone, Err(Error::RollbackTransaction));
                insert_into(book::table).values((book::author_id.eq(2), book::title.eq("C"))).execute(c)
            })?;
            assert_eq!(ids().load::<i32>(c)?, [1, 2, 3]);
        }),
        step!("row locks", |c| {
            c.begin_test_transaction()?;
            assert_eq!(ids().for_update().first::<i32>(c)?, 1);
            assert_eq!(ids().for_update().skip_locked().first::<i32>(&mut PgConnection::establish(&url())?)?, 2);
        }),
        step!("error codes", |c| {
            let twice = update(author::table).set(author::name.eq("Ada")).execute(c);
            assert_eq!(constraint_violation(twice), (DatabaseErrorKind::UniqueViolation, "author_name_key".into()));
            let orphan = update(book::table).set(book::author_id.eq(99)).execute(c);
            assert_eq!(
                constraint_violation(orphan),
                (DatabaseErrorKind::ForeignKeyViolation, "book_author_id_fkey".into())
            );
            let written = c.build_transaction().read_only().deferrable().run(|c| delete(book::table).execute(c));
            assert_eq!(constraint_violation(written).0, DatabaseErrorKind::ReadOnlyTransaction);
        }),
        step!("alter a filled table", |c| {
            c.run_pending_migrations(MIGRATIONS)?;
            assert_eq!(ids().filter(book::pages.eq(8)).load::<i32>(c)?, [1]);
        }),
        step!("revert migrations", |c| {
            c.revert_all_migrations(MIGRATIONS)?;
            assert!(c.applied_migrations()?.is_empty() && ids().load::<i32>(c).is_err());
        }),
    ]);
}
