"""redlock-py: a lock by the Redlock algorithm, with the cluster as its only server."""

from members import connect
from redlock import Redlock

manager = Redlock([connect()])


def use() -> None:
    lock = manager.lock("my_resource_name", 1000)
    assert lock and not manager.lock("my_resource_name", 1000)
    manager.unlock(lock)
    lock = manager.lock("my_resource_name", 1000)
    assert lock
    manager.unlock(lock)
