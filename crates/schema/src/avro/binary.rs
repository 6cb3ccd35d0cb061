//! Avro's binary encoding. As in Confluent's serializers, a top-level `bytes` value has no length.

use super::{Kind, Schema, TypeId, Value};
use crate::limits::Budget;
use crate::{DataError, varint};

impl Schema {
    /// Decodes one value, which must fill the payload.
    pub fn decode(&self, payload: &[u8]) -> Result<Value, DataError> {
        if matches!(self[self.root].kind, Kind::Bytes) {
            return Ok(Value::Bytes(payload.to_vec()));
        }
        let mut reader = Reader { schema: self, input: payload, budget: Budget::default() };
        let value = reader.value(self.root, 0)?;
        match reader.input.len() {
            0 => Ok(value),
            extra => Err(DataError::new(format!("{extra} bytes follow the end of the record"))),
        }
    }

    pub fn encode(&self, value: &Value) -> Result<Vec<u8>, DataError> {
        if let (Kind::Bytes, Value::Bytes(bytes)) = (&self[self.root].kind, value) {
            return Ok(bytes.clone());
        }
        let mut out = Vec::new();
        self.write(&mut out, self.root, value).map(|()| out)
    }

    fn write(&self, out: &mut Vec<u8>, id: TypeId, value: &Value) -> Result<(), DataError> {
        match (&self[id].kind, value) {
            (Kind::Null, Value::Null) => {}
            (Kind::Boolean, Value::Boolean(value)) => out.push(u8::from(*value)),
            (Kind::Int, Value::Integer(number)) if i32::try_from(*number).is_ok() => varint::write(out, *number),
            (Kind::Long, Value::Integer(number)) => varint::write(out, *number),
            (Kind::Float, Value::Float(number)) => out.extend(number.to_le_bytes()),
            (Kind::Double, Value::Double(number)) => out.extend(number.to_le_bytes()),
            (Kind::Bytes, Value::Bytes(bytes)) => write_bytes(out, bytes),
            (Kind::String, Value::String(text)) => write_bytes(out, text.as_bytes()),
            (Kind::Fixed(size), Value::Bytes(bytes)) if bytes.len() == *size => out.extend(bytes),
            (Kind::Enum { symbols, .. }, Value::Enum(index)) if *index < symbols.len() => {
                varint::write_size(out, *index)
            }
            (Kind::Array(id), Value::Array(items)) => write_block(out, items, |out, item| self.write(out, *id, item))?,
            (Kind::Map(id), Value::Map(entries)) => write_block(out, entries, |out, (key, value)| {
                write_bytes(out, key.as_bytes());
                self.write(out, *id, value)
            })?,
            (Kind::Union(branches), Value::Union(index, value)) if *index < branches.len() => {
                varint::write_size(out, *index);
                self.write(out, branches[*index], value)?;
            }
            (Kind::Record(fields), Value::Record(values)) if fields.len() == values.len() => {
                for ((name, field), value) in fields.iter().zip(values) {
                    self.write(out, field.type_id, value).map_err(|error| error.at(name))?;
                }
            }
            _ => return Err(DataError::new(format!("the value does not fit the type {}", self[id].label()))),
        }
        Ok(())
    }
}

fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    varint::write_size(out, bytes.len());
    out.extend(bytes);
}

fn write_block<T>(
    out: &mut Vec<u8>,
    items: &[T],
    write: impl Fn(&mut Vec<u8>, &T) -> Result<(), DataError>,
) -> Result<(), DataError> {
    if !items.is_empty() {
        varint::write_size(out, items.len());
    }
    items.iter().try_for_each(|item| write(out, item))?;
    out.push(0);
    Ok(())
}

struct Reader<'a> {
    schema: &'a Schema,
    input: &'a [u8],
    /// Also pays for the names and symbols that a caller will copy from the schema.
    budget: Budget,
}

impl Reader<'_> {
    fn value(&mut self, id: TypeId, depth: usize) -> Result<Value, DataError> {
        self.budget.value(depth)?;
        Ok(match &self.schema[id].kind {
            Kind::Null => Value::Null,
            Kind::Boolean => match self.array()? {
                [byte @ (0 | 1)] => Value::Boolean(byte == 1),
                _ => return Err(DataError::new("a boolean is neither 0 nor 1")),
            },
            Kind::Int => {
                let number = i32::try_from(varint::read(&mut self.input)?);
                Value::Integer(number.map_err(|_| DataError::new("an int has more than 32 bits"))?.into())
            }
            Kind::Long => Value::Integer(varint::read(&mut self.input)?),
            Kind::Float => Value::Float(f32::from_le_bytes(self.array()?)),
            Kind::Double => Value::Double(f64::from_le_bytes(self.array()?)),
            Kind::Bytes => Value::Bytes(self.bytes()?),
            Kind::String => Value::String(self.string()?),
            Kind::Fixed(size) => Value::Bytes(self.take(*size)?),
            Kind::Enum { symbols, .. } => {
                let index = self.index(symbols.len(), "symbol")?;
                self.budget.bytes(symbols[index].len())?;
                Value::Enum(index)
            }
            Kind::Array(items) => Value::Array(self.blocks(|this| this.value(*items, depth + 1))?),
            Kind::Map(values) => Value::Map(self.blocks(|this| Ok((this.string()?, this.value(*values, depth + 1)?)))?),
            Kind::Union(branches) => {
                let index = self.index(branches.len(), "branch")?;
                self.budget.bytes(self.schema[branches[index]].label().len())?;
                Value::Union(index, Box::new(self.value(branches[index], depth + 1)?))
            }
            Kind::Record(fields) => {
                let mut values = Vec::new();
                for (name, field) in fields {
                    self.budget.bytes(name.len())?;
                    values.push(self.value(field.type_id, depth + 1).map_err(|error| error.at(name))?);
                }
                Value::Record(values)
            }
        })
    }

    fn blocks<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, DataError>) -> Result<Vec<T>, DataError> {
        let mut items = Vec::new();
        loop {
            let count = varint::read(&mut self.input)?;
            if count == 0 {
                return Ok(items);
            }
            // A negative count is followed by the block's size in bytes.
            if count < 0 {
                varint::read_size(&mut self.input)?;
            }
            for _ in 0..count.unsigned_abs() {
                items.push(item(self).map_err(|error| error.at(items.len()))?);
            }
        }
    }

    fn index(&mut self, count: usize, what: &str) -> Result<usize, DataError> {
        let index = varint::read_size(&mut self.input)?;
        if index < count { Ok(index) } else { Err(DataError::new(format!("the schema has no {what} number {index}"))) }
    }

    fn string(&mut self) -> Result<String, DataError> {
        String::from_utf8(self.bytes()?).map_err(|_| DataError::new("a string is not UTF-8"))
    }

    fn bytes(&mut self) -> Result<Vec<u8>, DataError> {
        let length = varint::read_size(&mut self.input)?;
        self.take(length)
    }

    fn take(&mut self, length: usize) -> Result<Vec<u8>, DataError> {
        let bytes = self.input.split_off(..length).ok_or_else(DataError::truncated)?;
        self.budget.bytes(length).map(|()| bytes.to_vec())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DataError> {
        let (bytes, rest) = self.input.split_first_chunk().ok_or_else(DataError::truncated)?;
        self.input = rest;
        Ok(*bytes)
    }
}
