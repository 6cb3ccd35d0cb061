//! A schema file with its type and references, as `register` and `check` take it.

use std::fmt;

use anyhow::{Context as _, bail};
use clap::Args;
use vltava_admin::schemas;
use vltava_schema::limits::MAX_SCHEMA_BYTES;
use vltava_schema::{Format, Json, Schema};
use vltava_schema_client::{Client, Definition};

use crate::commands::pair;
use crate::text_file;

#[derive(Debug, Args)]
pub struct SchemaFile {
    /// The schema's file, or - for standard input.
    file: String,
    /// avro, protobuf or json [default: by the file's extension and content].
    #[arg(long = "type", value_name = "TYPE")]
    format: Option<Format>,
    /// A registered schema that this one uses. NAME is the Avro type, the import's path or the $ref. May be repeated.
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = pair)]
    references: Vec<(String, String)>,
}

impl SchemaFile {
    pub fn read(&self) -> anyhow::Result<Definition> {
        let path = if self.file == "-" { "/dev/stdin" } else { &self.file };
        let text = text_file::normalize_line_endings(&text_file::read(path, MAX_SCHEMA_BYTES as u64)?);
        let format = self.format.map_or_else(|| detect(&self.file, &text), Ok).with_context(|| self.to_string())?;
        Ok(Definition { format, text, references: Vec::new() })
    }

    pub async fn with_references(&self, mut definition: Definition, client: &Client) -> anyhow::Result<Definition> {
        for (name, target) in &self.references {
            let reference = schemas::reference(client, name, target).await;
            definition.references.push(reference.with_context(|| format!("reference {name}"))?);
        }
        Ok(definition)
    }
}

impl fmt::Display for SchemaFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if self.file == "-" { "standard input" } else { &self.file })
    }
}

/// A `.json` file may hold either JSON format, and almost any object is a valid JSON Schema. So it takes evidence.
fn detect(name: &str, text: &str) -> anyhow::Result<Format> {
    const ADVICE: &str = "cannot tell the schema's type; add --type avro, --type protobuf or --type json";
    let json = match (name.to_ascii_lowercase().rsplit('.').next(), Json::parse(text)) {
        (Some("avsc" | "avro"), _) => return Ok(Format::Avro),
        (Some("proto"), _) => return Ok(Format::Protobuf),
        (_, Ok(json)) => json,
        // Avro allows comments.
        _ if Schema::parse(Format::Avro, text, &[]).is_ok() => return Ok(Format::Avro),
        _ if text.trim().is_empty() => bail!("the file is empty"),
        (extension, Err(error)) if extension == Some("json") || text.trim_start().starts_with(['{', '[']) => {
            return Err(error.into());
        }
        _ if text.lines().any(|line| line.starts_with("syntax") || line.starts_with("message")) => {
            return Ok(Format::Protobuf);
        }
        _ => bail!(ADVICE),
    };
    let has = |keywords: &[&str]| keywords.iter().any(|keyword| json.get(keyword).is_some());
    Ok(match (&json, json.get("type").and_then(Json::as_str)) {
        (Json::String(_) | Json::Array(_), _) => Format::Avro,
        (_, Some("record" | "enum" | "fixed" | "map" | "int" | "long" | "float" | "double" | "bytes")) => Format::Avro,
        (_, Some("object" | "integer" | "number")) => Format::Json,
        _ if has(&["fields", "symbols"]) => Format::Avro,
        _ if has(&["$schema", "$ref", "properties", "oneOf", "anyOf", "allOf"]) => Format::Json,
        (_, None) if has(&["schema"]) => {
            bail!("this is the body of a REST request; give only the text of its \"schema\"")
        }
        _ => bail!(ADVICE),
    })
}
