//! Runs the manual's commands for backups, and those that the Docker image makes of its arguments.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::dump_at::{PROGRAM, run_with_input};
use crate::child;
use crate::client::Value;
use crate::cluster::{Cluster, Transport};
use crate::operator::run_with_status;
use crate::pods::{PASSWORDS_PATH, Pods};

const BACKUP_PAGE: &str = include_str!("../../../../docs/server/backup.md");
const KUBERNETES_PAGE: &str = include_str!("../../../../docs/server/kubernetes.md");
const MANIFEST: &str = include_str!("../../../packaging/kubernetes.yaml");
const JOB_SCRIPT: &str = include_str!("../../../packaging/helm/leasekv/backup.sh");
const DOCKERFILE: &str = include_str!("../../../packaging/Dockerfile");
pub(crate) const CONFIG: &str = "/etc/leasekv/server.conf";

/// The first block of code on a page that contains `part`.
pub(crate) fn block<'a>(page: &'a str, part: &str) -> &'a str {
    let found = page.split("```").skip(1).step_by(2).find(|it| it.contains(part)).expect(part);
    found.split_once('\n').expect("a language").1
}

/// The text after the first YAML line that ends with `start`, as far as it is indented more.
fn nested(yaml: &str, start: &str) -> String {
    let depth = |line: &str| line.len() - line.trim_start().len();
    let mut lines = yaml.lines().skip_while(|line| !line.ends_with(start));
    let outer = depth(lines.next().expect(start));
    lines.take_while(|line| depth(line) > outer).map(|line| format!("{}\n", line.trim())).collect()
}

/// A shell that runs in `directory`, finds the server's program, and has the members' password.
pub(crate) fn shell(script: &str, directory: &Path, password: &str) -> Command {
    let programs = Path::new(PROGRAM).parent().expect("a directory").display();
    let mut shell = child::command("sh");
    shell.args(["-c", script]).current_dir(directory).env("LEASEKV_PASSWORD", password);
    shell.env("PATH", format!("{programs}:{}", std::env::var("PATH").expect("a search path")));
    shell
}

fn backups(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).expect("a directory").map(|it| it.expect("an entry").path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "resp")).collect()
}

/// Checks a nightly job: it replaces an outdated backup, but only by a whole one that has not lost most keys.
///
/// `submit` sends a request to the cluster, which has one key. `accept` gets the job's complaint, and accepts the drop.
fn assert_is_nightly(job: &mut Command, directory: &Path, submit: impl Fn(&[&str]) -> Value, accept: impl Fn(&str)) {
    let mut next_night = |days, status| {
        let_pass(directory, days);
        run_with_status(job, status)
    };
    let contents = || backups(directory).iter().map(|it| fs::read(it).expect("a file")).collect::<BTreeSet<_>>();
    let assert_only = |keys: &str| {
        let [backup] = &Vec::from_iter(contents())[..] else { panic!("{:?}", backups(directory)) };
        assert!(run_with_input(PROGRAM, "--check-backup -", backup, 0).contains(&format!("is whole, with {keys}\n")));
    };
    assert!(next_night(1, 0).contains("origin: the leader"));
    assert_only("1 key");
    submit(&["MSET", "a", "1", "b", "1", "c", "1", "d", "1", "e", "1"]);
    next_night(20, 0);
    assert_only("6 keys");
    submit(&["DEL", "a", "b", "c"]);
    next_night(20, 0);
    assert_only("3 keys");

    // A damaged file does not hide the last good backup.
    let_pass(directory, 1);
    fs::write(directory.join("cut off.resp"), "*2").expect("a file");
    let good = contents();
    submit(&["FLUSHALL"]);
    for days in [1, 20] {
        assert!(next_night(days, 1).contains("from 3 to 0"));
        assert!(contents() == good);
    }
    submit(&["SET", "first", "kept"]);
    let complaint = next_night(1, 1);
    assert!(complaint.contains("from 3 to 1") && contents() == good);
    accept(&complaint);
    next_night(20, 0);
    assert_only("1 key");
    assert_eq!(fs::read_dir(directory).expect("a directory").count(), 1);
}

/// Makes all files older, and gives them names that today's cannot have.
fn let_pass(directory: &Path, days: u64) {
    for entry in fs::read_dir(directory).expect("a directory").collect::<Result<Vec<_>, _>>().expect("entries") {
        let file = File::open(entry.path()).expect("a file");
        let changed = file.metadata().and_then(|it| it.modified()).expect("a time");
        file.set_modified(changed - Duration::from_secs(days * 24 * 3_600)).expect("a file");
        fs::rename(entry.path(), directory.join(format!("0{}", entry.file_name().display()))).expect("a file");
    }
}

