//! Reads the TLS files, the password files and the users again after SIGHUP.
//!
//! Threads do the reading, because a file system may hang. Each group of files has its own, so that it delays no other.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use log::{info, warn};

use super::closing::unblock_if_closed;
use super::output::Output;
use crate::member::ConnectionId;
use crate::redis::rights::Users;
use crate::server::config::password::{Password, check_readable_again, read_standalone_passwords};
use crate::server::config::settings::Settings;
use crate::server::config::users::UsersFile;
use crate::server::process::keep_alive::lock;
use crate::server::process::links::Links;
use crate::server::process::system;
use crate::server::process::tls::{Tls, Usage};
use crate::server::session::Shared;
use crate::server::session::connections::{Connections, Remote};
use leasekv::text::{excerpt, printable};

/// A reload counts as failed after this time. If it still ends, its files are used.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two looks at a thread, until its timeout.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The most threads that may hang in one group of files. A further reload waits until one of them ends.
const MAX_THREADS: usize = 16;
/// How long a connection that a reload ends may wait for its last replies. That outlasts a failover.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(10);
/// The most characters of a list of changes in the log.
const MAX_LISTED_CHARS: usize = 2_000;

/// Files that are used together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Group {
    Tls,
    Passwords,
    StandalonePasswords,
    Users(PathBuf),
}

/// What a [`Group`] of files contains.
#[derive(Debug)]
pub(super) enum Contents {
    Tls(Tls),
    Passwords(Password),
    StandalonePasswords(Vec<Password>),
    Users(UsersFile),
}

/// `None` if the settings name no such files.
type Outcome = Result<Option<Contents>, String>;

impl Group {
    fn files<'a>(&'a self, settings: &'a Settings) -> Vec<&'a PathBuf> {
        match self {
            Group::Tls => settings
                .tls
                .iter()
                .flat_map(|it| [&it.certificates, &it.key].into_iter().chain(&it.authorities))
                .collect(),
            Group::Passwords => settings.password.iter().flat_map(Password::files).collect(),
            Group::StandalonePasswords => settings.standalone_password_file.iter().collect(),
            Group::Users(file) => vec![file],
        }
    }

    /// The files that `problem` names, or else all. Only the log gets the problem itself, which may quote a secret.
    fn files_with(&self, problem: &str, settings: &Settings) -> String {
        let mut names = Vec::from_iter(self.files(settings).iter().map(|file| printable(&file.to_string_lossy())));
        // One path may be the beginning of another.
        let is_named = |name: &String| [':', '"'].iter().any(|end| problem.contains(&format!("{name}{end}")));
        if names.iter().any(is_named) {
            names.retain(is_named);
        }
        names.join(" or ")
    }

    fn read(self, settings: &Settings) -> Outcome {
        check_readable_again(self.files(settings))?;
        match (self, &settings.tls, &settings.password, &settings.standalone_password_file) {
            (Group::Tls, Some(files), ..) => Ok(Some(Contents::Tls(Tls::read(files)?))),
            (Group::Passwords, _, Some(password), _) => Ok(password.read_again()?.map(Contents::Passwords)),
            (Group::StandalonePasswords, .., Some(file)) => {
                Ok(Some(Contents::StandalonePasswords(read_standalone_passwords(Some(file), None)?)))
            }
            (Group::Users(file), ..) => Ok(Some(Contents::Users(UsersFile::read(&file)?))),
            _ => Ok(None),
        }
    }
}

/// The reloads of one group of files.
#[derive(Debug)]
pub(super) struct Reloader {
    group: Group,
    /// Whether a signal has arrived since the last reload began.
    is_requested: bool,
    /// The thread of the last reload, until it has ended.
    reader: Option<JoinHandle<Outcome>>,
    /// When `reader` times out. `None` after that.
    deadline: Option<Instant>,
    /// The threads of earlier reloads that still hang. Their outcomes are outdated.
    abandoned: Vec<JoinHandle<Outcome>>,
    /// The files at fault, if the last reload has failed or hangs.
    failed: Option<String>,
}

