#!/usr/bin/env python3
"""Deliberate bug: floods stdout, with 1,500 lines in each turn of its event loop."""

import common


class Loud(common.Replica):
    def tick(self, now):
        super().tick(now)
        for number in range(1500):
            print("step", number, "store", len(self.store), "x" * 100)


Loud().run()
