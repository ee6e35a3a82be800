//! Generates Raft's messages for the build script of `raft-proto`, without `protoc`.
//!
//! ```text
//!   eraftpb.proto ── protox ── descriptors ── protobuf-codegen ── OUT_DIR/protos/eraftpb.rs
//! ```
//!
//! That script calls the crate `protobuf-build` 0.14, which runs a `protoc` that it carries as a prebuilt program. The
//! program needs the loader of an ordinary Linux, so it fails on NixOS and in Nix's sandbox. This crate has the same
//! name, and only the calls that the script makes. It can go once `raft-proto` builds without `protoc`.
//!
//! Errors are panics, because the script expects no result.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use protobuf::{Message, descriptor::FileDescriptorSet};
use regex::Regex;

/// What to generate code from.
#[derive(Default)]
pub struct Builder {
    files: Vec<PathBuf>,
    includes: Vec<PathBuf>,
}

impl Builder {
    /// Returns a builder without files.
    pub fn new() -> Builder {
        Builder::default()
    }

    /// Selects all files in `folder`.
    pub fn search_dir_for_protos(&mut self, folder: &str) -> &mut Builder {
        let entries = fs::read_dir(folder).expect("the folder of .proto files exists");
        self.files = entries.map(|entry| entry.expect("the folder can be listed").path()).collect();
        self
    }

    /// Sets the folders in which the files and their imports are found.
    pub fn includes(&mut self, folders: &[String]) -> &mut Builder {
        self.includes = folders.iter().map(PathBuf::from).collect();
        self
    }

    /// Lets the files import `rustproto.proto`. Google's own files are built into protox.
    pub fn include_google_protos(&mut self) -> &mut Builder {
        let folder = new_out_folder("include");
        fs::write(folder.join("rustproto.proto"), include_str!("rustproto.proto")).expect("OUT_DIR is writable");
        self.includes.push(folder);
        self
    }

    /// Writes a module for each file into `OUT_DIR/protos`, and a `mod.rs` that declares them.
    pub fn generate(&self) {
        let mut compiler = protox::Compiler::new(&self.includes).expect("the folders are valid");
        compiler.include_imports(true);
        compiler.open_files(&self.files).expect("the .proto files parse");

        // Only the encoded descriptors have the options that are extensions.
        let encoded = compiler.encode_file_descriptor_set();
        let descriptors = FileDescriptorSet::parse_from_bytes(&encoded).expect("protox writes valid descriptors");
        let names: Vec<String> =
            compiler.files().filter(|file| !file.is_import()).map(|file| file.name().to_owned()).collect();

        let folder = new_out_folder("protos");
        let mut declarations = String::new();
        for module in protobuf_codegen::r#gen(descriptors.get_file(), &names, &Default::default()) {
            let code = String::from_utf8(module.content).expect("Rust is UTF-8");
            fs::write(folder.join(&module.name), refuse_unknown_variants(&code)).expect("OUT_DIR is writable");
            declarations += &format!("pub mod {};\n", module.name.trim_end_matches(".rs"));
        }
        fs::write(folder.join("mod.rs"), declarations).expect("OUT_DIR is writable");
    }
}

fn new_out_folder(name: &str) -> PathBuf {
    let folder = Path::new(&env::var_os("OUT_DIR").expect("cargo sets OUT_DIR")).join(name);
    fs::create_dir_all(&folder).expect("OUT_DIR is writable");
    folder
}

/// Makes the decoders in `code` fail for an unknown variant of an enum. They would leave the field at its first variant,
/// and so take an unknown kind of message for the order to start an election.
fn refuse_unknown_variants(code: &str) -> String {
    let lenient_read =
        r"::protobuf::rt::read_proto3_enum_with_unknown_fields_into\(wire_type, is, &mut ([\w.]+), [^)]+\)\?";
    let strict_read = "if wire_type == ::protobuf::wire_format::WireTypeVarint { $1 = is.read_enum()?; } \
                       else { return Err(::protobuf::rt::unexpected_wire_type(wire_type)); }";

    let code = Regex::new(lenient_read).expect("a valid pattern").replace_all(code, strict_read);
    assert!(!code.contains("enum_with_unknown_fields"), "protobuf-codegen reads an enum in another way");
    code.into_owned()
}
