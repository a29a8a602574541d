"""One engine of ClickHouse in a process: a query a line, as JSON, and as many answers. Its own log goes to stderr, before the
answer."""

import json
import sys

import chdb

log = "log-level=trace&logger.console=1" + ("" if chdb.engine_version.startswith("25.") else "&logger.async=0")
connection = chdb.connect(f"file:{sys.argv[1]}/data?config-file={sys.argv[1]}/config.xml&{log}")
for line in sys.stdin:
    try:
        answer = {"rows": [json.loads(row) for row in str(connection.query(json.loads(line), "JSONCompactEachRow")).splitlines()]}
    except Exception as error:
        answer = {"error": str(error)}
    print(json.dumps(answer), flush=True)
