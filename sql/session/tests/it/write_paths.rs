//! Tests every kind of constraint against every way of writing a row.
//!
//! For each combination, a bad value is refused and leaves nothing behind, a good value is stored, and
//! `flaredb.check_table` finds no fault. Trace events with the field `write_path` prove that the statement took the
//! intended path. Each way must also record its changes if the table is published.

use std::{collections::BTreeSet, fmt::Debug, sync::Arc};

use catalog::error::SqlResult;
use parking_lot::Mutex;
use session::SqlNode;
use session::{LocalSession, Step};
use tracing::{Event, Metadata, Subscriber, field::Field, span};

use super::{
    recording::Observation,
    support::{connect, local, node, rows},
};

/// An insert of this many rows into a table that never had a row becomes a bulk load.
const MANY: usize = 10_001;

/// How a constraint is checked. This determines which ways of writing rows are available for its table.
#[derive(Clone, Copy, PartialEq)]
enum Class {
    /// Each row is checked as it is written.
    Row,
    /// The constraint is checked at the end of the statement or later, as a foreign key is. This rules out bulk loads.
    Linked,
    /// Only the executor can compute or check the values (generated columns, domains). So INSERT cannot use the fast
    /// path, and COPY runs as an INSERT.
    Computed,
}

/// A test case: (definition of a table `t (id, v)`, type of `v`, a value that violates the constraint, expected
/// SQLSTATE, kind of constraint). The violating value goes into the last row. The first row always has `v = 1`.
type Constraint = (&'static str, &'static str, Option<&'static str>, &'static str, Class);

#[rustfmt::skip]
const CONSTRAINTS: [Constraint; 21] = [
    ("t (id int PRIMARY KEY, v int NOT NULL)", "int", None, "23502", Class::Row),
    ("t (id int PRIMARY KEY, v int CHECK (v > 0))", "int", Some("0"), "23514", Class::Row),
    ("t (id int UNIQUE, v int PRIMARY KEY)", "int", Some("1"), "23505", Class::Row),
    ("t (id int PRIMARY KEY, v int UNIQUE)", "int", Some("1"), "23505", Class::Row),
    ("t (id int PRIMARY KEY, v int); CREATE UNIQUE INDEX ON t (abs(v)) WHERE id < 3 OR v < 0", "int", Some("-1"), "23505", Class::Row),
    ("whole (id int, v int) PARTITION BY RANGE (v); CREATE TABLE t PARTITION OF whole (PRIMARY KEY (id)) FOR VALUES FROM (1) TO (MAXVALUE)", "int", Some("0"), "23514", Class::Row),
    ("t (id int PRIMARY KEY, v int UNIQUE DEFERRABLE)", "int", Some("1"), "23505", Class::Linked),
    ("t (id int PRIMARY KEY, v int UNIQUE INITIALLY DEFERRED)", "int", Some("1"), "23505", Class::Linked),
    ("t (id int PRIMARY KEY, v int, EXCLUDE (v WITH =))", "int", Some("1"), "23P01", Class::Linked),
    ("t (id int PRIMARY KEY, v int, EXCLUDE USING gist (int4range(v, 2 * v) WITH &&) WHERE (v > 0))", "int", Some("1"), "23P01", Class::Linked),
    ("t (id int PRIMARY KEY, v int, EXCLUDE USING hash (abs(v) WITH =) INITIALLY DEFERRED)", "int", Some("-1"), "23P01", Class::Linked),
    ("t (id int PRIMARY KEY, v int REFERENCES parent)", "int", Some("0"), "23503", Class::Linked),
    ("t (id int PRIMARY KEY, v int REFERENCES parent INITIALLY DEFERRED)", "int", Some("0"), "23503", Class::Linked),
    ("t (id int PRIMARY KEY, v int REFERENCES t)", "int", Some("0"), "23503", Class::Linked),
    ("t (id int PRIMARY KEY, v int, FOREIGN KEY (id, v) REFERENCES parent (id, twin) MATCH FULL)", "int", None, "23503", Class::Linked),
    ("t (id int PRIMARY KEY, v int, g int GENERATED ALWAYS AS (v + 0) STORED REFERENCES parent)", "int", Some("0"), "23503", Class::Computed),
    ("t (id int PRIMARY KEY, v int, g int GENERATED ALWAYS AS (abs(v)) STORED UNIQUE DEFERRABLE)", "int", Some("-1"), "23505", Class::Computed),
    ("t (id int PRIMARY KEY, v positive)", "positive", Some("0"), "23514", Class::Computed),
    ("t (id int PRIMARY KEY, v required)", "required", None, "23502", Class::Computed),
    ("t (id int PRIMARY KEY, v boxed)", "boxed", Some("(0)"), "23514", Class::Computed),
    ("t (id int PRIMARY KEY, v positive[])", "positive[]", Some("{0}"), "23514", Class::Computed),
];

