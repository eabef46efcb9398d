#!/usr/bin/env python3
"""Deliberate bug: sends no periodic heartbeats. Only traffic caused by clients keeps followers from taking over."""

import common


class NoHeartbeats(common.Replica):
    def heartbeat(self):
        # A leader says once that it leads, and never again.
        if getattr(self, "said", 0) != self.term:
            self.said = self.term
            super().heartbeat()


NoHeartbeats().run()
