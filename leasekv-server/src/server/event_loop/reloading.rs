//! Reads the TLS files, the password files and the users again after SIGHUP.
//!
//! Threads do the reading, because a file system may hang. Each group of files has its own, so that it delays no other.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use log::{info, warn};

use super::closing::{cut_off, select};
use crate::redis::rights::Users;
use crate::server::config::password::{Password, check_readable_again, read_standalone_passwords};
use crate::server::config::settings::Settings;
use crate::server::config::users::UsersFile;
use crate::server::process::keep_alive::lock;
use crate::server::process::links::Links;
use crate::server::process::system;
use crate::server::process::tls::{Tls, Usage};
use crate::server::session::Shared;

/// A reload counts as failed after this time. If it still ends, its files are used.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two looks at a thread, until its timeout.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The most threads that may hang in one group of files. A further reload waits until one of them ends.
const MAX_THREADS: usize = 16;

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
    fn read(self, settings: &Settings) -> Outcome {
        match (self, &settings.tls, &settings.password, &settings.standalone_password_file) {
            (Group::Tls, Some(files), ..) => {
                check_readable_again([&files.certificates, &files.key].into_iter().chain(&files.authorities))?;
                Ok(Some(Contents::Tls(Tls::read(files)?)))
            }
            (Group::Passwords, _, Some(password), _) => Ok(password.read_again()?.map(Contents::Passwords)),
            (Group::StandalonePasswords, .., Some(file)) => {
                check_readable_again([file])?;
                Ok(Some(Contents::StandalonePasswords(read_standalone_passwords(Some(file), None)?)))
            }
            (Group::Users(file), ..) => {
                check_readable_again([&file])?;
                Ok(Some(Contents::Users(UsersFile::read(&file)?)))
            }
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
    has_failed: bool,
}

impl Reloader {
    pub(super) fn new(group: Group) -> Reloader {
        Reloader { group, is_requested: false, reader: None, deadline: None, abandoned: Vec::new(), has_failed: false }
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
            (self.deadline, self.has_failed) = (None, false);
            let outcome = reader.join().expect("reading does not panic");
            if let Err(problem) = outcome.and_then(|contents| contents.map_or(Ok(()), |it| apply(it, settings))) {
                self.fail(&problem);
            }
        }
        if self.deadline.take_if(|at| *at <= system::now()).is_some() {
            self.fail(&format!("reading the files has not ended in {TIMEOUT:?}"));
        }
        if self.is_requested && self.deadline.is_none() {
            self.abandoned.retain(|it| !it.is_finished());
            if self.abandoned.len() + 1 < MAX_THREADS {
                self.begin(settings.clone());
            }
        }
    }

    fn begin(&mut self, settings: Settings) {
        self.is_requested = false;
        self.abandoned.extend(self.reader.take());
        let group = self.group.clone();
        match thread::Builder::new().name("reload".to_owned()).spawn(move || group.read(&settings)) {
            Ok(reader) => (self.reader, self.deadline) = (Some(reader), Some(system::now() + TIMEOUT)),
            Err(error) => self.fail(&format!("cannot start a thread: {error}")),
        }
    }

    fn fail(&mut self, problem: &str) {
        self.has_failed = true;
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

    pub(super) fn request(&mut self, shared: &mut Shared) {
        if self.tls.is_none() {
            info!("SIGHUP: there are no TLS files to reload");
        }
        self.reloaders.iter_mut().for_each(Reloader::request);
        self.advance(shared);
    }

    /// Uses the files that have been read again.
    pub(super) fn advance(&mut self, shared: &mut Shared) {
        let (node, mut users) = (&shared.node, None);
        let warn_of = |password: &Password| password.warnings().for_each(|warning| warn!("{warning}"));
        for reloader in &mut self.reloaders {
            reloader.advance(&mut shared.settings, |contents, settings| {
                match contents {
                    Contents::Tls(new) => {
                        self.tls.as_ref().map_or(Ok(()), |tls| tls.adopt(new, Some(&Usage::of(node))))?;
                        info!("SIGHUP: reloaded the TLS files for new connections");
                    }
                    Contents::Passwords(new) => {
                        warn_of(&new);
                        info!("SIGHUP: passwords for --listen: {}", new.count());
                        lock(&self.links).set_password(new.text(), node.now());
                        settings.password = Some(new);
                    }
                    Contents::StandalonePasswords(new) => {
                        new.iter().for_each(warn_of);
                        info!("SIGHUP: passwords for --listen-standalone: {}", new.len());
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
            replace_users(users, shared);
        }
        shared.metrics.has_reload_failed = self.reloaders.iter().any(|it| it.has_failed);
    }
}

/// Closes the connections whose rights have changed. That also ends their transactions, subscriptions and blocked requests.
fn replace_users(users: Users, shared: &mut Shared) {
    let outdated =
        select(shared, |it| it.client().and_then(|it| it.user()).is_some_and(|user| !users.still_have(user)));
    info!(
        "SIGHUP: users: {}; connections closed because their rights have changed: {}",
        users.names().len(),
        outdated.len()
    );
    outdated.into_iter().for_each(|index| cut_off(index, shared));
    shared.connections.users = Some(users);
}
