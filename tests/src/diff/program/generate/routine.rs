//! Generates the functions and triggers of a test program. They record their calls in the table `log`, so that the
//! calls on both servers can be compared.

use super::{Effect, Feature, Generator, Relation, RelationKind, Tree};

impl Generator {
    /// Generates the end of a CREATE FUNCTION: a randomly chosen language, and a body that returns the expression
    /// `result`.
    pub(super) fn function_body(&self, result: impl Into<Tree>) -> Tree {
        let result: Tree = result.into();
        choose!(self;
            1 => sql!("LANGUAGE sql AS $$SELECT {}$$", result),
            1 => sql!("RETURN {}", result),
            1 => sql!("LANGUAGE plpgsql AS $$BEGIN RETURN {}; END$$", result).with(Effect::PlPgSql),
        )
    }

    /// Adds the definitions of immutable functions and of types to the program. The functions are called with arguments
    /// that need an implicit cast. That lets the program later create an exactly matching overload, which takes over
    /// the calls.
    pub(super) fn add_immutable_functions(&mut self) {
        let has_functions = self.has_feature(Feature::PureFunctions);
        if has_functions {
            self.emit(sql!(
                "CREATE FUNCTION weight(bigint) RETURNS int IMMUTABLE {}",
                self.function_body("$1::int + 1")
            ));
            self.emit(sql!("CREATE FUNCTION norm(text) RETURNS text IMMUTABLE {}", self.function_body("lower($1)")));
        }

        if self.has_feature(Feature::Domains) {
            let value =
                if has_functions && self.chance(40) { sql!("weight(VALUE)").or("VALUE") } else { sql!("VALUE") };
            self.emit(sql!(
                "CREATE DOMAIN amount AS int{} CHECK ({} BETWEEN 0 AND 50)",
                self.maybe(30, || " DEFAULT 3"),
                value
            ));
            self.emit(sql!("CREATE TYPE pair AS (a {}, b numeric(6, 2))", sql!("amount").or("int")));
            if has_functions {
                let result = self.pick(&["1, $1 / 7.0", "ROW(1, $1 / 7.0)::pair"]);
                self.emit(sql!("CREATE FUNCTION make_pair(int) RETURNS pair LANGUAGE sql AS $$SELECT {}$$", result));
            }
        }
    }

    pub(super) fn add_volatile_functions(&mut self) {
        let forms = ["LANGUAGE sql AS $${}; SELECT $1$$", "LANGUAGE plpgsql AS $$BEGIN {}; RETURN $1; END$$"];
        let body = sql!(self.pick(&forms), "INSERT INTO log VALUES ('note', $1)");
        self.emit(sql!("CREATE FUNCTION public.note(int) RETURNS int {}", body));
        self.emit("CREATE TABLE public.counter AS SELECT 0 AS n");
        self.emit("CREATE FUNCTION public.next_number() RETURNS int LANGUAGE sql AS 'UPDATE counter SET n = n + 1 RETURNING n'");
        let body = self.function_body(self.count_or_max_subquery(&self.pick_table()));
        let volatility = self.pick(&[sql!("STABLE"), sql!("VOLATILE")]);
        let function = sql!("CREATE FUNCTION public.peek() RETURNS int {} {}", volatility, body);
        self.emit(function.with(Effect::Defines("peek".into())));
        if self.chance(20) {
            let table = self.pick_table();
            let default = sql!("ALTER TABLE {} ALTER n SET DEFAULT note(2)", &table.name);
            self.emit(default.with(Effect::AttachesTo(table.table)));
        }
    }

    fn count_or_max_subquery(&self, relation: &Relation) -> Tree {
        let aggregate = self.pick(&["count(*)::int", "max(n) + 1"]);
        sql!("(SELECT {} FROM {})", aggregate, &relation.name).or("1")
    }

