#!/usr/bin/env python3
"""A Raft replica with one class for each role, and a node that holds the shared state."""

from __future__ import annotations

import json
import random
import select
import socket
import sys
import time
from typing import Any

BROADCAST = "FFFF"
HEARTBEAT = 0.1
BATCH = 50


def election_deadline() -> float:
    return time.monotonic() + random.uniform(0.4, 0.8)


class Node:
    def __init__(self, port: int, name: str, peers: list[str]) -> None:
        self.address = ("localhost", port)
        self.name = name
        self.peers = peers
        self.majority = (len(peers) + 1) // 2 + 1
        self.sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.term = 0
        self.voted_for: str | None = None
        self.leader = BROADCAST
        self.log: list[dict[str, Any]] = [{"term": 0, "type": "noop"}]
        self.commit_index = 0
        self.last_applied = 0
        self.store: dict[str, str] = {}
        # Requests that wait for a leader, and those that this node put into the log.
        self.backlog: list[dict[str, Any]] = []
        self.pending: dict[str, dict[str, Any]] = {}
        self.deadline = election_deadline() + 0.6
        self.role: Role = Follower(self)

    def send(self, dst: str, body: dict[str, Any]) -> None:
        message = {"src": self.name, "dst": dst, "leader": self.leader, **body}
        self.sock.sendto(json.dumps(message).encode(), self.address)

    def become(self, role: Role) -> None:
        self.role = role
        role.start()

    def last_position(self) -> tuple[int, int]:
        return self.log[-1]["term"], len(self.log) - 1

    def apply(self) -> None:
        while self.last_applied < self.commit_index:
            self.last_applied += 1
            entry = self.log[self.last_applied]
            if entry["type"] == "noop":
                # Entries of older terms can no longer commit, so their clients may retry.
                lost = [mid for mid, old in self.pending.items() if old["term"] < entry["term"]]
                self.backlog.extend(self.pending.pop(mid) for mid in lost)
                continue
            reply = {"type": "ok", "MID": entry["MID"]}
            if entry["type"] == "put":
                self.store[entry["key"]] = entry["value"]
            else:
                reply["value"] = self.store.get(entry["key"], "")
            if entry["MID"] in self.pending:
                del self.pending[entry["MID"]]
                self.send(entry["src"], reply)

    def receive(self, message: dict[str, Any]) -> None:
        kind = message["type"]
        if kind in ("get", "put"):
            self.role.on_request(message)
            return
        if message["term"] > self.term:
            self.term = message["term"]
            self.voted_for = None
            self.leader = BROADCAST
            if not isinstance(self.role, Follower):
                self.become(Follower(self))
        if kind == "request_vote":
            self.role.on_request_vote(message)
        elif kind == "append":
            self.role.on_append(message)
        elif kind == "vote" and message["term"] == self.term:
            self.role.on_vote(message)
        elif kind == "append_reply" and message["term"] == self.term:
            self.role.on_append_reply(message)

    def run(self) -> None:
        self.send(BROADCAST, {"type": "hello"})
        while True:
            timeout = max(0.0, self.deadline - time.monotonic())
            if select.select([self.sock], [], [], timeout)[0]:
                self.receive(json.loads(self.sock.recv(65535)))
            if time.monotonic() >= self.deadline:
                self.role.on_timeout()
            while self.backlog and self.leader != BROADCAST:
                self.role.on_request(self.backlog.pop(0))


class Role:
    """What a role does unless it says otherwise."""

    def __init__(self, node: Node) -> None:
        self.node = node

    def start(self) -> None:
        self.node.deadline = election_deadline()

    def on_timeout(self) -> None:
        self.node.become(Candidate(self.node))

    def on_request(self, message: dict[str, Any]) -> None:
        if self.node.leader == BROADCAST:
            self.node.backlog.append(message)
        else:
            self.node.send(message["src"], {"type": "redirect", "MID": message["MID"]})

    def on_request_vote(self, message: dict[str, Any]) -> None:
        self.node.send(message["src"], {"type": "vote", "term": self.node.term, "granted": False})

    def on_append(self, message: dict[str, Any]) -> None:
        self.answer_append(message, success=False, index=self.node.commit_index)

    def on_vote(self, message: dict[str, Any]) -> None:
        pass

    def on_append_reply(self, message: dict[str, Any]) -> None:
        pass

    def answer_append(self, message: dict[str, Any], *, success: bool, index: int) -> None:
        reply = {"type": "append_reply", "term": self.node.term, "success": success, "index": index}
        self.node.send(message["src"], reply)


