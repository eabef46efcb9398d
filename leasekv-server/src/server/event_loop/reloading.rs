//! Reloads the TLS files, the password files and the users file: after SIGHUP and, with `--reload-on-change`, whenever
//! they have changed. The [config file](super::config_file) is reloaded only after SIGHUP, because half of it can be valid
//! and set a lower limit.
//!
//! The files are read on threads, because a file system may hang. Files that are used together form a [`Group`], such
//! as a certificate and its key. Each group is read on its own thread, so that a read that hangs does not delay the
//! other groups. If a group's new files are invalid, its previous contents stay in use.
//!
//! To detect changes, the files are read once a second and their contents are compared. That works on any file system,
//! and with the symbolic links that Kubernetes swaps. A half-written file can look valid, so a change is applied only
//! after two consecutive reads have returned the same bytes.
//!
//! A writer may pause for longer than that, or fail. A users file that ends within a line is dangerous, because a line's
//! restrictions usually follow its grants, as in `+@all -@dangerous`. So that file counts as *cut short*, and is not
//! applied, if the same inode ended with a newline before and no longer does. A file that has replaced the old one is
//! taken as complete, because Secrets often have no final newline.
//!
//! A [`Reloader`] runs the reads of one group, and produces a [`Reload`] when there are new contents to apply.
//! [`Reloaders`] holds the reloaders of a running server. A read that is caused by `--reload-on-change`, and not by
//! SIGHUP, is called a *check for changes*. To *watch* files is to run these checks.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use log::{info, warn};

use super::closing::unblock_if_closed;
use super::config_file::{Changes, ConfigFile};
use super::output::Output;
use crate::member::ConnectionId;
use crate::redis::rights::Users;
use crate::server::config::files::{FileContents, FileError, FileId};
use crate::server::config::password::{Password, standalone_password};
use crate::server::config::settings::Settings;
use crate::server::config::users::UsersFile;
use crate::server::process::keep_alive::lock;
use crate::server::process::links::Links;
use crate::server::process::system;
use crate::server::process::tls::{Tls, Usage};
use crate::server::session::Shared;
use crate::server::session::connections::{Connections, Remote};
use leasekv::text::{excerpt, printable};

/// A reload is reported as failed after this time. If its read completes later, the files are still applied.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How often the event loop polls a reading thread to see whether it has finished, until the read times out.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The maximum number of reading threads per group of files. If that many hang, a further reload waits until one of
/// them has finished.
const MAX_THREADS: usize = 16;
/// The time from the end of one check for changes to the start of the next.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Checks for changes are suspended while this many threads hang. That reserves the remaining threads for SIGHUP.
const MAX_WATCH_THREADS: usize = MAX_THREADS / 2;
/// The maximum size of a file that is checked for changes. For a larger file, the check reports an error.
const MAX_WATCHED_BYTES: u64 = 16 << 20;
/// If a reload takes away rights that a connection needs, the connection stays open for at most this long to receive
/// its pending replies. A reply may have to wait for a failover, so the timeout is longer than a failover takes.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum length of a list of changes in the log, in characters.
const MAX_LISTED_CHARS: usize = 2_000;

/// Files that are used together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Group {
    Tls,
    Passwords,
    StandalonePassword,
    Users(PathBuf),
    Config(ConfigFile),
}

/// What a [`Group`] of files contains.
#[derive(Debug)]
pub(super) enum Contents {
    Tls(Tls),
    Passwords(Password),
    StandalonePassword(Password),
    Users(UsersFile),
    Config(Changes),
}

/// The parsed contents of a group, or an error. The contents are `None` if the settings name no such files.
type Outcome = Result<Option<Contents>, FileError>;

/// The cause of a reload. Its `Display` text is the prefix of the reload's log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trigger {
    Signal,
    Change,
}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Trigger::Signal { "SIGHUP" } else { "file change" })
    }
}

/// The new contents of a group of files, ready to be applied.
#[derive(Debug)]
pub(super) struct Reload {
    pub contents: Contents,
    pub trigger: Trigger,
    /// Whether to skip this reload silently if the server already uses the same contents. This is needed once after
    /// startup. The checks for changes do not know which bytes were read at startup, so they treat the first contents
    /// that they read twice in a row as a change.
    skips_if_unchanged: bool,
}