    pub(super) fn create_trigger(&mut self) {
        let target = self.pick_relation();
        let name = format!("trigger{}", self.next_serial());
        let is_row = self.chance(78);
        let is_instead = is_row && target.kind == RelationKind::View;
        let timing = if is_instead { "INSTEAD OF" } else { self.pick(&["BEFORE", "AFTER"]) };

        let mut events = Vec::from_iter(["INSERT", "UPDATE", "DELETE"].into_iter().filter(|_| self.chance(65)));
        if events.is_empty() {
            events.push(if is_instead { "UPDATE" } else { "UPDATE OF n, ref" });
        }

        let is_stable = is_row && timing == "BEFORE" && self.chance(6);
        let has_transition = !is_row && timing == "AFTER" && target.kind != RelationKind::View && self.chance(60);
        let mut referencing = String::new();
        let body = if has_transition {
            let (event, age) = self.pick(&[("INSERT", "NEW"), ("UPDATE", "NEW"), ("UPDATE", "OLD"), ("DELETE", "OLD")]);
            events = vec![event];
            referencing = format!(" REFERENCING {age} TABLE AS changes");
            sql!("INSERT INTO log SELECT TG_NAME, concat(count(*), ' ', sum(n)) FROM changes;")
        } else if is_stable {
            sql!("IF TG_OP = 'INSERT' THEN NEW.n := {}; END IF;", self.count_or_max_subquery(&target))
        } else {
            Tree::list(
                " ",
                0,
                (0..self.random_between(1, 2)).map(|_| self.trigger_action(&target, is_row, timing == "BEFORE")),
            )
        };

        let options = if is_stable { sql!(" STABLE").or("") } else { self.function_options() };
        let body =
            sql!("BEGIN {} IF TG_OP = 'DELETE' THEN RETURN OLD; END IF; RETURN NEW; END", body).with(Effect::PlPgSql);
        let function =
            sql!("CREATE FUNCTION public.{}() RETURNS trigger{} LANGUAGE plpgsql AS $${}$$", &name, options, body);
        self.emit(function.with(Effect::Defines(name.clone())));

        let row = [("DELETE", "NEW."), ("INSERT", "OLD.")].into_iter().find(|(event, _)| !events.contains(event));
        let level = match row {
            _ if !is_row => sql!("STATEMENT"),
            Some((_, row)) if !is_instead => sql!("ROW{}", self.maybe(30, || sql!(" WHEN ({})", self.predicate(row)))),
            _ => sql!("ROW"),
        };
        let is_deferred = is_row && timing == "AFTER" && self.chance(15);
        let (constraint, clause) =
            if is_deferred { ("CONSTRAINT ", " INITIALLY DEFERRED") } else { ("", &referencing[..]) };

        let events = Tree::list(" OR ", 1, events.into_iter().map(Tree::from));
        let head = sql!("CREATE {}TRIGGER {} {} {} ON {}{}", constraint, &name, timing, events, &target.name, clause);
        let trigger = sql!("{} FOR EACH {} EXECUTE FUNCTION {}()", head, level, &name);
        self.emit(trigger.with(Effect::AttachesTo(target.table)).with(Effect::Uses(name)));
    }

    /// Generates one statement of a trigger function. The statement never cancels or alters a change made by a foreign
    /// key action, because that would leave orphaned rows even in PostgreSQL.
    fn trigger_action(&self, target: &Relation, is_row: bool, is_before: bool) -> Tree {
        let log =
            |detail: Tree| sql!("INSERT INTO log VALUES (concat_ws(' ', TG_NAME, TG_OP, TG_TABLE_NAME), {});", detail);
        choose!(self;
            2 => log(sql!("NULL")),
            8 if is_row => log(sql!("concat(OLD, ' ', NEW)")),
            2 if !(is_row && is_before) => log(self.count_or_max_subquery(target)),
            1 => log(sql!(self.pick(&["current_user", "pg_trigger_depth()"])).or("NULL")),
            1 if is_row => sql!(
                "DECLARE r log; BEGIN SELECT TG_OP AS op, NEW.s AS s INTO r; INSERT INTO log {}; END;",
                self.pick(&["VALUES (r.*)", "SELECT r.*"]),
            ),
            1 if is_row => sql!("IF NEW.n > 3 AND {} THEN RAISE 'rejected'; END IF;", self.predicate("NEW.").or("true")),
            4 if is_row && is_before => sql!("IF TG_OP <> 'DELETE' THEN NEW.n := {}; END IF;", self.integer_expression("NEW.")),
            2 if is_row && is_before => sql!("IF TG_OP = 'INSERT' THEN NEW.n := {}; END IF;", self.count_or_max_subquery(target)),
            2 if is_row && is_before => sql!(
                "IF {}{} THEN RETURN NULL; END IF;",
                if self.has_feature(Feature::ForeignKeys) { "TG_OP = 'INSERT' AND " } else { "" }, self.predicate("NEW.").or("true"),
            ),
            // A trigger writes only to earlier tables, so triggers cannot fire each other endlessly.
            4 if is_row && target.table > 0 =>
                sql!("UPDATE t{} SET n = n + 1 WHERE id = coalesce(NEW.ref, OLD.ref);", target.table - 1)
                    .with(Effect::Writes(target.table - 1)),
        )
    }