class Follower(Role):
    def on_request_vote(self, message: dict[str, Any]) -> None:
        node = self.node
        up_to_date = (message["last_term"], message["last_index"]) >= node.last_position()
        granted = message["term"] == node.term and node.voted_for in (None, message["src"]) and up_to_date
        if granted:
            node.voted_for = message["src"]
            node.deadline = election_deadline()
        node.send(message["src"], {"type": "vote", "term": node.term, "granted": granted})

    def on_append(self, message: dict[str, Any]) -> None:
        node = self.node
        if message["term"] < node.term:
            super().on_append(message)
            return
        node.leader = message["src"]
        node.deadline = election_deadline()
        index = message["prev_index"]
        if index >= len(node.log) or node.log[index]["term"] != message["prev_term"]:
            self.answer_append(message, success=False, index=node.commit_index)
            return
        for entry in message["entries"]:
            index += 1
            if index < len(node.log) and node.log[index]["term"] != entry["term"]:
                del node.log[index:]
            if index == len(node.log):
                node.log.append(entry)
        node.commit_index = max(node.commit_index, min(message["commit"], index))
        node.apply()
        self.answer_append(message, success=True, index=index)


class Candidate(Role):
    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.votes = {node.name}

    def start(self) -> None:
        node = self.node
        node.term += 1
        node.voted_for = node.name
        node.leader = BROADCAST
        node.deadline = election_deadline()
        last_term, last_index = node.last_position()
        request = {"type": "request_vote", "term": node.term, "last_term": last_term, "last_index": last_index}
        node.send(BROADCAST, request)

    def on_vote(self, message: dict[str, Any]) -> None:
        if message["granted"]:
            self.votes.add(message["src"])
        if len(self.votes) >= self.node.majority:
            self.node.become(Leader(self.node))

    def on_append(self, message: dict[str, Any]) -> None:
        if message["term"] < self.node.term:
            super().on_append(message)
            return
        self.node.become(Follower(self.node))
        self.node.role.on_append(message)


class Leader(Role):
    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.next_index = dict.fromkeys(node.peers, len(node.log))
        self.match_index = dict.fromkeys(node.peers, 0)

    def start(self) -> None:
        self.node.leader = self.node.name
        self.node.log.append({"term": self.node.term, "type": "noop"})
        self.replicate()

    def on_timeout(self) -> None:
        self.replicate()

    def on_request(self, message: dict[str, Any]) -> None:
        # Gets go through the log too, which makes them linearizable.
        entry = {**message, "term": self.node.term}
        self.node.log.append(entry)
        self.node.pending[message["MID"]] = entry
        self.replicate()

    def replicate(self) -> None:
        for peer in self.node.peers:
            self.send_append(peer)
        self.node.deadline = time.monotonic() + HEARTBEAT

    def send_append(self, peer: str) -> None:
        node = self.node
        first = self.next_index[peer]
        entries = node.log[first : first + BATCH]
        append = {
            "type": "append",
            "term": node.term,
            "prev_index": first - 1,
            "prev_term": node.log[first - 1]["term"],
            "entries": entries,
            "commit": node.commit_index,
        }
        node.send(peer, append)
        self.next_index[peer] = first + len(entries)

    def on_append_reply(self, message: dict[str, Any]) -> None:
        peer = message["src"]
        if message["success"]:
            self.match_index[peer] = max(self.match_index[peer], message["index"])
            self.advance_commit()
        else:
            self.next_index[peer] = max(self.match_index[peer], message["index"]) + 1
        if self.next_index[peer] < len(self.node.log):
            self.send_append(peer)

    def advance_commit(self) -> None:
        node = self.node
        matched = sorted([len(node.log) - 1, *self.match_index.values()], reverse=True)
        index = matched[node.majority - 1]
        if index > node.commit_index and node.log[index]["term"] == node.term:
            node.commit_index = index
            node.apply()


if __name__ == "__main__":
    Node(int(sys.argv[1]), sys.argv[2], sys.argv[3:]).run()