impl Reloader {
    pub(super) fn new(group: Group) -> Reloader {
        Reloader { group, is_requested: false, reader: None, deadline: None, abandoned: Vec::new(), failed: None }
    }

    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Begins a requested reload, and passes the contents of a finished one to `apply`. Never blocks.
    pub(super) fn advance(
        &mut self,
        settings: &mut Settings,
        apply: impl FnOnce(Contents, &mut Settings) -> Result<(), String>,
    ) {
        if let Some(reader) = self.reader.take_if(|it| it.is_finished()) {
            (self.deadline, self.failed) = (None, None);
            let outcome = reader.join().expect("reading does not panic");
            if let Err(problem) = outcome.and_then(|contents| contents.map_or(Ok(()), |it| apply(it, settings))) {
                self.fail(&problem, settings);
            }
        }
        if self.deadline.take_if(|at| *at <= system::now()).is_some() {
            self.fail(&format!("reading the files has not ended in {TIMEOUT:?}"), settings);
        }
        if self.is_requested && self.deadline.is_none() {
            self.abandoned.retain(|it| !it.is_finished());
            if self.abandoned.len() + 1 < MAX_THREADS {
                self.begin(settings);
            }
        }
    }

    fn begin(&mut self, settings: &Settings) {
        self.is_requested = false;
        self.abandoned.extend(self.reader.take());
        let (group, own) = (self.group.clone(), settings.clone());
        match thread::Builder::new().name("reload".to_owned()).spawn(move || group.read(&own)) {
            Ok(reader) => (self.reader, self.deadline) = (Some(reader), Some(system::now() + TIMEOUT)),
            Err(error) => self.fail(&format!("cannot start a thread: {error}"), settings),
        }
    }

    fn fail(&mut self, problem: &str, settings: &Settings) {
        self.failed = Some(self.group.files_with(problem, settings));
        match self.group {
            Group::Tls => warn!("SIGHUP: cannot reload the TLS files, keeping the previous ones: {problem}"),
            Group::Passwords => warn!("SIGHUP: keeping the previous passwords of --listen: {problem}"),
            Group::Users(_) => warn!("SIGHUP: keeping the previous users: {problem}"),
            Group::StandalonePasswords => {
                warn!("SIGHUP: keeping the previous passwords of --listen-standalone: {problem}");
            }
        }
    }
}

/// The reloads of all files of a running server.
#[derive(Debug)]
pub(super) struct Reloads {
    reloaders: Vec<Reloader>,
    /// Shares its certificates with the ports and the links.
    tls: Option<Tls>,
    links: Arc<Mutex<Links>>,
}

impl Reloads {
    pub(super) fn new(tls: Option<Tls>, users: Option<PathBuf>, links: Arc<Mutex<Links>>) -> Reloads {
        let groups =
            [Group::Tls, Group::Passwords, Group::StandalonePasswords].into_iter().chain(users.map(Group::Users));
        Reloads { reloaders: groups.map(Reloader::new).collect(), tls, links }
    }

    /// The time until the next call of [`advance`](Self::advance), if that is urgent.
    pub(super) fn pause(&self) -> Option<Duration> {
        self.reloaders.iter().any(|it| it.deadline.is_some()).then_some(POLL_INTERVAL)
    }

    pub(super) fn request(&mut self) {
        if self.tls.is_none() {
            info!("SIGHUP: there are no TLS files to reload");
        }
        self.reloaders.iter_mut().for_each(Reloader::request);
    }

