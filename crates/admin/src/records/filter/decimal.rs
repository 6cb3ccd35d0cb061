//! Numbers of any length, compared without rounding.

use std::cmp::Ordering;

/// `0.digits × 10^exponent`. Equal numbers have equal fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decimal {
    /// The comparison with zero.
    sign: Ordering,
    exponent: i128,
    /// Without leading and trailing zeros.
    digits: String,
}

impl Decimal {
    /// Reads JSON's numbers, and also allows leading zeros.
    pub fn parse(text: &str) -> Option<Self> {
        let (sign, text) = text.strip_prefix('-').map_or((Ordering::Greater, text), |rest| (Ordering::Less, rest));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        if !is_digits(whole) || !is_digits(fraction) {
            return None;
        }
        let exponent = i128::from(exponent.parse::<i64>().ok()?);
        let all = [whole, fraction].concat();
        let significant = all.trim_start_matches('0');
        if significant.is_empty() {
            return Some(Self { sign: Ordering::Equal, exponent: 0, digits: String::new() });
        }
        let exponent = exponent + significant.len() as i128 - fraction.len() as i128;
        Some(Self { sign, exponent, digits: significant.trim_end_matches('0').to_owned() })
    }

    pub fn compare(&self, other: &Self) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign.is_lt() { magnitude.reverse() } else { magnitude })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn the_order_is_that_of_integers_in_any_notation(number: i64, shift in 0..64, step in -2..=2_i128, scale in 0..9_u32) {
            let one = i128::from(number >> shift);
            for other in [one + step, one * step, one * 10] {
                let sign = if other < 0 { "-" } else { "" };
                let written = [format!("{}e-{scale}", other * 10_i128.pow(scale)), format!("{sign}0.{:030}0E+30", other.abs())];
                for text in written {
                    let order = Decimal::parse(&one.to_string()).unwrap().compare(&Decimal::parse(&text).unwrap());
                    prop_assert_eq!(order, one.cmp(&other), "{} and {}", one, text);
                }
            }
        }
    }

    #[test]
    fn other_text_is_not_a_number() {
        for text in ["", "-", "1.", ".5", "1e", "1.2.3", "0x10", "2026-01-31", "NaN", "1 "] {
            assert_eq!(Decimal::parse(text), None, "{text}");
        }
    }
}
