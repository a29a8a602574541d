"""The self-check reuses an unchanged CRL, and still notices what would keep a new process out."""

import threading
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from harness.authority import Authority
from harness.waiting import eventually
from operations.restarts.machines import may_stop, verdict

pytestmark = [pytest.mark.extended, pytest.mark.openssl]

CONDITIONS = {"ETag": "If-None-Match", "Last-Modified": "If-Modified-Since"}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        host = self.server
        number = len(host.versions)
        version = f'"{number}"' if host.validator == "ETag" else formatdate(number, usegmt=True)
        status = 304 if self.headers[CONDITIONS[host.validator]] == version else 200
        host.statuses.append(status)
        self.send_response_only(status)
        self.send_header(host.validator, version)
        self.end_headers()
        if status == 200:
            self.wfile.write(host.versions[number - 1])


class CrlHost(ThreadingHTTPServer):
    def __init__(self, validator, crl):
        super().__init__(("127.0.0.1", 0), Handler)
        self.validator, self.versions, self.statuses = validator, [crl], []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def stop(self):
        self.shutdown()
        self.server_close()


def start(sandbox, authority, host):
    sandbox.on_close(host.stop)
    store = authority.issue("member", "IP:127.0.0.1", crl=f"http://127.0.0.1:{host.server_port}/")
    settings = {
        "sslQuorum": "true",
        "ssl.quorum.crl": "true",
        "ssl.quorum.keyStore.location": store,
        "ssl.quorum.trustStore.location": authority.certificate,
    }
    return sandbox.ensemble(["ferrokeeper"] * 3, settings=settings)


@pytest.mark.parametrize("validator", CONDITIONS)
def test_unchanged_crl_is_reused_while_its_host_confirms_it(sandbox, validator):
    authority = Authority(sandbox)
    host = CrlHost(validator, authority.crl())
    ensemble = start(sandbox, authority, host)
    output = lambda: verdict(sandbox, ensemble)[1]
    all_stay_out = lambda: all(member["restart"] == "stays out" for member in output()["members"])
    eventually("a reused CRL", lambda: may_stop(output()) == {1, 2, 3} and 304 in host.statuses)
    host.versions.append(b"no CRL")
    eventually("the change is noticed", all_stay_out)
    host.versions.append(authority.crl(["01"]))
    eventually("the repair is noticed", lambda: may_stop(output()) == {1, 2, 3})
    host.stop()
    eventually("the outage is noticed", all_stay_out)
