#!/usr/bin/env python3
"""Starts a thread, which virtual time does not support."""

import threading

from base import Replica

replica = Replica()
replica.hello()
threading.Thread(target=replica.heartbeat).start()
