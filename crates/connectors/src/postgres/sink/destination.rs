//! The columns of a sink's table, as the catalog describes them.

use std::collections::{BTreeSet, HashMap};

use anyhow::Context as _;
use tokio_postgres::types::Type as Sql;

use crate::postgres::connection::{Connection, Query};
use crate::postgres::values::names::quote;

/// Follows domains and arrays down to the type that parses a value. The row of a composite is followed by those of its
/// members, whose `path` is longer. A table without columns has one row of nulls.
/// `OFFSET 0` makes the server look each type up instead of scanning all.
const DESCRIBE: &str = "WITH RECURSIVE step(name, path, declared, type, modifier, arrays, depth) AS ( \
        SELECT attname::text, '{}'::int2[], atttypid, atttypid, atttypmod, 0, 0 FROM pg_attribute \
        WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped \
      UNION ALL \
        SELECT name, part.*, depth + 1 \
        FROM step, LATERAL (SELECT * FROM pg_type WHERE oid = step.type OFFSET 0) t, LATERAL ( \
            SELECT path, declared, CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, \
                CASE typtype WHEN 'd' THEN typtypmod ELSE modifier END, arrays + (typtype <> 'd')::int \
            WHERE typtype = 'd' OR (typelem <> 0 AND typlen = -1 AND typarray = 0) \
          UNION ALL \
            SELECT path || attnum, atttypid, atttypid, atttypmod, 0 FROM pg_attribute \
            WHERE typtype = 'c' AND attrelid = typrelid AND attnum > 0 AND NOT attisdropped) part) \
    SELECT DISTINCT ON (name, path) name, declared, type, \
        CASE type WHEN 'money'::regtype::oid THEN scale(0::money::numeric) ELSE modifier END, arrays, \
        cardinality(path), (SELECT typname::text FROM pg_type WHERE oid = step.type AND typtype NOT IN ('c', 'e')), \
        attnotnull, GENERATION, format_type(atttypid, atttypmod), atthasdef, \
        attnum = ANY ((SELECT indkey::int2[] FROM pg_index WHERE indrelid = to_regclass($1) AND indisprimary)::int2[]), \
        (SELECT obj_description(to_regclass($1), 'pg_class')), \
        (SELECT relkind = 'r' AND pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = to_regclass($1)), \
        (SELECT pg_get_userbyid(relowner) = current_user AND relchecks = 0 AND NOT relhastriggers \
            FROM pg_class WHERE oid = to_regclass($1)) \
    FROM (SELECT WHERE to_regclass($1) IS NOT NULL) found LEFT JOIN step ON true \
    LEFT JOIN pg_attribute ON attrelid = to_regclass($1) AND attname = step.name::name \
    ORDER BY name, path, depth DESC";

/// The comment of a table that the sink has created.
pub(crate) const MARK: &str = "Managed by Vltava";

/// What stands for `GENERATION`, from each version of the server on: `computed`, `identity`, `default` or null.
const GENERATION: [(i32, &str); 2] = [
    (
        120_000,
        "CASE WHEN attgenerated <> '' THEN 'computed' WHEN attidentity = 'a' THEN 'identity' \
            WHEN attidentity = 'd' THEN 'default' END",
    ),
    (100_000, "CASE attidentity WHEN 'a' THEN 'identity' WHEN 'd' THEN 'default' END"),
];

const FIRST_VERSION_WITH_JIT: i32 = 110_000;

const MAX_FRACTION_DIGITS: u32 = 6;

#[derive(PartialEq, Eq)]
pub(crate) struct Destination {
    /// By quoted name.
    pub(crate) columns: HashMap<String, Column>,
    /// The names of the types whose parsers may round in unknown ways, such as those of extensions.
    pub(crate) unchecked_types: BTreeSet<String>,
    pub(crate) origin: Origin,
}

/// What the catalog says about who has created a table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Its comment contains [`MARK`], and the sink's user may alter it.
    Marked,
    /// The sink's user owns it, and it has no comment, check, foreign key or trigger.
    Plain,
    Foreign,
}

/// A column, or a member of a composite type.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Column {
    /// A prepared statement depends on it.
    declared_type: u32,
    pub(crate) shape: Shape,
    /// More than one for an array of a domain over an array.
    pub(crate) array_levels: i32,
    /// The type of the column, of its elements or of its bounds.
    pub(crate) scalar: Scalar,
    /// The catalog's name of the type of the column or of its elements. Empty for an enum or a composite.
    pub(crate) type_name: String,
    /// Whether the table's column is `NOT NULL`.
    pub(crate) is_required: bool,
    /// The type of the table's column, as `format_type` prints it.
    pub(crate) sql_type: String,
    /// Whether the table fills the column if an insert leaves it out.
    pub(crate) has_default: bool,
    /// Whether it belongs to the primary key.
    pub(crate) is_key: bool,
    pub(crate) generated: Option<Generated>,
    /// In order, if that type is a composite.
    pub(crate) members: Vec<Self>,
}

/// The kinds of `GENERATED ALWAYS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Generated {
    /// An insert can override it, and an update cannot.
    Identity,
    /// No statement can write it. Some types, such as `json` and `point`, can only be compared as text.
    Computed { has_equality: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Single,
    Array,
    Range,
    ArrayOfRanges,
}

