"""A minimal JSON-over-HTTP client for Connect and Karapace."""

import json
import urllib.error
import urllib.request

from harness.driver import expect


class Rest:
    def __init__(self, port):
        self.url = f"http://127.0.0.1:{port}"

    def call(self, method, path, body=None, allowed=()):
        """Returns the response body, or None for an error status in `allowed`."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"}, method=method)
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                return json.loads(response.read() or "{}")
        except urllib.error.HTTPError as error:
            expect(error.code in allowed, f"{method} {path}: {error.code} {error.read()!r}")
            return None
