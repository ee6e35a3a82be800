//! The settings that steer the planner: `enable_…`, and those of `pg_plan_advice` and `pg_stash_advice`. Pure logic,
//! without I/O.

use catalog::{
    configuration::Configuration,
    error::{Severity, SqlResult},
};
use planner::advice::{Advice, Steering};
use syntax::normalise::QueryIds;

use super::{
    definitions::{ADVICE_STASH_NAME_SETTING, COMPUTE_QUERY_ID_SETTING},
    store::Settings,
};

impl Settings {
    /// Returns the settings and the advice for any statement, without regard to a stash.
    pub(crate) fn steering(&self) -> &Steering {
        &self.steering
    }

    /// Returns whether each statement of a function sends its query id as a DEBUG message. EXPLAIN cannot show that id,
    /// because the statement may name variables.
    pub(crate) fn reports_nested_query_ids(&self) -> bool {
        matches!(self.show(COMPUTE_QUERY_ID_SETTING), Ok("on")) && self.shows_severity(Severity::Debug)
    }

    /// Returns the settings and the advice for one statement. The session's own advice hides that of its stash,
    /// so that an operator can try another plan. `query_ids` is called only if the stash has entries.
    pub(crate) fn steering_for(
        &self,
        configuration: &Configuration,
        query_ids: impl FnOnce() -> QueryIds,
    ) -> SqlResult<Steering> {
        let mut steering = self.steering.clone();
        if configuration.advice_stashes().is_empty() || steering.has_advice() {
            return Ok(steering);
        }

        let name = self.show(ADVICE_STASH_NAME_SETTING)?;
        let stash = configuration.advice_stashes().iter().find(|stash| stash.name == name && !stash.advice.is_empty());
        if let Some(stash) = stash
            && let ids = query_ids()
            && let Some(advice) = stash.advice.get(&ids.current).or_else(|| stash.advice.get(&ids.without_positions))
        {
            steering.set_advice(Advice::parse(advice)?);
        }
        Ok(steering)
    }
}
