#!/usr/bin/env python3
"""Deliberate bug: never sends the `hello` message that announces a replica to the bench."""

import common


class NeverHello(common.Replica):
    def hello(self):
        pass


NeverHello().run()
