"""Reads the test cluster's ports from the command line, for the examples in `libraries`."""

import sys

from redis.sentinel import Sentinel

MEMBERS = [("127.0.0.1", int(port)) for port in sys.argv[1:]]
sentinel = Sentinel(MEMBERS)
