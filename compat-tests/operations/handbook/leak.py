"""leak.py BYTES: creates znodes of that size until a quota refuses them. Fails at twice the security page's limits."""

import sys

import pytest
from connect import client  # ty: ignore[import-not-found]  # The scenario saves this program from the handbook.
from kazoo.exceptions import QuotaExceededError

value = bytes(int(sys.argv[1]))
count, batch = (20_000_000 // len(value), 1) if value else (20_000, 500)
client.ensure_path("/leak")
with pytest.raises(QuotaExceededError):
    for _ in range(count // batch):
        client.create("/leak/n", value, sequence=True)
        with client.transaction() as transaction:
            for _ in range(batch - 1):
                transaction.create("/leak/n", value, sequence=True)
client.stop()
