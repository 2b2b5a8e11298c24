//! Compiles the `.proto` files with a pure Rust compiler, so that no `protoc` is needed, and
//! keeps the descriptor set for server reflection, and what messages weigh in memory.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::{env, error::Error, fs};

use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{FieldDescriptorProto, FileDescriptorSet};

const FILES: [&str; 7] = [
    "annulus/ring/v1/ring.proto",
    "annulus/kv/v1/kv.proto",
    "annulus/kv/v1/types.proto",
    "annulus/peer/v1/peer.proto",
    "annulus/admin/v1/admin.proto",
    "annulus/site/v1/site.proto",
    "annulus/cluster/v1/cluster.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=annulus");
    let descriptors = protox::compile(FILES, ["."])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    fs::write(out.join("shapes.rs"), shapes(&descriptors)?)?;
    tonic_prost_build::configure()
        .bytes(".")
        // Errors name the kind of a reply that was not expected.
        .enum_attribute(
            ".annulus.peer.v1.Reply.body",
            r#"#[derive(strum::IntoStaticStr)] #[strum(serialize_all = "snake_case")]"#,
        )
        .codec_path("crate::weight::WeighingCodec")
        .compile_fds(descriptors)?;
    Ok(())
}

/// What `src/weight.rs` knows of each message.
fn shapes(descriptors: &FileDescriptorSet) -> Result<String, Box<dyn Error>> {
    let files = descriptors.file.iter();
    let messages: Vec<_> = files
        .flat_map(|file| {
            let package = file.package();
            let messages = file.message_type.iter();
            messages.map(move |message| (format!(".{package}.{}", message.name()), message))
        })
        .collect();
    let names = messages.iter().map(|(name, _)| name.as_str());
    let places: BTreeMap<&str, usize> = names.zip(0..).collect();
    let mut shapes = format!("static SHAPES: [&[Field]; {}] = [\n", messages.len());
    let mut known = String::new();
    for (place, (name, message)) in messages.iter().enumerate() {
        let fields = message.field.iter();
        let fields: Vec<String> = fields.filter_map(|field| shape(field, &places)).collect();
        writeln!(shapes, "    &[{}],", fields.join(", "))?;
        let path = path_of(name);
        writeln!(
            known,
            "impl Weighed for {path} {{ const SHAPE: usize = {place}; }}"
        )?;
    }
    Ok(format!("{shapes}];\n{known}"))
}

/// `None`: it takes as many bytes in memory as on the wire, or fewer.
fn shape(field: &FieldDescriptorProto, places: &BTreeMap<&str, usize>) -> Option<String> {
    let is_list = field.label() == Label::Repeated;
    let in_list = |size: String| if is_list { size } else { "0".to_owned() };
    let (each, per_byte, message) = match field.r#type() {
        Type::Message => {
            let name = field.type_name();
            let each = in_list(format!("size_of::<{}>()", path_of(name)));
            (each, 0, Some(places[name]))
        }
        Type::String | Type::Bytes if is_list => ("size_of::<bytes::Bytes>()".to_owned(), 0, None),
        _ if is_list => ("8".to_owned(), 8, None),
        _ => return None,
    };
    let number = field.number();
    Some(format!(
        "Field {{ number: {number}, each: {each}, per_byte: {per_byte}, message: {message:?} }}"
    ))
}

/// `.annulus.peer.v1.Hello` is `crate::peer::v1::Hello`.
fn path_of(name: &str) -> String {
    name.replacen(".annulus", "crate", 1).replace('.', "::")
}
