#!/bin/sh
# Runs another Python program first, and then the replica as a child process.
python3 -c 'print("prepared")'
python3 "$(dirname "$0")/plain.py" "$@"
