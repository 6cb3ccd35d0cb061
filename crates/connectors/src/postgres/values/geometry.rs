//! Debezium's geometric structs in PostgreSQL's syntax. Most hold their points in the OGC's well-known binary (WKB).

use anyhow::{Context as _, bail};
use vltava_connect_api::{Fields, Value};

use crate::hex::to_hex;

const LINE_STRING: u32 = 2;
const POLYGON: u32 = 3;

const INVALID: &str = "the geometry does not fit the column's type";

/// `None` if the type is not geometric.
pub(crate) fn text(fields: &Fields, type_name: &str) -> anyhow::Result<Option<String>> {
    let points = |kind| points(wkb(fields)?, kind).context(INVALID);
    Ok(Some(match type_name {
        "point" => point(fields)?,
        "line" => format!("{{{:?},{:?},{:?}}}", number(fields, "a")?, number(fields, "b")?, number(fields, "c")?),
        "circle" => {
            let Some(Value::Object(center)) = fields.get("center") else { bail!(INVALID) };
            format!("<{},{:?}>", point(center)?, number(fields, "radius")?)
        }
        "box" if extension(fields, "type") == Some("box") => match &points(POLYGON)?[..] {
            [corner, _, opposite, _, _] => format!("{corner},{opposite}"),
            _ => bail!(INVALID),
        },
        "path" if extension(fields, "closed") == Some("true") => format!("({})", points(LINE_STRING)?.join(",")),
        "path" | "lseg" => format!("[{}]", points(LINE_STRING)?.join(",")),
        "polygon" => {
            // A ring repeats its first point.
            let mut ring = points(POLYGON)?;
            if ring.len() > 1 && ring.first() == ring.last() {
                ring.pop();
            }
            format!("({})", ring.join(","))
        }
        "geometry" | "geography" => {
            let digits = to_hex(wkb(fields)?);
            if let Some(Value::Int(srid)) = fields.get("srid") { format!("SRID={srid};{digits}") } else { digits }
        }
        _ => return Ok(None),
    }))
}

/// The type of PostgreSQL's own that a geometry came from.
pub(crate) fn built_in_type(value: &Value) -> Option<&'static str> {
    let Value::Object(fields) = value else { return None };
    ["box", "lseg", "path", "polygon"].into_iter().find(|name| extension(fields, "type") == Some(name))
}

fn extension<'a>(fields: &'a Fields, name: &str) -> Option<&'a str> {
    let Value::Object(extensions) = fields.get("extensions")? else { return None };
    if let Value::String(text) = extensions.get(name)? { Some(text) } else { None }
}

fn point(fields: &Fields) -> anyhow::Result<String> {
    Ok(format!("({:?},{:?})", number(fields, "x")?, number(fields, "y")?))
}

fn number(fields: &Fields, name: &str) -> anyhow::Result<f64> {
    if let Some(Value::Float(number)) = fields.get(name) { Ok(*number) } else { bail!(INVALID) }
}

fn wkb(fields: &Fields) -> anyhow::Result<&[u8]> {
    if let Some(Value::Bytes(bytes)) = fields.get("wkb") { Ok(bytes) } else { bail!(INVALID) }
}

/// The points of a line string, or of a polygon without holes.
fn points(wkb: &[u8], kind: u32) -> Option<Vec<String>> {
    let (order, rest) = wkb.split_first()?;
    let integer = |bytes: &[u8; 4]| if *order == 0 { u32::from_be_bytes(*bytes) } else { u32::from_le_bytes(*bytes) };
    let float = |bytes: &[u8; 8]| if *order == 0 { f64::from_be_bytes(*bytes) } else { f64::from_le_bytes(*bytes) };
    let (header, coordinates) = rest.split_at_checked(if kind == POLYGON { 12 } else { 8 })?;
    let count = match header.as_chunks().0.iter().map(integer).collect::<Vec<_>>()[..] {
        [LINE_STRING, count] | [POLYGON, 1, count] => usize::try_from(count).ok()?,
        _ => return None,
    };
    let pairs = coordinates.as_chunks::<8>().0.as_chunks::<2>().0.iter();
    let points = pairs.map(|[x, y]| format!("({:?},{:?})", float(x), float(y)));
    (count.checked_mul(16) == Some(coordinates.len())).then(|| points.collect())
}
