"""The task queue huey."""

import jobs
from huey import RedisHuey
from members import sentinel

client = sentinel.master_for("mymaster")
huey = RedisHuey("example", connection_pool=client.connection_pool)


@huey.task()
def task(number: int) -> int:
    jobs.run(number)
    return number


jobs.main(task, lambda: huey.create_consumer(workers=1).run())
