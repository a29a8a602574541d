"""Runs one ClickHouse engine: reads a query per line, and prints a result per line, both as JSON. Logs to stderr."""

import json
import sys

import chdb  # ty: ignore[import-not-found]  # `Engine` installs it when a test needs it.


def main(directory: str) -> None:
    log = "log-level=trace&logger.console=1&logger.async=0"
    connection = chdb.connect(f"file:{directory}/data?config-file={directory}/config.xml&{log}")
    for line in sys.stdin:
        try:
            result = {
                "rows": [
                    json.loads(row)
                    for row in str(connection.query(json.loads(line), "JSONCompactEachRow")).splitlines()
                ]
            }
        except Exception as error:
            result = {"error": str(error)}
        print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
