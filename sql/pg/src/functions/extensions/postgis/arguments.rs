//! Converts the arguments and the results of the functions of `postgis`.

use rupg_func::Call;
use rupg_types::{Record, Value};
use spatial::{
    Bounds, Error, Geometry, Position, Result, Shape,
    format::{self, wkb},
};

use super::compute;
use crate::extensions::{int_argument, make_array, text_argument};

/// The oid of the type `geometry` differs between databases. See [`Arguments::row`].
pub(super) const GEOMETRY_FIELD: u32 = 0;

/// A result of the crate `spatial` that has an SQL value.
pub(super) trait IntoValue {
    /// Fails for a geometry beyond the limits of the algorithms.
    fn into_value(self) -> Result<Value>;
}

macro_rules! into_value {
    ($($type:ty => $convert:expr),*) => {
        $(impl IntoValue for $type {
            fn into_value(self) -> Result<Value> {
                Ok($convert(self))
            }
        })*
    };
}

into_value!(
    bool => Value::Bool, i16 => Value::Int2, i32 => Value::Int4, f64 => Value::Float8, String => Value::Text,
    &str => Value::text, Vec<u8> => Value::Bytea, Value => std::convert::identity
);

impl IntoValue for usize {
    fn into_value(self) -> Result<Value> {
        Ok(Value::Int4(self.try_into().unwrap_or(i32::MAX)))
    }
}

impl IntoValue for Geometry {
    fn into_value(self) -> Result<Value> {
        self.check_limits().map(|()| Value::Text(wkb::to_hex(&self)))
    }
}

impl<T: IntoValue> IntoValue for Option<T> {
    fn into_value(self) -> Result<Value> {
        self.map_or(Ok(Value::Null), T::into_value)
    }
}

/// Converts the items of an array, or the rows of a set.
pub(super) fn array_of(items: impl IntoIterator<Item = impl IntoValue>) -> Result<Value> {
    let values = items.into_iter().map(IntoValue::into_value).collect::<Result<Vec<_>>>()?;
    Ok(make_array(values.into_iter()))
}

/// Builds the table of functions. Each body gets the [`Arguments`], and gives a value that has [`IntoValue`].
macro_rules! functions {
    ($($symbol:literal => |$arguments:pat_param| $body:expr,)*) => {
        &[$(($symbol, |call, values| {
            fn body($arguments: Arguments<'_>) -> spatial::Result<rupg_types::Value> {
                $crate::extensions::postgis::arguments::IntoValue::into_value($body)
            }
            Arguments::pass_to(body, call, values)
        })),*]
    };
}
pub(super) use functions;

/// The arguments of a call.
#[derive(Clone, Copy)]
pub(super) struct Arguments<'a> {
    pub call: &'a Call<'a>,
    pub values: &'a [Value],
}

impl<'a> Arguments<'a> {
    /// Runs the body of a function, and converts its error.
    pub fn pass_to(
        body: fn(Arguments<'_>) -> Result<Value>,
        call: &Call<'_>,
        values: &[Value],
    ) -> rupg_common::Result<Value> {
        compute(|| body(Arguments { call, values }))
    }

    /// Returns whether the call has an argument other than NULL at this place.
    pub fn has(self, at: usize) -> bool {
        self.values.get(at).is_some_and(|value| !value.is_null())
    }

    /// Returns a Boolean argument; false if the call has none at this place.
    pub fn flag(self, at: usize) -> bool {
        self.values.get(at) == Some(&Value::Bool(true))
    }

    pub fn text(self, at: usize) -> &'a str {
        text_argument(self.values, at)
    }

    /// Returns an integer argument; 0 if the call has none at this place.
    pub fn int(self, at: usize) -> i32 {
        int_argument(self.values, at)
    }

    /// Returns an argument of the type `double precision`; 0 if the call has none at this place.
    pub fn float(self, at: usize) -> f64 {
        if let Some(Value::Float8(number)) = self.values.get(at) { *number } else { 0.0 }
    }

    pub fn shape(self, at: usize) -> Result<Geometry> {
        format::parse(self.text(at))
    }

    pub fn bounds(self, at: usize) -> Result<Option<Bounds>> {
        Ok(self.shape(at)?.shape.bounds())
    }

