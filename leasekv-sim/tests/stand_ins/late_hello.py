#!/usr/bin/env python3
"""Deliberate bug: replica 0002 sends its hello 8 seconds late, long after the clients have started."""

import time

import common


class LateHello(common.Replica):
    def hello(self):
        if self.id == "0002":
            time.sleep(8)
        super().hello()


LateHello().run()
