"""As much of S3 as ClickHouse's S3Queue needs: one bucket that can be listed and read."""

import threading
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import cast

from clients.clickhouse.servers import ClickHouseServer, xml
from harness.sandbox import Sandbox


class Bucket(ThreadingHTTPServer):
    """Has the files 0, 1 and so on, below `count`. The content of each file is its name."""

    def __init__(self, sandbox: Sandbox, count: int = 0) -> None:
        super().__init__(("127.0.0.1", 0), BucketRequest)
        self.count = count
        threading.Thread(target=self.serve_forever, daemon=True).start()
        sandbox.on_close(self.server_close)
        sandbox.on_close(self.shutdown)

    @property
    def queue_engine(self) -> str:
        """The engine of a table that delivers each file once, and keeps its state in the znode /queue."""
        return (
            f"S3Queue('http://127.0.0.1:{self.server_port}/bucket/*', NOSIGN, 'CSV') settings mode = 'unordered', "
            "keeper_path = '/queue', tracked_files_limit = 0, processing_threads_num = 1, polling_max_timeout_ms = 1000"
        )

    def wait_processed(self, clickhouse: ClickHouseServer) -> None:
        """Waits until the queue has recorded all files."""
        processed = "select count() from system.zookeeper where path = '/queue/processed'"
        clickhouse.retry(processed, lambda rows: rows == [[self.count]])


class BucketRequest(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        name = urllib.parse.urlsplit(self.path).path.removeprefix("/bucket").strip("/")
        files = [{"Key": n, "Size": len(str(n)), "ETag": n} for n in range(cast(Bucket, self.server).count)]
        body = name or xml({"ListBucketResult": {"IsTruncated": "false", "Contents": files}})
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body.encode())

    do_HEAD = do_GET

    def log_message(self, format: str, *args: object) -> None:
        pass
