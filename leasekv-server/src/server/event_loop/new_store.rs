//! The checks before a server creates a store in `--data`.
//!
//! A server that creates a store in the wrong place starts empty without an error, and then grants locks that clients
//! still hold. So it refuses wherever the path or the directory shows a mistake. A directory that already has a store
//! is never refused here, so that every server survives an upgrade.

mod permissions;

use std::path::{Path, PathBuf};

use log::warn;

use crate::server::config::fatal::Fatal;
use crate::server::config::options::shown;
use crate::server::config::safeguards::Safeguards;
use crate::server::config::settings::{PASSWORD_VARIABLE, Settings};
use crate::server::storage::identity;

const IMPORT: &str = "To copy its keys, start a Redis on it, and run `leasekv-server import redis://HOST:PORT`";
const SET_PASSWORD: &str = "Give all members the same --password-file FILE";

/// Checks that a store may be created in `--data`, unless there is one already.
///
/// # Errors
///
/// The reason for the refusal, with its remedy.
pub(super) fn check(settings: &Settings, safeguards: Safeguards) -> Result<(), Fatal> {
    if identity::exists(settings) {
        return Ok(());
    }
    let (data, is_alone) = (&settings.data, settings.named_peers().next().is_none());
    let refusal = |reason: &str| format!("--data {}: {reason}", shown_path(data));
    if has_variable(&data.to_string_lossy()) {
        return Err(refusal("variables are not expanded, and only a shell expands ~; give the full path").into());
    }
    if data.to_string_lossy().starts_with('-') {
        return Err(refusal("this looks like an option. Check for an empty variable, or begin the path with ./").into());
    }
    if let Some(file) = redis_files(data).first() {
        let file = shown_path(file);
        return Err(refusal(&format!(
            "no store is created beside {file}, because leasekv does not read the files of Redis. Name an empty directory. {IMPORT}"
        ))
        .into());
    }
    if data.is_symlink() && is_missing(data) {
        return Err(Fatal::transient(refusal(
            "it is a link to a directory that does not exist. Mount its volume, or create that directory",
        )));
    }
    // A missing directory is a weaker sign, which a server with peers does without, because it asks those before it
    // serves. A config file outlives many starts, so a typing error in it is likelier than a first start. On the command
    // line, only a missing parent counts: it is the usual sign of a volume that is not mounted.
    let (needed, cause) = match settings.is_data_from_file {
        true => (Some(data.as_path()), "a single server does not create the directory that its config file names"),
        false => (data.parent().filter(|it| it.is_absolute()), "its parent directory does not exist"),
    };
    if let Some(missing) = needed.filter(|it| is_alone && is_missing(it)) {
        // The error is transient, so that systemd retries until a volume is mounted.
        return Err(Fatal::transient(refusal(&format!(
            "{cause}. If this server has run before, correct the path, or mount its volume. For a new, empty store, run \
             `install -d -o {} {}`",
            rustix::process::geteuid().as_raw(),
            quoted(&std::path::absolute(missing).unwrap_or_else(|_| missing.to_owned()))
        ))));
    }
    if !is_alone && has_unguarded_cluster_port(settings, safeguards) {
        return Err(format!(
            "only the standalone port has a password, so every local user could read and change all keys at --listen {}. \
             {SET_PASSWORD} or {PASSWORD_VARIABLE}, or use --insecure",
            settings.listen
        )
        .into());
    }
    Ok(())
}

/// Handles the mistakes that [`check`] refuses for a new store, once the store is open. Also closes its files to other
/// users.
///
/// If only the standalone port has a password, a single server asks for it at the cluster port too. A member that
/// `has_peers` cannot do that, because its peers send no password.
pub(super) fn guard_open_store(settings: &mut Settings, safeguards: Safeguards, has_peers: bool) {
    for file in redis_files(&settings.data) {
        warn!("{} is ignored: leasekv does not read the files of Redis. {IMPORT}", shown_path(&file));
    }
    if let Some((path, error)) = permissions::restrict(&settings.data).first() {
        warn!(
            "cannot remove the permissions of other users from {}: {error}. As its owner, run `chmod -R o= {}`",
            shown_path(path),
            quoted(&settings.data)
        );
    }
    match has_peers {
        _ if !has_unguarded_cluster_port(settings, safeguards) => {}
        true => warn!(
            "every local user can read and change all keys at --listen {}. {SET_PASSWORD}, and restart them together",
            settings.listen
        ),
        false => settings.share_standalone_password(),
    }
}

/// Whether the cluster port would bypass the password of the standalone port, and `--insecure` does not allow that.
fn has_unguarded_cluster_port(settings: &Settings, safeguards: Safeguards) -> bool {
    settings.password.is_none() && settings.standalone_password.is_some() && !safeguards.is_insecure
}

/// Whether a path has a placeholder that a shell, a template engine or systemd was meant to replace.
fn has_variable(path: &str) -> bool {
    let starts_name = |text: &str| text.starts_with(|it: char| it.is_ascii_alphabetic() || "_{(".contains(it));
    path.starts_with(['~', '{', '<', '@', '`'])
        || ["{{", "<%"].iter().any(|mark| path.contains(mark))
        || path.split('$').skip(1).any(starts_name)
        || path.split('/').filter_map(|name| name.strip_prefix('%')).any(starts_name)
}

/// The snapshots and append-only files of Redis in a directory, sorted.
fn redis_files(directory: &Path) -> Vec<PathBuf> {
    let is_of_redis = |path: &PathBuf| {
        path.ends_with("appendonlydir") || path.extension().is_some_and(|it| it == "rdb" || it == "aof")
    };
    // A directory that cannot be read is reported when the store is opened.
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut files = Vec::from_iter(entries.map(|entry| entry.path()).filter(is_of_redis));
    files.sort();
    files
}

fn is_missing(path: &Path) -> bool {
    path.try_exists().is_ok_and(|is| !is)
}

/// A path as a word for the shell.
fn quoted(path: &Path) -> String {
    shlex::try_quote(&shown_path(path)).unwrap_or_default().into_owned()
}

fn shown_path(path: &Path) -> String {
    shown(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_placeholders_count_as_variables() {
        for path in ["${DATA}", "$DATA/kv", "/srv/$(POD)", "{{ data_dir }}", "/a/<%= b %>", "%S/kv", "/a/%i", "~/kv"] {
            assert!(has_variable(path), "{path}");
        }
        assert!(["{data_dir}", "{% a %}", "<data>", "@DATA@", "`pwd`/kv"].into_iter().all(has_variable));
        for path in ["data", "/a/@b", "/mnt/c$/kv", "/a/5$", "/jobs/feature%2Fa", "/a/b~1", "/a/{b}"] {
            assert!(!has_variable(path), "{path}");
        }
    }
}
