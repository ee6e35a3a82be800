//! The conditions of a cluster's status. Pure logic, without I/O.

use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::Timestamp,
};

use crate::resource::Status;

/// The most bytes of a message, as for an event's note.
const MAX_MESSAGE_BYTES: usize = 1000;

/// How a round has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The cluster is as its resource says.
    Settled,
    /// The round has changed something.
    Working(String),
    Waiting(String),
    /// The resource is wrong, and no pod or volume is changed.
    Refused(String),
    Failed(String),
}

impl Outcome {
    /// Returns the reason and the message of the condition `Settled`.
    pub fn describe(&self) -> (&'static str, String) {
        let (reason, message) = match self {
            Outcome::Settled => ("Settled", "settled".to_owned()),
            Outcome::Working(work) => ("Working", work.clone()),
            Outcome::Waiting(obstacle) => ("Waiting", format!("waiting: {obstacle}")),
            Outcome::Refused(fault) => ("Refused", format!("refused: {fault}")),
            Outcome::Failed(error) => ("Failed", format!("failed: {error}")),
        };
        (reason, message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)].to_owned())
    }
}

impl Status {
    /// Sets the condition `kind`. Returns whether its message has changed.
    pub fn set_condition(
        &mut self,
        kind: &str,
        holds: bool,
        (reason, message): (&str, String),
        now: Timestamp,
    ) -> bool {
        let old = self.conditions.extract_if(.., |condition| condition.type_ == kind).next();
        let status = if holds { "True" } else { "False" }.to_owned();
        let since = old.as_ref().filter(|old| old.status == status).map(|old| old.last_transition_time.clone());
        let is_new = old.is_none_or(|old| old.message != message);

        self.conditions.push(Condition {
            type_: kind.to_owned(),
            status,
            reason: reason.to_owned(),
            message,
            last_transition_time: since.unwrap_or(Time(now)),
            observed_generation: Some(self.observed_generation),
        });
        self.conditions.sort_by(|one, other| one.type_.cmp(&other.type_));
        is_new
    }
}
