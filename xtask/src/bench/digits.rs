//! Figures as text. The workspace `bench/peers` includes this file, so it uses nothing of this crate.

/// Three digits.
pub fn short(number: f64) -> String {
    match number {
        _ if number >= 999_500.0 => format!("{}M", short(number / 1e6)),
        _ if number >= 9_995.0 => format!("{}k", short(number / 1e3)),
        _ if number >= 99.95 => format!("{number:.0}"),
        _ if number >= 9.995 => format!("{number:.1}"),
        _ => format!("{number:.2}"),
    }
}

pub fn span(micros: f64) -> String {
    match micros {
        _ if micros >= 999_500.0 => format!("{} s", short(micros / 1e6)),
        _ if micros >= 999.5 => format!("{} ms", short(micros / 1e3)),
        _ => format!("{} µs", short(micros)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_have_three_digits_and_a_unit() {
        let shown = [0.456, 7.0, 12.34, 250.6, 3_456.0, 12_345.0, 2_345_678.0].map(short);
        assert_eq!(shown, ["0.46", "7.00", "12.3", "251", "3456", "12.3k", "2.35M"]);
        assert_eq!([1.5, 999.7, 2_500_000.0].map(span), ["1.50 µs", "1.00 ms", "2.50 s"]);
    }
}
