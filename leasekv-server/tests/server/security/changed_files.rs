//! Tests of `--reload-on-change`, with files that are replaced as Kubernetes does it for a Secret.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::date_time_ymd;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::addresses::free_addresses;
use crate::backup::dump_at::{PROGRAM, command};
use crate::certificates::Authority;
use crate::child;
use crate::client::Value;
use crate::cluster::{Cluster, STANDALONE, wait_until};
use crate::security::tls::notes_of_status;
use crate::stalls::Stalls;

/// A mounted Secret: each file is a link into `..data`, which is a link to the present version.
struct Secret {
    directory: TempDir,
    version: Cell<u32>,
}

impl Secret {
    fn new(fill: impl FnOnce(&Path)) -> Secret {
        let secret = Secret { directory: tempfile::tempdir().expect("a directory"), version: Cell::new(0) };
        secret.update(fill);
        for name in secret.names() {
            symlink(Path::new("..data").join(&name), secret.directory.path().join(name)).expect("a link");
        }
        secret
    }

    fn names(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.path("..data")).into_iter().flatten();
        entries.map(|entry| entry.expect("an entry").file_name().into()).collect()
    }

    /// Lets `change` alter a copy of the files, and then swaps it in.
    fn update(&self, change: impl FnOnce(&Path)) {
        let old = self.version.replace(self.version.get() + 1);
        let (root, new) = (self.directory.path(), self.directory.path().join(format!("..{}", old + 1)));
        fs::create_dir(&new).expect("a directory");
        for name in self.names().iter().filter(|name| root.join(name).is_file()) {
            fs::copy(root.join(name), new.join(name)).expect("a file");
        }
        change(&new);
        symlink(&new, root.join("..data_tmp")).expect("a link");
        fs::rename(root.join("..data_tmp"), root.join("..data")).expect("a link");
        let _ = fs::remove_dir_all(root.join(format!("..{old}")));
    }

    fn set(&self, files: &[(&str, &str)]) {
        self.update(|directory| write(directory, files));
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn password_options(&self) -> [String; 3] {
        let second = format!("--second-password-file={}", self.path("second"));
        [format!("--password-file={}", self.path("first")), second, "--reload-on-change".to_owned()]
    }
}

fn write(directory: &Path, files: &[(&str, &str)]) {
    files.iter().for_each(|(name, text)| fs::write(directory.join(name), text).expect("a file"));
}

/// A single server that has all kinds of files in one Secret.
struct Watching {
    cluster: Cluster,
    secret: Secret,
    authority: Authority,
    rounds: Cell<u32>,
    _stalls: Stalls,
}

impl Watching {
    fn start() -> Watching {
        let (authority, stalls) = (Authority::new(), Stalls::build());
        let secret = Secret::new(|directory| {
            authority.issue(directory, "127.0.0.1");
            write(directory, &[("first", "first"), ("second", ""), ("standalone", "standalone"), ("users", USERS)]);
        });
        let mut options = secret.password_options().to_vec();
        options.extend(["cert", "key", "ca"].map(|name| format!("--tls-{name}={}", secret.path(name))));
        options.push(format!("--standalone-password-file={}", secret.path("standalone")));
        options.extend([format!("--users-file={}", secret.path("users")), STANDALONE.to_owned()]);
        let options = Vec::from_iter(options.iter().map(String::as_str));
        let mut cluster = Cluster::launch(0, &options, Some(authority.client_config()));
        cluster.set_shell_prelude(&stalls.prelude());
        cluster.add(free_addresses(1)[0]);
        cluster.restart(0);
        Watching { cluster, secret, authority, rounds: Cell::new(0), _stalls: stalls }
    }

    fn accepts(&self, login: &[&str]) -> bool {
        self.cluster.client(0).submit(&[&["AUTH"], login].concat()) == Value::ok()
    }

    fn await_login(&self, login: &[&str]) {
        wait_until(&format!("it accepts {login:?}"), || self.accepts(login).then_some(()));
    }

