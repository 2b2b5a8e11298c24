//! Generates messages that no client would send, of any type, from the protobuf descriptors, so that new fields are
//! covered automatically.
//!
//! Numbers are mostly the limits of their range. Texts and bytes are often valid values for a node, because otherwise a
//! message would already be refused for its first field.

use std::collections::BTreeMap;

use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, encode_varint, skip_field};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, RngExt as _, SeedableRng as _};

/// Largest depth of nested messages.
const MOST_DEPTH: usize = 6;

/// Generator of messages, reproducible from its seed.
#[derive(Debug)]
pub struct AnyMessage {
    chance: SmallRng,
    types: BTreeMap<String, DescriptorProto>,
    pub texts: Vec<String>,
    pub bytes: Vec<Vec<u8>>,
    /// Valid messages by type name; slightly changed versions of these are generated, too.
    pub valid: BTreeMap<&'static str, Vec<u8>>,
}

impl AnyMessage {
    pub fn new(seed: u64) -> Self {
        let descriptors = FileDescriptorSet::decode(annulus_proto::DESCRIPTORS).unwrap();
        let types = descriptors.file.into_iter().flat_map(|file| {
            let package = file.package().to_owned();
            let name = move |it: DescriptorProto| (format!("{package}.{}", it.name()), it);
            file.message_type.into_iter().map(name)
        });
        Self {
            chance: SmallRng::seed_from_u64(seed),
            types: types.collect(),
            texts: Vec::new(),
            bytes: Vec::new(),
            valid: BTreeMap::new(),
        }
    }

    /// Returns a message of this type.
    pub fn make(&mut self, name: &str) -> Vec<u8> {
        let mut message = Vec::new();
        self.fill(name, MOST_DEPTH, &mut message);
        message
    }

    /// Changes some fields of a message, mostly of a nested one. It appends fields: of a number that occurs twice the
    /// last one counts, and messages that occur twice are merged.
    pub fn change(&mut self, name: &str, message: &mut Vec<u8>) {
        let fields = self.types[name].field.clone();
        let is_inside = |field: &&FieldDescriptorProto| {
            field.r#type() == Type::Message && has_field(message, field.number())
        };
        let inside: Vec<_> = fields.iter().filter(is_inside).collect();
        if let Some(field) = inside.choose(&mut self.chance)
            && self.chance.random_bool(0.8)
        {
            let mut changes = Vec::new();
            self.change(&field.type_name()[1..], &mut changes);
            put_content(message, field, changes);
            return;
        }
        for _ in 0..self.chance.random_range(1..4) {
            if let Some(field) = fields.choose(&mut self.chance) {
                self.put(field, MOST_DEPTH - 1, message);
            }
        }
    }

    fn fill(&mut self, name: &str, depth: usize, message: &mut Vec<u8>) {
        if let Some(valid) = self.valid.get(name)
            && self.chance.random_bool(0.6)
        {
            message.extend_from_slice(valid);
            if self.chance.random_bool(0.8) {
                self.change(name, message);
            }
            return;
        }
        let fields = self.types[name].field.clone();
        let is_choice =
            |field: &&FieldDescriptorProto| field.oneof_index.is_some() && !field.proto3_optional();
        let (choices, others): (Vec<_>, Vec<_>) = fields.iter().partition(is_choice);
        for field in others {
            if self.chance.random_bool(0.8) {
                self.put(field, depth, message);
            }
        }
        if let Some(field) = choices.choose(&mut self.chance) {
            self.put(field, depth, message);
        }
    }

    fn put(&mut self, field: &FieldDescriptorProto, depth: usize, message: &mut Vec<u8>) {
        let times = match field.label() {
            Label::Repeated => *[0, 1, 2, 3, 300].choose(&mut self.chance).unwrap(),
            _ => 1,
        };
        // Long lists of long lists would only take time.
        let times = if depth < MOST_DEPTH - 2 {
            times.min(3)
        } else {
            times
        };
        for _ in 0..times {
            self.put_one(field, depth, message);
        }
    }

    fn put_one(&mut self, field: &FieldDescriptorProto, depth: usize, message: &mut Vec<u8>) {
        let number = u64::try_from(field.number()).unwrap() << 3;
        match field.r#type() {
            Type::Double | Type::Fixed64 | Type::Sfixed64 => {
                encode_varint(number | 1, message);
                let value = self.number(u64::MAX);
                message.extend_from_slice(&value.to_le_bytes());
            }
            Type::Float | Type::Fixed32 | Type::Sfixed32 => {
                encode_varint(number | 5, message);
                let value = self.number(u32::MAX.into()).to_le_bytes();
                message.extend_from_slice(&value[..4]);
            }
            Type::String | Type::Bytes | Type::Message | Type::Group => {
                if depth == 0 {
                    return;
                }
                let content = match field.r#type() {
                    Type::String => self.text().into_bytes(),
                    Type::Bytes => self.some_bytes(),
                    _ => {
                        let mut content = Vec::new();
                        self.fill(&field.type_name()[1..], depth - 1, &mut content);
                        content
                    }
                };
                put_content(message, field, content);
            }
            Type::Uint32 => {
                encode_varint(number, message);
                let value = self.number(u32::MAX.into());
                encode_varint(value, message);
            }
            Type::Bool | Type::Enum => {
                encode_varint(number, message);
                let value = self.chance.random_range(0..8);
                encode_varint(value, message);
            }
            _ => {
                encode_varint(number, message);
                let value = self.number(u64::MAX);
                encode_varint(value, message);
            }
        }
    }

    fn number(&mut self, most: u64) -> u64 {
        let random = self.chance.next_u64() % most;
        let numbers = [0, 1, 1, 2, 3, 15, most / 2, most - 1, most, most, random];
        *numbers.choose(&mut self.chance).unwrap()
    }

    fn text(&mut self) -> String {
        if !self.texts.is_empty() && self.chance.random_bool(0.8) {
            return self.texts.choose(&mut self.chance).unwrap().clone();
        }
        let length = self.chance.random_range(0..40);
        let letters = (0..length).map(|_| self.chance.random::<char>());
        letters.collect()
    }

    fn some_bytes(&mut self) -> Vec<u8> {
        if !self.bytes.is_empty() && self.chance.random_bool(0.8) {
            let mut bytes = self.bytes.choose(&mut self.chance).unwrap().clone();
            if !bytes.is_empty() && self.chance.random_bool(0.3) {
                let at = self.chance.random_range(0..bytes.len());
                bytes[at] = *[0, 1, 0x7f, 0x80, 0xff].choose(&mut self.chance).unwrap();
            }
            return bytes;
        }
        let mut bytes = vec![0; self.chance.random_range(0..60)];
        self.chance.fill_bytes(&mut bytes);
        bytes
    }
}

fn put_content(message: &mut Vec<u8>, field: &FieldDescriptorProto, content: Vec<u8>) {
    encode_varint(u64::try_from(field.number()).unwrap() << 3 | 2, message);
    encode_varint(content.len() as u64, message);
    message.extend(content);
}

/// Returns whether a message has a nested message, text or bytes in the field with this number.
fn has_field(mut message: &[u8], number: i32) -> bool {
    while let Ok((found, wire_type)) = decode_key(&mut message) {
        if i64::from(found) == i64::from(number) && wire_type == WireType::LengthDelimited {
            return true;
        }
        if skip_field(wire_type, found, &mut message, DecodeContext::default()).is_err() {
            return false;
        }
    }
    false
}
