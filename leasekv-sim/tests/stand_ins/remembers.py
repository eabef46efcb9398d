#!/usr/bin/env python3
"""Saves its state to disk before it acknowledges anything, and reloads the state after a restart."""

import json
import os
import time

import common


class Remembers(common.Replica):
    def __init__(self):
        super().__init__()
        self.file = os.path.join(os.environ["REPLICA_DIRECTORY"], "memory")
        if os.path.exists(self.file):
            with open(self.file, encoding="utf-8") as file:
                self.leader, self.term, self.store = json.load(file)
            # This is a restart. Skip the startup delay: the other replicas are running, or are restarting too.
            self.began = time.monotonic() - common.START
            self.heard = time.monotonic() + 2

    def save(self):
        with open(self.file + ".new", "w", encoding="utf-8") as file:
            json.dump([self.leader, self.term, self.store], file)
            file.flush()
            os.fsync(file.fileno())
        os.replace(self.file + ".new", self.file)

    def send(self, dst, kind, **keys):
        # These messages promise that data is stored, so save before sending them.
        if kind in ("append", "appended", "ok"):
            self.save()
        super().send(dst, kind, **keys)


if __name__ == "__main__":
    Remembers().run()
