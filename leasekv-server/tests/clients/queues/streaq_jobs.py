"""streaQ, which keeps its scripts in a library of functions."""

import jobs
from anyio.from_thread import start_blocking_portal
from members import MEMBERS, URL
from streaq import Worker

# Keep `idle_timeout` short: the job of a worker that has ended is given to another one only after that time.
worker = Worker(URL or "", sentinel_nodes=None if URL else MEMBERS, concurrency=1, idle_timeout=2)


@worker.task
async def task(number: int) -> None:
    jobs.run(number)


async def enqueue(number: int) -> None:
    await task.enqueue(number)


if jobs.IS_WORKER:
    worker.run_sync()
else:
    with start_blocking_portal() as portal, portal.wrap_async_context_manager(worker):
        jobs.main(lambda number: portal.call(enqueue, number), worker.run_sync)
