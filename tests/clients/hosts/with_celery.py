"""A worker with Redis as its broker. As a program, this file runs one task and prints its result."""

import json
import os

from celery import Celery

app = Celery(broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])

if __name__ == "__main__":
    print(json.dumps(app.send_task("work").get()))
else:
    from work import work

    app.task(name="work")(work)
