"""The task queue huey."""

import jobs
from huey import RedisHuey
from members import URL, connect

huey = RedisHuey("example", url=URL) if URL else RedisHuey("example", connection_pool=connect().connection_pool)


@huey.task()
def task(number: int) -> int:
    jobs.run(number)
    return number


jobs.main(task, lambda: huey.create_consumer(workers=1).run())
