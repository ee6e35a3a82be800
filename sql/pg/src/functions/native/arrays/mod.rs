//! Arrays, rows, ranges and multiranges.
//!
//! Most of rupg's kernels pass once over their arguments, and are borrowed. Three kinds of function are not linear:
//!
//! - Those that pair the elements of two values, or sort them, have bodies of our own ([`search`], [`sweep`],
//!   [`multirange`]).
//! - Those that repeat a value or print it can make a result far larger than their arguments. They reserve its memory
//!   first, or as it grows ([`output`]).
//! - An input function costs what the input functions of the elements cost, so it calls them through their gate
//!   ([`input`]).
//!
//! The depth of a value is bounded where it is copied ([`copy_of`](crate::functions::value::copy_of)).

mod input;
mod multirange;
mod output;
mod search;
mod sort;
mod sweep;

use rupg_common::Error;
use rupg_func::Call;
use rupg_types::{MAX_ARRAY_SIZE, Value};

pub(crate) use self::{input::input, multirange::multirange_of, sort::sort_by};
use super::{Cost, Entry, Estimate};
use crate::{catalog, functions::value::value_bytes};

/// The memory that an array takes for each element, without what the element has on the heap.
pub(crate) const ELEMENT_BYTES: usize = size_of::<Option<Value>>();

pub(super) const ENTRIES: &[Entry] = &[
    // The type `numeric` bounds the digits of a difference.
    Entry::cost(
        Cost::Constant,
        "array_cardinality array_dims array_length array_lower array_ndims array_upper numrange_subdiff
         multirange_constructor0 multirange_empty multirange_lower_inc multirange_lower_inf multirange_upper_inc
         multirange_upper_inf range_empty range_lower_inc range_lower_inf range_upper_inc range_upper_inf",
    ),
    // A comparison copies values that contain `jsonb` or rows.
    Entry::cost(
        Cost::Linear(1),
        "array_eq array_ne array_lt array_le array_gt array_ge btarraycmp array_larger array_smaller width_bucket_array
         oidvectoreq oidvectorne oidvectorlt oidvectorle oidvectorgt oidvectorge btoidvectorcmp
         record_eq record_ne record_lt record_le record_gt record_ge btrecordcmp
         range_eq range_ne range_lt range_le range_gt range_ge range_cmp range_lower range_upper
         range_after range_before range_contained_by range_contains range_contains_elem elem_contained_by_range
         range_overlaps range_overleft range_overright
         multirange_eq multirange_ne multirange_lt multirange_le multirange_gt multirange_ge multirange_cmp
         multirange_lower multirange_upper range_merge_from_multirange
         multirange_adjacent_multirange multirange_adjacent_range range_adjacent_multirange
         multirange_after_multirange multirange_after_range range_after_multirange
         multirange_before_multirange multirange_before_range range_before_multirange
         multirange_overleft_multirange multirange_overleft_range range_overleft_multirange
         multirange_overright_multirange multirange_overright_range range_overright_multirange",
    ),
    Entry::cost(
        Cost::Linear(2),
        "array_append array_prepend array_cat array_reverse array_sample array_shuffle trim_array
         range_constructor2 range_constructor3 range_adjacent range_intersect range_intersect_agg_transfn range_merge
         range_minus range_union multirange_constructor1
         int2vectorout int2vectorsend oidvectorout oidvectorsend hashoidvector hashoidvectorextended",
    ),
    // These make a row of each element, or encode their arguments.
    Entry::cost(
        Cost::Linear(4),
        "array_unnest multirange_unnest generate_subscripts generate_subscripts_nodir
         array_send anyarray_send anycompatiblearray_send record_send range_send multirange_send
         record_image_eq record_image_ne record_image_lt record_image_le record_image_gt record_image_ge
         btrecordimagecmp record_larger record_smaller",
    ),
    // Four bytes can be an element.
    Entry::cost(Cost::Linear(16), "array_recv record_recv range_recv multirange_recv int2vectorrecv oidvectorrecv"),
    Entry::cost(Cost::Linear(20), "int2vectorin oidvectorin"),
    Entry::cost(Cost::Estimated(fill_cost), "array_fill array_fill_with_lower_bounds"),
    Entry::cost(Cost::Estimated(split_cost), "text_to_array text_to_array_null"),
    Entry::cost(
        Cost::Estimated(hash_cost),
        "hash_array hash_array_extended hash_record hash_record_extended hash_range hash_range_extended
         hash_multirange hash_multirange_extended",
    ),
    Entry::own(
        "array_out anyarray_out anycompatiblearray_out record_out range_out anyrange_out anycompatiblerange_out
         multirange_out anymultirange_out anycompatiblemultirange_out",
        output::text_form,
    ),
    Entry::own("multirange_intersect multirange_intersect_agg_transfn", sweep::intersection),
    Entry::own("multirange_minus", sweep::difference),
    Entry::own("multirange_overlaps_multirange multirange_overlaps_range range_overlaps_multirange", sweep::overlaps),
    Entry::own("multirange_contains_multirange multirange_contains_range range_contains_multirange", sweep::contains),
    Entry::own(
        "multirange_contained_by_multirange multirange_contained_by_range range_contained_by_multirange",
        sweep::is_contained,
    ),
    Entry::own("multirange_contains_elem", sweep::has_element::<0>),
    Entry::own("elem_contained_by_multirange", sweep::has_element::<1>),
    Entry::own("multirange_constructor2", multirange::from_array),
    Entry::own("multirange_union", multirange::union),
    Entry::own("array_to_text array_to_text_null", output::array_to_string),
    Entry::own("arraycontains", search::contains),
    Entry::own("arraycontained", search::is_contained),
    Entry::own("arrayoverlap", search::overlaps),
    Entry::own("array_position array_position_start", search::position),
    Entry::own("array_positions", search::positions),
    Entry::own("array_remove array_replace", search::replace),
    // Their bodies are in `input`, `eval::container`, `aggregate` and `window`.
    Entry::cost(
        Cost::Checked,
        "array_in record_in range_in multirange_in array_sort array_sort_order array_sort_order_nulls_first
         array_agg_transfn array_agg_finalfn array_agg_array_transfn array_agg_array_finalfn
         range_agg_transfn range_agg_finalfn multirange_agg_transfn
         ordered_set_transition ordered_set_transition_multi mode_final percentile_disc_final percentile_disc_multi_final
         percentile_cont_float8_final percentile_cont_float8_multi_final percentile_cont_interval_final
         percentile_cont_interval_multi_final hypothetical_cume_dist_final hypothetical_dense_rank_final
         hypothetical_percent_rank_final hypothetical_rank_final
         window_cume_dist window_dense_rank window_first_value window_lag window_lag_with_offset
         window_lag_with_offset_and_default window_last_value window_lead window_lead_with_offset
         window_lead_with_offset_and_default window_nth_value window_ntile window_percent_rank window_rank
         window_row_number",
    ),
];

