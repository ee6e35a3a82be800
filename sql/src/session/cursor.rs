//! DECLARE, FETCH, MOVE, CLOSE: portals that statements name.
//!
//! A cursor is a portal like those of the extended protocol, in the same name space. FETCH's rows are the portal's next ones,
//! streamed like any result; `scroll` keeps what a cursor may go back over. A cursor ends with its transaction, unless it was declared WITH
//! HOLD: then COMMIT reads the rows that are left and keeps them for the session.
//!
//! The query sees what there was at DECLARE: its snapshot is taken then, and later writes of the same transaction are not its.

use std::{future::Future, pin::Pin, sync::Arc};

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, Format, PgType},
};
use pg::{Fetch, Motion};
use sqlparser::ast::{CloseCursor, Statement};

use super::{
    Session, Step,
    portal::{Hold, Portal, Prepared, Progress, Running, Source, Tag, check_count},
    scroll::CursorRows,
    step::{Field, RowBatch, RowShape},
};
use crate::{
    row_engine::{self, RowPlan},
    statement::{
        Command, DeclareStatement,
        identifier::{folded, relation_name},
    },
};

/// A statement's query runs inside of another statement: a type that does not hold itself.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = SqlResult<T>> + Send + 'a>>;

fn no_cursor(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}

impl Session {
    /// DECLARE.
    pub(super) fn declare<'a>(
        &'a mut self,
        (declare, text): (&'a DeclareStatement, &'a str),
        types: Vec<PgType>,
        params: Vec<Datum>,
    ) -> Boxed<'a, Running> {
        Box::pin(async move {
            let cursor = &declare.cursor;
            if !self.in_block() && !cursor.hold {
                let message = "DECLARE CURSOR can only be used in transaction blocks";
                return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
            }
            if self.portals.contains_key(&cursor.name) {
                let message = format!("cursor \"{}\" already exists", cursor.name);
                return Err(SqlError::new(SqlState::DUPLICATE_CURSOR, message));
            }
            check_count(self.portals.len(), "portals")?;
            let prepared = self.prepare_command(cursor.query.clone(), declare.query.clone(), types)?;
            prepared.plan.check_privileges()?;
            let prepared = Prepared { named: Some(self.named_now(text, true)), ..prepared };
            let mut portal = Portal::new(Arc::new(prepared), params);
            portal.rows = Some(Box::new(CursorRows::new(cursor.scroll)));
            portal.binary = cursor.binary;
            portal.hold = if cursor.hold { Hold::Wanted } else { Hold::No };
            portal.savepoints = self.transaction.savepoint_count();
            // The table locks must be as old as the cursor, or ROLLBACK TO would give them up under it.
            self.open(false)?;
            self.come_in(&mut portal, false).await?;
            // Rows that it locks are read when they are fetched.
            if !portal.plan.locks_rows() {
                let (reader, _) = self.reader().await?;
                let reader = reader.as_statement();
                reader.main().read_ts().await?;
                portal.reader = Some(Box::new(reader));
            }
            self.portals.insert(cursor.name.clone(), portal);
            Ok(Running::done("DECLARE CURSOR"))
        })
    }

    /// The result formats of a statement in a Query message: binary for FETCH from a BINARY cursor. Bind says formats of its own.
    pub(super) fn simple_formats(&self, command: &Command) -> Vec<Format> {
        let Command::Fetch(fetch) = command else { return Vec::new() };
        Vec::from_iter(self.portals.get(&fetch.name).filter(|cursor| cursor.binary).map(|_| Format::Binary))
    }

    /// The columns that FETCH and EXECUTE give; `None` for any other statement.
    pub(super) fn named_fields(&self, command: &Command) -> Option<Arc<[Field]>> {
        match command {
            Command::Fetch(fetch) if !fetch.moves => match self.portals.get(&fetch.name) {
                Some(portal) => portal.plan.fields.clone(),
                None => self.refcursor_plan(&fetch.name).ok()?.fields.map(Into::into),
            },
            Command::Sql(statement) => {
                let Statement::Execute { name: Some(name), .. } = &**statement else { return None };
                let name = relation_name(name).ok()?.name;
                self.statements.get(&name)?.plan.fields.clone()
            }
            _ => None,
        }
    }

    /// FETCH and MOVE: starts the cursor's query at its first use.
    pub(super) fn fetch_from<'a>(&'a mut self, fetch: &'a Fetch) -> Boxed<'a, Running> {
        Box::pin(async move {
            if !self.portals.contains_key(&fetch.name) {
                return self.fetch_refcursor(fetch);
            }
            let mut running = Running::with_tag(Tag::Fetch);
            // Rows further on are streamed.
            if let (Motion::By(count @ 1..), false) = (fetch.motion, fetch.moves) {
                let left = (count < i64::MAX).then_some(count.unsigned_abs());
                running.source = Source::Cursor { name: fetch.name.clone(), left };
                return Ok(running);
            }
            let mut cursor = self.portals.remove(&fetch.name).ok_or_else(|| no_cursor(&fetch.name))?;
            let rows = self.moved(&mut cursor, fetch.motion).await?;
            self.portals.insert(fetch.name.clone(), cursor);
            match fetch.moves {
                true => running.tag = Tag::Fixed(format!("MOVE {}", rows.iter().map(RowBatch::len).sum::<usize>())),
                false => running.ready = rows.into(),
            }
            Ok(running)
        })
    }

    fn refcursor_plan(&self, name: &str) -> SqlResult<RowPlan> {
        let statement = self.transaction.cursors.lock().statement(name)?;
        RowPlan::shown(Arc::unwrap_or_clone(statement), &self.snapshot(), "")
    }

    /// FETCH and MOVE of a cursor that a function has opened.
    fn fetch_refcursor(&self, fetch: &Fetch) -> SqlResult<Running> {
        let plan = self.refcursor_plan(&fetch.name)?;
        let rows = self.transaction.cursors.lock().fetch(&fetch.name, fetch.motion)?;
        if fetch.moves {
            return Ok(Running::done(format!("MOVE {}", rows.len())));
        }
        let types = plan.fields.iter().flatten().map(|field| field.column_type).collect();
        let shape = Arc::new(RowShape { types, settings: self.settings.format.clone() });
        Ok(super::run::few(shape, row_engine::shown(&plan, rows.len(), rows, &self.facts())?, Tag::Fetch))
    }

    /// Moves a cursor: the rows that it comes over, or the one that it was sent to.
    async fn moved(&mut self, cursor: &mut Portal, motion: Motion) -> SqlResult<Vec<RowBatch>> {
        let at = cursor.rows.as_ref().map_or(0, |rows| rows.at()) as i64;
        let row = match motion {
            Motion::By(count @ 1..) => return self.passed(cursor, (count < i64::MAX).then_some(count as u64)).await,
            Motion::By(count @ ..=-1) => {
                let mut rows = Vec::new();
                for row in (at.saturating_add(count).max(0)..at).rev() {
                    rows.extend(back_to(cursor, row as u64)?);
                }
                return Ok(rows);
            }
            Motion::By(_) => at,
            Motion::ToRelative(count) => at.saturating_add(count),
            Motion::To(row @ 0..) => row,
            Motion::To(from_end) => {
                self.passed(cursor, None).await?;
                let total = cursor.rows.as_ref().and_then(|rows| rows.total()).unwrap_or(0) as i64;
                total + 1 + from_end
            }
        };
        let at = cursor.rows.as_ref().map_or(0, |rows| rows.at()) as i64;
        if row > at {
            let before = (row - at - 1) as u64;
            if before > 0 {
                self.passed(cursor, Some(before)).await?;
            }
            return self.passed(cursor, Some(1)).await;
        }
        // Where nothing was read there is nothing to go back over.
        if row <= 0 && at == 0 {
            return Ok(Vec::new());
        }
        Ok(back_to(cursor, row.max(0) as u64)?.into_iter().collect())
    }

    /// Goes forward: the rows it comes over.
    async fn passed(&mut self, cursor: &mut Portal, mut left: Option<u64>) -> SqlResult<Vec<RowBatch>> {
        let mut rows = Vec::new();
        while let Some(batch) = self.next_rows(cursor, &mut left).await? {
            rows.push(batch);
        }
        Ok(rows)
    }

    /// Some more rows of a cursor; `None` when it has given as many as are `left`, or all.
    async fn next_rows(&mut self, cursor: &mut Portal, left: &mut Option<u64>) -> SqlResult<Option<RowBatch>> {
        if *left == Some(0) {
            return Ok(None);
        }
        loop {
            // Portals of the extended protocol go forward only.
            let rows = cursor.rows.get_or_insert_with(|| Box::new(CursorRows::new(Some(false))));
            if let Some(batch) = rows.next(*left) {
                if let Some(left) = left {
                    *left -= batch.len() as u64;
                }
                return Ok(Some(batch));
            }
            if rows.total().is_some() {
                return Ok(None);
            }
            self.read_cursor(cursor, *left).await?;
        }
    }

    /// Reads some rows of a cursor's query, `most` at most.
    async fn read_cursor(&mut self, cursor: &mut Portal, mut most: Option<u64>) -> SqlResult<()> {
        if matches!(cursor.progress, Progress::New) {
            self.open(false)?.reading = cursor.reader.take().map(|reader| *reader);
            let started = self.start(cursor, false).await;
            if let Some(open) = self.transaction.open() {
                open.reading = None;
            }
            cursor.progress = Progress::Running(Box::new(started?));
        }
        let step = self.advance(cursor, &mut most).await?;
        match (&mut cursor.rows, step) {
            (Some(rows), Some(Step::Rows(batch))) => rows.push(batch),
            (Some(rows), _) => {
                rows.end();
                Ok(())
            }
            (None, _) => Err(SqlError::internal("a cursor without rows")),
        }
    }

    /// More rows of a cursor into the FETCH that runs; its source is gone when there are no more for it.
    pub(super) fn advance_cursor<'a>(&'a mut self, portal: &'a mut Portal) -> Boxed<'a, ()> {
        Box::pin(async move {
            let Progress::Running(running) = &mut portal.progress else { return Ok(()) };
            let Source::Cursor { name, left } = &mut running.source else { return Ok(()) };
            let mut cursor = self.portals.remove(name).ok_or_else(|| no_cursor(name))?;
            let batch = self.next_rows(&mut cursor, left).await?;
            self.portals.insert(name.clone(), cursor);
            match batch {
                Some(batch) => running.ready.push_back(batch),
                None => running.source = Source::Nothing,
            }
            Ok(())
        })
    }

    /// CLOSE.
    pub(super) fn close_cursor(&mut self, cursor: &CloseCursor) -> SqlResult<Running> {
        match cursor {
            CloseCursor::All => {
                self.portals.clear();
                self.transaction.cursors.lock().close_since(0);
                Ok(Running::done("CLOSE CURSOR ALL"))
            }
            CloseCursor::Specific { name } => {
                let name = folded(name);
                if self.portals.remove(&name).is_none() {
                    self.transaction.cursors.lock().close(&name)?;
                }
                Ok(Running::done("CLOSE CURSOR"))
            }
        }
    }

    /// Portals and cursors end with the transaction that they were made in; those that were kept at the end of another one stay.
    pub(super) fn end_portals(&mut self) {
        self.portals.retain(|_, portal| portal.hold == Hold::Done);
    }

    /// Before SAVEPOINT: reads the cursors to their end that ROLLBACK TO would disturb. It gives up row locks, and moves the
    /// tables that this transaction has made.
    pub(super) fn materialize_cursors(&mut self) -> Boxed<'_, ()> {
        Box::pin(async move {
            let catalog = self.snapshot();
            let unpublished = self.open(false)?.pending.as_ref().map(|pending| pending.unpublished.clone());
            let unpublished = unpublished.unwrap_or_default();
            let is_affected = |(_, portal): &(&String, &Portal)| {
                portal.rows.is_some() && (portal.plan.locks_rows() || portal.still_reads(&unpublished, &catalog))
            };
            for name in Vec::from_iter(self.portals.iter().filter(is_affected).map(|(name, _)| name.clone())) {
                let Some(mut cursor) = self.portals.remove(&name) else { continue };
                while cursor.rows.as_ref().is_some_and(|rows| rows.total().is_none()) {
                    self.read_cursor(&mut cursor, None).await?;
                }
                self.portals.insert(name, cursor);
            }
            Ok(())
        })
    }

    /// The transaction is about to commit: reads what cursors WITH HOLD have not read, and ends the other portals. After an error it
    /// has been rolled back.
    pub(super) async fn hold_cursors(&mut self) -> SqlResult<()> {
        if self.transaction.check().is_err() {
            self.end_portals();
            return Ok(());
        }
        self.portals.retain(|_, portal| portal.hold != Hold::No);
        let wanted = self.portals.values().any(|portal| portal.hold == Hold::Wanted);
        match wanted {
            true => self.read_held().await,
            false => Ok(()),
        }
    }

    fn read_held(&mut self) -> Boxed<'_, ()> {
        Box::pin(async move {
            let wanted = |(name, portal): (&String, &Portal)| (portal.hold == Hold::Wanted).then(|| name.clone());
            let names: Vec<String> = self.portals.iter().filter_map(wanted).collect();
            for name in names {
                let Some(mut cursor) = self.portals.remove(&name) else { continue };
                while cursor.rows.as_ref().is_some_and(|rows| rows.total().is_none()) {
                    if let Err(error) = self.read_cursor(&mut cursor, None).await {
                        self.end_portals();
                        self.rollback();
                        return Err(error);
                    }
                }
                (cursor.hold, cursor.savepoints) = (Hold::Done, 0);
                self.portals.insert(name, cursor);
            }
            Ok(())
        })
    }
}

/// Goes back to a row of a cursor, or before the first one.
fn back_to(cursor: &mut Portal, row: u64) -> SqlResult<Option<RowBatch>> {
    cursor.rows.get_or_insert_with(|| Box::new(CursorRows::new(Some(false)))).back_to(row)
}
