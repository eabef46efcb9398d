"""What happens to the disks, and what the manual promises then."""

from __future__ import annotations

import itertools
import random
import re
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TypeVar

from disk import BLOCK, FILE_SYSTEMS, KIB, MIB, Disk, unless_full
from history import Violation
from load import LARGE, OVERWRITE, SMALL, Load, Writes, is_refusal
from network import run as run_command
from servers import Server
from supervised import Supervised

T = TypeVar("T")
# The default reserve of a disk of 64 MiB. It is given as an option, because the server cannot know of the ballast.
RESERVE = 8 * MIB
# These keys take 37 % of that disk.
DISK, KEYS = 64 * MIB, 24 * MIB
ROOMY_DISK = 6 * KEYS
EVERYWHERE = tuple(FILE_SYSTEMS)


@dataclass
class Run:
    """One scenario on one file system."""

    program: Path
    release: Path | None
    file_system: str
    seed: int
    directory: Path
    cleanup: ExitStack
    clusters: list[Supervised]

    def start(
        self, members: int, size: int, *options: str, reserve: int = RESERVE, program: Path | None = None
    ) -> Supervised:
        """An earlier cluster of this run becomes unreachable."""
        name = f"cluster{len(self.clusters) + 1}"
        disks = [Disk(self.directory / f"{name}-disk{it + 1}", self.file_system, size) for it in range(members)]
        return self.start_on(disks, ["--disk-reserve", str(reserve), *options], program)

    def start_on(self, disks: list[Disk], options: list[str], program: Path | None = None) -> Supervised:
        directory = self.directory / f"cluster{len(self.clusters) + 1}"
        cluster = Supervised(program or self.program, directory, disks, options)
        self.clusters.append(self.cleanup.enter_context(closing(cluster)))
        cluster.found(len(disks))
        return cluster

    def start_with_keys(
        self, members: int, size: int, keys: int, *options: str, reserve: int = RESERVE, program: Path | None = None
    ) -> tuple[Supervised, Load]:
        cluster = self.start(members, size, *options, reserve=reserve, program=program)
        load = Load(cluster, keys)
        load.create_keys()
        return cluster, load

    def with_both(self, measure: Callable[[Path], T]) -> tuple[T, T]:
        """Returns the results of the program and of the release."""
        assert self.release
        results = []
        for program in (self.program, self.release):
            results.append(measure(program))
            self.cleanup.close()
        return results[0], results[1]

    def say(self, text: str) -> None:
        with (self.directory / "steps.log").open("a") as file:
            print(time.strftime("%H:%M:%S", time.gmtime()), text, file=file)


def expect(condition: object, otherwise: str) -> None:
    if not condition:
        raise Violation(otherwise)


def expect_recovery(cluster: Supervised, load: Load) -> None:
    """All members are ready, new data is accepted and reaches all of them, and nothing is lost."""
    cluster.wait_until_ready()
    cluster.wait_for("room for a new key", lambda: cluster.call("SET", "new", 1) == "OK")
    cluster.wait_until_healthy()
    load.check()
    cluster.wait_until_ready()


