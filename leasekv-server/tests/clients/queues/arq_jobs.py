"""arq. Its worker ends when it loses the connection."""

import asyncio

import jobs
from arq import Worker, create_pool
from arq.connections import RedisSettings
from members import MEMBERS, URL

if URL:
    settings = RedisSettings.from_dsn(URL)
else:
    settings = RedisSettings(host=MEMBERS, sentinel=True, sentinel_master="mymaster")
loop = asyncio.new_event_loop()
asyncio.set_event_loop(loop)
pool = loop.run_until_complete(create_pool(settings))


async def task(context: object, number: int) -> None:
    jobs.run(number)


def add(number: int) -> None:
    # arq adds a job with WATCH and MULTI. It mistakes a lost connection for a WATCH conflict, and returns None.
    if loop.run_until_complete(pool.enqueue_job("task", number)) is None:
        raise ConnectionError("the job may not have been added")


def work() -> None:
    # Keep `job_timeout` short: if a worker exits, arq keeps its job locked for that timeout plus 10 seconds.
    Worker([task], redis_pool=pool, max_jobs=1, job_timeout=1, poll_delay=0.01).run()


jobs.main(add, work)