fn assert_keeps_backups_without_a_cluster(job: &mut Command, directory: &Path) {
    let_pass(directory, 20);
    let before = backups(directory);
    run_with_status(job, 2);
    assert!(before.len() == 1 && backups(directory) == before);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_nightly_backup_for_systemd_works_while_its_own_member_is_stopped() {
    let (mut cluster, directory) = (Cluster::with_data(3, &[]), tempfile::tempdir().expect("a directory"));
    cluster.terminate(0);
    let config = format!("data = {}\nlisten = {}\n", cluster.data_dir(0).display(), cluster.address(0));
    fs::write(directory.path().join("server.conf"), config).expect("a file");
    let path = block(BACKUP_PAGE, "ExecStart=").lines().find_map(|it| it.strip_prefix("ExecStart=")).expect("a path");
    let config = directory.path().join("server.conf").display().to_string();
    let script = block(BACKUP_PAGE, &format!("# {path}\n")).replace(CONFIG, &config);
    let script = (0..3)
        .fold(script, |text, it| text.replace(&format!("10.0.0.{}:7001", it + 1), &cluster.address(it).to_string()));
    assert!(!script.contains(":7001"), "{script}");
    let volume = tempfile::tempdir().expect("a directory");
    let mut job = shell(&script, volume.path(), "unused");
    let accept = |complaint: &str| {
        let command = complaint.split_once("If that is intended: ").expect("advice").1;
        run_with_status(&mut shell(command, directory.path(), "unused"), 0);
    };
    assert_is_nightly(&mut job, volume.path(), |words| cluster.submit_with_retries(words), accept);
    (1..3).for_each(|position| cluster.kill(position));
    assert_keeps_backups_without_a_cluster(&mut job, volume.path());
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_commands_for_backups_work_with_the_manifest() {
    let (mut pods, directory) = (Pods::with_data(Transport::Plain, 3), tempfile::tempdir().expect("a directory"));
    let (config, own) = (nested(MANIFEST, "server.conf: |"), pods.pods[0].address.to_string());
    assert!(MANIFEST.contains("mountPath: /etc/leasekv\n"));
    let config = config.replace("/data", &pods.data(0).display().to_string()).replace("0.0.0.0:7001", &own);
    let config = config.replace(PASSWORDS_PATH, &pods.passwords(0).display().to_string());
    fs::write(directory.path().join("server.conf"), config).expect("a file");
    // This stands in for `kubectl exec`, which passes its input on only with `-i`.
    let kubectl = r#"set -e; kubectl() { if [ "$2" = -i ]; then shift 4; "$@"; else shift 3; "$@" </dev/null; fi; }"#;
    for (page, backup, restore) in
        [(BACKUP_PAGE, "--dump > backup.resp", "import backup.resp"), (KUBERNETES_PAGE, "--dump", "import -")]
    {
        let run = |part| {
            let script = format!("{kubectl}\n{}", block(page, part).replace(CONFIG, "server.conf"));
            run_with_status(&mut shell(&script, directory.path(), pods.password), 0)
        };
        assert!(run(backup).contains("is whole, with 1 key"));
        pods.submit(&["FLUSHALL"]);
        assert!(run(restore).contains("restored 1 key"));
        assert_eq!(pods.submit(&["GET", "first"]), Value::bulk("kept"));
    }

    let members: Vec<String> = pods.pods[..3].iter().map(|pod| pod.address.to_string()).collect();
    let script = format!("KEEP_DAYS=14; set -- --at={}\n{JOB_SCRIPT}", members.join(","));
    let volume = tempfile::tempdir().expect("a directory");
    let new_job = || shell(&script, volume.path(), pods.password);
    let accept = |_: &str| {
        let setting = block(KUBERNETES_PAGE, "kubectl set env").split(' ').find(|it| it.starts_with("ACCEPT"));
        let (name, value) = setting.and_then(|it| it.split_once('=')).expect("a variable");
        run_with_status(new_job().env(name, value), 0);
    };
    let mut job = new_job();
    assert_is_nightly(&mut job, volume.path(), |words| pods.submit(words), accept);
    for pod in 0..3 {
        pods.stop(pod, Signal::KILL);
    }
    assert_keeps_backups_without_a_cluster(&mut job, volume.path());
}

#[test]
fn the_manifest_pauses_before_a_stop_and_has_the_memory_that_the_manual_asks_for() {
    assert!(nested(MANIFEST, "preStop:").contains("sleep"));
    let mebibytes = |text: &str, before: &str| {
        let rest = text.split_once(before).expect(before).1;
        rest[..rest.find(['m', 'M']).expect("a unit")].parse::<usize>().expect("a number")
    };
    let [keys, buffers] = ["--max-memory=", "--max-buffers="].map(|option| mebibytes(MANIFEST, option));
    let worst_case = 2 * keys + 3 * keys + 4 * buffers + 256 + 100;
    for kind in ["requests:", "limits:"] {
        assert!(mebibytes(&nested(MANIFEST, kind), "memory: ") >= worst_case, "{kind}");
    }
}

#[test]
fn the_image_has_the_notices() {
    let last_stage = DOCKERFILE.rsplit("\nFROM ").next().expect("a stage");
    assert!(last_stage.contains("\nCOPY LICENSE leasekv-server/NOTICES.txt /usr/share/doc/"));
}

#[test]
fn the_image_runs_the_operators_commands() {
    let (cluster, directory) = (Cluster::with_data(1, &[]), tempfile::tempdir().expect("a directory"));
    fs::write(directory.path().join("server.conf"), format!("data = none\nlisten = {}\n", cluster.address(0)))
        .expect("a file");
    let entrypoint = DOCKERFILE.lines().find_map(|line| line.strip_prefix("ENTRYPOINT ")).expect("an entry point");
    let entrypoint: Vec<String> = serde_json::from_str(entrypoint).expect("a list");
    let run = |arguments: &str| {
        let line = format!("{} {arguments}", entrypoint.join(" ").replace(CONFIG, "server.conf"));
        run_with_status(&mut shell(&line, directory.path(), "unused"), 0)
    };
    assert!(!include_str!("../../../packaging/compose.yaml").contains("entrypoint:"), "Compose must run the same");
    assert!(run("member list").contains("0001"));
    assert!(run("member --help").contains("member replace OLD NEW"));
    run(&format!("--dump --at {} > backup.resp", cluster.address(0)));
    assert!(run("--check-backup - < backup.resp").contains("is whole"));
    cluster.submit_with_retries(&["FLUSHALL"]);
    assert!(run("import - < backup.resp").contains("restored 1 key"));
}
