//! Tests of starts in a mount namespace, which has its own `/etc/fstab` and volumes.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use libtest_mimic::Trial;

use crate::addresses::free_addresses;
use crate::child;
use crate::client::Value;
use crate::cluster::Cluster;
use crate::harness::operator::run_with_status;
use crate::needs::{Need, trials};

pub(crate) fn trials() -> Vec<Trial> {
    let mut bind = child::command("unshare");
    bind.args(["-rm", "mount", "--bind", "/etc/fstab", "/etc/fstab"]);
    Vec::from(trials!(
        Need::probe("/etc/fstab in `unshare -rm`", &mut bind),
        [
            no_store_is_created_on_a_volume_that_is_not_mounted,
            a_store_is_created_on_a_mounted_volume_and_a_copy_under_its_mount_point_is_refused,
            a_file_that_cannot_be_closed_to_other_users_has_its_directory_closed,
        ]
    ))
}

/// A shell prelude that runs the server in a namespace whose `/etc/fstab` lists `volume`, after the commands `mounts`.
/// In those, `$0` is `volume`.
fn prelude(volume: &Path, mounts: &str) -> String {
    let volume = volume.display();
    fs::write(format!("{volume}.fstab"), format!("UUID=1234 {volume} ext4 nofail 0 2\n")).expect("a file");
    let script = format!("mount --bind \"$0.fstab\" /etc/fstab && {mounts} && exec \"$@\"");
    format!("set -- unshare -rm sh -c '{script}' '{volume}' \"$@\"; ")
}

fn no_store_is_created_on_a_volume_that_is_not_mounted() {
    let (directory, own) = (tempfile::tempdir().expect("a directory"), free_addresses(1)[0]);
    let volume = directory.path().join("volume");
    fs::create_dir(&volume).expect("a directory");
    for options in [
        "--data volume/kv".to_owned(),
        "--data volume".to_owned(),
        format!("--data {}/a/b", volume.display()),
        format!("--data volume/kv --members {own},127.0.0.1:1"),
        "--data volume/kv --join 127.0.0.1:1".to_owned(),
    ] {
        let mut command = child::command("sh");
        command.args(["-c", &(prelude(&volume, "true") + "exec timeout 30 \"$@\""), "sh"]).current_dir(&directory);
        command.args([env!("CARGO_BIN_EXE_leasekv-server"), "--listen", &own.to_string()]).args(options.split(' '));
        let said = run_with_status(&mut command, 2);
        assert!(said.contains("volume is a mount point in /etc/fstab, and is not mounted. Mount it"), "{said}");
        assert_eq!(fs::read_dir(&volume).expect("a directory").count(), 0);
    }
}

fn a_store_is_created_on_a_mounted_volume_and_a_copy_under_its_mount_point_is_refused() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.kill(0);
    cluster.set_shell_prelude(&prelude(&cluster.data_dir(0), "mount -t tmpfs none \"$0\""));
    cluster.restart(0);
    assert_eq!(cluster.submit_with_retries(&["DBSIZE"]), Value::Integer(0));
    cluster.kill(0);

    let own = cluster.address(0);
    for options in [&format!("--listen {own}"), "--dump", "--list-writes", "member recover"] {
        let mut command = child::command("sh");
        command.args(["-c", &(prelude(&cluster.data_dir(0), "true") + "exec timeout 30 \"$@\""), "sh"]);
        command
            .arg(env!("CARGO_BIN_EXE_leasekv-server"))
            .args(options.split(' '))
            .arg("--data")
            .arg(cluster.data_dir(0));
        let said = run_with_status(&mut command, 2);
        assert!(said.contains("is a mount point in /etc/fstab, and is not mounted. Mount it"), "{said}");
    }
}

fn a_file_that_cannot_be_closed_to_other_users_has_its_directory_closed() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.kill(0);
    let data = cluster.data_dir(0);
    fs::set_permissions(&data, Permissions::from_mode(0o755)).expect("it is ours");
    let mounts =
        "mount --bind \"$0\" \"$0\" && mkdir \"$0/history-1\" && mount -t tmpfs -o ro,mode=755 none \"$0/history-1\"";
    cluster.set_shell_prelude(&prelude(&data, mounts));
    cluster.restart(0);
    assert_eq!(cluster.submit_with_retries(&["GET", "first"]), Value::bulk("kept"));
    assert_eq!(fs::metadata(data).expect("it exists").permissions().mode() & 0o777, 0o750);
}