    /// Begins the requested reloads, and uses the files that have been read again.
    pub(super) fn advance(&mut self, shared: &mut Shared, output: &mut Output) {
        let (node, mut users) = (&shared.node, None);
        let warn_of = |password: &Password| password.warnings().for_each(|warning| warn!("{warning}"));
        for reloader in &mut self.reloaders {
            reloader.advance(&mut shared.settings, |contents, settings| {
                match contents {
                    Contents::Tls(new) => {
                        let changes = list_if(self.tls.iter().flat_map(|tls| tls.changes_in(&new)));
                        self.tls.as_ref().map_or(Ok(()), |tls| tls.adopt(new, Some(&Usage::of(node))))?;
                        info!("SIGHUP: reloaded the TLS files for new connections; {changes}");
                    }
                    Contents::Passwords(new) => {
                        warn_of(&new);
                        log_passwords("--listen", settings.password.as_slice(), std::slice::from_ref(&new));
                        lock(&self.links).set_password(new.text(), node.now());
                        settings.password = Some(new);
                    }
                    Contents::StandalonePasswords(new) => {
                        new.iter().for_each(warn_of);
                        log_passwords("--listen-standalone", &settings.standalone_passwords, &new);
                        settings.standalone_passwords = new;
                    }
                    Contents::Users(new) => {
                        new.warnings.iter().for_each(|warning| warn!("{warning}"));
                        users = Some(new.users);
                    }
                }
                Ok(())
            });
        }
        if let Some(users) = users {
            replace_users(users, shared, output);
        }
        shared.metrics.failed_reloads = self.reloaders.iter().filter_map(|it| it.failed.clone()).collect();
    }
}

fn list(changes: &[String]) -> String {
    match changes {
        [] => "nothing has changed".to_owned(),
        _ => excerpt(&changes.join(", "), MAX_LISTED_CHARS),
    }
}

