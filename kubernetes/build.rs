//! Generates the client of the public admin API.

fn main() {
    println!("cargo:rerun-if-changed=../proto/proto/flaredb/admin");
    let files = protox::compile(["flaredb/admin/v1/admin.proto"], ["../proto/proto"]).expect("admin.proto parses");
    let generator = tonic_prost_build::configure().build_server(false).build_transport(false);
    generator.compile_fds(files).expect("the client is generated");
}
