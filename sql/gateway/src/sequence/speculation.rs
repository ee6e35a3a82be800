//! `nextval` in a speculative statement ([`kv::Speculation`]).
//!
//! A run that is undone must leave no gap. So each sequence allows one draw, which the next run uses or gives back.
//! Only a draw that outlasts the run's time limit, as in a failover, is lost.
//!
//! A new serial key can be locked only once it is known, which takes two round trips. But a session that has had the
//! sequence to itself can predict its values. It draws them during the validation, and runs again if they differ.

use std::sync::Arc;

use catalog::{
    Sequence,
    error::{SqlError, SqlResult},
    store::sequence::value_key,
};
use futures::future::join_all;
use proto::Timestamp;

use super::{CurrentValues, Sequences};

/// After another session's draw, this many draws must follow without one before values are predicted again. A wrong
/// prediction locks that session's key for a round trip.
const DRAWS_BEFORE_PREDICTION: u8 = 8;

/// Whether a session's draws from one sequence are consecutive.
#[derive(Default)]
pub(super) struct DrawHistory {
    /// The start timestamp of the transaction that has drawn last.
    last_txn: Option<Timestamp>,
    /// How many more consecutive draws a prediction needs: for a transaction's first draw, and for its later ones.
    missing_draws: [u8; 2],
}

/// One draw of the running statement.
pub(super) struct SpeculativeDraw {
    sequence: Sequence,
    /// The values that follow the session's last one, if it has one.
    next_values: Option<Vec<i64>>,
    is_prediction: bool,
    follows_in_txn: bool,
}

/// The draws of a speculative statement, until it is dropped.
pub struct SpeculativeDraws {
    sequences: Arc<Sequences>,
    values_before: CurrentValues,
}

fn second_draw_error() -> SqlError {
    SqlError::serialization("A speculative statement needs further values of a sequence.")
}

impl Sequences {
    /// Begins the draws of a speculative statement. One that cannot be undone fails with 40001.
    pub fn speculate(self: &Arc<Self>) -> SpeculativeDraws {
        // An undo must not revive the values of an earlier statement.
        self.forget_ahead();
        self.session_values.lock().predictions = Some(Vec::new());
        SpeculativeDraws { sequences: Arc::clone(self), values_before: self.current_values() }
    }

    /// Returns the first values of a sequence for a speculative statement, which may be a prediction.
    pub(super) async fn draw_speculatively(&self, sequence: &Sequence, count: usize) -> SqlResult<Vec<i64>> {
        let draw = self.plan_draw(sequence, count).ok_or_else(second_draw_error)?;
        match draw.next_values.clone().filter(|_| draw.is_prediction) {
            Some(values) => {
                self.session_values.lock().predictions.get_or_insert_default().push(draw);
                Ok(values)
            }
            None => self.draw_and_compare(&draw, count).await,
        }
    }

    /// Returns `None` if the statement has drawn from the sequence before, or the values could not be given back.
    fn plan_draw(&self, sequence: &Sequence, count: usize) -> Option<SpeculativeDraw> {
        let txn = self.lock_owner.lock().as_ref().map(|owner| owner.txn.start_ts());
        let mut session = self.session_values.lock();
        let has_prediction = session.predictions.iter().flatten().any(|draw| draw.sequence.id == sequence.id);
        if has_prediction || session.prefetched.contains_key(&sequence.id) || sequence.options.cache > 1 {
            return None;
        }

        let next = |value: &i64| value.checked_add(sequence.options.increment);
        let values = std::iter::successors(session.current.values.get(&sequence.id).and_then(next), next);
        let next_values = Some(Vec::from_iter(values.take(count))).filter(|values| values.len() == count);

        let new_history = DrawHistory { last_txn: None, missing_draws: [1, 0] };
        let history = session.draw_histories.entry(sequence.id).or_insert(new_history);
        let follows_in_txn = std::mem::replace(&mut history.last_txn, txn) == txn;
        let is_prediction = history.missing_draws[usize::from(follows_in_txn)] == 0
            && self.pools.client.is_remote(&value_key(sequence));

        Some(SpeculativeDraw { sequence: Arc::clone(sequence), next_values, is_prediction, follows_in_txn })
    }

    /// Draws from the leader, and records whether the values could have been predicted.
    async fn draw_and_compare(&self, draw: &SpeculativeDraw, count: usize) -> SqlResult<Vec<i64>> {
        self.prefetch(&draw.sequence, count as u64).await?;
        let mut session = self.session_values.lock();
        let values = session.take_prefetched(&draw.sequence, count);
        if let Some(next_values) = &draw.next_values {
            let history = session.draw_histories.entry(draw.sequence.id).or_default();
            let missing = &mut history.missing_draws[usize::from(draw.follows_in_txn)];
            *missing = if values == *next_values { missing.saturating_sub(1) } else { DRAWS_BEFORE_PREDICTION };
        }
        Some(values).filter(|values| values.len() == count).ok_or_else(second_draw_error)
    }
}

impl SpeculativeDraws {
    /// Draws the predicted values, and returns whether all were right.
    pub async fn validate(&self) -> bool {
        let predictions = self.sequences.session_values.lock().predictions.replace(Vec::new()).unwrap_or_default();
        let validations = Vec::from_iter(predictions.iter().map(|draw| self.is_as_predicted(draw)));
        !join_all(validations).await.contains(&false)
    }

    async fn is_as_predicted(&self, draw: &SpeculativeDraw) -> bool {
        let count = draw.next_values.as_ref().map_or(0, Vec::len);
        self.sequences.draw_and_compare(draw, count).await.ok() == draw.next_values
    }

    /// Keeps the statement's effect on `currval` and `lastval`, which a drop undoes.
    pub fn keep(mut self) {
        self.values_before = self.sequences.current_values();
    }

    /// Lets the statement's next run use the same values. [`Sequences::give_back`] returns those that it leaves.
    pub fn undo(self) {
        self.sequences.expect_calls(0);
        for (_, draw, values) in self.sequences.session_values.lock().prefetched.values_mut() {
            *values = draw.block.values().collect();
        }
    }
}

impl Drop for SpeculativeDraws {
    fn drop(&mut self) {
        self.sequences.restore(&self.values_before);
        self.sequences.session_values.lock().predictions = None;
    }
}
