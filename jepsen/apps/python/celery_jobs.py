"""Celery's tasks, and their producer. The server is the broker, and keeps the results."""

import os

from celery import Celery
from producer import produce, tell

if sentinels := os.environ.get("SENTINELS"):
    url = ";".join(f"sentinel://{address}" for address in sentinels.split())
    app = Celery(broker=url, backend=url)
    app.conf.broker_transport_options = {"master_name": "mymaster"}
    app.conf.result_backend_transport_options = {"master_name": "mymaster"}
else:
    app = Celery(broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])


@app.task(name="note")
def note(number: int) -> int:
    tell(f"ran {number}")
    return -number


def add(number: int) -> None:
    result = note.apply_async([number], countdown=0.2 if number % 10 == 0 else None)
    if number % 10 == 5 and (value := result.get(timeout=10)) != -number:
        raise ValueError(f"the result is {value}")


if __name__ == "__main__":
    produce(add)
