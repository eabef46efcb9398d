#!/usr/bin/env python3
"""Deliberate bug: answers each heartbeat and each echo with two echoes, so that messages multiply."""

import common


class Storm(common.Replica):
    def receive(self, message):
        super().receive(message)
        if message["type"] in ("heartbeat", "echo"):
            self.send(message["src"], "echo", term=self.term)
            self.send(message["src"], "echo", term=self.term)


Storm().run()
