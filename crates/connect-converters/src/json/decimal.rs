//! Connect's decimals: an unscaled integer in two's complement, and a scale in the schema.

use anyhow::{Context as _, ensure};
use num_bigint::{BigInt, Sign};
use vltava_connect_api::Schema;

/// Bounds the work for one number.
const MAX_DIGITS: usize = 20_000;

/// Covers the range of a double.
const MAX_PLAIN_EXPONENT: u16 = 330;

pub(super) struct Decimal {
    unscaled: BigInt,
    scale: i16,
}

impl Decimal {
    /// Reads a number with an optional point and exponent. Fails instead of rounding.
    pub(super) fn parse(text: &str, schema: &Schema) -> anyhow::Result<Self> {
        let scale = scale(schema)?;
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let parts = (text.len() <= MAX_DIGITS)
            .then(|| format!("{whole}{fraction}").parse::<BigInt>().ok().zip(exponent.parse::<i16>().ok()));
        let (digits, exponent) = parts.flatten().context("not a decimal number of a supported size")?;
        let shift = i32::from(scale) + i32::from(exponent) - fraction.len() as i32;
        let factor = BigInt::from(10).pow(shift.unsigned_abs());
        if shift >= 0 {
            return Ok(Self { unscaled: digits * factor, scale });
        }
        ensure!((&digits % &factor).sign() == Sign::NoSign, "the number has more than {scale} decimal places");
        Ok(Self { unscaled: digits / factor, scale })
    }

    pub(super) fn from_bytes(bytes: &[u8], schema: &Schema) -> anyhow::Result<Self> {
        ensure!((1..=MAX_DIGITS / 3).contains(&bytes.len()), "not a decimal number of a supported size");
        Ok(Self { unscaled: BigInt::from_signed_bytes_be(bytes), scale: scale(schema)? })
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        self.unscaled.to_signed_bytes_be()
    }

    pub(super) fn to_text(&self) -> String {
        let places = usize::from(self.scale.unsigned_abs());
        if self.scale <= 0 {
            return (&self.unscaled * BigInt::from(10).pow(places as u32)).to_string();
        }
        let sign = if self.unscaled.sign() == Sign::Minus { "-" } else { "" };
        let digits = format!("{:0>width$}", self.unscaled.magnitude().to_string(), width = places + 1);
        let (whole, fraction) = digits.split_at(digits.len() - places);
        format!("{sign}{whole}.{fraction}")
    }
}

/// The two's complement of a number that has exactly the schema's decimal places, as most have.
pub(super) fn exact_bytes(text: &str, schema: &Schema) -> Option<Vec<u8>> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_exact = text.len() <= MAX_DIGITS && usize::try_from(scale(schema).ok()?) == Ok(fraction.len());
    is_exact.then(|| unscaled_bytes(whole, fraction))?
}

/// The two's complement of the integer that has the sign and digits of `whole`, and then those of `fraction`.
pub fn unscaled_bytes(whole: &str, fraction: &str) -> Option<Vec<u8>> {
    let digits = [whole, fraction].concat();
    let Ok(small) = digits.parse::<i128>() else { return Some(digits.parse::<BigInt>().ok()?.to_signed_bytes_be()) };
    let sign_bits = if small < 0 { small.leading_ones() } else { small.leading_zeros() };
    Some(small.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec())
}

/// A number without its exponent.
pub(super) fn plain(text: &str) -> Option<String> {
    let Some((mantissa, exponent)) = text.split_once(['e', 'E']) else { return Some(text.to_owned()) };
    let places = i16::try_from(mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len())).ok()?;
    // A short input must not expand to a huge output.
    let exponent = exponent.parse::<i16>().ok().filter(|exponent| exponent.unsigned_abs() <= MAX_PLAIN_EXPONENT)?;
    Some(Decimal::parse(text, &Schema::decimal(places.checked_sub(exponent)?)).ok()?.to_text())
}

fn scale(schema: &Schema) -> anyhow::Result<i16> {
    schema.parameters.get("scale").and_then(|scale| scale.parse().ok()).context("the decimal schema has no valid scale")
}