const SETUP: &str =
    "CREATE TABLE parent (id int PRIMARY KEY, twin int, UNIQUE (id, twin)); INSERT INTO parent VALUES (1, 1), (2, 2);
    CREATE ROLE guest";

/// Guards the process-wide type cache. [`create_types`] takes the write lock, because the cache may lack some of the
/// types while they are being created. Tests hold the read lock while they use the types.
static TYPES: tokio::sync::RwLock<()> = tokio::sync::RwLock::const_new(());

/// Creates the types that the tests use. The type cache is keyed by id and shared by all test clusters in the process,
/// so every test that needs types must create the same ones first.
pub async fn create_types(session: &mut LocalSession) {
    let create = "CREATE DOMAIN positive AS int CHECK (VALUE > 0); CREATE DOMAIN required AS int NOT NULL;
        CREATE TYPE boxed AS (n positive)";
    let _alone = TYPES.write().await;
    rows(session, create).await.expect("the types");
}

/// A way of writing rows. In its statements, `$V` is the last row's value as a literal, `$FIRST` the value of row 1,
/// `$T` their type, and `$N` the last id.
#[derive(Clone, Copy)]
struct WritePath {
    /// The code path that the statements should take, as named in the trace field `write_path`.
    path: &'static str,
    /// The table's row count before and after the statements. A COPY is sent the rows that make up the difference.
    rows: (usize, usize),
    /// Messages of the simple protocol, with ` / ` between them.
    statements: &'static str,
}

fn literal(value: Option<&str>) -> String {
    value.map_or("NULL".to_owned(), |value| format!("'{value}'"))
}

fn good_value(type_name: &str, id: usize) -> String {
    match type_name {
        "boxed" => format!("({id})"),
        "positive[]" => format!("{{{id}}}"),
        _ => id.to_string(),
    }
}

impl WritePath {
    /// Runs this write path's statements with `value` in the last row, and then rolls back any open transaction.
    async fn write(self, session: &mut LocalSession, type_name: &str, value: Option<&str>) -> SqlResult<()> {
        let (before, last) = self.rows;
        let mut data = String::from_iter((before + 1..last).map(|id| format!("{id}\t{}\n", good_value(type_name, id))));
        data += &format!("{last}\t{}\n", value.unwrap_or("\\N"));
        let text = self.statements.replace("$V", &literal(value)).replace("$T", type_name);
        let text = text.replace("$FIRST", &literal(Some(&good_value(type_name, 1)))).replace("$N", &last.to_string());

        let written = async {
            for statement in text.split(" / ") {
                session.simple(statement).await?;
                while let Some(step) = session.next().await? {
                    if matches!(step, Step::CopyIn(_)) {
                        session.copy_data(data.clone().into()).await?;
                        session.copy_done().await?;
                    }
                }
            }
            Ok(())
        };
        let written = written.await;

        for statement in ["ROLLBACK", "RESET ROLE", "RESET ALL"] {
            rows(session, statement).await.expect(statement);
        }
        written
    }

