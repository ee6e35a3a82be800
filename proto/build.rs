//! Generates the messages from `proto/`. No `protoc` is needed: protox parses them.

fn main() {
    let files = ["common", "raft", "kv", "sequence", "pd", "admin", "backup", "recovery", "public"]
        .map(|f| format!("proto/flaredb/v1/{f}.proto"));
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(&files, ["proto"]).expect("the .proto files parse");
    prost_build::Config::new()
        .bytes(["."])
        .boxed(".flaredb.v1.Mutation.row_end")
        .boxed(".flaredb.v1.PrewriteRequest.sorted")
        .boxed(".flaredb.v1.LockedRow.row_end")
        .boxed(".flaredb.v1.RowLocksRequest.handover")
        .boxed(".flaredb.v1.RowLocksRequest.pack")
        .boxed(".flaredb.v1.ScanRequest.nearest")
        .boxed(".flaredb.v1.GetRequest.lookup")
        .boxed(".flaredb.v1.ScanSpansRequest.lookup")
        .boxed(".flaredb.v1.GetRequest.leader_read")
        .boxed(".flaredb.v1.ScanSpansRequest.leader_read")
        .boxed(".flaredb.v1.KvResponse.leader_read")
        .boxed(".flaredb.v1.KvResponse.waits")
        .boxed(".flaredb.v1.RegionStatus.placement")
        .boxed(".flaredb.v1.RegionStatus.hold")
        .boxed(".flaredb.v1.PdRequest.body.operations")
        .boxed(".flaredb.v1.OperationsRequest.action.start")
        .boxed(".flaredb.v1.OperationsRequest.action.finish")
        .compile_fds(descriptors)
        .expect("messages are generated");
}
