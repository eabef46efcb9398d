//! Warns about features that the applications of the *source* (the Redis that is copied) may rely on, and that the
//! *target* cluster lacks: eviction and missing commands. A check is skipped if the source refuses to provide the
//! information.

use super::connection::Value;
use super::error::Error;
use super::report::Report;
use super::source::Source;
use crate::redis::find;

/// Commands that cause no warning: those of replicas, Sentinels, monitoring and operators, and those that clients can
/// do without. An entry also covers its subcommands.
const IGNORED: &str = "psync sync replconf replicaof slaveof failover cluster migrate restore-asking trimslots config acl \
    save bgsave bgrewriteaof lastsave memory module command commandlog hotkeys debug lolwut ft._list ft.config \
    client|pause client|unpause client|capa client|maint_notifications function|dump function|restore";
const MAX_NAMED_COMMANDS: usize = 100;

pub(super) fn warn(source: &mut Source, report: &Report) -> Result<(), Error> {
    let info = source.link.ask_one(0, &[b"INFO", b"all"])?;
    let policy = match info.info("maxmemory_policy") {
        Some(policy) => policy.to_owned(),
        None => setting(source, "maxmemory-policy")?,
    };
    if !matches!(&*policy, "" | "noeviction") {
        report.print_line(&format!(
            "warning: the source has maxmemory-policy {policy}, but the target never evicts: at its --max-memory, it \
             refuses writes. Set TTLs on cached keys, and give the target enough memory for all of them"
        ));
    }
    let mut missing = Vec::from_iter(info.info_lines().filter_map(missing_command).take(MAX_NAMED_COMMANDS));
    missing.sort_unstable();
    if !missing.is_empty() {
        report.print_line(&format!(
            "warning: the source has run commands that the target lacks: {}. Check that no application needs them",
            missing.join(", ")
        ));
    }
    Ok(())
}

/// Returns the command in a line of `INFO`, such as `cmdstat_client|unblock:calls=3,usec=20`, if the source has run it
/// and the target lacks it.
fn missing_command((name, counts): (&str, &str)) -> Option<String> {
    let name = name.strip_prefix("cmdstat_")?.to_ascii_lowercase();
    let is_ignored = IGNORED.split(' ').any(|ignored| ignored == name || Some(ignored) == name.split('|').next());
    let is_missing = !is_ignored && !counts.starts_with("calls=0,") && find(name.as_bytes()).is_none();
    is_missing.then(|| name.to_ascii_uppercase().replace('|', " "))
}

/// Returns a setting of the source, or an empty string if that fails. There is no retry, because a proxy may answer
/// `CONFIG GET` by closing the connection.
pub(super) fn setting(source: &mut Source, name: &str) -> Result<String, Error> {
    let reply = source.link.attempt(|connection| connection.call(&[b"CONFIG", b"GET", name.as_bytes()]))?;
    Ok(String::from_utf8_lossy(reply.unwrap_or(Value::Null).field(name).map_or(&[], Value::bytes)).into_owned())
}
