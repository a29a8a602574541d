"""See test_key_changes.py."""

import sys
import time

from kazoo.client import KazooClient

client = KazooClient(sys.argv[1], timeout=40, connection_retry={"max_tries": -1, "max_delay": 1})
client.start(timeout=None)
client.create("/held", ephemeral=True)
while True:
    client.set_async("/held", b"").wait()
    time.sleep(0.1)
