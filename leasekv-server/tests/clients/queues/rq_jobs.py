"""RQ. Its worker ends when it loses the connection during a job."""

import jobs
from members import sentinel
from rq import Queue, Worker

client = sentinel.master_for("mymaster")
queue = Queue(connection=client)

jobs.main(
    lambda number: queue.enqueue(jobs.run, number),
    lambda: Worker([queue], connection=client).work(logging_level="WARNING"),
)
