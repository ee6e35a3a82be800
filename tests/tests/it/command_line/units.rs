//! Sizes and durations in flags and in the config file.

use std::{fs, os::unix::fs::MetadataExt, process::Command};

use platform::tls::certificate::Subject;
use tests::cluster::{binary, output};
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};

use super::{Process, START, assert_refused};

const DURATION_FLAGS: [(&str, &str); 17] = [
    (START, "--scrub-every"),
    (START, "--session-balance-interval"),
    (START, "--down-after"),
    (START, "--gc-retention"),
    (START, "--verify-every"),
    ("ctl cluster wait-ready", "--timeout"),
    ("ctl cluster finalize-upgrade", "--timeout"),
    ("ctl store drain 1", "--timeout"),
    ("cert create-ca", "--valid-for"),
    ("migrate", "--quiet-period"),
    ("workload run bank", "--duration"),
    ("workload run bank", "--timeout"),
    ("workload tpcc run", "--duration"),
    ("backup schedule set", "--every"),
    ("backup schedule set", "--keep"),
    ("backup schedule set", "--log-every"),
    ("backup schedule set", "--catch-up"),
];

const SIZE_FLAGS: [(&str, &str); 4] =
    [(START, "--memory"), (START, "--split-size"), (START, "--scrub-rate"), ("demo", "--memory")];

#[tokio::test]
async fn each_flag_refuses_a_unit_of_another_kind_and_too_much() {
    let dir = tempfile::tempdir().unwrap();

    for (command, flag) in DURATION_FLAGS {
        assert_refused(dir.path(), &format!("{command} {flag}=1GiB"), &[flag, "expected a duration"]).await;
        assert_refused(dir.path(), &format!("{command} {flag}=101years"), &[flag, "must be between"]).await;
    }

    for (command, flag) in SIZE_FLAGS {
        assert_refused(dir.path(), &format!("{command} {flag}=1h"), &[flag, "expected a size"]).await;
        assert_refused(dir.path(), &format!("{command} {flag}=99999999999TiB"), &[flag, "must be between"]).await;
    }

    assert_refused(dir.path(), "backup schedule set --keep=7", &["--keep", "with a unit"]).await;
    assert_refused(dir.path(), "backup schedule set --keep=6m", &["--keep", "min or months"]).await;
    assert_refused(dir.path(), "cert create-ca --valid-for=6m", &["--valid-for", "min or months"]).await;
}

#[tokio::test]
async fn a_node_starts_with_the_largest_memory_limit() {
    let dir = tempfile::tempdir().unwrap();
    let node = Process::start(dir.path(), &format!("{START} --memory=64TiB")).await;
    node.connect().await.unwrap();
}

#[tokio::test]
async fn the_config_file_refuses_nonsense() {
    let dir = tempfile::tempdir().unwrap();
    for (key, value, reason) in [
        ("gc-retention", "''", "expected a duration"),
        ("gc-retention", "-1", "expected a duration"),
        ("gc-retention", "true", "expected a duration"),
        ("gc-retention", "'1h30'", "expected a duration"),
        ("gc-retention", "'999ms'", "between 1s and 30days"),
        ("down-after", "'10000000000s'", "digits"),
        ("down-after", "'30M'", "ambiguous"),
        ("scrub-rate", "''", "expected a size"),
        ("split-size", "'-1GiB'", "expected a size"),
        ("split-size", "16385", "between 1MiB and 16GiB"),
    ] {
        fs::write(dir.path().join("f.toml"), format!("data-dir = 'd'\njoin = ['h:1']\n{key} = {value}")).unwrap();
        assert_refused(dir.path(), &format!("{START} --config=f.toml"), &[key, reason]).await;
    }
}

#[test]
fn a_certificate_is_valid_for_the_given_time() {
    for flag in ["--valid-for=48h", "--valid-for=2"] {
        let dir = tempfile::tempdir().unwrap();
        output(Command::new(binary()).args(["cert", "create-ca", flag]).current_dir(&dir)).unwrap();

        let path = dir.path().join("certs/ca.crt");
        let subject = Subject::of(&CertificateDer::from_pem_file(&path).unwrap()).unwrap();
        let seconds = subject.expires - fs::metadata(&path).unwrap().mtime();
        assert!(seconds.abs_diff(48 * 3_600) < 60, "{flag}: {seconds} s");
    }
}
