#!/usr/bin/env python3
"""Deliberate bug: acknowledges a put before any other replica has it."""

import common


class Early(common.Replica):
    def put(self, message):
        self.acknowledge(message)
        super().put(message)
        del self.pending[message["MID"]]


Early().run()