    fn function_options(&self) -> Tree {
        let definer = self.maybe(self.percent_if_enabled(Feature::Roles, 35), || " SECURITY DEFINER");
        sql!(
            "{}{}",
            definer,
            self.maybe(self.percent_if_enabled(Feature::Namesakes, 20), || " SET search_path = public")
        )
    }

    pub(super) fn create_routine(&mut self) {
        let name = format!("routine{}", self.next_serial());
        let statements =
            || sql!("{}; SELECT {}", self.random_list("; ", 2, || self.write_statement()), self.sum_subquery());
        let body = self.with_parameter(|| {
            choose!(self;
                1 => sql!("LANGUAGE sql AS $${}$$", statements()),
                1 => sql!("BEGIN ATOMIC {}; END", statements()),
                3 => sql!("LANGUAGE plpgsql AS $${}$$", self.plpgsql_block("RETURN result; ")).with(Effect::PlPgSql),
            )
        });
        let function = sql!("CREATE FUNCTION public.{}(int) RETURNS int{} {}", &name, self.function_options(), body);
        self.emit(function.with(Effect::Defines(name.clone())));
        self.routines.push(name);
    }

    fn sum_subquery(&self) -> Tree {
        sql!("(SELECT sum(n)::int FROM {})", self.read_source(&self.pick_relation())).or("1")
    }

    /// A PL/pgSQL block that ends with `last`.
    pub(super) fn plpgsql_block(&self, last: &str) -> Tree {
        sql!("DECLARE result int; r record; BEGIN {} {}END", self.random_list(" ", 3, || self.block_statement()), last)
    }

    fn block_statement(&self) -> Tree {
        let relation = self.pick_relation();
        let locking = self.percent_if_enabled(Feature::Locking, 60);
        let ordered = || sql!("FROM {} x{}{}", self.read_source(&relation), self.filter(), self.total_order(&relation));
        choose!(self;
            5 => sql!("{}; GET DIAGNOSTICS result = ROW_COUNT;", self.write_statement()),
            1 => sql!("result := {};", self.sum_subquery()),
            2 => sql!("EXECUTE $q${}$q$ USING {};", self.write_statement(), self.likely_key()),
            2 => {
                let limit = if self.chance(70) { sql!(" LIMIT 1") } else { sql!("").with(Effect::FirstRowOnly).or(" LIMIT 1") };
                sql!("SELECT x.id INTO result {}{}{};", ordered(), limit, self.maybe(locking, || self.locking_clause(&relation)))
            },
            1 => sql!("FOR r IN SELECT x.id, x.n {} LIMIT 3 LOOP INSERT INTO log VALUES ('loop', r); {}; END LOOP;", ordered(), self.write_statement().or("NULL")),
            1 => sql!(
                "FOR r IN EXECUTE $q$SELECT x.id, x.n {}$q$ LOOP CONTINUE WHEN r.n IS NULL; \
                 CASE r.n % 3 WHEN 0, 1 THEN result := r.id; ELSE EXIT; END CASE; END LOOP;",
                ordered(),
            ),
            1 => sql!(
                "DECLARE c CURSOR FOR SELECT x.id, x.n {}; BEGIN OPEN c; {}; \
                 MOVE c; FETCH c INTO result; CLOSE c; END;",
                ordered(), self.write_statement().or("NULL"),
            ),
            1 => sql!("EXECUTE $q${}; SELECT {}$q$ INTO result USING {};", self.write_statement(), self.sum_subquery(), self.likely_key()),
            // The handler catches every error that a row can cause, because any of them may come first.
            3 => sql!(
                "BEGIN {}; {}EXCEPTION WHEN integrity_constraint_violation OR raise_exception OR cardinality_violation \
                 OR with_check_option_violation OR insufficient_privilege THEN result := -1; END;",
                self.random_list("; ", 2, || self.write_statement()), self.maybe(40, || "RAISE 'undo'; "),
            ),
        )
    }

    pub(super) fn routine_call(&self) -> Tree {
        let name = self.pick(&self.routines);
        let call = choose!(self;
            4 => sql!("SELECT {}({})", &name, self.likely_key()),
            1 => sql!("SELECT i, {}(i) FROM generate_series(1, 2) i", &name),
        );
        call.with(Effect::Uses(name))
    }
}