    fn info(&self, name: &str) -> Option<String> {
        let mut client = self.cluster.client(0);
        client.submit(&["AUTH", "first"]);
        let info = client.submit(&["INFO"]).text();
        info.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.to_owned()))
    }

    fn count(&self, text: &str) -> usize {
        self.cluster.log(0).matches(text).count()
    }

    /// Waits for two more changes of the standalone password, in which the server looks at all files several times.
    fn let_it_look(&self) {
        for _ in 0..2 {
            let password = format!("standalone{}", self.rounds.replace(self.rounds.get() + 1));
            fs::write(self.secret.path("standalone"), &password).expect("a file");
            let accepts = || self.cluster.standalone_client(0).submit(&["AUTH", &password]) == Value::ok();
            wait_until("it has the standalone password", || accepts().then_some(()));
        }
    }
}

const USERS: &str = "user default on\nuser app on >one ~* +@all";

#[test]
fn swapped_files_are_loaded_once_and_unchanged_ones_never() {
    let server = Watching::start();
    // This is likely to precede the first comparison of two reads.
    server.secret.set(&[("second", "early")]);
    server.await_login(&["early"]);
    server.cluster.await_log(0, "passwords for --listen: 2; a password is new");
    server.secret.set(&[]);
    server.let_it_look();
    assert_eq!(["TLS files", " users: ", "for --listen:"].map(|text| server.count(text)), [0, 0, 1]);

    let expiry = server.info("certificate_expiry_seconds").expect("it has TLS");
    server.secret.update(|directory| {
        server.authority.issue_with(directory, "127.0.0.1", |it| it.not_after = date_time_ymd(2090, 1, 1));
        write(directory, &[("second", ""), ("users", &USERS.replace(">one", ">two"))]);
    });
    ["TLS files", " users: ", "a password is removed"].iter().for_each(|text| server.cluster.await_log(0, text));
    server.let_it_look();
    let logins: [&[&str]; 3] = [&["app", "two"], &["app", "one"], &["early"]];
    assert_eq!(logins.map(|login| server.accepts(login)), [true, false, false]);
    assert!(server.info("certificate_expiry_seconds").expect("it has TLS").len() < expiry.len());
    assert_eq!(["TLS files", " users: ", "for --listen:"].map(|text| server.count(text)), [1, 1, 2]);
}

#[test]
fn a_refusal_is_logged_once_and_lasts_until_the_files_are_usable() {
    let server = Watching::start();
    let renewed = tempfile::tempdir().expect("a directory");
    server.authority.issue(renewed.path(), "127.0.0.1");
    let renew = |directory: &Path, name| _ = fs::copy(renewed.path().join(name), directory.join(name)).expect("a file");
    server.secret.update(|directory| {
        renew(directory, "cert");
        fs::remove_file(directory.join("second")).expect("a file");
        fs::File::create(directory.join("users")).and_then(|it| it.set_len((16 << 20) + 1)).expect("a file");
    });
    let refusals = ["does not belong to the key", "second: No such file", "users: it has more than 16777216 bytes"];
    refusals.iter().for_each(|text| server.cluster.await_log(0, text));
    server.let_it_look();
    assert_eq!(refusals.map(|text| server.count(text)), [1; 3]);
    let failed = ["cert", "second", "users"].map(|name| server.secret.path(name));
    assert_eq!(server.info("reload_failed"), Some(failed.join(" and ")));
    assert!(server.accepts(&["app", "one"]));

    server.secret.update(|directory| {
        renew(directory, "key");
        assert!(child::command("mkfifo").arg(directory.join("second")).status().expect("it runs").success());
        write(directory, &[("users", USERS)]);
    });
    server.cluster.await_log(0, "second\" is not a regular file");
    server.cluster.await_log(0, "file change: reloaded the TLS files for new connections; the certificate has changed");
    server.secret.set(&[("second", "")]);
    wait_until("no reload has failed", || server.info("reload_failed").is_none().then_some(()));
}