fn fill_cost(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    let [element, Value::Array(lengths), ..] = arguments else { return Estimate::default() };
    let count: f64 = lengths.values.iter().flatten().filter_map(Value::as_i64).map(|length| length as f64).product();

    // The kernel refuses other counts before it allocates.
    if !(0.0..=MAX_ARRAY_SIZE as f64).contains(&count) {
        return Estimate::default();
    }
    Estimate::of_bytes(count * (ELEMENT_BYTES + value_bytes(element).next_multiple_of(8)) as f64)
}

fn split_cost(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    /// Up to this length, the fields are not worth counting.
    const SHORT_TEXT_BYTES: usize = 4096;
    /// The list of fields doubles as it grows, and a short field is rounded up.
    const FIELD_BYTES: usize = 2 * ELEMENT_BYTES + 8;

    let [Value::Text(text), delimiter, ..] = arguments else { return Estimate::default() };
    let fields = match delimiter.as_str() {
        Some("") => 1,
        Some(delimiter) if text.len() > SHORT_TEXT_BYTES => text.matches(delimiter).count() + 1,
        _ => text.len(),
    };
    Estimate::of_bytes((text.len() + fields * FIELD_BYTES) as f64)
}

/// The parts are hashed one after another. One of `jsonb` is parsed for that.
fn hash_cost(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    const TREE_BYTES_PER_BYTE: usize = 32;
    Estimate::of_bytes((TREE_BYTES_PER_BYTE * arguments.first().map_or(0, largest_part)) as f64)
}

/// Returns the bytes of the largest element, field or bound in a value that has no parts itself.
fn largest_part(value: &Value) -> usize {
    let of_range = |range: &rupg_types::Range| largest_part(&range.lower).max(largest_part(&range.upper));
    match value {
        Value::Array(array) => array.values.iter().flatten().map(largest_part).max().unwrap_or(0),
        Value::Record(row) => row.values.iter().map(largest_part).max().unwrap_or(0),
        Value::Range(range) => of_range(range),
        Value::Multirange(ranges) => ranges.iter().map(of_range).max().unwrap_or(0),
        _ => value_bytes(value),
    }
}

/// Returns what a value adds to the cost of a comparison. rupg reads all of a number, however short the other one is.
fn comparison_steps(value: &Value) -> usize {
    1 + value_bytes(value) / 16
}

/// Returns the type of the elements of the argument at a position.
fn element_type(call: &Call<'_>, at: usize) -> u32 {
    catalog::types::element_type(catalog::types::base_type(call.args.get(at).copied().unwrap_or(0)))
}

fn wrong_arguments() -> Error {
    Error::internal("a function of arrays or ranges has arguments of another type")
}
