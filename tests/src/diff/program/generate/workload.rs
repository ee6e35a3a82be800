//! Generates the main part of a test program, which runs after the schema has been created. It consists of episodes. In
//! each, either one session works alone, or the transactions of several sessions interleave.

use std::collections::VecDeque;

use super::{Effect, Feature, Generator, Tree};
use crate::diff::program::step::{Action, Isolation, Step};

/// The generator stops adding groups of statements (episodes) once the main part of the program has this many steps.
const WORKLOAD_STEPS: usize = 24;

/// The generator's model of a session's state.
#[derive(Default)]
struct SessionModel {
    name: char,
    /// For each prepared statement of the session, a program step that executes it.
    execute_steps: Vec<Step>,
    cursors: Vec<String>,
    in_block: bool,
}

impl Generator {
    pub(super) fn add_workload(&mut self, columnar: &str) {
        let count = if self.has_feature(Feature::Concurrency) { self.pick(&[2, 2, 3]) } else { self.pick(&[1, 1, 2]) };
        let mut sessions = Vec::from_iter(('a'..).take(count).map(|name| SessionModel { name, ..Default::default() }));
        for session in &mut sessions {
            if columnar != "auto" {
                self.steps.push(Step::simple(session.name, format!("SET flaredb.columnar = '{columnar}'")));
            }
            self.steps.extend(self.set_statement(false).map(|setting| Step::simple(session.name, setting)));
            if self.has_feature(Feature::PreparedStatements) {
                self.steps.extend(self.prepare(session));
            }
        }

        let end = self.steps.len() + WORKLOAD_STEPS;
        while self.steps.len() < end {
            self.focus_table = self.pick(&self.relations).table;
            sessions.rotate_left(self.random_between(0, count as u32) as usize);
            self.is_contended = self.chance(self.percent_if_enabled(Feature::Concurrency, 65));
            let episode = if self.is_contended {
                self.interleaving(&mut sessions)
            } else if self.chance(28) {
                self.transaction(&mut sessions[0], true)
            } else {
                self.operation(&mut sessions[0], true)
            };
            self.steps.extend(episode);
        }
    }

    /// Generates interleaved transactions. The first session begins a transaction and runs one statement. The remaining
    /// steps of all sessions then follow in a random interleaving.
    fn interleaving(&self, sessions: &mut [SessionModel]) -> Vec<Step> {
        let mut first = VecDeque::from(self.transaction(&mut sessions[0], false));
        let mut steps = Vec::from_iter(first.drain(..2));
        let last = if self.chance(75) { first.pop_back() } else { None };
        let mut queues = vec![first];
        for session in &mut sessions[1..] {
            let session_steps =
                if self.chance(45) { self.transaction(session, false) } else { self.operation(session, false) };
            queues.push(session_steps.into());
        }
        while queues.iter().any(|queue| !queue.is_empty()) {
            let at = self.pick_weighted(&Vec::from_iter(queues.iter().map(|queue| (queue.len(), true))));
            steps.extend(queues[at].pop_front());
        }
        steps.extend(last);
        steps
    }

    fn transaction(&self, session: &mut SessionModel, is_alone: bool) -> Vec<Step> {
        let level =
            choose!(self; 7 => Isolation::ReadCommitted, 2 => Isolation::RepeatableRead, 1 => Isolation::Serializable);
        let mut steps = vec![Step::control(session.name, Action::Begin(level))];
        if self.chance(4 + self.percent_if_enabled(Feature::Sequences, 10)) {
            steps.push(Step::simple(session.name, "SET TRANSACTION READ ONLY"));
        }

        session.in_block = true;
        for _ in 0..self.random_between(1, if is_alone { 4 } else { 3 }) {
            steps.extend(self.operation(session, is_alone));
        }
        for cursor in &std::mem::take(&mut session.cursors) {
            steps.push(Step::simple(session.name, self.fetch(cursor)));
        }

        session.in_block = false;
        steps.push(Step::control(session.name, if self.chance(85) { Action::Commit } else { Action::Rollback }));
        steps
    }

