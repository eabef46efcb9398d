//! Tests of elections and writes on disks with slow syncs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use crate::client::Value;
use crate::cluster::Cluster;

/// The source of a C library that delays `fsync` and `fdatasync`.
const SLOW_SYNCS: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <unistd.h>

static int slow(const char *name, int file) {
    usleep(1000 * atoi(getenv("SYNC_MS")));
    int (*sync)(int) = (int (*)(int))dlsym(RTLD_NEXT, name);
    return sync(file);
}
int fsync(int file) { return slow("fsync", file); }
int fdatasync(int file) { return slow("fdatasync", file); }
"#;

/// Compiles [`SLOW_SYNCS`] and returns the path of the library. The server's build needs `cc`, too.
fn build(directory: &Path) -> PathBuf {
    let (source, library) = (directory.join("slow.c"), directory.join("slow.so"));
    fs::write(&source, SLOW_SYNCS).expect("a file");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source);
    let status = cc.arg("-ldl").status().expect("a C compiler");
    assert!(status.success(), "cc: {status}");
    library
}

fn survives_its_leader(sync_ms: u32) {
    let directory = tempfile::tempdir().expect("a directory");
    let library = build(directory.path());
    let mut cluster = Cluster::launch(3, &[], None);
    (0..3).for_each(|position| cluster.kill(position));
    let library = library.display();
    cluster.set_shell_prelude(&format!("export LD_PRELOAD='{library}' SYNC_MS={sync_ms}; "));
    (0..3).for_each(|position| cluster.restart(position));
    assert_eq!(cluster.submit_with_retries(&["SET", "before", "1"]), Value::ok());
    let leader = cluster.leader();
    cluster.kill(leader);
    let killed_at = Instant::now();
    assert_eq!(cluster.submit_with_retries(&["SET", "after", "2"]), Value::ok());
    println!("syncs of {sync_ms} ms: a write after {:?}", killed_at.elapsed());
    assert_eq!(cluster.submit_with_retries(&["GET", "before"]), Value::bulk("1"));
}

#[test]
fn a_cluster_survives_its_leader_with_syncs_of_100_ms() {
    survives_its_leader(100);
}

#[test]
fn a_cluster_survives_its_leader_with_syncs_of_a_second() {
    survives_its_leader(1_000);
}
