//! Refuses a data directory whose volume is not mounted.
//!
//! Without the volume, a server would begin an empty store, or serve an old copy that lies under the mount point, and
//! so grant locks that clients still hold. `--dump` and `member recover` would take that copy for the current data. This
//! holds for a server with peers too: if all members lack their volumes, nobody knows better.
//!
//! The mount point of a missing volume is an ordinary directory. Only `/etc/fstab` shows that something belongs
//! there. Mounts that it does not list, such as systemd's mount units and ZFS datasets, cannot be checked.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use super::fatal::Fatal;
use super::options::shown;

const FSTAB: &str = "/etc/fstab";
/// The mounts of this process, in the format of `/etc/fstab`.
const MOUNTS: &str = "/proc/self/mounts";

/// Fails if `data` is at or below a mount point in `/etc/fstab` that is not mounted. Passes if the tables cannot be read,
/// as on systems other than Linux. The error is transient, so that systemd retries.
pub(super) fn check(data: &Path) -> Result<(), Fatal> {
    let tables = fs::read(FSTAB).ok().zip(fs::read(MOUNTS).ok());
    let Some(point) = tables.and_then(|(fstab, mounts)| find_missing(data, &fstab, &mounts)) else {
        return Ok(());
    };
    Err(Fatal::transient(format!(
        "--data {}: {} is a mount point in {FSTAB}, and is not mounted. Mount it. If that volume is no longer used, remove \
         its line from {FSTAB}",
        shown(&data.to_string_lossy()),
        shown(&point.to_string_lossy())
    )))
}

fn find_missing(path: &Path, fstab: &[u8], mounts: &[u8]) -> Option<PathBuf> {
    let (path, mounted) = (resolved(path)?, Vec::from_iter(mount_points(mounts)));
    // Only what lies below the innermost present mount matters. In a chroot, the table lacks the root.
    let present = path.ancestors().find(|it| mounted.iter().any(|point| point == it)).unwrap_or(Path::new("/"));
    // Mounted entries are not resolved, because that would hang on a dead network file system.
    let missing = mount_points(fstab).filter(|point| !mounted.contains(point)).filter_map(|point| resolved(&point));
    missing.filter(|point| path.starts_with(point) && !present.starts_with(point)).min()
}

/// The absolute form of a path, without symbolic links in the part of it that exists.
fn resolved(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let (mut real, rest) =
        path.ancestors().find_map(|front| front.canonicalize().ok().zip(path.strip_prefix(front).ok()))?;
    real.extend(rest);
    Some(real)
}

/// The second field of each line of a table, if it is a path. For swap space, it is `none` or `swap`.
fn mount_points(table: &[u8]) -> impl Iterator<Item = PathBuf> {
    let points = table.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty());
        fields.next().filter(|device| !device.starts_with(b"#")).and(fields.next())
    });
    points.map(unescaped).filter(|point| point.is_absolute())
}

/// Decodes the octal escapes of a field, such as `\040` for a space.
fn unescaped(mut field: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    while let [first, rest @ ..] = field {
        let digits = rest.get(..3).filter(|_| *first == b'\\').and_then(|digits| str::from_utf8(digits).ok());
        let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 8).ok());
        bytes.push(escaped.unwrap_or(*first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_is_missing_unless_it_or_a_deeper_one_has_a_mount() {
        let directory = tempfile::tempdir().expect("a directory");
        let top = directory.path().canonicalize().expect("it exists");
        fs::create_dir(top.join("vol")).expect("a directory");
        std::os::unix::fs::symlink("vol", top.join("link")).expect("a link");
        for (path, fstab, mounts, expected) in [
            ("vol/kv", "UUID=1 TOP/vol ext4 defaults 0 2", "", Some("vol")),
            ("vol", "  UUID=1\tTOP/vol/  ext4 noauto", "", Some("vol")),
            ("vol/a/b", "a / ext4\nb TOP/vol/a xfs\nc TOP/vol xfs", "a / ext4", Some("vol")),
            ("vol/a/b", "b TOP/vol/a xfs\nc TOP/vol xfs", "c TOP/vol xfs", Some("vol/a")),
            ("link/kv", "a TOP/vol ext4", "", Some("vol")),
            ("vol/kv", "a TOP/link ext4", "", Some("vol")),
            ("my vol/kv", r"a TOP/my\040vol ext4", "", Some("my vol")),
            ("my vol/kv", r"a TOP/my\040vol ext4", r"a TOP/my\040vol ext4", None),
            ("vol/kv", "a TOP/link ext4", "a TOP/vol ext4", None),
            ("vol/kv", "a TOP/vol ext4", "b TOP/vol/kv ext4", None),
            ("volume/kv", "a TOP/vol ext4\nb TOP/volume/kv/deeper ext4", "", None),
            ("vol/kv", "#a TOP/vol ext4\n# TOP/vol\nb none swap\nc / ext4\nd\n\\ /\\1", "", None),
        ] {
            let table = |text: &str| text.replace("TOP", &top.to_string_lossy()).into_bytes();
            let found = find_missing(&top.join(path), &table(fstab), &table(mounts));
            assert_eq!(found, expected.map(|it| top.join(it)), "{path}: {fstab}");
        }
    }
}
