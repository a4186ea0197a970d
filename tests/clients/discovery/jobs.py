"""jobs.py produce|work HOST:PORT,...: adds Celery tasks or runs them, for main.py."""

import sys

from celery import Celery
from kombu import Message
from kombu.transport.redis import QoS
from report import keep_writing, say

role, sentinels = sys.argv[1:]
app = Celery("jobs", broker=";".join(f"sentinel://{address}" for address in sentinels.split(",")))
app.conf.update(
    broker_transport_options={
        "master_name": "mymaster",
        "socket_timeout": 3,
        "sentinel_kwargs": {"socket_timeout": 1},
        # A task whose worker has lost its connection runs again after this time.
        "visibility_timeout": 5,
    },
    task_acks_late=True,
    task_ignore_result=True,
    worker_enable_remote_control=False,
)


@app.task(name="note")
def note(number: int) -> None:
    say(f"done celery {number}")


def log_unrecorded_tasks() -> None:
    """Celery pops a task, and records it with a second request. If that one fails, the task is gone, on any server."""
    append = QoS.append

    def logged_append(self: QoS, message: Message, tag: str) -> None:
        try:
            append(self, message, tag)
        except Exception:
            say(f"dropped celery {message.decode()[0][0]}")
            raise

    QoS.append = logged_append


if role == "work":
    log_unrecorded_tasks()
    say("writers ")
    app.worker_main(["worker", "--pool=threads", "--concurrency=4", "--without-mingle", "--without-gossip"])
else:
    say("writers celery")
    keep_writing("celery", note.delay)