/// The result of a reading thread.
#[derive(Debug)]
struct ReadResult {
    /// The raw bytes of the group's files, or the errors from reading them.
    raw_files: Arc<FileContents>,
    /// `None` if a check for changes has found nothing to apply.
    outcome: Option<Outcome>,
    /// For the users file, its ID and whether it ends with a newline.
    users_file: Option<(FileId, bool)>,
}

impl Group {
    fn files<'a>(&'a self, settings: &'a Settings) -> Vec<&'a PathBuf> {
        match self {
            Group::Tls => settings
                .tls
                .iter()
                .flat_map(|it| [&it.certificates, &it.key].into_iter().chain(&it.authorities))
                .collect(),
            Group::Passwords => settings.password.iter().flat_map(Password::files).collect(),
            Group::StandalonePassword => settings.standalone_password_file.iter().collect(),
            Group::Users(file) => vec![file],
            Group::Config(file) => vec![&file.path],
        }
    }

    fn parse(&self, raw_files: &FileContents, settings: &Settings) -> Outcome {
        let source = raw_files.source()?;
        match (self, &settings.tls, &settings.password, &settings.standalone_password_file) {
            (Group::Tls, Some(files), ..) => Ok(Some(Contents::Tls(Tls::read_from(source, files)?))),
            (Group::Passwords, _, Some(password), _) => Ok(password.read_again(source)?.map(Contents::Passwords)),
            (Group::StandalonePassword, .., Some(file)) => Ok(standalone_password(source, Some(file), None)
                .map_err(String::from)?
                .map(Contents::StandalonePassword)),
            (Group::Users(file), ..) => Ok(Some(Contents::Users(UsersFile::read(source, file).map_err(String::from)?))),
            (Group::Config(file), ..) => Ok(Some(Contents::Config(file.read(source)?))),
            _ => Ok(None),
        }
    }
}

/// What the earlier reads of a group have found.
#[derive(Clone, Debug, Default)]
struct ReadHistory {
    /// The file contents that the latest read returned.
    last: Option<Arc<FileContents>>,
    /// The file contents that the server last tried to apply, whether or not it accepted them.
    tried: Option<Arc<FileContents>>,
    /// Whether the `tried` contents could be parsed, but were rejected when they were applied. The same contents may
    /// be accepted later. For example, a certificate may not be valid yet, or it may be rejected only while this member
    /// has peers.
    may_be_accepted_later: bool,
    /// The ID that the users file had when it last ended with a newline. A signal forgets it, so that the operator can
    /// load a file that lacks the newline on purpose.
    terminated_file: Option<FileId>,
}

impl ReadHistory {
    /// Whether a check for changes that has read `raw_files` must try to apply them. That requires two things. The
    /// contents must equal those of the previous read, so that a half-written file is not applied. And they must not
    /// have been tried already, unless they were rejected for a reason that may pass.
    fn is_due(&self, raw_files: &FileContents) -> bool {
        self.last.as_deref() == Some(raw_files)
            && (self.tried.as_deref() != Some(raw_files) || self.may_be_accepted_later)
    }
}

/// Reads one group of files on a thread, after a signal or to check for changes, and tracks the result.
#[derive(Debug)]
pub(super) struct Reloader {
    group: Group,
    /// Whether a signal has arrived since the last reload began.
    is_requested: bool,
    /// When the next check for changes is due. `None` without `--reload-on-change`.
    watch_at: Option<Instant>,
    /// The thread of the last read, until it has ended.
    reader: Option<JoinHandle<ReadResult>>,
    /// The cause of that read.
    trigger: Trigger,
    /// When `reader` times out. `None` if no read is running, or if it has already timed out.
    deadline: Option<Instant>,
    /// The threads of earlier reads that still hang. Their results will be ignored, because a newer read has started.
    abandoned: Vec<JoinHandle<ReadResult>>,
    history: ReadHistory,
    /// Why the contents in `history.tried` were rejected. `None` if they were accepted.
    refusal: Option<FileError>,
    /// Why the latest read is overdue, if it is: it has timed out, or its thread could not be started.
    overdue_reason: Option<String>,
}

