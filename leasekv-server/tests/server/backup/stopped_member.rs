//! `--config FILE --dump` while the member of that file is stopped, and the file to which a backup is written.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::manual::shell;
use crate::cluster::Cluster;
use crate::operator::run_with_status;

/// Runs `--dump` with a config file for the first member that also has the lines in `more`. Returns all messages, and
/// what `--check-backup` says.
#[track_caller]
fn dump(cluster: &Cluster, more: &str, options: &str, status: i32) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let config = format!("data = {}\nlisten = {}\n{more}", cluster.data_dir(0).display(), cluster.address(0));
    fs::write(directory.path().join("server.conf"), config).expect("a file");
    let script = format!("leasekv-server --config server.conf --dump {options} > b && leasekv-server --check-backup b");
    run_with_status(&mut shell(&script, directory.path(), "unused"), status)
}

#[test]
fn the_backup_of_a_stopped_member_comes_from_its_peers_or_fails() {
    let mut cluster = Cluster::with_data(3, &[]);
    let members = format!("members = {}\n", cluster.running_addresses());
    let join = format!("join = {}\n", cluster.address(1));
    cluster.terminate(0);
    cluster.submit_with_retries(&["SET", "later", "1"]);
    // Without such a line, the directory names the peers.
    for more in [&members[..], &join, ""] {
        let said = dump(&cluster, more, "", 0);
        assert!(said.contains("with 2 keys") && said.contains("origin: the leader"), "{said}");
    }
    let data = format!("--data {}", cluster.data_dir(0).display());
    let said = dump(&cluster, &members, &data, 0);
    assert!(said.contains("with 1 key") && said.contains("out of date"), "{said}");

    (1..3).for_each(|position| cluster.kill(position));
    for more in [&members[..], ""] {
        let said = dump(&cluster, more, "--timeout 0.2", 2);
        assert!(said.contains(&format!("add {data}")), "{said}");
    }
}

#[test]
fn the_backup_of_a_stopped_single_server_comes_from_its_files() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.terminate(0);
    for more in [format!("members = {}\n", cluster.address(0)), String::new()] {
        let said = dump(&cluster, &more, "", 0);
        assert!(said.contains("with 1 key") && !said.contains("warning"), "{said}");
    }
}

#[test]
fn an_entry_is_skipped_in_the_files_and_not_at_the_peers() {
    let mut cluster = Cluster::with_data(3, &[]);
    let members = format!("members = {}\n", cluster.running_addresses());
    cluster.terminate(0);
    let said = dump(&cluster, &members, "--skip-entry 999", 2);
    assert!(said.contains("the log ends with entry"), "{said}");
}

#[test]
fn other_users_cannot_read_the_file_of_a_backup() {
    let (cluster, directory) = (Cluster::with_data(1, &[]), tempfile::tempdir().expect("a directory"));
    let sources =
        [format!("--at {}", cluster.address(0)), format!("--data {} --until now", cluster.data_dir(0).display())];
    for (source, (umask, expected)) in sources.iter().zip([("022", 0o640), ("000", 0o660)]) {
        let script = format!("umask {umask}; leasekv-server --dump {source} > {umask}");
        run_with_status(&mut shell(&script, directory.path(), "unused"), 0);
        let mode = fs::metadata(directory.path().join(umask)).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, expected, "{source}");
    }
}
