//! JSON texts of Lua values, as the library `cjson` of Redis reads and writes them.

use std::fmt;

use bytes::BufMut as _;
use mlua::{Lua, Value};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use crate::numbers::write_float;

/// Most bytes of a JSON text.
pub(super) const LONGEST: usize = 4 << 20;

/// Deepest nesting of tables.
const DEEPEST: usize = 128;

/// Tables up to this length may be as sparse as they like.
const SHORT: usize = 10;

/// Returns the value of a JSON text.
pub(super) fn decode(lua: &Lua, text: &[u8]) -> serde_json::Result<Value> {
    let mut text = serde_json::Deserializer::from_slice(text);
    let value = InLua(lua).deserialize(&mut text)?;
    text.end()?;
    Ok(value)
}

/// Builds values in a script's memory, which is limited. A tree outside of it could take 100 times as much as its text.
#[derive(Clone, Copy)]
struct InLua<'lua>(&'lua Lua);

impl<'de> DeserializeSeed<'de> for InLua<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, text: D) -> Result<Value, D::Error> {
        text.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for InLua<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::NULL)
    }

    fn visit_bool<E: Error>(self, is_so: bool) -> Result<Value, E> {
        Ok(Value::Boolean(is_so))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Value, E> {
        Ok(Value::Number(number))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        let text = self.0.create_string(text).map_err(E::custom)?;
        Ok(Value::String(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let table = self.0.create_table().map_err(A::Error::custom)?;
        while let Some(item) = items.next_element_seed(self)? {
            table.raw_push(item).map_err(A::Error::custom)?;
        }
        Ok(Value::Table(table))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Value, A::Error> {
        let table = self.0.create_table().map_err(A::Error::custom)?;
        while let Some((name, item)) = pairs.next_entry_seed(self, self)? {
            table.raw_set(name, item).map_err(A::Error::custom)?;
        }
        Ok(Value::Table(table))
    }
}

/// Returns a value as JSON. Bytes that are no UTF-8 stay as they are. `is_over` says when to give up.
pub(super) fn encode(value: &Value, is_over: &dyn Fn() -> bool) -> Result<Vec<u8>, String> {
    let text = Vec::new();
    let mut writer = Writer { text, is_over };
    writer.write(value, DEEPEST)?;
    Ok(writer.text)
}

/// Writes a JSON text.
struct Writer<'a> {
    text: Vec<u8>,
    is_over: &'a dyn Fn() -> bool,
}

impl Writer<'_> {
    fn write(&mut self, value: &Value, deepest: usize) -> Result<(), String> {
        if self.text.len() > LONGEST {
            return Err("the JSON text would be too long".to_owned());
        }
        match value {
            Value::Nil => self.text.put_slice(b"null"),
            value if *value == Value::NULL => self.text.put_slice(b"null"),
            Value::Boolean(is_so) => self.text.put_slice(is_so.to_string().as_bytes()),
            Value::Integer(_) | Value::Number(_) => self.text.put_slice(number(value)?.as_bytes()),
            Value::String(written) if written.as_bytes().len() > LONGEST => {
                return Err("the JSON text would be too long".to_owned());
            }
            Value::String(written) => self.write_string(&written.as_bytes()),
            // Walking a table takes as long as it has room, even if it is empty.
            Value::Table(_) if (self.is_over)() => {
                return Err("the script took too long".to_owned());
            }
            Value::Table(table) => {
                let deepest = deepest
                    .checked_sub(1)
                    .ok_or("Cannot serialise, excessive depth")?;
                self.write_table(table, deepest)?;
            }
            other => {
                let kind = other.type_name();
                return Err(format!("Cannot serialise {kind}: type not supported"));
            }
        }
        Ok(())
    }

    fn write_string(&mut self, written: &[u8]) {
        self.text.push(b'"');
        for byte in written {
            match byte {
                b'"' | b'\\' | b'/' => self.text.put_slice(&[b'\\', *byte]),
                b'\n' => self.text.put_slice(b"\\n"),
                b'\r' => self.text.put_slice(b"\\r"),
                b'\t' => self.text.put_slice(b"\\t"),
                0x08 => self.text.put_slice(b"\\b"),
                0x0c => self.text.put_slice(b"\\f"),
                0..0x20 | 0x7f => self.text.put_slice(format!("\\u{byte:04x}").as_bytes()),
                _ => self.text.push(*byte),
            }
        }
        self.text.push(b'"');
    }

    /// Writes a table as an array if all of its keys are positions, else as an object.
    fn write_table(&mut self, table: &mlua::Table, deepest: usize) -> Result<(), String> {
        let position = |key: &Value| match key {
            Value::Integer(at) => usize::try_from(*at).ok().filter(|at| *at > 0),
            Value::Number(at) if at.fract() == 0.0 => {
                format!("{at}").parse().ok().filter(|at| *at > 0)
            }
            _ => None,
        };
        let (mut items, mut last) = (0, Some(0));
        for pair in table.pairs::<Value, Value>() {
            let (key, _) = pair.map_err(|error| error.to_string())?;
            items += 1;
            last = last.zip(position(&key)).map(|(last, at)| last.max(at));
        }
        match last.filter(|last| *last > 0) {
            Some(last) if last > SHORT && last > 2 * items => {
                return Err("Cannot serialise table: excessively sparse array".to_owned());
            }
            Some(last) => {
                for at in 1..=last {
                    self.text.push(if at == 1 { b'[' } else { b',' });
                    let item = table.raw_get::<Value>(at);
                    self.write(&item.map_err(|error| error.to_string())?, deepest)?;
                }
                self.text.push(b']');
            }
            None => {
                self.text.push(b'{');
                for (at, pair) in table.pairs::<Value, Value>().enumerate() {
                    let (key, item) = pair.map_err(|error| error.to_string())?;
                    if at > 0 {
                        self.text.push(b',');
                    }
                    match &key {
                        Value::String(name) => self.write_string(&name.as_bytes()),
                        Value::Integer(_) | Value::Number(_) => {
                            self.write_string(number(&key)?.as_bytes());
                        }
                        _ => {
                            let message =
                                "Cannot serialise table: table key must be a number or string";
                            return Err(message.to_owned());
                        }
                    }
                    self.text.push(b':');
                    self.write(&item, deepest)?;
                }
                self.text.push(b'}');
            }
        }
        Ok(())
    }
}

/// Returns a number with 14 digits at most.
fn number(value: &Value) -> Result<String, String> {
    match value {
        Value::Integer(number) => Ok(number.to_string()),
        Value::Number(number) if number.is_finite() => {
            let short = format!("{number:.13e}").parse();
            Ok(write_float(short.unwrap_or(*number)))
        }
        _ => Err("Cannot serialise number: must not be NaN or Infinity".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_written_as_redis_does() {
        let lua = Lua::new();
        for (value, expected) in [
            ("{}", Ok("{}")),
            ("{1, 'a/b', 2.5, true}", Ok(r#"[1,"a\/b",2.5,true]"#)),
            ("{[5] = 1}", Ok("[null,null,null,null,1]")),
            (
                "{[1] = 1, [100] = 1}",
                Err("Cannot serialise table: excessively sparse array"),
            ),
            ("{[1.5] = 'x'}", Ok(r#"{"1.5":"x"}"#)),
            ("0.1 + 0.2", Ok("0.3")),
            (
                "1 / 0",
                Err("Cannot serialise number: must not be NaN or Infinity"),
            ),
            ("'\\n\\1'", Ok(r#""\n\u0001""#)),
        ] {
            let found: Value = lua.load(format!("return {value}")).eval().unwrap();
            let text = encode(&found, &|| false).map(|text| String::from_utf8(text).unwrap());
            let expected = expected.map(str::to_owned).map_err(str::to_owned);
            assert_eq!(text, expected, "{value}");
        }
        let mixed: Value = lua.load("return {[1] = 'a', b = 'c'}").eval().unwrap();
        let mixed: serde_json::Value =
            serde_json::from_slice(&encode(&mixed, &|| false).unwrap()).unwrap();
        assert_eq!(mixed, serde_json::json!({"1": "a", "b": "c"}));
    }
}
