//! Loops (manual, 43.6.5 to 43.6.7 and 43.7.4).

use super::{
    ControlFlow, Interpreter,
    host::{Constant, Host},
};
use crate::{
    program::{Destination, IntegerRange, Loop, LoopHead, SourcePosition},
    report::state,
};

impl<H: Host> Interpreter<'_, H> {
    pub(super) fn run_loop(&mut self, repeated: &Loop, place: SourcePosition) -> Result<ControlFlow, H::Error> {
        let (flow, has_run) = match &repeated.head {
            LoopHead::Endless => return Ok(self.iterate(repeated, place, |_| Ok(true))?.0),
            LoopHead::While(condition) => {
                return Ok(self.iterate(repeated, place, |this| this.host.is_true(condition))?.0);
            }
            LoopHead::Integers(range) => self.loop_over_integers(repeated, place, range)?,
            LoopHead::Rows(destination, query) => {
                let command = self.eval_command(query)?;
                let rows = self.host.open_rows(&command)?;
                self.loop_over_rows(repeated, place, rows, destination)?
            }
            LoopHead::Cursor { record, cursor, arguments } => {
                let was_unnamed = self.host.text(&self.host.read(*cursor)?)?.is_none();
                let name = self.open_bound_cursor(*cursor, arguments)?;
                let rows = self.host.cursor_rows(&name)?;
                let outcome = self.loop_over_rows(repeated, place, rows, &Destination::Row(*record))?;
                if was_unnamed {
                    self.host.set(*cursor, Constant::Null);
                }
                outcome
            }
            LoopHead::Elements { into, slice, array } => {
                let array = self.host.evaluate(array)?;
                let mut elements = self.host.elements(array, *slice, into)?.into_iter();
                self.iterate(repeated, place, |this| match elements.next() {
                    Some(element) => this.host.assign_element(into, element).map(|()| true),
                    None => Ok(false),
                })?
            }
        };

        self.set_found(has_run);
        Ok(flow)
    }

    /// Runs a loop's body as long as `advance` returns `true`. Also returns whether the body has run at all.
    fn iterate(
        &mut self,
        repeated: &Loop,
        place: SourcePosition,
        mut advance: impl FnMut(&mut Self) -> Result<bool, H::Error>,
    ) -> Result<(ControlFlow, bool), H::Error> {
        let mut has_run = false;
        loop {
            self.begin_step(place)?;
            if !advance(self)? {
                return Ok((ControlFlow::Next, has_run));
            }

            has_run = true;
            match self.run_statements(&repeated.body)? {
                ControlFlow::Next => {}
                ControlFlow::Continue(label) if label == repeated.label => {}
                ControlFlow::Exit(label) if label == repeated.label => return Ok((ControlFlow::Next, true)),
                outward => return Ok((outward, true)),
            }
        }
    }

    fn loop_over_integers(
        &mut self,
        repeated: &Loop,
        place: SourcePosition,
        range: &IntegerRange,
    ) -> Result<(ControlFlow, bool), H::Error> {
        let mut next = Some(self.eval_integer(&range.first, "lower bound of FOR loop cannot be null")?);
        let last = self.eval_integer(&range.last, "upper bound of FOR loop cannot be null")?;
        let step =
            range.step.as_ref().map_or(Ok(1), |step| self.eval_integer(step, "BY value of FOR loop cannot be null"))?;
        if step <= 0 {
            return Err(Self::error(state::INVALID_PARAMETER_VALUE, "BY value of FOR loop must be greater than zero"));
        }

        let is_inside = |value: &i32| if range.is_reverse { *value >= last } else { *value <= last };
        self.iterate(repeated, place, |this| {
            let Some(value) = next.filter(is_inside) else { return Ok(false) };
            next = if range.is_reverse { value.checked_sub(step) } else { value.checked_add(step) };
            this.host.set(range.variable, Constant::Integer(value));
            Ok(true)
        })
    }

    fn loop_over_rows(
        &mut self,
        repeated: &Loop,
        place: SourcePosition,
        mut rows: H::Rows,
        destination: &Destination,
    ) -> Result<(ControlFlow, bool), H::Error> {
        let outcome = self.iterate(repeated, place, |this| this.host.next_row(&mut rows, destination));
        self.host.close_rows(rows);
        outcome
    }
}
