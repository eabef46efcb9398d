"""arq. Its worker ends when it loses the connection."""

import asyncio

import jobs
from arq import Worker, create_pool
from arq.connections import RedisSettings
from members import MEMBERS

settings = RedisSettings(host=MEMBERS, sentinel=True, sentinel_master="mymaster")
loop = asyncio.new_event_loop()
asyncio.set_event_loop(loop)
pool = loop.run_until_complete(create_pool(settings))


async def task(context: object, number: int) -> None:
    jobs.run(number)


def add(number: int) -> None:
    # If the connection is lost during the transaction, arq assumes a conflict and returns None.
    if loop.run_until_complete(pool.enqueue_job("task", number)) is None:
        raise ConnectionError("the job may not have been added")


def work() -> None:
    # If a worker exits, its job can run again 10 seconds after the job's timeout.
    Worker([task], redis_pool=pool, max_jobs=1, job_timeout=1, poll_delay=0.01).run()


jobs.main(add, work)
