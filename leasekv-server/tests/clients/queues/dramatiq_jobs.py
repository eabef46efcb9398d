"""Dramatiq. If the reply to a worker's fetch is lost, the jobs are requeued only after that worker has exited."""

import signal

import dramatiq
import jobs
from dramatiq.brokers.redis import RedisBroker
from members import connect

# Requeue the jobs of an exited worker sooner. A worker counts as dead after 100 ms without a heartbeat (default: a
# minute), and every fetch checks for dead workers (`maintenance_chance` is out of a million; default: 1,000).
recovery = {"heartbeat_timeout": 100, "maintenance_chance": 1_000_000} if jobs.IS_WORKER else {}
broker = RedisBroker(client=connect(), **recovery)
dramatiq.set_broker(broker)


@dramatiq.actor
def task(number: int) -> None:
    jobs.run(number)


def work() -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=20)
    worker.start()
    signal.sigwait([signal.SIGTERM])
    worker.stop()


jobs.main(task.send, work)