    /// Generates one statement, or a few that belong together. `is_alone` means that no other session has an open
    /// transaction.
    fn operation(&self, session: &mut SessionModel, is_alone: bool) -> Vec<Step> {
        let name = session.name;
        let in_block = session.in_block;
        let all = |trees: Vec<Tree>| Vec::from_iter(trees.into_iter().map(|tree| Step::simple(name, tree)));
        let one = |tree: Tree| all(vec![tree]);
        choose!(self;
            30 => one(self.statement()),
            20 if !is_alone => one(self.write_statement()),
            7 => one(self.set_statement(in_block).unwrap_or_else(|| self.statement())),
            5 if self.has_feature(Feature::Copy) => vec![self.copy(name, &self.pick_stored_relation())],
            5 if self.has_feature(Feature::Copy) && in_block && is_alone => {
                let table = self.pick_table();
                let truncate = sql!("TRUNCATE {} CASCADE", &table.name).with(Effect::Rewrites);
                vec![Step::simple(name, truncate), self.copy(name, &table)]
            },
            2 if self.has_feature(Feature::Routines) => one(sql!("DO $${}$$", self.plpgsql_block(""))),
            3 if self.has_feature(Feature::PreparedStatements) && !in_block => self.prepare(session),
            14 if !session.execute_steps.is_empty() => vec![self.execute(session)],
            9 if self.has_feature(Feature::Ddl) && is_alone => all(self.schema_change()),
            2 if self.has_feature(Feature::Ddl) => all(self.schema_change()),
            12 if self.has_feature(Feature::Namesakes) && is_alone =>
                all(self.shadowing_object().into_iter().map(|tree| tree.with(Effect::ChangesResolution)).collect()),
            9 if self.has_feature(Feature::Sequences) => all(Vec::from_iter((0..self.random_between(1, 2)).map(|_| self.sequence_statement()))),
            2 if self.has_feature(Feature::Locking) && in_block => one(self.explicit_lock()),
            1 if self.has_feature(Feature::ForeignKeys) && in_block =>
                one(sql!("SET CONSTRAINTS ALL {}", self.pick(&["DEFERRED", "IMMEDIATE"]))),
            14 if self.has_feature(Feature::Savepoints) && in_block => self.subtransaction(session, is_alone),
            18 if self.has_feature(Feature::Cursors) && in_block && session.cursors.is_empty() => one(self.declare(session)),
            9 if !session.cursors.is_empty() => one(self.fetch(&self.pick(&session.cursors))),
            4 if self.has_feature(Feature::Cursors) && in_block && is_alone => all(self.write_through_cursor()),
            2 => one(self.write_by_version()),
        )
    }

    fn subtransaction(&self, session: &mut SessionModel, is_alone: bool) -> Vec<Step> {
        let savepoint = format!("s{}", self.next_serial());
        let cursors = session.cursors.len();
        let mut steps = vec![Step::simple(session.name, sql!("SAVEPOINT {}", &savepoint))];
        for _ in 0..self.random_between(1, 2) {
            steps.extend(self.operation(session, is_alone));
        }
        session.cursors.truncate(cursors);
        let end =
            self.pick(&[sql!("ROLLBACK TO"), sql!("ROLLBACK TO"), sql!("RELEASE").with(Effect::ReleasesSavepoint)]);
        steps.push(Step::simple(session.name, sql!("{} {}", end, savepoint)));
        steps
    }

    /// Prepares a statement with the extended protocol or with PREPARE, and runs it once.
    fn prepare(&self, session: &mut SessionModel) -> Vec<Step> {
        let name = format!("p{}", self.next_serial());
        let tree = self.with_parameter(|| self.statement());
        let steps = if self.chance(50) {
            vec![Step { session: session.name, action: Action::Bind(1), tree }]
        } else {
            vec![
                Step::simple(
                    session.name,
                    sql!("PREPARE {} (int) AS {}", &name, tree).with(Effect::Defines(name.clone())),
                ),
                Step::simple(session.name, sql!("EXECUTE {} ({})", &name, self.likely_key()).with(Effect::Uses(name))),
            ]
        };
        session.execute_steps.extend(steps.last().cloned());
        steps
    }

