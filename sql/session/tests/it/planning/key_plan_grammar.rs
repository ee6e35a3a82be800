//! A fuzzer that compares key plans with the executor. It mutates the tokens of statements that have a key plan, and
//! runs each result in a session with key plans and in one without. Columns, rows, errors and writes must agree.
//!
//! `FLAREDB_MUTANTS=100000` makes a long run.

use bytes::BytesMut;
use catalog::error::SqlResult;
use proptest::{
    prelude::*,
    strategy::ValueTree,
    test_runner::{RngAlgorithm, TestRng, TestRunner},
};
use session::{LocalSession, Step};

use crate::support::{connect, local, node, rows};

/// The number of mutated statements in a short run.
const MUTANTS: usize = 1000;

/// Some columns have the names of keywords, which mean something else without quotes.
const SETUP: &str = r#"CREATE TABLE t (id int PRIMARY KEY, s text UNIQUE, n int DEFAULT 7, b bool, "user" text, "default" int);
    INSERT INTO t VALUES (1, 'x', 10, true, 'u', 3), (2, 'y', NULL, false, 'v', 4);
    CREATE TABLE "only" (id int PRIMARY KEY, s text); INSERT INTO "only" VALUES (1, 'only');
    CREATE SCHEMA shadow; CREATE FUNCTION shadow.nextval(bool, bool) RETURNS int LANGUAGE sql AS 'SELECT 0'"#;

/// Key plans are off while a user's function may hide `nextval`.
const WITHOUT_KEY_PLANS: &str = "SET search_path = shadow, pg_catalog, public";

/// Statements that have a key plan, with a space between their tokens.
const SEEDS: [&str; 14] = [
    "SELECT * FROM t WHERE id = 1",
    "SELECT 1 , s AS a , t . n FROM public . t WHERE s = 'x' FOR UPDATE",
    "SELECT u . * , - n , n + 2 * id FROM t u WHERE id = 1 AND NOT b = false FOR KEY SHARE OF u NOWAIT",
    "SELECT id FROM t WHERE id BETWEEN 1 AND 2 ORDER BY id DESC LIMIT 1",
    "SELECT n IS NULL , n :: text AS a FROM t WHERE id IN ( 2 , 3 )",
    "SELECT CASE WHEN b THEN 1 ELSE - 2 END AS a , CAST ( n AS numeric ( 5 , 1 ) ) AS c FROM t WHERE id = 1",
    "SELECT now ( ) IS NOT NULL , current_date > '2000-01-01' FROM t WHERE id = 2 AND ( b OR n <> 1 OR s = $$y$$ )",
    "INSERT INTO t VALUES ( 3 , 'a' )",
    "INSERT INTO t AS u ( id , s , n ) VALUES ( 3 , E'a\\n' , DEFAULT ) , ( 4 , NULL , - 1 ) RETURNING u . id , n",
    "UPDATE t SET n = n + 1 WHERE id = 1",
    "UPDATE t AS u SET s = 'it''s' , n = DEFAULT WHERE s = 'y' AND id > 0 RETURNING *",
    "DELETE FROM t WHERE id = 1",
    "DELETE FROM t u WHERE u . id = 2 AND n IS NULL RETURNING s",
    "SELECT s FROM \"only\" WHERE id = 1",
];

/// Tokens to put in, from PostgreSQL's grammar and from other dialects.
const TOKENS: &str = r#"== = <> != <=> < >= + - * / % ^ || && ! ~ :: . , ( ) [ ] ? @a :a # 0 1 2 -1 1e 1e1 1. .5 0x1 1_0 1L 2147483648
    'x' '1' '' "s" "S" `s` N'x' X'1' B'1' U&'x' E'\x78' E'\q' r'x' /**/ /*+x*/ id s n b t u only public postgres user default
    current_user "current_date" true null unknown AS ALL DISTINCT TOP INTO FROM WHERE VALUE VALUES ROW SET TABLE IGNORE OR AND XOR
    NOT IS ISNULL NOTNULL IN BETWEEN SYMMETRIC DIV ASC DESC NULLS LAST LIMIT OFFSET FOR UPDATE SHARE OF NOWAIT RETURNING OUTPUT
    EXCEPT FINAL ORDINALITY WITH int int8 text double float char date bool string unsigned"#;

