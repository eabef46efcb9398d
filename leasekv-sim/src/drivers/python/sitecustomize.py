"""Puts a replica on the bench's virtual time. Python imports this module at startup, so the program needs no change.

Python would ignore an exception in this module, and run the program in real time. So every failure ends the process,
and leaves its reason in the file `refusal` for the bench.
"""

import os
import stat
import sys

_SETTINGS = os.environ.get("LEASEKV_VIRTUAL_TIME", "").split()


def _refuse(why: str) -> None:
    path = os.path.join(os.path.dirname(__file__), "refusal")
    # All replicas start at once. Renaming keeps the bench from reading a partly written file.
    draft = f"{path}.{_SETTINGS[1]}"
    with open(draft, "wb") as file:
        file.write(why.encode("utf-8", "replace"))
    os.replace(draft, path)
    os._exit(3)


def _keep_off_the_port(event: str, arguments: "tuple[object, ...]") -> None:
    if event in ("socket.sendto", "socket.connect"):
        address = arguments[1]
        if isinstance(address, tuple) and address[1:2] == (int(_SETTINGS[0]),):
            _refuse("its script must pass the port to Python as an argument")


if not _SETTINGS:
    pass
elif not hasattr(sys, "addaudithook"):
    _refuse(f"it needs Python 3.8 or newer, not {sys.version.split()[0]}")
elif not any(_SETTINGS[0] in argument for argument in sys.argv[1:]):
    # A shell script may run other Python programs before the replica. Only the replica is given the port.
    sys.addaudithook(_keep_off_the_port)
else:
    try:
        if not stat.S_ISSOCK(os.fstat(0).st_mode):
            _refuse("its script must start Python in the foreground, without redirecting standard input")
        import leasekv_virtual_time  # noqa: F401
    except Exception as error:  # noqa: BLE001
        _refuse(f"the bench's module fails in Python {sys.version.split()[0]}: {error!r}")
