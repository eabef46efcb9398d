#!/usr/bin/env python3
"""A correct Raft replica: a class that waits with `select`, and answers gets through the log."""

from __future__ import annotations

import json
import random
import select
import socket
import sys
import time
from typing import Any

BROADCAST = "FFFF"
HEARTBEAT = 0.15
BATCH = 40


class Replica:
    def __init__(self, port: int, own: str, peers: list[str]) -> None:
        self.port, self.id, self.peers = port, own, peers
        self.majority = (len(peers) + 1) // 2 + 1
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.role, self.leader, self.term = "follower", BROADCAST, 0
        self.voted_for: str | None = None
        self.votes: set[str] = set()
        self.log: list[dict[str, Any]] = [{"term": 0, "op": "noop"}]
        self.commit_index = self.last_applied = self.applied_term = 0
        self.next_index: dict[str, int] = {}
        self.match_index: dict[str, int] = {}
        self.store: dict[str, str] = {}
        # The requests that this replica has put into its log, by MID, and those that wait for a leader.
        self.pending: dict[str, dict[str, Any]] = {}
        self.queued: list[dict[str, Any]] = []
        self.deadline = time.time() + 1 + random.uniform(0, 0.4)
        self.send(BROADCAST, "hello")

    def send(self, dst: str, kind: str, **fields: Any) -> None:
        message = {"src": self.id, "dst": dst, "leader": self.leader, "type": kind, **fields}
        self.socket.sendto(json.dumps(message).encode(), ("localhost", self.port))

    def reset_timer(self) -> None:
        self.deadline = time.time() + random.uniform(0.5, 0.9)

    def run(self) -> None:
        while True:
            if select.select([self.socket], [], [], max(0, self.deadline - time.time()))[0]:
                self.receive(json.loads(self.socket.recv(65535)))
            if time.time() >= self.deadline:
                if self.role == "leader":
                    self.replicate()
                else:
                    self.start_election()
            if self.leader != BROADCAST:
                queued, self.queued = self.queued, []
                for request in queued:
                    self.on_request(request)

    def receive(self, message: dict[str, Any]) -> None:
        if message["type"] in ("get", "put"):
            self.on_request(message)
            return
        if message["term"] > self.term:
            self.step_down(message["term"])
        handlers = {
            "RequestVote": self.on_request_vote,
            "RequestVoteReply": self.on_vote,
            "AppendEntries": self.on_append,
            "AppendEntriesReply": self.on_append_reply,
        }
        handlers[message["type"]](message)

    def step_down(self, term: int) -> None:
        if self.role == "leader":
            self.reset_timer()
        self.term = term
        self.voted_for = None
        self.role, self.leader = "follower", BROADCAST
        for mid in [mid for mid, request in self.pending.items() if request["type"] == "get"]:
            self.queued.append(self.pending.pop(mid))

    def start_election(self) -> None:
        self.term += 1
        self.role, self.leader = "candidate", BROADCAST
        self.voted_for, self.votes = self.id, {self.id}
        self.reset_timer()
        last = len(self.log) - 1
        self.send(BROADCAST, "RequestVote", term=self.term, lastLogIndex=last, lastLogTerm=self.log[last]["term"])

    def on_request_vote(self, message: dict[str, Any]) -> None:
        up_to_date = (message["lastLogTerm"], message["lastLogIndex"]) >= (self.log[-1]["term"], len(self.log) - 1)
        granted = message["term"] == self.term and self.voted_for in (None, message["src"]) and up_to_date
        if granted:
            self.voted_for = message["src"]
            self.reset_timer()
        self.send(message["src"], "RequestVoteReply", term=self.term, voteGranted=granted)

    def on_vote(self, message: dict[str, Any]) -> None:
        if self.role != "candidate" or message["term"] != self.term or not message["voteGranted"]:
            return
        self.votes.add(message["src"])
        if len(self.votes) >= self.majority:
            self.role, self.leader = "leader", self.id
            self.next_index = dict.fromkeys(self.peers, len(self.log))
            self.match_index = dict.fromkeys(self.peers, 0)
            self.log.append({"term": self.term, "op": "noop"})
            self.replicate()

    def on_request(self, request: dict[str, Any]) -> None:
        if self.leader == BROADCAST:
            self.queued.append(request)
        elif self.role != "leader":
            self.send(request["src"], "redirect", MID=request["MID"])
        else:
            entry = {"term": self.term, "op": request["type"], "key": request["key"], "MID": request["MID"]}
            self.log.append({**entry, "value": request.get("value")})
            self.pending[request["MID"]] = {**request, "term": self.term}
            self.replicate()

    def replicate(self) -> None:
        self.deadline = time.time() + HEARTBEAT
        for peer in self.peers:
            self.send_entries(peer)

    def send_entries(self, peer: str) -> None:
        first = self.next_index[peer]
        self.send(
            peer,
            "AppendEntries",
            term=self.term,
            prevLogIndex=first - 1,
            prevLogTerm=self.log[first - 1]["term"],
            entries=self.log[first : first + BATCH],
            leaderCommit=self.commit_index,
        )

    def on_append(self, message: dict[str, Any]) -> None:
        src, index = message["src"], message["prevLogIndex"]
        if message["term"] < self.term:
            self.send(src, "AppendEntriesReply", term=self.term, success=False, matchIndex=0)
            return
        self.role, self.leader = "follower", src
        self.reset_timer()
        if index >= len(self.log) or self.log[index]["term"] != message["prevLogTerm"]:
            self.send(src, "AppendEntriesReply", term=self.term, success=False, matchIndex=self.commit_index)
            return
        for entry in message["entries"]:
            index += 1
            if index < len(self.log) and self.log[index]["term"] != entry["term"]:
                del self.log[index:]
            if index == len(self.log):
                self.log.append(entry)
        self.send(src, "AppendEntriesReply", term=self.term, success=True, matchIndex=index)
        self.commit_index = max(self.commit_index, min(message["leaderCommit"], index))
        self.apply()

    def on_append_reply(self, message: dict[str, Any]) -> None:
        if self.role != "leader" or message["term"] != self.term:
            return
        peer = message["src"]
        if not message["success"]:
            self.next_index[peer] = min(message["matchIndex"] + 1, len(self.log))
            self.send_entries(peer)
            return
        self.match_index[peer] = max(self.match_index[peer], message["matchIndex"])
        self.next_index[peer] = self.match_index[peer] + 1
        index = sorted([len(self.log) - 1, *self.match_index.values()])[-self.majority]
        if index > self.commit_index and self.log[index]["term"] == self.term:
            self.commit_index = index
            self.apply()

    def apply(self) -> None:
        while self.last_applied < self.commit_index:
            self.last_applied += 1
            entry = self.log[self.last_applied]
            self.applied_term = entry["term"]
            if entry["op"] == "put":
                self.store[entry["key"]] = entry["value"]
            request = self.pending.pop(entry.get("MID", ""), None)
            if request and entry["op"] == "put":
                self.send(request["src"], "ok", MID=request["MID"])
            elif request:
                self.send(request["src"], "ok", MID=request["MID"], value=self.store.get(entry["key"], ""))
        # After an entry of a later term, a request can no longer be committed.
        for mid in [mid for mid, it in self.pending.items() if it["term"] < self.applied_term]:
            self.queued.append(self.pending.pop(mid))


if __name__ == "__main__":
    Replica(int(sys.argv[1]), sys.argv[2], sys.argv[3:]).run()
