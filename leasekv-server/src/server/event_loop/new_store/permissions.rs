//! Takes the permissions of other users away from the server's files.
//!
//! New files give them none. But a file from an earlier release, or from a copy that was made with a loose umask, keeps
//! its mode, and the server appends to the last segment of the log.
//!
//! The data directory itself may be a mount point, or have the operator's files too. So it is closed only if one of the
//! server's files cannot be, for example because it belongs to root.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

/// The bits of a mode that concern other users.
const OTHERS: u32 = 0o007;

/// Restricts the server's files and folders in `data`. Returns the paths that other users can still access, each with
/// the reason.
pub(super) fn restrict(data: &Path) -> Vec<(PathBuf, io::Error)> {
    let mut paths = own_entries(data);
    // The history and the copies of `member recover` have one level of files.
    paths.extend(Vec::from_iter(paths.iter().flat_map(|folder| own_entries(folder))));
    let open =
        Vec::from_iter(paths.into_iter().filter_map(|path| restrict_one(&path).err().map(|error| (path, error))));
    // The `.` leads to the directory even if `data` is a symbolic link.
    if open.is_empty() || restrict_one(&data.join(".")).is_ok() { Vec::new() } else { open }
}

/// The files and folders in `directory` that have the names of `docs/server/disk.md`, without symbolic links.
fn own_entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let plain = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file() || kind.is_dir()));
    plain.filter(|entry| entry.file_name().to_str().is_some_and(is_own_name)).map(|entry| entry.path()).collect()
}

fn is_own_name(name: &str) -> bool {
    let name = name.strip_suffix(".tmp").unwrap_or(name);
    match name.split_once('-').filter(|(_, number)| number.parse::<u64>().is_ok()) {
        Some((kind, _)) => ["log", "snapshot", "history", "original"].contains(&kind),
        None => ["lock", "header", "history", "original", "skipped", "boot-clock"].contains(&name),
    }
}

fn restrict_one(path: &Path) -> io::Result<()> {
    // A snapshot may have replaced the file meanwhile.
    if !fs::symlink_metadata(path).is_ok_and(|it| it.permissions().mode() & OTHERS != 0) {
        return Ok(());
    }
    // Use a handle, so that a server that runs as root cannot be led to another file by a new link.
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = File::options().read(true).custom_flags(flags.bits().cast_signed()).open(path)?;
    let mode = || file.metadata().map(|it| it.permissions().mode());
    file.set_permissions(Permissions::from_mode(mode()? & !OTHERS))?;
    match mode()? & OTHERS {
        0 => Ok(()),
        _ => Err(io::Error::other("its file system ignores the change")),
    }
}
