//! Compatibility test for the driver sqlx: its migrator, binary values, and the queries that its macros send. The first
//! argument is the server's port.

use clients::{run, url};
use serde_json::{Value, json};
use sqlx::migrate::{Migration, MigrationType, Migrator};
use sqlx::postgres::{PgAdvisoryLock, PgListener, PgTypeKind};
use sqlx::{Column, Connection, Executor, PgConnection, Row, SqlSafeStr, Statement, query};

/// Defines a named test step, which runs on its own new connection.
macro_rules! step {
    ($name:literal, |$c:ident| $body:block) => {
        ($name, || {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
                let mut $c = PgConnection::connect(&url()).await?;
                $body
                Ok($c.close().await?)
            })
        })
    };
}

fn migrator(count: usize) -> Migrator {
    let all = [
        (1, MigrationType::ReversibleUp, include_str!("../../migrations/1_first/up.sql")),
        (1, MigrationType::ReversibleDown, include_str!("../../migrations/1_first/down.sql")),
        (2, MigrationType::ReversibleUp, include_str!("../../migrations/2_second/up.sql")),
        (2, MigrationType::ReversibleDown, include_str!("../../migrations/2_second/down.sql")),
    ];
    let all = all.map(|(version, kind, sql)| Migration::new(version, "".into(), kind, sql.into_sql_str(), false));
    Migrator::with_migrations(all[..2 * count].to_vec())
}

async fn error_sqlstate(c: &mut PgConnection, sql: &'static str) -> String {
    query(sql).execute(c).await.unwrap_err().as_database_error().unwrap().code().unwrap().into()
}

fn main() {
    run(&[
        step!("migrate", |c| {
            migrator(1).run(&mut c).await?;
            migrator(1).run(&mut c).await?;
        }),
        step!("insert from arrays", |c| {
            let insert = query("INSERT INTO author (name, age) SELECT * FROM unnest($1, $2)");
            assert_eq!(insert.bind(["Ada", "Eve"]).bind([Some(36), None]).execute(&mut c).await?.rows_affected(), 2);
        }),
        step!("copy", |c| {
            let mut copy = c.copy_in_raw("COPY book (author_id, title) FROM STDIN (FORMAT csv)").await?;
            copy.send(&b"1,A\n1,B\n"[..]).await?;
            assert_eq!(copy.finish().await?, 2);
        }),
        step!("describe, as query! does", |c| {
            let found = c.describe("SELECT name, age, id + 1 FROM author WHERE id = $1".into_sql_str()).await?;
            assert_eq!(found.nullable, [Some(false), Some(true), None]);
            assert_eq!(found.parameters().unwrap().unwrap_left()[0].to_string(), "INT4");
        }),
        step!("describe an outer join", |c| {
            let sql = "SELECT title, name FROM book LEFT JOIN author ON author.id = author_id";
            assert_eq!(c.describe(sql.into_sql_str()).await?.nullable, [Some(false), Some(true)]);
        }),
        step!("enums and composites", |c| {
            let found = c.prepare("SELECT kind, NULL::place FROM book".into_sql_str()).await?;
            assert!(matches!(found.column(0).type_info().kind(), PgTypeKind::Enum(all) if **all == ["prose", "verse"]));
            assert!(matches!(found.column(1).type_info().kind(), PgTypeKind::Composite(all) if all[1].0 == "side"));
        }),
        step!("relations as records", |c| {
            let sql = "SELECT array_agg((b.id, title) ORDER BY title) FROM author a JOIN book b ON a.id = author_id";
            let books: Vec<(i32, String)> = query(sql).fetch_one(&mut c).await?.get(0);
            assert_eq!(books, [(1, "A".into()), (2, "B".into())]);
        }),
        step!("upsert", |c| {
            let sql = "INSERT INTO author AS a (name) VALUES ($1) ON CONFLICT (name) DO UPDATE SET age = a.age + 1 RETURNING age";
            assert_eq!(query(sql).bind("Ada").fetch_one(&mut c).await?.get::<i32, _>(0), 37);
        }),
        step!("json", |c| {
            let update = query("UPDATE book SET facts = facts || $1 WHERE id = 1 RETURNING facts -> $2");
            assert_eq!(
                update.bind(json!({"n": [3]})).bind("n").fetch_one(&mut c).await?.get::<Value, _>(0),
                json!([3])
            );
        }),
        step!("arrays", |c| {
            let update = query("UPDATE book SET tags = $1 WHERE id = ANY($2) RETURNING tags");
            assert_eq!(update.bind(["x y"]).bind([1i64]).fetch_one(&mut c).await?.get::<Vec<String>, _>(0), ["x y"]);
        }),
        step!("savepoints", |c| {
            let mut outer = c.begin().await?;
            outer.execute("INSERT INTO book (author_id, title) VALUES (2, 'C')").await?;
            let mut inner = outer.begin().await?;
            inner.execute("DELETE FROM author").await?;
            inner.rollback().await?;
            outer.commit().await?;
            assert_eq!(c.fetch_all("SELECT * FROM book").await?.len(), 3);
        }),
        step!("error codes", |c| {
            assert_eq!(error_sqlstate(&mut c, "UPDATE author SET name = 'Ada'").await, "23505");
            assert_eq!(error_sqlstate(&mut c, "UPDATE author SET age = 0").await, "23514");
            assert_eq!(error_sqlstate(&mut c, "UPDATE book SET author_id = 99").await, "23503");
        }),
        step!("listen", |c| {
            let mut listener = PgListener::connect(&url()).await?;
            listener.listen("news").await?;
            query("SELECT pg_notify('news', $1)").bind("hello").execute(&mut c).await?;
            let heard = tokio::time::timeout(std::time::Duration::from_secs(10), listener.recv()).await??;
            assert_eq!(heard.payload(), "hello");
        }),
        step!("advisory lock", |c| {
            let lock = PgAdvisoryLock::new("job");
            let guard = lock.acquire(&mut c).await?;
            assert!(lock.try_acquire(PgConnection::connect(&url()).await?).await?.is_right());
            guard.release_now().await?;
        }),
        step!("alter a filled table", |c| {
            migrator(2).run(&mut c).await?;
            assert_eq!(c.fetch_one("SELECT min(pages) FROM book").await?.get::<i32, _>(0), 8);
        }),
        step!("revert migrations", |c| {
            migrator(2).undo(&mut c, 0).await?;
            assert_eq!(error_sqlstate(&mut c, "SELECT * FROM book").await, "42P01");
        }),
    ]);
}