impl Reloader {
    pub(super) fn new(group: Group) -> Reloader {
        Reloader {
            group,
            is_requested: false,
            watch_at: None,
            reader: None,
            trigger: Trigger::Signal,
            deadline: None,
            abandoned: Vec::new(),
            history: ReadHistory::default(),
            refusal: None,
            overdue_reason: None,
        }
    }

    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    /// From now on, reloads the files when they change.
    pub(super) fn watch(&mut self, settings: &Settings) {
        let is_watched = !matches!(self.group, Group::Config(_)) && !self.group.files(settings).is_empty();
        self.watch_at = is_watched.then(system::now);
    }

    /// The names of the affected files, if the last reload has failed or a read hangs.
    fn failed_files(&self, settings: &Settings) -> Option<String> {
        let cause = if self.overdue_reason.is_some() { None } else { self.refusal.as_ref()?.file.as_ref() };
        let files = cause.map_or_else(|| self.group.files(settings), |file| vec![file]);
        Some(Vec::from_iter(files.iter().map(|file| printable(&file.to_string_lossy()))).join(" or "))
    }

    /// Whether this reloader has refused TLS files that are well-formed, and that a restart may therefore load.
    fn has_refused_certificate(&self) -> bool {
        self.group == Group::Tls && self.history.may_be_accepted_later
    }

    /// The time until [`advance`](Self::advance) must be called again. `None` if no timer is running.
    fn time_until_due(&self) -> Option<Duration> {
        match self.deadline {
            Some(_) => Some(POLL_INTERVAL),
            None => self.watch_at.map(|at| at.saturating_duration_since(system::now())),
        }
    }

    /// Starts a read if one is due. If a read has finished with contents to apply, passes them to `apply`. Never
    /// blocks.
    pub(super) fn advance(
        &mut self,
        settings: &mut Settings,
        apply: impl FnOnce(Reload, &mut Settings) -> Result<(), FileError>,
    ) {
        if let Some(reader) = self.reader.take_if(|it| it.is_finished()) {
            (self.deadline, self.overdue_reason) = (None, None);
            self.schedule_check(WATCH_INTERVAL);
            self.finish_read(reader.join().expect("reading does not panic"), |reload| apply(reload, settings));
        }
        if self.deadline.take_if(|at| *at <= system::now()).is_some() {
            // The next check for changes will abandon this read and start another. Double the delay before that check
            // for each thread that already hangs, so that a read that is merely slow eventually gets enough time to
            // finish.
            self.schedule_check(TIMEOUT * (1 << self.abandoned.len().min(MAX_WATCH_THREADS)));
            self.note_overdue(format!("reading the files has not finished within {TIMEOUT:?}"));
        }
        // A signal replaces a running check for changes, because that check may have read the files before they were
        // changed.
        if self.is_requested && (self.deadline.is_none() || self.trigger == Trigger::Change) {
            self.start_read(Trigger::Signal, settings);
        }
        if self.deadline.is_none() && self.watch_at.is_some_and(|at| at <= system::now()) {
            self.schedule_check(WATCH_INTERVAL);
            self.start_read(Trigger::Change, settings);
        }
    }

    /// Schedules the next check for changes after `time`. Does nothing without `--reload-on-change`.
    fn schedule_check(&mut self, time: Duration) {
        self.watch_at = self.watch_at.map(|_| system::now() + time);
    }

