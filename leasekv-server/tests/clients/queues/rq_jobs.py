"""RQ. Its worker ends when it loses the connection during a job."""

import jobs
from members import connect
from rq import Queue, Worker

client = connect()
queue = Queue(connection=client)

jobs.main(
    lambda number: queue.enqueue(jobs.run, number),
    lambda: Worker([queue], connection=client).work(logging_level="WARNING"),
)
