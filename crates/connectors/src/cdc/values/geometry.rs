//! PostgreSQL's geometric types, and those of PostGIS, with their well-known binary (WKB).

use std::sync::Arc;

use vltava_connect_api::{Schema, Type, Value};

use super::schemas::{documented, fill, map, optional, structure};
use crate::hex::from_hex;

const LITTLE_ENDIAN: u8 = 1;
const POINT: u32 = 1;
const LINE_STRING: u32 = 2;
const POLYGON: u32 = 3;

/// In the type of PostGIS's extended WKB, says that a spatial reference id follows.
const HAS_SRID: u32 = 0x2000_0000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Point,
    Line,
    Circle,
    Box,
    Segment,
    Path,
    Polygon,
    Geometry,
    Geography,
}

impl Shape {
    pub(crate) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "point" => Self::Point,
            "line" => Self::Line,
            "circle" => Self::Circle,
            "box" => Self::Box,
            "lseg" => Self::Segment,
            "path" => Self::Path,
            "polygon" => Self::Polygon,
            "geometry" => Self::Geometry,
            "geography" => Self::Geography,
            _ => return None,
        })
    }

    pub(crate) fn schema(self) -> Schema {
        let number = |name| (name, Schema::new(Type::Float64));
        let wkb = ("wkb", Schema::new(Type::Bytes));
        let srid = ("srid", optional(Type::Int32));
        let (name, doc, fields) = match self {
            Self::Point => {
                ("Point", "Geometry (POINT)", vec![number("x"), number("y"), ("wkb", optional(Type::Bytes)), srid])
            }
            Self::Line => ("Line", "Geometry (LINE)", vec![number("a"), number("b"), number("c")]),
            Self::Circle => ("Circle", "Geometry (CIRCLE)", vec![("center", Self::Point.schema()), number("radius")]),
            Self::Geography => ("Geography", "Geography", vec![wkb, srid]),
            _ => {
                let extensions = optional(map(Type::String, Schema::new(Type::String)));
                ("Geometry", "Geometry", vec![wkb, srid, ("extensions", extensions)])
            }
        };
        let schema = documented(structure(&format!("io.debezium.data.geometry.{name}"), fields), doc);
        let version = Some(if name == "Geometry" { 2 } else { 1 });
        schema.with_version(version).with_optional(!matches!(self, Self::Point | Self::Geography))
    }

    /// The literal of a shape that stands for none.
    pub(crate) const fn origin(self) -> &'static str {
        match self {
            Self::Point => "(0,0)",
            Self::Line => "{0,1,0}",
            Self::Circle => "<(0,0),0>",
            Self::Box => "(0,0),(1,1)",
            Self::Segment | Self::Path => "[(0,0),(1,0)]",
            Self::Polygon => "((0,0),(1,0),(0,1))",
            Self::Geometry | Self::Geography => "010700000000000000",
        }
    }

    pub(crate) fn read(self, text: &str, schema: &Schema) -> Option<Value> {
        if matches!(self, Self::Geometry | Self::Geography) {
            return extended(from_hex(text)?, schema);
        }
        let numbers = text.split(|character| "()[]{}<>,".contains(character)).filter(|part| !part.is_empty());
        let numbers: Vec<f64> = numbers.map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let count = (numbers.len() / 2) as u32;
        let geometry = |wkb, extensions: &[(&str, &str)]| {
            let extensions = extensions.iter().map(|(name, text)| (Arc::from(*name), Value::String((*text).into())));
            fill(schema, [wkb, Value::Null, Value::object(extensions)])
        };
        Some(match (self, &numbers[..]) {
            (Self::Point, &[x, y]) => point(schema, x, y),
            (Self::Line, &[a, b, c]) => fill(schema, [a, b, c].map(Value::Float)),
            (Self::Circle, &[x, y, radius]) => {
                fill(schema, [point(schema.field("center")?, x, y), Value::Float(radius)])
            }
            (Self::Box, &[x1, y1, x2, y2]) => {
                geometry(wkb(&[POLYGON, 1, 5], &[x1, y1, x1, y2, x2, y2, x2, y1, x1, y1]), &[("type", "box")])
            }
            (Self::Segment, _) => geometry(wkb(&[LINE_STRING, count], &numbers), &[("type", "lseg")]),
            (Self::Path, _) => {
                let is_closed = text.starts_with('(').to_string();
                geometry(wkb(&[LINE_STRING, count], &numbers), &[("type", "path"), ("closed", &is_closed)])
            }
            (Self::Polygon, &[x, y, ..]) => {
                // A ring repeats its first point, also if that is the polygon's last.
                let ring = [&numbers[..], &[x, y]].concat();
                geometry(wkb(&[POLYGON, 1, (ring.len() / 2) as u32], &ring), &[("type", "polygon")])
            }
            _ => return None,
        })
    }
}

fn point(schema: &Schema, x: f64, y: f64) -> Value {
    fill(schema, [Value::Float(x), Value::Float(y), wkb(&[POINT], &[x, y])])
}

fn wkb(header: &[u32], coordinates: &[f64]) -> Value {
    let mut bytes = vec![LITTLE_ENDIAN];
    bytes.extend(header.iter().flat_map(|number| number.to_le_bytes()));
    bytes.extend(coordinates.iter().flat_map(|number| number.to_le_bytes()));
    Value::Bytes(bytes.into())
}

fn extended(bytes: Vec<u8>, schema: &Schema) -> Option<Value> {
    let read = if *bytes.first()? == LITTLE_ENDIAN { u32::from_le_bytes } else { u32::from_be_bytes };
    let word = |start: usize| Some(read(*bytes.get(start..)?.first_chunk()?));
    let srid = if word(1)? & HAS_SRID == 0 { Value::Null } else { Value::Int((word(5)? as i32).into()) };
    Some(fill(schema, [Value::Bytes(bytes.into()), srid]))
}