    /// Starts a thread that reads the files. Does nothing while too many earlier threads hang.
    fn start_read(&mut self, trigger: Trigger, settings: &Settings) {
        let (max_threads, max_bytes) = match trigger {
            Trigger::Signal => (MAX_THREADS, u64::MAX),
            Trigger::Change => (MAX_WATCH_THREADS, MAX_WATCHED_BYTES),
        };
        self.abandoned.retain(|it| !it.is_finished());
        if self.abandoned.len() + usize::from(self.reader.is_some()) >= max_threads {
            return;
        }
        (self.is_requested, self.trigger, self.deadline) = (false, trigger, None);
        self.abandoned.extend(self.reader.take());
        let (group, settings, history) = (self.group.clone(), settings.clone(), self.history.clone());
        let read = move || {
            // Get the ID first. If the file is replaced in between, the next read then finds another ID.
            let users = if let Group::Users(path) = &group { FileId::of(path).map(|id| (id, path)) } else { None };
            let raw_files = Arc::new(FileContents::read(group.files(&settings), max_bytes));
            let users_file = users.map(|(id, path)| (id, raw_files.ends_with_newline(path)));
            let is_due = trigger == Trigger::Signal || history.is_due(&raw_files);
            ReadResult { outcome: is_due.then(|| group.parse(&raw_files, &settings)), raw_files, users_file }
        };
        match thread::Builder::new().name("reload".to_owned()).spawn(read) {
            Ok(reader) => (self.reader, self.deadline) = (Some(reader), Some(system::now() + TIMEOUT)),
            Err(error) => self.note_overdue(format!("cannot start a thread: {error}")),
        }
    }

    /// Applies the result of a finished read. Logs an error, unless a check for changes has already logged the same
    /// error for the same contents.
    fn finish_read(
        &mut self,
        ReadResult { raw_files, outcome, users_file }: ReadResult,
        apply: impl FnOnce(Reload) -> Result<(), FileError>,
    ) {
        let is_first = self.history.last.replace(Arc::clone(&raw_files)).is_none();
        // The first check may find something other than a regular file, such as a pipe, which was read at startup and
        // cannot be read again. Do not report that as a failure until a file of this group changes.
        if is_first && outcome.is_none() && raw_files.source().is_err() {
            self.history.tried = Some(Arc::clone(&raw_files));
        }
        match users_file {
            Some((id, true)) => self.history.terminated_file = Some(id),
            _ if self.trigger == Trigger::Signal => self.history.terminated_file = None,
            _ => {}
        }
        let is_cut_short = self.history.terminated_file.is_some_and(|id| users_file == Some((id, false)));
        let Some(outcome) = outcome else { return };
        let (trigger, earlier, is_valid) = (self.trigger, self.refusal.take(), outcome.is_ok());
        let skips_if_unchanged = trigger == Trigger::Change && earlier.is_none();
        let apply = |contents| {
            match contents {
            Contents::Users(file) if is_cut_short => Err(format!(
                "--users-file {}: it has lost its final newline, so it may be cut short. Complete it, or end it with a newline",
                printable(&file.path.to_string_lossy())
            )
            .into()),
            _ => apply(Reload { contents, trigger, skips_if_unchanged }),
        }
        };
        self.refusal = outcome.and_then(|contents| contents.map_or(Ok(()), apply)).err();
        let is_retry = trigger == Trigger::Change && self.history.tried.as_ref() == Some(&raw_files);
        if let Some(problem) = &self.refusal
            && !(is_retry && self.refusal == earlier)
        {
            self.warn(&problem.text);
        }
        (self.history.tried, self.history.may_be_accepted_later) =
            (Some(raw_files), is_valid && self.refusal.is_some());
    }

    /// Records that a read has timed out or could not start. Logs that for every signal, but only once for a series of
    /// checks for changes.
    fn note_overdue(&mut self, problem: String) {
        if self.trigger == Trigger::Signal || self.overdue_reason.is_none() {
            self.warn(&problem);
        }
        self.overdue_reason = Some(problem);
    }

    fn warn(&self, problem: &str) {
        let what = match self.group {
            Group::Tls => "cannot reload the TLS files, keeping the previous ones",
            Group::Passwords => "keeping the previous passwords of --listen",
            Group::StandalonePassword => "keeping the previous passwords of --listen-standalone",
            Group::Users(_) => "keeping the previous users",
            Group::Config(_) => "cannot use the config file, keeping the previous max-memory",
        };
        warn!("{}: {what}: {problem}", self.trigger);
    }
}