/// Statements that sqlparser accepts, and that PostgreSQL refuses or reads differently.
const LISTED: [&str; 22] = [
    "DELETE FROM t WHERE id == 1",
    "DELETE t WHERE id = 1",
    "INSERT t VALUES (3, 'a')",
    "INSERT INTO t (id, s) VALUE (3, 'a')",
    "INSERT INTO t BY NAME VALUES (3, 'a')",
    "INSERT INTO t (t.id) VALUES (3)",
    "INSERT INTO t VALUES (3) FETCH FIRST 0 ROWS ONLY",
    "INSERT INTO t (id, n) VALUES (3, 1) RETURNING * EXCEPT (n)",
    "SELECT 1e FROM t WHERE id = 1",
    "SELECT 0x7 / 2 FROM t WHERE id = 1",
    "SELECT -0o17 FROM t WHERE id = 1",
    "SELECT 0B11 FROM t WHERE id = 1",
    "SELECT user FROM t WHERE id = 1",
    "SELECT s FROM ONLY t WHERE id = 1",
    "SELECT s FROM elsewhere.public.t WHERE id = 1",
    "SELECT s FOR UPDATE FROM t WHERE id = 1",
    "SELECT n::double AS a FROM t WHERE id = 1",
    "SELECT -(2147483648) FROM t WHERE id = 1",
    "SELECT \"current_date\"() IS NULL FROM t WHERE id = 1",
    "SELECT now(DISTINCT) IS NULL FROM t WHERE id = 1",
    "SELECT s FROM t WITH ORDINALITY WHERE id = 1",
    "UPDATE t SET n = default + 1 WHERE id = 1",
];

/// Generates a seed with one or two tokens inserted, replaced, removed, swapped or joined.
fn mutant() -> impl Strategy<Value = String> {
    let token = prop::sample::select(Vec::from_iter(TOKENS.split_whitespace()));
    let edits = prop::collection::vec((0..7_usize, any::<prop::sample::Index>(), token), 1..3);
    (prop::sample::select(SEEDS.to_vec()), edits).prop_map(|(seed, edits)| {
        let mut tokens = Vec::from_iter(seed.split(' ').map(str::to_owned));
        for (kind, place, token) in edits {
            // The first keyword stays, so that the statement remains a query or a write.
            let at = 1 + place.index(tokens.len() - 2);
            match kind {
                0 | 1 => tokens.insert(at + kind, token.to_owned()),
                2 | 3 => tokens[at + kind - 2] = token.to_owned(),
                4 => _ = tokens.remove(at),
                5 => tokens.swap(at, at + 1),
                _ => {
                    let next = tokens.remove(at + 1);
                    tokens[at] += &next;
                }
            }
        }
        tokens.join(" ")
    })
}

/// Runs a statement, and returns its columns, rows and command tag.
async fn responses(session: &mut LocalSession, sql: &str) -> SqlResult<String> {
    session.simple(sql).await?;
    let mut out = String::new();
    while let Some(step) = session.next().await? {
        match step {
            Step::Fields(fields) => {
                out.extend(fields.iter().map(|field| format!("{} {:?} ", field.name, field.wire_type())))
            }
            Step::Rows(batch) => {
                let mut bytes = BytesMut::new();
                (0..batch.len()).try_for_each(|row| batch.encode_row(row, &[], &mut bytes))?;
                out += &bytes.escape_ascii().to_string();
            }
            other => out += &format!("{other:?}"),
        }
    }
    Ok(out)
}

/// Returns a statement's responses and the table's rows after it, or its SQLSTATE. Its writes are rolled back.
async fn outcome(session: &mut LocalSession, sql: &str) -> Result<[String; 2], String> {
    rows(session, "BEGIN").await.expect("a block");
    let outcome = match responses(session, sql).await {
        Ok(output) => {
            Ok([output, responses(session, "SELECT * FROM t WHERE id BETWEEN -9 AND 99").await.expect("the rows")])
        }
        Err(error) => Err(error.sqlstate.to_string()),
    };
    rows(session, "ROLLBACK").await.expect("the end of the block");
    outcome
}

async fn has_key_plan(session: &mut LocalSession, sql: &str) -> bool {
    rows(session, &format!("EXPLAIN {sql}")).await.is_ok_and(|plan| plan.concat().concat().contains("Key plan"))
}

#[tokio::test]
async fn key_plans_read_statements_as_the_executor_does() {
    let node = node(&local()).await;
    let by_key = &mut connect(&node);
    let general = &mut connect(&node);
    rows(by_key, SETUP).await.expect("the tables");
    rows(general, WITHOUT_KEY_PLANS).await.expect("the search path");

    for seed in SEEDS {
        assert!(has_key_plan(by_key, seed).await && !has_key_plan(general, seed).await, "{seed}");
    }

    let count = std::env::var("FLAREDB_MUTANTS").map_or(MUTANTS, |count| count.parse().expect("a number"));
    let mut runner = TestRunner::new_with_rng(Default::default(), TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let strategy = mutant();
    let mutants = (0..count).map(|_| strategy.new_tree(&mut runner).expect("a statement").current());

    let mut differences = Vec::new();
    let mut successes = 0;
    for sql in SEEDS.into_iter().chain(LISTED).map(str::to_owned).chain(mutants) {
        let expected = outcome(general, &sql).await;
        successes += usize::from(expected.is_ok());
        // The second run takes the plan from the cache, with parameters in place of the literals.
        for _ in 0..2 {
            let actual = outcome(by_key, &sql).await;
            // A statement that shows the time does not even agree with itself.
            if actual != expected && outcome(general, &sql).await == expected {
                differences.push(format!("{sql}\n  by key: {actual:?}\n  by the executor: {expected:?}"));
                break;
            }
        }
    }

    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n"));
    assert!(successes > count / 20, "only {successes} statements are valid");
}