/// A type, with the limits beyond which PostgreSQL changes a value instead of refusing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scalar {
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
pub(crate) struct Catalog(Query);

impl Catalog {
    pub(crate) async fn new(connection: &mut Connection) -> anyhow::Result<Self> {
        if connection.server_version >= FIRST_VERSION_WITH_JIT {
            // In a large catalog, the estimated cost of the query would have the server compile it for every transaction.
            connection.set("jit", "off").await?;
        }
        let generation = GENERATION.into_iter().find(|(version, _)| *version <= connection.server_version);
        let sql = DESCRIBE.replace("GENERATION", generation.map_or("NULL::text", |(_, sql)| sql));
        Ok(Self(connection.prepare(&sql).await?))
    }

    /// `None` if there is no such table.
    pub(crate) async fn describe(&self, connection: &Connection, table: &str) -> anyhow::Result<Option<Destination>> {
        let rows = connection.query(&self.0, &[table]).await?;
        let mut columns = HashMap::<String, Column>::new();
        let mut unchecked_types = BTreeSet::new();
        for row in &rows {
            let Some(name) = row.try_get::<_, Option<&str>>(0)? else { continue };
            let generation = row.try_get::<_, Option<&str>>(8)?;
            let mut column = Column {
                sql_type: row.try_get(9)?,
                has_default: generation.is_some() || row.try_get(10)?,
                is_key: row.try_get::<_, Option<bool>>(11)?.unwrap_or(false),
                type_name: row.try_get::<_, Option<String>>(6)?.unwrap_or_default(),
                is_required: row.try_get::<_, Option<bool>>(7)?.unwrap_or(false),
                ..Column::new(row.try_get(1)?, row.try_get(2)?, row.try_get(3)?, row.try_get(4)?)
            };
            let has_equality = !matches!(column.scalar, Scalar::Json | Scalar::BuiltIn | Scalar::UserDefined);
            column.generated = match generation {
                Some("identity") => Some(Generated::Identity),
                Some("computed") => Some(Generated::Computed { has_equality }),
                _ => None,
            };
            if column.scalar == Scalar::UserDefined && !column.type_name.is_empty() {
                unchecked_types.insert(column.type_name.clone());
            }
            let name = quote(name)?;
            let nesting = row.try_get::<_, i32>(5)?;
            if nesting == 0 {
                columns.insert(name, column);
            } else {
                let outermost = columns.get_mut(&name);
                let parent = outermost
                    .and_then(|outermost| (1..nesting).try_fold(outermost, |outer, _| outer.members.last_mut()));
                parent.context("the catalog lists a member without its composite type")?.members.push(column);
            }
        }
        let Some(row) = rows.first() else { return Ok(None) };
        let is_true = |index| row.try_get::<_, Option<bool>>(index).map(|flag| flag == Some(true));
        let may_alter = is_true(13)?;
        let is_plain = is_true(14)?;
        let origin = match row.try_get::<_, Option<&str>>(12)? {
            Some(comment) if may_alter && comment.contains(MARK) => Origin::Marked,
            None if may_alter && is_plain => Origin::Plain,
            _ => Origin::Foreign,
        };
        Ok(Some(Destination { columns, unchecked_types, origin }))
    }
}

impl Column {
    pub(crate) fn new(declared_type: u32, base_type: u32, modifier: i32, array_levels: i32) -> Self {
        let digits = u32::try_from(modifier).map_or(MAX_FRACTION_DIGITS, |digits| digits.min(MAX_FRACTION_DIGITS));
        let base_type = Sql::from_oid(base_type);
        let bound_type = match base_type {
            Some(Sql::DATE_RANGE | Sql::DATEMULTI_RANGE) => Some(Sql::DATE),
            Some(Sql::TS_RANGE | Sql::TSMULTI_RANGE) => Some(Sql::TIMESTAMP),
            Some(Sql::TSTZ_RANGE | Sql::TSTZMULTI_RANGE) => Some(Sql::TIMESTAMPTZ),
            _ => None,
        };
        let shape = match (array_levels > 0, bound_type.is_some()) {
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
        Self {
            declared_type,
            shape,
            array_levels,
            scalar,
            type_name: String::new(),
            is_required: false,
            sql_type: String::new(),
            has_default: false,
            is_key: false,
            generated: None,
            members: Vec::new(),
        }
    }

    /// Whether a value can be too large to stay within its row.
    pub(crate) fn may_be_large(&self) -> bool {
        use Scalar::{BuiltIn, Bytes, Json, Numeric, Text, UserDefined};
        let is_unbounded = matches!(self.scalar, Text { .. } | Bytes | Json | Numeric { .. } | BuiltIn | UserDefined);
        is_unbounded || self.shape != Shape::Single
    }
}

/// The precision and the scale in the type modifier of a `numeric` column, if it has them. After a header of 4, the
/// precision is in the upper half, and the scale is a signed number of 11 bits.
pub(crate) fn precision_and_scale(type_modifier: i32) -> Option<(i32, i16)> {
    let packed = type_modifier - 4;
    (packed >= 0).then_some((packed >> 16, ((packed as i16) << 5) >> 5))
}