def leave_backup_for_a_while(cluster: Supervised, load: Load, servers: list[Server], writes: Writes) -> None:
    with load.running():
        for server in servers:
            cluster.disk(server).add_file(load.key_bytes * 9 // 10)
        load.offer(load.key_bytes, writes)
        for server in servers:
            cluster.disk(server).remove_files()
        load.offer(load.key_bytes, writes)
    expect_recovery(cluster, load)


def backup_at_both_followers(run: Run) -> None:
    cluster, load = run.start_with_keys(3, DISK, KEYS)
    leave_backup_for_a_while(cluster, load, cluster.followers(), Writes())


def backup_at_one_follower(run: Run) -> None:
    cluster, load = run.start_with_keys(3, DISK, KEYS)
    leave_backup_for_a_while(cluster, load, cluster.followers()[:1], Writes(by_script=False))


def take_backup(cluster: Supervised, load: Load, disk: Disk) -> None:
    """Writes a backup to `disk` under load, and then moves it away."""
    backup, step = cluster.tool("--dump", "--at", cluster.addresses()), 256 * KIB
    with load.running():
        load.write(RESERVE, Writes())
        with unless_full(), (disk.others / "backup").open("wb", buffering=0) as file:
            for start in range(0, len(backup), step):
                file.write(backup[start : start + step])
                cluster.sleep(0.02)
        written = (disk.others / "backup").stat().st_size
        expect(written == len(backup), f"only {written} of the backup's {len(backup)} bytes have fit: {disk}")
        load.offer(RESERVE, Writes())
    disk.remove_files()
    expect_recovery(cluster, load)


def backup_beside_a_single_server(run: Run) -> None:
    """The disk has room for the backup, but only 0.8 of the space that the manual asks for."""
    cluster, load = run.start_with_keys(1, DISK, KEYS)
    take_backup(cluster, load, cluster.disks[0])
    expect(not cluster.exits, "the server has exited")


def backup_beside_a_follower(run: Run) -> None:
    cluster, load = run.start_with_keys(3, DISK, KEYS)
    take_backup(cluster, load, cluster.disk(cluster.followers()[0]))


def members_share_a_disk(run: Run) -> None:
    """Another program fills it gradually, and removes its files after three seconds."""
    keys = 16 * MIB
    disk = Disk(run.directory / "shared", run.file_system, 7 * keys + 2 * RESERVE)
    disks = [disk, disk.with_directory("data2"), disk.with_directory("data3")]
    cluster = run.start_on(disks, ["--disk-reserve", str(RESERVE)])
    load = Load(cluster, keys)
    load.create_keys()
    cluster.wait_until_healthy()
    disk.shrink(3 * keys)
    for _ in range(20):
        disk.add_file(2 * MIB)
        cluster.sleep(0.15)
    disk.remove_files()
    expect_recovery(cluster, load)


def files_that_stay(run: Run) -> None:
    """They arrive together with a temporary file, and take almost half of the headroom."""
    cluster, load = run.start_with_keys(3, 3 * KEYS, KEYS, "--keep-history", "0")
    cluster.wait_until_healthy()
    disk, temporary, staying = cluster.disk(cluster.followers()[0]), 16 * MIB, 10 * MIB
    disk.add_file(temporary + staying)
    with load.running():
        load.write(KEYS, Writes())
        cluster.wait_for("the follower to exit", lambda: cluster.exits)
        disk.free_part(temporary / (temporary + staying))
        load.write(KEYS, Writes())
    expect_recovery(cluster, load)


def start_with_smaller_follower(run: Run) -> tuple[Supervised, Load, Server]:
    cluster, load = run.start_with_keys(3, 3 * DISK, MIB)
    follower = cluster.followers()[0]
    cluster.stop(follower)
    cluster.disk(follower).shrink(2 * DISK)
    cluster.start(follower)
    cluster.wait_until_healthy()
    return cluster, load, follower


def add_backlog(cluster: Supervised, size: int) -> None:
    job = "x" * 256 * KIB
    while cluster.call("LLEN", "jobs") != size // len(job):
        cluster.call("RPUSH", "jobs", job)


def drain_backlog(cluster: Supervised) -> None:
    while cluster.call("LLEN", "jobs") != 0:
        cluster.call("LTRIM", "jobs", 8, -1)


def backlog_outgrows_a_follower(run: Run) -> None:
    """Nothing is written after the backlog has drained.

    The follower misses less than the leader sends at once, then more, and then more than the leader's log has.
    """
    cluster, load, _ = start_with_smaller_follower(run)
    for share in (0.58, 0.7, 0.85):
        add_backlog(cluster, int(DISK * share))
        cluster.sleep(2)
        drain_backlog(cluster)
        expect_recovery(cluster, load)


def backlog_drains_under_load(run: Run) -> None:
    """The leader has already sent a snapshot with the backlog."""
    cluster, load, follower = start_with_smaller_follower(run)
    add_backlog(cluster, DISK * 6 // 10)
    with load.running():
        cluster.wait_for("a snapshot from the leader", lambda: "has replaced the log" in follower.log.read_text())
        drain_backlog(cluster)
        cluster.wait_until_ready()
    expect_recovery(cluster, load)


def removal_in_two_steps(run: Run) -> None:
    """A single server on a disk of the recommended size."""
    cluster, load = run.start_with_keys(1, 3 * KEYS + RESERVE, KEYS)
    [disk] = cluster.disks
    with load.running():
        # The history gives way between the files.
        for _ in range(4):
            disk.add_file(KEYS * 4 // 10)
            cluster.sleep(0.3)
        load.offer(KEYS, Writes(SMALL))
        disk.free_part(0.5)
        load.offer(KEYS, Writes(SMALL))
        disk.remove_files()
    expect_recovery(cluster, load)


def catching_up_on_a_small_disk(run: Run) -> None:
    """A follower gets the log faster than it takes snapshots."""
    cluster, load = run.start_with_keys(3, 32 * MIB, 11 * MIB, reserve=4 * MIB)
    with load.running():
        for missed in (6 * MIB, 12 * MIB, 15 * MIB):
            follower = cluster.followers()[0]
            cluster.stop(follower)
            load.write(missed, Writes())
            cluster.start(follower)
            cluster.wait_until_ready()
    expect_recovery(cluster, load)


def short_keys_that_just_fit(run: Run) -> None:
    """Their snapshot is much smaller than their size."""
    cluster = run.start(1, DISK)
    [server], [disk] = cluster.servers, cluster.disks
    for batch in range(20):
        cluster.call("MSET", *(word for key in range(2000) for word in (f"{batch}-{key}", "x" * 100)))
    cluster.sleep(1)
    capacity = disk.free() + sum(disk.server_files().values())
    disk.shrink(capacity - 2 * cluster.number("memory", "used_memory") - RESERVE - 128 * KIB)
    disk.add_file(MIB)
    cluster.wait_for("a snapshot", lambda: "snapshot-N" in kinds_of_files(disk))
    # These stay in the last segment of the log.
    for _ in range(100):
        cluster.call("PUBLISH", "channel", "x" * SMALL)
    cluster.wait_for("the disk to be low", partial(cluster.is_low, server))
    disk.remove_files()
    cluster.wait_for("room for a new key", lambda: cluster.call("SET", "new", 1) == "OK")


def restarts_on_a_filled_disk(run: Run) -> None:
    """Each start could let the log take a little more of the next snapshot's room."""
    cluster, load = run.start_with_keys(1, DISK, KEYS, "--keep-history", "0")
    [server], [disk] = cluster.servers, cluster.disks
    cluster.stop(server)
    disk.shrink(disk.free() + sum(disk.server_files().values()) - 2 * KEYS - RESERVE - MIB)
    disk.add_file(RESERVE + 3 * MIB)
    with load.running():
        for _ in range(4):
            cluster.start(server)
            cluster.sleep(1)
            load.offer(RESERVE, Writes(SMALL))
            cluster.stop(server)
    disk.remove_files()
    cluster.start(server)
    expect_recovery(cluster, load)


def leaders_snapshot_has_grown(run: Run) -> None:
    """It fits on a follower's disk only once that has freed its log."""
    cluster, load = run.start_with_keys(3, ROOMY_DISK, KEYS // 2)
    with load.running():
        load.write(KEYS, Writes())
    cluster.wait_until_healthy()
    follower = cluster.followers()[0]
    cluster.stop(follower)
    disk = cluster.disk(follower)
    disk.shrink(disk.free() + sum(disk.server_files().values()) - 2 * KEYS - RESERVE - MIB)
    for key in range(KEYS // 2 // MIB):
        cluster.call("SET", key, "x" * MIB)
    with load.running():
        load.write(2 * KEYS, Writes())
    cluster.start(follower)
    expect_recovery(cluster, load)


def move_to_small_disk(run: Run, cluster: Supervised, server: Server) -> int:
    """Moves a stopped member to a disk of about 40 MiB, and returns its exact size."""
    # Without the ballast, the server sees the true size of a disk.
    small = Disk(cluster.directory / f"small-{server.id}", run.file_system, DISK // 2)
    small.enlarge(DISK)
    capacity, data = small.free(), cluster.disk(server).data
    run_command("cp", "-a", f"{data}/.", str(small.data))
    run_command("mount", "--bind", str(small.data), str(data))
    return capacity


def keys_outgrow_all_disks(run: Run) -> None:
    """No member has room for a snapshot, so only deletions can help."""
    for members in (1, 3):
        cluster, load = run.start_with_keys(members, ROOMY_DISK, KEYS)
        cluster.wait_until_healthy()
        cluster.stop(*cluster.servers)
        for server in cluster.servers:
            move_to_small_disk(run, cluster, server)
        cluster.revive()
        with load.running():
            load.write(RESERVE * 3 // 4, Writes(SMALL))
        while len(load.keys[LARGE]) * LARGE > KEYS // 4:
            del load.acknowledged[key := load.keys[LARGE].pop()]
            expect(not is_refusal(cluster.call("DEL", key)), f"{key} stays")
        expect_recovery(cluster, load)
        expect(not cluster.exits, "a member has exited")
        run.cleanup.close()


def keys_outgrow_a_follower(run: Run) -> None:
    """Only the server uses its disk, and the keys are deleted before the log fills it."""
    cluster = run.start(3, 3 * DISK // 2, reserve=RESERVE // 4)
    follower = cluster.followers()[0]
    cluster.stop(follower)
    capacity = move_to_small_disk(run, cluster, follower)
    cluster.start(follower)
    for key in range(capacity * 51 // 100 // (256 * KIB)):
        cluster.call("SET", key, "x" * 256 * KIB)
        cluster.sleep(0.05)
    cluster.sleep(3)
    expect(not cluster.exits, "the follower has exited")
    cluster.call("FLUSHALL")
    cluster.wait_until_ready()
    cluster.wait_until_healthy()


def follower_with_little_headroom(run: Run) -> None:
    """Its keys grow until a snapshot only just fits. Then all commits depend on it."""
    cluster = run.start(3, DISK)
    cluster.wait_until_healthy()
    follower, other = cluster.followers()
    disk = cluster.disk(follower)
    disk.add_file(disk.free() - 2 * RESERVE)
    cluster.wait_for(
        "the follower to notice the file",
        lambda: int(cluster.info(follower, "persistence").get("disk_free_bytes", DISK)) < 3 * RESERVE,
    )
    # This command adds almost nothing to the log, so no snapshot changes the headroom afterwards.
    cluster.call("SETRANGE", "large", disk.free() - RESERVE // 20, "x")
    cluster.wait_for("the disk to be low", partial(cluster.is_low, follower))
    cluster.stop(other)
    # If each write waited a second for room, these would take more than twice the limit.
    deadline = time.monotonic() + cluster.patience
    for number in range(100):
        expect(cluster.call("PEXPIRE", "large", 600000) == 1, "a renewal has failed")
        expect(time.monotonic() < deadline, f"only {number} writes were committed: {cluster.describe(follower)}")
    expect(not cluster.exits, "the follower has exited")
    cluster.start(other)
    disk.remove_files()
    cluster.wait_until_ready()
    cluster.wait_until_healthy()


def no_inodes(run: Run) -> None:
    cluster, load = run.start_with_keys(1, DISK, 2 * MIB)
    [server], [disk] = cluster.servers, cluster.disks
    disk.use_up_inodes()
    cluster.wait_for("`status` to name the inodes", lambda: "no free inodes" in cluster.status())
    with load.running():
        load.offer(RESERVE, Writes())
    disk.use_up_inodes()
    cluster.crash(server)
    start = server.log.stat().st_size
    cluster.wait_for("the log to name the inodes", lambda: b"no free inodes" in server.log.read_bytes()[start:])
    disk.remove_files()
    expect_recovery(cluster, load)


def disturb(run: Run, cluster: Supervised, load: Load, rng: random.Random) -> None:
    """Does one random thing. The numbers that it draws do not depend on the state of the cluster."""
    servers = rng.sample(cluster.servers, rng.randint(1, len(cluster.servers)))
    disks = [cluster.disk(server) for server in servers]
    action = rng.choice(["add"] * 3 + ["fill", "keep filling", "free part", "free part", "remove", "kill", "kill"])
    share = rng.uniform(0.3, 0.95)
    writes = Writes(rng.choice([LARGE, SMALL]), rng.random() < 0.8, rng.random() < 0.3)
    run.say(f"{action} {share:.2f} at {[server.id for server in servers]}, then {writes}")
    for server, disk in zip(servers, disks):
        if action == "add":
            disk.add_file(int(load.key_bytes * share))
        elif action == "fill":
            disk.add_file(1 << 30)
        elif action == "free part":
            disk.free_part(share)
        elif action == "remove":
            disk.remove_files()
        elif action == "kill":
            cluster.crash(server)
    load.writes = writes
    for _ in range(rng.randint(4, 24)):
        for disk in disks if action == "keep filling" else []:
            disk.add_file(load.key_bytes // 8)
        cluster.sleep(0.05)
    for server in cluster.servers:
        run.say(f"  {server.id}: {cluster.disk(server)}")


def has_room_on_shrunk_disk(cluster: Supervised, server: Server, disk: Disk, size: int) -> bool:
    """Whether the member has measured its disk of `size` bytes, and is not low on space there."""
    stored = sum(length for name, length in disk.server_files().items() if not name.endswith(".tmp"))
    info = cluster.info(server, "persistence")
    return info.get("disk_short") == "0" and int(info["disk_free_bytes"]) + stored <= size + MIB


def play_random_faults(run: Run, program: Path, slacks: list[int]) -> tuple[Supervised, Load]:
    """Ends with the removal of all other files, from disks that have one of `slacks` more than the keys need."""
    rng = random.Random(run.seed)
    members, keys = rng.choice([1, 3, 3, 3]), rng.randint(14, 22) * MIB
    size = 2 * keys + RESERVE + rng.choice(slacks)
    run.say(f"{members} members, keys of {keys // MIB} MiB, disks of {size / MIB} MiB")
    cluster, load = run.start_with_keys(members, size + RESERVE // 2, keys, program=program)
    for disk in cluster.disks:
        disk.shrink(RESERVE // 2)
    # To a server, the file that shrinks the disk is another program's. If the faults begin at once, while the log is
    # still long, it is one of the files that fill the disk, and must be removed with them. In the other runs it stays,
    # and the faults begin when the servers have adapted to it. Btrfs has no guarantee, and needs neither.
    has_guarantee, begins_at_once = run.file_system != "btrfs", run.seed // 2 % 2 == 0
    if has_guarantee and not begins_at_once:
        for server, disk in zip(cluster.servers, cluster.disks, strict=True):
            cluster.wait_for("room on the shrunk disk", partial(has_room_on_shrunk_disk, cluster, server, disk, size))
    with load.running():
        for _ in range(10):
            disturb(run, cluster, load, rng)
        for steps_left in range(rng.randint(1, 3), 1, -1):
            run.say(f"free 1/{steps_left} at all")
            for disk in cluster.disks:
                disk.free_part(1 / steps_left)
            cluster.sleep(1.2)
        run.say("remove at all")
        for disk in cluster.disks:
            disk.remove_files()
            if has_guarantee and begins_at_once:
                disk.enlarge(RESERVE // 2)
    return cluster, load


def random_faults(run: Run) -> None:
    cluster, load = play_random_faults(run, run.program, [MIB // 2, MIB, 2 * MIB, 4 * MIB])
    # With an odd seed, the members must recover under load.
    if run.seed % 2:
        with load.running():
            load.write(MIB, Writes())
            cluster.wait_until_ready()
    expect_recovery(cluster, load)


def random_faults_beside_release(run: Run) -> str:
    """Without the guarantee, a cluster may need larger disks. It must lose nothing."""

    def outcome(program: Path) -> str:
        cluster, load = play_random_faults(run, program, [RESERVE])
        patience, cluster.patience, result = cluster.patience, 15, "recovers"
        try:
            cluster.wait_until_ready()
            cluster.wait_until_healthy()
        except Violation:
            result = "needs larger disks"
            for disk in cluster.disks:
                disk.enlarge(1 << 30)
        cluster.patience = patience
        expect_recovery(cluster, load)
        return result

    return "the program {}, the release {}".format(*run.with_both(outcome))


def trap(cluster: Supervised, load: Load, servers: list[Server]) -> None:
    """Lets the log grow, then shrinks the disks of `servers` until no snapshot fits. They stay large enough for the keys."""
    with load.running():
        # A write takes slightly less space in the log than its key counts for.
        load.write(KEYS + MIB, Writes())
    cluster.wait_until_healthy()
    cluster.stop(*servers)
    for server in servers:
        disk = cluster.disk(server)
        expect(sum(disk.server_files().values()) >= 2 * KEYS, f"the log is too short for this test: {disk}")
        disk.shrink(disk.free() - KEYS * 2 // 3)
        cluster.start(server)


def free_named_bytes(cluster: Supervised, server: Server) -> None:
    """Frees as much as the log or `status` demands, whichever is less."""

    def named_in(text: str) -> int | None:
        numbers = re.findall(r"the next snapshot does not fit: free (\d+) bytes", text)
        return int(numbers[-1]) if numbers else None

    def status() -> str:
        return "".join(line for line in cluster.status().splitlines() if server.host.address in line)

    logged = cluster.wait_for("the log to give the bytes to free", lambda: named_in(server.log.read_text()))
    shown = cluster.wait_for("`status` to give the bytes to free", lambda: named_in(status()))
    expect(max(logged, shown) < KEYS, f"{logged} and {shown} bytes are demanded, but a third of the keys is missing")
    cluster.disk(server).enlarge(min(logged, shown))


def empty_directory(cluster: Supervised, server: Server) -> None:
    cluster.stop(server)
    run_command("find", str(cluster.disk(server).data), "-mindepth", "1", "-delete")
    cluster.start(server)


def trapped_server_gets_space(run: Run) -> None:
    cluster, load = run.start_with_keys(1, ROOMY_DISK, KEYS)
    trap(cluster, load, cluster.servers)
    free_named_bytes(cluster, cluster.servers[0])
    expect_recovery(cluster, load)


def trapped_server_is_restored(run: Run) -> None:
    cluster, load = run.start_with_keys(1, ROOMY_DISK, KEYS)
    [server], [disk], backup = cluster.servers, cluster.disks, run.directory / "backup.resp"
    trap(cluster, load, [server])
    cluster.wait_until_ready()
    cluster.stop(server)
    backup.write_bytes(cluster.tool("--data", str(disk.data), "--dump"))
    cluster.tool("--check-backup", str(backup))
    empty_directory(cluster, server)
    cluster.wait_until_ready()

    def has_imported() -> bool:
        """A fast import into a tight disk can get `MISCONF` for a moment."""
        try:
            cluster.tool("import", str(backup), "--at", server.host.address)
        except Violation as failure:
            if "MISCONF" not in str(failure):
                raise
            return False
        return True

    cluster.wait_for("the import", has_imported)
    backup.unlink()
    expect_recovery(cluster, load)


def trapped_follower_is_emptied(run: Run) -> None:
    cluster, load = run.start_with_keys(3, ROOMY_DISK, KEYS)
    follower = cluster.followers()[0]
    trap(cluster, load, [follower])
    cluster.wait_for("`status` to name the trap", lambda: "the next snapshot does not fit" in cluster.status())
    empty_directory(cluster, follower)
    expect_recovery(cluster, load)


def trapped_cluster_gets_space(run: Run) -> None:
    cluster, load = run.start_with_keys(3, ROOMY_DISK, KEYS)
    trap(cluster, load, cluster.servers)
    for server in cluster.servers[:2]:
        free_named_bytes(cluster, server)
    cluster.wait_for_write()
    empty_directory(cluster, cluster.servers[2])
    expect_recovery(cluster, load)


def filling_beside_release(run: Run) -> str:
    """On a disk that only the server uses."""

    def accepted(cluster: Supervised, *request: object) -> bool:
        """A refusal may last until a snapshot is stored. It counts once the files have stopped changing."""
        files, since = cluster.disks[0].server_files(), time.monotonic()
        while is_refusal(reply := cluster.call(*request)) and time.monotonic() < since + 8:
            cluster.sleep(0.1)
            if files != (files := cluster.disks[0].server_files()):
                since = time.monotonic()
        return not is_refusal(reply)

    def measure(program: Path) -> tuple[int, int]:
        cluster = run.start(1, DISK, program=program)
        # Both programs get the messages with the same keys, 3 MiB below the limit.
        value, keys = "x" * 256 * KIB, 100
        for key in range(keys):
            expect(accepted(cluster, "SET", key, value), f"key {key} is refused")
        # Whether a message above 3/4 of the reserve fits depends on the last segment's length, in both programs.
        sizes = [SMALL, LARGE, MIB, 4 * MIB, 5 * MIB]
        messages = sum(accepted(cluster, "PUBLISH", "channel", "x" * size) for size in sizes for _ in range(2))
        while accepted(cluster, "SET", keys, value):
            keys += 1
        is_full = 2 * keys * len(value) + RESERVE >= DISK - MIB // 2
        expect(program == run.release or is_full, f"key {keys} is refused: {cluster.describe(cluster.servers[0])}")
        for _ in range(40):
            expect(accepted(cluster, "EVAL", OVERWRITE, 1, 0, value), "an overwrite is refused")
        expect(program == run.release or not cluster.exits, "the server has exited")
        return keys, messages

    ours, theirs = run.with_both(measure)
    result = f"(keys, messages): the program accepts {ours}, the release {theirs}"
    expect(all(our >= their for our, their in zip(ours, theirs)), result)
    return result


def unthrottled_writes(run: Run) -> None:
    """On disks of the recommended size that only the servers use, no measurement may be mistaken for another program."""
    keys, reserve = 64 * MIB, 26 * MIB
    cluster, load = run.start_with_keys(3, 3 * keys + reserve, keys, reserve=reserve)
    leader, names = cluster.wait_until_healthy(), itertools.cycle(load.keys[LARGE])
    while load.accepted_bytes < 12 * keys and not load.refusals:
        with suppress(OSError), closing(cluster.connect(leader.host, 5)) as connection:
            load.send(connection, list(itertools.islice(names, 32)), Writes(by_script=False))
        leader = cluster.wait_for("a leader", cluster.leader)
    expect(not load.refusals, f"a write is refused: {cluster.describe(leader)}")
    expect(not cluster.exits, "a member has exited")
    expect_recovery(cluster, load)


def locks_and_deletions_while_low(run: Run) -> None:
    cluster, load = run.start_with_keys(3, DISK, KEYS)
    renew = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('PEXPIRE', KEYS[1], 600000) end"
    cluster.wait_for("the lock", lambda: cluster.call("SET", "lock", "owner", "PX", 600000) == "OK")
    # The first file leaves the room for a snapshot, and the second does not.
    for size in (DISK - 2 * KEYS - RESERVE // 2, RESERVE):
        for disk in cluster.disks:
            disk.add_file(size)
        cluster.wait_for("all disks to be low", lambda: all(map(cluster.is_low, cluster.servers)))
        cluster.wait_for("a refusal", lambda: is_refusal(cluster.call("SET", "new", 1)))
        for _ in range(5):
            for _ in range(10):
                reply = cluster.call("EVAL", renew, 1, "lock", "owner")
                expect(reply == 1, f"a renewal has got {reply}")
            del load.acknowledged[key := load.keys[SMALL].pop()]
            expect(not is_refusal(cluster.call("DEL", key)) and cluster.call("GET", key) is None, f"{key} stays")
            cluster.sleep(0.2)
    expect(not cluster.exits, "a member has exited")
    for disk in cluster.disks:
        disk.remove_files()
    expect_recovery(cluster, load)


# The files in the manual that the last release does not know, and leaves alone.
NEW_FILES = {"boot-clock"}


def kinds_of_files(disk: Disk) -> set[str]:
    return {re.sub(r"\d+", "N", str(path.relative_to(disk.data))) for path in disk.data.rglob("*")}


def files_beside_release(run: Run) -> None:
    """On a roomy disk. On Btrfs, also on one that is low on space."""

    def measure(program: Path) -> tuple[set[str], int]:
        cluster, load = run.start_with_keys(1, 4 * DISK, 8 * MIB, program=program)
        [disk] = cluster.disks
        for _ in range(80):
            cluster.call("PUBLISH", "channel", "x" * MIB)
        if run.file_system == "btrfs":
            disk.add_file(disk.free() - 8 * MIB - RESERVE // 2)
            cluster.sleep(1)
        cluster.wait_for("a snapshot", lambda: "snapshot-N" in kinds_of_files(disk))
        cluster.wait_for("no unfinished file", lambda: not any(it.endswith(".tmp") for it in kinds_of_files(disk)))
        cluster.sleep(1)
        load.check()
        return kinds_of_files(disk), cluster.number("persistence", "history_bytes")

    (our_files, our_history), (files, history) = run.with_both(measure)
    expect(our_files == files | NEW_FILES, f"the program has {our_files}, the release {files}")
    expect(our_history >= history - RESERVE // 8, f"the history has {our_history} bytes, the release's {history}")


def upgrade_while_low(run: Run) -> None:
    """Release 0.11.0 holds space in its note."""
    cluster, load = run.start_with_keys(1, DISK, KEYS, program=run.release)
    [server], [disk], note = cluster.servers, cluster.disks, "snapshot-000000000000.tmp"
    disk.add_file(DISK - 2 * KEYS - RESERVE // 2)
    cluster.wait_for("the note", lambda: note in disk.server_files())
    cluster.sleep(0.5)
    cluster.stop(server)
    cluster.program = str(run.program)
    cluster.start(server)
    load.check()
    expect(0 < disk.server_files().get(note, 0) <= 2 * BLOCK, f"the note is gone or holds space: {disk}")
    disk.remove_files()
    expect_recovery(cluster, load)


def downgrade_while_low(run: Run) -> None:
    cluster, load = run.start_with_keys(1, DISK, KEYS, "--hold-version")
    [server], [disk] = cluster.servers, cluster.disks
    disk.add_file(DISK - 2 * KEYS - RESERVE // 2)
    cluster.wait_for("the disk to be low", partial(cluster.is_low, server))
    with load.running():
        load.write(RESERVE, Writes())
        cluster.stop(server)
    cluster.program = str(run.release)
    cluster.start(server)
    load.check()
    disk.remove_files()
    expect_recovery(cluster, load)
    kinds = {"lock", "header", "log-N", "snapshot-N", *NEW_FILES}
    cluster.wait_for(
        "only the manual's files", lambda: {re.sub(r"\d+", "N", it) for it in disk.server_files()} == kinds
    )


@dataclass(frozen=True)
class Scenario:
    # Returns a remark, if any.
    play: Callable[[Run], str | None]
    file_systems: tuple[str, ...] = ("ext4", "xfs")
    needs_release: bool = False
    has_seeds: bool = False


SCENARIOS = {
    scenario.play.__name__.replace("_", "-"): scenario
    for scenario in [
        Scenario(backup_at_both_followers),
        Scenario(backup_at_one_follower),
        Scenario(backup_beside_a_single_server),
        Scenario(backup_beside_a_follower),
        Scenario(members_share_a_disk),
        Scenario(files_that_stay),
        Scenario(backlog_outgrows_a_follower),
        Scenario(backlog_drains_under_load),
        Scenario(removal_in_two_steps),
        Scenario(catching_up_on_a_small_disk),
        Scenario(short_keys_that_just_fit),
        Scenario(restarts_on_a_filled_disk),
        Scenario(leaders_snapshot_has_grown),
        Scenario(keys_outgrow_a_follower, ("ext4",)),
        Scenario(keys_outgrow_all_disks, ("ext4",)),
        Scenario(follower_with_little_headroom),
        Scenario(no_inodes),
        Scenario(trapped_server_gets_space, EVERYWHERE),
        Scenario(trapped_server_is_restored, EVERYWHERE),
        Scenario(trapped_follower_is_emptied, EVERYWHERE),
        Scenario(trapped_cluster_gets_space, EVERYWHERE),
        Scenario(unthrottled_writes),
        Scenario(locks_and_deletions_while_low),
        Scenario(filling_beside_release, needs_release=True),
        Scenario(files_beside_release, EVERYWHERE, needs_release=True),
        Scenario(upgrade_while_low, needs_release=True),
        Scenario(downgrade_while_low, needs_release=True),
        Scenario(random_faults, has_seeds=True),
        Scenario(random_faults_beside_release, ("btrfs",), needs_release=True, has_seeds=True),
    ]
}
