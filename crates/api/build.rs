//! Compiles the protobuf definitions in Rust, so that no `protoc` is needed on the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use protox::prost_reflect::prost_types::FileDescriptorSet;

/// Writes the schema of the Raft log for `src/feature_level.rs`: a line `MESSAGE` per message, followed by a line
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
    // The fuzzer builds stacks from the schema.
    let mut rest = vec![".orca.log.v1.State", ".orca.log.v1.Entry", ".orca.types.v1.Stack"];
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
    let protos = [
        "alert.proto",
        "types.proto",
        "control.proto",
        "dispatcher.proto",
        "node.proto",
        "network.proto",
        "backup.proto",
        "orders.proto",
        "rebuild.proto",
        "image.proto",
        "log.proto",
        "agent.proto",
        "files.proto",
        "store.proto",
        "swarm.proto",
        "daemon.proto",
    ];

    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(protos, ["proto"])?;
    write_log_fields(&descriptors)?;

    // `BTreeMap` gives map fields a stable order, so that equal values encode to equal bytes. Messages that hold
    // secrets have a custom `Debug` in `src/convert/secret.rs`.
    let secret = [
        "orca.types.v1.SecretSpec",
        "orca.types.v1.AssignmentsDiff",
        "orca.types.v1.HostCredentials",
        "orca.types.v1.AlertTarget",
        "orca.types.v1.KeyedCertificate",
        "orca.image.v1.Credentials",
        "orca.image.v1.TaskCredentials",
        "orca.types.v1.RootCa",
        "orca.types.v1.RootRotation",
        "orca.log.v1.Change",
        "orca.log.v1.UserCa",
        "orca.log.v1.PrivateKey",
        "orca.log.v1.PullCredentials",
        "orca.backup.v1.S3Access",
        "orca.backup.v1.CreateTargetRequest",
        "orca.backup.v1.CreateTargetResponse",
        "orca.backup.v1.UpdateTargetRequest",
        "orca.backup.v1.CheckTargetRequest",
        "orca.backup.v1.OrderedVolume",
        "orca.backup.v1.StoredTarget",
        "orca.swarm.v1.JoinRequest",
        "orca.swarm.v1.RestoreHeader",
        "orca.swarm.v1.RebuildRequest",
        "orca.swarm.v1.UnlockRequest",
        "orca.control.v1.BackupRequest",
        "orca.control.v1.BindAcmeAccountRequest",
        "orca.control.v1.DnsZone",
        "orca.control.v1.UnlockKeyResponse",
        "orca.swarm.v1.IssueNodeCertificateRequest",
        "orca.image.v1.BuildStart",
    ];

    // Use `Bytes` for stream data, so that it is forwarded without copying.
    let streams = [".orca.node.v1.StreamOutput", ".orca.node.v1.AttachInput", ".orca.node.v1.ExecInput"];
    let build = streams.into_iter().fold(tonic_prost_build::configure(), |build, path| build.bytes(path));
    build
        .bytes(".orca.store.v1")
        .btree_map(".")
        // An empty member would otherwise take kilobytes of memory for two bytes of a request.
        .boxed(".orca.types.v1.GroupMember.container")
        .skip_debug(secret)
        .compile_fds(descriptors)?;
    Ok(())
}