    fn execute(&self, session: &SessionModel) -> Step {
        let mut step = self.pick(&session.execute_steps);
        if let Action::Bind(value) = &mut step.action {
            *value = self.random_between(1, 5) as i32;
        }
        step
    }

    fn declare(&self, session: &mut SessionModel) -> Tree {
        let name = format!("cursor{}", self.next_serial());
        let relation = self.pick_relation();
        session.cursors.push(name.clone());
        let query = sql!(
            "SELECT x.id, x.n, x.s FROM {} x{}{}",
            self.read_source(&relation),
            self.filter(),
            self.total_order(&relation)
        );
        sql!("DECLARE {} SCROLL CURSOR{} FOR {}", &name, self.maybe(20, || " WITH HOLD"), query)
            .with(Effect::Defines(name))
    }

    /// Generates statements that change one row with WHERE CURRENT OF.
    fn write_through_cursor(&self) -> Vec<Tree> {
        let name = format!("cursor{}", self.next_serial());
        let relation = self.pick_stored_relation();
        let query = sql!(
            "SELECT x.id FROM {} x{}{}",
            self.relation_name(&relation),
            self.filter(),
            self.total_order(&relation)
        );
        let write = choose!(self;
            2 => sql!("UPDATE {} x SET {}", self.relation_name(&relation), self.assignments("x.")),
            1 => sql!("DELETE FROM {} x", self.relation_name(&relation)),
        );

        vec![
            sql!("DECLARE {} CURSOR FOR {} FOR UPDATE OF x", &name, query).with(Effect::Defines(name.clone())),
            sql!("FETCH {}", &name).with(Effect::Uses(name.clone())),
            sql!("{} WHERE CURRENT OF {}", write, &name)
                .with(Effect::Writes(relation.table))
                .with(Effect::Uses(name.clone())),
            sql!("CLOSE {}", &name).with(Effect::Uses(name.clone())),
        ]
    }

    /// Generates an update that skips the rows which have got a new version since its snapshot.
    fn write_by_version(&self) -> Tree {
        let relation = self.pick_stored_relation();
        let seen = sql!("SELECT y.xmin FROM {} y WHERE y.id = x.id", self.relation_name(&relation));
        let rows = sql!("x.id = {} AND x.xmin IN ({})", self.likely_key(), seen);
        sql!("UPDATE {} x SET {} WHERE {}", self.relation_name(&relation), self.assignments("x."), rows)
            .with(Effect::Writes(relation.table))
    }

    fn fetch(&self, cursor: &str) -> Tree {
        let direction = self.pick(&["NEXT", "NEXT", "2", "ALL", "ALL", "PRIOR", "FIRST", "LAST"]);
        sql!("FETCH {} FROM {}", direction, cursor).with(Effect::Uses(cursor.to_owned()))
    }

    /// Generates a statement that uses the sequence. None of these statements can fail halfway. Sequences do not roll
    /// back, so such a failure could leave the two servers with different values.
    fn sequence_statement(&self) -> Tree {
        choose!(self;
            3 => sql!("SELECT nextval('seq')"),
            2 => self.select(sql!("nextval('seq')").or("1"), 0),
            1 => sql!("SELECT currval('seq')"),
            2 => sql!("SELECT setval('seq', {})", self.next_serial()),
            3 => sql!("SELECT last_value FROM seq"),
        )
    }

    fn explicit_lock(&self) -> Tree {
        let modes = ["ROW EXCLUSIVE", "SHARE", "EXCLUSIVE", "ACCESS EXCLUSIVE"];
        choose!(self;
            2 => sql!("LOCK TABLE {} IN {} MODE{}", self.name_with_only(&self.pick_relation()), self.pick(&modes), self.maybe(20, || " NOWAIT")),
            1 => sql!("SELECT pg_{}advisory_xact_lock{}(1)", self.pick(&["", "try_"]), self.pick(&["", "_shared"])),
        )
    }
}
