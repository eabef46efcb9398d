#!/usr/bin/env python3
"""Deliberate bug: each replica redirects clients to the next replica, in a circle."""

import common


class Circle(common.Replica):
    def __init__(self):
        super().__init__()
        self.leader = self.all[(self.all.index(self.id) + 1) % len(self.all)]

    def tick(self, now):
        pass


Circle().run()