impl Reload {
    /// Applies new certificates or passwords. Must not be called for other files, which [`Reloaders::advance`] applies.
    ///
    /// A new certificate is checked against `usage`, which holds this member's address and whether it has peers.
    /// `usage` is `None` while the server is not a member yet.
    pub(super) fn apply(
        self,
        settings: &mut Settings,
        tls: Option<&Tls>,
        usage: Option<&Usage<'_>>,
    ) -> Result<(), FileError> {
        let Reload { contents, trigger, skips_if_unchanged } = self;
        let note_passwords = |port: &str, old: &[Password], new: &[Password]| {
            let [before, after] = [old, new].map(|all| Vec::from_iter(all.iter().flat_map(Password::accepted)));
            if skips_if_unchanged && before == after {
                return;
            }
            new.iter().flat_map(Password::warnings).for_each(|warning| warn!("{warning}"));
            let changes = describe_changes_if([
                (after.iter().any(|text| !before.contains(text)), "a password is new"),
                (before.iter().any(|text| !after.contains(text)), "a password is removed"),
                (before.first() != after.first(), "the first password has changed"),
            ]);
            info!("{trigger}: number of passwords for {port}: {}; {changes}", after.len());
        };
        match contents {
            Contents::Tls(new) => {
                let (Some(tls), Some(files)) = (tls, &settings.tls) else { return Ok(()) };
                let changes = tls.changes_in(&new);
                if skips_if_unchanged && changes.iter().all(|(applies, _)| !applies) {
                    return Ok(());
                }
                // Postpone a certificate that is not valid yet if a check for changes has found it, because later
                // checks will try it again. A reload after SIGHUP is not retried, so only a flaw stops it.
                if trigger == Trigger::Change {
                    tls.check_not_premature(&new, files)?;
                }
                tls.adopt(new, usage)?;
                info!("{trigger}: reloaded the TLS files for new connections; {}", describe_changes_if(changes));
            }
            Contents::Passwords(new) => {
                note_passwords("--listen", settings.password.as_slice(), std::slice::from_ref(&new));
                settings.password = Some(new);
            }
            Contents::StandalonePassword(new) => {
                note_passwords(
                    "--listen-standalone",
                    settings.standalone_password.as_slice(),
                    std::slice::from_ref(&new),
                );
                settings.standalone_password = Some(new);
            }
            Contents::Users(_) | Contents::Config(_) => unreachable!("these are applied by `Reloaders::advance`"),
        }
        Ok(())
    }
}

/// The reloaders of a running server, one for each group of files.
#[derive(Debug)]
pub(super) struct Reloaders {
    reloaders: Vec<Reloader>,
    /// A shared handle: new certificates take effect for both incoming and outgoing connections.
    tls: Option<Tls>,
    /// This member's outgoing connections to its peers. They need the new password when they reconnect.
    links: Arc<Mutex<Links>>,
}

impl Reloaders {
    pub(super) fn new(tls: Option<Tls>, users: Option<&UsersFile>, links: Arc<Mutex<Links>>) -> Reloaders {
        let mut reloaders = Vec::from([Group::Tls, Group::Passwords, Group::StandalonePassword].map(Reloader::new));
        reloaders.extend(users.map(|file| Reloader {
            history: ReadHistory { terminated_file: file.terminated_file, ..ReadHistory::default() },
            ..Reloader::new(Group::Users(file.path.clone()))
        }));
        Reloaders { reloaders, tls, links }
    }

    pub(super) fn add_config_file(&mut self, file: ConfigFile) {
        self.reloaders.push(Reloader::new(Group::Config(file)));
    }

    pub(super) fn watch(&mut self, settings: &Settings) {
        self.reloaders.iter_mut().for_each(|it| it.watch(settings));
    }

    /// The time until [`advance`](Self::advance) must be called again. `None` if no timer is running.
    pub(super) fn time_until_due(&self) -> Option<Duration> {
        self.reloaders.iter().filter_map(Reloader::time_until_due).min()
    }