    /// Returns the name of the code path that the statements should take on a table with this constraint. Returns
    /// `None` if they do not apply to such a table.
    fn path_for(self, (table, .., class): Constraint) -> Option<&'static str> {
        let is_generated = table.contains("GENERATED");
        Some(match (self.path, class) {
            (_, Class::Linked | Class::Computed) if self.rows.1 == MANY => return None,
            ("rewrite", _) if is_generated || table.contains("PARTITION") => return None,
            ("key plan" | "copy" | "bulk load", Class::Computed) => "executor",
            (path, _) => path,
        })
    }

    async fn prepare(self, session: &mut LocalSession, (table, type_name, ..): Constraint) {
        // A column that a view reads cannot change its type.
        let columns = if self.path == "rewrite" { "id" } else { "id, v" };
        let create = format!(
            "DROP TABLE IF EXISTS t, whole CASCADE; CREATE TABLE {table}; CREATE VIEW through AS SELECT {columns} FROM t"
        );
        rows(session, &create).await.expect(table);
        for id in 1..=self.rows.0 {
            rows(session, &format!("INSERT INTO t VALUES ({id}, '{}')", good_value(type_name, id))).await.expect(table);
        }
    }

    /// Tests this way of writing against one constraint, and returns the faults found.
    async fn faults(self, session: &mut LocalSession, constraint: Constraint, paths: &PathLog) -> Vec<String> {
        let (table, type_name, bad, state, _) = constraint;
        let mut faults = Vec::new();
        let Some(path) = self.path_for(constraint) else { return faults };
        self.prepare(session, constraint).await;

        // PostgreSQL also fails with 0A000 here: "invalid ON UPDATE specification".
        let state = if table.contains("PARTITION") && self.statements.contains("DO UPDATE") { "0A000" } else { state };
        let before = contents(session).await;
        match self.write(session, type_name, bad).await {
            Err(error) if error.sqlstate.0 == state && contents(session).await == before => {}
            other => return vec![format!("{table}: {bad:?} gave {other:?}")],
        }

        paths.0.lock().clear();
        let written = self.write(session, type_name, Some(&good_value(type_name, self.rows.1))).await;
        let taken_paths = std::mem::take(&mut *paths.0.lock());
        let count = contents(session).await.len();
        let table_faults = rows(session, "SELECT * FROM flaredb.check_table('t')").await.expect("the check runs");
        if written.is_err()
            || count != self.rows.1
            || !taken_paths.contains(&format!("{path:?}"))
            || !table_faults.is_empty()
        {
            faults.push(format!(
                "{table}: a good value gave {written:?} and {count} rows by {taken_paths:?}; {table_faults:?}"
            ));
        }
        faults
    }

    /// Returns a fault unless the recorded changes of a published table lead from its old rows to its new ones.
    async fn recording_fault(self, local: &kv::local::LocalKv, node: &Arc<SqlNode>) -> Option<String> {
        let session = &mut connect(node);
        self.prepare(session, CONSTRAINTS[0]).await;
        rows(session, "CREATE PUBLICATION of_t FOR TABLE t").await.expect("the publication");
        let all = "SELECT id || ',' || v FROM t";
        let mut replica = BTreeSet::from_iter(rows(session, all).await.expect(all).concat());

        let observation = Observation::begin(local, node).await;
        self.write(session, "int", Some(if self.path == "rewrite" { "2" } else { "-1" })).await.expect("a good value");
        let changes = observation.changes().await;

        let mut is_applicable = true;
        for word in changes.iter().flat_map(|change| change.split(' ')) {
            match word.split_at(1) {
                ("+", row) => is_applicable &= replica.insert(row.to_owned()),
                ("-", row) => is_applicable &= replica.remove(row),
                _ if word == "truncate" => replica.clear(),
                _ => {}
            }
        }

        let is_equal = replica == BTreeSet::from_iter(rows(session, all).await.expect(all).concat());
        (!is_applicable || !is_equal).then(|| format!("the recorded changes end with {:?}", changes.last()))
    }

    async fn test(self) {
        let paths = PathLog::default();
        let local = local();
        let _subscribed = tracing::subscriber::set_default(paths.clone());
        let node = node(&local).await;
        let mut session = connect(&node);
        create_types(&mut session).await;
        rows(&mut session, SETUP).await.expect("the parent");

        let mut faults = Vec::new();
        for constraint in CONSTRAINTS {
            let _types = if constraint.1 == "int" { None } else { Some(TYPES.read().await) };
            faults.extend(self.faults(&mut session, constraint, &paths).await);
        }
        faults.extend(Box::pin(self.recording_fault(&local, &node)).await);

        self.prepare(&mut session, CONSTRAINTS[0]).await;
        let policy = "GRANT ALL ON t, through, parent TO guest; ALTER VIEW through SET (security_invoker = on);
            ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY small ON t USING (true) WITH CHECK (v < 2); SET ROLE guest";
        for (restriction, state) in [
            ("SET default_transaction_read_only = on", "25006"),
            ("GRANT SELECT, TRUNCATE ON t, through, parent TO guest; SET ROLE guest", "42501"),
            (policy, if self.statements.contains("COPY") { "0A000" } else { "42501" }),
        ] {
            rows(&mut session, restriction).await.expect(restriction);
            match self.write(&mut session, "int", Some("2")).await {
                Err(error) if error.sqlstate.0 == state => {}
                other => faults.push(format!("{restriction}: {other:?}")),
            }
        }
        assert!(faults.is_empty(), "{}\n{}", self.statements, faults.join("\n"));
    }
}

async fn contents(session: &mut LocalSession) -> Vec<Vec<String>> {
    rows(session, "SELECT v::text FROM t WHERE id > 0 ORDER BY id").await.expect("the rows")
}