fn list_if(changes: impl IntoIterator<Item = (bool, &'static str)>) -> String {
    list(&Vec::from_iter(changes.into_iter().filter(|(applies, _)| *applies).map(|(_, what)| what.to_owned())))
}

fn log_passwords(port: &str, old: &[Password], new: &[Password]) {
    let [old, new] = [old, new].map(|passwords| Vec::from_iter(passwords.iter().flat_map(Password::accepted)));
    let changes = list_if([
        (new.iter().any(|text| !old.contains(text)), "a password is new"),
        (old.iter().any(|text| !new.contains(text)), "a password is removed"),
        (old.first() != new.first(), "the first has changed"),
    ]);
    info!("SIGHUP: passwords for {port}: {}; {changes}", new.len());
}

/// Gives open connections their new rights. Those that may not stay get no more messages, and close after their replies.
pub(super) fn replace_users(users: Users, shared: &mut Shared, output: &mut Output) {
    let (Shared { node, connections, .. }, mut closing) = (shared, Vec::new());
    for connection in connections.iter_mut() {
        let Remote::Client(client) = &mut connection.remote else { continue };
        let Some(old) = client.user().filter(|_| client.closes_at.is_none()) else { continue };
        match users.get(old.name().as_bytes()).filter(|new| new.is_enabled) {
            Some(new) if new.rights == old.rights => {}
            Some(new) if client.may_stay_with(&new.rights) => {
                client.change_rights(new, ConnectionId(connection.id), connection.from, &mut node.member);
            }
            new => {
                let what = new.map_or("is removed or disabled", |_| "has lost a right to subscribe, monitor or track");
                client.closing_reason = Some(format!("its user {} {what}", old.name()));
                client.closes_at = Some(node.now() + CLOSING_TIMEOUT);
                client.subscriptions.unsubscribe_all(connection.id, &node.member);
                output.end_session(connection);
                unblock_if_closed(connection, node);
                closing.push(connection.id);
            }
        }
    }
    closing.iter().for_each(|id| connections.monitors.remove(*id, Connections::index_of(*id)));
    let changes = connections.users.as_ref().map(|earlier| users.changes_since(earlier)).unwrap_or_default();
    info!("SIGHUP: users: {}; {}; connections to close: {}", users.names().len(), list(&changes), closing.len());
    connections.users = Some(users);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Sender, channel};

    /// A reader that hangs until the sender is dropped.
    fn hanging() -> (Sender<()>, JoinHandle<Outcome>) {
        let (sender, receiver) = channel();
        (sender, thread::spawn(move || Ok(receiver.recv().ok().and(None))))
    }

    fn await_end(reader: &JoinHandle<Outcome>) {
        while !reader.is_finished() {
            thread::yield_now();
        }
    }

    fn advance(reloader: &mut Reloader) {
        reloader.advance(&mut Settings::with("", None), |_, _| Ok(()));
    }

    #[test]
    fn a_failure_names_the_files_in_its_problem_or_else_all_of_its_group() {
        let settings = Settings::with("--tls-cert /tls --tls-key /tls.key --tls-ca /ca", None);
        for (problem, files) in [
            ("/tls: there is no certificate in it", "/tls"),
            ("/tls.key: there is no private key in it", "/tls.key"),
            ("\"/ca\" is not a regular file", "/ca"),
            ("reading the files has not ended in 5s", "/tls or /tls.key or /ca"),
        ] {
            assert_eq!(Group::Tls.files_with(problem, &settings), files, "{problem}");
        }
    }

    #[test]
    fn each_group_has_its_own_files() {
        let directory = tempfile::tempdir().expect("a directory");
        let [first, second, standalone] = ["1", "2", "3"].map(|name| {
            let path = directory.path().join(name);
            std::fs::write(&path, name).expect("a file");
            path.display().to_string()
        });
        let options = format!(
            "--password-file {first} --second-password-file {second} --standalone-password-file {standalone} \
             --listen-standalone 127.0.0.1:1"
        );
        let settings = Settings::with(&options, None);
        let groups = [Group::Tls, Group::Passwords, Group::StandalonePasswords, Group::Users("a\nb".into())];
        let expected = ["", &format!("{first} or {second}"), &standalone, "a\u{fffd}b"];
        assert_eq!(groups.map(|group| group.files_with("", &settings)), expected);
    }

    #[test]
    fn a_reload_gets_five_seconds_and_its_failure_lasts_until_one_succeeds() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("users");
        let mut reloader = Reloader::new(Group::Users(file.clone()));
        for (text, applied, has_failed) in [
            ("nonsense", Ok(()), true),
            ("user default off", Ok(()), false),
            ("user default off", Err("it is refused".to_owned()), true),
        ] {
            std::fs::write(&file, text).expect("a file");
            reloader.request();
            let before = system::now();
            advance(&mut reloader);
            assert_eq!(reloader.deadline.map(|at| (at - before).as_millis()), Some(5_000));
            await_end(reloader.reader.as_ref().expect("it has begun"));
            reloader.advance(&mut Settings::with("", None), |_, _| applied);
            assert_eq!(reloader.failed, has_failed.then(|| file.display().to_string()), "{text}");
            assert!(reloader.reader.is_none() && reloader.deadline.is_none(), "one signal causes one reload");
        }
    }

    #[test]
    fn a_reload_that_hangs_counts_as_failed_from_its_deadline_until_it_ends() {
        let ((sender, reader), mut reloader) = (hanging(), Reloader::new(Group::Users("users".into())));
        (reloader.reader, reloader.deadline) = (Some(reader), Some(system::now() + Duration::from_millis(1)));
        advance(&mut reloader);
        assert_eq!(reloader.failed, None);
        reloader.deadline = Some(system::now());
        advance(&mut reloader);
        assert_eq!((reloader.failed.as_deref(), reloader.deadline), (Some("users"), None));
        drop(sender);
        await_end(reloader.reader.as_ref().expect("it is still awaited"));
        advance(&mut reloader);
        assert_eq!(reloader.failed, None);
    }

    #[test]
    fn a_further_reload_waits_for_the_deadline_of_the_last_and_while_sixteen_hang() {
        let (mut senders, mut readers): (Vec<_>, Vec<_>) = (0..16).map(|_| hanging()).unzip();
        let mut reloader = Reloader { reader: readers.pop(), abandoned: readers, ..Reloader::new(Group::Tls) };
        reloader.request();
        advance(&mut reloader);
        assert!(reloader.is_requested);
        drop(senders.remove(0));
        await_end(&reloader.abandoned[0]);
        reloader.deadline = Some(system::now() + Duration::from_secs(1));
        advance(&mut reloader);
        assert!(reloader.is_requested);
        reloader.deadline = None;
        advance(&mut reloader);
        assert_eq!((reloader.is_requested, reloader.abandoned.len()), (false, 15));
    }

    #[test]
    fn the_list_of_changes_is_bounded() {
        assert_eq!(list_if([(false, "a")]), "nothing has changed");
        assert_eq!(list_if([(true, "a"), (false, "b"), (true, "c")]), "a, c");
        assert_eq!(list(&["x".repeat(2_001)]), "x".repeat(2_000) + "…");
    }
}
