"""A real file system in an image file, and the files of other programs on it."""

from __future__ import annotations

import copy
import ctypes
import errno
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from history import Violation
from network import CannotRun, run

KIB, MIB = 1 << 10, 1 << 20
BLOCK = 4 * KIB
# The user `nobody`. Unlike root, it cannot use ext4's reserved blocks.
SERVER_USER = 65534
CLONE_NEWNS = 0x20000
# For each file system: its mkfs command, and the size of its smallest image.
FILE_SYSTEMS = {
    "ext4": ("mkfs.ext4 -q -b 4096 -I 256 -N 1024", 0),
    "xfs": ("mkfs.xfs -q -i maxpct=1", 300 * MIB),
    "btrfs": ("mkfs.btrfs -q", 300 * MIB),
}


def make_mounts_private() -> None:
    """The kernel then removes all later mounts and their loop devices when this process and its children have ended."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
        raise CannotRun(f"no mount namespace can be made: {os.strerror(ctypes.get_errno())}")
    run("mount", "--make-rprivate", "/")


@contextmanager
def unless_full() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise


def extend(path: Path, size: int) -> bool:
    """Adds `size` bytes to a file, or as many as fit. Returns whether all have fit."""
    with unless_full(), path.open("ab") as file:
        end, step = file.tell() + size, size
        while step >= BLOCK and (length := os.fstat(file.fileno()).st_size) < end:
            with unless_full():
                os.posix_fallocate(file.fileno(), length, min(step, end - length))
            step //= 2
        return os.fstat(file.fileno()).st_size >= end
    return False


class Disk:
    """Has `size` bytes for the data directory. A fixed file, the ballast, takes the rest of the image."""

    def __init__(self, path: Path, file_system: str, size: int) -> None:
        self.path, self.data, self.ballast, self.others = path, path / "data", path / "ballast", path / "others"
        mkfs, smallest = FILE_SYSTEMS[file_system]
        image = path.with_suffix(".image")
        with image.open("wb") as file:
            # The file system needs space for itself. XFS takes 64 MiB for its journal.
            file.truncate(max(smallest, size * 5 // 4 + (smallest // 3 or 8 * MIB)))
        path.mkdir()
        run(*mkfs.split(), str(image))
        run("mount", "-o", "loop", str(image), str(path))
        image.unlink()
        self.others.mkdir()
        self.data.mkdir()
        os.chown(self.data, SERVER_USER, SERVER_USER)
        self.ballast.touch()
        self.shrink(self.free() - size)
        self.files_made = 0

    def with_directory(self, name: str) -> Disk:
        """The same disk, as another server that shares it sees it."""
        other = copy.copy(self)
        other.data = self.path / name
        other.data.mkdir()
        os.chown(other.data, SERVER_USER, SERVER_USER)
        return other

    def free(self) -> int:
        """The bytes that the server may still use."""
        space = os.statvfs(self.path)
        return space.f_bavail * space.f_frsize

    def shrink(self, size: int) -> None:
        """Waits a little for space that the history holds."""
        goal, deadline = self.ballast.stat().st_size + size, time.monotonic() + 20
        while (missing := goal - self.ballast.stat().st_size) >= BLOCK:
            if time.monotonic() > deadline:
                raise Violation(f"{missing} bytes do not become free: {self}")
            # Btrfs frees only whole extents, so small ones keep `enlarge` exact.
            if not extend(self.ballast, min(missing, 256 * KIB)):
                time.sleep(0.02)

    def enlarge(self, size: int) -> None:
        """Frees `size` bytes in one step, rounded up to whole blocks."""
        os.truncate(self.ballast, max(0, self.ballast.stat().st_size // BLOCK * BLOCK - size) // BLOCK * BLOCK)
        run("sync", "--file-system", str(self.path))

    def add_file(self, size: int) -> None:
        """Another program writes a file, or as much of it as fits. It runs as root."""
        self.files_made += 1
        extend(self.others / str(self.files_made), size)

    def use_up_inodes(self) -> None:
        with unless_full():
            while True:
                self.files_made += 1
                (self.others / str(self.files_made)).touch()

    def free_part(self, share: float) -> None:
        """Other programs give back a share of their space."""
        for file in self.others.iterdir():
            os.truncate(file, int(file.stat().st_size * (1 - share)))

    def remove_files(self) -> None:
        for file in self.others.iterdir():
            file.unlink()

    def server_files(self) -> dict[str, int]:
        """Returns the disk space of each file in the data directory, without the history."""
        files = {}
        for path in sorted(self.data.iterdir()):
            with suppress(FileNotFoundError):
                if not path.is_dir():
                    files[path.name] = path.stat().st_blocks * 512
        return files

    def __str__(self) -> str:
        files = self.server_files()
        log = sum(size for name, size in files.items() if name.startswith("log-"))
        sizes = {"free": self.free(), "other programs": sum(file.stat().st_size for file in self.others.iterdir())}
        sizes |= {"log": log} | {name: size for name, size in files.items() if name.startswith("snapshot-")}
        return ", ".join(f"{name} {size / MIB:.2f} MiB" for name, size in sizes.items())
