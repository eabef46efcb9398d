#!/usr/bin/env python3
"""A Raft replica with a dataclass for each role and a table of handlers.

Puts go through the log. A get waits until a majority has answered a round of appends that began after it arrived.
The state is kept in memory only, so a replica cannot be restarted.
"""

from __future__ import annotations

import json
import random
import selectors
import socket
import sys
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Callable, NamedTuple

if TYPE_CHECKING:
    Message = dict[str, Any]

EVERYONE = "FFFF"
ELECTION_TIMEOUT = (0.5, 0.9)
HEARTBEAT = 0.12
RETRY = 0.04
BATCH = 60


class Entry(NamedTuple):
    term: int
    # None in the entry with which a leader begins its term.
    put: Message | None


@dataclass
class Progress:
    next_index: int
    match_index: int = 0
    confirmed_round: int = 0
    sent_at: float = 0.0
    unanswered: int = 0


@dataclass
class Follower:
    leader: str = EVERYONE


@dataclass
class Candidate:
    votes: set[str]


@dataclass
class Leader:
    progress: dict[str, Progress]
    round: int = 0
    reads: list[tuple[int, Message]] = field(default_factory=list)


@dataclass
class Node:
    name: str
    peers: list[str]
    link: socket.socket
    port: int
    election_at: float
    role: Follower | Candidate | Leader = field(default_factory=Follower)
    term: int = 0
    voted_for: str | None = None
    log: list[Entry] = field(default_factory=lambda: [Entry(0, None)])
    commit_index: int = 0
    data: dict[str, str] = field(default_factory=dict)
    # Requests that wait for a leader to be known.
    parked: list[Message] = field(default_factory=list)
    # The entries that this node has appended and not yet answered, by MID.
    owed: dict[str, Entry] = field(default_factory=dict)

    @property
    def majority(self) -> int:
        return (len(self.peers) + 1) // 2 + 1

    @property
    def last_index(self) -> int:
        return len(self.log) - 1

    @property
    def leader(self) -> str:
        if isinstance(self.role, Follower):
            return self.role.leader
        return self.name if isinstance(self.role, Leader) else EVERYONE


def send(node: Node, dst: str, kind: str, **fields: object) -> None:
    message = {"src": node.name, "dst": dst, "leader": node.leader, "type": kind, **fields}
    node.link.sendto(json.dumps(message).encode(), ("localhost", node.port))


def answer(node: Node, request: Message, kind: str, **fields: object) -> None:
    send(node, request["src"], kind, MID=request["MID"], **fields)


def postpone_election(node: Node) -> None:
    node.election_at = time.monotonic() + random.uniform(*ELECTION_TIMEOUT)


def enter_term(node: Node, term: int) -> None:
    if isinstance(node.role, Leader):
        node.parked.extend(request for _, request in node.role.reads)
        postpone_election(node)
    node.term = term
    node.voted_for = None
    node.role = Follower()


def campaign(node: Node) -> None:
    enter_term(node, node.term + 1)
    node.voted_for = node.name
    node.role = Candidate({node.name})
    postpone_election(node)
    send(node, EVERYONE, "solicit", term=node.term, last_term=node.log[-1].term, last_index=node.last_index)
    count_votes(node, node.role)


def count_votes(node: Node, role: Candidate) -> None:
    if len(role.votes) >= node.majority:
        node.role = Leader({peer: Progress(node.last_index + 1) for peer in node.peers})
        node.log.append(Entry(node.term, None))


def on_solicit(node: Node, message: Message) -> None:
    up_to_date = (message["last_term"], message["last_index"]) >= (node.log[-1].term, node.last_index)
    granted = message["term"] == node.term and node.voted_for in (None, message["src"]) and up_to_date
    if granted:
        node.voted_for = message["src"]
        postpone_election(node)
    send(node, message["src"], "ballot", term=node.term, granted=granted)


def on_ballot(node: Node, message: Message) -> None:
    if isinstance(node.role, Candidate) and message["term"] == node.term and message["granted"]:
        node.role.votes.add(message["src"])
        count_votes(node, node.role)


def on_replicate(node: Node, message: Message) -> None:
    if message["term"] < node.term:
        send(node, message["src"], "receipt", term=node.term, accepted=False, index=node.commit_index, round=0)
        return
    node.role = Follower(message["src"])
    postpone_election(node)
    index = message["prev_index"]
    accepted = index <= node.last_index and node.log[index].term == message["prev_term"]
    if accepted:
        for term, put in message["entries"]:
            index += 1
            if index <= node.last_index and node.log[index].term != term:
                del node.log[index:]
            if index > node.last_index:
                node.log.append(Entry(term, put))
        commit(node, min(message["commit"], index))
    else:
        index = node.commit_index
    send(node, message["src"], "receipt", term=node.term, accepted=accepted, index=index, round=message["round"])


