#!/usr/bin/env python3
"""Persists its state like `remembers.py`, but ignores SIGTERM."""

import signal

import remembers

signal.signal(signal.SIGTERM, signal.SIG_IGN)
remembers.Remembers().run()
