//! `numeric` and `money` in each `decimal.handling.mode`.

use anyhow::{Context as _, bail};
use vltava_connect_api::number::Number;
use vltava_connect_api::{Schema, Type, Value};
use vltava_connect_converters::json::unscaled_bytes;

use super::schemas::{documented, fill, structure};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DecimalMode {
    Precise,
    Double,
    String,
}

#[derive(Clone, Copy)]
pub(crate) struct Numeric {
    mode: DecimalMode,
    /// Absent if each value has its own.
    scale: Option<i16>,
    precision: Option<i32>,
    /// For money, the decimal places that the server prints.
    printed_scale: Option<u8>,
    /// Whether a value with its own scale keeps the zeros at its end.
    keeps_zeros: bool,
}

impl DecimalMode {
    pub(crate) const NAMES: &[(&str, Self)] =
        &[("precise", Self::Precise), ("double", Self::Double), ("string", Self::String)];
}

impl Numeric {
    pub(crate) fn new(mode: DecimalMode, modifier: i32, keeps_zeros: bool) -> Self {
        let packed = Some(modifier - 4).filter(|packed| *packed >= 0);
        // The scale is a signed number of 11 bits.
        let scale = packed.map(|packed| ((packed & 0x7ff) ^ 0x400) as i16 - 0x400);
        Self { mode, scale, precision: packed.map(|packed| packed >> 16), printed_scale: None, keeps_zeros }
    }

    pub(crate) const fn money(mode: DecimalMode, scale: i16, printed_scale: u8) -> Self {
        Self { mode, scale: Some(scale), precision: None, printed_scale: Some(printed_scale), keeps_zeros: true }
    }

    pub(crate) fn schema(self) -> Schema {
        match (self.mode, self.scale, self.precision) {
            (DecimalMode::Double, ..) => Schema::new(Type::Float64),
            (DecimalMode::String, ..) => Schema::new(Type::String),
            (_, Some(scale), Some(precision)) => Schema::decimal(scale).with_parameter(Schema::PRECISION, precision),
            (_, Some(scale), None) => Schema::decimal(scale),
            (_, None, _) => {
                let fields = [("scale", Schema::new(Type::Int32)), ("value", Schema::new(Type::Bytes))];
                documented(structure("io.debezium.data.VariableScaleDecimal", fields), "Variable scaled decimal")
            }
        }
    }

    pub(crate) fn read(self, text: &str, schema: &Schema) -> anyhow::Result<Value> {
        let special = match text {
            "NaN" => Some("NAN"),
            "Infinity" => Some("POSITIVE_INFINITY"),
            "-Infinity" => Some("NEGATIVE_INFINITY"),
            _ => None,
        };
        let text = match (special, self.mode) {
            (None, _) => self.plain(text),
            (Some(name), DecimalMode::String) => return Ok(Value::String(name.to_owned())),
            (Some(_), DecimalMode::Double) => return Ok(Value::Float(text.parse()?)),
            (Some(_), DecimalMode::Precise) => bail!("NaN and infinity need decimal.handling.mode=string or double"),
        };
        let number = || Number::parse(&text).context("invalid number");
        Ok(match (self.mode, self.scale) {
            (DecimalMode::String, _) => Value::String(text),
            (DecimalMode::Double, _) => Value::Float(text.parse()?),
            (DecimalMode::Precise, Some(scale)) => {
                if self.printed_scale.is_some() && !number()?.fits_scale(scale) {
                    bail!("the amount has more decimal places than money.fraction.digits");
                }
                Value::Decimal(text)
            }
            (DecimalMode::Precise, None) => {
                let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
                let fraction = if self.keeps_zeros { fraction } else { fraction.trim_end_matches('0') };
                let unscaled = unscaled_bytes(whole, fraction).context("invalid number")?;
                fill(schema, [Value::Int(fraction.len() as i64), Value::Bytes(unscaled.into())])
            }
        })
    }

    /// Without a currency's signs, and with at least the column's decimal places.
    fn plain(self, text: &str) -> String {
        let mut plain = match self.printed_scale {
            None => text.to_owned(),
            Some(places) => {
                let digits = text.matches(|c: char| c.is_ascii_digit()).collect::<String>();
                let places = usize::from(places);
                let digits = format!("{digits:0>width$}", width = places + 1);
                let (whole, fraction) = digits.split_at(digits.len() - places);
                let sign = if text.contains(['-', '(']) { "-" } else { "" };
                [sign, whole, if fraction.is_empty() { "" } else { "." }, fraction].concat()
            }
        };
        let places = plain.split_once('.').map_or(0, |(_, fraction)| fraction.len());
        let missing = usize::try_from(self.scale.unwrap_or(0)).unwrap_or(0).saturating_sub(places);
        if missing > 0 && places == 0 {
            plain.push('.');
        }
        plain.extend(std::iter::repeat_n('0', missing));
        plain
    }
}