/// The values of the field `write_path` in the trace events of this thread.
#[derive(Clone, Default)]
struct PathLog(Arc<Mutex<BTreeSet<String>>>);

impl Subscriber for PathLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.fields().field("write_path").is_some()
    }
    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, value: &dyn Debug| _ = self.0.lock().insert(format!("{value:?}")));
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

macro_rules! ways {
    ($($name:ident: $path:literal, $rows:expr, $statements:literal;)*) => {$(
        #[tokio::test]
        async fn $name() {
            Box::pin(WritePath { path: $path, rows: $rows, statements: $statements }.test()).await;
        }
    )*};
}

ways! {
    insert_by_key: "key plan", (1, 2), "INSERT INTO t (id, v) VALUES (2, $V)";
    insert_by_key_in_a_block: "key plan", (1, 2), "BEGIN / INSERT INTO t (id, v) VALUES (2, $V) / COMMIT";
    insert_after_truncate: "key plan", (0, 2), "BEGIN / TRUNCATE t / INSERT INTO t (id, v) VALUES (1, $FIRST), (2, $V) / COMMIT";
    update_by_key: "key plan", (2, 2), "UPDATE t SET v = $V WHERE id = 2";
    insert_of_a_query: "executor", (1, 2), "INSERT INTO t SELECT id, $V::text::$T FROM parent WHERE twin = 2";
    update_with_a_join: "executor", (2, 2), "UPDATE t SET v = $V FROM parent WHERE t.id = twin AND parent.id = 2";
    upsert_that_inserts: "executor", (1, 2), "INSERT INTO t VALUES (2, $V) ON CONFLICT (id) DO NOTHING";
    upsert_that_updates: "executor", (2, 2), "INSERT INTO t VALUES (2, $FIRST) ON CONFLICT (id) DO UPDATE SET v = $V";
    merge_that_inserts: "executor", (1, 2), "MERGE INTO t USING parent ON t.id = twin WHEN NOT MATCHED THEN INSERT VALUES (2, $V)";
    merge_that_updates: "executor", (2, 2), "MERGE INTO t USING parent ON t.id = twin WHEN MATCHED AND twin = 2 THEN UPDATE SET v = $V";
    insert_in_with: "executor", (1, 2), "WITH new AS (INSERT INTO t VALUES (2, $V)) SELECT";
    update_of_a_view: "executor", (2, 2), "UPDATE through SET v = $V WHERE id = 2";
    insert_in_a_function: "executor", (1, 2), "DO $$ DECLARE new $T := $V::text::$T; BEGIN INSERT INTO t VALUES (2, new); END $$";
    insert_over_columns: "executor", (1, 2),
        "SET flaredb.columnar = 'force' / INSERT INTO t SELECT id, (CASE id WHEN 2 THEN $V END)::$T FROM parent WHERE twin = 2";
    update_over_columns: "executor", (2, 2), "SET flaredb.columnar = 'force' / UPDATE t SET v = $V WHERE abs(id) = 2";
    returning_over_columns: "executor", (2, 2), "SET flaredb.columnar = 'force' / UPDATE t SET v = $V WHERE abs(id) = 2 RETURNING id";
    copy: "copy", (1, 2), "COPY t (id, v) FROM STDIN";
    copy_in_a_block: "copy", (1, 2), "BEGIN / COPY t (id, v) FROM STDIN / COMMIT";
    copy_with_a_condition: "executor", (1, 2), "COPY t (id, v) FROM STDIN WHERE id > 0";
    copy_after_truncate: "bulk load", (0, 2), "BEGIN / TRUNCATE t / COPY t (id, v) FROM STDIN / COMMIT";
    copy_after_truncate_and_insert: "copy", (1, 2),
        "BEGIN / TRUNCATE t / INSERT INTO t VALUES (1, $FIRST) / COPY t (id, v) FROM STDIN / COMMIT";
    staged_copy: "bulk load", (0, MANY), "COPY t (id, v) FROM STDIN";
    staged_insert: "bulk load", (0, MANY), "INSERT INTO t SELECT n, CASE n WHEN $N THEN $V ELSE n END FROM generate_series(1, $N) n";
    rewrite_beside_writers: "rewrite", (2, 2), "ALTER TABLE t ALTER v TYPE $T USING (CASE id WHEN 2 THEN $V ELSE v::text END)::$T";
    rewrite_in_a_block: "rewrite", (2, 2),
        "BEGIN / ALTER TABLE t ALTER v TYPE $T USING (CASE id WHEN 2 THEN $V ELSE v::text END)::$T / COMMIT";
}
