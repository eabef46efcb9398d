#!/usr/bin/env python3
"""Deliberate bug: every replica binds the same port."""

import socket

from base import Replica

replica = Replica()
replica.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
replica.socket.bind(("localhost", 5000))
replica.run()
