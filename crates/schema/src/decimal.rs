//! Exact decimal numbers. No operation rounds.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use num_bigint::{BigInt, Sign};

use crate::DataError;
use crate::limits::MAX_DECIMAL_DIGITS;

/// The number `unscaled * 10^-scale`. Comparisons are numeric: `1.0` equals `1`.
#[derive(Clone, Debug, Default)]
pub struct Decimal {
    unscaled: BigInt,
    scale: i32,
}

impl Decimal {
    /// Reads an unscaled integer in big-endian two's complement.
    pub fn from_bytes(bytes: &[u8], scale: i32) -> Result<Self, DataError> {
        if bytes.len() > MAX_DECIMAL_DIGITS / 2 {
            return Err(too_long());
        }
        Ok(Self { unscaled: BigInt::from_signed_bytes_be(bytes), scale: checked_scale(scale)? })
    }

    /// The unscaled integer in big-endian two's complement.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.unscaled.to_signed_bytes_be()
    }

    #[must_use]
    pub const fn scale(&self) -> i32 {
        self.scale
    }

    /// The digits of the unscaled integer.
    #[must_use]
    pub fn precision(&self) -> usize {
        self.unscaled.magnitude().to_string().len()
    }

    /// The same number with `scale` decimal places. Fails instead of rounding.
    pub fn with_scale(&self, scale: i32) -> Result<Self, DataError> {
        if checked_scale(scale)? >= self.scale {
            return Ok(Self { unscaled: self.widened(scale), scale });
        }
        let factor = BigInt::from(10).pow(self.scale.abs_diff(scale));
        if (&self.unscaled % &factor).sign() != Sign::NoSign {
            return Err(DataError::new(format!("the number has more than {scale} decimal places")));
        }
        Ok(Self { unscaled: &self.unscaled / factor, scale })
    }

    /// The significant digits and an exponent. Equal numbers give equal text.
    pub(crate) fn to_shortest(&self) -> String {
        let digits = self.unscaled.to_string();
        match digits.trim_end_matches('0') {
            "" => digits,
            significant => format!("{significant}e{}", (digits.len() - significant.len()) as i32 - self.scale),
        }
    }

    pub(crate) fn is_integer(&self) -> bool {
        self.scale <= 0 || self.with_scale(0).is_ok()
    }

    /// `divisor` must not be zero.
    pub(crate) fn is_multiple_of(&self, divisor: &Self) -> bool {
        (self.widened(divisor.scale) % divisor.widened(self.scale)).sign() == Sign::NoSign
    }

    /// The unscaled integer at the greater of the two scales.
    fn widened(&self, scale: i32) -> BigInt {
        &self.unscaled * BigInt::from(10).pow(scale.max(self.scale).abs_diff(self.scale))
    }
}

impl From<i32> for Decimal {
    fn from(number: i32) -> Self {
        Self { unscaled: number.into(), scale: 0 }
    }
}

impl FromStr for Decimal {
    type Err = DataError;

    fn from_str(text: &str) -> Result<Self, DataError> {
        if text.len() > MAX_DECIMAL_DIGITS + "-0.".len() {
            return Err(too_long());
        }
        let malformed = || DataError::new("expected a decimal number such as 12.50");
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let unsigned = whole.strip_prefix(['-', '+']).unwrap_or(whole);
        if !unsigned.bytes().chain(fraction.bytes()).all(|digit| digit.is_ascii_digit()) {
            return Err(malformed());
        }
        let unscaled = format!("{whole}{fraction}").parse().map_err(|_| malformed())?;
        let exponent = exponent.parse().map_err(|_| malformed())?;
        Ok(Self { unscaled, scale: checked_scale((fraction.len() as i32).saturating_sub(exponent))? })
    }
}

/// Plain digits, without an exponent.
impl fmt::Display for Decimal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ok(places @ 1..) = usize::try_from(self.scale) else { return write!(formatter, "{}", self.widened(0)) };
        let sign = if self.unscaled.sign() == Sign::Minus { "-" } else { "" };
        let digits = format!("{:0>1$}", self.unscaled.magnitude().to_string(), places + 1);
        let (whole, fraction) = digits.split_at(digits.len() - places);
        write!(formatter, "{sign}{whole}.{fraction}")
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        self.widened(other.scale).cmp(&other.widened(self.scale))
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Decimal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Decimal {}

fn checked_scale(scale: i32) -> Result<i32, DataError> {
    if scale.unsigned_abs() as usize > MAX_DECIMAL_DIGITS { Err(too_long()) } else { Ok(scale) }
}

fn too_long() -> DataError {
    DataError::new(format!("the number has more than {MAX_DECIMAL_DIGITS} digits"))
}
