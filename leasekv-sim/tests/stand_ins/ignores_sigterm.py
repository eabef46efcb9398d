#!/usr/bin/env python3
"""Deliberate bug: ignores SIGTERM. Persists its state like `remembers.py`."""

import signal

import remembers

signal.signal(signal.SIGTERM, signal.SIG_IGN)
remembers.Remembers().run()