    /// Returns the geometries among the arguments from `first` on, also those in arrays. NULLs are left out.
    pub fn members(self, first: usize) -> Result<Vec<Geometry>> {
        let values = self.values.iter().skip(first).flat_map(|value| match value {
            Value::Array(array) => array.values.iter().flatten().collect(),
            other => vec![other],
        });
        values.filter_map(Value::as_str).map(format::parse).collect()
    }

    /// Computes something of the first argument.
    pub fn read<T>(self, compute: impl FnOnce(&Geometry) -> T) -> Result<T> {
        self.shape(0).map(|geometry| compute(&geometry))
    }

    /// Returns a shape that is derived from the first argument, with its SRID and axes.
    pub fn part(self, derive: impl FnOnce(&Shape) -> Option<Shape>) -> Result<Option<Geometry>> {
        self.read(|geometry| derive(&geometry.shape).map(|part| geometry.with(part)))
    }

    pub fn edit(self, change: impl FnOnce(&mut Shape)) -> Result<Geometry> {
        let mut geometry = self.shape(0)?;
        change(&mut geometry.shape);
        Ok(geometry)
    }

    /// Like [`Arguments::edit`], for a change that can fail.
    pub fn try_edit(self, change: impl FnOnce(&mut Geometry) -> Result<()>) -> Result<Geometry> {
        let mut geometry = self.shape(0)?;
        change(&mut geometry).map(|()| geometry)
    }

    /// Returns the position of a point. Fails for another kind, and for an empty one.
    pub fn vertex(self, at: usize) -> Result<Position> {
        position(&self.shape(at)?)?.ok_or_else(|| Error::Invalid("the point must not be empty".to_owned()))
    }

    /// Builds a row. [`GEOMETRY_FIELD`] among its `types` stands for the type of the argument `at`.
    pub fn row<const FIELDS: usize>(self, at: usize, types: [u32; FIELDS], values: [Value; FIELDS]) -> Value {
        let geometry_type = self.call.args.get(at).copied().unwrap_or_default();
        let types = types.map(|field_type| if field_type == GEOMETRY_FIELD { geometry_type } else { field_type });
        Value::Record(Box::new(Record::new(types.into(), values.into())))
    }

    /// Returns the first two arguments. Fails if their SRIDs differ.
    pub fn pair(self) -> Result<[Geometry; 2]> {
        let one = self.shape(0)?;
        let other = self.shape(1)?;
        one.check_same_srid(&other).map(|()| [one, other])
    }

    pub fn of_pair<T>(self, compute: impl FnOnce(&Shape, &Shape) -> T) -> Result<T> {
        self.pair().map(|[one, other]| compute(&one.shape, &other.shape))
    }

    /// Returns the positions of two points; `None` if one is empty.
    pub fn positions(self) -> Result<Option<[Position; 2]>> {
        let [one, other] = self.pair()?;
        Ok(position(&one)?.zip(position(&other)?).map(Into::into))
    }

    /// Compares a distance with the third argument of `ST_DWithin` of geometries.
    pub fn is_within(self, distance: Option<f64>) -> Result<bool> {
        match self.float(2) {
            ..0.0 => Err(Error::Invalid("Tolerance cannot be less than zero".to_owned())),
            limit => Ok(distance.is_some_and(|distance| distance <= limit)),
        }
    }

    /// Gives a geometry the SRID in the argument `at`, unless that is unknown.
    pub fn with_srid(self, at: usize, geometry: Geometry) -> Result<Geometry> {
        if self.int(at) > 0 { geometry.with_srid(self.int(at)) } else { Ok(geometry) }
    }
}

/// Returns the position of a point, unless it is empty. Fails for another kind.
pub(super) fn position(point: &Geometry) -> Result<Option<Position>> {
    match point.shape {
        Shape::Point(position) => Ok(position),
        _ => Err(Error::Invalid("the argument must have type POINT".to_owned())),
    }
}

/// Returns the positions of a line. Fails for another kind.
pub(super) fn line(geom: &Geometry) -> Result<&[Position]> {
    match &geom.shape {
        Shape::Line(line) => Ok(line),
        _ => Err(Error::Invalid("the argument must have type LINESTRING".to_owned())),
    }
}
