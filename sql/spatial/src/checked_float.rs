//! A double whose comparisons count as steps, so that the generic algorithms of `geo` can be stopped.
//!
//! Each loop of theirs compares coordinates. The arithmetic is that of `f64`, and so are the results.

use std::{
    cmp::Ordering,
    num::FpCategory,
    ops::{Add, Div, Mul, Neg, Rem, Sub},
};

use float_next_after::NextAfter;
use geo::{Coord, GeoNum, kernels::RobustKernel};
use num_traits::{Bounded, Float, Num, NumCast, One, Signed, ToPrimitive, Zero};
use rstar::RTreeNum;

use crate::interrupt::{CountedOrder, step};

#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckedFloat(f64);

pub(crate) fn checked(coord: Coord) -> Coord<CheckedFloat> {
    step();
    Coord { x: CheckedFloat(coord.x), y: CheckedFloat(coord.y) }
}

impl PartialEq for CheckedFloat {
    #[inline(always)]
    fn eq(&self, other: &Self) -> bool {
        step();
        self.0 == other.0
    }
}

impl PartialOrd for CheckedFloat {
    #[inline(always)]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        step();
        self.0.partial_cmp(&other.0)
    }
}

impl GeoNum for CheckedFloat {
    type Ker = RobustKernel;

    fn total_cmp(&self, other: &Self) -> Ordering {
        self.0.counted_cmp(&other.0)
    }
}

impl RTreeNum for CheckedFloat {
    type OrdType = <f64 as RTreeNum>::OrdType;

    #[inline]
    fn ord(self) -> Self::OrdType {
        step();
        self.0.ord()
    }
}

macro_rules! operators {
    ($($name:ident $method:ident $operator:tt),*) => {$(
        impl $name for CheckedFloat {
            type Output = Self;

            #[inline(always)]
            fn $method(self, other: Self) -> Self {
                CheckedFloat(self.0 $operator other.0)
            }
        }
    )*};
}

operators!(Add add +, Sub sub -, Mul mul *, Div div /, Rem rem %);

/// Implements methods of a trait, whose arguments and results are numbers, by those of `f64`.
macro_rules! delegate {
    ($name:ident, fn() $($method:ident)*) => {$(
        fn $method() -> Self {
            CheckedFloat(<f64 as $name>::$method())
        }
    )*};
    ($name:ident, fn(self) $($method:ident)*) => {$(
        fn $method(self) -> Self {
            CheckedFloat($name::$method(self.0))
        }
    )*};
    ($name:ident, fn(self, other) $($method:ident)*) => {$(
        fn $method(self, other: Self) -> Self {
            CheckedFloat($name::$method(self.0, other.0))
        }
    )*};
    ($name:ident, test $($method:ident)*) => {$(
        fn $method(self) -> bool {
            $name::$method(self.0)
        }
    )*};
}

impl Neg for CheckedFloat {
    type Output = Self;

    delegate!(Neg, fn(self) neg);
}

impl Zero for CheckedFloat {
    delegate!(Zero, fn() zero);

    fn is_zero(&self) -> bool {
        self.0 == 0.0
    }
}

impl One for CheckedFloat {
    delegate!(One, fn() one);
}

impl Bounded for CheckedFloat {
    delegate!(Bounded, fn() min_value max_value);
}

impl NextAfter for CheckedFloat {
    delegate!(NextAfter, fn(self, other) next_after);
}

impl Num for CheckedFloat {
    type FromStrRadixErr = <f64 as Num>::FromStrRadixErr;

    fn from_str_radix(text: &str, radix: u32) -> Result<Self, Self::FromStrRadixErr> {
        <f64 as Num>::from_str_radix(text, radix).map(CheckedFloat)
    }
}

impl ToPrimitive for CheckedFloat {
    fn to_i64(&self) -> Option<i64> {
        self.0.to_i64()
    }

    fn to_u64(&self) -> Option<u64> {
        self.0.to_u64()
    }

    fn to_f64(&self) -> Option<f64> {
        Some(self.0)
    }
}

impl NumCast for CheckedFloat {
    fn from<T: ToPrimitive>(number: T) -> Option<Self> {
        number.to_f64().map(CheckedFloat)
    }
}

impl Signed for CheckedFloat {
    fn abs(&self) -> Self {
        CheckedFloat(self.0.abs())
    }

    fn abs_sub(&self, other: &Self) -> Self {
        CheckedFloat(Signed::abs_sub(&self.0, &other.0))
    }

    fn signum(&self) -> Self {
        CheckedFloat(self.0.signum())
    }

    fn is_positive(&self) -> bool {
        Signed::is_positive(&self.0)
    }

    fn is_negative(&self) -> bool {
        Signed::is_negative(&self.0)
    }
}

impl Float for CheckedFloat {
    delegate!(Float, fn() nan infinity neg_infinity neg_zero min_value min_positive_value max_value epsilon);
    delegate!(Float, test is_nan is_infinite is_finite is_normal is_sign_positive is_sign_negative);
    delegate!(Float, fn(self) floor ceil round trunc fract abs signum recip sqrt cbrt exp exp2 exp_m1 ln ln_1p log2 log10);
    delegate!(Float, fn(self) sin cos tan asin acos atan sinh cosh tanh asinh acosh atanh);
    delegate!(Float, fn(self, other) powf log max min abs_sub hypot atan2);

    fn classify(self) -> FpCategory {
        self.0.classify()
    }

    fn mul_add(self, factor: Self, addend: Self) -> Self {
        CheckedFloat(self.0.mul_add(factor.0, addend.0))
    }

    fn powi(self, exponent: i32) -> Self {
        CheckedFloat(self.0.powi(exponent))
    }

    fn sin_cos(self) -> (Self, Self) {
        (self.sin(), self.cos())
    }

    fn integer_decode(self) -> (u64, i16, i8) {
        self.0.integer_decode()
    }
}
