//! The header file of a replica's directory. It has two parts:
//!
//! - The format version, as a line of plain text that people and future releases can always read.
//! - The IDs of the replica and its cluster, in a checksummed record (see `frame.rs`).

use super::access::Access;
use super::errors::{Damage, Failure, OpenError};
use super::files::Files;
use super::frame::{self, FrameOwner};
use super::item::{Item, Items};
use super::names;
use super::settings::Settings;
use crate::id::Id;

/// The format version that a new directory starts with. [`raise_format`](super::Directory::raise_format) upgrades it.
pub const FIRST_FORMAT: u32 = 2;
/// The newest format version that this program can read and write. The version determines what log entries and
/// snapshots may contain.
pub const LATEST_FORMAT: u32 = 11;
/// The first format whose header can contain [`DirectoryOwner::seed`].
pub const SEEDED_FORMAT: u32 = 4;

const TITLE: &str = "leasekv directory, format ";
/// The sequence number of the frame in a header file of this format. It serves as a check of the format version, which
/// is plain text without a checksum: a corrupted version no longer matches the frame's checksummed number.
fn frame_number(format: u32) -> u64 {
    u64::from(format - 1)
}

/// The replica to which a directory belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryOwner {
    pub cluster: u128,
    /// The replica's ID in the cluster.
    pub replica: Id,
    /// The seed for hashing the server's keys. The header stores it (from format 4 on), because it is needed before the
    /// log is read.
    pub seed: Option<u64>,
}

/// Writes or replaces the header atomically: a crash leaves either the old header or the new one.
pub(super) fn write<F: Files>(access: &mut Access<F>, owner: DirectoryOwner, format: u32) -> Result<(), Failure> {
    let mut text = format!("{TITLE}{format}\n").into_bytes();
    let mut frame = Vec::new();
    frame::begin(&mut frame);
    let item = Item::Owner { cluster: owner.cluster, replica: owner.replica.0 };
    item.write(&mut frame);
    if let Some(seed) = owner.seed.filter(|_| format >= SEEDED_FORMAT) {
        let bytes = &seed.to_le_bytes();
        Item::Metadata { key: 0, bytes }.write(&mut frame);
    }
    frame::seal(&mut frame, FrameOwner::Header, text.len() as u64, frame_number(format));
    text.append(&mut frame);
    let temporary = names::temporary(names::HEADER);
    let mut file = access.create(&temporary)?;
    access.write(&mut file, 0, &text)?;
    access.sync(&mut file)?;
    access.rename(&temporary, names::HEADER)
}

/// Reads a directory's owner from its header, without modifying the directory.
///
/// # Errors
///
/// If the header cannot be read, is damaged, or has an unknown format.
pub fn read_owner(files: impl Files) -> Result<DirectoryOwner, OpenError> {
    Ok(read(&Access::new(files, Settings::default()))?.0)
}

/// Like [`read_owner`], for the directory's format.
///
/// # Errors
///
/// As for [`read_owner`].
pub fn read_format(files: impl Files) -> Result<u32, OpenError> {
    Ok(read(&Access::new(files, Settings::default()))?.1)
}

/// Reads the header: the directory's owner and its format.
///
/// # Errors
///
/// If the header cannot be read, is damaged, or has an unknown format.
pub(super) fn read<F: Files>(access: &Access<F>) -> Result<(DirectoryOwner, u32), OpenError> {
    let path = access.display_path(names::HEADER);
    let bytes = access.read(names::HEADER)?;
    let known = (FIRST_FORMAT..=LATEST_FORMAT).map(|format| (format, format!("{TITLE}{format}\n")));
    let found = { known }.find(|(_, title)| bytes.starts_with(title.as_bytes()));
    let (format, title) = found.ok_or_else(|| title_error(path.clone(), &bytes))?;
    // Report every error at the offset of the format version. The rest of the file is validated against that version,
    // so a corrupted version makes the rest look damaged too.
    let damage = |found: String| OpenError::Damaged(Damage::new(path.clone(), TITLE.len(), found));
    let start = title.len();
    let frame = match frame::read(&bytes, FrameOwner::Header, start, Some(frame_number(format))) {
        Ok(Some(frame)) => frame,
        Ok(None) => return Err(damage("no data, or only zeros".to_owned())),
        Err(fault) => return Err(damage(fault.found)),
    };
    let mut items = Items::of(&bytes[frame.body.clone()]);
    let owner = items.next();
    let (seed, rest) = match items.next() {
        Ok(Some(Item::Metadata { key: 0, bytes })) if bytes.len() == 8 => {
            (bytes.try_into().ok().map(u64::from_le_bytes), items.next())
        }
        other => (None, other),
    };
    match (owner, rest) {
        (Ok(Some(Item::Owner { cluster, replica })), Ok(None)) if frame.end() == bytes.len() => {
            let replica = Id(replica);
            Ok((DirectoryOwner { cluster, replica, seed }, format))
        }
        _ => Err(damage("unexpected data besides the header".to_owned())),
    }
}

/// Returns the error for a header with an unrecognized first line: either an unsupported format or a damaged file.
fn title_error(path: String, bytes: &[u8]) -> OpenError {
    let line = bytes.split(|&byte| byte == b'\n').next();
    let line = line.and_then(|line| std::str::from_utf8(line).ok());
    let version = line.and_then(|line| line.strip_prefix(TITLE)?.parse::<u32>().ok());
    match version {
        Some(version) if !(FIRST_FORMAT..=LATEST_FORMAT).contains(&version) => {
            OpenError::Foreign { path, what: "format", found: version.to_string(), expected: LATEST_FORMAT.to_string() }
        }
        _ => Damage::new(path, 0, format!("the file does not begin with {TITLE:?} and a number")).into(),
    }
}
