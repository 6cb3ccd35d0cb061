//! Decides from its digits whether a type holds a decimal number exactly.

/// The digits of the largest `bigint`.
const MAX_INTEGER_DIGITS: i64 = 19;

/// A finite number in decimal notation.
#[derive(Clone, Copy)]
pub struct Number<'a> {
    text: &'a str,
    /// The significant digits before and after the point. Both are empty for zero.
    digits: [&'a str; 2],
    /// The power of ten of the last significant digit.
    exponent: i64,
}

impl<'a> Number<'a> {
    pub fn parse(text: &'a str) -> Option<Self> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
        if whole.len() + fraction.len() == 0 || !is_digits(whole) || !is_digits(fraction) {
            return None;
        }
        let whole = whole.trim_start_matches('0');
        let fraction = fraction.trim_end_matches('0');
        let exponent = i64::from(exponent.parse::<i32>().ok()?) - fraction.len() as i64;
        let (digits, exponent) = match (whole, fraction) {
            ("", "") => (["", ""], 0),
            ("", _) => (["", fraction.trim_start_matches('0')], exponent),
            (_, "") => {
                let significant = whole.trim_end_matches('0');
                ([significant, ""], exponent + (whole.len() - significant.len()) as i64)
            }
            _ => ([whole, fraction], exponent),
        };
        Some(Self { text, digits, exponent })
    }

    /// Whether it has at most `scale` decimal places. A negative scale asks for zeros before the point.
    pub fn fits_scale(self, scale: i16) -> bool {
        self.count() == 0 || -self.exponent <= i64::from(scale)
    }

    /// Whether the nearest `real` prints as this number.
    pub fn fits_real(self) -> bool {
        self.is_short(f32::DIGITS) || self.text.parse::<f32>().is_ok_and(|near| self.equals(&format!("{near:e}")))
    }

    /// Whether the nearest `double precision` prints as this number.
    pub fn fits_double(self) -> bool {
        self.is_short(f64::DIGITS) || self.text.parse::<f64>().is_ok_and(|near| self.equals(&format!("{near:e}")))
    }

    /// Whether it is a double printed with 17 digits, as some programs write JSON.
    pub fn is_printed_double(self) -> bool {
        self.text.parse::<f64>().is_ok_and(|near| self.equals(&format!("{near:.16e}")))
    }

    /// Without a point or an exponent, if it is a whole number that an integer column might hold.
    pub fn integer_text(self) -> Option<String> {
        let zeros =
            usize::try_from(self.exponent).ok().filter(|_| self.count() + self.exponent <= MAX_INTEGER_DIGITS)?;
        let sign = if self.text.starts_with('-') { "-0" } else { "0" };
        Some([sign, self.digits[0], self.digits[1], &"0".repeat(zeros)].concat())
    }

    const fn count(self) -> i64 {
        (self.digits[0].len() + self.digits[1].len()) as i64
    }

    /// Such numbers are far from the ends of the range of either type.
    fn is_short(self, digits: u32) -> bool {
        self.count() <= i64::from(digits) && self.exponent.abs() <= 20
    }

    /// Ignores the signs.
    fn equals(self, text: &str) -> bool {
        Number::parse(text).is_some_and(|other| {
            self.exponent == other.exponent
                && self.digits.into_iter().flat_map(str::bytes).eq(other.digits.into_iter().flat_map(str::bytes))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> Number<'_> {
        Number::parse(text).unwrap()
    }

    #[test]
    fn only_significant_digits_count() {
        assert!(number("1.2500").fits_scale(2) && !number("1.2500").fits_scale(1));
        assert!(number("12e2").fits_scale(-2) && !number("1210").fits_scale(-2) && number("0.0").fits_scale(-2));
        assert!(number("0.1").fits_real() && number("16777216").fits_real() && !number("16777217").fits_real());
        assert!(number("5e-324").fits_double() && !number("9007199254740993").fits_double());
        assert!(number("0.10000000000000001").is_printed_double() && !number("0.10000000000000001").fits_double());
        assert!(!number("1e-400").fits_double() && !number("1e400").fits_double());
        assert_eq!(number("-1.50e3").integer_text().unwrap().parse(), Ok(-1500));
        assert_eq!(number("1.5").integer_text().or(number("1e999999999").integer_text()), None);
        assert!(["", ".", "e1", "1e", "NaN", "0x1", "--1"].into_iter().all(|text| Number::parse(text).is_none()));
    }
}
