//! Holds the public admin API to its promise, and makes its reference from the .proto file.
//!
//! `UPDATE_GOLDENFILES=1` writes the reference, and adds new calls and fields to the list of promises. It removes none.

use std::{collections::BTreeSet, fmt::Write, fs};

use prost::Message;
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet, field_descriptor_proto::Label,
};
use tests::source;

const PACKAGE: &str = "flaredb.admin.v1";
const PROMISES: &str = "proto/proto/flaredb/admin/v1/promises.txt";
const REFERENCE: &str = "docs/reference/admin-api.md";
const INTRODUCTION: &str = "# Admin API

This page lists the calls and messages of the gRPC package `flaredb.admin.v1`. It is generated from `admin.proto`.
[Steer a cluster from a program](../operate/admin-api.md) has examples, the status codes, and the fields `request_id` and `wait`.
";

/// The numbers of fields in descriptor.proto, by which a comment names what it belongs to.
const MESSAGES: i32 = 4;
const ENUMS: i32 = 5;
const SERVICES: i32 = 6;
const MEMBERS: i32 = 2;

fn api() -> FileDescriptorProto {
    let files = FileDescriptorSet::decode(platform::DESCRIPTORS).unwrap().file;
    let [file] = Vec::from_iter(files.into_iter().filter(|file| file.package() == PACKAGE)).try_into().unwrap();
    file
}

fn should_update() -> bool {
    std::env::var("UPDATE_GOLDENFILES").is_ok_and(|value| value == "1")
}

fn short(type_name: &str) -> &str {
    let own = type_name.strip_prefix('.').and_then(|name| name.strip_prefix(PACKAGE)).unwrap_or(type_name);
    own.trim_start_matches('.')
}

/// Returns a field's type as the .proto file has it.
fn type_of(field: &FieldDescriptorProto, message: &DescriptorProto) -> String {
    let is_entry = |nested: &&DescriptorProto| field.type_name().ends_with(&format!(".{}", nested.name()));
    if let Some(entry) = message.nested_type.iter().find(is_entry) {
        return format!("map<{}, {}>", type_of(&entry.field[0], entry), type_of(&entry.field[1], entry));
    }

    let name = match field.type_name() {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        name => short(name).to_owned(),
    };
    match field.label() {
        Label::Repeated => format!("repeated {name}"),
        _ if field.proto3_optional() => format!("optional {name}"),
        _ => name,
    }
}

/// Returns a line for each thing on which a compiled client, or one that uses JSON, may rely.
fn promises_of(file: &FileDescriptorProto) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for service in &file.service {
        for call in &service.method {
            let stream = |is_stream| if is_stream { "stream " } else { "" };
            let input = format!("{}{}", stream(call.client_streaming()), short(call.input_type()));
            let output = format!("{}{}", stream(call.server_streaming()), short(call.output_type()));
            lines.insert(format!("{}.{}({input}) returns {output}", service.name(), call.name()));
        }
    }
    for message in &file.message_type {
        for field in &message.field {
            let oneof = field.oneof_index.map_or("", |index| message.oneof_decl[index as usize].name());
            let line =
                format!("{}.{} = {} {} {oneof}", message.name(), field.name(), field.number(), type_of(field, message));
            lines.insert(line.trim_end().to_owned());
        }
    }
    for r#enum in &file.enum_type {
        lines.extend(
            r#enum.value.iter().map(|value| format!("{}.{} = {}", r#enum.name(), value.name(), value.number())),
        );
    }
    lines
}

fn comment(file: &FileDescriptorProto, path: &[i32]) -> String {
    let mut locations = file.source_code_info.iter().flat_map(|info| &info.location);
    let text = locations.find(|location| location.path == path).map_or("", |location| location.leading_comments());
    Vec::from_iter(text.split_whitespace()).join(" ")
}