def on_receipt(node: Node, message: Message) -> None:
    if not isinstance(node.role, Leader) or message["term"] != node.term:
        return
    progress = node.role.progress[message["src"]]
    progress.unanswered = 0
    progress.confirmed_round = max(progress.confirmed_round, message["round"])
    if message["accepted"]:
        progress.match_index = max(progress.match_index, message["index"])
    progress.next_index = max(progress.match_index, message["index"]) + 1


def on_request(node: Node, message: Message) -> None:
    if node.leader == EVERYONE:
        node.parked.append(message)
    elif not isinstance(node.role, Leader):
        answer(node, message, "redirect")
    elif message["type"] == "get":
        node.role.round += 1
        node.role.reads.append((node.role.round, message))
    else:
        entry = Entry(node.term, {key: message[key] for key in ("src", "MID", "key", "value")})
        node.log.append(entry)
        node.owed[message["MID"]] = entry


def commit(node: Node, index: int) -> None:
    while node.commit_index < index:
        node.commit_index += 1
        put = node.log[node.commit_index].put
        if put is not None:
            node.data[put["key"]] = put["value"]
            if node.owed.pop(put["MID"], None):
                answer(node, put, "ok")
    # An entry can no longer be committed once one of a later term is. Only then may its client try again.
    for mid, entry in list(node.owed.items()):
        if entry.put is not None and entry.term < node.log[node.commit_index].term:
            del node.owed[mid]
            answer(node, entry.put, "redirect")


def reached_by_majority(node: Node, values: list[int]) -> int:
    return sorted(values, reverse=True)[node.majority - 1]


def due_at(node: Node, role: Leader, progress: Progress) -> float:
    """Returns when a peer gets its next message. A silent peer is asked less and less often."""
    if progress.match_index < node.last_index or progress.confirmed_round < role.round:
        return progress.sent_at + min(RETRY * progress.unanswered, HEARTBEAT)
    return progress.sent_at + HEARTBEAT


def replicate(node: Node, role: Leader, peer: str) -> None:
    progress = role.progress[peer]
    progress.sent_at = time.monotonic()
    progress.unanswered += 1
    send(
        node,
        peer,
        "replicate",
        term=node.term,
        prev_index=progress.next_index - 1,
        prev_term=node.log[progress.next_index - 1].term,
        entries=node.log[progress.next_index : progress.next_index + BATCH],
        commit=node.commit_index,
        round=role.round,
    )


def lead(node: Node, role: Leader) -> float:
    """Commits, answers and sends what is due, and returns when to do so again."""
    peers = role.progress.values()
    stored = reached_by_majority(node, [node.last_index, *(peer.match_index for peer in peers)])
    if node.log[stored].term == node.term:
        commit(node, stored)
    if node.log[node.commit_index].term == node.term:
        confirmed = reached_by_majority(node, [role.round, *(peer.confirmed_round for peer in peers)])
        while role.reads and role.reads[0][0] <= confirmed:
            _, request = role.reads.pop(0)
            answer(node, request, "ok", value=node.data.get(request["key"], ""))
    for name, progress in role.progress.items():
        if time.monotonic() >= due_at(node, role, progress):
            replicate(node, role, name)
    return min((due_at(node, role, peer) for peer in peers), default=time.monotonic() + HEARTBEAT)


HANDLERS: dict[str, Callable[[Node, Message], None]] = {
    "get": on_request,
    "put": on_request,
    "solicit": on_solicit,
    "ballot": on_ballot,
    "replicate": on_replicate,
    "receipt": on_receipt,
}


def main() -> None:
    link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    link.bind(("localhost", 0))
    selector = selectors.DefaultSelector()
    selector.register(link, selectors.EVENT_READ)
    node = Node(sys.argv[2], sys.argv[3:], link, int(sys.argv[1]), time.monotonic() + random.uniform(1.0, 1.5))
    send(node, EVERYONE, "hello")
    while True:
        if not isinstance(node.role, Leader) and time.monotonic() >= node.election_at:
            campaign(node)
        while node.parked and node.leader != EVERYONE:
            on_request(node, node.parked.pop(0))
        wake_at = lead(node, node.role) if isinstance(node.role, Leader) else node.election_at
        if selector.select(max(0.0, wake_at - time.monotonic())):
            message = json.loads(link.recv(65535))
            if message.get("term", 0) > node.term:
                enter_term(node, message["term"])
            HANDLERS[message["type"]](node, message)


if __name__ == "__main__":
    main()
