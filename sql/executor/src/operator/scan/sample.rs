//! Implements TABLESAMPLE. Tables have no heap pages, so SYSTEM samples individual rows just as BERNOULLI does. A row
//! is chosen by a hash of the seed and the row's key.

use std::hash::{DefaultHasher, Hash, Hasher};

use catalog::error::{SqlError, SqlResult, SqlState};
use pg::Value;
use planner::plan::TableSample;
use proto::keyspace::PREFIX_LEN;

use crate::execution::Execution;

const INVALID_TABLESAMPLE_ARGUMENT: SqlState = SqlState("2202H");
const INVALID_TABLESAMPLE_REPEAT: SqlState = SqlState("2202G");

#[derive(Clone, Copy)]
pub(super) struct Sampler {
    seed: u64,
    /// Rows whose 32-bit hash is below this are taken.
    hash_cutoff: u64,
}

impl Sampler {
    /// Evaluates the TABLESAMPLE arguments. Without REPEATABLE, a rescan reuses the seed of the `earlier` run.
    pub(super) fn new(sample: &TableSample, earlier: Option<Sampler>, execution: &mut Execution) -> SqlResult<Self> {
        let Value::Float4(percentage) = execution.eval(&sample.percentage)? else {
            return Err(SqlError::new(INVALID_TABLESAMPLE_ARGUMENT, "TABLESAMPLE parameter cannot be null"));
        };

        let seed = match (sample.seed.as_ref().map(|seed| execution.eval(seed)).transpose()?, earlier) {
            // Adding 0.0 turns -0.0 into 0.0, so that both give the same sample.
            (Some(Value::Float8(seed)), _) => (seed + 0.0).to_bits(),
            (Some(_), _) => {
                return Err(SqlError::new(
                    INVALID_TABLESAMPLE_REPEAT,
                    "TABLESAMPLE REPEATABLE parameter cannot be null",
                ));
            }
            (None, Some(earlier)) => earlier.seed,
            (None, None) => execution.state.reader.main().start_ts().0 ^ execution.backend.elapsed().as_nanos() as u64,
        };

        if !(0.0..=100.0).contains(&percentage) {
            return Err(SqlError::new(INVALID_TABLESAMPLE_ARGUMENT, "sample percentage must be between 0 and 100"));
        }
        Ok(Sampler { seed, hash_cutoff: (f64::from(percentage) / 100.0 * (1_u64 << 32) as f64).round() as u64 })
    }

    pub(super) fn is_sampled(self, key: &[u8]) -> bool {
        let mut hasher = DefaultHasher::new();
        (self.seed, key.get(PREFIX_LEN..)).hash(&mut hasher);
        hasher.finish() >> 32 < self.hash_cutoff
    }
}
