"""Celery, with the cluster as both broker and result backend."""

import os

import jobs
from celery import Celery
from members import MEMBERS, URL

url = URL or ";".join(f"sentinel://{host}:{port}" for host, port in MEMBERS)
app = Celery("example", broker=url, backend=url)
if not URL:
    app.conf.broker_transport_options = {"master_name": "mymaster"}
    app.conf.result_backend_transport_options = {"master_name": "mymaster"}
app.conf.update(
    # Do not resend a job after a lost connection: the first attempt may have queued it already.
    task_publish_retry=False,
    task_default_queue=os.environ.get("QUEUE", "celery"),
    worker_prefetch_multiplier=1,
)


@app.task
def task(number: int) -> int:
    jobs.run(number)
    return number


jobs.main(task.delay, lambda: app.worker_main(["--quiet", "worker", "--concurrency=1"]))
