//! What a call may cost in time and memory, judged by its arguments.

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::Value;

use crate::{catalog, functions::value::value_bytes, interrupt};

/// The most steps that a call may take without a check for interrupts, beyond those that are proportional to the size
/// of its arguments and its result. They take about a second in the light build.
const MAX_UNCHECKED_STEPS: f64 = 1e8;

/// How the time and the memory of a function depend on its arguments.
#[derive(Clone, Copy, Default)]
pub(crate) enum Cost {
    /// Small, whatever the arguments are.
    Constant,
    /// The time is proportional to the size of the arguments, but for a logarithm. For each byte that they take in
    /// memory, the call allocates at most so many bytes, with its result.
    Linear(u16),
    /// Follows from the arguments by this function, which must itself be linear. It must accept any arguments, also
    /// NULLs and those for which the call fails.
    Estimated(fn(&Call<'_>, &[Value]) -> Estimate),
    /// The body is ours. It checks for interrupts in each loop whose length the input decides, reserves the memory that
    /// it allocates, and bounds its recursion.
    Checked,
    /// Nobody has read the body. It is taken to be quadratic in the size of its arguments and in any integer among them.
    #[default]
    Unknown,
}

/// An upper bound for the cost of one call.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Estimate {
    /// Turns of an inner loop that does not check for interrupts, each of about 10 ns in the light build. Work that is
    /// proportional to the size of the arguments or to `bytes` is left out.
    pub steps: f64,
    /// The memory that the call allocates, with its result.
    pub bytes: f64,
}

impl Cost {
    /// Returns the cost of a function that has no entry. Only one that maps values of a fixed size to another such value
    /// is known to be cheap.
    pub(super) fn of_signature(function: &catalog::Function) -> Cost {
        let is_fixed =
            |ty: &u32| catalog::type_of(*ty).is_some_and(|row| row.layout.length > 0 && row.category != b'P');
        let is_constant = !function.returns_set && function.input_types.iter().chain([&function.result]).all(is_fixed);
        if is_constant { Cost::Constant } else { Cost::Unknown }
    }

    /// Checks that a call may run. Fails with 53200 if the node lacks its memory, with 54000 if it would run too long
    /// to be cancelled, and with 57014 if the statement has been cancelled.
    #[inline]
    pub(crate) fn admit(self, call: &Call<'_>, arguments: &[Value]) -> Result<()> {
        match self {
            Cost::Constant | Cost::Checked => Ok(()),
            Cost::Linear(0) => interrupt::read(size_of_arguments(arguments)),
            Cost::Linear(factor) => interrupt::allocate(size_of_arguments(arguments).saturating_mul(factor.into())),
            Cost::Estimated(estimate) => estimate(call, arguments).admit(),
            Cost::Unknown => Estimate::quadratic(arguments).admit(),
        }
    }
}

impl Estimate {
    /// A call whose time is proportional to the `bytes` that it allocates.
    pub(crate) fn of_bytes(bytes: f64) -> Estimate {
        Estimate { steps: 0.0, bytes }
    }

    fn quadratic(arguments: &[Value]) -> Estimate {
        let integers: f64 = arguments.iter().filter_map(Value::as_i64).map(|number| (number as f64).abs()).sum();
        let size = size_of_arguments(arguments) as f64 + integers;
        Estimate { steps: size * size, bytes: size * size }
    }

    /// Fails like [`Cost::admit`].
    pub(crate) fn admit(self) -> Result<()> {
        if self.steps > MAX_UNCHECKED_STEPS {
            let error = pg_error!(PROGRAM_LIMIT_EXCEEDED, "the arguments are too large for this function");
            let error = error.with_detail("The call would run for long, and could not be cancelled.");
            return Err(error.with_hint("Call it with shorter arguments."));
        }
        interrupt::step(self.steps as usize)?;
        interrupt::allocate(self.bytes as usize)
    }
}

/// Returns the bytes that the arguments take on the heap.
pub(crate) fn size_of_arguments(arguments: &[Value]) -> usize {
    arguments.iter().map(value_bytes).sum()
}
