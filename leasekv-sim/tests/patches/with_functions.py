#!/usr/bin/env python3
"""A correct Raft replica: functions and a socket's timeout. It answers gets after a round of heartbeats."""

from __future__ import annotations

import json
import random
import socket
import sys
from time import monotonic
from types import SimpleNamespace
from typing import Any

port, me, others = int(sys.argv[1]), sys.argv[2], sys.argv[3:]
QUORUM = (len(others) + 1) // 2 + 1
sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)

s = SimpleNamespace(
    state="F", term=0, vote=None, leader=None, committed=0, applied=0, applied_term=0, round=0, alarm=0.0
)
# An entry is [term, key, value, MID]. Positions in the log are lengths of its prefixes.
log: list[list[Any]] = []
data: dict[str, str] = {}
supporters: set[str] = set()
sent: dict[str, int] = {}
acked: dict[str, int] = {}
rounds: dict[str, int] = {}
# Puts by MID with their term, gets with the round and the position that they wait for, and requests without a leader.
writes: dict[str, tuple[int, dict[str, Any]]] = {}
reads: list[tuple[int, int, dict[str, Any]]] = []
backlog: list[dict[str, Any]] = []


def post(to: str, body: dict[str, Any]) -> None:
    sock.sendto(json.dumps({"src": me, "dst": to, "leader": s.leader or "FFFF", **body}).encode(), ("127.0.0.1", port))


def answer(request: dict[str, Any], kind: str, **more: str) -> None:
    post(request["src"], {"type": kind, "MID": request["MID"], **more})


def term_at(length: int) -> int:
    return int(log[length - 1][0]) if length else 0


def wait_for_leader() -> None:
    s.alarm = monotonic() + random.randint(450, 800) / 1000


def campaign() -> None:
    s.state, s.leader, s.vote = "C", None, me
    s.term += 1
    supporters.clear()
    supporters.add(me)
    wait_for_leader()
    for other in others:
        post(other, {"type": "elect_me", "term": s.term, "log_len": len(log), "log_term": term_at(len(log))})


def got_elect_me(msg: dict[str, Any]) -> None:
    behind = (msg["log_term"], msg["log_len"]) < (term_at(len(log)), len(log))
    if msg["term"] == s.term and s.vote in (None, msg["src"]) and not behind:
        s.vote = msg["src"]
        wait_for_leader()
        post(msg["src"], {"type": "ballot", "term": s.term})


def got_ballot(msg: dict[str, Any]) -> None:
    if s.state == "C" and msg["term"] == s.term:
        supporters.add(msg["src"])
        if len(supporters) >= QUORUM:
            s.state, s.leader = "L", me
            for other in others:
                sent[other], acked[other], rounds[other] = len(log), 0, 0
            log.append([s.term, None, None, None])
            sync_all()


def sync(other: str) -> None:
    start = sent[other]
    items = log[start : start + 50]
    sent[other] = start + len(items)
    place = {"start": start, "start_term": term_at(start), "commit": s.committed}
    post(other, {"type": "sync", "term": s.term, "round": s.round, "items": items, **place})


def sync_all() -> None:
    s.round += 1
    s.alarm = monotonic() + 0.12
    for other in others:
        sync(other)


def got_sync(msg: dict[str, Any]) -> None:
    reply = {"term": s.term, "round": msg["round"]}
    if msg["term"] < s.term:
        post(msg["src"], {"type": "nack", "term": s.term, "round": 0, "have": s.committed})
        return
    s.state, s.leader = "F", msg["src"]
    wait_for_leader()
    start, end = msg["start"], msg["start"] + len(msg["items"])
    if start > len(log) or term_at(start) != msg["start_term"]:
        post(msg["src"], {"type": "nack", "have": s.committed, **reply})
        return
    if end > len(log) or log[start:end] != msg["items"]:
        log[start:] = msg["items"]
    post(msg["src"], {"type": "ack", "have": end, **reply})
    commit(min(msg["commit"], end))


def got_nack(msg: dict[str, Any]) -> None:
    if s.state == "L" and msg["term"] == s.term:
        sent[msg["src"]] = min(msg["have"], len(log))
        sync(msg["src"])


def got_ack(msg: dict[str, Any]) -> None:
    if s.state != "L" or msg["term"] != s.term:
        return
    acked[msg["src"]] = max(acked[msg["src"]], msg["have"])
    rounds[msg["src"]] = max(rounds[msg["src"]], msg["round"])
    for length in range(len(log), s.committed, -1):
        copies = 1 + sum(have >= length for have in acked.values())
        if copies >= QUORUM and term_at(length) == s.term:
            commit(length)
            break
    serve_reads()


def commit(length: int) -> None:
    s.committed = max(s.committed, length)
    while s.applied < s.committed:
        s.applied_term, key, value, mid = log[s.applied]
        s.applied += 1
        if key is not None:
            data[key] = value
        if mid in writes:
            answer(writes.pop(mid)[1], "ok")
    # After an entry of a later term, a put can no longer be committed.
    for mid in [mid for mid, (term, _) in writes.items() if term < s.applied_term]:
        backlog.append(writes.pop(mid)[1])


def serve_reads() -> None:
    while reads:
        number, length, request = reads[0]
        if s.applied < length or 1 + sum(seen >= number for seen in rounds.values()) < QUORUM:
            return
        del reads[0]
        answer(request, "ok", value=data.get(request["key"], ""))


def got_request(msg: dict[str, Any]) -> None:
    if s.leader is None:
        backlog.append(msg)
    elif s.state != "L":
        answer(msg, "redirect")
    elif msg["type"] == "get":
        reads.append((s.round + 1, len(log), msg))
        sync_all()
    else:
        log.append([s.term, msg["key"], msg["value"], msg["MID"]])
        writes[msg["MID"]] = (s.term, msg)
        sync_all()


def dispatch(msg: dict[str, Any]) -> None:
    if msg["type"] in ("get", "put"):
        got_request(msg)
        return
    if msg["term"] > s.term:
        if s.state == "L":
            wait_for_leader()
        s.state, s.term, s.vote, s.leader = "F", msg["term"], None, None
        backlog.extend(request for _, _, request in reads)
        reads.clear()
    globals()["got_" + msg["type"]](msg)


def main() -> None:
    post("FFFF", {"type": "hello"})
    s.alarm = monotonic() + 1 + random.random() / 2
    while True:
        sock.settimeout(max(0.001, s.alarm - monotonic()))
        try:
            dispatch(json.loads(sock.recv(65535)))
        except socket.timeout:
            pass
        if monotonic() >= s.alarm:
            if s.state == "L":
                sync_all()
            else:
                campaign()
        while backlog and s.leader:
            got_request(backlog.pop(0))


if __name__ == "__main__":
    main()
