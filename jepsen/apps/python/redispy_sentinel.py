"""Counts with redis-py's Sentinel client. It talks to the test as node/work.js tells."""

import sys
import threading

from redis import RedisError, Sentinel

sentinels = [tuple(address.split(":")) for address in sys.argv[1:]]
db = Sentinel(sentinels).master_for("mymaster")

over = threading.Event()
threading.Thread(target=lambda: (sys.stdin.read(), over.set())).start()
acked, seen = 0, set()
while not over.wait(0.005):
    try:
        db.incr("redis-py")
        acked += 1
        print("+counter", flush=True)
    except RedisError as error:
        if repr(error) not in seen:
            print(repr(error), flush=True)
        seen.add(repr(error))

if (count := int(db.get("redis-py"))) < acked:
    sys.exit(f"WRONG: the counter is {count}, {acked} were acknowledged")
