//! The aggregates `percentile_cont` and `percentile_disc` with a constant fraction (PostgreSQL manual, 9.21). They find
//! the nth smallest value without sorting the group.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray},
    datatypes::{DataType, Field, FieldRef, Int64Type},
};
use datafusion::{
    common::{Result, ScalarValue},
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility,
        function::{AccumulatorArgs, StateFieldsArgs},
    },
};

use super::float_key::{exact_float_key, float_of_key};

/// A percentile aggregate over bigints. Floats must first be mapped to integers of the same order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Percentile {
    /// The fraction, from 0 to 1, as the bits of an `f64`.
    fraction: u64,
    interpolates: bool,
    descending: bool,
    signature: Signature,
}

impl Percentile {
    /// Returns `percentile_cont` if `interpolates` is set, and otherwise `percentile_disc`. The inputs of
    /// `percentile_cont` must be floats mapped to integers of the same order.
    pub fn function(fraction: f64, interpolates: bool, descending: bool) -> Arc<AggregateUDF> {
        let signature = Signature::exact(vec![DataType::Int64], Volatility::Immutable);
        Arc::new(AggregateUDF::new_from_impl(Percentile {
            fraction: fraction.to_bits(),
            interpolates,
            descending,
            signature,
        }))
    }

    /// Returns the arguments of [`Percentile::function`], with the fraction as its bits.
    pub fn parameters(&self) -> (u64, bool, bool) {
        (self.fraction, self.interpolates, self.descending)
    }

    fn select(&self, keys: &mut [i64]) -> Option<i64> {
        let fraction = f64::from_bits(self.fraction);
        let last = keys.len().checked_sub(1)?;
        let mut nth = |at: usize| *keys.select_nth_unstable(if self.descending { last - at } else { at }).1;
        if !self.interpolates {
            return Some(nth(((fraction * (last + 1) as f64).ceil() as usize).saturating_sub(1)));
        }

        let position = fraction * last as f64;
        let before = float_of_key(nth(position as usize));
        Some(exact_float_key(match position.fract() {
            0.0 => before,
            share => before + share * (float_of_key(nth(position as usize + 1)) - before),
        }))
    }
}

impl AggregateUDFImpl for Percentile {
    fn name(&self) -> &str {
        if self.interpolates { "percentile_cont" } else { "percentile_disc" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        Ok(DataType::Int64)
    }

    fn state_fields(&self, arguments: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        Ok(vec![Field::new(format!("{}[keys]", arguments.name), DataType::LargeBinary, true).into()])
    }

    fn accumulator(&self, _arguments: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(PercentileAccumulator { function: self.clone(), keys: Vec::new() }))
    }
}

/// The accumulator of a percentile aggregate, which collects all input values of one group.
#[derive(Debug)]
struct PercentileAccumulator {
    function: Percentile,
    keys: Vec<i64>,
}

impl Accumulator for PercentileAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.keys.extend(values[0].as_primitive::<Int64Type>().iter().flatten());
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::LargeBinary(Some(self.keys.iter().flat_map(|key| key.to_le_bytes()).collect()))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for state in states[0].as_binary::<i64>().iter().flatten() {
            self.keys.extend(state.as_chunks().0.iter().map(|bytes| i64::from_le_bytes(*bytes)));
        }
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(ScalarValue::Int64(self.function.select(&mut self.keys)))
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.keys.capacity() * size_of::<i64>()
    }
}
