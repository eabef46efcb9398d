#!/usr/bin/env python3
"""Deliberate bug: loses all its state when it restarts."""

import os
import time

import common


class Forgets(common.Replica):
    def __init__(self):
        super().__init__()
        mark = os.path.join(os.environ["REPLICA_DIRECTORY"], "was here")
        if os.path.exists(mark):
            # This is a restart. Skip the startup delay: the other replicas are running, or are restarting too.
            self.began = time.monotonic() - common.START
            self.heard = time.monotonic() + 2
        with open(mark, "w", encoding="utf-8"):
            pass


Forgets().run()