    pub(super) fn request(&mut self) {
        if self.tls.is_none() {
            info!("SIGHUP: there are no TLS files to reload");
        }
        self.reloaders.iter_mut().for_each(Reloader::request);
    }

    /// Starts the reads that are due, and applies the results of those that have finished.
    pub(super) fn advance(&mut self, shared: &mut Shared, output: &mut Output) {
        let (node, present_users) = (&shared.node, &shared.connections.users);
        let (mut users, mut config) = (None, None);
        for reloader in &mut self.reloaders {
            reloader.advance(&mut shared.settings, |reload, settings| match reload.contents {
                Contents::Users(new) => {
                    let is_same = |present| new.users.changes_since(present).is_empty();
                    if !(reload.skips_if_unchanged && present_users.as_ref().is_some_and(is_same)) {
                        new.warnings.iter().for_each(|warning| warn!("{warning}"));
                        users = Some((new.users, reload.trigger));
                    }
                    Ok(())
                }
                Contents::Config(changes) => {
                    config = Some(changes);
                    Ok(())
                }
                _ => {
                    if let Contents::Passwords(new) = &reload.contents {
                        lock(&self.links).set_password(new.text(), node.now());
                    }
                    reload.apply(settings, self.tls.as_ref(), Some(&Usage::of(node)))
                }
            });
        }
        if let Some((users, trigger)) = users {
            replace_users(users, trigger, shared, output);
        }
        if let Some(changes) = config {
            changes.apply(shared);
        }
        shared.metrics.failed_reloads =
            self.reloaders.iter().filter_map(|it| it.failed_files(&shared.settings)).collect();
        shared.metrics.has_refused_certificate = self.reloaders.iter().any(Reloader::has_refused_certificate);
    }
}

/// Joins descriptions of changes for a log line.
fn describe_changes(changes: &[String]) -> String {
    match changes {
        [] => "nothing has changed".to_owned(),
        _ => excerpt(&changes.join(", "), MAX_LISTED_CHARS),
    }
}

