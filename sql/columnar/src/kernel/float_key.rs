//! Integers that compare as PostgreSQL compares floats: −0 equals 0, and NaN is the greatest value.

/// Returns an integer that sorts as `value` does in PostgreSQL.
pub fn float_key(value: f64) -> i64 {
    exact_float_key(value + 0.0)
}

/// Like `float_key`, but −0 sorts just below 0. Aggregates that return one of their inputs need that to keep the sign.
pub fn exact_float_key(value: f64) -> i64 {
    let value = if value.is_nan() { f64::NAN.abs() } else { value };
    let bits = value.to_bits() as i64;
    if bits < 0 { !bits ^ i64::MIN } else { bits }
}

/// Returns the float that `key` was made from.
pub fn float_of_key(key: i64) -> f64 {
    f64::from_bits(if key < 0 { !(key ^ i64::MIN) } else { key } as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_compare_by_their_keys() {
        let ordered = [f64::NEG_INFINITY, -1.5, -1e-300, 0.0, 1e-300, 2.0, f64::INFINITY, f64::NAN];
        assert!(ordered.windows(2).all(|pair| float_key(pair[0]) < float_key(pair[1])));
        assert_eq!(float_key(-0.0), float_key(0.0));
        assert_eq!(float_key(-f64::NAN), float_key(f64::NAN));
        assert!(ordered.iter().all(|value| value.is_nan() || float_of_key(float_key(*value)) == *value));
    }
}
