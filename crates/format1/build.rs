//! Compiles the protobuf definitions in Rust, so that no `protoc` is needed on the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use protox::prost_reflect::prost_types::FileDescriptorSet;

/// Writes the schema of the Raft log for `src/api/feature_level.rs`: a line `MESSAGE` per message, followed by a line
/// `NUMBER NAME [MESSAGE]` per field.
fn write_log_fields(files: &FileDescriptorSet) -> Result<(), Box<dyn std::error::Error>> {
    let mut messages = BTreeMap::new();
    let mut rest: Vec<_> = Vec::new();
    for file in &files.file {
        rest.extend(
            file.message_type.iter().map(|message| (format!(".{}.{}", file.package(), message.name()), message)),
        );
    }

    while let Some((name, message)) = rest.pop() {
        rest.extend(message.nested_type.iter().map(|nested| (format!("{name}.{}", nested.name()), nested)));
        messages.insert(name, message);
    }

    let mut text = String::new();
    let mut seen = BTreeSet::new();
    let mut rest = vec![".orca.log.v1.State", ".orca.log.v1.Entry"];
    while let Some(name) = rest.pop() {
        let Some(message) = messages.get(name).filter(|_| seen.insert(name)) else { continue };
        writeln!(text, "{}", name.trim_start_matches(".orca."))?;
        for field in &message.field {
            // Enum fields also have a type name, so check that it names a message.
            let inner = messages.get_key_value(field.type_name()).map(|(inner, _)| inner.as_str());
            let shown = inner.map(|inner| inner.trim_start_matches(".orca.")).unwrap_or_default();
            writeln!(text, " {} {} {shown}", field.number(), field.name())?;
            rest.extend(inner);
        }
    }

    std::fs::write(std::path::Path::new(&std::env::var("OUT_DIR")?).join("log-fields.txt"), text)?;
    Ok(())
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let mut descriptors = protox::compile(["log.proto"], ["proto"])?;
    write_log_fields(&descriptors)?;

    // The codec has its own type for `Entry`, which leaves the commands encoded.
    for file in descriptors.file.iter_mut().filter(|file| file.name() == "log.proto") {
        file.message_type.retain(|message| message.name() != "Entry");
        file.source_code_info = None;
    }

    // `BTreeMap` gives map fields a stable order, so that equal values encode to equal bytes. No message has `Debug`,
    // because many hold secrets.
    prost_build::Config::new()
        .btree_map(["."])
        .boxed(".orca.log.v1.CertificateChange.change.put")
        .boxed(".orca.types.v1.GroupMember.container")
        .skip_debug(["."])
        .compile_fds(descriptors)?;
    Ok(())
}