#[test]
fn a_users_file_that_is_cut_short_grants_nothing_and_status_says_so() {
    const CUT: &str = "user default on\nuser app on >one ~* +@all";
    let secret = Secret::new(|to| write(to, &[("first", "first"), ("users", &format!("{CUT} -flushall\n"))]));
    let (password, users) = (format!("--password-file={}", secret.path("first")), secret.path("users"));
    let cluster = Cluster::start(1, &[&password, "--users-file", &users, "--reload-on-change"]);
    let mut app = cluster.client(0);
    assert_eq!(app.submit(&["AUTH", "app", "one"]), Value::ok());

    fs::write(&users, CUT).expect("a file");
    cluster.await_log(0, "it has lost its final newline");
    app.submit(&["FLUSHALL"]).assert_starts_with("NOPERM");
    assert!(notes_of_status(&cluster, &password).concat().contains(&format!("could not reload {users},")));

    fs::write(&users, format!("{CUT} -flushall -set\n")).expect("a file");
    cluster.await_log(0, "file change: users: ");
    app.submit(&["SET", "a", "1"]).assert_starts_with("NOPERM");
    assert_eq!(notes_of_status(&cluster, &password), [""; 0]);
}

#[test]
fn a_users_file_that_is_cut_short_during_the_start_is_not_loaded() {
    const CUT: &str = "user default on\nuser app on >one ~* +@all";
    let secret = Secret::new(|to| write(to, &[("first", "first"), ("users", &format!("{CUT} -flushall\n"))]));
    let (password, users) = (format!("--password-file={}", secret.path("first")), secret.path("users"));
    let mut cluster = Cluster::start(1, &[&password, "--users-file", &users, "--reload-on-change"]);
    let new = cluster.add(free_addresses(1)[0]);
    cluster.kill(0);
    cluster.spawn(new, &["--join", &cluster.address(0).to_string()]);
    cluster.await_log(new, "waiting to join");
    fs::write(&users, CUT).expect("a file");
    cluster.restart(0);
    cluster.await_log(new, "it has lost its final newline");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_password_from_a_pipe_is_no_failure_until_a_file_of_its_group_changes() {
    let secret = Secret::new(|directory| write(directory, &[("second", ""), ("users", USERS)]));
    let pipe = secret.path("first");
    assert!(child::command("mkfifo").arg(&pipe).status().expect("it runs").success());
    std::thread::spawn(move || fs::write(pipe, "first").expect("a pipe"));
    let (options, users) = (secret.password_options(), format!("--users-file={}", secret.path("users")));
    let cluster = Cluster::launch(1, &[&options[0], &options[1], &options[2], &users], None);

    // These two reloads take several reads of all files.
    for name in ["one", "two"] {
        secret.set(&[("users", &format!("user default on\nuser {name} on >secret ~* +@all"))]);
        let accepts = || cluster.client(0).submit(&["AUTH", name, "secret"]) == Value::ok();
        wait_until("it has the user", || accepts().then_some(()));
    }
    let mut client = cluster.client(0);
    assert_eq!(client.submit(&["AUTH", "first"]), Value::ok());
    assert!(!client.submit(&["INFO"]).text().contains("reload_failed"), "{}", cluster.log(0));

    secret.set(&[("second", "second")]);
    cluster.await_log(0, "first\" is not a regular file");
    assert!(client.submit(&["INFO"]).text().contains("reload_failed"));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_certificate_is_loaded_when_it_becomes_valid_or_at_a_signal() {
    let server = Watching::start();
    let since_1970 = || std::time::UNIX_EPOCH.elapsed().expect("a time after 1970");
    let valid_from = since_1970() + Duration::from_secs(6);
    server.secret.update(|directory| {
        server
            .authority
            .issue_with(directory, "127.0.0.1", |it| it.not_before = date_time_ymd(1970, 1, 1) + valid_from);
    });
    server.cluster.await_log(0, "the certificate has changed");
    assert!(since_1970().as_secs() >= valid_from.as_secs());
    assert!(server.count("not valid yet") <= 1);
    assert_eq!(server.info("reload_failed"), None);

    let before = server.count("not valid yet");
    server.secret.update(|directory| {
        server.authority.issue_with(directory, "127.0.0.1", |it| it.not_before = date_time_ymd(2090, 1, 1));
    });
    wait_until("it is refused", || server.info("reload_failed"));
    server.let_it_look();
    assert_eq!((server.count("not valid yet"), server.count("the certificate has changed")), (before + 1, 1));
    server.cluster.signal(0, Signal::HUP);
    server.cluster.await_log(0, "SIGHUP: reloaded the TLS files");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_file_that_hangs_is_reported_once_and_delays_neither_other_files_nor_the_end() {
    let mut server = Watching::start();
    let marker = Stalls::hang_file(&server.secret.path("second"));
    server.cluster.await_log(0, "of --listen: reading the files has not finished");
    server.let_it_look();
    assert!(server.info("reload_failed").is_some());

    // The first read never ends.
    server.secret.set(&[("second", "late")]);
    Stalls::spare_later_calls(&marker);
    server.await_login(&["late"]);
    assert_eq!((server.count("has not finished"), server.info("reload_failed")), (1, None));
    assert!(server.cluster.terminate(0).success());
}

#[test]
fn without_the_option_a_change_needs_a_signal() {
    let secret = Secret::new(|directory| write(directory, &[("first", "old"), ("second", "")]));
    let config = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&config, "reload-on-change = yes").expect("a file");
    let [password, ..] = secret.password_options();
    let plain = Cluster::start(1, &[&password]);
    let watching = Cluster::start(1, &[&password, &format!("--config={}", config.path().display())]);
    let accepts = |cluster: &Cluster, password| cluster.client(0).submit(&["AUTH", password]) == Value::ok();
    for password in ["new", "newer"] {
        secret.set(&[("first", password)]);
        wait_until("one has reloaded", || accepts(&watching, password).then_some(()));
    }
    assert!(accepts(&plain, "old"));
}

#[test]
fn an_empty_server_that_waits_uses_a_corrected_password() {
    let [right, wrong] = ["right", "wrong"].map(|it| Secret::new(|to| write(to, &[("first", it), ("second", "")])));
    let mut cluster = Cluster::listed(&[]);
    for (position, secret) in [&right, &right, &wrong].into_iter().enumerate() {
        cluster.restart_with(position, &secret.password_options().each_ref().map(String::as_str));
    }
    cluster.await_log(2, "WRONGPASS");
    wrong.set(&[("first", "right")]);
    (0..3).for_each(|position| cluster.await_log(position, "] ready: "));
    assert_eq!(cluster.log(2).matches("passwords for --listen").count(), 1);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn status_shows_which_members_have_loaded_each_round_of_a_rotation() {
    let secrets = [(); 3].map(|()| Secret::new(|to| write(to, &[("first", "old"), ("second", ""), ("new", "new")])));
    let mut cluster = Cluster::listed(&[]);
    let start = |cluster: &mut Cluster, position: usize| {
        cluster.restart_with(position, &secrets[position].password_options().each_ref().map(String::as_str));
    };
    (0..3).for_each(|position| start(&mut cluster, position));
    (0..3).for_each(|position| cluster.await_log(position, "] ready: "));
    let line = format!("status --at {} --password-file {}", cluster.address(0), secrets[0].path("new"));
    // The report with the new password, if it says that the cluster is healthy.
    let report = |options: &str| {
        let output = command(PROGRAM, &format!("{line} {options}")).output().expect("it runs");
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let await_counts = |expected: [usize; 2]| {
        wait_until(&format!("it is the first and the second password at {expected:?} members"), || {
            let text = report("--timeout 1")?;
            (["as its first", "as its second"].map(|it| text.matches(it).count()) == expected).then_some(())
        });
    };

    secrets[..2].iter().for_each(|secret| secret.set(&[("second", "new")]));
    (0..2).for_each(|position| cluster.await_log(position, "a password is new"));
    assert_eq!(report("--timeout 1"), None);
    secrets[2].set(&[("second", "new")]);
    await_counts([0, 3]);

    secrets[..2].iter().for_each(|secret| secret.set(&[("first", "new"), ("second", "old")]));
    await_counts([2, 1]);
    let json = report("--json --timeout 60").expect("it is healthy");
    assert_eq!(json.matches(r#""password":"first""#).count(), 2, "{json}");
    cluster.kill(2);
    secrets[2].set(&[("first", "new"), ("second", "old")]);
    start(&mut cluster, 2);
    await_counts([3, 0]);

    secrets[..2].iter().for_each(|secret| secret.set(&[("second", "")]));
    await_counts([1, 0]);
    secrets[2].set(&[("second", "")]);
    await_counts([0, 0]);

    // Only a new link shows which password the others send.
    cluster.kill(2);
    start(&mut cluster, 2);
    await_counts([0, 0]);
    assert!((0..3).all(|position| !cluster.log(position).contains("password is wrong")));
}
