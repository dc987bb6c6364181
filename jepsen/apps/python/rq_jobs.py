"""RQ's jobs, and their producer."""

import os
from datetime import timedelta

from producer import produce, tell
from redis import Redis
from rq import Queue


def note(number: int) -> None:
    tell(f"ran {number}")


if __name__ == "__main__":
    db = Redis.from_url(os.environ["REDIS_URL"])
    queues = [Queue(name, connection=db) for name in ("default", "urgent")]

    def add(number: int) -> None:
        if number % 10 == 0:
            queues[0].enqueue_in(timedelta(seconds=1), "rq_jobs.note", number)
        else:
            queues[number % 2].enqueue("rq_jobs.note", number)

    produce(add)
