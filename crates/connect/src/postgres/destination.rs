//! The columns of a sink's table, as the catalog describes them.

use std::collections::HashMap;

use tokio_postgres::types::Type as Sql;
use tokio_postgres::{Client, Row, Statement};

use super::names::quote;

/// Follows domains and arrays down to the type that parses a value. A table without columns has one row of nulls.
/// `OFFSET 0` makes the server look each type up instead of scanning all.
const DESCRIBE: &str = "WITH RECURSIVE step(name, declared, type, modifier, is_array, depth) AS ( \
        SELECT attname::text, atttypid, atttypid, atttypmod, false, 0 FROM pg_attribute \
        WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped \
      UNION ALL \
        SELECT name, declared, CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, \
            CASE typtype WHEN 'd' THEN typtypmod ELSE modifier END, is_array OR typtype <> 'd', depth + 1 \
        FROM step, LATERAL (SELECT * FROM pg_type WHERE oid = step.type OFFSET 0) t \
        WHERE typtype = 'd' OR (typelem <> 0 AND typlen = -1 AND typarray = 0)) \
    SELECT DISTINCT ON (name) name, declared, type, \
        CASE type WHEN 'money'::regtype::oid THEN scale(0::money::numeric) ELSE modifier END, is_array \
    FROM (SELECT WHERE to_regclass($1) IS NOT NULL) found LEFT JOIN step ON true ORDER BY name, depth DESC";

const MAX_FRACTION_DIGITS: u32 = 6;

#[derive(PartialEq, Eq)]
pub(super) struct Destination {
    /// By quoted name.
    pub(super) columns: HashMap<String, Column>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Column {
    /// A prepared statement depends on it.
    declared_type: u32,
    pub(super) shape: Shape,
    /// The type of the column, of its elements or of its bounds.
    pub(super) scalar: Scalar,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Single,
    Array,
    Range,
    ArrayOfRanges,
}

/// A type, with the limits beyond which PostgreSQL changes a value instead of refusing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scalar {
    Boolean,
    Integer,
    ObjectId,
    Numeric {
        scale: Option<i16>,
    },
    Money {
        scale: i16,
    },
    Real,
    Double,
    Text {
        max_chars: Option<usize>,
    },
    ShortText {
        max_bytes: usize,
    },
    Bytes,
    Json,
    Date,
    Time {
        digits: u32,
        has_zone: bool,
    },
    Timestamp {
        digits: u32,
        has_zone: bool,
    },
    Interval {
        modifier: i32,
    },
    /// Any other type of PostgreSQL's own, such as `uuid`.
    BuiltIn,
    UserDefined,
}

/// Describes tables.
pub(super) struct Catalog(Statement);

impl Catalog {
    pub(super) async fn new(client: &Client) -> anyhow::Result<Self> {
        Ok(Self(client.prepare(DESCRIBE).await?))
    }

    /// `None` if there is no such table.
    pub(super) async fn describe(&self, client: &Client, table: &str) -> anyhow::Result<Option<Destination>> {
        let rows = client.query(&self.0, &[&table]).await?;
        let column = |row: &Row, name: &str| {
            anyhow::Ok((quote(name)?, Column::new(row.try_get(1)?, row.try_get(2)?, row.try_get(3)?, row.try_get(4)?)))
        };
        let columns = rows.iter().filter_map(|row| Some(column(row, row.get::<_, Option<&str>>(0)?)));
        let columns = columns.collect::<anyhow::Result<_>>()?;
        Ok((!rows.is_empty()).then_some(Destination { columns }))
    }
}

impl Column {
    fn new(declared_type: u32, base_type: u32, modifier: i32, is_array: bool) -> Self {
        let digits = u32::try_from(modifier).map_or(MAX_FRACTION_DIGITS, |digits| digits.min(MAX_FRACTION_DIGITS));
        let base_type = Sql::from_oid(base_type);
        let bound_type = match base_type {
            Some(Sql::DATE_RANGE | Sql::DATEMULTI_RANGE) => Some(Sql::DATE),
            Some(Sql::TS_RANGE | Sql::TSMULTI_RANGE) => Some(Sql::TIMESTAMP),
            Some(Sql::TSTZ_RANGE | Sql::TSTZMULTI_RANGE) => Some(Sql::TIMESTAMPTZ),
            _ => None,
        };
        let shape = match (is_array, bound_type.is_some()) {
            (false, false) => Shape::Single,
            (true, false) => Shape::Array,
            (false, true) => Shape::Range,
            (true, true) => Shape::ArrayOfRanges,
        };
        let scalar = bound_type.or(base_type).map_or(Scalar::UserDefined, |known| match known {
            Sql::BOOL => Scalar::Boolean,
            Sql::INT2 | Sql::INT4 | Sql::INT8 => Scalar::Integer,
            Sql::OID => Scalar::ObjectId,
            Sql::NUMERIC => Scalar::Numeric { scale: precision_and_scale(modifier).map(|(_, scale)| scale) },
            Sql::MONEY => Scalar::Money { scale: modifier as i16 },
            Sql::FLOAT4 => Scalar::Real,
            Sql::FLOAT8 => Scalar::Double,
            // Trailing spaces mean nothing in `character(n)`.
            Sql::TEXT | Sql::BPCHAR => Scalar::Text { max_chars: None },
            Sql::VARCHAR => Scalar::Text { max_chars: usize::try_from(modifier - 4).ok() },
            Sql::NAME => Scalar::ShortText { max_bytes: 63 },
            Sql::CHAR => Scalar::ShortText { max_bytes: 1 },
            Sql::BYTEA => Scalar::Bytes,
            Sql::JSON | Sql::JSONB => Scalar::Json,
            Sql::DATE => Scalar::Date,
            Sql::TIME | Sql::TIMETZ => Scalar::Time { digits, has_zone: known == Sql::TIMETZ },
            Sql::TIMESTAMP | Sql::TIMESTAMPTZ => Scalar::Timestamp { digits, has_zone: known == Sql::TIMESTAMPTZ },
            Sql::INTERVAL => Scalar::Interval { modifier },
            _ => Scalar::BuiltIn,
        });
        Self { declared_type, shape, scalar }
    }
}

/// The precision and the scale in the type modifier of a `numeric` column, if it has them. After a header of 4, the
/// precision is in the upper half, and the scale is a signed number of 11 bits.
pub(super) fn precision_and_scale(type_modifier: i32) -> Option<(i32, i16)> {
    let packed = type_modifier - 4;
    (packed >= 0).then_some((packed >> 16, ((packed as i16) << 5) >> 5))
}
