//! Reads Kubernetes' sizes.

/// Returns the bytes of a quantity such as `1.5Gi` or `500M`.
pub fn bytes(quantity: &str) -> Option<u64> {
    let (number, suffix) = quantity.split_at(quantity.find(char::is_alphabetic).unwrap_or(quantity.len()));
    let (prefix, base) = suffix.strip_suffix('i').map_or((suffix, 1000_f64), |prefix| (prefix, 1024.0));
    let power = ["", "k", "M", "G", "T", "P"].iter().position(|known| *known == prefix.replace('K', "k"))?;
    let number: f64 = number.parse().ok().filter(|number| *number > 0.0)?;
    Some((number * base.powi(power as i32)).ceil() as u64)
}

#[test]
fn sizes_are_read_in_both_systems() {
    let sizes = ["1.5Gi", "500M", "2Ki", "7", "1m", "Gi", "0", "-1G"].map(bytes);
    assert_eq!(sizes, [Some(3 << 29), Some(500_000_000), Some(2048), Some(7), None, None, None, None]);
}
