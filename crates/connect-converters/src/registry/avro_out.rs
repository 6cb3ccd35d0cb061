//! Connect's schemas as Avro schemas.

use std::collections::HashMap;

use anyhow::ensure;
use vltava_connect_api::{Field, Schema, Type};
use vltava_schema::{Json, Members};

use super::metadata::{self, set};
use super::names::{self, AVRO_NAMESPACE, MAP_ENTRY, UNNAMED};
use super::{Mapping, to_json};

/// A null key or value is not encoded, so the top level is never a union.
pub(super) fn schema(schema: &Schema, mapping: &Mapping) -> anyhow::Result<Json> {
    Writer { mapping, records: HashMap::new() }.required(schema)
}

struct Writer<'a> {
    mapping: &'a Mapping,
    /// Avro defines each name once.
    records: HashMap<String, Vec<Field>>,
}

impl Writer<'_> {
    fn any(&mut self, schema: &Schema) -> anyhow::Result<Json> {
        let required = self.required(schema)?;
        // A default has the type of the union's first branch.
        Ok(match (schema.optional, to_json::default(schema, self.mapping)?) {
            (false, _) => required,
            (true, None) => Json::Array(vec!["null".into(), required]),
            (true, Some(_)) => Json::Array(vec![required, "null".into()]),
        })
    }

    fn required(&mut self, schema: &Schema) -> anyhow::Result<Json> {
        let plain = |name: &str| Json::object([("type", name.into())]);
        let mut json = match &schema.kind {
            Type::Boolean => plain("boolean"),
            Type::Int8 | Type::Int16 | Type::Int32 => plain("int"),
            Type::Int64 => plain("long"),
            Type::Float32 => plain("float"),
            Type::Float64 => plain("double"),
            Type::String => plain("string"),
            Type::Bytes => plain("bytes"),
            Type::Array(items) => Json::object([("type", "array".into()), ("items", self.any(items)?)]),
            Type::Map { keys, values } if metadata::are_names(keys) => {
                Json::object([("type", "map".into()), ("values", self.any(values)?)])
            }
            Type::Map { keys, values } => {
                let fields = [("key", keys), ("value", values)]
                    .map(|(name, schema)| Field { name: name.into(), schema: schema.clone() });
                let mut entry = self.record(self.unused(MAP_ENTRY), &fields, None)?;
                if let Json::Object(members) = &mut entry {
                    set(members, "connect.internal.type", Some("MapEntry"));
                }
                Json::object([("type", "array".into()), ("items", entry)])
            }
            Type::Struct(fields) => {
                let name = schema.name.as_ref().map(|name| names::dotted(name, self.mapping)).transpose()?;
                let name = name.unwrap_or_else(|| self.unused(&format!("{AVRO_NAMESPACE}.{UNNAMED}")));
                self.record(name, fields, schema.doc.as_deref())?
            }
        };
        if let Json::Object(members) = &mut json {
            self.annotate(members, schema)?;
        }
        Ok(json)
    }

    fn record(&mut self, name: String, fields: &[Field], doc: Option<&str>) -> anyhow::Result<Json> {
        if let Some(defined) = self.records.insert(name.clone(), fields.to_vec()) {
            ensure!(defined == fields, "two different structs have the name {name}");
            return Ok(Json::String(name));
        }
        let mut declared = Vec::new();
        for Field { name, schema } in fields {
            let mut field = Members::new();
            set(&mut field, "name", Some(&*names::simple(name, self.mapping)?));
            set(&mut field, "type", Some(self.any(schema)?));
            set(&mut field, "doc", schema.doc.as_deref());
            set(
                &mut field,
                "default",
                to_json::default(schema, self.mapping)?.or(schema.optional.then_some(Json::Null)),
            );
            declared.push(Json::Object(field));
        }
        Ok(Json::object([
            ("type", "record".into()),
            ("name", Json::String(name)),
            // A name without dots must not inherit the enclosing namespace.
            ("namespace", "".into()),
            ("doc", doc.map_or(Json::Null, Json::from)),
            ("fields", Json::Array(declared)),
        ]))
    }

    fn unused(&self, base: &str) -> String {
        let mut names = std::iter::once(base.to_owned()).chain((2_usize..).map(|number| format!("{base}{number}")));
        names.find(|name| !self.records.contains_key(name)).expect("there are more names than records")
    }

    fn annotate(&self, members: &mut Members, schema: &Schema) -> anyhow::Result<()> {
        if schema.is_named(Schema::DECIMAL) {
            let scale = metadata::scale(schema)?;
            let precision: Option<i32> = [Schema::PRECISION, Schema::COLUMN_PRECISION]
                .into_iter()
                .find_map(|name| schema.parameters.get(name)?.parse().ok());
            // Avro has no negative scale. The same numbers fit the scale 0, with more digits.
            if scale < 0 {
                let digits = precision.map_or(Schema::DEFAULT_PRECISION, |digits| digits.saturating_sub(scale));
                return self.annotate(members, &Schema::decimal(0).with_parameter(Schema::COLUMN_PRECISION, digits));
            }
            let precision = precision.unwrap_or(Schema::DEFAULT_PRECISION).max(scale).max(1);
            set(members, "scale", Some(Json::integer(scale)));
            set(members, "precision", Some(Json::integer(precision)));
        }
        if self.mapping.keeps_metadata {
            set(members, "connect.doc", schema.doc.as_deref());
            metadata::write(members, schema);
            set(members, "connect.default", to_json::default(schema, self.mapping)?);
            set(members, metadata::NAME, schema.name.as_deref());
            set(
                members,
                metadata::TYPE,
                metadata::type_name(&schema.kind).filter(|_| matches!(schema.kind, Type::Int8 | Type::Int16)),
            );
        }
        let logical = match schema.name.as_deref() {
            Some(Schema::DECIMAL) => Some("decimal"),
            Some(Schema::DATE) => Some("date"),
            Some(Schema::TIME) => Some("time-millis"),
            Some(Schema::TIMESTAMP) => Some("timestamp-millis"),
            _ => None,
        };
        set(members, "logicalType", logical);
        Ok(())
    }
}