/// Like [`describe_changes`], but includes only the descriptions that are paired with `true`.
fn describe_changes_if(changes: impl IntoIterator<Item = (bool, &'static str)>) -> String {
    describe_changes(&Vec::from_iter(
        changes.into_iter().filter(|(applies, _)| *applies).map(|(_, what)| what.to_owned()),
    ))
}

/// Replaces the users, and applies their new permissions to the open connections.
///
/// A connection is closed if its user is removed or disabled. It is also closed if it subscribes, monitors or tracks
/// keys, and its user has lost the right to do so. Such a connection gets no more published messages, but still gets
/// its pending replies.
pub(super) fn replace_users(users: Users, trigger: Trigger, shared: &mut Shared, output: &mut Output) {
    let (Shared { node, connections, .. }, mut closing) = (shared, Vec::new());
    for connection in connections.iter_mut() {
        let Remote::Client(client) = &mut connection.remote else { continue };
        let Some(old) = client.user().filter(|_| client.closes_at.is_none()) else { continue };
        match users.get(old.name().as_bytes()).filter(|new| new.is_enabled) {
            Some(new) if new.rights == old.rights => {}
            Some(new) if client.is_state_allowed_by(&new.rights) => {
                client.change_rights(new, ConnectionId(connection.id), connection.from, &mut node.member);
            }
            new => {
                let what = new.map_or("is removed or disabled", |_| "may no longer subscribe, monitor or track keys");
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
    info!(
        "{trigger}: users: {}; {}; connections to close: {}",
        users.names().len(),
        describe_changes(&changes),
        closing.len()
    );
    connections.users = Some(users);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Sender, channel};

    /// A reader that hangs until the sender is dropped.
    fn hanging() -> (Sender<()>, JoinHandle<ReadResult>) {
        let (sender, receiver) = channel();
        (
            sender,
            thread::spawn(move || ReadResult {
                outcome: receiver.recv().ok().and(None),
                raw_files: Arc::new(FileContents::read([], 0)),
                users_file: None,
            }),
        )
    }

    fn await_end(reader: &JoinHandle<ReadResult>) {
        while !reader.is_finished() {
            thread::yield_now();
        }
    }

    fn advance(reloader: &mut Reloader) {
        reloader.advance(&mut Settings::with("", None), |_, _| Ok(()));
    }

    fn failed_files(reloader: &Reloader) -> Option<String> {
        reloader.failed_files(&Settings::with("", None))
    }

    /// Lets a watching reloader read once, without its pause. Returns the number of users that it has passed on.
    fn search(reloader: &mut Reloader, applied: Result<(), FileError>, after_reading: impl FnOnce()) -> Option<usize> {
        reloader.watch_at = Some(system::now());
        advance(reloader);
        await_end(reloader.reader.as_ref().expect("it has begun"));
        after_reading();
        let (before, mut count) = (system::now(), None);
        reloader.advance(&mut Settings::with("", None), |reload, _| {
            let Contents::Users(file) = reload.contents else { unreachable!() };
            count = Some(file.users.names().len());
            applied
        });
        assert_eq!(reloader.watch_at.map(|at| (at - before).as_millis()), Some(1_000));
        count
    }

    #[test]
    fn a_change_is_adopted_once_when_two_reads_agree_and_with_the_bytes_of_these() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let write = |count: usize| {
            let others = String::from_iter((1..count).map(|number| format!("user u{number} off\n")));
            std::fs::write(&file, format!("user default off\n{others}")).expect("a file");
        };
        let mut reloader = Reloader::new(Group::Users(file.path().to_owned()));
        let adopted = [1, 1, 1, 2, 3, 2, 1, 1, 2, 2, 2].map(|count| {
            write(count);
            search(&mut reloader, Ok(()), || write(9)).unwrap_or(0)
        });
        assert_eq!(adopted, [0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 0]);

        // What a signal has loaded is no change.
        write(3);
        reloader.request();
        assert_eq!([(); 3].map(|()| search(&mut reloader, Ok(()), || ())), [Some(3), None, None]);
    }

    #[test]
    fn a_users_file_that_loses_its_newline_in_place_is_loaded_only_at_a_signal_or_once_it_is_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let [path, copy] = ["users", "copy"].map(|name| directory.path().join(name));
        let mut reloader = Reloader::new(Group::Users(path.clone()));
        for (how, last_line, is_loaded) in [
            ("in place", "user a on +@all -flushall\n", true),
            ("in place", "user a on +@all", false),
            ("in place", "user a on +@all -flushdb", false),
            ("in place", "user a on +@all -flushdb\n", true),
            // The same bytes in another file are no change, but that file is protected from now on.
            ("rename", "user a on +@all -flushdb\n", false),
            ("in place", "user a on +@all", false),
            ("rename", "user a on +@all", true),
            ("in place", "user b on", true),
            ("in place", "user c on\n", true),
            ("signal", "user d on", true),
            ("in place", "user e on", true),
        ] {
            let text = format!("user default off\n{last_line}");
            std::fs::write(if how == "rename" { &copy } else { &path }, text).expect("a file");
            match how {
                "rename" => std::fs::rename(&copy, &path).expect("a file"),
                "signal" => reloader.request(),
                _ => {}
            }
            let loaded = [(); 3].map(|()| search(&mut reloader, Ok(()), || ()));
            assert_eq!(loaded.iter().flatten().count(), usize::from(is_loaded), "{how}: {last_line:?}");
            assert_eq!(failed_files(&reloader).is_some(), !is_loaded && how == "in place", "{how}: {last_line:?}");
        }
    }

    #[test]
    fn valid_files_that_were_refused_are_tried_again() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, "user default off").expect("a file");
        let mut reloader = Reloader::new(Group::Users(file.path().to_owned()));
        let steps = [false, false, false, true, true].map(|is_accepted| {
            let applied = if is_accepted { Ok(()) } else { Err("not yet".to_owned().into()) };
            (search(&mut reloader, applied, || ()).is_some(), failed_files(&reloader).is_some())
        });
        assert_eq!(steps, [(false, false), (true, true), (true, true), (true, false), (false, false)]);
    }

    #[test]
    fn searches_that_hang_leave_threads_to_a_signal() {
        let (_senders, mut readers): (Vec<_>, Vec<_>) = (0..8).map(|_| hanging()).unzip();
        let mut reloader = Reloader { reader: readers.pop(), abandoned: readers, ..Reloader::new(Group::Tls) };
        (reloader.trigger, reloader.watch_at) = (Trigger::Change, Some(system::now()));
        advance(&mut reloader);
        assert_eq!((reloader.deadline, reloader.abandoned.len()), (None, 7));
        reloader.deadline = Some(system::now() + Duration::from_secs(1));
        reloader.request();
        advance(&mut reloader);
        assert_eq!((reloader.trigger, reloader.abandoned.len()), (Trigger::Signal, 8));
    }

    #[test]
    fn a_failure_names_the_file_that_has_caused_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let [first, second] = ["password", "password.2"].map(|name| directory.path().join(name).display().to_string());
        for (group, damaged) in [(Group::Passwords, &first), (Group::Passwords, &second), (Group::Tls, &second)] {
            [&first, &second].iter().for_each(|path| std::fs::write(path, path).expect("a file"));
            let options = format!("--password-file {first} --second-password-file {second}");
            let settings = Settings::with(&format!("{options} --tls-cert {second} --tls-key {first}"), None);
            std::fs::write(damaged, "x".repeat(513)).expect("a file");
            let refusal = group.parse(&FileContents::read(group.files(&settings), u64::MAX), &settings).err();
            assert_eq!(Reloader { refusal, ..Reloader::new(group) }.failed_files(&settings).as_ref(), Some(damaged));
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
        let groups = [Group::Tls, Group::Passwords, Group::StandalonePassword, Group::Users("a\nb".into())];
        let expected = ["", &format!("{first} or {second}"), &standalone, "a\u{fffd}b"];
        let overdue = |group| Reloader { overdue_reason: Some(String::new()), ..Reloader::new(group) };
        assert_eq!(groups.map(|group| overdue(group).failed_files(&settings).expect("it has failed")), expected);
    }

    #[test]
    fn a_reload_gets_five_seconds_and_its_failure_lasts_until_one_succeeds() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("users");
        let mut reloader = Reloader::new(Group::Users(file.clone()));
        for (text, applied, has_failed) in [
            ("nonsense", Ok(()), true),
            ("user default off", Ok(()), false),
            ("user default off", Err("it is refused".to_owned().into()), true),
        ] {
            std::fs::write(&file, text).expect("a file");
            reloader.request();
            let before = system::now();
            advance(&mut reloader);
            assert_eq!(reloader.deadline.map(|at| (at - before).as_millis()), Some(5_000));
            await_end(reloader.reader.as_ref().expect("it has begun"));
            reloader.advance(&mut Settings::with("", None), |_, _| applied);
            assert_eq!(failed_files(&reloader), has_failed.then(|| file.display().to_string()), "{text}");
            assert!(reloader.reader.is_none() && reloader.deadline.is_none(), "one signal causes one reload");
        }
    }

    #[test]
    fn a_reload_that_hangs_counts_as_failed_from_its_deadline_until_it_ends() {
        let ((sender, reader), mut reloader) = (hanging(), Reloader::new(Group::Users("users".into())));
        (reloader.reader, reloader.deadline) = (Some(reader), Some(system::now() + Duration::from_millis(1)));
        advance(&mut reloader);
        assert_eq!(failed_files(&reloader), None);
        reloader.deadline = Some(system::now());
        advance(&mut reloader);
        assert_eq!((failed_files(&reloader).as_deref(), reloader.deadline), (Some("users"), None));
        drop(sender);
        await_end(reloader.reader.as_ref().expect("it is still awaited"));
        advance(&mut reloader);
        assert_eq!(failed_files(&reloader), None);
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
        assert_eq!(describe_changes_if([(false, "a")]), "nothing has changed");
        assert_eq!(describe_changes_if([(true, "a"), (false, "b"), (true, "c")]), "a, c");
        assert_eq!(describe_changes(&["x".repeat(2_001)]), "x".repeat(2_000) + "…");
    }
}
