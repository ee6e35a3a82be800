//! Generates the messages and gRPC stubs with which nodes exchange chart samples.

fn main() {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["samples.proto"], ["proto"]).expect("the .proto file parses");
    tonic_prost_build::configure().compile_fds(descriptors).expect("stubs are generated");
}
