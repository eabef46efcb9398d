#!/usr/bin/env python3
"""Runs a command as root in an emulated machine with cgroup v2 and swap, and exits with its status.

Example: guest.py leasekv-server/tests/cgroups/run.py target/debug/leasekv-server pool-uploads-at-once

It needs root and `.ci/install-long guest`; otherwise it exits with 2. The guest has one core and no network device, and
can only read this machine's files. Its TMPDIR is a disk of its own, and what the command leaves there is copied to the
same path on this machine. Its clock counts instructions, so slow emulation causes no timeouts.
"""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

TOOLS = Path(__file__).resolve().parents[3] / "target/guest"
BUSYBOX = TOOLS / "bin/busybox"
MEMORY_MIB = 4096
DISK_BYTES = {"files": 16 << 30, "swap": 1 << 30}
# The modules with which the guest reads this machine's files. It loads all others from there.
FIRST_MODULES = ["9pnet_virtio", "9p"]

INIT = """#!/bin/busybox sh
/bin/busybox --install -s /bin
export PATH=/bin
set -e
trap 'poweroff -f' EXIT
mkdir /host /proc /results
mount -t proc proc /proc
modprobe -a {first_modules}
mount -t 9p -o trans=virtio,msize=512000,cache=loose,ro host /host
mount -t 9p -o trans=virtio,msize=512000 results /results
mount --bind /host{tools}/lib/modules /lib/modules
echo /bin/modprobe >/proc/sys/kernel/modprobe
modprobe virtio_blk

mount -t proc proc /host/proc
mount -t sysfs sysfs /host/sys
mount -t cgroup2 cgroup2 /host/sys/fs/cgroup
mount -t devtmpfs devtmpfs /host/dev
mkdir /host/dev/shm
mount -t tmpfs tmpfs /host/dev/shm
mount -t tmpfs tmpfs /host/run
mount -t ext4 -o noinit_itable /host/dev/vda /host{results}
mkswap /host/dev/vdb >/dev/null
swapon /host/dev/vdb
ip link set lo up
# The kernel's budget for all sockets follows the memory. This is that of a machine with 24 GiB.
echo 287814 383755 575628 >/proc/sys/net/ipv4/tcp_mem
# As under systemd, the command is not in the root group.
mkdir /host/sys/fs/cgroup/session
echo $$ >/host/sys/fs/cgroup/session/cgroup.procs

status=0
chroot /host /usr/bin/env -C {directory} PATH={path} TMPDIR={results} {command} </dev/null || status=$?
rmdir /host{results}/lost+found
cp -r /host{results}/. /results
echo $status >/results/status
"""


def copy_first_modules(root: Path) -> None:
    [modules] = (TOOLS / "lib/modules").iterdir()
    index = modules / "modules.dep"
    if not index.exists():
        subprocess.run([BUSYBOX, "depmod", "-b", TOOLS, modules.name], check=True)
    files = {index.name}
    # A line names a module's file, and then those that it needs.
    for line in index.read_text().splitlines():
        names = line.replace(":", "").split()
        if Path(names[0]).name.partition(".")[0] in FIRST_MODULES:
            files.update(names)
    for name in files:
        copy = root / modules.relative_to(TOOLS) / name
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(modules / name, copy)


def write_initramfs(file: Path, command: list[str], results: Path) -> None:
    root = file.with_name("root")
    (root / "bin").mkdir(parents=True)
    shutil.copy(BUSYBOX, root / "bin")
    copy_first_modules(root)
    # A version manager's wrapper for Python would take long to emulate.
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    words = {"tools": TOOLS, "results": results, "directory": Path.cwd(), "path": path}
    quoted = {name: shlex.quote(str(word)) for name, word in words.items()}
    (root / "init").write_text(
        INIT.format(first_modules=" ".join(FIRST_MODULES), command=shlex.join(command), **quoted)
    )
    (root / "init").chmod(0o755)
    names = "\n".join(str(it.relative_to(root)) for it in sorted(root.rglob("*")))
    archive = subprocess.check_output([BUSYBOX, "cpio", "-o", "-H", "newc"], input=names.encode(), cwd=root)
    file.write_bytes(archive)


def emulate(command: list[str], scratch: Path, results: Path) -> None:
    write_initramfs(scratch / "initramfs", command, results)
    [kernel] = TOOLS.glob("boot/vmlinuz-*")
    options = [
        *("-L", f"{TOOLS}/usr/share/qemu", "-L", f"{TOOLS}/usr/share/seabios"),
        *("-accel", "tcg", "-icount", "shift=0", "-cpu", "Nehalem", "-m", str(MEMORY_MIB)),
        *("-nodefaults", "-nic", "none", "-display", "none", "-serial", "stdio", "-no-reboot"),
        *("-kernel", str(kernel), "-initrd", f"{scratch}/initramfs"),
        *("-append", "console=ttyS0 loglevel=0 panic=-1 mitigations=off no_timer_check nowatchdog"),
        *("-virtfs", "local,mount_tag=host,path=/,security_model=none,readonly=on,multidevs=remap"),
        *("-virtfs", f"local,mount_tag=results,path={results},security_model=none"),
    ]
    for name, size in DISK_BYTES.items():
        with (scratch / name).open("wb") as disk:
            disk.truncate(size)
        options += ["-drive", f"file={scratch / name},format=raw,if=virtio,cache=unsafe"]
    subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_journal_init=1", scratch / "files"], check=True)
    libraries = f"{TOOLS}/usr/lib/x86_64-linux-gnu"
    variables = {"LD_LIBRARY_PATH": f"{libraries}:{TOOLS}/lib/x86_64-linux-gnu", "QEMU_MODULE_DIR": f"{libraries}/qemu"}
    qemu = TOOLS / "usr/bin/qemu-system-x86_64"
    subprocess.run([qemu, *options], stdin=subprocess.DEVNULL, env=os.environ | variables, check=True)


def main() -> int:
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        print(__doc__, file=sys.stderr)
        return 2
    if os.geteuid() != 0 or not (TOOLS / "installed").exists():
        print("The guest cannot run: it needs root, and `.ci/install-long guest`.", file=sys.stderr)
        return 2
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results = Path(tempfile.mkdtemp(prefix="leasekv-guest-"))
    try:
        with tempfile.TemporaryDirectory(prefix="leasekv-guest-") as scratch:
            emulate(sys.argv[1:], Path(scratch), results)
        status = int((results / "status").read_text())
        (results / "status").unlink()
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"The guest has not run the command to its end: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
    finally:
        if not any(results.iterdir()):
            results.rmdir()
    return status


if __name__ == "__main__":
    sys.exit(main())