fn link(type_name: &str) -> String {
    match type_name.rsplit(' ').next() {
        Some(name) if name.starts_with(char::is_uppercase) => format!("[`{type_name}`](#{})", name.to_lowercase()),
        _ => format!("`{}`", type_name.replace("google.protobuf.", "")),
    }
}

fn write_section(page: &mut String, heading: &str, comment: &str, columns: &[&str], rows: Vec<Vec<String>>) {
    write!(page, "\n{heading}\n").unwrap();
    if !comment.is_empty() {
        write!(page, "\n{comment}\n").unwrap();
    }
    if rows.is_empty() {
        return page.push_str("\nNo fields.\n");
    }

    write!(page, "\n| {} |\n|{}\n", columns.join(" | "), "---|".repeat(columns.len())).unwrap();
    for row in rows {
        writeln!(page, "| {} |", row.join(" | ")).unwrap();
    }
}

fn reference_of(file: &FileDescriptorProto) -> String {
    let mut page = INTRODUCTION.to_owned();
    for (at, service) in (0..).zip(&file.service) {
        let rows = (0..).zip(&service.method).map(|(member, call)| {
            let [input, output] = [call.input_type(), call.output_type()].map(|name| link(short(name)));
            vec![format!("`{}`", call.name()), input, output, comment(file, &[SERVICES, at, MEMBERS, member])]
        });
        let heading = format!("## Service {}", service.name());
        write_section(
            &mut page,
            &heading,
            &comment(file, &[SERVICES, at]),
            &["call", "request", "answer", ""],
            rows.collect(),
        );
    }

    page.push_str("\n## Messages\n");
    for (at, message) in (0..).zip(&file.message_type) {
        let rows = (0..).zip(&message.field).map(|(member, field)| {
            let meaning = comment(file, &[MESSAGES, at, MEMBERS, member]);
            vec![format!("`{}`", field.name()), link(&type_of(field, message)), meaning]
        });
        let heading = format!("### {}", message.name());
        write_section(&mut page, &heading, &comment(file, &[MESSAGES, at]), &["field", "type", ""], rows.collect());
    }

    page.push_str("\n## Enums\n");
    for (at, r#enum) in (0..).zip(&file.enum_type) {
        let values = (0..).zip(&r#enum.value).skip(1);
        let rows = values
            .map(|(member, value)| vec![format!("`{}`", value.name()), comment(file, &[ENUMS, at, MEMBERS, member])]);
        write_section(
            &mut page,
            &format!("### {}", r#enum.name()),
            &comment(file, &[ENUMS, at]),
            &["value", ""],
            rows.collect(),
        );
    }
    page
}

#[test]
fn no_call_or_field_is_removed_or_changed() {
    let path = source::root().join(PROMISES);
    let promised = BTreeSet::from_iter(fs::read_to_string(&path).unwrap().lines().map(str::to_owned));
    let offered = promises_of(&api());
    let broken = Vec::from_iter(promised.difference(&offered));
    assert!(broken.is_empty(), "clients rely on these; add a new field or a package v2 instead: {broken:#?}");

    if should_update() {
        return fs::write(path, Vec::from_iter(offered).join("\n") + "\n").unwrap();
    }
    let new = Vec::from_iter(offered.difference(&promised));
    assert!(new.is_empty(), "UPDATE_GOLDENFILES=1 promises these for good: {new:#?}");
}

#[test]
fn the_api_uses_no_internal_message() {
    let imports = api().dependency;
    assert!(imports.iter().all(|file| file.starts_with("google/")), "{imports:?}");
}

#[test]
fn the_reference_is_that_of_the_proto_file() {
    let path = source::root().join(REFERENCE);
    let reference = reference_of(&api());
    if should_update() {
        fs::write(&path, &reference).unwrap();
    }
    assert!(fs::read_to_string(path).unwrap() == reference, "{REFERENCE} is outdated: UPDATE_GOLDENFILES=1 writes it");
}
